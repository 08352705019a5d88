/* SPDX-License-Identifier: Apache-2.0 */
/** Driving a queue: timers, sending, waiting, receiving. */
#include "client/queue.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "client/conn/connect.h"
#include "client/conn/failover_probe.h"
#include "client/conn/receive.h"
#include "client/conn/send.h"
#include "client/op.h"
#include "client/trace.h"
#include "client/window.h"

#define EVENTS_MAX 64
#define PROBE_AFTER_NS 1000000u /* a connection idle for this long is looked at before it is used: the node may have closed it */

/* ---- connections ---- */

/** Consumes the input of an idle connection that is about to be closed, and returns true if it is a shutdown notice. Uses none of the queue's buffers, which
 *  another connection may be reading. */
static bool read_shutdown_notice(struct conn *conn)
{
    uint8_t bytes[ERR_TEXT_BYTES];
    size_t header = 0;
    uint64_t body = 0;
    ssize_t count = channel_recv(&conn->socket, bytes, sizeof bytes);
    if (count <= 0 || wire_frame_peek(bytes, (size_t)count, sizeof bytes, &header, &body) != WIRE_FRAME_WHOLE)
        return false;
    Mcomp__V1__Response *response = mcomp__v1__response__unpack(NULL, body, bytes + header);
    bool is_notice = response && response->id == 0 && response->status == wire_status_put(MCOMP_UNAVAILABLE);
    mcomp__v1__response__free_unpacked(response, NULL);
    return is_notice;
}

/** A node may close a connection that is idle, and one that was restarted has closed it. Better to see that now than to send a write
 *  there and not know what became of it. */
static void probe_idle(struct conn *conn)
{
    struct err why;
    if (socket_is_idle(&conn->socket))
        return;
    if (errno == 0) /* what it says unasked are its last words */
        err_set(&why, MCOMP_UNAVAILABLE, "the node closed the idle connection");
    else
        err_sys(&why, errno, "idle connection lost");
    conn->farewell = conn->socket.tls && read_shutdown_notice(conn);
    conn_lost(conn, &why, false); /* nothing is under way: nothing calls back */
}

/** Like probe_idle(), while the acknowledgements of a completed transaction may still be unread. If the node has closed the connection, nothing more is
 *  sent, and a timer reads the remaining input. */
static void probe_hangup(struct conn *conn)
{
    if (poll(&(struct pollfd){.fd = conn->socket.fd, .events = POLLRDHUP}, 1, 0) <= 0)
        return;
    err_set(&conn->fault, MCOMP_UNAVAILABLE, "the node closed the connection");
    conn->broken = true;
    conn_set_timer(conn, 0);
}

/** Connect when there is something to send; send it as far as the socket takes it. Never calls back. */
static void flush(struct conn *conn)
{
    uint64_t now = conn->queue->now_ns;
    bool waits = !TAILQ_EMPTY(&conn->line);
    bool idle = conn->state == CONN_READY && conn->under_way == 0 && !conn->broken && !conn->in_receive;
    if (idle && waits) {
        if (now > conn->touched_ns + PROBE_AFTER_NS)
            probe_idle(conn);
        if (conn->state == CONN_READY)
            conn->touched_ns = now;
    } else if (waits && conn->queue->orphans > 0 && now > conn->touched_ns + PROBE_AFTER_NS && conn->state == CONN_READY &&
               !conn->broken && !conn->in_receive) {
        probe_hangup(conn);
    }
    if (conn->state == CONN_DOWN && waits) {
        conn_schedule_connect(conn);
    } else if (conn->state == CONN_HELLO || conn->state == CONN_READY) {
        conn_send(conn);
        if (!TAILQ_EMPTY(&conn->line))
            window_extend_line(conn);
        failover_probe_arm(conn);
    }
}

/** What poll found. Calls back. */
static void on_event(struct conn *conn, bool readable, bool writable, bool failed)
{
    if (conn->state == CONN_CONNECTING) {
        if (writable || failed)
            conn_connected(conn);
        return;
    }
    if (conn->state == CONN_SHAKING) {
        if (readable && !failed)
            conn_record_activity(conn);
        conn_advance_handshake(conn);
        return;
    }
    if (writable && conn->blocked) {
        conn->blocked = false;
        conn_watch(conn, EPOLLIN);
        conn_mark_dirty(conn);
    }
    if (readable || failed)
        conn_receive_responses(conn);
}

