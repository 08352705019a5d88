/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/lock_service.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/le.h"
#include "base/lock_guard.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "core/locks/lockmgr.h"
#include "server/conn/io_thread.h"
#include "server/locks/lock_rights.h"
#include "server/locks/resolve.h"
#include "server/names/local_directory.h"
#include "server/names/region_service.h"
#include "server/recovery/lost_memory.h"
#include "server/request/structure_guard.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"

#define WAITERS_MAX 100u       /* in a HoldersResult */
#define BYTES_MAX (128u << 20) /* Memory limit for owners, locks and waiting requests. */
/* Time for clients to reclaim their locks after a restart. It is longer than for a single lost connection, because all
 * clients reconnect at once. A client that is partitioned meanwhile loses its lease, and its fence keeps it from doing
 * harm. */
#define GRACE_NS UINT64_C(5000000000)
_Static_assert(GRACE_NS >= LOCKMGR_DETACHED_LEASE_MS * NS_PER_MS,
               "a restart must not shorten the default lease of a detached owner");
#define TICKET_BYTES 10u          /* Maximum length of a ticket as a varint. */
#define RESTORE_POLL_NS 50000000u /* Interval for checking whether a restore has finished. */

struct lock_service {
    const struct node *node; /* borrowed */
    pthread_mutex_t lock;    /* Guards the fields below. */
    struct lockmgr *owners;
    struct lock_cells *cells; /* NULL unless the node holds the region directory. */
    struct alarm tick;        /* Fires when a lock timer is due. */
    uint64_t tick_ns;         /* When `tick` fires, or UINT64_MAX if it is not set. */
    uint64_t closed_until_ns;
    bool stopping;
    uint32_t writer; /* Writer index of the thread that holds the mutex. */
    uint64_t busy;   /* Address of a lock word that another writer blocked, or 0. */
};

/* ---- checks ---- */

static enum mcomp_status check_lock_word(const struct node *node, uint64_t address, struct err *err)
{
    if (address == lock_by_name_address(config_grid_bytes(node->config)))
        return node_check_range(node, address, 1, err);
    if (address % ATOMIC_WORD_BYTES)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "a lock cannot be at 0x%" PRIx64 ": its address must be a multiple of %u", address,
                       ATOMIC_WORD_BYTES);
    return node_check_range(node, address, ATOMIC_WORD_BYTES, err);
}

static enum mcomp_status check_owner(const ProtobufCBinaryData *owner, struct err *err)
{
    if (owner->len == LOCKMGR_ID_BYTES)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "an owner is %u random bytes, not %zu", LOCKMGR_ID_BYTES, owner->len);
}

static enum mcomp_status check_ticket(const struct node *node, uint64_t address, const ProtobufCBinaryData *owner,
                                      uint64_t ticket, struct err *err)
{
    enum mcomp_status code = check_lock_word(node, address, err);
    if (code == MCOMP_OK && ticket == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "ticket 0: count them from 1");
    return code == MCOMP_OK ? check_owner(owner, err) : code;
}

enum mcomp_status check_take(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__Take *take = request->full->take;
    enum mcomp_status code = check_ticket(node, take->address, &take->owner, take->ticket, err);
    if (code != MCOMP_OK)
        return code;
    if (take->lease_ms && (take->lease_ms < LOCKMGR_LEASE_MS_MIN || take->lease_ms > LOCKMGR_LEASE_MS_MAX))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "lease_ms %" PRIu32 " is not between %u and %u", take->lease_ms,
                       LOCKMGR_LEASE_MS_MIN, LOCKMGR_LEASE_MS_MAX);
    size_t name_bytes = strlen(take->name);
    if (name_bytes > LOCKMGR_NAME_BYTES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the name of the holder has %zu bytes; the maximum is %u",
                       name_bytes, LOCKMGR_NAME_BYTES_MAX);
    return MCOMP_OK;
}

enum mcomp_status check_release(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__Release *release = request->full->release;
    return check_ticket(node, release->address, &release->owner, release->ticket, err);
}

enum mcomp_status check_keep_owner(const struct node *node UNUSED, const struct wire_request *request, struct err *err)
{
    return check_owner(&request->full->keep_owner->owner, err);
}

