/* SPDX-License-Identifier: Apache-2.0 */
#include "server/join/responder.h"

#include <inttypes.h>
#include <string.h>

#include "base/lock_guard.h"
#include "base/log.h"
#include "base/signals.h"
#include "config/addresses.h"
#include "net/daemon/added_nodes.h"
#include "net/wire/wire.h"
#include "server/join/membership.h"
#include "storage/segment/node_count.h"
#include "storage/segment/segment.h"

#define REQUESTS_MAX 32u

typedef Mcomp__Copies__V1__JoinNode JoinNode;

/** A request and its thread. */
struct request_slot {
    pthread_t thread;
    bool is_used; /* the thread has not been joined yet */
    _Atomic bool is_done;
    struct channel channel;              /* owned */
    Mcomp__Copies__V1__Request *request; /* owned */
};

static struct {
    pthread_mutex_t lock; /* guards is_open, and is_used of the slots */
    bool is_open;
    int stop_fd;
    struct request_slot slot[REQUESTS_MAX];
} responder = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- checking that a node can join ---- */

static enum mcomp_status check_server(const struct join_target *target, struct err *err)
{
    JoinNode query = MCOMP__COPIES__V1__JOIN_NODE__INIT;
    Mcomp__Copies__V1__Sender sender = membership_sender();
    struct join_answer answer;
    char name[JOIN_TARGET_BYTES];
    query.sender = &sender;
    query.step = MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_QUERY;
    if (join_call(target, &query, responder.stop_fd, &answer, err) == MCOMP_OK)
        return MCOMP_OK;
    return err_wrap(err, err->code, "node %" PRIu32 " cannot reach %s", sender.node,
                    join_describe_target(target, name));
}

static enum mcomp_status check_snapshot_process(const struct config_endpoint *endpoint, uint32_t node, struct err *err)
{
    struct channel channel;
    if (join_connect(&channel, endpoint, node, responder.stop_fd, err) != MCOMP_OK)
        return err_wrap(err, err->code,
                        "node %" PRIu32 " cannot reach the mcomp-snapd of node %" PRIu32 " at %s, which snapshots need",
                        membership_self()->node, node, endpoint->text);
    channel_close(&channel);
    return MCOMP_OK;
}

/** If this node takes snapshots, checks that they will go on with the new node. */
static enum mcomp_status check_snapshots(const struct config_node *addresses, uint32_t node, struct err *err)
{
    const struct member *self = membership_self();
    bool is_attached = segment_has_capturer(self->config->grid, self->node | (self->second ? SEGMENT_SECOND : 0));
    const struct config_node *own = config_addresses(self->config, self->node);
    const struct config_endpoint *own_snapd = self->second ? &own->second_snapshot_address : &own->snapshot_address;
    struct err ignored;
    /* A snapshot process that started before its server attaches only for the first snapshot. */
    if (!is_attached && (!own_snapd->port || check_snapshot_process(own_snapd, self->node, &ignored) != MCOMP_OK))
        return MCOMP_OK;
    if (!addresses->snapshot_address.port)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "added_node %" PRIu32 " has no snapshot_address in %s of node %" PRIu32
                       ", which snapshots need: add it",
                       node, self->config->path, self->node);
    enum mcomp_status code = check_snapshot_process(&addresses->snapshot_address, node, err);
    if (code == MCOMP_OK && self->config->copies > 1 && addresses->second_snapshot_address.port)
        code = check_snapshot_process(&addresses->second_snapshot_address, node, err);
    return code;
}

/** Checks that this process is ready for `node` to join: it has the node's addresses, reaches its processes, and can
 *  store the count. */
static enum mcomp_status check_ready(uint32_t node, struct err *err)
{
    const struct member *self = membership_self();
    uint32_t count = config_node_count(self->config);
    struct config_node addresses;
    if (node < count)
        return MCOMP_OK;
    if (node > count)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "node %" PRIu32 " must join first", count);
    enum mcomp_status code = added_nodes_read(self->config, self->node, node, &addresses, err);
    for (uint32_t side = 0; code == MCOMP_OK && side < self->config->copies; side++)
        code = check_server(&(struct join_target){&addresses, node, side != 0}, err);
    if (code == MCOMP_OK)
        code = check_snapshots(&addresses, node, err);
    return code == MCOMP_OK ? membership_check_disk(err) : code;
}

/* ---- requests ---- */

static enum mcomp_status check_sender(const JoinNode *join, const struct identity *identity, struct err *err)
{
    const struct config *config = membership_self()->config;
    const Mcomp__Copies__V1__Sender *sender = join->sender;
    if (!sender || strcmp(sender->grid, config->grid) != 0 || sender->nodes != config->nodes ||
        sender->segment_size != config->segment_size || sender->node >= GRID_NODES_MAX ||
        join->node_count > GRID_NODES_MAX)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the sender belongs to another grid: give all processes the same mcomp.cfg");
    if (identity && (identity->role != IDENTITY_NODE || identity->node != sender->node))
        return err_set(err, MCOMP_PERMISSION_DENIED,
                       "only node %" PRIu32 " may speak for itself: use the certificate from 'mcomp cert node %" PRIu32
                       "'",
                       sender->node, sender->node);
    return MCOMP_OK;
}

