/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/block_keys.h"

#include <string.h>

#include "storage/segment/changes/apply_data.h"
#include "storage/segment/segment.h"
#include "storage/snapshot/chunk.h"

#define STATE_UNCHANGED UINT32_MAX /* not a value of enum segment_restore_state */

enum {
    KEY_RESTORING, /* the block sets the restore state, and ends during a restore */
    KEY_SERVING,   /* the block sets the restore state, and ends outside a restore; every snapshot round writes one */
    KEY_FIRST_WINDOW
};

struct key_search {
    struct past_segment past;
    struct journal_keys *keys;
};

static void add_window(struct journal_keys *keys, uint64_t window, uint64_t segment_size)
{
    uint64_t windows = segment_size / SNAPSHOT_CHUNK_BYTES + 1;
    journal_keys_add(keys, KEY_FIRST_WINDOW + window * (JOURNAL_KEYS - KEY_FIRST_WINDOW) / windows);
}

static uint8_t *add_window_cb(void *arg, uint64_t window)
{
    struct key_search *search = arg;
    add_window(search->keys, window, search->past.size);
    return NULL;
}

void block_keys_find(const struct journal_info *info, const uint8_t *records, size_t bytes, struct journal_keys *keys)
{
    struct key_search search = {.keys = keys};
    struct err ignored; /* an invalid block gets all keys, so the rebuild reads it and reports the error */
    enum mcomp_status code = past_segment_init(&search.past, info->segment, &ignored);
    search.past.get_part = add_window_cb;
    search.past.arg = &search;
    search.past.restoring = STATE_UNCHANGED;
    if (code != MCOMP_OK || past_segment_apply(&search.past, records, bytes, &ignored) != MCOMP_OK)
        memset(keys, 0xff, sizeof *keys);
    else if (search.past.restoring != STATE_UNCHANGED)
        journal_keys_add(keys, search.past.restoring == SEGMENT_RESTORE_NONE ? KEY_SERVING : KEY_RESTORING);
}

struct journal_keys block_keys_select(const struct snapshot_ranges *ranges, uint64_t base, uint64_t size,
                                      bool is_restoring)
{
    struct journal_keys keys = {0};
    journal_keys_add(&keys, KEY_RESTORING);
    if (is_restoring)
        journal_keys_add(&keys, KEY_SERVING);
    for (uint64_t offset = 0; offset < size; offset += SNAPSHOT_CHUNK_BYTES)
        if (snapshot_ranges_overlap(ranges, base + offset, base + offset + chunk_window_bytes(size, offset)))
            add_window(&keys, offset / SNAPSHOT_CHUNK_BYTES, size);
    return keys;
}