enum mcomp_status check_holders(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__Holders *holders = request->full->holders;
    if (holders->wait_ms > LOCKMGR_WATCH_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms %" PRIu32 " exceeds %u: ask again in between",
                       holders->wait_ms, LOCKMGR_WATCH_MS_MAX);
    return check_lock_word(node, holders->address, err);
}

/* ---- replies ---- */

/** Error replies for each unsuccessful result. */
static const struct {
    enum mcomp_status status;
    const char *text;
} refusals[] = {
    [LOCKMGR_NO_MEMORY] =
        {MCOMP_RESOURCE_EXHAUSTED,
         "the node has no space for more locks, lock owners or waiting lock requests; try again later"},
    [LOCKMGR_TOO_MANY_TICKETS] =
        {MCOMP_FAILED_PRECONDITION,
         "the client has 16384 locks and waiting requests on this node, which is the maximum: release some, or use "
         "another client"},
    /* Clients would repeat RESOURCE_EXHAUSTED, and hold up the releases behind it. */
    [LOCKMGR_TOO_MANY_OWNERS] =
        {MCOMP_FAILED_PRECONDITION,
         "the user holds or waits for 65536 locks on this node through gRPC, which is the maximum: release some"},
    [LOCKMGR_RETRY] =
        {MCOMP_UNAVAILABLE,
         "the request was not executed: the lock cannot be changed at this moment, the owner's lease is over, or the node is "
         "stopping; send it again"},
    [LOCKMGR_REPLACED] =
        {MCOMP_NOT_FOUND,
         "the lock may be elsewhere by now: its bytes were replaced after the client had begun to ask for it, by a restore or "
         "by a program that wrote there; look up its name again"},
    [LOCKMGR_NEWER_CONNECTION] = {MCOMP_FAILED_PRECONDITION,
                                  "the owner has sent requests on a newer connection: use one at a time"},
    [LOCKMGR_DISCONNECTED] = {MCOMP_FAILED_PRECONDITION,
                              "the owner has sent requests on a newer connection: use one at a time"},
    [LOCKMGR_MISUSE] = {MCOMP_FAILED_PRECONDITION,
                        "the owner has used this ticket for another lock, or in another way: use each number once"},
};

static enum execute_result reply_error(const struct executor *executor, const struct wire_request *request,
                                       struct reply *reply, enum lockmgr_result outcome)
{
    return reply_fail(executor->node, request, reply, refusals[outcome].status, refusals[outcome].text);
}

static Mcomp__V1__TakeResult build_take_result(const struct wire_request *request, const struct lockmgr_grant *grant)
{
    Mcomp__V1__TakeResult result = MCOMP__V1__TAKE_RESULT__INIT;
    result.taken = grant->acquired;
    result.value = grant->value;
    result.lease_ms = grant->lease_ms;
    result.memory = grant->memory_id;
    result.holder = grant->holder;
    result.address = grant->address == request->address ? 0 : grant->address;
    return result;
}

/** Builds the reply to a waiting request and hands it back to its I/O thread. `result` is used only for LOCKMGR_DONE.
 *  If out of memory, the connection is closed instead. */
static void reply_to_waiter(struct lock_service *locks, struct retained_request *retained, enum lockmgr_result outcome,
                            Mcomp__V1__Response__ResultCase which, void *result)
{
    const Mcomp__V1__Response response = wire_response_ok(retained->request.message.id, which, result);
    retained->status = refusals[outcome].status;
    size_t capacity = outcome == LOCKMGR_DONE ? wire_message_frame_bytes(&response.base) : REPLY_SMALL_BYTES;
    retained->reply = malloc(capacity);
    if (retained->reply) {
        const uint8_t *end = outcome == LOCKMGR_DONE
                                 ? wire_put_message(retained->reply, &response.base)
                                 : reply_put_error(locks->node, retained->reply, &retained->request.message,
                                                   retained->status, refusals[outcome].text);
        retained->reply_bytes = (size_t)(end - retained->reply);
    }
    waiting_remove_lock_waiter(locks->node->waiting, retained);
    request_return(retained);
}

