/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/io_thread.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/test_defects.h"
#include "net/wire/plain.h"
#include "server/conn/conn.h"
#include "server/conn/time_slices.h"
#include "server/request/watch.h"
#include "server/structures/structure_clock.h"

#define DRAIN_NS 5000000000u /* Time that a stopping server gives clients to read their replies. */
#define DRAIN_TICK_S 0.02    /* Tick interval while stopping. */
#define TICK_S 1.
#define DIRECT_READS_NS UINT64_C(5000000000) /* How long after the last tick programs may still read directly. */
#define DELAY_SAMPLE_S 0.1                   /* Sampling interval for the scheduling delay. */
#define RECLAIM_S 0.05                       /* Interval for reclaiming buffers. */

/* ---- called by other threads ---- */

void io_thread_adopt(struct io_thread *io, struct conn *conn)
{
    LOCK_GUARD(&io->inbox_lock);
    TAILQ_INSERT_TAIL(&io->new_conns, conn, link);
    if (!(DEFECT(WAKE_UP_LOST) && clock_mono_ns() / 1000 % 4 == 0))
        ev_async_send(io->loop, &io->wake);
}

/** Returns true if conn_flush_confirmed() has work to do for any connection. */
static bool has_confirmed_output(const struct io_thread *io)
{
    const struct feed *feed = io->server->node.feed;
    for (const struct conn *conn = LIST_FIRST(&io->awaiting); conn; conn = LIST_NEXT(conn, awaiting.link))
        if (feed_has_confirmed(feed, &conn->awaiting.ticket) || feed_is_deposed(feed))
            return true;
    return false;
}

/** Sends a confirmed reply on behalf of a sleeping I/O thread, which is faster than waking it. Handles only a single
 *  waiting connection.
 *  Returns false if the thread must be woken. */
static bool reply_for_sleeping_thread(struct io_thread *io)
{
    if (pthread_mutex_trylock(&io->awake_lock) != 0)
        return false;
    struct conn *first = LIST_FIRST(&io->awaiting);
    bool done =
        !has_confirmed_output(io) || (!LIST_NEXT(first, awaiting.link) && !io->draining && conn_send_confirmed(first));
    pthread_mutex_unlock(&io->awake_lock);
    return done;
}

void io_thread_notify_confirmed(struct io_thread *io)
{
    if (!atomic_load(&io->spin_for_backup.on) && !reply_for_sleeping_thread(io))
        ev_async_send(io->loop, &io->wake);
}

void io_thread_drain(struct io_thread *io)
{
    atomic_store(&io->stop, true);
    ev_async_send(io->loop, &io->wake);
}

/* ---- run on the I/O thread ---- */

/** Calls `visit` for each connection. It may free the connection that it is passed. */
static void for_each_conn(struct io_thread *io, void (*visit)(struct conn *conn))
{
    for (struct conn *conn = TAILQ_FIRST(&io->conns), *next; conn; conn = next) {
        next = TAILQ_NEXT(conn, link);
        visit(conn);
    }
}

/** Delivers completed requests to their connections. Consecutive replies for one connection go out in one send. */
static void deliver_completed(struct task *task)
{
    while (task) {
        struct task *next = task->next;
        struct conn *conn = ((struct retained_request *)task)->conn;
        bool more = next && ((struct retained_request *)next)->conn == conn;
        conn_complete_request(conn, (struct retained_request *)task);
        if (!more) {
            if (conn->state != CONN_DEAD && !time_slice_defer(conn->io, conn)) {
                conn_flush(conn);
                conn_resume(conn);
            }
            conn_settle(conn);
        }
        task = next;
    }
}

/** Gives each parked connection one chance to resume, in queue order. */
static void resume_parked(struct io_thread *io)
{
    uint32_t left = io->parked_count;
    for (struct conn *conn = TAILQ_FIRST(&io->parked), *next; conn && left > 0; conn = next, left--) {
        next = TAILQ_NEXT(conn, parked_link);
        conn_try_unpark(conn);
    }
    MC_ASSERT(io->parked_requests == 0 || io->in_flight > 0);
}

