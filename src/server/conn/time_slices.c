/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/time_slices.h"

#include "server/conn/conn.h"

#define CONN_OF(item) ((struct conn *)(void *)((char *)(item) - offsetof(struct conn, turn)))

void time_slice_start(struct io_thread *io)
{
    io->slice_iteration = ev_iteration(io->loop);
    io->slice_end = time_slice_bytes_moved(io) + TIME_SLICE_BYTES;
}

bool time_slice_expire(struct io_thread *io)
{
    if (io->slice_iteration == ev_iteration(io->loop))
        return true;
    time_slice_start(io);
    return false;
}

/** Serves queued connections for one slice before each poll. */
static void serve_cb(struct ev_loop *loop, ev_prepare *watcher, int events UNUSED)
{
    struct io_thread *io = watcher->data;
    struct fair_item *item = NULL;
    time_slice_start(io);
    while (!time_slice_is_over(io) && (item = fair_queue_pop(&io->slice_queue)) != NULL) {
        time_slice_charge(io, TIME_SLICE_EVENT_BYTES);
        io->serve_queued(CONN_OF(item));
    }
    if (io->slice_queue.first)
        return;
    ev_prepare_stop(loop, &io->queue_watcher);
    ev_idle_stop(loop, &io->stay_awake);
}

static void stay_awake_cb(struct ev_loop *loop UNUSED, ev_idle *watcher UNUSED, int events UNUSED)
{
}

void time_slice_init(struct io_thread *io, void (*serve)(struct conn *conn))
{
    io->serve_queued = serve;
    ev_prepare_init(&io->queue_watcher, serve_cb);
    ev_idle_init(&io->stay_awake, stay_awake_cb);
    io->queue_watcher.data = io;
}

void time_slice_enqueue(struct conn *conn)
{
    struct io_thread *io = conn->io;
    if (conn->held & HELD_QUEUED)
        return;
    conn->held |= HELD_QUEUED;
    fair_queue_push(&io->slice_queue, &conn->caller.tenant->usage[io->index].slice_fifo, &conn->turn);
    ev_prepare_start(io->loop, &io->queue_watcher);
    ev_idle_start(io->loop, &io->stay_awake); /* keep polling, but without blocking */
}

bool time_slice_has_queued(const struct conn *conn)
{
    return conn->held & HELD_QUEUED || conn->caller.tenant->usage[conn->io->index].slice_fifo.first;
}
