/* SPDX-License-Identifier: Apache-2.0 */
/** What nodes say about themselves, from their messages to the structs of the public interface. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "client/admin/diagnose.h"
#include "client/admin/status.h"
#include "client/call.h"
#include "mcomp_look.h"
#include "mcomp_txn.h"

struct status_question {
    const struct mcomp *grid;
    uint32_t node;
    query_taker *take;
    void *arg;
    bool is_other; /* the process that has answered is not of this node, but what `who` says */
    char who[TEXT_QUOTE_BYTES + 32];
};

/** Without Hello, this is the first look at who has answered. */
static bool take_status(const struct query *query, const Mcomp__V1__Response *response)
{
    struct status_question *question = query->arg;
    const Mcomp__V1__StatusResult *status = response->node_status;
    struct query asked = *query;
    char quoted[TEXT_QUOTE_BYTES];
    question->is_other =
        question->grid->targets_processes && (status->node != question->node || strcmp(status->grid, question->grid->config.grid) != 0);
    if (question->is_other) {
        snprintf(question->who, sizeof question->who, "node %" PRIu32 " of grid %s", status->node, text_quote(status->grid, quoted));
        return true;
    }
    asked.arg = question->arg;
    return !question->take || question->take(&asked, response);
}

enum mcomp_status node_status_request(struct mcomp *grid, uint32_t node, Mcomp__V1__StatusQuery *request, query_taker *take, void *arg, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    struct status_question question = {.grid = grid, .node = node, .take = take, .arg = arg};
    enum mcomp_status status = call_node(grid, WIRE_OP_STATUS, node, request, take_status, &question, timeout_ms, error);
    if (status == MCOMP_OK && question.is_other)
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, node, "node %" PRIu32 " (%s): configurations differ: this address belongs to %s", node,
                         mcomp_node_address(grid, node), question.who);
    return status;
}

enum mcomp_status node_status_query(struct mcomp *grid, uint32_t node, query_taker *take, void *arg, uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__StatusQuery request = MCOMP__V1__STATUS_QUERY__INIT;
    return node_status_request(grid, node, &request, take, arg, timeout_ms, error);
}

/* ---- operations and restores ---- */

static struct mcomp_operation_count operation_count(const Mcomp__V1__OperationCount *from)
{
    if (!from)
        return (struct mcomp_operation_count){0};
    return (struct mcomp_operation_count){.count = from->count, .errors = from->errors, .bytes = from->bytes};
}

enum mcomp_restore_state restore_state_from_wire(Mcomp__V1__RestoreState state)
{
    _Static_assert(MCOMP_RESTORE_STATE_LOST == (int)MCOMP__V1__RESTORE_STATE__RESTORE_STATE_LOST, "states travel as they are");
    return (unsigned)state <= MCOMP_RESTORE_STATE_LOST ? (enum mcomp_restore_state)state : MCOMP_RESTORE_STATE_PART;
}

static bool take(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_node_status *status = query->arg;
    const Mcomp__V1__StatusResult *result = response->node_status;
    uint64_t round_trip_ns = clock_mono_ns() - query->sent_ns;
    *status = (struct mcomp_node_status){
        .round_trip_ns = round_trip_ns,
        .segment_size = result->segment_size,
        .segment_id = result->segment_id,
        .process_id = result->process_id,
        .uptime_ms = result->uptime_ms,
        .attach_count = result->attach_count,
        .writes_finished_at_start = result->writes_finished_at_start,
        .connections = result->connections,
        .connections_accepted = result->connections_accepted,
        .connections_refused = result->connections_refused,
        .connections_broken = result->connections_broken,
        .read = operation_count(result->read),
        .write = operation_count(result->write),
        .fetch_add = operation_count(result->fetch_add),
        .compare_and_swap = operation_count(result->compare_and_swap),
        .multi = operation_count(result->multi),
        .other = operation_count(result->other),
        .jobs_handed_to_workers = result->jobs_handed_to_workers,
        .jobs_waiting = result->jobs_waiting,
        .bytes_in = result->bytes_in,
        .bytes_out = result->bytes_out,
        .buffered_in = result->buffered_in,
        .buffered_out = result->buffered_out,
        .oplog_lines = result->oplog_lines,
        .oplog_dropped = result->oplog_dropped,
        .restore_state = restore_state_from_wire(result->restore_state),
        .restore_id = result->restore_id,
        .restore_file = result->restore_file,
        .restore_round = result->restore_round,
        .transaction = operation_count(result->transaction),
        .sessions = result->sessions,
        .sessions_max = result->sessions_max,
        .prepared = result->prepared,
        .in_doubt = result->in_doubt,
        .prepared_oldest_ms = result->prepared_oldest_ms,
        .transactions_committed = result->transactions_committed,
        .transactions_aborted_busy = result->transactions_aborted_busy,
        .transactions_aborted_compare = result->transactions_aborted_compare,
        .transactions_aborted_frozen = result->transactions_aborted_frozen,
        .transactions_aborted_other = result->transactions_aborted_other,
        .transactions_resolved = result->transactions_resolved,
        .sessions_collected = result->sessions_collected,
    };
    text_escape(status->server, sizeof status->server, result->server, strlen(result->server));
    return true;
}