static void flush_confirmed(struct io_thread *io)
{
    for (struct conn *conn = LIST_FIRST(&io->awaiting), *next; conn; conn = next) {
        next = LIST_NEXT(conn, awaiting.link);
        conn_flush_confirmed(conn);
    }
}

/** Runs a request whose fetch of the name table has finished. Locks and watches must run on this thread. */
static void resume_name_waiter(struct io_thread *io, struct retained_request *retained)
{
    struct conn *conn = retained->conn;
    if (!(server_operations[retained->request.message.op].flags & OP_DEFERRED_REPLY)) {
        workers_submit(io->server->workers, &retained->task);
        return;
    }
    conn_note_unusual(conn);
    if (conn->state != CONN_OPEN || conn->stopping || conn->broken || !conn_refresh_rights(conn)) {
        retained->refusal = MCOMP_UNAVAILABLE;
        retained->refusal_text = conn_stopping_text(conn);
    }
    retained->task.run(&retained->task, &io->executor);
    if (conn->state != CONN_DEAD)
        conn_flush(conn); /* a watch may have written its reply */
    conn_settle(conn);
}

static void reclaim_buffer(struct conn *conn)
{
    if (conn_reclaim_buffer(conn))
        conn_settle(conn);
}

static void reclaim_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct io_thread *io = watcher->data;
    if (buffers_are_low(&io->server->buffers))
        for_each_conn(io, reclaim_buffer);
    resume_parked(io);
    if (TAILQ_EMPTY(&io->parked))
        ev_timer_stop(loop, watcher); /* parking a connection restarts the timer */
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct io_thread *io = watcher->data;
    /* read the flag before new_conns, since no connection is added once it is set */
    bool stop = atomic_load(&io->stop);
    pthread_mutex_lock(&io->inbox_lock);
    struct conn *arrival = TAILQ_FIRST(&io->new_conns);
    TAILQ_INIT(&io->new_conns);
    struct task *back = io->completed_first;
    io->completed_first = NULL;
    pthread_mutex_unlock(&io->inbox_lock);

    for (struct conn *next; arrival; arrival = next) {
        next = TAILQ_NEXT(arrival, link);
        conn_open(io, arrival);
    }
    if (atomic_exchange(&io->has_surplus, false))
        conn_displace_surplus(io);
    deliver_completed(back);
    if (back) {
        waiting_notify_change(&io->server->waiting);
        resume_parked(io);
    }
    flush_confirmed(io);
    if (io->rights_version != atomic_load(&rights_version)) {
        io->rights_version = atomic_load(&rights_version);
        for_each_conn(io, conn_renew_rights);
    }
    conn_resume_name_waiters(io, resume_name_waiter);
    if (io->close_requests_seen != atomic_load(&connected_users_close_requests)) {
        io->close_requests_seen = atomic_load(&connected_users_close_requests);
        for_each_conn(io, conn_close_if_requested);
    }
    if (stop && !io->draining) {
        io->draining = true;
        io->drain_end_ns = clock_mono_ns() + DRAIN_NS;
        io->tick.repeat = DRAIN_TICK_S;
        ev_timer_again(loop, &io->tick);
        for_each_conn(io, atomic_load(&io->server->is_deposed) ? conn_cut : conn_drain);
    }
    if (io->draining && TAILQ_EMPTY(&io->conns))
        ev_break(loop, EVBREAK_ALL);
}

static void delay_timer_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct io_thread *io = watcher->data;
    delay_record(&io->delay, &io->delay_due_ns, clock_mono_ns(), (uint64_t)(DELAY_SAMPLE_S * 1e9));
    ev_timer_again(loop, watcher); /* restart the interval from now, not from when the timer was due */
}

