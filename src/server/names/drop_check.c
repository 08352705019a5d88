/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/drop_check.h"

#include <stdlib.h>

#include "base/random.h"
#include "core/structures/dict_layout.h"
#include "core/structures/shrink_record.h"
#include "mcomp_txn.h"
#include "server/migration/engine.h"

#define LIMITER_ATTEMPTS_MAX 8u
#define IN_USE_TEXT "it is being written"

static enum mcomp_status refuse(const struct region_call *call, const struct mcomp_region_info *part,
                                const char *reason, const char *remedy)
{
    struct err err;
    (void)err_set(&err, MCOMP_FAILED_PRECONDITION, "%s was not dropped, because %s: %s", part->name, reason, remedy);
    return region_set_error(call, &err);
}

/** Sets the header to zeros if the region is too short for one. */
static enum mcomp_status read_header(const struct region_call *call, const struct mcomp_region_info *part,
                                     uint8_t header[DICT_HEADER_BYTES])
{
    memset(header, 0, DICT_HEADER_BYTES);
    enum mcomp_status status = region_check_progress(call, part->address, part->bytes);
    if (status != MCOMP_OK || part->bytes < DICT_HEADER_BYTES)
        return status;
    return mcomp_read(call->grid, part->address, header, DICT_HEADER_BYTES, call->timeout_ms, call->error);
}

static bool parse_plain_dictionary(const uint8_t header[DICT_HEADER_BYTES], uint64_t bytes, struct dict *dict)
{
    struct err ignored;
    return dict_parse_header(header, bytes, dict, &ignored) == MCOMP_OK && !dict->cache &&
           dict_kind(dict) == DICTIONARY_PLAIN;
}

/* ---- caches ---- */

enum mcomp_status drop_check_cache(const struct region_call *call, const struct mcomp_region_info *part,
                                   uint32_t attempt UNUSED, struct region_header_swap *swap)
{
    struct dict dict;
    enum mcomp_status status = read_header(call, part, swap->before);
    if (status != MCOMP_OK)
        return status;
    /* The region may have grown since the directory was read. */
    if (parse_plain_dictionary(swap->before, DICT_ANY_LENGTH, &dict))
        return refuse(call, part, "it is a dictionary and no cache", "to delete its data, drop it as a dictionary");
    /* A client may be about to create a plain dictionary in a region that has no header yet. */
    swap->is_set = !dict_has_magic(swap->before) && part->bytes >= DICT_HEADER_BYTES && !part->in_place;
    dict_init_tombstone(swap->after);
    return MCOMP_OK;
}

/* ---- limiters ---- */

static enum mcomp_status refuse_limiter(const struct region_call *call, const struct mcomp_region_info *part,
                                        const char *reason)
{
    return refuse(call, part, reason, "remove the limiter's keys instead");
}

/** Writes or reads bytes of the part, provided that it still has this header. As a transaction, it waits for writers
 *  that saw an earlier header, including prepared ones. */
static enum mcomp_status access_if_unchanged(const struct region_call *call, const struct mcomp_region_info *part,
                                             const uint8_t header[DICT_HEADER_BYTES], bool write, uint64_t offset,
                                             void *bytes, size_t length)
{
    struct mcomp_txn *txn;
    struct mcomp_txn_result result = {0};
    uint64_t address = part->address + offset;
    enum mcomp_status status = region_check_progress(call, address, length);
    if (status == MCOMP_OK)
        status = mcomp_txn_begin(call->grid, &txn, call->error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_compare(txn, part->address, header, DICT_HEADER_BYTES, call->error);
    if (status == MCOMP_OK)
        status = write ? mcomp_txn_write(txn, address, bytes, length, call->error)
                       : mcomp_txn_read(txn, address, bytes, length, call->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, call->timeout_ms, &result, call->error);
    mcomp_txn_end(txn);
    return result.outcome == MCOMP_TXN_COMPARE_FAILED ? refuse_limiter(call, part, IN_USE_TEXT) : status;
}

static void detect_data(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    bool *has_data = arg;
    *has_data |= entry->value.type != DICT_LIMIT;
}

/** Refuses a part with a damaged block, or with any entry that is not a limiter's, even an expired one. */
static enum mcomp_status check_blocks(const struct region_call *call, const struct mcomp_region_info *part,
                                      const uint8_t header[DICT_HEADER_BYTES], const struct dict *dict)
{
    uint8_t *block = malloc(DICT_BLOCK_BYTES);
    if (!block)
        return region_set_error(call, &(struct err){.code = MCOMP_UNAVAILABLE, .text = "the node is out of memory"});
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < dict->used && status == MCOMP_OK; i++) {
        uint64_t offset = dict_block_offset(dict, i);
        struct dict_counts counts;
        bool has_data = false;
        status = access_if_unchanged(call, part, header, false, offset, block, DICT_BLOCK_HEADER_BYTES);
        if (status != MCOMP_OK || (dict_parse_counts(dict, block, &counts) && counts.entries == 0))
            continue;
        status = access_if_unchanged(call, part, header, false, offset, block, DICT_BLOCK_BYTES);
        if (status == MCOMP_OK && (dict_for_each(dict, block, 0, detect_data, &has_data) != DICT_DONE || has_data))
            status = refuse_limiter(call, part, "it holds other data");
    }
    free(block);
    return status;
}

enum mcomp_status drop_check_limiter(const struct region_call *call, const struct mcomp_region_info *part,
                                     uint32_t attempt, struct region_header_swap *swap)
{
    uint64_t seal = random_nonzero();
    uint8_t *header = swap->before;
    struct dict dict;
    if (attempt == LIMITER_ATTEMPTS_MAX)
        return refuse_limiter(call, part, IN_USE_TEXT);
    enum mcomp_status status = read_header(call, part, header);
    if (status != MCOMP_OK)
        return status;
    if (!parse_plain_dictionary(header, part->bytes, &dict) || part->in_place)
        return refuse_limiter(call, part, "no limiter has created it");
    struct shrink_record shrink = {0};
    status = access_if_unchanged(call, part, header, false, SHRINK_RECORD_AT, &shrink, sizeof shrink);
    uint64_t kept = 0;
    if (status == MCOMP_OK)
        status = access_if_unchanged(call, part, header, false, DICT_KEPT_AT, &kept, sizeof kept);
    if (status == MCOMP_OK && (kept || shrink.floor_bytes == SHRINK_FLOOR_KEPT))
        return refuse_limiter(call, part, "it was created as a dictionary");
    if (status == MCOMP_OK) /* The first search only spares a shared dictionary the seal. */
        status = check_blocks(call, part, header, &dict);
    if (status == MCOMP_OK)
        status = access_if_unchanged(call, part, header, true, DICT_SEAL_AT, &seal, sizeof seal);
    if (status != MCOMP_OK)
        return status;
    le64_put(header + DICT_SEAL_AT, seal);
    dict_init_tombstone(swap->after);
    swap->is_set = true;
    return check_blocks(call, part, header, &dict);
}
