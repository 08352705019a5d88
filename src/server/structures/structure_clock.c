/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/structure_clock.h"

#include <string.h>

#include "base/minmax.h"
#include "core/structures/dict_clock.h"
#include "net/daemon/rights.h"
#include "server/journal/writer.h"
#include "server/request/feed.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/structure_table.h"

struct structure_time structure_time_of(const struct dict_clock *clock)
{
    bool is_unused = dict_clock_is_unused(clock);
    struct system_time now = {.boot_id = system_boot_id(), .uptime_us = is_unused ? 0 : system_uptime_us()};
    if (!dict_clock_follows_uptime(clock, &now)) /* Most requests read only one of the machine's clocks. */
        now.wall_us = system_wall_us();
    uint64_t now_us = dict_clock_read(clock, &now);
    return (struct structure_time){.now_us = now_us,
                                   .uptime_us = now.uptime_us,
                                   .wall_offset_us = dict_clock_wall_offset(clock),
                                   .is_stale = dict_clock_is_stale(clock, &now, now_us),
                                   .is_unused = is_unused};
}

static enum segment_outcome load_clock(const struct executor *executor, const struct structure_ref *structure,
                                       struct dict_clock *clock)
{
    return segment_read(executor->node->segment, structure->offset + DICT_CLOCK_AT, sizeof *clock, clock,
                        executor->may_sleep);
}

enum segment_outcome structure_clock_read(const struct executor *executor, const struct structure_ref *structure,
                                          struct structure_time *time)
{
    struct dict_clock clock;
    enum segment_outcome outcome = load_clock(executor, structure, &clock);
    if (outcome == SEGMENT_DONE)
        *time = structure_time_of(&clock);
    return outcome;
}

struct save_context {
    const struct structure_ref *structure;
    struct err *err;
    struct dict_clock clock;
};

static enum step_result run_save(struct segment_step *step, const uint8_t *bytes)
{
    struct save_context *context = step->arg;
    const uint8_t *region = bytes + context->structure->offset;
    struct dict dict;
    if (dict_lookup_parse_header(context->structure, region, &dict, context->err) != MCOMP_OK)
        return STEP_NOTHING;
    if (dict.is_log) /* A log has no clock; its entries may start at that offset. */
        return STEP_DONE;
    if (structure_is_sealed(context->structure, bytes))
        return STEP_SEALED;
    memcpy(&context->clock, region + DICT_CLOCK_AT, sizeof context->clock);
    const struct system_time now = system_time_now();
    context->clock.saved = dict_clock_save(&context->clock, &now);
    step->store[step->store_count++] = (struct step_store){context->structure->offset + DICT_CLOCK_SAVED_AT,
                                                           sizeof context->clock.saved, &context->clock.saved};
    return STEP_DONE;
}

enum segment_outcome structure_clock_save(const struct executor *executor, const struct structure_ref *structure,
                                          struct structure_time *time, struct err *err)
{
    struct save_context context = {.structure = structure, .err = err};
    uint64_t length = MIN(structure->length, DICT_CLOCK_END);
    struct segment_step step = {.span = {{structure->offset, length, true}},
                                .span_count = 1,
                                .store_bytes = DICT_CLOCK_END - DICT_CLOCK_SAVED_AT,
                                .run = run_save,
                                .arg = &context};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    enum segment_outcome outcome =
        segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    if (outcome == SEGMENT_DONE)
        *time = structure_time_of(&context.clock);
    return outcome;
}

enum segment_outcome structure_clock_read_for_change(const struct executor *executor,
                                                     const struct structure_ref *structure, bool stores_time,
                                                     struct structure_time *time, struct err *err)
{
    enum segment_outcome outcome = structure_clock_read(executor, structure, time);
    return outcome == SEGMENT_DONE && stores_time && time->is_stale
               ? structure_clock_save(executor, structure, time, err)
               : outcome;
}

/** Returns true if the clock was saved. */
static bool sync_clock(const struct executor *executor, const struct structure_record *record)
{
    const struct structure_ref structure = {
        .offset = record->offset, .length = record->length, .id = record->id, .kind = DICTIONARY_ANY};
    struct structure_time time;
    struct dict_clock clock;
    struct dict dict;
    struct err err;
    /* A reader's request can register a header that it has forged at the end of its own region. The clock would then be
     * in the next user's page. */
    if (rights_use_patterns() && record->offset % PAGE_BYTES + DICT_CLOCK_END > PAGE_BYTES)
        return false;
    if (dictionary_read_header(executor, &structure, &dict, &err) != SEGMENT_DONE || dict.is_log ||
        load_clock(executor, &structure, &clock) != SEGMENT_DONE)
        return false;
    const struct system_time now = system_time_now();
    return dict_clock_is_out_of_sync(&clock, &now) &&
           structure_clock_save(executor, &structure, &time, &err) == SEGMENT_DONE;
}

void structure_clock_sync_next(const struct executor *executor, uint32_t *next)
{
    const struct node *node = executor->node;
    uint32_t ticket =
        journal_writer_refuses_changes(node->journal) ? 0 : restore_gate_enter(node->gate, executor->writer);
    if (!ticket)
        return;
    bool has_saved = false;
    for (uint32_t i = 0, checked = 0; i < STRUCTURES_MAX && checked < STRUCTURES_PER_TICK; i++) {
        struct structure_record record;
        if (structure_table_get(node->structures, *next, &record)) {
            has_saved |= sync_clock(executor, &record);
            checked++;
        }
        *next = (*next + 1) % STRUCTURES_MAX;
    }
    restore_gate_leave(node->gate, executor->writer, ticket);
    /* No reply waits for these changes, so nothing else would wake the journal or the backup. */
    if (has_saved && node->feed)
        (void)feed_request_all(node->feed, feed_position(node->feed), false);
}
