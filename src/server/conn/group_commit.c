/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/group_commit.h"

#include "base/clock.h"
#include "server/conn/io_thread.h"

/* A group is closed after about as long as a fast sync takes, so that the disks work while the thread does. */
#define DELAY_NS UINT64_C(300000)

static void flush_cb(struct ev_loop *loop UNUSED, ev_check *watcher, int events UNUSED)
{
    const struct io_thread *io = watcher->data;
    feed_wake_awaited(io->server->node.feed, false);
}

void group_commit_open(struct io_thread *io)
{
    ev_check_init(&io->group_commit.flusher, flush_cb);
    ev_set_priority(&io->group_commit.flusher, EV_MINPRI);
    io->group_commit.flusher.data = io;
}

struct feed_ticket group_commit_request(struct io_thread *io, uint64_t position, bool all)
{
    struct group_commit *group = &io->group_commit;
    const struct node *node = &io->server->node;
    bool spins = spin_for_backup_start(io, position);
    if (spins || !node->journal)
        return (all ? feed_request_all : feed_request)(node->feed, position, spins);
    struct feed_ticket ticket = feed_issue_ticket(node->feed, position, all);
    if (ticket.confirmation == 0)
        return ticket;
    uint64_t now_ns = clock_mono_ns();
    if (!ev_is_pending(&group->flusher)) {
        group->first_ns = now_ns;
        ev_feed_event(io->loop, &group->flusher, EV_CUSTOM);
    } else if (now_ns - group->first_ns >= DELAY_NS) {
        (void)ev_clear_pending(io->loop, &group->flusher);
        feed_wake_awaited(node->feed, false);
    }
    return ticket;
}
