/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the settings for rights by name: `names`, `read_names`, `quota` and `max_names`. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

#include <cmocka.h>

#include "config/patterns.h"
#include "unit/config/parse.h"

#define SECURE "grid = g segment_size = 64MiB nodes = 1\nnode 0 { address = \"a:1\" }\nsecurity { }\n"
#define SHOP "user shop { names = \"shop:*, cart\" read_names = prices quota = 2GiB }\n"
#define TEN "0123456789"

static struct parsed parse_users(const char *users)
{
    char text[1024];
    snprintf(text, sizeof text, SECURE "%s", users);
    return parse_text(text);
}

static struct parsed parse_good(const char *users)
{
    struct parsed parsed = parse_users(users);
    if (parsed.status != MCOMP_OK)
        fail_msg("%s\n%s", users, parsed.said);
    return parsed;
}

static void patterns_match_names_without_their_prefix(void **state)
{
    (void)state;
    static const struct {
        const char *patterns, *name;
        bool matches;
    } table[] = {
        {"cart", "cart", true},
        {"cart", "dict/cart", true},
        {"cart", "dict-12/cart", true},
        {"cart", "jobs/cart", true},
        {"cart", "log/cart", true},
        {"cart", "carts", false},
        {"cart", "car", false},
        {"cart", "dict/dict/cart", false},
        {"cart", "Cart", false},
        {"cart", "dict-1/cart.mcomp-tmp-00c0ffee", true},
        {"cart", "dict/cart.mcomp-tmp-00c0ffee0", false},
        {"cart", "dict/cart_.mcomp-tmp-00c0ffee", false},
        {"d*", "dict/payroll", false},
        {" a ,\tb* ", "b", true},
        {"a,b*", "dict/bc", true},
        {"a,b*", "ab", false},
        {"42", "dict/42", true},
        {"shop:*", "dict/shop:cart", true},
        {"shop:*", "dict/shop.-cart", true},
        {"shop.-*", "shop:cart", true},
        {"shop:*", "shop.cart", false},
        {"shop.*", "shop:cart", false},
        {"shop.*", "shop.-cart", false},
        {"shop:*", "shop", false},
        {"*", "dict/x", true},
        {"*", "migration/0", false},
        {"m*", "mcomp/placeholder", false},
        {"*", "dict-1/restoring-00c0ffee00c0ffee", false},
        {"r*", "replaced-00c0ffee00c0ffee", false},
        {"r*", "dict/restoring-00c0ffee", true},
    };
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        char text[256];
        snprintf(text, sizeof text, "user a { read_names = \"%s\" }", table[i].patterns);
        struct parsed parsed = parse_good(text);
        if (patterns_match(&parsed.config.user->read_names, table[i].name) != table[i].matches)
            fail_msg("%s and %s", table[i].patterns, table[i].name);
        parsed_free(&parsed);
    }
}

static void limits_have_defaults_and_whole_pages(void **state)
{
    (void)state;
    struct parsed parsed =
        parse_good("user a { names = a quota = 10000 }\nuser b { max_names = 7 quota = all names = b }");
    assert_true(config_has_patterns(&parsed.config));
    assert_int_equal(parsed.config.user[0].quota, 8192);
    assert_int_equal(parsed.config.user[0].max_names, 100);
    assert_true(parsed.config.user[1].quota == CONFIG_QUOTA_ALL);
    assert_int_equal(parsed.config.user[1].max_names, 7);
    parsed_free(&parsed);
    parsed = parse_good("user a { read = all }");
    assert_false(config_has_patterns(&parsed.config));
    parsed_free(&parsed);
}