static void lock_granted_cb(void *arg, void *request, enum lockmgr_result outcome, const struct lockmgr_grant *grant)
{
    const struct retained_request *retained = request;
    Mcomp__V1__TakeResult result = build_take_result(&retained->request.message, grant);
    reply_to_waiter(arg, request, outcome, MCOMP__V1__RESPONSE__RESULT_TAKE, &result);
}

/** Storage for HoldersResult.waiters. */
struct waiter_list {
    Mcomp__V1__Waiter waiter[WAITERS_MAX], *pointer[WAITERS_MAX];
};

/** Fills the list, and returns its length. */
static size_t list_waiters(const struct lockmgr_lock *lock, bool may_monitor, uint64_t now_ns, struct waiter_list *list)
{
    struct lockmgr_holder found[WAITERS_MAX];
    const size_t count = lockmgr_list_waiters(lock, found, WAITERS_MAX);
    for (size_t i = 0; i < count; i++) {
        Mcomp__V1__Waiter *waiter = list->pointer[i] = &list->waiter[i];
        *waiter = (Mcomp__V1__Waiter)MCOMP__V1__WAITER__INIT;
        waiter->name = (char *)found[i].name;
        waiter->waited_ms = now_ns > found[i].since_ns ? (now_ns - found[i].since_ns) / NS_PER_MS : 0;
        waiter->user = (char *)(may_monitor ? connected_users_name(found[i].user) : "");
    }
    return count;
}

static void holders_ready_cb(void *arg, void *request, enum lockmgr_result outcome, const struct lockmgr_lock *lock)
{
    struct retained_request *retained = request;
    struct lockmgr_lock_info view;
    struct lockmgr_holder holder[LOCKMGR_REPLY_MAX];
    lockmgr_describe_lock(lock, &view, holder);
    Mcomp__V1__HoldersResult result = MCOMP__V1__HOLDERS_RESULT__INIT;
    Mcomp__V1__Holder *one = malloc((view.count + 1) * sizeof *one), *list[LOCKMGR_REPLY_MAX];
    uint64_t now_ns = clock_mono_ns();
    for (size_t i = 0; one && i < view.count; i++) {
        list[i] = &one[i];
        one[i] = (Mcomp__V1__Holder)MCOMP__V1__HOLDER__INIT;
        one[i].name = (char *)holder[i].name;
        one[i].id = holder[i].id;
        one[i].held_ms = now_ns > holder[i].since_ns ? (now_ns - holder[i].since_ns) / NS_PER_MS : 0;
        one[i].user = (char *)(retained->caller.may_monitor ? connected_users_name(holder[i].user) : "");
    }
    struct waiter_list waiters;
    result.waiters = waiters.pointer;
    if (retained->lists_waiters)
        result.n_waiters = list_waiters(lock, retained->caller.may_monitor, now_ns, &waiters);
    result.version = view.version;
    result.value = view.value;
    result.n_holders = view.count;
    result.holders = list;
    result.total = view.total;
    result.waiting = view.waiting;
    result.unclaimed = view.unclaimed;
    result.address = view.address == retained->request.message.address ? 0 : view.address;
    const struct node *node = ((struct lock_service *)arg)->node;
    if (node->journal)
        retained->position = segment_journal_required_position(node->segment, view.address - node->base, 8);
    reply_to_waiter(arg, retained, one ? outcome : LOCKMGR_NO_MEMORY, MCOMP__V1__RESPONSE__RESULT_HOLDERS, &result);
    free(one);
}

/* ---- locking, and callbacks from src/core/locks ---- */

static void acquire_service(struct lock_service *locks, uint32_t writer)
{
    pthread_mutex_lock(&locks->lock);
    locks->writer = writer;
}

static void release_service(struct lock_service *locks)
{
    uint64_t due_ns = lockmgr_next_due_ns(locks->owners);
    due_ns = MAX(due_ns, locks->closed_until_ns);
    if (due_ns < locks->tick_ns && !locks->stopping) {
        locks->tick_ns = due_ns;
        waiting_set_alarm(locks->node->waiting, &locks->tick, due_ns);
    }
    pthread_mutex_unlock(&locks->lock);
}

