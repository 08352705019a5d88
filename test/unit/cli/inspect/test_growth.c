/* SPDX-License-Identifier: Apache-2.0 */
/* How `mcomp status` and `mcomp doctor` describe a running migration, which is too brief to catch in a real grid. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "cli/inspect/growth.h"
#include "cli/output/output.h"

#define GIB (UINT64_C(1) << 30)

static void describes_the_progress(void **state)
{
    (void)state;
    char text[GROWTH_TEXT_BYTES];
    assert_false(growth_format_migration(&(struct node_growth){.has_migration = true}, 1, text));
    assert_true(growth_format_migration(
        &(struct node_growth){
            .region = "dict-2/sessions", .target_node = 3, .copied_bytes = GIB / 8 * 5, .total_bytes = GIB},
        1, text));
    assert_string_equal(text, "node 1 is migrating a part of dict/sessions to node 3: 62 % of 1 GiB");
    assert_true(growth_format_migration(
        &(struct node_growth){.region = "jobs/mails", .target_node = 1, .total_bytes = GIB}, 1, text));
    assert_string_equal(text, "node 1 is migrating jobs/mails within the node: 0 % of 1 GiB");
}

static void json_has_what_the_page_shows(void **state)
{
    (void)state;
    const char *region;
    json_t *copied, *total, *five = output_json_number(5), *eight = output_json_number(8);
    int node;
    json_t *object = json_object();
    growth_add_json(object, &(struct node_growth){.has_migration = true,
                                                  .mode_name = "full",
                                                  .region = "dict/a",
                                                  .target_node = 3,
                                                  .copied_bytes = 5,
                                                  .total_bytes = 8});
    assert_int_equal(json_unpack(object, "{s:{s:{s:s, s:i, s:o, s:o}}}", "migration", "running", "region", &region,
                                 "node", &node, "copied_bytes", &copied, "total_bytes", &total),
                     0);
    assert_string_equal(region, "dict/a");
    assert_true(node == 3 && json_equal(copied, five) && json_equal(total, eight));
    json_decref(five);
    json_decref(eight);
    json_decref(object);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(describes_the_progress),
                                       cmocka_unit_test(json_has_what_the_page_shows)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
