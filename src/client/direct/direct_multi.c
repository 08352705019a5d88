/* SPDX-License-Identifier: Apache-2.0 */
#include "client/direct/direct_multi.h"

#include "client/direct/direct_read.h"

#define TRIES 20u /* beside writers; the server has them wait */
#define CACHE_LINE_BYTES 64u

/** Ranges on one node that have to be of the same instant, since they would be one request. */
struct group {
    const struct reader *reader;
    size_t count;
    struct place {
        const struct mcomp_range *range;
        uint64_t seen; /* as reader_renew() sets it */
    } places[MULTI_RANGES_MAX];
};

/** Choose the next ranges that lie on the node, from *next on, and have the processor fetch their bytes. false: one of them is nothing for reader_renew(). */
static bool choose(struct group *group, const struct mcomp *grid, const struct mcomp_range *ranges, size_t count, size_t *next)
{
    uint64_t left = grid->config.server.max_message;
    group->count = 0;
    for (; *next < count && group->count < MULTI_RANGES_MAX; ++*next) {
        const struct mcomp_range *range = &ranges[*next];
        uint64_t offset = range->address - group->reader->first;
        if (offset >= grid->segment.bytes)
            continue;
        if (range->kind != MCOMP_RANGE_READ || range->length - 1 >= STRIPE_BYTES || range->length > grid->segment.bytes - offset)
            return false;
        if (range->length > left)
            return group->count > 0;
        left -= range->length;
        __builtin_prefetch(group->reader->bytes + offset);
        __builtin_prefetch(group->reader->bytes + offset + (range->length < CACHE_LINE_BYTES ? range->length : CACHE_LINE_BYTES) - 1);
        group->places[group->count++] = (struct place){range, READER_UNSEEN};
    }
    return true;
}

/** Copy the places until none has changed since it was copied. */
static bool take(struct group *group)
{
    const struct reader *reader = group->reader;
    uint64_t allowed = atomic_load_explicit(&reader->allowed, memory_order_acquire);
    for (unsigned tries = TRIES; tries > 0; tries--) {
        bool same = true;
        if (!reader_may_touch(reader))
            return false;
        copy_fence_after_loads();
        for (struct place *place = group->places; place < group->places + group->count; place++) {
            const struct mcomp_range *range = place->range;
            enum reader_outcome outcome = reader_renew(reader, range->address - reader->first, range->length, range->buffer, &place->seen);
            if (outcome == READER_LOCKED)
                return false;
            same &= outcome == READER_DONE;
        }
        if (same)
            return atomic_load_explicit(&reader->header->reading.allowed, memory_order_relaxed) == allowed;
    }
    return false;
}

/** Read the ranges that lie on one node. Returns how many; 0: one of them could not be read. */
static size_t read_from(const struct reader *reader, struct mcomp *grid, const struct mcomp_range *ranges, size_t count)
{
    struct group group;
    size_t done = 0;
    group.reader = reader; /* the rest is large, and set before it is used */
    for (size_t next = 0; next < count; done += group.count) {
        if (!choose(&group, grid, ranges, count, &next))
            return 0;
        if (!take(&group)) {
            local_look_again(grid, split_node(&grid->segment, reader->first));
            return 0;
        }
    }
    return done;
}

bool local_multi(struct mcomp *grid, const struct mcomp_range *ranges, size_t count)
{
    if (!grid->local || count == 0)
        return false;
    const struct reader *reader = atomic_load(&grid->only_reader);
    if (reader != &reader_none)
        return read_from(reader, grid, ranges, count) == count;
    size_t done = 0;
    for (uint32_t node = 0; node < grid->config.nodes && done < count; node++)
        if ((reader = atomic_load(&grid->reader[node])) != &reader_none)
            done += read_from(reader, grid, ranges, count);
    return done == count;
}
