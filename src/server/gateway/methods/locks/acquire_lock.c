/* SPDX-License-Identifier: Apache-2.0 */
/** AcquireLock. One Take waits at the lock's node, and so keeps its place in the queue. Meanwhile the gateway renews
 *  the owner's lease. */
#include <string.h>

#include "api.pb-c.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "client/queue.h"
#include "client/submit.h"
#include "server/gateway/methods/locks/lock_call.h"
#include "server/gateway/methods/methods.h"

#define RENEWAL_INTERVAL_MS 1000u

struct acquisition {
    struct rpc *rpc;
    const Mcomp__Api__V1__AcquireLockRequest *request;
    uint64_t started_ns, wait_until_ns;
    uint64_t renewed_ns; /* when the last request was sent that is known to have renewed the lease */
    struct lock_lookup lookup;
    struct lock_token token;
    struct query take_query, keep_query, release_query;
    Mcomp__V1__Take take;
    Mcomp__V1__KeepOwner keep;
    Mcomp__V1__Release release;
    ev_timer renewal, conclusion;
    bool taking, keeping; /* the query is in flight */
    /* the node has granted the lock; the Take was interrupted, and may still wait or win at the node */
    bool acquired, abandoned;
    struct mcomp_error error; /* error of the Take request */
};

static uint32_t wait_left_ms(const struct acquisition *acquisition, uint64_t at_ns)
{
    return at_ns < acquisition->wait_until_ns
               ? (uint32_t)((acquisition->wait_until_ns - at_ns + NS_PER_MS - 1) / NS_PER_MS)
               : 0;
}

static void note_renewal(struct acquisition *acquisition, const struct query *query)
{
    acquisition->renewed_ns = MAX(query->sent_ns, acquisition->renewed_ns);
}

/* ---- finishing ---- */

static void respond(struct acquisition *acquisition, bool acquired)
{
    Mcomp__Api__V1__AcquireLockResponse response = MCOMP__API__V1__ACQUIRE_LOCK_RESPONSE__INIT;
    char text[TOKEN_TEXT_BYTES];
    if (acquired) {
        struct lock_lease lease =
            lock_describe_lease(LOCKMGR_DETACHED_LEASE_MS, acquisition->started_ns, acquisition->renewed_ns);
        response.acquired = true;
        response.lock_token = lock_token_format(&acquisition->token, text);
        response.fencing_token = (int64_t)(acquisition->token.value >> LOCKMGR_HOLDERS_BITS);
        response.valid_ms = lease.valid_ms;
        response.renew_after_ms = lease.renew_after_ms;
    }
    rpc_respond(acquisition->rpc, &response.base);
}

/** The caller does not have the lock even if the release has failed, because it gets no token. The lease then frees the
 *  lock. */
static void on_withdrawn(void *arg, const struct mcomp_completion *completion UNUSED)
{
    respond(arg, false);
}

static void withdraw(struct acquisition *acquisition)
{
    acquisition->release = lock_release_message(&acquisition->token);
    acquisition->release_query = query_create(WIRE_OP_RELEASE, &acquisition->release, NULL, acquisition);
    lock_send(acquisition->rpc, acquisition->token.address, WIRE_OP_RELEASE, &acquisition->release_query,
              RENEWAL_INTERVAL_MS, on_withdrawn);
}

static void handle_take_result(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    struct acquisition *acquisition = timer->data;
    enum mcomp_status status = acquisition->error.status;
    if (status == MCOMP_OK && !(acquisition->acquired && rpc_is_cancelled(acquisition->rpc)))
        respond(acquisition, acquisition->acquired);
    else if (status == MCOMP_OK || acquisition->abandoned)
        withdraw(acquisition);
    else if (status == MCOMP_NOT_FOUND)
        /* the lock's memory was replaced, so the name may now stand for another address */
        lock_look_up(&acquisition->lookup);
    else if (status == MCOMP_PERMISSION_DENIED)
        /* even if the Take was resent: the node revokes the locks that a user may no longer hold */
        rpc_fail_with(acquisition->rpc, &acquisition->error, MCOMP_NOT_DONE);
    else if (!lock_fall_back(&acquisition->lookup, status))
        rpc_fail_with(acquisition->rpc, &acquisition->error, lock_outcome(&acquisition->take_query, status));
}

/** Concludes once no query is in flight, and after the loop has read its sockets again: a cancellation that has arrived
 *  with the grant must be seen. */
static void conclude_soon(struct acquisition *acquisition)
{
    if (!acquisition->taking && !acquisition->keeping)
        ev_timer_start(rpc_loop(acquisition->rpc), &acquisition->conclusion);
}

/* ---- waiting ---- */

static bool read_keep_result(const struct query *query, const Mcomp__V1__Response *response)
{
    if (response->keep_owner->known)
        note_renewal(query->arg, query);
    return true;
}

static void on_keep_done(void *arg, const struct mcomp_completion *completion UNUSED)
{
    struct acquisition *acquisition = arg;
    acquisition->keeping = false;
    conclude_soon(acquisition);
}

