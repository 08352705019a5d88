/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/txn/lines.h"

#include <errno.h>
#include <inttypes.h>
#include <sys/mman.h>

#include "storage/segment/copy.h"
#include "storage/segment/ranges.h"
#include "storage/segment/semaphore.h"

#define STRIPE_LINES_SHIFT (STRIPE_SHIFT - LAYOUT_LINE_SHIFT)
#define WORD_LINES 8u
#define EACH_BYTE UINT64_C(0x0101010101010101)

enum mcomp_status lines_init(struct lines *lines, uint64_t size, struct err *err)
{
    uint64_t count = ((size - 1) >> LAYOUT_LINE_SHIFT) + 1;
    void *memory = mmap(NULL, count, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    if (memory == MAP_FAILED)
        return err_sys(err, errno, "map %" PRIu64 " bytes for the locks of transactions", count);
    *lines = (struct lines){.of = memory, .count = count};
    return MCOMP_OK;
}

void lines_free(struct lines *lines)
{
    if (lines->of)
        munmap(lines->of, lines->count);
    *lines = (struct lines){0};
}

void lines_clear(struct lines *lines, struct stripe *stripes)
{
    for (uint64_t i = 0; i < ((lines->count - 1) >> STRIPE_LINES_SHIFT) + 1; i++) {
        stripes[i].locks = 0;
        sequence_settle(&stripes[i]);
    }
    /* Private pages that are dropped are zero when they are touched again. */
    MC_ASSERT(madvise(lines->of, lines->count, MADV_DONTNEED) == 0);
}

/* Steps lock entire blocks of 1,024 lines, so lines are handled a word at a time. A word never spans two stripes. */
static inline uint64_t load_word(const struct lines *lines, uint64_t word)
{
    return atomic_load_explicit(&lines->of[word], COPY_LOAD_ORDER);
}

/* Returns the first line in [line, end) whose value exceeds `most`, or LINES_NONE. */
static inline uint64_t find_above(const struct lines *lines, uint64_t line, uint64_t end, uint8_t most)
{
    while (line < end) {
        uint64_t word = load_word(lines, line / WORD_LINES);
        if (word == 0)
            line = (line / WORD_LINES + 1) * WORD_LINES;
        else if ((uint8_t)(word >> line % WORD_LINES * 8) > most)
            return line;
        else
            line++;
    }
    return LINES_NONE;
}

static inline void add_to_word(struct lines *lines, uint64_t word, uint64_t delta)
{
    atomic_store_explicit(&lines->of[word], load_word(lines, word) + delta, COPY_STORE_ORDER);
}

/* Adds a lock to its lines if `sign` is 1, and removes it if that is -1. No line may overflow into the next. */
static inline void change_lines(struct lines *lines, const struct layout_lock *lock, int sign)
{
    uint64_t last = lock->first_line + lock->lines - 1, all = lock->exclusive ? LINE_EXCLUSIVE * EACH_BYTE : EACH_BYTE;
    uint64_t delta = all << lock->first_line % WORD_LINES * 8;
    if (lock->lines == 0)
        return;
    for (uint64_t word = lock->first_line / WORD_LINES; word < last / WORD_LINES; word++, delta = all)
        add_to_word(lines, word, (uint64_t)sign * delta);
    add_to_word(lines, last / WORD_LINES, (uint64_t)sign * (delta & UINT64_MAX >> (WORD_LINES - 1 - last % WORD_LINES) * 8));
}

uint64_t lines_find(const struct lines *lines, const struct stripe *stripes, uint64_t offset, uint64_t length, bool write)
{
    uint64_t line = offset >> LAYOUT_LINE_SHIFT, end = ((offset + length - 1) >> LAYOUT_LINE_SHIFT) + 1;
    while (line < end) {
        uint64_t stripe = line >> STRIPE_LINES_SHIFT, until = (stripe + 1) << STRIPE_LINES_SHIFT;
        until = until < end ? until : end;
        uint64_t found = sequence_is_locked(&stripes[stripe]) ? find_above(lines, line, until, write ? LINE_FREE : LINE_READERS_MAX) : LINES_NONE;
        if (found != LINES_NONE)
            return found;
        line = until;
    }
    return LINES_NONE;
}

static _Thread_local struct {
    uint64_t line;
    bool write;
} last_met;

bool lines_meet(const struct lines *lines, const struct stripe *stripes, uint64_t offset, uint64_t length, bool write)
{
    uint64_t line = lines_find(lines, stripes, offset, length, write);
    if (line == LINES_NONE)
        return false;
    last_met.line = line;
    last_met.write = write;
    return true;
}

uint64_t lines_last_met(bool *write)
{
    *write = last_met.write;
    return last_met.line;
}

bool lines_can_lock(const struct lines *lines, const struct layout_lock *locks, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        uint8_t most = locks[i].exclusive ? LINE_FREE : LINE_READERS_MAX - 1;
        if (find_above(lines, locks[i].first_line, locks[i].first_line + locks[i].lines, most) != LINES_NONE)
            return false;
    }
    return true;
}

