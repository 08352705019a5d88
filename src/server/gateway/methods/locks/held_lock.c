/* SPDX-License-Identifier: Apache-2.0 */
/** RenewLock and ReleaseLock. Both may have to claim the lock first, because its node forgets all holders when it
 *  restarts. */
#include "api.pb-c.h"
#include "client/submit.h"
#include "server/gateway/methods/locks/lock_call.h"
#include "server/gateway/methods/methods.h"

struct held_lock {
    struct rpc *rpc;
    uint64_t started_ns;
    uint32_t lease_ms;
    struct lock_token token;
    struct range word;
    struct query query;
    Mcomp__V1__Take take;
    Mcomp__V1__Release release;
    bool held;        /* the result of the last query */
    bool was_claimed; /* a claim has succeeded, so the call has had an effect */
    bool was_refused; /* the Release was denied, and had no effect */
};

/** Creates the state for a call, and passes it to `ready`, or fails the call. */
static void start_call(struct rpc *rpc, ProtobufCBinaryData token, uint32_t lease_ms, void (*ready)(void *lock))
{
    struct mcomp_error error;
    struct held_lock *lock = rpc_alloc(rpc, sizeof *lock);
    if (!lock) {
        rpc_fail_no_memory(rpc);
        return;
    }
    if (lock_token_parse(&lock->token, token, &error) != MCOMP_OK) {
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
        return;
    }
    lock->rpc = rpc;
    lock->lease_ms = lease_ms;
    lock->started_ns = clock_mono_ns();
    lock->word = lock_token_range(&lock->token);
    range_resolve(rpc, &lock->word, ready, lock);
}

static void fail_call(struct held_lock *lock, const struct mcomp_completion *completion)
{
    rpc_fail_with(lock->rpc, completion->error,
                  lock->was_claimed ? MCOMP_MAYBE : lock_outcome(&lock->query, completion->status));
}

static bool read_claim_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct held_lock *lock = query->arg;
    lock->held = response->take->taken;
    lock->was_claimed |= lock->held;
    return true;
}

static void send_claim(struct held_lock *lock, mcomp_callback done)
{
    lock->take = lock_take_message(&lock->token);
    lock->take.lease_ms = lock->lease_ms;
    lock->query = query_create(WIRE_OP_TAKE, &lock->take, read_claim_result, lock);
    lock_send(lock->rpc, lock->token.address, WIRE_OP_TAKE, &lock->query, rpc_time_left_ms(lock->rpc), done);
}

/* ---- RenewLock ---- */

static void on_renewed(void *arg, const struct mcomp_completion *completion)
{
    struct held_lock *lock = arg;
    Mcomp__Api__V1__RenewLockResponse response = MCOMP__API__V1__RENEW_LOCK_RESPONSE__INIT;
    /* NOT_FOUND: the lock's region is no longer the user's */
    if (completion->status != MCOMP_OK && completion->status != MCOMP_NOT_FOUND) {
        fail_call(lock, completion);
        return;
    }
    if (lock->held) {
        struct lock_lease lease = lock_describe_lease(lock->lease_ms, lock->started_ns, lock->query.sent_ns);
        response.renewed = true;
        response.valid_ms = lease.valid_ms;
        response.renew_after_ms = lease.renew_after_ms;
    }
    rpc_respond(lock->rpc, &response.base);
}

static void send_renewal(void *lock)
{
    send_claim(lock, on_renewed);
}

void handle_renew_lock(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__RenewLockRequest *request = (const Mcomp__Api__V1__RenewLockRequest *)message;
    uint32_t lease_ms = request->lease_ms ? (uint32_t)request->lease_ms : LOCKMGR_DETACHED_LEASE_MS;
    if (lease_ms < LOCKMGR_DETACHED_LEASE_MS || lease_ms > LOCKMGR_LEASE_MS_MAX)
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "lease_ms is %u: use %u to %u, or 0 for the default", lease_ms,
                 LOCKMGR_DETACHED_LEASE_MS, LOCKMGR_LEASE_MS_MAX);
    else
        start_call(rpc, request->lock_token, lease_ms, send_renewal);
}

/* ---- ReleaseLock ---- */

static void send_release(void *arg);

static void respond_released(struct held_lock *lock)
{
    Mcomp__Api__V1__ReleaseLockResponse response = MCOMP__API__V1__RELEASE_LOCK_RESPONSE__INIT;
    rpc_respond(lock->rpc, &response.base);
}

static void on_claimed_for_release(void *arg, const struct mcomp_completion *completion)
{
    struct held_lock *lock = arg;
    /* a Release that was resent may have worked the first time */
    if (completion->status != MCOMP_OK && completion->status != MCOMP_NOT_FOUND)
        rpc_fail_with(lock->rpc, completion->error,
                      lock->was_refused ? lock_outcome(&lock->query, completion->status) : MCOMP_MAYBE);
    else if (lock->held)
        send_release(lock);
    else
        respond_released(lock);
}

static bool read_release_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct held_lock *lock = query->arg;
    lock->held = response->release->held;
    return true;
}

static void on_released(void *arg, const struct mcomp_completion *completion)
{
    struct held_lock *lock = arg;
    /* With rights by name, a dropped lock is denied, too. The claim tells the two apart. */
    lock->was_refused = completion->status == MCOMP_PERMISSION_DENIED && !lock->was_claimed &&
                        lock_outcome(&lock->query, completion->status) == MCOMP_NOT_DONE;
    if (completion->status != MCOMP_OK && !lock->was_refused)
        fail_call(lock, completion);
    else if (lock->held)
        respond_released(lock);
    else
        send_claim(lock, on_claimed_for_release);
}

static void send_release(void *arg)
{
    struct held_lock *lock = arg;
    lock->release = lock_release_message(&lock->token);
    lock->query = query_create(WIRE_OP_RELEASE, &lock->release, read_release_result, lock);
    lock_send(lock->rpc, lock->token.address, WIRE_OP_RELEASE, &lock->query, rpc_time_left_ms(lock->rpc), on_released);
}

void handle_release_lock(struct rpc *rpc, const ProtobufCMessage *message)
{
    start_call(rpc, ((const Mcomp__Api__V1__ReleaseLockRequest *)message)->lock_token, LOCKMGR_DETACHED_LEASE_MS,
               send_release);
}
