/* SPDX-License-Identifier: Apache-2.0 */
/* The setting `defaults`: what it implies, how it is hashed, and how it is written for older releases. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "unit/config/parse.h"

#define GRID "grid = g segment_size = 1MiB nodes = 1 node 0 { address = a:1 }\n"
#define DEFAULTS "defaults = \"0.8\"\n"
#define FOUR_LINES "migration = \"full\"\nlarge_values = true\nprotect_structures = true\nsmall_structures = true\n"
#define FIVE_LINES FOUR_LINES "strict_names = true\n"

/** Returns the value of migration, followed by one digit for each implied flag. The text is static. */
static const char *implied_values(const char *text)
{
    static char values[16];
    struct parsed parsed = parse_text(text);
    assert_int_equal(parsed.status, MCOMP_OK);
    const struct config *c = &parsed.config;
    snprintf(values, sizeof values, "%u %d%d%d%d%d", c->migration, c->large_values, c->protect_structures,
             c->small_structures, c->strict_names, c->snapshot.pace_writers);
    parsed_free(&parsed);
    return values;
}

static uint32_t hash_of(const char *text)
{
    struct parsed parsed = parse_text(text);
    assert_int_equal(parsed.status, MCOMP_OK);
    uint32_t hash = parsed.config.hash;
    parsed_free(&parsed);
    return hash;
}

static void assert_exported(const char *text, uint32_t minor, const char *expected)
{
    char *written = NULL;
    size_t bytes = 0;
    FILE *out = open_memstream(&written, &bytes);
    assert_non_null(out);
    assert_int_equal(config_keep("t.cfg", text, NULL), MCOMP_OK);
    assert_int_equal(config_export("t.cfg", minor, out, stderr, NULL), MCOMP_OK);
    fclose(out);
    const char *start = strstr(written, "nodes = 1\n"), *end = strstr(written, "\nnode 0");
    assert_true(start && end);
    written[end - written] = 0;
    assert_string_equal(start + strlen("nodes = 1\n"), expected);
    free(written);
}

static void one_line_implies_six_settings(void **state)
{
    (void)state;
    assert_string_equal(implied_values(GRID), "1 00000");
    assert_string_equal(implied_values(GRID "defaults = none"), "1 00000");
    assert_string_equal(implied_values(GRID DEFAULTS), "2 11111");
    assert_string_equal(implied_values(GRID FIVE_LINES), "2 11110");
}

static void explicit_keys_win_in_any_order(void **state)
{
    (void)state;
    assert_string_equal(implied_values(GRID "migration = off large_values = no " DEFAULTS), "0 01111");
    assert_string_equal(implied_values(GRID DEFAULTS "strict_names = false snapshot { pace_writers = false }"),
                        "2 11100");
    assert_string_equal(implied_values(GRID "snapshot { pace_writers = true }"), "1 00001");
}

static void only_servers_refuse_unknown_releases(void **state)
{
    (void)state;
    static const char text[] = GRID "defaults = \"0.9\"";
    struct parsed parsed = parse_text(text);
    assert_string_equal(parsed.said,
                        "t.cfg:2: defaults = \"0.9\" is not one of the possible values: write none or 0.8\n");
    parsed_free(&parsed);
    assert_int_equal(config_parse_client(&parsed.config, "t.cfg", text, strlen(text), NULL), MCOMP_OK);
    config_free(&parsed.config);
}

static void both_spellings_have_the_hash_of_0_7(void **state)
{
    (void)state;
    assert_int_equal(hash_of(GRID), 0xb1166f9a); /* as release 0.7 computes them */
    assert_int_equal(hash_of(GRID FIVE_LINES), 0xbf6a6f4d);
    assert_int_equal(hash_of(GRID DEFAULTS), hash_of(GRID FIVE_LINES));
    assert_int_equal(hash_of(GRID DEFAULTS "snapshot { pace_writers = false }"), hash_of(GRID DEFAULTS));
    assert_int_equal(hash_of(GRID "defaults = none snapshot { pace_writers = true }"), hash_of(GRID));
    assert_int_not_equal(hash_of(GRID DEFAULTS "strict_names = false"), hash_of(GRID DEFAULTS));
}

static void the_line_is_expanded_for_older_releases(void **state)
{
    (void)state;
    assert_exported(GRID DEFAULTS, 8, DEFAULTS);
    assert_exported(GRID DEFAULTS, 7, FIVE_LINES "# without pace_writers\n");
    assert_exported(GRID DEFAULTS, 6, FOUR_LINES "# without strict_names\n# without pace_writers\n");
    assert_exported(GRID DEFAULTS "strict_names = no", 7, FOUR_LINES "# without pace_writers\nstrict_names = false\n");
    assert_exported(GRID "defaults = none", 7, "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_line_implies_six_settings),
        cmocka_unit_test(explicit_keys_win_in_any_order),
        cmocka_unit_test(only_servers_refuse_unknown_releases),
        cmocka_unit_test(both_spellings_have_the_hash_of_0_7),
        cmocka_unit_test(the_line_is_expanded_for_older_releases),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