/** Samples the scheduling delay. The faster timer runs only while requests arrive, when the thread is awake anyway. */
static void measure_delay(struct io_thread *io, uint64_t now_ns)
{
    uint64_t bytes = stat_get(&io->stats.bytes_in);
    bool has_requests = bytes != io->seen_bytes;
    io->seen_bytes = bytes;
    if (!io->draining)
        delay_record(&io->delay, &io->tick_due_ns, now_ns, (uint64_t)(TICK_S * 1e9));
    if (has_requests == !!ev_is_active(&io->delay_timer))
        return;
    io->delay_due_ns = 0;
    if (has_requests)
        ev_timer_again(io->loop, &io->delay_timer);
    else
        ev_timer_stop(io->loop, &io->delay_timer);
}

static void tick_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct io_thread *io = watcher->data;
    uint64_t now_ns = clock_mono_ns();
    atomic_store_explicit(&io->ticked_ns, now_ns, memory_order_relaxed);
    measure_delay(io, now_ns);
    (void)log_limit_tick(&io->log_limit, "conn");
    segment_set_time(io->server->node.segment, (time_t)ev_now(loop));
    segment_extend_reading(io->server->node.segment, now_ns + DIRECT_READS_NS);
    if (io->server->journal.writer)
        journal_writer_check_disk(io->server->journal.writer);
    if (io->index == 0 && !io->draining)
        structure_clock_sync_next(&io->executor, &io->next_clock);
    for_each_conn(io, conn_tick);
    buffer_cache_clear(&io->buffer_cache);
    resume_parked(io);
    if (io->draining && clock_mono_ns() > io->drain_end_ns)
        for_each_conn(io, conn_cut);
}

/** libev calls this and after_poll_cb() just before and after it blocks. */
static void before_poll_cb(struct ev_loop *loop)
{
    struct io_thread *io = ev_userdata(loop);
    pthread_mutex_unlock(&io->awake_lock);
}

static void after_poll_cb(struct ev_loop *loop)
{
    struct io_thread *io = ev_userdata(loop);
    pthread_mutex_lock(&io->awake_lock);
}

static void *io_thread_main(void *arg)
{
    struct io_thread *io = arg;
    (void)pthread_setname_np(pthread_self(), "io");
    LOCK_GUARD(&io->awake_lock);
    ev_run(io->loop, 0);
    return NULL;
}

static void watch_cb(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    struct io_thread *io = timer->data;
    struct restore_gate *gate = io->server->node.gate;
    char text[RESTORE_REASON_BYTES];
    uint32_t ticket = restore_gate_enter(gate, io->index);
    const char *closed = ticket ? NULL : restore_gate_format_reason(gate, text);
    uint64_t now_ns = clock_mono_ns();
    io->watch_polls++;
    time_slice_start(io);
    /* If the time slice ends early, the next pass reaches the remaining connections, because watches that were just
     * answered pause for a while. */
    for (struct conn *conn = TAILQ_FIRST(&io->conns), *next; conn && !time_slice_is_over(io); conn = next) {
        next = TAILQ_NEXT(conn, link);
        if (!conn->watches || conn_has_unsent(conn))
            continue;
        watch_poll(conn, now_ns, closed);
        conn_settle(conn);
    }
    if (ticket)
        restore_gate_leave(gate, io->index, ticket);
}

/* ---- startup and shutdown ---- */

/* Some CPUs (AMD Zen 3) copy 15 times slower if the destination's page offset is 1 to 31 bytes past the source's. The
 * most common read copies a whole page to just after a short reply header. So these buffers start further into a page
 * than malloc()'s do, and at a multiple of 32, as the kernel's usually do. */
#define COPY_PAGE_BYTES 4096u
#define BUFFER_OFFSET 64u

static uint8_t *alloc_buffer(size_t bytes)
{
    void *page;
    return posix_memalign(&page, COPY_PAGE_BYTES, BUFFER_OFFSET + bytes) == 0 ? (uint8_t *)page + BUFFER_OFFSET : NULL;
}

