/* SPDX-License-Identifier: Apache-2.0 */
#include "client/direct/direct_multi.h"

#include "base/minmax.h"
#include "client/direct/direct_read.h"

/* attempts under concurrent writes, before falling back to the server, which makes writers wait */
#define ATTEMPTS_MAX 20u
#define CACHE_LINE_BYTES 64u

/** Ranges on one node that would form a single request, and must therefore be read atomically. */
struct range_group {
    const struct reader *reader;
    size_t count;
    struct group_entry {
        const struct mcomp_range *range;
        uint64_t seen; /* sequence number, maintained by reader_refresh_range() */
    } entries[MULTI_RANGES_MAX];
};

/** Collects the next ranges on the group's node, starting at *next, and prefetches them. Returns false if one of them
 *  cannot be read directly. */
static bool collect_ranges(struct range_group *group, const struct mcomp *grid, const struct mcomp_range *ranges,
                           size_t count, size_t *next)
{
    uint64_t left = grid->config.server.max_message;
    group->count = 0;
    for (; *next < count && group->count < MULTI_RANGES_MAX; ++*next) {
        const struct mcomp_range *range = &ranges[*next];
        uint64_t offset = range->address - group->reader->first;
        if (offset >= grid->segment.bytes)
            continue;
        if (range->kind != MCOMP_RANGE_READ || range->length - 1 >= STRIPE_BYTES ||
            range->length > grid->segment.bytes - offset)
            return false;
        if (range->length > left)
            return group->count > 0;
        left -= range->length;
        __builtin_prefetch(group->reader->bytes + offset);
        __builtin_prefetch(group->reader->bytes + offset + MIN(range->length, CACHE_LINE_BYTES) - 1);
        group->entries[group->count++] = (struct group_entry){range, READER_UNSEEN};
    }
    return true;
}

/** Returns true if a power cut would undo nothing that was copied. Check reading.allowed afterwards. */
static __attribute__((noinline)) bool is_durable(const struct range_group *group)
{
    const struct reader *reader = group->reader;
    for (const struct group_entry *entry = group->entries; entry < group->entries + group->count; entry++)
        if (!reader_range_is_durable(reader, entry->range->address - reader->first, entry->range->length))
            return false;
    copy_fence_after_loads();
    return true;
}

/** Copies the group's ranges until a pass finds that none has changed. Returns false if the server must be asked. */
static bool copy_consistently(struct range_group *group)
{
    const struct reader *reader = group->reader;
    uint64_t allowed = atomic_load_explicit(&reader->allowed, memory_order_acquire);
    for (unsigned tries = ATTEMPTS_MAX; tries > 0; tries--) {
        bool same = true;
        if (!reader_server_is_alive(reader) || reader_server_hangs(reader))
            return false;
        copy_fence_after_loads();
        for (struct group_entry *entry = group->entries; entry < group->entries + group->count; entry++) {
            const struct mcomp_range *range = entry->range;
            enum reader_outcome outcome = reader_refresh_range(reader, range->address - reader->first, range->length,
                                                               range->buffer, &entry->seen);
            if (outcome == READER_LOCKED)
                return false;
            same &= outcome == READER_DONE;
        }
        if (same)
            return (!reader->has_journal || is_durable(group)) &&
                   atomic_load_explicit(&reader->header->reading.allowed, memory_order_relaxed) == allowed;
    }
    return false;
}

/** Reads the ranges that are on one node. Returns their number, or 0 if any of them could not be read. */
static size_t read_node_ranges(const struct reader *reader, struct mcomp *grid, const struct mcomp_range *ranges,
                               size_t count)
{
    struct range_group group;
    size_t done = 0;
    group.reader = reader; /* not zero-initialized, because the array is large and is set before use */
    for (size_t next = 0; next < count; done += group.count) {
        if (!collect_ranges(&group, grid, ranges, count, &next))
            return 0;
        if (!copy_consistently(&group)) {
            direct_reads_revalidate(grid, split_node(&grid->segment, reader->first));
            return 0;
        }
    }
    return done;
}

bool direct_multi_read(struct mcomp *grid, const struct mcomp_range *ranges, size_t count)
{
    if (!grid->local || count == 0)
        return false;
    const struct reader *reader = atomic_load(&grid->only_reader);
    if (reader != &reader_none)
        return read_node_ranges(reader, grid, ranges, count) == count;
    size_t done = 0;
    for (uint32_t node = 0; node < config_listed_nodes(&grid->config) && done < count; node++)
        if ((reader = atomic_load(&grid->reader[node])) != &reader_none)
            done += read_node_ranges(reader, grid, ranges, count);
    return done == count;
}