static bool swap_cb(void *arg, uint64_t address, uint64_t *found, uint64_t params)
{
    struct lock_service *locks = arg;
    const struct node *node = locks->node;
    enum segment_outcome outcome =
        segment_cas(node->segment, locks->writer, address - node->base, *found, params, found, false);
    if (outcome == SEGMENT_BUSY)
        locks->busy = address;
    return outcome == SEGMENT_DONE;
}

static uint64_t reserve_cb(void *arg, uint64_t least, uint64_t count)
{
    struct lock_service *locks = arg;
    return node_state_reserve_lock_numbers(&locks->node->lost->state, locks->node->segment, least, count);
}

static bool read_cb(void *arg, uint64_t address, uint64_t *found)
{
    struct lock_service *locks = arg;
    uint8_t bytes[ATOMIC_WORD_BYTES];
    if (segment_read(locks->node->segment, address - locks->node->base, sizeof bytes, bytes, false) != SEGMENT_DONE)
        return false;
    *found = le64_get(bytes);
    return true;
}

static bool may_hold_cb(void *arg, const struct lockmgr_conn *lock_conn, uint64_t address)
{
    const struct lock_service *locks = arg;
    const struct conn *conn =
        (const struct conn *)(const void *)((const char *)lock_conn - offsetof(struct conn, contact));
    return lock_may_hold(locks->cells, locks->node, conn->rights, address);
}

static bool request_table_cb(const struct node *node)
{
    return region_service_request_lock_table(node->regions);
}

/* ---- request handlers ---- */

static struct lock_owner_id owner_id_of(const struct caller *caller, const ProtobufCBinaryData *owner)
{
    struct lock_owner_id id = {.user = caller->owner};
    memcpy(id.bytes, owner->data, LOCKMGR_ID_BYTES);
    return id;
}

/** Returns the connection's lock state, marking it as in use. */
static struct lockmgr_conn *lock_conn_of(const struct caller *caller)
{
    caller->conn->contact.number = caller->connection;
    return &caller->conn->contact;
}

/** Retains the request until the lock service replies. Returns NULL if out of memory or if the user has too many
 *  waiting requests. */
static struct retained_request *retain_request(const struct executor *executor, const struct wire_request *request,
                                               const struct reply *reply)
{
    const struct request args = {.message = *request};
    struct retained_request *retained = request_retain(reply->caller->conn, &args, NULL, false);
    if (!retained || waiting_add_lock_waiter(executor->node->waiting, retained))
        return retained;
    request_free(retained);
    return NULL;
}

/** Sets args->address to the request's lock word. The caller holds the mutex. */
static enum mcomp_status find_word(const struct executor *executor, const struct caller *caller,
                                   const struct wire_request *request, struct lockmgr_request *args, struct err *err)
{
    struct lock_service *locks = executor->node->locks;
    if (!lock_request_is_by_name(executor->node, request))
        return lock_check_address(locks->cells, executor, caller, request, err);
    bool is_known = lockmgr_find_ticket(locks->owners, &args->id, args->ticket, &args->address);
    args->value = 0; /* A lock is claimed by its address. */
    if (request->op == WIRE_OP_RELEASE ||
        (is_known && lock_may_hold(locks->cells, locks->node, caller->held_rights, args->address)))
        return MCOMP_OK;
    return lock_resolve_name(locks->cells, executor, caller, request, &args->address, err);
}

/** Refuses a new lock inside a structure. The caller holds the mutex. */
static enum mcomp_status check_new_lock(const struct executor *executor, const struct caller *caller,
                                        const struct lockmgr_request *args, struct err *err)
{
    const struct node *node = executor->node;
    if (!node->structure_map || lockmgr_has_ticket(node->locks->owners, &args->id, args->ticket, args->address))
        return MCOMP_OK;
    return structure_guard_check_lock(executor, caller, args->address, err);
}