static void free_buffer(uint8_t *buffer)
{
    if (buffer)
        free(buffer - BUFFER_OFFSET);
}

void io_thread_free(struct io_thread *io)
{
    if (!io)
        return;
    if (io->loop)
        ev_loop_destroy(io->loop);
    arena_close(&io->arena);
    buffer_cache_clear(&io->buffer_cache);
    pthread_mutex_destroy(&io->inbox_lock);
    pthread_mutex_destroy(&io->awake_lock);
    free_buffer(io->in);
    free_buffer(io->out);
    free(io);
}

enum mcomp_status io_thread_start(struct io_thread **out, struct server *server, uint32_t index, struct err *err)
{
    struct io_thread *io = aligned_alloc(_Alignof(struct io_thread), sizeof *io);
    if (!io)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for I/O thread %u", index);
    memset(io, 0, sizeof *io);
    pthread_mutex_init(&io->inbox_lock, NULL);
    pthread_mutex_init(&io->awake_lock, NULL);
    arena_init(&io->arena);
    io->server = server;
    io->executor = (struct executor){.node = &server->node, .writer = index, .arena = &io->arena, .stats = &io->stats};
    io->index = index;
    io->buffer_cache.threads = server->config.server.io_threads;
    atomic_init(&io->ticked_ns, clock_mono_ns());
    segment_extend_reading(server->node.segment, clock_mono_ns() + DIRECT_READS_NS);
    io->loop = ev_loop_new(EVFLAG_AUTO);
    io->in = alloc_buffer(IO_IN_BYTES + WIRE_SHORT_REQUEST_BYTES);
    io->out = alloc_buffer(IO_OUT_BYTES + IO_SPARE_BYTES);
    if (!io->loop || !io->in || !io->out) {
        io_thread_free(io);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create the event loop of I/O thread %u", index);
    }
    if (server->node.feed) {
        ev_set_userdata(io->loop, io);
        ev_set_loop_release_cb(io->loop, before_poll_cb, after_poll_cb);
        spin_for_backup_open(io, flush_confirmed);
        group_commit_open(io);
    }
    TAILQ_INIT(&io->new_conns);
    TAILQ_INIT(&io->conns);
    TAILQ_INIT(&io->large_frame_conns);
    TAILQ_INIT(&io->parked);
    time_slice_init(io, conn_run_slice);
    ev_async_init(&io->wake, wake_cb);
    ev_timer_init(&io->tick, tick_cb, TICK_S, TICK_S);
    ev_timer_init(&io->delay_timer, delay_timer_cb, 0., DELAY_SAMPLE_S);
    ev_timer_init(&io->reclaim_timer, reclaim_cb, 0., RECLAIM_S);
    ev_timer_init(&io->watch_timer, watch_cb, 0., WATCH_PERIOD_S);
    io->wake.data = io->tick.data = io->delay_timer.data = io->reclaim_timer.data = io->watch_timer.data = io;
    ev_async_start(io->loop, &io->wake);
    ev_timer_start(io->loop, &io->tick);
    int rc = pthread_create(&io->thread, NULL, io_thread_main, io);
    if (rc != 0) {
        io_thread_free(io);
        return err_thread(err, rc, "start I/O thread %u", index);
    }
    *out = io;
    return MCOMP_OK;
}

void io_thread_request_eviction(struct io_thread *io)
{
    atomic_store(&io->has_surplus, true);
    ev_async_send(io->loop, &io->wake);
}

void io_thread_wake(struct io_thread *io)
{
    ev_async_send(io->loop, &io->wake);
}

void io_thread_join(struct io_thread *io)
{
    if (!io)
        return;
    pthread_join(io->thread, NULL);
    MC_ASSERT(TAILQ_EMPTY(&io->conns) && io->retained == 0);
}
