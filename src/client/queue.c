/* SPDX-License-Identifier: Apache-2.0 */
#include "client/queue.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "client/conn/receive.h"
#include "client/locks/lock_session.h"
#include "client/op.h"
#include "client/window.h"

/* ---- making ---- */

static enum mcomp_status open_memory(struct mcomp_queue *queue, bool pooled, struct mcomp_error *error)
{
    uint32_t places = 2 * GRID_NODES_MAX; /* number of connection slots; any node may gain a second process */
    queue->conns = calloc(places, sizeof(struct conn *));
    queue->used_nodes = calloc(places, sizeof *queue->used_nodes);
    queue->received = queue->own_received = malloc(RECEIVE_BYTES);
    queue->batch = malloc(BATCH_BYTES);
    arena_init(&queue->receive_arena);
    arena_init(&queue->send_arena);
    if (pooled) {
        queue->polls = calloc(places + 1, sizeof *queue->polls);
        queue->polled = calloc(places, sizeof *queue->polled);
    }
    bool ok = queue->conns && queue->used_nodes && queue->received && queue->batch && (!pooled || (queue->polls && queue->polled));
    /* A first block each, which stays: Hello and short messages need no memory later. */
    ok = ok && arena_alloc(&queue->receive_arena, 1) && arena_alloc(&queue->send_arena, 1);
    arena_reset(&queue->receive_arena);
    arena_reset(&queue->send_arena);
    return ok ? MCOMP_OK : error_memory(error);
}

static enum mcomp_status open_descriptors(struct mcomp_queue *queue, struct mcomp_error *error)
{
    struct err err;
    struct epoll_event event = {.events = EPOLLIN};
    const char *step = "epoll_create1";
    queue->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    if (queue->epoll_fd >= 0) {
        step = "timerfd_create";
        queue->timer_fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
    }
    if (queue->timer_fd >= 0) {
        step = "epoll_ctl";
        if (epoll_ctl(queue->epoll_fd, EPOLL_CTL_ADD, queue->timer_fd, &event) == 0)
            return MCOMP_OK;
    }
    err_sys(&err, errno, "%s", step);
    return error_from(error, MCOMP_NO_NODE, &err);
}

enum mcomp_status queue_open(struct mcomp *grid, bool pooled, struct mcomp_queue **queue, struct mcomp_error *error)
{
    struct mcomp_queue *made = calloc(1, sizeof *made);
    if (!made)
        return error_memory(error);
    made->grid = grid;
    made->epoll_fd = made->timer_fd = made->wake_fd = -1;
    made->armed_ns = made->conn_timer_ns = made->deadline_ns = made->scan_ns = NEVER;
    transact_open(made);
    if (getrandom(&made->random, sizeof made->random, GRND_NONBLOCK) != (ssize_t)sizeof made->random)
        made->random = clock_mono_ns() ^ (uint64_t)(uintptr_t)made;
    enum mcomp_status status = open_memory(made, pooled, error);
    if (status == MCOMP_OK && !pooled)
        status = open_descriptors(made, error);
    if (status != MCOMP_OK) {
        mcomp_queue_close(made);
        return status;
    }
    *queue = made;
    return MCOMP_OK;
}

enum mcomp_status mcomp_queue_open(struct mcomp *grid, struct mcomp_queue **queue, struct mcomp_error *error)
{
    enum mcomp_status status = queue_open(grid, false, queue, error);
    if (status == MCOMP_OK)
        (*queue)->follows_structures = true;
    return status;
}

/* ---- cancelling and closing ---- */

static void cancel_all(struct mcomp_queue *queue)
{
    struct op *op;
    queue->closing = queue->running = true;
    queue->now_ns = clock_mono_ns();
    for (size_t i = 0; (op = op_at(queue, i)); i++) {
        if (op->used && (op->callback || op->role == &role_parked || op->role == &role_backlog))
            op->role->on_time(op, true);
    }
}

void mcomp_queue_cancel(struct mcomp_queue *queue)
{
    if (queue->running)
        return;
    cancel_all(queue);
    attempts_expedite(queue);
    queue->closing = queue->running = false;
}

void mcomp_queue_close(struct mcomp_queue *queue)
{
    if (!queue)
        return;
    cancel_all(queue);
    for (uint32_t i = 0; i < queue->used_count && queue->internal > 0; i++) {
        struct conn *conn = queue->conns[queue->used_nodes[i]];
        if (conn->state == CONN_READY && conn->under_way > 0)
            conn_receive_responses(conn); /* acknowledgements that have already arrived may finish sessions, which the nodes then need not keep */
    }
    lock_session_close(queue);
    transact_close(queue);
    windows_close(queue);
    for (uint32_t i = 0; i < queue->used_count; i++)
        conn_close(queue->conns[queue->used_nodes[i]]);
    if (queue->timer_fd >= 0)
        close(queue->timer_fd);
    if (queue->wake_fd >= 0)
        close(queue->wake_fd);
    if (queue->epoll_fd >= 0)
        close(queue->epoll_fd);
    block_cache_close(&queue->requests);
    slots_close(&queue->slots);
    chunks_close(&queue->op_chunks);
    arena_close(&queue->receive_arena);
    arena_close(&queue->send_arena);
    free(queue->timers);
    free(queue->conns);
    free(queue->used_nodes);
    free(queue->polls);
    free(queue->polled);
    free(queue->own_received);
    free(queue->batch);
    free(queue);
}

int mcomp_queue_fd(const struct mcomp_queue *queue)
{
    return queue->epoll_fd;
}

size_t mcomp_queue_pending(const struct mcomp_queue *queue)
{
    return queue->pending;
}
