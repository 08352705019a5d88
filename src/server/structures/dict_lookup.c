/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/dict_lookup.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "server/structures/long_value/long_value_claims.h"
#include "server/structures/long_value/long_value_garbage.h"
#include "server/structures/structure_table.h"

#define US_PER_MS 1000u
#define ROOM_ATTEMPTS 16u   /* In a nearly full region, each attempt frees about half of the missing space. */

void dict_lookup_damaged(const struct executor *with, uint64_t offset, struct err *err)
{
    (void)err_set(err, MCOMP_DATA_LOSS, "the bytes at %#" PRIx64 " are damaged: a program wrote over them. Drop the region, or restore a snapshot",
                  with->node->base + offset);
}

static const struct {
    const char *with_article, *name;
} kinds[] = {[DICTIONARY_PLAIN] = {"a dictionary", "dictionary"},
             [DICTIONARY_QUEUE] = {"a queue of jobs", "queue of jobs"},
             [DICTIONARY_LOG] = {"a log of events", "log of events"}};

enum mcomp_status dict_lookup_take_head(const struct dictionary *at, const uint8_t *head, struct dict *dict, struct err *err)
{
    enum mcomp_status code = dict_read_head(head, at->length, dict, err);
    if (code != MCOMP_OK)
        return code;
    if (at->id && dict->id != at->id)
        return err_set(err, MCOMP_NOT_FOUND, "another structure is there by now: look its name up, and open it again");
    enum dictionary_kind kind = dict->attempts ? DICTIONARY_QUEUE : dict->is_log ? DICTIONARY_LOG : DICTIONARY_PLAIN;
    if (at->kind == DICTIONARY_ANY || at->kind == kind)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION, "this is %s, and no %s", kinds[kind].with_article, kinds[at->kind].name);
}