enum mcomp_status mcomp_node_status(struct mcomp *grid, uint32_t node, struct mcomp_node_status *status, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    enum mcomp_status code = node_status_query(grid, node, take, status, timeout_ms, error);
    if (code == MCOMP_OK)
        status->node = node;
    return code;
}

/* ---- how safe it is, and who uses it ---- */

static bool take_security(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_security *to = query->arg;
    const Mcomp__V1__StatusResult *from = response->node_status;
    *to = (struct mcomp_security){.secure = from->secure, .exposed = from->exposed, .partial = from->partial, .certificate_end_s = from->certificate_end_s};
    for (size_t i = 0; i < from->n_users && i < MCOMP_USERS_MAX; i++) {
        struct mcomp_user *user = &to->users[to->user_count++];
        text_show(user->name, sizeof user->name, from->users[i]->user, strlen(from->users[i]->user));
        text_show(user->address, sizeof user->address, from->users[i]->address, strlen(from->users[i]->address));
    }
    return true;
}

enum mcomp_status mcomp_node_security(struct mcomp *grid, uint32_t node, struct mcomp_security *security, uint32_t timeout_ms, struct mcomp_error *error)
{
    return node_status_query(grid, node, take_security, security, timeout_ms, error);
}

/* ---- its journal ---- */

/** A state that this version does not know is to be looked at. */
static enum mcomp_journal_state journal_state(Mcomp__V1__JournalState state)
{
    _Static_assert(MCOMP_JOURNAL_STATE_FAILS == (int)MCOMP__V1__JOURNAL_STATE__JOURNAL_STATE_FAILS, "states travel as they are");
    return (unsigned)state <= MCOMP_JOURNAL_STATE_FAILS ? (enum mcomp_journal_state)state : MCOMP_JOURNAL_STATE_FAILS;
}

static bool take_journal(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_journal *to = query->arg;
    const Mcomp__V1__StatusResult *from = response->node_status;
    *to = (struct mcomp_journal){
        .state = journal_state(from->journal_state), .used = from->journal_used, .syncs = from->journal_syncs, .slow_syncs = from->journal_slow_syncs,
        .unmarked_ms = from->journal_unmarked_ms};
    text_show(to->text, sizeof to->text, from->journal_text, strlen(from->journal_text));
    return true;
}

enum mcomp_status mcomp_node_journal(struct mcomp *grid, uint32_t node, struct mcomp_journal *journal, uint32_t timeout_ms, struct mcomp_error *error)
{
    return node_status_query(grid, node, take_journal, journal, timeout_ms, error);
}

static bool copy_disks(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_disks *to = query->arg;
    const Mcomp__V1__StatusResult *from = response->node_status;
    *to = (struct mcomp_disks){.count = from->disks, .recent_resyncs = from->recent_resyncs, .sync_ns = from->journal_sync_ns};
    text_show(to->text, sizeof to->text, from->disks_text, strlen(from->disks_text));
    return true;
}

enum mcomp_status mcomp_node_disks(struct mcomp *grid, uint32_t node, struct mcomp_disks *disks, uint32_t timeout_ms, struct mcomp_error *error)
{
    return node_status_query(grid, node, copy_disks, disks, timeout_ms, error);
}

static bool copy_journal_warning(const struct query *query, const Mcomp__V1__Response *response)
{
    const char *warning = response->node_status->journal_warning;
    text_show(query->arg, 256, warning, strlen(warning));
    return true;
}

enum mcomp_status mcomp_node_journal_warning(struct mcomp *grid, uint32_t node, char text[256], uint32_t timeout_ms, struct mcomp_error *error)
{
    return node_status_query(grid, node, copy_journal_warning, text, timeout_ms, error);
}