static void on_timer(struct conn *conn)
{
    struct err why;
    if (conn->broken) {
        conn_receive_responses(conn);
        return;
    }
    if (conn->main && (conn->state == CONN_DOWN || conn->state == CONN_READY)) {
        failover_probe_advance(conn);
        return;
    }
    if (conn->state == CONN_DOWN || conn->state == CONN_READY) { /* a pause is over */
        if (conn->queue->grid->address_cache)
            conn_close_if_unavailable(conn);
        if (!TAILQ_EMPTY(&conn->line))
            conn_mark_dirty(conn);
        return;
    }
    if (conn->socket.tls) /* each step of a handshake has its own limit */
        err_set(&why, MCOMP_UNAVAILABLE, "connected, but no %s in time", conn->state == CONN_SHAKING ? "TLS handshake" : "response to Hello");
    else
        err_set(&why, MCOMP_UNAVAILABLE, "%s within %" PRIu32 " ms",
                conn->state == CONN_CONNECTING ? "no connection" : "connected, but no response to Hello", conn->queue->grid->connect_timeout_ms);
    conn_attempt_failed(conn, &why);
}

/* ---- timers ---- */

/* Deadlines are kept in no order: queue->scan_ns is only a bound, and when it has passed, all operations are looked at. Nearly all end
 * long before their deadline, and so the bound, once made anew, lies about a time-out ahead: a look at everything once in a time-out costs
 * less than keeping order for each operation. */
static void scan_deadlines(struct mcomp_queue *queue)
{
    struct op *op;
    uint64_t now_ns = queue->now_ns, first_ns = NEVER;
    queue->scan_ns = NEVER;
    for (size_t i = 0; (op = op_at(queue, i)); i++) {
        if (op->used && op->deadline_ns <= now_ns)
            op->role->on_time(op, false);
        else if (op->used && !op_is_timer(op))
            first_ns = earlier(first_ns, op->deadline_ns);
    }
    queue->scan_ns = earlier(queue->scan_ns, first_ns); /* callbacks may have submitted more */
}

/** Runs the listed timers that are due, and unlists the operations that have no deadline any more. */
static void run_listed_timers(struct mcomp_queue *queue)
{
    for (uint32_t i = 0; i < queue->timer_count;) {
        struct op *op = queue->timers[i];
        if (!op->used || op->role == &role_step || op->timer_index != i || op->deadline_ns == NEVER) {
            struct op *last = queue->timers[i] = queue->timers[--queue->timer_count];
            if (last->timer_index == queue->timer_count && last->role != &role_step)
                last->timer_index = i;
            continue;
        }
        if (op->deadline_ns <= queue->now_ns)
            op->role->on_time(op, false);
        else
            queue->deadline_ns = earlier(queue->deadline_ns, op->deadline_ns);
        i++;
    }
}

static void run_deadlines(struct mcomp_queue *queue)
{
    queue->deadline_ns = NEVER;
    if (queue->scan_ns <= queue->now_ns)
        scan_deadlines(queue);
    run_listed_timers(queue);
    queue->deadline_ns = earlier(queue->deadline_ns, queue->scan_ns);
}

static void run_conn_timers(struct mcomp_queue *queue)
{
    queue->conn_timer_ns = NEVER;
    for (uint32_t i = 0; i < queue->used_count; i++) {
        struct conn *conn = queue->conns[queue->used_nodes[i]];
        if (conn->timer_ns <= queue->now_ns) {
            conn->timer_ns = NEVER;
            on_timer(conn);
        }
        queue->conn_timer_ns = earlier(queue->conn_timer_ns, earlier(conn->timer_ns, failover_probe_check(conn)));
    }
}

/** Do what is due. Calls back. */
static void run_timers(struct mcomp_queue *queue)
{
    if (queue->deadline_ns <= queue->now_ns)
        run_deadlines(queue);
    if (queue->conn_timer_ns <= queue->now_ns)
        run_conn_timers(queue);
    if (queue->backlog_timer)
        windows_admit(queue);
}

/** Have the queue's descriptor become readable in time. The timer is left alone when it fires early enough: with equal time-outs the
 *  next deadline is later than the one it was set for, and a run that finds nothing to do costs less than setting it for each operation. */
static void arm(struct mcomp_queue *queue)
{
    uint64_t at = earlier(queue->deadline_ns, queue->conn_timer_ns);
    if (queue->timer_fd < 0 || at >= queue->armed_ns)
        return;
    struct itimerspec when = {.it_value = clock_timespec(at ? at : 1)}; /* 0 would disarm it */
    if (timerfd_settime(queue->timer_fd, TFD_TIMER_ABSTIME, &when, NULL) == 0)
        queue->armed_ns = at;
}

static void timer_fired(struct mcomp_queue *queue)
{
    uint64_t times;
    if (read(queue->timer_fd, &times, sizeof times) == (ssize_t)sizeof times)
        queue->armed_ns = NEVER;
}

