/* SPDX-License-Identifier: Apache-2.0 */
/* Scans the grid for nonzero bytes. Nodes track which pages were ever written, so the others need not be read. */
#include "client/regions/directory_access.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "client/regions/policy.h"
#include "mcomp_look.h"

#define READ_BYTES (UINT64_C(1) << 20) /* bytes read per request */
#define CELLS 1024u

static enum mcomp_status report_out_of_memory(const struct region_call *call)
{
    struct err err;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory: %llu bytes are needed",
                  (unsigned long long)READ_BYTES);
    return region_set_error(call, &err);
}

static bool is_zero(const uint8_t *bytes, size_t length)
{
    return length == 0 || (bytes[0] == 0 && memcmp(bytes, bytes + 1, length - 1) == 0);
}

/** Narrows the search to the next written range in [*at, to), according to the node's map of written pages. Sets *at to
 *  its start and *until to its end. If the map is unavailable or not permitted, the range is the rest of the node. */
static enum mcomp_status find_written(const struct region_call *call, uint64_t *at, uint64_t to, uint64_t *until)
{
    struct mcomp_map_cell cells[CELLS];
    uint64_t segment = mcomp_segment_size(call->grid);
    while (*at < to) {
        uint64_t page = *at / REGION_PAGE_BYTES * REGION_PAGE_BYTES, node_end = (*at / segment + 1) * segment;
        uint64_t end = MIN(to, node_end),
                 length = (end - page + REGION_PAGE_BYTES - 1) / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
        uint64_t cell = (length / REGION_PAGE_BYTES + CELLS - 1) / CELLS * REGION_PAGE_BYTES;
        enum mcomp_status status =
            mcomp_map(call->grid, page, length, cell, 0, cells, NULL, call->timeout_ms, call->error);
        *until = end;
        if (status == MCOMP_PERMISSION_DENIED || status == MCOMP_UNIMPLEMENTED)
            return MCOMP_OK;
        if (status != MCOMP_OK)
            return status;
        uint64_t count = (length - 1) / cell + 1, first = 0;
        while (first < count && cells[first].pages_written == 0)
            first++;
        if (first < count) {
            uint64_t last = first;
            while (last < count && cells[last].pages_written > 0)
                last++;
            *at = first == 0 ? *at : page + first * cell;
            *until = last == count ? end : page + last * cell;
            return MCOMP_OK;
        }
        *at = end;
    }
    *until = to;
    return MCOMP_OK;
}

static enum mcomp_status read_chunk(const struct region_call *call, uint64_t address, uint8_t *bytes, uint64_t length)
{
    enum mcomp_status status = region_check_progress(call, address, length);
    return status == MCOMP_OK ? mcomp_read(call->grid, address, bytes, length, call->timeout_ms, call->error) : status;
}

/** Advances *at to the first nonzero byte, or to `until`. */
static enum mcomp_status skip_zeros(const struct region_call *call, uint8_t *bytes, uint64_t *at, uint64_t until)
{
    while (*at < until) {
        uint64_t length = MIN(until - *at, READ_BYTES);
        enum mcomp_status status = read_chunk(call, *at, bytes, length);
        if (status != MCOMP_OK)
            return status;
        if (!is_zero(bytes, length)) {
            for (const uint8_t *byte = bytes; *byte == 0; byte++)
                (*at)++;
            return MCOMP_OK;
        }
        *at += length;
    }
    return MCOMP_OK;
}

enum mcomp_status region_find_used(const struct region_call *call, uint64_t from, uint64_t to, uint64_t *at)
{
    uint8_t *bytes = malloc(READ_BYTES);
    if (!bytes)
        return report_out_of_memory(call);
    enum mcomp_status status = MCOMP_OK;
    uint64_t until = to;
    *at = from;
    while (status == MCOMP_OK && *at < to) {
        if (to - *at > READ_BYTES / 16) /* for a short range, reading is faster than fetching the map */
            status = find_written(call, at, to, &until);
        else
            until = to;
        if (status == MCOMP_OK)
            status = skip_zeros(call, bytes, at, until);
        if (*at < until)
            break;
    }
    free(bytes);
    return status;
}

enum mcomp_status region_find_unused(const struct region_call *call, uint64_t from, uint64_t to, uint64_t length,
                                     uint64_t *at)
{
    uint8_t *bytes = malloc(READ_BYTES);
    if (!bytes)
        return report_out_of_memory(call);
    enum mcomp_status status = MCOMP_OK;
    uint64_t next = (from + REGION_PAGE_BYTES - 1) / REGION_PAGE_BYTES * REGION_PAGE_BYTES,
             needed = length / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
    bool found = false;
    *at = next;
    while (next < to && !found) {
        uint64_t count = MIN(to - next, READ_BYTES);
        status = read_chunk(call, next, bytes, count);
        if (status != MCOMP_OK)
            break;
        for (uint64_t page = 0; page < count && !found; page += REGION_PAGE_BYTES) {
            next += REGION_PAGE_BYTES;
            if (is_zero(bytes + page, MIN(count - page, REGION_PAGE_BYTES)))
                found = next - *at >= needed;
            else
                *at = next;
        }
    }
    *at = found ? *at : to;
    free(bytes);
    return status;
}