enum execute_result run_take(const struct executor *executor, const struct wire_request *request, struct reply *reply)
{
    struct lock_service *locks = executor->node->locks;
    const struct caller *caller = reply->caller;
    const Mcomp__V1__Take *params = request->full->take;
    struct lockmgr_request args = {.id = owner_id_of(caller, &params->owner),
                                   .ticket = params->ticket,
                                   .address = params->address,
                                   .value = params->value,
                                   .memory_id = params->memory,
                                   .shared = params->shared,
                                   .wait_ms = params->wait_ms,
                                   .lease_ms = params->lease_ms,
                                   .waited_ns =
                                       params->waited_us < UINT64_MAX / NS_PER_US ? NS_PER_US * params->waited_us : 0,
                                   .earlier_wait_ms = params->earlier_wait_ms,
                                   .name = params->name,
                                   .user = caller->client.who,
                                   .detached = params->detached};
    struct lockmgr_grant grant = {0};
    struct lockmgr_ticket *ticket;
    uint64_t now_ns = clock_mono_ns();
    struct err err;
    acquire_service(locks, executor->writer);
    if (find_word(executor, caller, request, &args, &err) != MCOMP_OK ||
        check_new_lock(executor, caller, &args, &err) != MCOMP_OK) {
        release_service(locks);
        return reply_fail(executor->node, request, reply, err.code, err.text);
    }
    enum lockmgr_result outcome = lockmgr_acquire(locks->owners, lock_conn_of(caller), &args, now_ns, &grant, &ticket);
    if (outcome == LOCKMGR_WAITING) {
        struct retained_request *retained = retain_request(executor, request, reply);
        bool held;
        if (retained)
            lockmgr_attach_request(ticket, retained);
        else
            outcome = lockmgr_release(locks->owners, lock_conn_of(caller), &args, now_ns, &held) == LOCKMGR_DONE
                          ? LOCKMGR_NO_MEMORY
                          : LOCKMGR_RETRY;
    }
    release_service(locks);
    if (outcome == LOCKMGR_WAITING)
        return EXECUTED_RETAINED;
    Mcomp__V1__TakeResult result = build_take_result(request, &grant);
    return outcome == LOCKMGR_DONE ? reply_end(reply, wire_put_take_result(reply->at, request->id, &result))
                                   : reply_error(executor, request, reply, outcome);
}

enum execute_result run_release(const struct executor *executor, const struct wire_request *request,
                                struct reply *reply)
{
    struct lock_service *locks = executor->node->locks;
    const Mcomp__V1__Release *params = request->full->release;
    struct lockmgr_request args = {.id = owner_id_of(reply->caller, &params->owner),
                                   .ticket = params->ticket,
                                   .address = params->address,
                                   .value = params->value,
                                   .memory_id = params->memory};
    bool held;
    struct err err;
    acquire_service(locks, executor->writer);
    const struct err *refusal =
        find_word(executor, reply->caller, request, &args, &err) == MCOMP_OK ? executor->refusal : &err;
    /* a client may forget a lock that it has lost */
    if (refusal && !lockmgr_has_ticket(locks->owners, &args.id, args.ticket, args.address)) {
        release_service(locks);
        return reply_fail(executor->node, request, reply, refusal->code, refusal->text);
    }
    enum lockmgr_result outcome =
        lockmgr_release(locks->owners, lock_conn_of(reply->caller), &args, clock_mono_ns(), &held);
    release_service(locks);
    return outcome == LOCKMGR_DONE ? reply_end(reply, wire_put_release_result(reply->at, request->id, held))
                                   : reply_error(executor, request, reply, outcome);
}

uint64_t keep_owner_reply_size(const struct wire_request *request UNUSED)
{
    return REPLY_SMALL_BYTES + LOCKMGR_REPLY_MAX * TICKET_BYTES;
}

enum execute_result run_keep_owner(const struct executor *executor, const struct wire_request *request,
                                   struct reply *reply)
{
    struct lock_service *locks = executor->node->locks;
    const Mcomp__V1__KeepOwner *params = request->full->keep_owner;
    const struct lock_owner_id id = owner_id_of(reply->caller, &params->owner);
    Mcomp__V1__KeepOwnerResult result = MCOMP__V1__KEEP_OWNER_RESULT__INIT;
    uint64_t lost[LOCKMGR_REPLY_MAX];
    bool known;
    acquire_service(locks, executor->writer);
    enum lockmgr_result outcome = lockmgr_renew(locks->owners, lock_conn_of(reply->caller), &id, params->end,
                                                clock_mono_ns(), &known, lost, &result.n_lost);
    release_service(locks);
    result.known = known;
    result.lost = lost;
    return outcome == LOCKMGR_DONE ? reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_KEEP_OWNER, &result)
                                   : reply_error(executor, request, reply, outcome);
}