static void woken(struct mcomp_queue *queue)
{
    uint64_t times;
    (void)!read(queue->wake_fd, &times, sizeof times);
    transact_resume_unblocked(queue);
}

/* ---- sending ---- */

static void flush_dirty(struct mcomp_queue *queue)
{
    for (struct conn *conn = queue->dirty; conn; conn = queue->dirty) {
        queue->dirty = conn->next_dirty;
        conn->dirty = false;
        flush(conn);
    }
}

void mcomp_queue_flush(struct mcomp_queue *queue)
{
    if (queue->closing)
        return; /* what waits is about to be cancelled */
    if (queue->dirty) {
        queue->now_ns = clock_mono_ns();
        flush_dirty(queue);
    }
    arm(queue);
}

static void turn(struct mcomp_queue *queue)
{
    queue->now_ns = clock_mono_ns();
    run_timers(queue);
    flush_dirty(queue);
}

/* ---- asynchronous ---- */

/** Wait up to wait_ms and deal with what has happened. false: a signal came first. */
static bool wait_epoll(struct mcomp_queue *queue, int wait_ms)
{
    struct epoll_event events[EVENTS_MAX];
    arm(queue);
    int n = epoll_wait(queue->epoll_fd, events, EVENTS_MAX, wait_ms);
    if (n < 0)
        return false;
    queue->now_ns = clock_mono_ns();
    for (int i = 0; i < n; i++) {
        struct conn *conn = events[i].data.ptr;
        if (!conn) {
            timer_fired(queue);
            continue;
        }
        if (events[i].data.ptr == queue) {
            woken(queue);
            continue;
        }
        /* One event each: another connection's callbacks cannot have closed this one and opened it anew under the same event. */
        uint32_t what = events[i].events;
        if (conn->socket.fd >= 0)
            on_event(conn, what & EPOLLIN, what & EPOLLOUT, what & (EPOLLERR | EPOLLHUP));
    }
    return true;
}

/** Milliseconds from now to until_ns, rounded up; -1 for never. */
static int wait_left_ms(uint64_t until_ns, uint64_t now_ns)
{
    if (until_ns == NEVER)
        return -1;
    return until_ns <= now_ns ? 0 : (int)((until_ns - now_ns + 999999u) / 1000000u);
}

/** The one connection that there is, when all that can happen without waiting is that answers have come. */
static struct conn *only_answers(const struct mcomp_queue *queue)
{
    struct conn *conn = queue->used_count == 1 ? queue->conns[queue->used_nodes[0]] : NULL;
    bool timer_is_quiet = queue->armed_ns > queue->now_ns; /* else it has to be read */
    return conn && conn->state == CONN_READY && conn->under_way > 0 && !conn->blocked && timer_is_quiet ? conn : NULL;
}

static void wait_and_turn(struct mcomp_queue *queue, int wait_ms, size_t before)
{
    uint64_t until = wait_ms < 0 ? NEVER : queue->now_ns + (uint64_t)wait_ms * 1000000u;
    for (;;) {
        bool waiting = queue->called_back == before && queue->pending > 0;
        int left_ms = waiting ? wait_left_ms(until, queue->now_ns) : 0;
        bool signalled = !wait_epoll(queue, left_ms);
        turn(queue);
        if (signalled || left_ms == 0 || queue->called_back != before || queue->pending == 0)
            return;
    }
}

size_t mcomp_queue_run(struct mcomp_queue *queue, int wait_ms)
{
    if (queue->running)
        return 0;
    queue->running = true;
    size_t before = queue->called_back;
    queue->now_ns = clock_mono_ns();
    if (queue->deadline_ns <= queue->now_ns)
        (void)wait_epoll(queue, 0); /* an answer that has come counts, however late the caller looks */
    turn(queue);
    struct conn *conn = wait_ms == 0 ? only_answers(queue) : NULL;
    if (conn) { /* asking epoll first would cost as much as finding nothing */
        conn_receive_responses(conn);
        if (queue->backlog_timer)
            windows_admit(queue);
        flush_dirty(queue);
    } else {
        wait_and_turn(queue, wait_ms, before);
    }
    arm(queue);
    queue->running = false;
    return queue->called_back - before;
}

int mcomp_queue_settle(struct mcomp_queue *queue, int wait_ms)
{
    if (queue->running)
        return 0;
    queue->running = true;
    queue->now_ns = clock_mono_ns();
    uint64_t until = wait_ms < 0 ? NEVER : queue->now_ns + (uint64_t)wait_ms * 1000000u;
    turn(queue);
    for (bool waits = true; waits && queue->orphans > 0;) {
        int left_ms = wait_left_ms(until, queue->now_ns);
        waits = wait_epoll(queue, left_ms) && left_ms != 0;
        turn(queue);
    }
    arm(queue);
    queue->running = false;
    return queue->orphans == 0;
}

