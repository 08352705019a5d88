/* SPDX-License-Identifier: Apache-2.0 */
/** Region names for the parts of a dictionary that spans several nodes. */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include "core/regions/format.h"

static void part_names_round_trip(void **state)
{
    static const struct {
        const char *base_name, *name;
        uint32_t part;
    } cases[] = {{"dict/one", "dict/one", 0},
                 {"dict/one", "dict-1/one", 1},
                 {"dict/one", "dict-255/one", 255},
                 {"dict/a/dict-2/b", "dict-3/a/dict-2/b", 3}};
    char name[MCOMP_REGION_NAME_BYTES], base_name[MCOMP_REGION_NAME_BYTES];
    struct err err;
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        assert_int_equal(region_format_part_name(cases[i].base_name, cases[i].part, name, &err), MCOMP_OK);
        assert_string_equal(name, cases[i].name);
        assert_true(region_is_structure_name(name));
        assert_int_equal(region_parse_part_name(name, base_name), cases[i].part);
        if (cases[i].part)
            assert_string_equal(base_name, cases[i].base_name);
    }
}

static void malformed_part_names_are_rejected(void **state)
{
    static const char *const names[] = {
        "dict-0/one", "dict-01/one", "dict-256/one", "dict-4294967297/one", "dict-1/",       "dict-1", "dict-/one",
        "dict-x/one", "dict-1x/one", "dicts/one",    "jobs-1/one",          "my/dict-1/one", "d"};
    (void)state;
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        assert_int_equal(region_parse_part_name(names[i], NULL), 0);
        assert_false(region_is_structure_name(names[i]));
    }
}

/** Distinguishes real parts from application regions that happen to have such a name. */
static void part_needs_matching_attributes(void **state)
{
    const struct mcomp_region_info part = {.name = "dict-1/one", .alignment = 65536, .one_node = 1};
    struct mcomp_region_info others[] = {part, part, part, part, part};
    char base_name[MCOMP_REGION_NAME_BYTES];
    (void)state;
    assert_int_equal(region_part_number(&part, base_name), 1);
    assert_string_equal(base_name, "dict/one");
    others[0].name[4] = '/';
    others[1].alignment = 4096;
    others[2].one_node = 0;
    others[3].in_place = 1;
    others[4].type[0] = '<';
    for (size_t i = 0; i < sizeof others / sizeof *others; i++)
        assert_int_equal(region_part_number(&others[i], base_name), 0);
}

static void name_length_is_limited(void **state)
{
    char base_name[MCOMP_REGION_NAME_BYTES] = "dict/", name[MCOMP_REGION_NAME_BYTES];
    struct err err;
    (void)state;
    memset(base_name + 5, 'n', 55);
    assert_int_equal(region_format_part_name(base_name, 255, name, &err), MCOMP_OK);
    assert_int_equal(strlen(name), MCOMP_REGION_NAME_BYTES - 1);
    base_name[60] = 'n';
    assert_int_equal(region_format_part_name(base_name, 255, name, &err), MCOMP_INVALID_ARGUMENT);
    assert_non_null(strstr(err.text, "up to 55 characters"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(part_names_round_trip), cmocka_unit_test(malformed_part_names_are_rejected),
        cmocka_unit_test(part_needs_matching_attributes), cmocka_unit_test(name_length_is_limited)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