enum execute_result run_holders(const struct executor *executor, const struct wire_request *request,
                                struct reply *reply)
{
    struct lock_service *locks = executor->node->locks;
    const Mcomp__V1__Holders *params = request->full->holders;
    struct retained_request *retained = retain_request(executor, request, reply);
    if (!retained)
        return reply_error(executor, request, reply, LOCKMGR_NO_MEMORY);
    retained->lists_waiters = params->with_waiters;
    struct lockmgr_request args = {.address = params->address};
    struct err err;
    enum lockmgr_result outcome = LOCKMGR_DONE;
    acquire_service(locks, executor->writer);
    enum mcomp_status status = find_word(executor, reply->caller, request, &args, &err);
    const struct node *node = executor->node;
    if (status == MCOMP_OK && node->journal &&
        execute_awaits_failed_journal(node,
                                      segment_journal_required_position(node->segment, args.address - node->base, 8)))
        outcome = LOCKMGR_RETRY; /* execute() replaces this error with that of the journal. */
    else if (status == MCOMP_OK)
        outcome = lockmgr_watch(locks->owners, lock_conn_of(reply->caller), args.address, params->seen, params->wait_ms,
                                clock_mono_ns(), retained);
    release_service(locks);
    if (outcome == LOCKMGR_WAITING)
        return EXECUTED_RETAINED;
    waiting_remove_lock_waiter(executor->node->waiting, retained);
    request_free(retained);
    return status == MCOMP_OK ? reply_error(executor, request, reply, outcome)
                              : reply_fail(executor->node, request, reply, status, err.text);
}

/** Calls `what` under the mutex, if the connection has used locks. */
static void notify_owners(struct conn *conn,
                          void (*what)(struct lockmgr *owners, struct lockmgr_conn *lock_conn, uint64_t now_ns))
{
    struct lock_service *locks = conn->io->server->node.locks;
    if (!conn->contact.number)
        return;
    acquire_service(locks, conn->io->index);
    what(locks->owners, &conn->contact, clock_mono_ns());
    release_service(locks);
}

void lock_service_disconnect(struct conn *conn)
{
    notify_owners(conn, lockmgr_on_disconnect);
    conn->contact.number = 0;
}

void lock_service_renew_rights(struct conn *conn)
{
    notify_owners(conn, lockmgr_recheck_rights);
}

enum lockmgr_conn_need lock_service_conn_need(const struct conn *conn)
{
    LOCK_GUARD(&conn->io->server->node.locks->lock);
    return lockmgr_connection_need(&conn->contact);
}

/* ---- timers ---- */

/** Blocks until the writer that held up a lock word has finished. Does so without the mutex, so that other requests can
 *  proceed. */
static void wait_for_lock_word(struct lock_service *locks)
{
    uint8_t bytes[ATOMIC_WORD_BYTES];
    pthread_mutex_lock(&locks->lock);
    uint64_t address = locks->busy;
    locks->busy = 0;
    pthread_mutex_unlock(&locks->lock);
    if (!address)
        return;
    enum segment_outcome outcome =
        segment_read(locks->node->segment, address - locks->node->base, sizeof bytes, bytes, true);
    MC_ASSERT(outcome != SEGMENT_BUSY);
}

/** Runs the lock timers. Called on a worker. */
static void run_timers(struct task *task, const struct executor *executor)
{
    struct lock_service *locks =
        (struct lock_service *)(void *)((char *)task - offsetof(struct lock_service, tick.task));
    uint32_t ticket = restore_gate_enter(locks->node->gate, executor->writer);
    if (ticket)
        wait_for_lock_word(locks);
    acquire_service(locks, executor->writer);
    uint64_t now_ns = clock_mono_ns();
    if (ticket && !locks->stopping) {
        lockmgr_tick(locks->owners, now_ns);
    } else if (!ticket) { /* during a restore, leases cannot be renewed and lock words cannot be written */
        locks->closed_until_ns = now_ns + RESTORE_POLL_NS;
        lockmgr_extend_leases(locks->owners, now_ns + LOCKMGR_RECONNECT_NS);
    }
    atomic_store(&locks->tick.fired, false);
    locks->tick_ns = UINT64_MAX;
    release_service(locks);
    if (ticket)
        restore_gate_leave(locks->node->gate, executor->writer, ticket);
}