/* ---- synchronous ---- */

/** Poll the sockets that something is expected of; returns how many. The connections are those of used_nodes, in that order. */
static ALWAYS_INLINE nfds_t poll_set(struct mcomp_queue *queue)
{
    nfds_t n = 0;
    for (uint32_t i = 0; i < queue->used_count; i++) {
        const struct conn *conn = queue->conns[queue->used_nodes[i]];
        short events = POLLIN;
        if (conn->socket.fd < 0)
            continue;
        if (conn->state != CONN_READY || conn->blocked)
            events = conn->state == CONN_CONNECTING ? POLLOUT : conn->blocked ? POLLIN | POLLOUT : POLLIN;
        else if (conn->under_way == 0)
            continue; /* nothing is expected */
        queue->polls[n] = (struct pollfd){.fd = conn->socket.fd, .events = events};
        queue->polled[n++] = queue->used_nodes[i];
    }
    return n;
}

/** If only responses from one TCP socket are awaited, and no timer is due soon, receiving can wait for them, which saves a system call. (For Unix sockets, this
 *  takes longer than poll and receive.) */
static ALWAYS_INLINE bool wait_for_answers(struct mcomp_queue *queue, nfds_t count, uint64_t left_ns)
{
    struct conn *conn = queue->conns[queue->polled[0]];
    uint64_t most_ns = queue->grid->address_cache ? PROBE_WAIT_NS : SOCKET_WAIT_NS;
    bool usual = count == 1 && conn->state == CONN_READY && !conn->blocked && conn->answered && !conn->near;
    return usual && left_ns > most_ns && conn_wait_and_receive(conn, most_ns);
}

/** wake: other queues may wake this one. */
static ALWAYS_INLINE void wait_for_sockets(struct mcomp_queue *queue, bool wake)
{
    uint64_t at = earlier(queue->deadline_ns, queue->conn_timer_ns);
    uint64_t left = at <= queue->now_ns ? 0 : at - queue->now_ns;
    struct timespec limit = clock_timespec(left);
    nfds_t count = poll_set(queue);
    if (!wake && wait_for_answers(queue, count, left))
        return;
    if (wake)
        queue->polls[count] = (struct pollfd){.fd = queue->wake_fd, .events = POLLIN};
    int n = ppoll(queue->polls, count + wake, at == NEVER ? NULL : &limit, NULL);
    queue->now_ns = clock_mono_ns();
    if (wake && n > 0 && queue->polls[count].revents)
        woken(queue);
    for (nfds_t i = 0; n > 0 && i < count; i++) {
        short what = queue->polls[i].revents;
        if (!what)
            continue;
        struct conn *conn = queue->conns[queue->polled[i]];
        if (conn->socket.fd == queue->polls[i].fd)
            on_event(conn, what & POLLIN, what & POLLOUT, what & (POLLERR | POLLHUP | POLLNVAL));
    }
}

static void wait_poll(struct mcomp_queue *queue)
{
    if (queue->wake_fd < 0) /* as long as no transaction had to wait for another */
        wait_for_sockets(queue, false);
    else
        wait_for_sockets(queue, true);
}

void queue_run_until(struct mcomp_queue *queue, const bool *done)
{
    queue->running = true;
    turn(queue);
    while (!*done) {
        wait_poll(queue);
        run_timers(queue);
        flush_dirty(queue);
    }
    queue->running = false;
}

void queue_run_until_time(struct mcomp_queue *queue, const bool *done, uint64_t until_ns)
{
    queue->running = true;
    turn(queue);
    while (!*done && clock_mono_ns() < until_ns) {
        queue->deadline_ns = earlier(queue->deadline_ns, until_ns);
        wait_poll(queue);
        run_timers(queue);
        flush_dirty(queue);
    }
    queue->running = false;
}

void queue_run_until_cancelled(struct mcomp_queue *queue, const bool *done, const _Atomic bool *cancel)
{
    const uint64_t poll_ns = 50000000;
    queue->running = true;
    turn(queue);
    while (!*done && !atomic_load(cancel)) {
        queue->deadline_ns = earlier(queue->deadline_ns, queue->now_ns + poll_ns); /* run_timers() tolerates a deadline that is too early */
        wait_poll(queue);
        run_timers(queue);
        flush_dirty(queue);
    }
    queue->running = false;
    if (!*done)
        mcomp_queue_cancel(queue);
}