static enum mcomp_status commit(uint32_t count, struct err *err)
{
    const struct config *config = membership_self()->config;
    enum mcomp_status code = membership_raise(count, err);
    if (code != MCOMP_OK && code != MCOMP_UNAVAILABLE && membership_report(config_node_count(config), err->text))
        log_err(LOG_ERROR, "join", "count", "", err);
    return code;
}

static enum mcomp_status run_step(const JoinNode *join, Mcomp__Copies__V1__JoinNodeResult *result, struct err *err)
{
    const struct member *self = membership_self();
    bool is_settled = membership_is_settled();
    if (join->step == MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_QUERY) {
        if (!is_settled)
            membership_find_snapshot(&result->snapshot_round, &result->snapshot_nodes);
        return MCOMP_OK;
    }
    if (!is_settled && self->node >= self->config->nodes)
        return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " must join first", self->node);
    if (!is_settled)
        return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " does not know the node count yet: see its log",
                       self->node);
    char reason[JOIN_TEXT_BYTES];
    if (join->problem[0] && join->sender->node >= config_node_count(self->config) &&
        membership_report(join->sender->node, join->problem))
        log_line(LOG_INFO, "join", "wait", "", "node %" PRIu32 " has not joined yet: %s", join->sender->node,
                 membership_copy_wait_reason(reason));
    if (join->step == MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_CHECK)
        return check_ready(join->sender->node, err);
    if (join->step == MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_COMMIT)
        return commit(join->node_count, err);
    return err_set(err, MCOMP_UNIMPLEMENTED, "node %" PRIu32 " does not know step %d of joining: upgrade it",
                   self->node, (int)join->step);
}

static void *request_main(void *arg)
{
    struct request_slot *slot = arg;
    Mcomp__Copies__V1__Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    Mcomp__Copies__V1__JoinNodeResult result = MCOMP__COPIES__V1__JOIN_NODE_RESULT__INIT;
    Mcomp__Copies__V1__Sender sender = membership_sender();
    struct err problem, ignored; /* the sender repeats a request that gets no response */
    if (check_sender(slot->request->join_node, channel_peer(&slot->channel), &problem) != MCOMP_OK ||
        run_step(slot->request->join_node, &result, &problem) != MCOMP_OK)
        result.problem = problem.text;
    result.sender = &sender;
    result.node_count = membership_is_settled() ? config_node_count(membership_self()->config) : 0;
    result.joined_ns = membership_joined_ns();
    response.id = slot->request->id;
    response.status = wire_status_put(MCOMP_OK);
    response.result_case = MCOMP__COPIES__V1__RESPONSE__RESULT_JOIN_NODE;
    response.join_node = &result;
    (void)!join_send(&slot->channel, &response.base, responder.stop_fd, &ignored);
    channel_close(&slot->channel);
    mcomp__copies__v1__request__free_unpacked(slot->request, NULL);
    slot->is_done = true;
    return NULL;
}

/* ---- threads ---- */

static Mcomp__Copies__V1__Request *unpack_request(const uint8_t *body, size_t bytes)
{
    Mcomp__Copies__V1__Request *request = mcomp__copies__v1__request__unpack(NULL, bytes, body);
    if (request && request->op_case == MCOMP__COPIES__V1__REQUEST__OP_JOIN_NODE)
        return request;
    mcomp__copies__v1__request__free_unpacked(request, NULL);
    return NULL;
}

bool join_is_request(const uint8_t *body, size_t bytes)
{
    Mcomp__Copies__V1__Request *request = unpack_request(body, bytes);
    mcomp__copies__v1__request__free_unpacked(request, NULL);
    return request != NULL;
}

/** Joins the threads that have finished, or all of them. Returns a free slot, or NULL. */
static struct request_slot *collect_slots_locked(bool all)
{
    struct request_slot *unused = NULL;
    for (struct request_slot *slot = responder.slot; slot < responder.slot + REQUESTS_MAX; slot++) {
        if (slot->is_used && (all || slot->is_done)) {
            pthread_join(slot->thread, NULL);
            slot->is_used = false;
        }
        unused = slot->is_used ? unused : slot;
    }
    return unused;
}

void join_responder_accept(struct channel *channel, const uint8_t *body, size_t bytes)
{
    sigset_t before;
    Mcomp__Copies__V1__Request *request = unpack_request(body, bytes);
    LOCK_GUARD(&responder.lock);
    struct request_slot *slot = request && responder.is_open ? collect_slots_locked(false) : NULL;
    if (slot) {
        *slot = (struct request_slot){.channel = *channel, .request = request};
        signals_block(&before);
        slot->is_used = pthread_create(&slot->thread, NULL, request_main, slot) == 0;
        pthread_sigmask(SIG_SETMASK, &before, NULL);
    }
    if (slot && slot->is_used)
        return;
    mcomp__copies__v1__request__free_unpacked(request, NULL);
    channel_close(channel); /* the sender tries again */
}

void join_responder_open(int stop_fd)
{
    LOCK_GUARD(&responder.lock);
    responder.stop_fd = stop_fd;
    responder.is_open = true;
}

void join_responder_close(void)
{
    LOCK_GUARD(&responder.lock);
    responder.is_open = false;
    (void)collect_slots_locked(true);
}
