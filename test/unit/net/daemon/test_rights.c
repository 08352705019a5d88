/* SPDX-License-Identifier: Apache-2.0 */
/* Compares range checks with a byte-by-byte model. Operations are tested in
 * test/integration/security/test_rights.py. */
#include <inttypes.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "net/daemon/rights.h"

#define SEED UINT64_C(20261221)
#define ROUNDS 300u
#define AREA_BYTES 64u /* size of the area that holds the ranges; the grid is larger */

static uint64_t state = SEED;

/** Returns a random number in [0, below), using xorshift64*. */
static uint64_t random_below(uint64_t below)
{
    state ^= state >> 12;
    state ^= state << 25;
    state ^= state >> 27;
    return ((state * UINT64_C(2685821657736338717)) >> 33) % below;
}

static struct config parse_users(const char *users)
{
    struct config config;
    char text[4096];
    struct err err;
    int n = snprintf(
        text, sizeof text,
        "grid = g segment_size = 4KiB nodes = 2 node 0 { address = a:1 } node 1 { address = b:1 } security { }\n%s",
        users);
    if (config_parse(&config, "t.cfg", text, (size_t)n, stderr, &err) != MCOMP_OK)
        fail_msg("%s\n%s", text, err.text);
    return config;
}

static struct rights *create_rights(enum identity_role role, const char *name)
{
    struct identity who = {.role = role, .grid = "g", .serial = "a1"};
    struct rights *rights;
    struct err err;
    snprintf(who.name, sizeof who.name, "%s", name);
    if (rights_create(&rights, &who, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    return rights;
}

static void range_checks_match_bytewise_model(void **unused)
{
    (void)unused;
    for (unsigned round = 0; round < ROUNDS; round++) {
        bool allowed[AREA_BYTES] = {false};
        char users[1024] = "user a { read = \"";
        uint64_t count = 1 + random_below(5);
        for (uint64_t i = 0; i < count; i++) {
            uint64_t from = random_below(AREA_BYTES - 1), to = from + 1 + random_below(AREA_BYTES - from);
            snprintf(users + strlen(users), sizeof users - strlen(users), "%s%" PRIu64 "..%" PRIu64, i ? "," : "", from,
                     to);
            for (uint64_t at = from; at < to && at < AREA_BYTES; at++)
                allowed[at] = true;
        }
        snprintf(users + strlen(users), sizeof users - strlen(users), "\" }");
        struct config config = parse_users(users);
        rights_init(&config);
        struct rights *rights = create_rights(IDENTITY_USER, "a");
        for (uint64_t from = 0; from < AREA_BYTES; from++) {
            bool all_allowed = true;
            for (uint64_t to = from; to < AREA_BYTES; to++) {
                assert_int_equal(rights_check(rights, false, from, to, NULL),
                                 all_allowed ? MCOMP_OK : MCOMP_PERMISSION_DENIED);
                assert_int_equal(rights_check(rights, true, from, to, NULL),
                                 to == from ? MCOMP_OK : MCOMP_PERMISSION_DENIED);
                all_allowed = all_allowed && allowed[to];
            }
        }
        rights_free(rights);
        config_free(&config);
    }
}

static void roles_grant_the_expected_rights(void **unused)
{
    (void)unused;
    struct config config = parse_users(
        "user a { serial = A1 }\nuser b { serial = a2 }\nuser c { write = all snapshots = yes }\nuser d { read = all }");
    struct rights *rights;
    struct err err;
    rights_init(&config);
    struct rights *admin = create_rights(IDENTITY_ADMIN, "b"), *node = create_rights(IDENTITY_NODE, ""),
                  *a = create_rights(IDENTITY_USER, "a"), *c = create_rights(IDENTITY_USER, "c"),
                  *d = create_rights(IDENTITY_USER, "d");
    assert_int_equal(rights_check(admin, true, 0, 8192, &err), MCOMP_OK);
    assert_int_equal(rights_check(admin, true, 0, 8193, &err), MCOMP_PERMISSION_DENIED);
    assert_int_equal(rights_check(node, true, 0, 8192, &err), MCOMP_OK); /* for migrations */
    assert_int_equal(admin->privileges & MAY_BE_NODE, 0);
    assert_int_equal(a->privileges, 0);
    assert_int_equal(c->privileges, MAY_SNAPSHOT | MAY_RESTORE);
    assert_int_equal(d->privileges, MAY_MONITOR);
    assert_true(admin->owner != a->owner && a->owner != c->owner && node->owner != a->owner);
    assert_true(rights_include(admin, c) && rights_include(admin, d) && rights_include(c, a) && rights_include(a, a));
    assert_true(!rights_include(c, d) && !rights_include(d, c) && !rights_include(a, d) &&
                !rights_include(admin, node));
    for (const char *const *name = (const char *const[]){"b", "e", "", "A", NULL}; *name; name++) {
        struct identity who = {.role = IDENTITY_USER, .grid = "g", .serial = "a1"};
        snprintf(who.name, sizeof who.name, "%s", *name);
        assert_int_equal(rights_create(&rights, &who, &err), MCOMP_UNAUTHENTICATED);
    }
    rights_free(admin);
    rights_free(node);
    rights_free(a);
    rights_free(c);
    rights_free(d);
    config_free(&config);
}

/* A refusal names the configuration line that would allow the request, whatever the section already contains. */
static void refusals_suggest_a_fix(void **unused)
{
    (void)unused;
    char users[4096] = "user a { read = \"";
    struct err err;
    for (unsigned i = 0; i < 100; i++)
        snprintf(users + strlen(users), sizeof users - strlen(users), "%s%u..%u", i ? "," : "", 16 * i, 16 * i + 8);
    snprintf(users + strlen(users), sizeof users - strlen(users), "\"\nwrite = 0..1KiB }");
    struct config config = parse_users(users);
    rights_init(&config);
    struct rights *a = create_rights(IDENTITY_USER, "a");
    assert_int_equal(rights_check(a, false, 4, 12, &err), MCOMP_PERMISSION_DENIED);
    assert_string_equal(
        err.text,
        "user a may not read 0x8..0xc: it takes  read = \"..., 0x8..0xc\"  in the section  user \"a\"  (t.cfg:2)");
    assert_int_equal(rights_check(a, true, 1000, 1032, &err), MCOMP_PERMISSION_DENIED);
    assert_string_equal(
        err.text,
        "user a may not write 0x400..0x408: it takes  write = \"0..1KiB, 0x400..0x408\"  in the section  user \"a\"  (t.cfg:2)");
    assert_int_equal(rights_check_privilege(a, MAY_FETCH, "fetch snapshots", &err), MCOMP_PERMISSION_DENIED);
    assert_non_null(strstr(err.text, "snapshots = true  read = \"all\""));
    rights_free(a);
    config_free(&config);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(range_checks_match_bytewise_model),
        cmocka_unit_test(roles_grant_the_expected_rights),
        cmocka_unit_test(refusals_suggest_a_fix),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
