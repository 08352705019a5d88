/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/copy.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/le.h"
#include "base/minmax.h"
#include "base/test_defects.h"
#include "core/structures/dict_layout.h"
#include "server/migration/bounds.h"
#include "server/migration/shared.h"
#include "server/migration/update.h"
#include "storage/segment/segment.h"

#define CHUNK_BYTES_MAX (512u << 10)

enum mcomp_status part_copy_open(struct part_copy *copy, struct migration_context *context,
                                 const struct migration_part *part, const struct migration_plan *plan, uint64_t token)
{
    uint64_t chunk_bytes = mcomp_max_message(context->call.grid) / 2;
    *copy = (struct part_copy){.context = context,
                               .part = part,
                               .address = plan->address,
                               .layout = dict_layout_of_copy(&part->dict, plan->bytes),
                               .token = token,
                               .buffer_bytes = (uint32_t)MIN(chunk_bytes, CHUNK_BYTES_MAX)};
    if (copy->layout.blocks < part->dict.used)
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED, "the target is too short for its blocks");
    copy->page_writes = calloc(part->entry.info.bytes / PAGE_BYTES + 1, sizeof *copy->page_writes);
    copy->buffer = malloc(copy->buffer_bytes);
    return copy->page_writes && copy->buffer ? MCOMP_OK
                                             : migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
}

void part_copy_close(struct part_copy *copy)
{
    free(copy->page_writes);
    free(copy->buffer);
}

enum mcomp_status part_copy_read_header(const struct part_copy *copy, uint8_t header[DICT_HEADER_BYTES],
                                        struct dict *dict)
{
    const struct migration_part *part = copy->part;
    struct err err;
    /* Users can rewrite the header. The target's layout was computed for the fields that are compared here, so they
     * keep the copy within both regions. */
    if (segment_read(copy->context->node->segment, part->offset, DICT_HEADER_BYTES, header, true) != SEGMENT_DONE)
        return migration_fail(copy->context, MCOMP_UNAVAILABLE, "a transaction has locked its header");
    if (dict_parse_header(header, part->entry.info.bytes, dict, &err) != MCOMP_OK || dict->id != part->dict.id ||
        dict->first != part->dict.first || dict->slots != part->dict.slots ||
        dict_kind(dict) != dict_kind(&part->dict) || dict->used > copy->layout.blocks)
        return migration_fail(copy->context, MCOMP_ABORTED, "it was dropped or changed during its migration");
    return MCOMP_OK;
}

/* ---- chunks ---- */

static enum mcomp_status send_chunk(struct part_copy *copy)
{
    uint8_t before[DICT_HEADER_BYTES], after[DICT_HEADER_BYTES];
    const uint8_t *data = copy->buffer;
    struct update update;
    if (copy->range_count == 0)
        return MCOMP_OK;
    if (migration_is_stopping(copy->context->shared))
        return migration_fail(copy->context, MCOMP_CANCELLED, "the node is stopping");
    dict_init_target_header(before, copy->token, copy->chunks);
    dict_init_target_header(after, copy->token, ++copy->chunks);
    update_begin(&update, copy->context);
    (void)update_compare(&update, copy->address, before, sizeof before);
    update_write(&update, copy->address, after, sizeof after);
    for (const struct copy_range *range = copy->range; range < copy->range + copy->range_count; data += range++->bytes)
        update_write(&update, copy->address + range->offset, data, range->bytes);
    copy->range_count = copy->filled_bytes = 0;
    enum mcomp_status status = update_commit(&update);
    return update.failed_compares ? migration_fail(copy->context, MCOMP_ABORTED, "its target was dropped or restored")
                                  : status;
}

/** Adds the page that follows the filled bytes of the buffer, as the target's page at this offset. A full chunk is
 * sent, so the buffer always has space for a page. */
static enum mcomp_status add_page(struct part_copy *copy, uint64_t offset)
{
    struct copy_range *last = copy->range_count > 0 ? &copy->range[copy->range_count - 1] : NULL;
    if (last && last->offset + last->bytes == offset)
        last->bytes += PAGE_BYTES;
    else
        copy->range[copy->range_count++] = (struct copy_range){offset, PAGE_BYTES};
    copy->filled_bytes += PAGE_BYTES;
    bool is_full = copy->filled_bytes + PAGE_BYTES > copy->buffer_bytes || copy->range_count == COPY_RANGES_MAX;
    return is_full ? send_chunk(copy) : MCOMP_OK;
}

/** Adds the pages of an enlarged slot table that one page of the source's table becomes. The words name their blocks
 *  explicitly, because the block of a zero word depends on the number of slots. */