static void on_renewal_due(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    struct acquisition *acquisition = timer->data;
    /* After a lost connection the Take is sent again, and its wait starts over. That must not outlast the long poll. */
    acquisition->take.wait_ms = wait_left_ms(acquisition, clock_mono_ns() + RENEWAL_INTERVAL_MS * NS_PER_MS);
    if (acquisition->keeping)
        return;
    acquisition->keeping = true;
    acquisition->keep = (Mcomp__V1__KeepOwner)MCOMP__V1__KEEP_OWNER__INIT;
    acquisition->keep.owner = acquisition->take.owner;
    acquisition->keep_query = query_create(WIRE_OP_KEEP_OWNER, &acquisition->keep, read_keep_result, acquisition);
    lock_send(acquisition->rpc, acquisition->token.address, WIRE_OP_KEEP_OWNER, &acquisition->keep_query,
              LOCKMGR_DETACHED_LEASE_MS, on_keep_done);
}

static void on_interrupt(void *arg)
{
    struct acquisition *acquisition = arg;
    if (!acquisition->taking || !acquisition->lookup.may_wait)
        return;
    acquisition->abandoned = true;
    queue_interrupt_call(rpc_queue(acquisition->rpc), acquisition);
}

/* ---- starting ---- */

static bool read_take_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct acquisition *acquisition = query->arg;
    acquisition->acquired = response->take->taken;
    if (lock_is_by_name(&acquisition->lookup))
        acquisition->token.address = response->take->address;
    acquisition->token.value = response->take->value;
    acquisition->token.memory = response->take->memory;
    note_renewal(acquisition, query);
    return true;
}

static void on_take_done(void *arg, const struct mcomp_completion *completion)
{
    struct acquisition *acquisition = arg;
    acquisition->taking = false;
    acquisition->error.status = completion->status;
    if (completion->error)
        acquisition->error = *completion->error;
    ev_timer_stop(rpc_loop(acquisition->rpc), &acquisition->renewal);
    if (acquisition->keeping)
        queue_interrupt_call(rpc_queue(acquisition->rpc), acquisition);
    conclude_soon(acquisition);
}

static void send_take(void *arg)
{
    struct acquisition *acquisition = arg;
    struct rpc *rpc = acquisition->rpc;
    if (rpc_is_cancelled(rpc)) {
        respond(acquisition, false);
        return;
    }
    acquisition->token.address = acquisition->lookup.address;
    queue_choose_name(rpc_queue(rpc), acquisition->token.owner);
    acquisition->take = lock_take_message(&acquisition->token);
    acquisition->take.lock = acquisition->lookup.text;
    acquisition->take.shared = acquisition->request->shared;
    int64_t waited_ms = acquisition->request->waited_ms;
    acquisition->take.earlier_wait_ms = (uint32_t)MIN(waited_ms, UINT32_MAX);
    acquisition->take.wait_ms = rpc_is_interrupted(rpc) ? 0 : wait_left_ms(acquisition, clock_mono_ns());
    acquisition->take_query = query_create(WIRE_OP_TAKE, &acquisition->take, read_take_result, acquisition);
    acquisition->take_query.begun_ns = acquisition->lookup.started_ns;
    acquisition->take_query.waited_us = &acquisition->take.waited_us;
    acquisition->taking = true;
    ev_timer_again(rpc_loop(rpc), &acquisition->renewal);
    lock_send(rpc, acquisition->token.address, WIRE_OP_TAKE, &acquisition->take_query, rpc_time_left_ms(rpc),
              on_take_done);
}

void handle_acquire_lock(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__AcquireLockRequest *request = (const Mcomp__Api__V1__AcquireLockRequest *)message;
    ProtobufCBinaryData holder = request->holder;
    if (holder.len > LOCKMGR_NAME_BYTES_MAX) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "holder has %zu bytes: shorten it to %u", holder.len,
                 LOCKMGR_NAME_BYTES_MAX);
        return;
    }
    if (holder.len && memchr(holder.data, 0, holder.len)) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "holder contains a NUL character: remove it");
        return;
    }
    if (!rpc_admit_long_poll(rpc, request->wait_ms))
        return;
    struct acquisition *acquisition = rpc_alloc(rpc, sizeof *acquisition);
    if (!acquisition) {
        rpc_fail_no_memory(rpc);
        return;
    }
    acquisition->rpc = rpc;
    acquisition->request = request;
    if (holder.len)
        memcpy(acquisition->token.holder, holder.data, holder.len);
    acquisition->started_ns = clock_mono_ns();
    acquisition->wait_until_ns =
        acquisition->started_ns + rpc_start_long_poll(rpc, (uint32_t)request->wait_ms) * NS_PER_MS;
    acquisition->lookup = (struct lock_lookup){
        .rpc = rpc, .name = request->lock, .may_wait = request->wait_ms > 0, .found = send_take, .arg = acquisition};
    ev_timer_init(&acquisition->renewal, on_renewal_due, 0, RENEWAL_INTERVAL_MS / 1000.0);
    ev_timer_init(&acquisition->conclusion, handle_take_result, 0, 0);
    ev_set_priority(&acquisition->conclusion, EV_MINPRI);
    acquisition->renewal.data = acquisition->conclusion.data = acquisition;
    rpc_on_interrupt(rpc, on_interrupt, acquisition);
    lock_look_up(&acquisition->lookup);
}