void lines_lock(struct lines *lines, const struct layout_lock *locks, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        change_lines(lines, &locks[i], 1);
}

void lines_unlock(struct lines *lines, const struct layout_lock *locks, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        change_lines(lines, &locks[i], -1);
}

/* ---- stripes ---- */

/* The stripe that all locks lie in, as mostly; NULL: they do not. They are in ascending order. */
static inline struct stripe *only_stripe(struct stripe *stripes, const struct layout_lock *locks, uint32_t count)
{
    if (count == 0)
        return NULL;
    uint64_t first = locks[0].first_line >> STRIPE_LINES_SHIFT;
    return first == (locks[count - 1].first_line + locks[count - 1].lines - 1) >> STRIPE_LINES_SHIFT ? &stripes[first] : NULL;
}

/* Visits each stripe once. */
struct stripe_walk {
    const struct layout_lock *lock, *end;
    uint64_t next;
};

static bool walk_next(struct stripe_walk *walk, uint64_t *stripe)
{
    while (walk->lock < walk->end) {
        uint64_t first = walk->lock->first_line >> STRIPE_LINES_SHIFT;
        uint64_t last = (walk->lock->first_line + walk->lock->lines - 1) >> STRIPE_LINES_SHIFT;
        if (walk->next < first)
            walk->next = first;
        if (walk->next <= last) {
            *stripe = walk->next++;
            return true;
        }
        walk->lock++;
    }
    return false;
}

static void give_before(struct stripe *stripes, const struct layout_lock *locks, uint32_t count, uint64_t before)
{
    struct stripe_walk walk = {.lock = locks, .end = locks + count};
    for (uint64_t stripe; walk_next(&walk, &stripe) && stripe < before;)
        semaphore_write_release(&stripes[stripe]);
}

bool lines_take_stripes(struct stripe *stripes, const struct layout_lock *locks, uint32_t count, bool try)
{
    struct stripe *only = only_stripe(stripes, locks, count);
    if (only)
        return range_take_one(only, true, try);
    struct stripe_walk walk = {.lock = locks, .end = locks + count};
    for (uint64_t stripe; walk_next(&walk, &stripe);) {
        if (!try) {
            semaphore_write(&stripes[stripe]);
        } else if (!semaphore_write_try(&stripes[stripe])) {
            give_before(stripes, locks, count, stripe);
            return false;
        }
    }
    return true;
}

void lines_give_stripes(struct stripe *stripes, const struct layout_lock *locks, uint32_t count)
{
    struct stripe *only = only_stripe(stripes, locks, count);
    if (only)
        semaphore_write_release(only);
    else
        give_before(stripes, locks, count, UINT64_MAX);
}

void lines_begin(struct stripe *stripes, const struct layout_lock *locks, uint32_t count)
{
    struct stripe *only = only_stripe(stripes, locks, count);
    struct stripe_walk walk = {.lock = locks, .end = locks + count};
    if (only)
        (void)sequence_begin(only);
    for (uint64_t stripe; !only && walk_next(&walk, &stripe);)
        (void)sequence_begin(&stripes[stripe]);
    copy_fence_before_stores();
}

void lines_count(struct stripe *stripes, const struct layout_lock *locks, uint32_t count, int change)
{
    for (uint32_t i = 0; i < count; i++) {
        uint64_t last = (locks[i].first_line + locks[i].lines - 1) >> STRIPE_LINES_SHIFT;
        for (uint64_t stripe = locks[i].first_line >> STRIPE_LINES_SHIFT; stripe <= last; stripe++)
            stripes[stripe].locks += (uint32_t)change;
    }
}

void lines_end(struct stripe *stripes, const struct layout_lock *locks, uint32_t count, int change)
{
    struct stripe *only = only_stripe(stripes, locks, count);
    if (only) {
        only->locks += (uint32_t)change * count;
        sequence_end_locks(only);
        return;
    }
    lines_count(stripes, locks, count, change);
    struct stripe_walk walk = {.lock = locks, .end = locks + count};
    for (uint64_t stripe; walk_next(&walk, &stripe);)
        sequence_end_locks(&stripes[stripe]);
}
