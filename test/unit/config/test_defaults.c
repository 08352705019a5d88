/* SPDX-License-Identifier: Apache-2.0 */
/* Safe defaults: retired settings, trusted_network, and their hashes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "config/exposure.h"
#include "unit/config/parse.h"

#define GRID "grid = g segment_size = 1MiB nodes = 1 node 0 { address = a:1 }\n"
#define LENIENT                                                                                              \
    "defaults = none migration = compatible strict_names = false protect_structures = no large_values = 7\n" \
    "small_structures = true\n"

static uint32_t hash_of(const char *text)
{
    struct parsed parsed = parse_text(text);
    assert_int_equal(parsed.status, MCOMP_OK);
    uint32_t hash = parsed.config.hash;
    parsed_free(&parsed);
    return hash;
}

static void retired_settings_change_nothing_and_are_reported(void **state)
{
    (void)state;
    static const char *const named[] = {"defaults has no effect",           "strict_names has no effect",
                                        "protect_structures has no effect", "small_structures has no effect",
                                        "large_values has no effect",       "migration = compatible has no effect"};
    char advice[ERR_TEXT_BYTES];
    struct parsed parsed = parse_text(GRID LENIENT);
    assert_int_equal(parsed.status, MCOMP_OK);
    assert_int_equal(parsed.config.migration, CONFIG_MIGRATION_FULL);
    assert_true(parsed.config.snapshot.pace_writers);
    for (size_t i = 0; i < 6; i++) {
        assert_true(config_advice(&parsed.config, i, advice));
        assert_non_null(strstr(advice, named[i]));
    }
    assert_false(config_advice(&parsed.config, 6, advice));
    parsed_free(&parsed);
}

static void real_choices_stay(void **state)
{
    (void)state;
    char advice[ERR_TEXT_BYTES];
    struct parsed parsed = parse_text(GRID "migration = off snapshot { pace_writers = false }");
    assert_int_equal(parsed.status, MCOMP_OK);
    assert_int_equal(parsed.config.migration, CONFIG_MIGRATION_OFF);
    assert_false(parsed.config.snapshot.pace_writers);
    assert_false(config_advice(&parsed.config, 0, advice));
    parsed_free(&parsed);
}

static void machines_may_differ_in_retired_settings_and_trust(void **state)
{
    (void)state;
    assert_int_equal(hash_of(GRID), 0xb1166f9a); /* as releases 0.7 and 0.8 compute it */
    assert_int_equal(hash_of(GRID LENIENT), hash_of(GRID));
    assert_int_equal(hash_of(GRID "trusted_network = true"), hash_of(GRID));
    assert_int_not_equal(hash_of(GRID "migration = off"), hash_of(GRID));
}

/** Returns the result of exposure_check() for one node with these keys, and further settings. */
static enum mcomp_status check_exposure(const char *node, const char *settings)
{
    char text[512];
    snprintf(text, sizeof text, "grid = g segment_size = 1MiB nodes = 1 node 0 { %s } %s", node, settings);
    struct parsed parsed = parse_text(text);
    assert_int_equal(parsed.status, MCOMP_OK);
    enum mcomp_status status = exposure_check(&parsed.config, NULL, NULL);
    parsed_free(&parsed);
    return status;
}

static void other_machines_need_tls_or_trust(void **state)
{
    (void)state;
    static const char *const exposed[] = {"address = 192.0.2.1:1", "address = [2001:db8::1]:1",
                                          "address = 127.0.0.1:1 snapshot_address = 192.0.2.1:2"};
    for (size_t i = 0; i < sizeof exposed / sizeof *exposed; i++) {
        assert_int_equal(check_exposure(exposed[i], ""), MCOMP_FAILED_PRECONDITION);
        assert_int_equal(check_exposure(exposed[i], "trusted_network = false"), MCOMP_FAILED_PRECONDITION);
        assert_int_equal(check_exposure(exposed[i], "trusted_network = true"), MCOMP_OK);
        assert_int_equal(check_exposure(exposed[i], "security { }"), MCOMP_OK);
    }
    assert_int_equal(check_exposure("address = 127.0.0.2:1 snapshot_address = [::1]:2", ""), MCOMP_OK);
    assert_int_equal(check_exposure("address = localhost:1 outside_address = 192.0.2.1:2", ""), MCOMP_OK);
    assert_int_equal(check_exposure("address = localhost:1", "added_node 1 { address = 192.0.2.1:1 }"),
                     MCOMP_FAILED_PRECONDITION);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(retired_settings_change_nothing_and_are_reported),
        cmocka_unit_test(real_choices_stay),
        cmocka_unit_test(machines_may_differ_in_retired_settings_and_trust),
        cmocka_unit_test(other_machines_need_tls_or_trust),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