static enum mcomp_status add_enlarged_table_page(struct part_copy *copy, uint64_t offset, const uint8_t *table_page)
{
    enum { WORDS = PAGE_BYTES / DICT_WORD_BYTES };
    uint8_t page[PAGE_BYTES];
    memcpy(page, table_page, sizeof page); /* The original is in the buffer, which is about to be overwritten. */
    const struct dict *source = &copy->part->dict;
    uint32_t factor = copy->layout.slots / source->slots,
             first_slot = (uint32_t)((offset - DICT_TABLE_AT) / DICT_WORD_BYTES), words[WORDS];
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < factor && status == MCOMP_OK; i++) {
        for (uint32_t j = 0; j < WORDS; j++) {
            uint32_t index = (uint32_t)(((uint64_t)i * WORDS + j) / factor);
            words[j] = dict_block_of_slot(source, first_slot + index, le32_get(page + index * DICT_WORD_BYTES)) + 1;
        }
        memcpy(copy->buffer + copy->filled_bytes, words, sizeof words);
        status = add_page(copy, dict_slot_offset(first_slot * factor + i * WORDS));
    }
    return status;
}

/* ---- passes ---- */

static bool is_zero_page(const uint8_t *page)
{
    return page[0] == 0 && memcmp(page, page + 1, PAGE_BYTES - 1) == 0;
}

/** Copies the source's page at this offset, unless it is unchanged. */
static enum mcomp_status copy_page(struct part_copy *copy, uint64_t offset, struct copy_pass *pass)
{
    const struct dict *source = &copy->part->dict;
    struct segment *segment = copy->context->node->segment;
    uint64_t *copied_writes = &copy->page_writes[offset / PAGE_BYTES];
    /* before the bytes, so that no change is missed */
    uint64_t writes = segment_page_writes(segment, copy->part->offset + offset) + 1;
    bool is_new = *copied_writes == 0;
    uint8_t *page = copy->buffer + copy->filled_bytes;
    if (writes == *copied_writes || (!is_new && DEFECT(NO_DIRTY_PAGES)))
        return MCOMP_OK;
    if (segment_read(segment, copy->part->offset + offset, PAGE_BYTES, page, true) != SEGMENT_DONE) {
        pass->is_complete = false;
        return MCOMP_OK;
    }
    *copied_writes = writes;
    copy->visited_pages += is_new;
    pass->pages++;
    uint64_t table_end = source->is_log ? 0 : dict_slot_offset(source->slots);
    if (offset < table_end && copy->layout.slots != source->slots)
        return add_enlarged_table_page(copy, offset, page);
    if (is_new && is_zero_page(page))
        return MCOMP_OK;
    if (offset >= source->first)
        return add_page(copy, offset - source->first + copy->layout.first);
    /* the table, or due times */
    return add_page(copy, offset < table_end ? offset : offset - table_end + dict_slot_offset(copy->layout.slots));
}

enum mcomp_status part_copy_pass(struct part_copy *copy, uint64_t until_ns, struct copy_pass *pass)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    *pass = (struct copy_pass){.is_complete = true};
    enum mcomp_status status = part_copy_read_header(copy, header, &dict);
    if (status != MCOMP_OK)
        return status;
    uint64_t table_end = dict.is_log ? DICT_TABLE_AT : dict_table_end(&dict), end = dict_block_offset(&dict, dict.used);
    uint64_t total_bytes = table_end - DICT_TABLE_AT + end - dict.first;
    migration_report_progress(copy->context->shared, copy->visited_pages * PAGE_BYTES, total_bytes);
    pacer_start(&copy->context->pacer);
    for (uint64_t offset = DICT_TABLE_AT; offset < end && status == MCOMP_OK; offset += PAGE_BYTES) {
        uint64_t chunks = copy->chunks;
        offset = offset == table_end ? dict.first : offset;
        status = copy_page(copy, offset, pass);
        if (chunks == copy->chunks)
            continue;
        migration_report_progress(copy->context->shared, copy->visited_pages * PAGE_BYTES, total_bytes);
        if (until_ns == UINT64_MAX && status == MCOMP_OK) /* The part is not sealed. */
            bounds_serve_claims(copy->context);
        if (copy->is_paced && status == MCOMP_OK && pacer_yield(&copy->context->pacer))
            pass->has_paused = true;
        if (clock_mono_ns() > until_ns) {
            pass->is_complete = false;
            break;
        }
    }
    return status == MCOMP_OK ? send_chunk(copy) : status;
}
