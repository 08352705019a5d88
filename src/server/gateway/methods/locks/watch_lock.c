/* SPDX-License-Identifier: Apache-2.0 */
/** WatchLock. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "api.pb-c.h"
#include "base/crc32.h"
#include "base/text.h"
#include "base/time_units.h"
#include "client/queue.h"
#include "client/submit.h"
#include "server/gateway/methods/locks/lock_call.h"
#include "server/gateway/methods/methods.h"

/* A waiting Holders request cannot be withdrawn, and a cancelled call lasts until it has been answered. So a long poll
 * consists of short waits. */
#define WAIT_SLICE_MS 3000u
#define ID_DIGITS 16u

/** Positions in token.numbers. */
enum { AT_LOCK, AT_VERSION };

struct watch {
    struct rpc *rpc;
    struct token seen;
    uint64_t wait_until_ns;
    struct lock_lookup lookup;
    struct query query;
    Mcomp__V1__Holders holders;
    bool polling;     /* the query is in flight */
    bool is_complete; /* `response` is filled in */
    bool no_memory;
    Mcomp__Api__V1__WatchLockResponse response;
    char token_text[TOKEN_TEXT_BYTES];
};

struct holder {
    Mcomp__Api__V1__LockHolder message;
    char id[ID_DIGITS + 1];
    char name[];
};

/** Returns a number by which the token of another lock is recognized. */
static uint64_t identify_lock(const struct watch *watch)
{
    return watch->lookup.address ^ crc32_compute(watch->lookup.name.data, watch->lookup.name.len);
}

/** Returns how long the next query may wait, or 0 if the call must be answered now. */
static uint32_t next_wait_ms(const struct watch *watch)
{
    uint64_t now_ns = clock_mono_ns();
    if (rpc_is_interrupted(watch->rpc) || now_ns >= watch->wait_until_ns)
        return 0;
    return (uint32_t)earlier((watch->wait_until_ns - now_ns + NS_PER_MS - 1) / NS_PER_MS, WAIT_SLICE_MS);
}

/** Returns NULL if out of memory. */
static Mcomp__Api__V1__LockHolder *copy_holder(struct rpc *rpc, const Mcomp__V1__Holder *from)
{
    size_t name_bytes = strlen(from->name);
    struct holder *holder = rpc_alloc(rpc, sizeof *holder + name_bytes);
    if (!holder)
        return NULL;
    memcpy(holder->name, from->name, name_bytes);
    text_make_utf8(holder->name, name_bytes);
    snprintf(holder->id, sizeof holder->id, "%016" PRIx64, from->id);
    holder->message = (Mcomp__Api__V1__LockHolder)MCOMP__API__V1__LOCK_HOLDER__INIT;
    holder->message.name = (ProtobufCBinaryData){name_bytes, (uint8_t *)holder->name};
    holder->message.id = (ProtobufCBinaryData){ID_DIGITS, (uint8_t *)holder->id};
    holder->message.held_ms = (int64_t)from->held_ms;
    return &holder->message;
}

/** Returns false if out of memory. */
static bool fill_response(struct watch *watch, const Mcomp__V1__HoldersResult *result)
{
    Mcomp__Api__V1__WatchLockResponse *response = &watch->response;
    const struct token token = {.kind = TOKEN_LOCK_WATCH,
                                .numbers = {[AT_LOCK] = identify_lock(watch), [AT_VERSION] = result->version}};
    *response = (Mcomp__Api__V1__WatchLockResponse)MCOMP__API__V1__WATCH_LOCK_RESPONSE__INIT;
    response->watch_token = token_format(&token, watch->token_text);
    response->holder_count = (int32_t)(result->total + result->unclaimed);
    response->waiter_count = (int32_t)result->waiting;
    response->shared = response->holder_count && (result->value & LOCKMGR_EXCLUSIVE) != LOCKMGR_EXCLUSIVE;
    response->n_holders = result->n_holders;
    if (result->n_holders &&
        !(response->holders = rpc_alloc(watch->rpc, result->n_holders * sizeof(Mcomp__Api__V1__LockHolder *))))
        return false;
    for (size_t i = 0; i < result->n_holders; i++)
        if (!(response->holders[i] = copy_holder(watch->rpc, result->holders[i])))
            return false;
    return true;
}

static bool read_holders(const struct query *query, const Mcomp__V1__Response *response)
{
    struct watch *watch = query->arg;
    watch->is_complete = response->holders->version != watch->holders.seen || next_wait_ms(watch) == 0;
    watch->no_memory = watch->is_complete && !fill_response(watch, response->holders);
    return true;
}

static void poll_holders(void *arg);

static void on_polled(void *arg, const struct mcomp_completion *completion)
{
    struct watch *watch = arg;
    bool was_interrupted =
        completion->status == MCOMP_CANCELLED && watch->holders.wait_ms && rpc_is_interrupted(watch->rpc);
    watch->polling = false;
    if (lock_fall_back(&watch->lookup, completion->status))
        return;
    if (completion->status != MCOMP_OK && !was_interrupted)
        rpc_fail_with(watch->rpc, completion->error, MCOMP_NOT_DONE);
    else if (watch->no_memory)
        rpc_fail_no_memory(watch->rpc);
    else if (watch->is_complete)
        rpc_respond(watch->rpc, &watch->response.base);
    else
        poll_holders(watch);
}

static void poll_holders(void *arg)
{
    struct watch *watch = arg;
    watch->holders = (Mcomp__V1__Holders)MCOMP__V1__HOLDERS__INIT;
    watch->holders.address = watch->lookup.address;
    watch->holders.lock = watch->lookup.text;
    watch->holders.seen = watch->seen.numbers[AT_LOCK] == identify_lock(watch) ? watch->seen.numbers[AT_VERSION] : 0;
    watch->holders.wait_ms = next_wait_ms(watch);
    watch->query = query_create(WIRE_OP_HOLDERS, &watch->holders, read_holders, watch);
    watch->polling = true;
    lock_send(watch->rpc, watch->holders.address, WIRE_OP_HOLDERS, &watch->query, rpc_time_left_ms(watch->rpc),
              on_polled);
}

/** At shutdown, replaces a waiting query with one that is answered at once. An empty response would say that the lock
 *  is free. */
static void on_interrupt(void *arg)
{
    struct watch *watch = arg;
    if (watch->polling && watch->holders.wait_ms && rpc_is_shutting_down(watch->rpc))
        queue_interrupt_call(rpc_queue(watch->rpc), watch);
}

void handle_watch_lock(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__WatchLockRequest *request = (const Mcomp__Api__V1__WatchLockRequest *)message;
    if (!rpc_admit_long_poll(rpc, request->wait_ms))
        return;
    struct watch *watch = rpc_alloc(rpc, sizeof *watch);
    if (!watch) {
        rpc_fail_no_memory(rpc);
        return;
    }
    if (request->watch_token.len && !token_parse(&watch->seen, TOKEN_LOCK_WATCH, request->watch_token)) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT,
                 "watch_token is not valid: pass the one from the previous response, or leave it empty");
        return;
    }
    watch->rpc = rpc;
    watch->wait_until_ns = clock_mono_ns() + rpc_start_long_poll(rpc, (uint32_t)request->wait_ms) * NS_PER_MS;
    watch->lookup = (struct lock_lookup){
        .rpc = rpc, .name = request->lock, .may_wait = request->wait_ms > 0, .found = poll_holders, .arg = watch};
    rpc_on_interrupt(rpc, on_interrupt, watch);
    lock_look_up(&watch->lookup);
}