/* ---- startup and shutdown ---- */

/** Returns an ID for the memory's contents that changes whenever a snapshot is loaded. */
static uint64_t memory_id_of(const struct segment *segment)
{
    struct segment_restore last;
    (void)segment_restore_get(segment, &last);
    uint64_t original = segment_source_id(segment); /* as in Hello, both processes of a node use the same ID */
    uint64_t id = original ? original : segment_info(segment).id;
    return id ^ (last.id * UINT64_C(0x9e3779b97f4a7c15)) ^ (segment_start_file(segment) * UINT64_C(0xd6e8feb86659fd93));
}

void lock_service_revoke_all(struct lock_service *locks, uint32_t writer)
{
    acquire_service(locks, writer);
    if (locks->cells)
        cells_forget(locks->cells);
    lockmgr_on_restore(locks->owners, memory_id_of(locks->node->segment), clock_mono_ns());
    release_service(locks);
}

void lock_service_revoke_range(struct lock_service *locks, uint64_t from, uint64_t to)
{
    pthread_mutex_lock(&locks->lock); /* needs no writer index, since no lock word is written */
    lockmgr_reset_range(locks->owners, from, to, clock_mono_ns());
    release_service(locks);
}

struct lock_cells *lock_service_get_cells(const struct lock_service *locks)
{
    return locks->cells;
}

struct lockmgr_counts lock_service_get_counts(struct lock_service *locks)
{
    LOCK_GUARD(&locks->lock);
    return lockmgr_get_counts(locks->owners);
}

enum mcomp_status lock_service_start(struct lock_service **out, const struct node *node, enum lock_memory memory,
                                     struct err *err)
{
    struct lock_service *locks = malloc(sizeof *locks);
    if (!locks)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for locks");
    uint64_t now_ns = clock_mono_ns();
    const struct lockmgr_options options = {.callbacks = {.swap = swap_cb,
                                                          .read = read_cb,
                                                          .reserve = reserve_cb,
                                                          .on_acquire_result = lock_granted_cb,
                                                          .on_watch_result = holders_ready_cb,
                                                          .may_hold = may_hold_cb,
                                                          .arg = locks},
                                            .memory_id = memory_id_of(node->segment),
                                            .utc_ns = clock_utc_ns(),
                                            .grace_ns = memory == LOCK_MEMORY_KEPT ? GRACE_NS : 0,
                                            .replaced = memory == LOCK_MEMORY_REPLACED,
                                            .bytes_max = BYTES_MAX,
                                            .seed = now_ns ^ (uintptr_t)locks};
    *locks = (struct lock_service){.node = node, .tick.task.run = run_timers, .tick_ns = UINT64_MAX};
    enum mcomp_status code = lockmgr_open(&locks->owners, &options, now_ns, err);
    if (code == MCOMP_OK && node_holds_directory(node) &&
        !(locks->cells =
              cells_create(node, locks->owners, &locks->lock, request_table_cb, region_service_yield, options.seed)))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for locks");
    if (code != MCOMP_OK) {
        lockmgr_close(locks->owners);
        free(locks);
        return code;
    }
    pthread_mutex_init(&locks->lock, NULL);
    *out = locks;
    return MCOMP_OK;
}

void lock_service_stop(struct lock_service *locks)
{
    if (!locks)
        return;
    LOCK_GUARD(&locks->lock);
    lockmgr_shut_down(locks->owners);
    locks->stopping = true;
    waiting_set_alarm(locks->node->waiting, &locks->tick, UINT64_MAX);
}

void lock_service_free(struct lock_service *locks)
{
    if (!locks)
        return;
    cells_free(locks->cells);
    lockmgr_close(locks->owners);
    pthread_mutex_destroy(&locks->lock);
    free(locks);
}
