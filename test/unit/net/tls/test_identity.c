/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "net/tls/identity.h"

#define NAME64 "abcdefghijklmnopqrstuvwxyz.ABCDEFGHIJKLMNOPQRSTUVWXYZ_0123456789"
#define NAME65 "x" NAME64

static void valid_identities_are_accepted(void **state)
{
    (void)state;
    static const struct {
        const char *uri, *grid, *name;
        enum identity_role role;
        uint32_t node;
        const char *text;
    } table[] = {
        {"mcomp://main/node/0", "main", "", IDENTITY_NODE, 0, "node 0"},
        {"mcomp://main/node/255", "main", "", IDENTITY_NODE, 255, "node 255"},
        {"mcomp://a.b_c-1/admin/root", "a.b_c-1", "root", IDENTITY_ADMIN, 0, "admin root"},
        {"mcomp://0/user/-", "0", "-", IDENTITY_USER, 0, "user -"},
        {"mcomp://node/user/node", "node", "node", IDENTITY_USER, 0, "user node"},
        {"mcomp://" NAME64 "/user/" NAME64, NAME64, NAME64, IDENTITY_USER, 0, "user " NAME64},
    };
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        struct identity identity;
        struct err err;
        char text[IDENTITY_TEXT_BYTES];
        if (identity_parse(&identity, table[i].uri, strlen(table[i].uri), &err) != MCOMP_OK)
            fail_msg("%s", err.text);
        assert_int_equal(identity.role, table[i].role);
        assert_int_equal(identity.node, table[i].node);
        assert_string_equal(identity.grid, table[i].grid);
        assert_string_equal(identity.name, table[i].name);
        assert_string_equal(identity_text(&identity, text), table[i].text);
    }
}

static void invalid_identities_are_rejected(void **state)
{
    (void)state;
    static const char *const table[] = {
        "",
        "mcomp:",
        "mcomp://",
        "mcomp://main",
        "mcomp://main/",
        "mcomp://main/node",
        "mcomp://main/node/",
        "mcomp:///node/1",
        "MCOMP://main/node/1",
        "mcomp://main/node/256",
        "mcomp://main/node/-1",
        "mcomp://main/node/+1",
        "mcomp://main/node/01",
        "mcomp://main/node/1 ",
        "mcomp://main/node/1/",
        "mcomp://main/node/4294967296",
        "mcomp://main/node/ana",
        "mcomp://main/Node/1",
        "mcomp://main/nod/1",
        "mcomp://main/users/ana",
        "mcomp://main//ana",
        "mcomp://main/user/",
        "mcomp://main/user/.ana",
        "mcomp://main/user/ana/x",
        "mcomp://main/user/an%61",
        "mcomp://main/user/ana?x",
        "mcomp://.main/user/ana",
        "mcomp://main:7100/user/ana",
        "mcomp://x@main/user/ana",
        "mcomp://main/user/\xc3\xa4",
        ("mcomp://main/user/" NAME65),
        ("mcomp://" NAME65 "/user/ana"),
        "https://main/user/ana",
        " mcomp://main/user/ana",
    };
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        struct identity identity;
        struct err err;
        const struct identity zero = {0};
        memset(&identity, 0xff, sizeof identity);
        if (identity_parse(&identity, table[i], strlen(table[i]), &err) != MCOMP_INVALID_ARGUMENT)
            fail_msg("accepted: %s", table[i]);
        assert_non_null(strstr(err.text, "must be mcomp://"));
        assert_memory_equal(&identity, &zero, sizeof zero);
    }
}

/** Certificates may hold any bytes, NUL included, which no C string would show. */
static void explicit_length_is_respected(void **state)
{
    (void)state;
    struct identity identity;
    struct err err;
    static const char hidden[] = "mcomp://main/user/ana\0.evil";
    assert_int_equal(identity_parse(&identity, hidden, sizeof hidden - 1, &err), MCOMP_INVALID_ARGUMENT);
    assert_non_null(strstr(err.text, "ana\\x00.evil"));
    assert_int_equal(identity_parse(&identity, hidden, 20, &err), MCOMP_OK); /* nothing past the given length is read */
    assert_string_equal(identity.name, "an");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(valid_identities_are_accepted),
        cmocka_unit_test(invalid_identities_are_rejected),
        cmocka_unit_test(explicit_length_is_respected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
