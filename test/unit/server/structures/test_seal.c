/* SPDX-License-Identifier: Apache-2.0 */
/** A part can be sealed after a step has found its block full. The changes that make space for the step must then wait
 *  too. */
#include "fixture.h"

#include <string.h>

#include "server/structures/event_log.h"

#define REGION_BYTES (UINT64_C(1) << 20)

static uint8_t before[REGION_BYTES], after[REGION_BYTES];

/** Seals a new structure between the lookup of a block and `change`, which must store nothing. */
static void check_change_waits(struct fixture *fixture, enum dictionary_kind kind,
                               enum segment_outcome (*change)(struct dict_lookup *lookup))
{
    const uint64_t seal = 41;
    struct node node = {0};
    struct err err = {0};
    fixture->options.size = REGION_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    node.segment = fixture->segment;
    const struct executor executor = {.node = &node, .may_sleep = true};
    const struct structure_ref structure = {.length = REGION_BYTES, .kind = kind};
    struct dict_lookup lookup = {.executor = &executor,
                                 .structure = &structure,
                                 .err = &err,
                                 .key = (const uint8_t *)"k",
                                 .key_bytes = 1,
                                 .entry_bytes = 100};
    DONE(dictionary_create(&executor, &structure, &(struct dict_options){.parts = 1}, NULL, 0, 0, &err));
    DONE(segment_write(node.segment, 0, DICT_SEAL_AT, sizeof seal, &seal, true));
    DONE((kind == DICTIONARY_LOG ? event_log_find : dict_lookup_find)(&lookup));
    DONE(segment_read(node.segment, 0, sizeof before, before, true));
    assert_int_equal(change(&lookup), SEGMENT_MIGRATING);
    DONE(segment_read(node.segment, 0, sizeof after, after, true));
    assert_memory_equal(before, after, sizeof before);
}

static void freeing_space_waits(void **state)
{
    check_change_waits(*state, DICTIONARY_PLAIN, dict_lookup_free_space);
}

static void advancing_a_log_waits(void **state)
{
    check_change_waits(*state, DICTIONARY_LOG, event_log_advance);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(freeing_space_waits, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(advancing_a_log_waits, fixture_setup, fixture_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
