/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the `security` and `user` sections. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

#include <cmocka.h>

#include "unit/config/parse.h"

#define VALID "grid = g segment_size = 64MiB nodes = 2\nnode 0 { address = \"a:1\" } node 1 { address = \"b:1\" }\n"
#define SECURE VALID "security { } "

static struct parsed parse_good(const char *text)
{
    struct parsed parsed = parse_text(text);
    if (parsed.status != MCOMP_OK)
        fail_msg("%s\n%s", text, parsed.said);
    return parsed;
}

static void assert_ranges(const struct config_ranges *ranges, uint64_t grid_bytes, const char *expected)
{
    char text[256] = {0};
    FILE *out = fmemopen(text, sizeof text, "w");
    assert_non_null(out);
    config_ranges_print(ranges, grid_bytes, out);
    fclose(out);
    assert_string_equal(text, expected);
}

static void ranges_are_in_order(void **state)
{
    (void)state;
    static const struct {
        const char *written, *means;
    } table[] = {
        {"all", "all"},
        {"none", "none"},
        {"0..128MiB", "all"},
        {"0..64MiB", "0..64MiB"},
        {"0x10..0x20", "16..32"},
        {"64MiB..65MiB, 0..4097", "0..4097, 64MiB..65MiB"},
        {"8..16,0..8", "0..16"},
        {"0..100, 10..20, 50..200, 300..301", "0..200, 300..301"},
        {"64MiB..128MiB , 0 .. 64MiB", "all"},
        {"0.5MiB..1.5MiB", "512KiB..1536KiB"},
    };
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        char text[512];
        snprintf(text, sizeof text, SECURE "user ana { read = \"%s\" }", table[i].written);
        struct parsed parsed = parse_good(text);
        const struct config_user *ana = config_user_find(&parsed.config, "ana");
        assert_non_null(ana);
        assert_ranges(&ana->read, config_grid_bytes(&parsed.config), table[i].means);
        assert_ranges(&ana->write, config_grid_bytes(&parsed.config), "none");
        parsed_free(&parsed);
    }
}

static void users_are_found_by_name(void **state)
{
    (void)state;
    struct parsed parsed =
        parse_good(SECURE "user bo { write = all }\nuser ana { snapshots = yes serial = 00:0A:1b }\nuser \"c.d\" { }");
    const struct config *config = &parsed.config;
    assert_int_equal(config->users, 3);
    assert_null(config_user_find(config, "a"));
    assert_null(config_user_find(config, "ana2"));
    assert_null(config_user_find(config, ""));
    const struct config_user *ana = config_user_find(config, "ana"), *bo = config_user_find(config, "bo"),
                             *other = config_user_find(config, "c.d");
    assert_true(ana && bo && other);
    assert_true(ana->snapshots && !bo->snapshots && !other->snapshots);
    assert_string_equal(ana->serial, "a1b");
    assert_string_equal(bo->serial, "");
    assert_int_equal(bo->line, 3);
    assert_int_equal(ana->line, 4);
    parsed_free(&parsed);
}

static void certificate_paths_are_resolved(void **state)
{
    (void)state;
    char folder[CONFIG_PATH_BYTES], expected[CONFIG_PATH_BYTES + 32], path[CONFIG_PATH_BYTES];
    assert_non_null(getcwd(folder, sizeof folder));
    struct parsed parsed = parse_good(VALID);
    assert_false(parsed.config.security.on);
    parsed_free(&parsed);
    parsed = parse_good(VALID "security { key = \"/k/%n/%n%%n.key\" }");
    assert_true(parsed.config.security.on);
    snprintf(expected, sizeof expected, "%s/tls/ca.crt", folder);
    assert_string_equal(parsed.config.security.ca, expected);
    snprintf(expected, sizeof expected, "%s/tls/node-12.crt", folder);
    assert_true(config_security_file(parsed.config.security.cert, 12, path));
    assert_string_equal(path, expected);
    assert_true(config_security_file(parsed.config.security.key, 255, path));
    assert_string_equal(path, "/k/255/255%255.key");
    parsed_free(&parsed);
    char longest[CONFIG_PATH_BYTES];
    memset(longest, 'a', sizeof longest - 1);
    longest[sizeof longest - 1] = 0;
    assert_true(config_security_file(longest, 1, path));
    memcpy(longest, "%n", 2);
    assert_true(config_security_file(longest, 99, path));
    assert_false(config_security_file(longest, 100, path));
}

/* A revoked certificate is rejected however its serial number is written. */
static void revoked_serials_are_normalized(void **state)
{
    (void)state;
    struct parsed parsed = parse_good(VALID "security { revoked = \"00:0A:1b, FF,,7 \" records = openssl }");
    assert_string_equal(parsed.config.security.revoked, "a1b ff 7 ");
    assert_int_equal(parsed.config.security.records, CONFIG_RECORDS_OPENSSL);
    parsed_free(&parsed);
    parsed = parse_good(VALID "security { revoked = \"\" }");
    assert_string_equal(parsed.config.security.revoked, "");
    parsed_free(&parsed);
}

static uint32_t hash_of(const char *text, bool start)
{
    struct parsed parsed = parse_good(text);
    uint32_t hash = start ? parsed.config.hash_start : parsed.config.hash;
    parsed_free(&parsed);
    return hash;
}

/* The hash detects nodes whose permissions differ, and ignores how equal permissions are written. */
static void hash_covers_rights(void **state)
{
    (void)state;
    static const char *const other[] = {VALID,
                                        SECURE,
                                        VALID "security { ca = x }",
                                        SECURE "user a { }",
                                        SECURE "user a { read = all }",
                                        SECURE "user a { write = all }",
                                        SECURE "user a { snapshots = on }",
                                        SECURE "user a { serial = 1 }",
                                        SECURE "user b { }",
                                        SECURE "user a { read = 0..8 }",
                                        SECURE "user a { monitor = on }"};
    for (size_t i = 0; i < sizeof other / sizeof *other; i++) {
        for (size_t j = 0; j < i; j++)
            assert_int_not_equal(hash_of(other[i], false), hash_of(other[j], false));
        assert_int_equal(hash_of(other[i], true), hash_of(VALID, true));
    }
    assert_int_equal(
        hash_of(SECURE "user a { read = \"8..16,0..8\" }\nuser b { }", false),
        hash_of(VALID "security { ca = tls/ca.crt }\nuser b { write = none } user a { read = 0..0x10 }", false));
    assert_int_not_equal(hash_of(VALID "server { workers = 3 }", true), hash_of(VALID, true));
}

static void print_lists_permissions(void **state)
{
    (void)state;
    struct parsed parsed =
        parse_good(SECURE "user backup { read = all snapshots = true }\nuser ana { write = \"0..64MiB\" serial = AB }");
    char text[8192] = {0};
    FILE *out = fmemopen(text, sizeof text, "w");
    assert_non_null(out);
    config_print(&parsed.config, out);
    fclose(out);
    assert_non_null(strstr(text, "\nsecurity.cert            /"));
    assert_null(strstr(text, "anyone who can connect"));
    assert_non_null(strstr(text,
                           "\n\nuser    rights\n"
                           "ana     read none; write 0..64MiB; snapshots no; monitor no; only the certificate ab\n"
                           "backup  read all; write none; snapshots yes; monitor no\n"));
    parsed_free(&parsed);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ranges_are_in_order),
        cmocka_unit_test(users_are_found_by_name),
        cmocka_unit_test(certificate_paths_are_resolved),
        cmocka_unit_test(revoked_serials_are_normalized),
        cmocka_unit_test(hash_covers_rights),
        cmocka_unit_test(print_lists_permissions),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