void node_status_decode(const struct query *query, const Mcomp__V1__Response *response, struct mcomp_node_status *status, struct mcomp_security *security,
                        struct mcomp_journal *journal, struct mcomp_disks *disks)
{
    take(&(struct query){.arg = status, .sent_ns = query->sent_ns}, response);
    take_security(&(struct query){.arg = security}, response);
    take_journal(&(struct query){.arg = journal}, response);
    copy_disks(&(struct query){.arg = disks}, response);
}

/* ---- prepared transactions ---- */

struct prepared_list {
    struct mcomp_prepared *list; /* caller's */
    size_t capacity;
    uint64_t total;
};

static bool take_prepared(const struct query *query, const Mcomp__V1__Response *response)
{
    struct prepared_list *list = query->arg;
    const Mcomp__V1__ListTransactionsResult *result = response->list_transactions;
    list->total = result->total > result->n_transactions ? result->total : result->n_transactions;
    for (size_t i = 0; i < result->n_transactions && i < list->capacity; i++) {
        const Mcomp__V1__PreparedTransaction *from = result->transactions[i];
        struct mcomp_prepared *to = &list->list[i];
        *to = (struct mcomp_prepared){.age_ms = from->age_ms, .participants = (uint32_t)from->n_nodes};
        if (from->id) {
            to->session = from->id->session;
            to->lane = from->id->lane;
            to->generation = from->id->generation;
            to->sequence = from->id->sequence;
        }
        for (size_t n = 0; n < from->n_nodes && n < MCOMP_PREPARED_NODES; n++)
            to->nodes[n] = from->nodes[n];
    }
    for (size_t i = result->n_transactions; i < list->capacity && i < list->total; i++)
        list->list[i] = (struct mcomp_prepared){0}; /* a node that tells of fewer than it might */
    return true;
}

enum mcomp_status mcomp_node_prepared(struct mcomp *grid, uint32_t node, struct mcomp_prepared *list, size_t capacity, uint64_t *total,
                                      uint32_t timeout_ms, struct mcomp_error *error)
{
    struct prepared_list answer = {.list = list, .capacity = capacity};
    Mcomp__V1__ListTransactions wanted = MCOMP__V1__LIST_TRANSACTIONS__INIT;
    enum mcomp_status status = call_node(grid, WIRE_OP_LIST_TRANSACTIONS, node, &wanted, take_prepared, &answer, timeout_ms, error);
    *total = status == MCOMP_OK ? answer.total : 0;
    return status;
}

/* ---- what usually goes wrong ---- */

static bool take_diagnosis(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_diagnosis *to = query->arg;
    const Mcomp__V1__DiagnoseResult *from = response->diagnose;
    *to = (struct mcomp_diagnosis){.config_hash = from->config_hash,
                                   .time_ns = from->time_ns,
                                   .shared_memory_bytes = from->shared_memory_bytes,
                                   .shared_memory_free_bytes = from->shared_memory_free_bytes,
                                   .files_max = from->files_max};
    text_escape(to->huge_pages, sizeof to->huge_pages, from->huge_pages, strlen(from->huge_pages));
    for (size_t i = 0; i < from->n_peers && i < sizeof to->peers / sizeof *to->peers; i++) {
        struct mcomp_peer_state *peer = &to->peers[to->peer_count++];
        peer->node = from->peers[i]->node;
        peer->round_trip_ns = from->peers[i]->round_trip_ns;
        text_show(peer->problem, sizeof peer->problem, from->peers[i]->problem, strlen(from->peers[i]->problem));
    }
    return true;
}

enum mcomp_status diagnose_with_peers(struct mcomp *grid, uint32_t node, const uint32_t *peers, size_t count, struct mcomp_diagnosis *diagnosis,
                                      uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__Diagnose wanted = MCOMP__V1__DIAGNOSE__INIT;
    wanted.peers = (uint32_t *)peers;
    wanted.n_peers = count;
    return call_node(grid, WIRE_OP_DIAGNOSE, node, &wanted, take_diagnosis, diagnosis, timeout_ms, error);
}

enum mcomp_status mcomp_node_diagnose(struct mcomp *grid, uint32_t node, struct mcomp_diagnosis *diagnosis, uint32_t timeout_ms, struct mcomp_error *error)
{
    return diagnose_with_peers(grid, node, NULL, 0, diagnosis, timeout_ms, error);
}