static void each_mistake_gets_one_error_with_a_remedy(void **state)
{
    (void)state;
    static const struct {
        const char *settings, *error;
    } table[] = {
        {"read_names = \"a*b\"", "user a read_names: \"a*b\" has a * before its end: write"},
        {"read_names = \"a**\"", "has a * before its end"},
        {"read_names = \"a* b*\"", "contains a space: separate patterns with commas"},
        {"read_names = \"a b\"", "contains a space"},
        {"read_names = \"a,\xc2\xa0"
         "b\"",
         "invisible character U+00A0: remove it"},
        {"read_names = \"a*\xc2\xa0\"", "invisible character U+00A0"},
        {"read_names = \"a?\"", "\"a?\" is not a valid pattern: use letters"},
        {"read_names = \"\xc3\xa4*\"", "is not a valid pattern"},
        {"read_names = \"dict/shop*\"",
         "starts with the prefix of a structure, but a pattern applies to dictionaries, queues and logs alike: write \"shop*\""},
        {"read_names = \"jobs/*\"", "starts with the prefix of a structure"},
        {"read_names = \"mcomp/placeholder\"", "which no user can have"},
        {"read_names = \"a,,b\"", "a pattern is empty"},
        {"read_names = \"a, \"", "a pattern is empty"},
        {"read_names = \"\"", "a pattern is empty"},
        {"read_names = \"" TEN TEN TEN TEN TEN TEN "abc:\"", "is longer than any name"},
        {"read_names = a read_names = b", "is given twice"},
        {"names = a", "user \"a\" has names, but no quota: add"},
        {"read_names = a quota = 1GiB", "has quota, which only limits the regions that match its names: add names"},
        {"max_names = 3", "has max_names, which only limits"},
        {"names = a quota = 0", "is less than one page"},
        {"names = a quota = lots", "for no limit, write all"},
        {"names = a quota = all max_names = 0", "is out of range"},
    };
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        char text[256];
        snprintf(text, sizeof text, "user a { %s }\nuser b { names = b quota = all }", table[i].settings);
        struct parsed parsed = parse_users(text);
        if (parsed.status != MCOMP_INVALID_ARGUMENT || !strstr(parsed.said, table[i].error) ||
            strchr(parsed.said, '\n')[1])
            fail_msg("%s\n%s", text, parsed.said);
        parsed_free(&parsed);
    }
}

static void likely_mistakes_get_a_warning(void **state)
{
    (void)state;
    static const struct {
        const char *users, *warning;
    } table[] = {
        {SHOP "user web { names = \"shop\" read_names = \"shop:*\" quota = 2MiB }", NULL},
        {SHOP "user web { names = \"x, sh*\" quota = all }",
         "the names shop:* of user \"shop\" and sh* of user \"web\" overlap"},
        {SHOP "user web { names = \"shop.-1\" quota = all }", "and shop:1 of user \"web\" overlap"},
        {SHOP "user web { names = cart quota = all }", "overlap"},
        {"user a { names = a quota = 252KiB }", "the quota of user \"a\" is too small for a dictionary"},
        {"user a { read_names = all }", "matches only the name all: write \"*\""},
    };
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        char text[ERR_TEXT_BYTES];
        struct parsed parsed = parse_good(table[i].users);
        assert_int_equal(config_advice(&parsed.config, 0, text), table[i].warning != NULL);
        if (table[i].warning && !strstr(text, table[i].warning))
            fail_msg("%s", text);
        assert_false(config_advice(&parsed.config, 1, text));
        parsed_free(&parsed);
    }
}

static uint32_t hash_of(const char *users)
{
    struct parsed parsed = parse_good(users);
    uint32_t hash = parsed.config.hash;
    parsed_free(&parsed);
    return hash;
}

static void hash_covers_each_setting(void **state)
{
    (void)state;
    static const char *const table[] = {"user a { }",
                                        "user a { read_names = a }",
                                        "user a { read_names = \"a*\" }",
                                        "user a { names = a quota = all }",
                                        "user a { names = b quota = all }",
                                        "user a { names = a quota = 1GiB }",
                                        "user a { names = a quota = all max_names = 9 }"};
    for (size_t i = 0; i < sizeof table / sizeof *table; i++)
        for (size_t j = 0; j < i; j++)
            assert_int_not_equal(hash_of(table[i]), hash_of(table[j]));
    assert_int_equal(
        hash_of(SHOP),
        hash_of("user shop { quota = 2048MiB max_names = 100 read_names = \"prices\" names = \"shop.-*,cart\" }"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(patterns_match_names_without_their_prefix),
        cmocka_unit_test(limits_have_defaults_and_whole_pages),
        cmocka_unit_test(each_mistake_gets_one_error_with_a_remedy),
        cmocka_unit_test(likely_mistakes_get_a_warning),
        cmocka_unit_test(hash_covers_each_setting),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
