/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/locks/lock_call.h"

#include <string.h>

#include "base/name.h"
#include "base/time_units.h"
#include "client/regions/lock_place.h"
#include "client/regions/strict_names.h"
#include "client/submit.h"
#include "core/regions/lock_table.h"
#include "mcomp_lock.h"
#include "server/gateway/resources.h"

#define RENEWALS_PER_LEASE 3u
/* A user's requests to a node share one connection, which carries only so many at a time. Waiting ones must leave room
 * for renewals and releases. */
#define PENDING_CALLS_MAX 16384u

static void find_lock(void *arg)
{
    struct lock_lookup *lookup = arg;
    lookup->status = lock_place_find(rpc_grid(lookup->rpc), lookup->text, true, &lookup->address,
                                     rpc_time_left_ms(lookup->rpc), &lookup->error);
}

static void on_lookup_done(void *arg)
{
    struct lock_lookup *lookup = arg;
    if (lookup->status != MCOMP_OK)
        rpc_fail_with(lookup->rpc, &lookup->error, MCOMP_NOT_DONE);
    else if (lookup->may_wait && rpc_queue(lookup->rpc)->pending >= PENDING_CALLS_MAX)
        rpc_fail(lookup->rpc, MCOMP_RESOURCE_EXHAUSTED,
                 "the user has %u calls waiting at this node: call again later, or at another node", PENDING_CALLS_MAX);
    else
        lookup->found(lookup->arg);
}

/** Sets lookup->text, and *refusal if the grid refuses the name. Returns false if the name is invalid, or
 *  lock_place_find() could take it for an address. */
static bool encode_lock_name(struct lock_lookup *lookup, const char **refusal)
{
    const ProtobufCBinaryData name = lookup->name;
    char stored[MCOMP_REGION_NAME_BYTES];
    if (name.len == 0 || name.len > NAME_LENGTH_MAX || memchr(name.data, 0, name.len))
        return false;
    *(char *)mempcpy(lookup->text, name.data, name.len) = 0;
    *refusal = strict_names_find_refusal(lookup->text, NAME_OF_LOCK);
    if (name_encode_lock(lookup->text, stored) == stored)
        memcpy(lookup->text, stored, strlen(stored) + 1);
    return !name_is_address(lookup->text);
}

void lock_look_up(struct lock_lookup *lookup)
{
    struct err err;
    const char *refusal;
    if (!encode_lock_name(lookup, &refusal)) {
        rpc_fail(lookup->rpc, MCOMP_INVALID_ARGUMENT,
                 "lock is %s: set it to a name such as \"billing\", or to an offset in a region such as \"users+64\"",
                 lookup->name.len ? "not a valid name" : "empty");
        return;
    }
    if (refusal || resource_check_unreserved(lookup->text, &err) != MCOMP_OK) {
        rpc_fail(lookup->rpc, MCOMP_INVALID_ARGUMENT, "lock: %s", refusal ? refusal : err.text);
        return;
    }
    lookup->started_ns = clock_mono_ns();
    lookup->address = lock_by_name_address(mcomp_size(rpc_grid(lookup->rpc)));
    on_lookup_done(lookup);
}

bool lock_is_by_name(const struct lock_lookup *lookup)
{
    return lookup->address == lock_by_name_address(mcomp_size(rpc_grid(lookup->rpc)));
}

bool lock_fall_back(struct lock_lookup *lookup, enum mcomp_status status)
{
    if (status != MCOMP_INVALID_ARGUMENT || !lock_is_by_name(lookup))
        return false;
    rpc_run_blocking(lookup->rpc, find_lock, on_lookup_done, lookup);
    return true;
}

void lock_send(struct rpc *rpc, uint64_t address, enum wire_op kind, struct query *query, uint32_t timeout_ms,
               mcomp_callback done)
{
    struct mcomp_queue *queue = rpc_queue(rpc);
    struct submission word = {.address = address - address % ATOMIC_WORD_BYTES, .length = ATOMIC_WORD_BYTES};
    struct mcomp_error error;
    enum mcomp_status status = operations[WIRE_OP_COMPARE_AND_SWAP].check(queue->grid, &word, &error);
    if (status == MCOMP_OK) {
        struct submission submission = {
            .kind = kind, .node = split_node(&queue->grid->segment, address), .query = query};
        status = submit_async(queue, &submission, timeout_ms, done, query->arg, &error);
    }
    if (status != MCOMP_OK)
        done(query->arg, &(struct mcomp_completion){status, 0, &error});
}

enum mcomp_outcome lock_outcome(const struct query *query, enum mcomp_status status)
{
    bool is_refusal = status == MCOMP_PERMISSION_DENIED || status == MCOMP_FAILED_PRECONDITION ||
                      status == MCOMP_INVALID_ARGUMENT || status == MCOMP_OUT_OF_RANGE || status == MCOMP_NOT_FOUND ||
                      status == MCOMP_UNIMPLEMENTED;
    return query->sends == 0 || (query->sends == 1 && is_refusal) ? MCOMP_NOT_DONE : MCOMP_MAYBE;
}

Mcomp__V1__Take lock_take_message(struct lock_token *token)
{
    Mcomp__V1__Take take = MCOMP__V1__TAKE__INIT;
    take.address = token->address;
    take.owner = (ProtobufCBinaryData){sizeof token->owner, token->owner};
    take.ticket = LOCK_TICKET;
    take.detached = true;
    take.lease_ms = LOCKMGR_DETACHED_LEASE_MS;
    take.shared = lock_token_is_shared(token);
    take.name = token->holder;
    take.value = token->value;
    take.memory = token->memory;
    return take;
}

Mcomp__V1__Release lock_release_message(struct lock_token *token)
{
    Mcomp__V1__Release release = MCOMP__V1__RELEASE__INIT;
    release.address = token->address;
    release.owner = (ProtobufCBinaryData){sizeof token->owner, token->owner};
    release.ticket = LOCK_TICKET;
    return release;
}

struct lock_lease lock_describe_lease(uint32_t lease_ms, uint64_t started_ns, uint64_t renewed_ns)
{
    /* A longer lease is renewed just as often, since a restarted node waits only for the default one. */
    uint64_t now_ns = clock_mono_ns(),
             renew_ns = renewed_ns + LOCKMGR_DETACHED_LEASE_MS * NS_PER_MS / RENEWALS_PER_LEASE;
    return (struct lock_lease){.valid_ms = (int32_t)((renewed_ns - started_ns) / NS_PER_MS + lease_ms),
                               .renew_after_ms = renew_ns > now_ns ? (int32_t)((renew_ns - now_ns) / NS_PER_MS) : 0};
}