static enum segment_outcome read_head(struct dict_lookup *spot)
{
    const struct executor *with = spot->with;
    enum segment_outcome outcome = segment_read(with->node->segment, spot->at->offset, sizeof spot->head, spot->head, with->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_lookup_take_head(spot->at, spot->head, &spot->dict, spot->err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    structure_table_note(with->node->structures, spot->dict.id, spot->at->offset, spot->at->length);
    return SEGMENT_DONE;
}

enum segment_outcome dict_lookup_find(struct dict_lookup *spot)
{
    const struct executor *with = spot->with;
    struct copy_source source = {with, spot->at->offset, SEGMENT_DONE};
    enum segment_outcome outcome = read_head(spot);
    if (outcome != SEGMENT_DONE)
        return outcome;
    spot->hash = spot->key        ? dict_hash(&spot->dict, spot->key, spot->key_bytes)
                 : spot->is_owner ? spot->piece->owner
                                  : dict_piece_hash(&spot->dict, spot->piece);
    spot->slot = dict_slot(&spot->dict, spot->hash);
    if (structure_find_block((struct structure_source){copy_source_read, &source}, &spot->dict, spot->hash, &spot->block) != STRUCTURE_DAMAGED)
        return source.outcome;
    outcome = read_head(spot); /* The block may have come into use since the header was read. */
    if (outcome != SEGMENT_DONE || spot->block < spot->dict.used)
        return outcome;
    dict_lookup_damaged(with, spot->at->offset + dict_slot_at(spot->slot), spot->err);
    return SEGMENT_UNDONE;
}

const uint8_t *dict_lookup_look(struct dict_lookup *spot, const uint8_t *bytes)
{
    const uint8_t *region = bytes + spot->at->offset;
    struct dict *dict = &spot->dict;
    uint32_t slot = spot->slot, slots = dict->slots;
    if (memcmp(region, spot->head, sizeof spot->head) != 0) { /* The header rarely changes. */
        memcpy(spot->head, region, sizeof spot->head);
        if (dict_lookup_take_head(spot->at, region, dict, spot->err) != MCOMP_OK)
            return NULL;
    }
    spot->moved = dict->slots != slots || dict_block_of(dict, slot, le32_get(region + dict_slot_at(slot))) != spot->block || spot->block >= dict->used;
    return spot->moved ? NULL : region + dict_block_at(dict, spot->block);
}

uint32_t dict_lookup_spans(const struct dict_lookup *spot, struct step_span *span, bool write)
{
    uint64_t offset = spot->at->offset;
    span[0] = (struct step_span){offset + dict_slot_at(spot->slot), DICT_WORD_BYTES, false};
    span[1] = (struct step_span){offset + dict_block_at(&spot->dict, spot->block), DICT_BLOCK_BYTES, write};
    return 2;
}

/* ---- freeing space ---- */

struct making {
    struct dict_lookup *spot;
    struct dict dict;      /* The header at the time the target block was chosen. */
    uint32_t to;           /* The target block. */
    uint32_t used;         /* New count of used blocks for the header. */
    uint64_t due_us;       /* For a queue, the new due time of the target block. */
    const struct dict_planned *others;
    uint32_t other_count;
    enum dict_says says;
    bool overlooked;       /* A candidate block could not be read. Never happens on a worker. */
    struct dict_room room;
    struct long_garbage gone; /* Unreferenced long values, whose pieces are discarded. */
};

static bool look_at_other(void *arg, uint32_t block, uint8_t head[DICT_BLOCK_HEAD_BYTES])
{
    struct making *making = arg;
    const struct dict_lookup *spot = making->spot;
    uint64_t offset = spot->at->offset + dict_block_at(&spot->dict, block);
    bool is_seen = segment_read(spot->with->node->segment, offset, DICT_BLOCK_HEAD_BYTES, head, spot->with->may_sleep) == SEGMENT_DONE;
    making->overlooked |= !is_seen;
    return is_seen;
}

static enum step_says run_room(struct segment_step *step, const uint8_t *bytes)
{
    struct making *making = step->arg;
    struct dict_lookup *spot = making->spot;
    struct dict_room *room = &making->room;
    const struct dict *dict = &spot->dict;
    const uint8_t *region = bytes + spot->at->offset, *from = dict_lookup_look(spot, bytes);
    if (!from || dict->used != making->dict.used)
        return STEP_NOTHING; /* The lookup is out of date, so the caller retries. */
    const struct dict_full full = {spot->block, from, making->to, making->to == DICT_NO_BLOCK ? NULL : region + dict_block_at(dict, making->to),
                                   region + DICT_TABLE_AT, spot->entry_bytes, making->others, making->other_count, making->gone.id, making->gone.count,
                                   cache_reads_of(spot->with->node, dict, (uint64_t)(from - bytes)), long_is_claimed};
    making->says = dict_make_room(dict, &full, spot->now_us / US_PER_MS, room);
    if (making->says != DICT_DONE || room->needed_count > 0)
        return STEP_NOTHING;
    step->store[step->store_count++] = (struct step_store){(uint64_t)(from - bytes), room->from_bytes, room->from};
    if (room->to_bytes == 0)
        return STEP_DONE;
    making->used = making->to < dict->used ? dict->used : making->to + 1;
    step->store[step->store_count++] = (struct step_store){(uint64_t)(full.to_block - bytes), room->to_bytes, room->to};
    step->store[step->store_count++] = (struct step_store){spot->at->offset + dict_slot_at(room->slot), room->words * DICT_WORD_BYTES, room->word};
    step->store[step->store_count++] = (struct step_store){spot->at->offset + DICT_USED_AT, DICT_USED_BYTES, &making->used};
    if (dict->attempts) { /* The full block keeps its due time, which is allowed to be too early. */
        uint64_t here_us = le64_get(region + dict_due_at(dict, spot->block)), there_us = le64_get(region + dict_due_at(dict, making->to));
        making->due_us = there_us == 0 || (here_us != 0 && here_us < there_us) ? here_us : there_us;
        step->store[step->store_count++] = (struct step_store){spot->at->offset + dict_due_at(dict, making->to), sizeof making->due_us, &making->due_us};
    }
    return STEP_DONE;
}
_Static_assert(2 * DICT_BLOCK_BYTES + DICT_MOVED_SLOTS_MAX * DICT_WORD_BYTES + DICT_USED_BYTES + 8 <= DICTIONARY_MESSAGE_BYTES_MIN,
               "all of it fits into one record");

/** Collects the unreferenced long values that have pieces in either block. */
static enum segment_outcome look_for_gone(struct making *making)
{
    const struct dict_lookup *spot = making->spot;
    if (!spot->dict.has_pieces)
        return SEGMENT_DONE;
    enum segment_outcome outcome = long_garbage_find(spot, spot->block, making->room.from, &making->gone);
    if (outcome == SEGMENT_DONE && making->to < spot->dict.used)
        outcome = long_garbage_find(spot, making->to, making->room.from, &making->gone);
    return outcome;
}

enum segment_outcome dict_lookup_make_room(struct dict_lookup *spot)
{
    return dict_lookup_make_room_for(spot, NULL, 0);
}

enum segment_outcome dict_lookup_make_room_for(struct dict_lookup *spot, const struct dict_planned *others, uint32_t count)
{
    const struct executor *with = spot->with;
    struct making *making = malloc(sizeof *making);
    if (!making) {
        (void)err_set(spot->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        return SEGMENT_UNDONE;
    }
    making->spot = spot;
    making->dict = spot->dict;
    making->others = others;
    making->other_count = count;
    making->says = DICT_DONE;
    making->overlooked = false;
    making->gone.count = 0;
    making->to = dict_other_block(&spot->dict, spot->block, spot->hash, look_at_other, making);
    uint64_t offset = spot->at->offset, block_at = offset + dict_block_at(&spot->dict, spot->block);
    struct dict_reads *reads = cache_reads_of(with->node, &spot->dict, block_at);
    struct segment_step step = {.span = {{offset, dict_table_end(&spot->dict), true},
                                         {block_at, DICT_BLOCK_BYTES, true}},
                                .span_count = 2, .store_bytes = DICTIONARY_MESSAGE_BYTES_MIN, .run = run_room, .arg = making};
    if (making->to != DICT_NO_BLOCK)
        step.span[step.span_count++] = (struct step_span){offset + dict_block_at(&spot->dict, making->to), DICT_BLOCK_BYTES, true};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    making->room.needed_count = 0;
    enum segment_outcome outcome = look_for_gone(making);
    if (outcome == SEGMENT_DONE)
        outcome = segment_execute(with->node->segment, with->writer, NULL, &items, &view, with->may_sleep);
    if (outcome == SEGMENT_DONE && reads)
        dict_reads_replace(reads, &making->room.reads);
    if (outcome == SEGMENT_UNDONE && making->room.needed_count > 0)
        outcome = long_garbage_drop(spot, making->room.needed, making->room.needed_count);
    if (outcome == SEGMENT_UNDONE && making->says == DICT_DAMAGED)
        dict_lookup_damaged(with, block_at, spot->err);
    if (making->says == DICT_REFUSED && making->overlooked)
        outcome = SEGMENT_BUSY;
    spot->is_hopeless = making->says == DICT_REFUSED || ++spot->attempts == ROOM_ATTEMPTS;
    if (spot->is_hopeless && outcome != SEGMENT_BUSY)
        structure_table_refuse(with->node->structures, spot->dict.id, offset);
    free(making);
    return outcome == SEGMENT_UNDONE && spot->err->code == MCOMP_OK ? SEGMENT_DONE : outcome;
}
