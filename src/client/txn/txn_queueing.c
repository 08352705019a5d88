/* SPDX-License-Identifier: Apache-2.0 */
#include "client/txn/txn_queueing.h"

#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "client/op.h"
#include "client/txn/txn.h"
#include "client/txn/txn_steps.h"

#define LINE_SHIFT 6u
#define LINES_MAX 64u /* an item that touches more 64-byte lines than this counts as touching all lines */

/* ---- lines ---- */

static void add_item(struct line_set *lines, const struct txn_item *item)
{
    uint64_t first = item->address >> LINE_SHIFT, last = (item->address + item->length - 1) >> LINE_SHIFT;
    if (last - first >= LINES_MAX) {
        for (uint32_t i = 0; i < TURN_WORDS; i++)
            lines->bits[i] = UINT64_MAX;
        return;
    }
    for (uint64_t line = first; line <= last; line++) {
        uint64_t bit = line * UINT64_C(0x9e3779b97f4a7c15) >> 54;
        lines->bits[bit / 64] |= UINT64_C(1) << bit % 64;
    }
}
_Static_assert(TURN_WORDS * 64 == 1u << 10, "the upper 10 bits of a product choose one");

/** Adds one synthetic line per dictionary or queue step, derived from its key, so that steps on the same key are
 *  serialized. */
static void add_steps(struct line_set *all, struct line_set *changed, const struct txn_steps *steps,
                      const struct txn_share *share)
{
    for (uint32_t i = 0; steps && i < steps->count; i++) {
        const struct txn_step *step = &steps->step[i];
        const struct txn_item line = {.address = step->part.address + step->hash % step->part.length, .length = 1};
        if (step->node != share->node)
            continue;
        add_item(all, &line);
        add_item(changed, &line);
    }
}

static void add_share(struct line_set *all, struct line_set *changed, const struct mcomp_txn *txn,
                      const struct txn_share *share)
{
    const struct txn_item *items = share->more ? share->more : share->few;
    add_steps(all, changed, txn->steps, share);
    for (uint32_t i = 0; i < share->item_count; i++) {
        if (items[i].length == 0 || txn_is_mark(&items[i]))
            continue;
        add_item(all, &items[i]);
        if (txn_item_changes(&items[i]))
            add_item(changed, &items[i]);
    }
}

static bool lines_overlap(const struct line_set *a, const struct line_set *b)
{
    uint64_t both = 0;
    for (uint32_t i = 0; i < TURN_WORDS; i++)
        both |= a->bits[i] & b->bits[i];
    return both != 0;
}

static void lines_add(struct line_set *to, const struct line_set *from)
{
    for (uint32_t i = 0; i < TURN_WORDS; i++)
        to->bits[i] |= from->bits[i];
}

static void lines_intersect(struct line_set *lines, const struct line_set *other)
{
    for (uint32_t i = 0; i < TURN_WORDS; i++)
        lines->bits[i] &= other->bits[i];
}

void txn_queueing_record_conflict(struct txn_queueing *turns, const struct mcomp_txn *txn, uint32_t node,
                                  uint64_t now_ns)
{
    struct line_set all = {0}, changed = {0};
    for (uint32_t i = 0; i < txn->share_count; i++) {
        if (txn->shares[i].node == node)
            add_share(&all, &changed, txn, &txn->shares[i]);
    }
    LOCK_GUARD(&turns->lock);
    if (!txn_queueing_is_active(turns, now_ns))
        turns->hot = (struct line_set){0};
    lines_add(&turns->hot, &all);
    atomic_store_explicit(&turns->until_ns, now_ns + TURNS_HOT_NS, memory_order_relaxed);
}

/* ---- waking a queue ---- */

/** Creates the queue's wake_fd if it has none. Returns false on failure. */
static bool ensure_wake_fd(struct mcomp_queue *queue)
{
    if (queue->wake_fd >= 0)
        return true;
    int fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    struct epoll_event event = {.events = EPOLLIN, .data.ptr = queue};
    if (fd >= 0 && queue->epoll_fd >= 0 && epoll_ctl(queue->epoll_fd, EPOLL_CTL_ADD, fd, &event) != 0) {
        close(fd);
        return false;
    }
    queue->wake_fd = fd;
    return fd >= 0;
}

/** Wakes a queue so that it checks which of its waiting transactions may proceed. Thread-safe. */
static void wake_queue(const struct mcomp_queue *queue)
{
    const uint64_t one = 1;
    (void)!write(queue->wake_fd, &one, sizeof one); /* fails only if a wakeup is already pending */
}

/* ---- turns ---- */

/** Unblocks every waiting transaction that conflicts with no earlier one. Two transactions conflict if one changes a
 *  line that the other touches. */
static void grant_turns(struct txn_queueing *turns, const struct mcomp_queue *queue)
{
    struct line_set all = {0}, changed = {0};
    for (struct txn_turn *turn = turns->first; turn; turn = turn->next) {
        if (!atomic_load_explicit(&turn->granted, memory_order_relaxed) && !lines_overlap(&turn->all, &changed) &&
            !lines_overlap(&turn->changed, &all)) {
            atomic_store_explicit(&turn->granted, true, memory_order_release);
            if (turn->queue == queue)
                op_set_timer(turn->op, 0);
            else
                wake_queue(turn->queue);
        }
        lines_add(&all, &turn->all);
        lines_add(&changed, &turn->changed);
    }
}

struct txn_turn *turn_enqueue(struct txn_queueing *turns, const struct mcomp_txn *txn, struct op *op)
{
    struct txn_turn *turn = calloc(1, sizeof *turn);
    if (!turn || !ensure_wake_fd(op->queue)) {
        free(turn);
        return NULL;
    }
    turn->queue = op->queue;
    turn->op = op;
    for (uint32_t i = 0; i < txn->share_count; i++)
        add_share(&turn->all, &turn->changed, txn, &txn->shares[i]);
    pthread_mutex_lock(&turns->lock);
    lines_intersect(&turn->all, &turns->hot);
    lines_intersect(&turn->changed, &turns->hot);
    bool needed = lines_overlap(&turn->all, &turn->all);
    if (needed) {
        turn->prev = turns->last;
        *(turns->last ? &turns->last->next : &turns->first) = turn;
        turns->last = turn;
        grant_turns(turns, op->queue);
    }
    pthread_mutex_unlock(&turns->lock);
    if (needed)
        return turn;
    free(turn);
    return NULL;
}

void turn_force(struct txn_queueing *turns, struct txn_turn *turn)
{
    LOCK_GUARD(&turns->lock);
    atomic_store_explicit(&turn->granted, true, memory_order_relaxed);
}

void turn_end(struct txn_queueing *turns, struct txn_turn *turn, struct mcomp_queue *queue)
{
    pthread_mutex_lock(&turns->lock);
    *(turn->prev ? &turn->prev->next : &turns->first) = turn->next;
    *(turn->next ? &turn->next->prev : &turns->last) = turn->prev;
    atomic_fetch_add_explicit(&turns->ended, 1, memory_order_relaxed);
    grant_turns(turns, queue);
    pthread_mutex_unlock(&turns->lock);
    free(turn);
}
