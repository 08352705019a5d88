/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/spin_for_backup.h"

#include "base/clock.h"
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"
#include "server/replication/primary.h"
#include "server/request/feed.h"

/** Returns true if polling again is worthwhile while replies are still waiting. */
static bool should_keep_spinning(struct io_thread *io)
{
    struct spin *spin = &io->spin_for_backup.spin;
    if (ev_pending_count(io->loop) > 0 || !spin->started_ns) /* other work is pending, or something was confirmed */
        return spin_begin(spin, clock_mono_ns());
    return spin_continue(spin, clock_mono_ns());
}

static void idle_cb(struct ev_loop *loop, ev_idle *watcher, int events UNUSED)
{
    struct io_thread *io = watcher->data;
    struct primary *primary = io->server->node.primary;
    primary_poll_acks(primary);
    io->spin_for_backup.flush(io);
    if (!LIST_EMPTY(&io->awaiting) && should_keep_spinning(io))
        return;
    ev_idle_stop(loop, watcher);
    atomic_store(&io->spin_for_backup.on, false);
    io->spin_for_backup.flush(io); /* flush what was confirmed so far; later confirmations will wake the thread */
    if (!LIST_EMPTY(&io->awaiting) && !ev_is_active(watcher))
        primary_stop_polling(primary);
}

void spin_for_backup_open(struct io_thread *io, void (*flush)(struct io_thread *io))
{
    io->spin_for_backup.flush = flush;
    ev_idle_init(&io->spin_for_backup.idle, idle_cb);
    ev_set_priority(&io->spin_for_backup.idle, EV_MAXPRI); /* run in every loop iteration, however busy clients are */
    io->spin_for_backup.idle.data = io;
}

bool spin_for_backup_start(struct io_thread *io, uint64_t position)
{
    struct spin_for_backup *spin_for_backup = &io->spin_for_backup;
    const struct node *node = &io->server->node;
    if (node->journal && (!node->primary || feed_confirmed_position(node->feed, position) < position))
        return false;
    if (ev_is_active(&spin_for_backup->idle))
        return true;
    if (!node->primary || primary_mode(node->primary) != PARTNER_PAIRED)
        return false;
    if (spin_for_backup->spin.started_ns || !spin_begin(&spin_for_backup->spin, clock_mono_ns()))
        return false;
    atomic_store(&spin_for_backup->on, true);
    ev_idle_start(io->loop, &spin_for_backup->idle);
    return true;
}

void spin_for_backup_stop(struct io_thread *io)
{
    if (io->spin_for_backup.spin.started_ns)
        spin_end(&io->spin_for_backup.spin, clock_mono_ns());
}
