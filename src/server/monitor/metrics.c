/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/metrics.h"

#include <errno.h>
#include <inttypes.h>
#include <microhttpd.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "base/clock.h"
#include "base/disk_space.h"
#include "base/log.h"
#include "net/daemon/relay.h"
#include "server/conn/connected_users.h"
#include "server/gateway/call_counts.h"
#include "server/gateway/gateway.h"
#include "server/join/membership.h"
#include "server/monitor/machine_status.h"
#include "server/monitor/process_status.h"
#include "server/monitor/snapshot_status.h"
#include "server/request/lock_service.h"
#include "server/structures/structure_metrics.h"

#define CONNECTIONS_MAX 16u
#define TIMEOUT_S 10u
#define MAIN_LOOP_STUCK_NS UINT64_C(30000000000)
#define STRUCTURES_COUNT_NS UINT64_C(10000000)   /* a request may use so much time to count dictionaries and jobs, */
#define STRUCTURES_PAUSE_NS UINT64_C(1000000000) /* and all of them together no more in a second */
#define FIRST_BOUND_BITS 10u /* bounds of the histograms: 1024 ns, 2048 ns … 17 s */
#define LAST_BOUND_BITS 34u

typedef Mcomp__Snapshot__V1__RoundStatus RoundStatus;

struct metrics {
    const struct config *config;              /* borrowed */
    pthread_rwlock_t serving;                 /* guards the next four */
    struct journal_writer *standby_journal;   /* borrowed; the journal of a process that does not serve, or NULL */
    bool journal_fails;                       /* such a process cannot open its journal */
    const _Atomic uint64_t *replayed_bytes;   /* borrowed, or NULL */
    struct server *server;                    /* borrowed; NULL: the process does not serve the node now */
    pthread_mutex_t lock;                     /* guards the next two, which may take seconds: each request has a thread, so others are answered meanwhile */
    struct snapshot_status_client *snapshots; /* owned; NULL: the node has no snapshot process */
    struct snapshot_status_client *own_snapd; /* owned; with two copies, the snapshot process next to this process, or else NULL */
    struct structure_counter *counter; /* owned */
    struct listener listener;
    struct ev_loop *loop;  /* owned; accepts connections on `thread`, so that /alive answers while the main loop replays a journal */
    pthread_t thread;
    bool has_thread;
    ev_async stop, renew;  /* requests to that thread */
    struct ev_loop *main_loop;     /* borrowed */
    ev_timer heartbeat;            /* on the main loop */
    _Atomic uint64_t heartbeat_ns; /* when it last fired, monotonic; 0 while the main loop is busy on purpose */
    struct relays relays;  /* owned by `thread`: connections with TLS, of which the library knows nothing */
    struct MHD_Daemon *daemon; /* NULL until then, too */
};

/* ---- the text ---- */

struct figure {
    const char *name, *type, *help;
    long double value; /* has room for each uint64_t */
};

static void put_figures(FILE *out, const struct figure *figures, size_t count)
{
    for (size_t i = 0; i < count; i++)
        fprintf(out, "# HELP %s %s\n# TYPE %s %s\n%s %.*Lg\n", figures[i].name, figures[i].help, figures[i].name, figures[i].type, figures[i].name,
                figures[i].value < 1e15L ? 15 : 20, figures[i].value); /* whole numbers with all digits */
}

static void put_node(FILE *out, const struct server *server, const Mcomp__V1__StatusResult *status)
{
    const struct pacing *pacing = server->node.pacing;
    const uint64_t uptime_s = status->uptime_ms / 1000;
    const struct figure figures[] = {
        {"mcomp_segment_bytes", "gauge", "Bytes that the node contributes.", server->node.size},
        {"mcomp_preserved_bytes", "gauge", "Memory for pages that change during a snapshot: in use, or kept for the next.",
         segment_preserved_bytes(server->node.segment)},
        {"mcomp_paced_requests_total", "counter", "Writes that waited so that a snapshot could succeed. A higher preserve_limit avoids that.",
         pacing ? atomic_load(&pacing->requests) : 0},
        {"mcomp_paced_seconds_total", "counter", "Time during which such writes were waiting.", pacing ? atomic_load(&pacing->delay_ns) / 1e9L : 0},
        {"mcomp_uptime_seconds", "gauge", "Time since the server process started.", uptime_s},
        {"mcomp_segment_attaches", "gauge", "Server processes that have attached to the segment since its memory was made.", status->attach_count},
        {"mcomp_restore_state", "gauge", "0: the node serves its bytes; otherwise a restore is in progress or incomplete.", status->restore_state},
        {"mcomp_memory_lost", "gauge", "1: the node lost its memory and refuses requests.", status->lost_ns != 0},
        {"mcomp_connections", "gauge", "Connections open now.", status->connections},
        {"mcomp_connections_accepted_total", "counter", "Connections accepted.", status->connections_accepted},
        {"mcomp_connections_refused_total", "counter", "Connections refused because of a limit.", status->connections_refused},
        {"mcomp_connections_broken_total", "counter", "Connections closed for malformed input or a limit.", status->connections_broken},
        {"mcomp_received_bytes_total", "counter", "Bytes received from sockets.", status->bytes_in},
        {"mcomp_sent_bytes_total", "counter", "Bytes sent to sockets.", status->bytes_out},
        {"mcomp_buffered_in_bytes", "gauge", "Bytes of requests that are not complete.", status->buffered_in},
        {"mcomp_buffered_out_bytes", "gauge", "Bytes of responses that clients have not read.", status->buffered_out},
        {"mcomp_buffered_tls_bytes", "gauge", "Memory used by buffers of TLS.", buffers_get(&server->buffers.tls)},
        {"mcomp_jobs_total", "counter", "Requests handed to worker threads.", status->jobs_handed_to_workers},
        {"mcomp_jobs_waiting", "gauge", "Requests that wait for a worker thread, a lock or a migration.", status->jobs_waiting},
        {"mcomp_sessions", "gauge", "Sessions of clients, for transactions.", status->sessions},
        {"mcomp_sessions_max", "gauge", "Sessions that the node has room for.", status->sessions_max},
        {"mcomp_transactions_prepared", "gauge", "Transactions that the node has voted for and whose outcome is open.", status->prepared},
        {"mcomp_transactions_in_doubt", "gauge", "Of these, those whose outcome the node is asking others for.", status->in_doubt},
        {"mcomp_transactions_resolved_total", "counter", "Transactions that the nodes completed without their client.", status->transactions_resolved},
        {"mcomp_locks_held", "gauge", "Holders of locks.", status->locks_held},
        {"mcomp_locks_waiting", "gauge", "Requests that wait for a lock to be released.", status->locks_waited_for},
        {"mcomp_locks_freed_total", "counter", "Locks freed because their holders were gone.", lock_service_get_counts(server->node.locks).freed},
        {"mcomp_oplog_dropped_total", "counter", "Operations missing from the operation log, which could not keep up.", status->oplog_dropped},
    };
    fprintf(out, "# HELP mcomp_info What this node is.\n# TYPE mcomp_info gauge\nmcomp_info{grid=\"%s\",node=\"%" PRIu32 "\",version=\"%s\"} 1\n",
            server->config.grid, server->node.number, MCOMP_VERSION); /* a name has no character that would need escaping */
    fprintf(out, "# HELP mcomp_segment_id The segment_id of the node's memory, as a label: a new one means new memory.\n# TYPE mcomp_segment_id gauge\n"
            "mcomp_segment_id{id=\"%016" PRIx64 "\"} 1\n", status->segment_id);
    put_figures(out, figures, sizeof figures / sizeof *figures);
    const struct {
        const char *outcome;
        uint64_t count;
    } outcomes[] = {{"committed", status->transactions_committed},        {"busy", status->transactions_aborted_busy},
                    {"compare_failed", status->transactions_aborted_compare}, {"frozen", status->transactions_aborted_frozen},
                    {"aborted", status->transactions_aborted_other}};
    fputs("# HELP mcomp_transactions_total Transactions by their outcome at this node.\n# TYPE mcomp_transactions_total counter\n", out);
    for (size_t i = 0; i < sizeof outcomes / sizeof *outcomes; i++)
        fprintf(out, "mcomp_transactions_total{outcome=\"%s\"} %" PRIu64 "\n", outcomes[i].outcome, outcomes[i].count);
}

/** Bounds are powers of two, which are ends of the fine buckets, too. */
static void put_latency(FILE *out, const char *operation, const struct stat_operation *stats)
{
    uint64_t seen = 0;
    uint32_t bucket = 0;
    for (uint32_t bits = FIRST_BOUND_BITS; bits <= LAST_BOUND_BITS; bits++) {
        for (; bucket < STAT_BUCKETS && stats_bucket_end(bucket) <= UINT64_C(1) << bits; bucket++)
            seen += stat_get(&stats->latency[bucket]);
        fprintf(out, "mcomp_operation_duration_seconds_bucket{operation=\"%s\",le=\"%.9g\"} %" PRIu64 "\n", operation,
                (double)(UINT64_C(1) << bits) / 1e9, seen);
    }
    for (; bucket < STAT_BUCKETS; bucket++)
        seen += stat_get(&stats->latency[bucket]);
    fprintf(out, "mcomp_operation_duration_seconds_bucket{operation=\"%s\",le=\"+Inf\"} %" PRIu64 "\n", operation, seen);
    fprintf(out, "mcomp_operation_duration_seconds_sum{operation=\"%s\"} %.9f\n", operation, (double)stat_get(&stats->latency_sum_ns) / 1e9);
    fprintf(out, "mcomp_operation_duration_seconds_count{operation=\"%s\"} %" PRIu64 "\n", operation, seen);
}

static void put_operations(FILE *out, const struct stats *all)
{
    static const struct {
        const char *name, *help;
        size_t offset;
    } counters[] = {
        {"mcomp_operations_total", "Requests answered.", offsetof(struct stat_operation, count)},
        {"mcomp_operation_errors_total", "Requests answered with a status other than OK.", offsetof(struct stat_operation, errors)},
        {"mcomp_operation_bytes_total", "Bytes moved by requests.", offsetof(struct stat_operation, bytes)},
    };
    for (size_t i = 0; i < sizeof counters / sizeof *counters; i++) {
        fprintf(out, "# HELP %s %s\n# TYPE %s counter\n", counters[i].name, counters[i].help, counters[i].name);
        for (int op = 0; op < WIRE_OP_COUNT; op++) {
            const stat_counter *counter = (const void *)((const char *)&all->operation[op] + counters[i].offset);
            if (stat_get(&all->operation[op].count))
                fprintf(out, "%s{operation=\"%s\"} %" PRIu64 "\n", counters[i].name, server_operations[op].name, stat_get(counter));
        }
    }
    fputs("# HELP mcomp_operation_duration_seconds Time from request to response, with waits for disk and backup, but not for jobs, locks or events.\n"
          "# TYPE mcomp_operation_duration_seconds histogram\n",
          out);
    for (int op = 0; op < WIRE_OP_COUNT; op++)
        if (stat_get(&all->operation[op].count) && op != WIRE_OP_WATCH) /* a Watch waits on purpose */
            put_latency(out, server_operations[op].name, &all->operation[op]);
}

/** Names have no character that would need escaping. */
static void put_by_user(FILE *out, const struct user_totals *sums, size_t count, const char *name, const char *help, enum traffic_kind read,
                        enum traffic_kind written)
{
    fprintf(out, "# HELP %s %s\n# TYPE %s counter\n", name, help, name);
    for (size_t i = 0; i < count; i++) {
        fprintf(out, "%s{user=\"%s\",direction=\"read\"} %" PRIu64 "\n", name, sums[i].name, sums[i].count[read]);
        fprintf(out, "%s{user=\"%s\",direction=\"write\"} %" PRIu64 "\n", name, sums[i].name, sums[i].count[written]);
    }
}

/** Nothing, if no user was ever connected: without a section security. */
static void put_users(FILE *out)
{
    struct user_totals sums[USERS_COUNTED_MAX + 2];
    size_t count = connected_users_get_totals(sums);
    if (count == 0)
        return;
    fputs("# HELP mcomp_user_connections Connections open now, by user.\n# TYPE mcomp_user_connections gauge\n", out);
    for (size_t i = 0; i < count; i++)
        fprintf(out, "mcomp_user_connections{user=\"%s\"} %" PRIu32 "\n", sums[i].name, sums[i].connections);
    put_by_user(out, sums, count, "mcomp_user_operations_total", "Reads and writes answered, by user.", TRAFFIC_READS, TRAFFIC_WRITES);
    put_by_user(out, sums, count, "mcomp_user_bytes_total", "Bytes read and written, by user.", TRAFFIC_READ_BYTES, TRAFFIC_WRITTEN_BYTES);
}

static double seconds(uint64_t ns)
{
    return (double)ns / 1e9;
}

/** How safe the node is, and whether its threads get the processor. */
static void put_state(FILE *out, const Mcomp__V1__StatusResult *status)
{
    const struct figure figures[] = {
        {"mcomp_delay_seconds", "gauge", "The longest time, in the last ten seconds, for which a thread of the server that had something to do did not get the "
         "processor.", seconds(status->delay_ns)},
        {"mcomp_exposed", "gauge", "1: there is no TLS, and other machines can connect.", status->exposed},
    };
    put_figures(out, figures, sizeof figures / sizeof *figures);
}

/** Writes the metrics that a process has in any role. */
static void put_process(FILE *out)
{
    const struct member *self = membership_self();
    Mcomp__V1__StatusResult status = MCOMP__V1__STATUS_RESULT__INIT;
    process_status_fill(&status);
    fprintf(out, "# HELP mcomp_process_info What this process is, whether or not it serves its node.\n# TYPE mcomp_process_info gauge\n"
            "mcomp_process_info{grid=\"%s\",node=\"%" PRIu32 "\",process=\"%s\",version=\"%s\"} 1\n", self->config->grid, self->node,
            self->second ? "second" : "home", MCOMP_VERSION);
    const struct figure unsafe = {"mcomp_state_unsafe", "gauge", "1: the state folder cannot be written, so after a reboot the node may serve zeros.",
                                  status.state_unsafe};
    put_figures(out, &unsafe, 1);
    machine_status_fill(&status);
    const struct figure probes[] = {
        {"mcomp_disk_full", "gauge", "1: the disk of the state, the journal or the snapshots is full.",
         disk_space_is_exhausted(status.disk_bytes, status.disk_free_bytes)},
        {"mcomp_disk_failed", "gauge", "1: test writes to a disk fail or hang.", status.disk_problem[0] != 0},
        {"mcomp_peers_unreachable", "gauge", "Servers on other machines that this process cannot exchange messages with.",
         status.n_unreachable_peers + status.n_stalled_peers + status.n_untrusted_peers},
        {"mcomp_peers_unresolved", "gauge", "Servers whose host names this process cannot resolve.", status.n_unresolved_peers},
    };
    put_figures(out, probes, self->config->copies > 1 ? 4 : 2);
    const struct figure certificates[] = {
        {"mcomp_certificate_remaining_seconds", "gauge", "Time until the node's certificate expires; negative once it has.",
         (double)status.certificate_end_s - seconds(clock_utc_ns())},
        {"mcomp_ca_remaining_seconds", "gauge", "Time until this process's copy of the CA certificate expires; negative once it has.",
         (double)status.ca_end_s - seconds(clock_utc_ns())},
    };
    if (status.secure)
        put_figures(out, certificates, status.ca_end_s ? 2 : 1);
    const struct figure council[] = {
        {"mcomp_council_members", "gauge", "Members of a complete council.", status.council_members},
        {"mcomp_council_member", "gauge", "1: this process is one of them.", !self->second && self->node < status.council_members},
        {"mcomp_council_has_leader", "gauge", "1: this process is in contact with the council's leader, which needs a majority.", !status.council_problem[0]},
        {"mcomp_old_disk", "gauge", "1: this process has started with an old disk, so acknowledged writes may be missing.", status.old_disk_marker[0] != 0},
    };
    if (status.council_members)
        put_figures(out, council, sizeof council / sizeof *council);
}

static void put_growth(FILE *out, const struct config *config, const Mcomp__V1__StatusResult *status)
{
    const Mcomp__V1__MigrationStatus none = MCOMP__V1__MIGRATION_STATUS__INIT, *migration = status->migration ? status->migration : &none;
    char join_text[JOIN_TEXT_BYTES];
    bool is_migrating = migration->region[0];
    const struct figure figures[] = {
        {"mcomp_nodes", "gauge", "Nodes of the grid, including the added nodes that have joined.", config_node_count(config)},
        {"mcomp_join_blocked", "gauge", "1: an added node tries to join, and cannot.", membership_copy_wait_reason(join_text)[0] != 0},
        {"mcomp_reclaimed_bytes_total", "counter", "Memory that dictionaries and queues on the node have returned to the grid.", migration->reclaimed_bytes},
        {"mcomp_migrations_total", "counter", "Migrations and splits that the node has completed as their source.", migration->completed},
        {"mcomp_migration_failures_total", "counter", "Migrations that it started and aborted.", migration->failed},
        {"mcomp_migration_bytes", "gauge", "Size of the running migration; 0 if there is none.", is_migrating ? migration->total_bytes : 0},
        {"mcomp_migration_copied_bytes", "gauge", "The part of it that has been copied.", is_migrating ? migration->copied_bytes : 0},
        {"mcomp_sealed_seconds_max", "gauge", "The longest time for which a migration blocked the writers of a part.", seconds(migration->sealed_ns_max)},
    };
    put_figures(out, figures, sizeof figures / sizeof *figures);
}

/** The newest file; a process of a version that does not tell of it tells of the last that it has written itself. */
static void put_last_snapshot(FILE *out, const RoundStatus *status, const RoundStatus *newest)
{
    const Mcomp__Snapshot__V1__Header *last = newest && newest->newest ? newest->newest : status ? status->last : NULL;
    if (!last)
        return;
    const struct figure figures[] = {
        {"mcomp_snapshot_last_timestamp_seconds", "gauge", "Time of the newest complete snapshot in the node's folder.", seconds(last->cut_utc_ns)},
        {"mcomp_snapshot_last_bytes", "gauge", "Size of its file; for a differential, the estimated size of a full one.",
         (last == status->last ? status->last_bytes : newest->newest_bytes)},
        {"mcomp_snapshot_last_duration_seconds", "gauge", "How long it took.", seconds(last->duration_ns)},
        {"mcomp_snapshot_last_pause_seconds", "gauge", "The longest time for which it paused the writers of a node.", seconds(last->longest_pause_ns)},
    };
    put_figures(out, figures, sizeof figures / sizeof *figures);
}

static void put_snapshots(FILE *out, const struct metrics *metrics, bool is_serving)
{
    const struct config *config = metrics->config;
    const RoundStatus *status, *newest, *ignored;
    (void)snapshot_status_query(metrics->snapshots, &status, &newest);
    bool is_up = is_serving || !metrics->own_snapd ? status != NULL : snapshot_status_query(metrics->own_snapd, &ignored, &ignored);
    const struct figure always[] = {
        {"mcomp_snapshot_process_up", "gauge", "1: the snapshot process next to this server answers.", is_up},
        {"mcomp_snapshot_interval_seconds", "gauge", "Time from one snapshot to the next; 0: only on request.", seconds(config->snapshot.interval_ns)},
    };
    put_figures(out, always, sizeof always / sizeof *always);
    if (!status)
        return;
    put_last_snapshot(out, status, newest);
    const struct figure figures[] = {
        {"mcomp_snapshot_leads", "gauge", "1: this node takes the grid's snapshots.", status->leader == status->node},
        {"mcomp_snapshot_rounds_total", "counter", "Snapshots that this node has taken since its snapshot process started.", status->rounds_done},
        {"mcomp_snapshot_failures_total", "counter", "Snapshots that it began and that failed.", status->rounds_failed},
        {"mcomp_snapshot_without_copy", "gauge", "Its snapshots that are on too few nodes.", status->files_without_copy},
        {"mcomp_snapshot_free_bytes", "gauge", "Free space on the disk of the node's folder for snapshots.", status->directory_free_bytes},
        {"mcomp_snapshot_full_overdue", "gauge", "1: a full file is due, but only differentials succeed.", status->full_overdue},
        {"mcomp_snapshot_stamps_failed", "gauge", "1: memory has changed without a write, so differentials are off.", status->stamps_failed},
        {"mcomp_snapshot_verified_timestamp_seconds", "gauge", "When the node last found all data of its newest snapshot intact; 0: not yet.",
         seconds(status->verified ? status->verified->utc_ns : 0)},
    };
    put_figures(out, figures, sizeof figures / sizeof *figures);
    if (newest)
        put_figures(out, &(struct figure){"mcomp_snapshot_damaged_files", "gauge", "Snapshots of the node that are damaged.", newest->damaged_files}, 1);
}

#define JOURNAL_FAILED_HELP "1: the process cannot write its journal. Unless another process serves the node, that refuses changes."

static void put_journal(FILE *out, const struct config *config, struct journal_writer *writer)
{
    struct journal_writer_status status;
    journal_writer_get_status(writer, &status);
    const struct figure figures[] = {
        {"mcomp_journal_whole", "gauge", "1: the journal has every acknowledged byte; 0: it is getting its first copy of the data.",
         status.state != JOURNAL_STATE_FIRST},
        {"mcomp_journal_failed", "gauge", JOURNAL_FAILED_HELP, status.state == JOURNAL_STATE_FAILS},
        {"mcomp_journal_late", "gauge", "1: with journal = \"1s\", the disk lacks changes that are older than a second, so clients wait.",
         status.late},
        {"mcomp_journal_bytes", "gauge", "Size of the journal's file.", status.bytes},
        {"mcomp_journal_used_bytes", "gauge", "Bytes of it that the node reads if it loses its memory.", status.used},
        {"mcomp_journal_syncs_total", "counter", "Times that the disk has confirmed changes.", status.syncs},
        {"mcomp_journal_sync_seconds_total", "counter", "Time that this took.", seconds(status.sync_ns)},
        {"mcomp_journal_slow_syncs_total", "counter", "Syncs that took longer than 0.1 s.", status.slow_syncs},
        {"mcomp_journal_unmarked_seconds", "gauge", "Time since the last mark that all journals have in common.",
         config_node_count(config) > 1 ? seconds(status.unmarked_ns) : 0},
    };
    put_figures(out, figures, sizeof figures / sizeof *figures);
}

/** What the node does; all: zeroed. */
static void put_server(FILE *out, struct server *server, struct structure_counter *counter, struct stats *all)
{
    Mcomp__V1__OperationCount ignored = MCOMP__V1__OPERATION_COUNT__INIT;
    Mcomp__V1__StatusResult status = MCOMP__V1__STATUS_RESULT__INIT;
    status.read = status.write = status.fetch_add = status.compare_and_swap = status.multi = status.other = status.transaction = &ignored;
    server_fill_status(server, &status);
    server_collect_stats(server, all);
    put_node(out, server, &status);
    put_operations(out, all);
    put_users(out);
    put_state(out, &status);
    put_growth(out, &server->config, &status);
    if (!status.restore_state && !status.lost_ns)
        structure_metrics_put(out, &server->node, counter);
    const struct figure copies[] = {
        {"mcomp_copies", "gauge", "Copies that have every acknowledged byte of the node.", status.copies},
        {"mcomp_copy_filled_bytes", "gauge", "Bytes that are equal in the second copy while it is being filled.", status.copy_filled},
        {"mcomp_copies_differ", "gauge", "1 if a comparison has found the node's copies to differ, and no operator has chosen one since.",
         status.comparison && status.comparison->differing_bytes > 0},
        {"mcomp_read_lease", "gauge", "1 if the node's backup grants read leases.", status.read_lease},
        {"mcomp_leased_reads_total", "counter", "Read requests answered under a lease, without a round trip to the backup.", status.leased_reads},
    };
    if (server->config.copies > 1)
        put_figures(out, copies, sizeof copies / sizeof *copies);
    const struct figure disks = {"mcomp_disks", "gauge", "Journals that have every acknowledged byte of the node.", status.disks};
    if (server->config.copies > 1 && server->journal.writer)
        put_figures(out, &disks, 1);
    if (server->journal.writer)
        put_journal(out, &server->config, server->journal.writer);
}

/** Writes the metrics of a process that does not serve its node. */
static void put_standby(FILE *out, const struct metrics *metrics)
{
    const struct figure failed = {"mcomp_journal_failed", "gauge", JOURNAL_FAILED_HELP, metrics->journal_fails};
    if (metrics->standby_journal)
        put_journal(out, metrics->config, metrics->standby_journal);
    else if (metrics->journal_fails)
        put_figures(out, &failed, 1);
    if (!metrics->replayed_bytes)
        return;
    const struct figure replayed = {"mcomp_journal_replayed_bytes", "gauge", "Bytes that the process has read from its journal to rebuild its memory.",
                                    atomic_load(metrics->replayed_bytes)};
    put_figures(out, &replayed, 1);
}

static void put_call_count(void *out, const char *method, enum mcomp_status status, uint64_t count)
{
    fprintf(out, "mcomp_grpc_calls_total{method=\"%s\",status=\"%s\"} %" PRIu64 "\n", method, status_name(status), count);
}

static void put_gateway(FILE *out)
{
    const struct http2_stats *stats = gateway_stats();
    const struct figure figures[] = {
        {"mcomp_grpc_connections", "gauge", "gRPC connections open now.", stat_get(&stats->connections)},
        {"mcomp_grpc_connections_refused_total", "counter", "gRPC connections refused.", stat_get(&stats->refused)},
        {"mcomp_grpc_buffered_bytes", "gauge", "Memory that gRPC calls and connections hold now.", stat_get(&stats->buffer_bytes)},
    };
    put_figures(out, figures, sizeof figures / sizeof *figures);
    fputs("# HELP mcomp_grpc_calls_total gRPC calls finished, by method and status.\n# TYPE mcomp_grpc_calls_total counter\n", out);
    call_counts_visit(put_call_count, out);
}

/** The whole answer, to be freed with free(). NULL: no memory. */
static char *make_text(struct metrics *metrics, size_t *bytes)
{
    struct stats *all = aligned_alloc(_Alignof(struct stats), sizeof *all);
    char *text = NULL;
    FILE *out = all ? open_memstream(&text, bytes) : NULL;
    if (out) {
        memset(all, 0, sizeof *all);
        pthread_rwlock_rdlock(&metrics->serving);
        const struct figure serves = {"mcomp_serves", "gauge", "1: this process serves the node; 0: it has its second copy, or waits.",
                                      metrics->server != NULL};
        if (metrics->config->copies > 1)
            put_figures(out, &serves, 1);
        if (metrics->server)
            put_server(out, metrics->server, metrics->counter, all);
        else
            put_standby(out, metrics);
        pthread_rwlock_unlock(&metrics->serving);
        put_process(out);
        if (gateway_is_enabled())
            put_gateway(out);
        pthread_mutex_lock(&metrics->lock);
        if (metrics->snapshots)
            put_snapshots(out, metrics, serves.value != 0);
        pthread_mutex_unlock(&metrics->lock);
        if (fclose(out) != 0) {
            free(text);
            text = NULL;
        }
    }
    free(all);
    return text;
}

/* ---- HTTP ---- */

#define METHODS "GET, HEAD"

/** Text to be freed behind the answer, or a literal. */
static enum MHD_Result answer(struct MHD_Connection *connection, unsigned code, const char *type, const char *text, size_t bytes,
                              enum MHD_ResponseMemoryMode mode)
{
    struct MHD_Response *response = MHD_create_response_from_buffer(bytes, (void *)(uintptr_t)text, mode);
    if (!response) {
        if (mode == MHD_RESPMEM_MUST_FREE)
            free((void *)(uintptr_t)text);
        return MHD_NO;
    }
    (void)MHD_add_response_header(response, MHD_HTTP_HEADER_CONTENT_TYPE, type);
    if (code == MHD_HTTP_METHOD_NOT_ALLOWED || code == MHD_HTTP_NO_CONTENT)
        (void)MHD_add_response_header(response, MHD_HTTP_HEADER_ALLOW, METHODS ", OPTIONS");
    enum MHD_Result result = MHD_queue_response(connection, code, response);
    MHD_destroy_response(response);
    return result;
}

static enum MHD_Result tell(struct MHD_Connection *connection, unsigned code, const char *literal)
{
    return answer(connection, code, "text/plain; charset=utf-8", literal, strlen(literal), MHD_RESPMEM_PERSISTENT);
}

static bool is_stuck(struct metrics *metrics, char text[SERVER_STUCK_BYTES])
{
    uint64_t heartbeat_ns = atomic_load(&metrics->heartbeat_ns), silent_ns = clock_mono_ns() - heartbeat_ns;
    if (heartbeat_ns && silent_ns > MAIN_LOOP_STUCK_NS) {
        snprintf(text, SERVER_STUCK_BYTES, "the main thread has not responded for %" PRIu64 " s", silent_ns / 1000000000u);
        return true;
    }
    pthread_rwlock_rdlock(&metrics->serving);
    bool stuck = metrics->server && server_is_stuck(metrics->server, text);
    pthread_rwlock_unlock(&metrics->serving);
    return stuck;
}

static enum MHD_Result tell_alive(struct MHD_Connection *connection, struct metrics *metrics)
{
    char text[SERVER_STUCK_BYTES + 1];
    if (!is_stuck(metrics, text))
        return tell(connection, MHD_HTTP_OK, "alive\n");
    return answer(connection, MHD_HTTP_SERVICE_UNAVAILABLE, "text/plain; charset=utf-8", text, strlen(text), MHD_RESPMEM_MUST_COPY);
}

static enum MHD_Result handle(void *arg, struct MHD_Connection *connection, const char *url, const char *method, const char *version UNUSED,
                              const char *upload UNUSED, size_t *upload_bytes, void **state UNUSED)
{
    struct metrics *metrics = arg;
    *upload_bytes = 0;
    bool all = strcmp(url, "*") == 0 && strcmp(method, MHD_HTTP_METHOD_OPTIONS) == 0, alive = strcmp(url, "/alive") == 0;
    if (strcmp(url, "/metrics") != 0 && !alive && !all)
        return tell(connection, MHD_HTTP_NOT_FOUND, "metrics are at /metrics; /alive says whether the server responds\n");
    if (strcmp(method, MHD_HTTP_METHOD_OPTIONS) == 0)
        return tell(connection, MHD_HTTP_NO_CONTENT, "");
    if (strcmp(method, MHD_HTTP_METHOD_GET) != 0 && strcmp(method, MHD_HTTP_METHOD_HEAD) != 0)
        return tell(connection, MHD_HTTP_METHOD_NOT_ALLOWED, "this can only be read: " METHODS "\n");
    if (alive)
        return tell_alive(connection, metrics);
    size_t bytes = 0;
    char *text = make_text(metrics, &bytes);
    if (!text)
        return tell(connection, MHD_HTTP_SERVICE_UNAVAILABLE, "the server is out of memory for an answer\n");
    return answer(connection, MHD_HTTP_OK, "text/plain; version=0.0.4; charset=utf-8", text, bytes, MHD_RESPMEM_MUST_FREE);
}

/* ---- connections: ours to accept, since the library listens at one address only ---- */

static bool may_monitor(struct channel *channel)
{
    struct err err;
    return channel_recheck_peer(channel, &err) == MCOMP_OK && rights_admit_monitor(NULL, channel_peer(channel), &err);
}

static const struct listener_refusal *take_connection(void *arg, struct channel *channel)
{
    struct metrics *metrics = arg;
    struct sockaddr_storage peer = {0};
    socklen_t bytes = sizeof peer;
    int fd = channel->fd;
    struct err err;
    (void)getpeername(fd, (struct sockaddr *)&peer, &bytes);
    if (channel->tls && !may_monitor(channel)) { /* any more */
        channel_close(channel);
        return NULL;
    }
    if (channel->tls && relay_open(&metrics->relays, channel, metrics->loop, &fd, &err) != MCOMP_OK)
        return &listener_no_memory;
    (void)MHD_add_connection(metrics->daemon, fd, (struct sockaddr *)&peer, bytes); /* the socket is the library's, also when it refuses */
    return NULL;
}

static void send_text(struct channel *channel, const char *status, const char *body, bool with_body)
{
    char text[ERR_TEXT_BYTES + 256];
    int bytes = snprintf(text, sizeof text,
                         "HTTP/1.1 %s\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: %zu\r\nConnection: close\r\n\r\n%s%s", status,
                         strlen(body) + 1, with_body ? body : "", with_body ? "\n" : "");
    const struct iovec all = {text, (size_t)bytes};
    (void)channel_send(channel, &all, 1);
}

static void refuse_connection(void *arg UNUSED, struct channel *channel, enum mcomp_status code, const char *why)
{
    send_text(channel, code == MCOMP_UNAUTHENTICATED ? "403 Forbidden" : "503 Service Unavailable", why, true);
}

/** Whoever restarts servers that hang, as the kubelet does, has no certificate: /alive takes none. The library, whose threads are few, has no part in it. */
static bool answer_stranger(void *arg, struct channel *channel)
{
    static const char get[] = "GET /alive ", head[] = "HEAD /alive ";
    struct metrics *metrics = arg;
    char request[sizeof head] = "", why[SERVER_STUCK_BYTES];
    if (recv(channel->fd, request, sizeof request - 1, MSG_PEEK | MSG_DONTWAIT) <= 0)
        return false;
    bool wants_body = strncmp(request, get, sizeof get - 1) == 0;
    if (!wants_body && strcmp(request, head) != 0)
        return false;
    if (is_stuck(metrics, why))
        send_text(channel, "503 Service Unavailable", why, wants_body);
    else
        send_text(channel, "200 OK", "alive", wants_body);
    return true;
}

void metrics_renew_rights(struct metrics *metrics)
{
    if (metrics && metrics->has_thread)
        ev_async_send(metrics->loop, &metrics->renew);
}

/* ---- the accepting thread ---- */

static void renew_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct metrics *metrics = watcher->data;
    relays_close(&metrics->relays, may_monitor);
}

static void stop_cb(struct ev_loop *loop, ev_async *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

static void heartbeat_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct metrics *metrics = watcher->data;
    atomic_store(&metrics->heartbeat_ns, clock_mono_ns());
}

void metrics_expect_long_work(struct metrics *metrics)
{
    if (metrics)
        atomic_store(&metrics->heartbeat_ns, 0);
}

static void *accept_main(void *arg)
{
    struct metrics *metrics = arg;
    (void)pthread_setname_np(pthread_self(), "metrics");
    ev_run(metrics->loop, 0);
    return NULL;
}

static enum mcomp_status start_thread(struct metrics *metrics, struct ev_loop *main_loop, struct err *err)
{
    ev_async_init(&metrics->stop, stop_cb);
    ev_async_init(&metrics->renew, renew_cb);
    ev_timer_init(&metrics->heartbeat, heartbeat_cb, 1., 1.);
    metrics->renew.data = metrics->heartbeat.data = metrics;
    ev_async_start(metrics->loop, &metrics->stop);
    ev_async_start(metrics->loop, &metrics->renew);
    int rc = pthread_create(&metrics->thread, NULL, accept_main, metrics);
    if (rc != 0)
        return err_thread(err, rc, "start the thread for metrics");
    metrics->has_thread = true;
    metrics->main_loop = main_loop;
    ev_timer_start(main_loop, &metrics->heartbeat);
    return MCOMP_OK;
}

/* ---- life ---- */

enum mcomp_status metrics_bind(struct metrics **out, const struct config_endpoint *listen_at, uint32_t port, struct err *err)
{
    struct config_endpoint at = *listen_at;
    *out = NULL;
    if (port == 0)
        return MCOMP_OK;
    at.port = (uint16_t)port;
    snprintf(at.text, sizeof at.text, strchr(at.host, ':') ? "[%s]:%u" : "%s:%u", at.host, at.port);
    struct metrics *metrics = malloc(sizeof *metrics);
    if (!metrics)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for metrics");
    *metrics = (struct metrics){.lock = PTHREAD_MUTEX_INITIALIZER, .serving = PTHREAD_RWLOCK_INITIALIZER};
    enum mcomp_status code = listener_bind(&metrics->listener, &at, err);
    if (code == MCOMP_OK) {
        *out = metrics;
        return code;
    }
    free(metrics);
    if (code == MCOMP_ALREADY_EXISTS)
        return err_sys(err, EADDRINUSE, "cannot serve metrics on port %" PRIu32 "; choose another with --metrics-port=PORT", port);
    return err_wrap(err, code, "metrics");
}

void metrics_set_server(struct metrics *metrics, struct server *server)
{
    if (!metrics)
        return;
    pthread_rwlock_wrlock(&metrics->serving);
    metrics->server = server;
    pthread_rwlock_unlock(&metrics->serving);
}

void metrics_set_standby_journal(struct metrics *metrics, struct journal_writer *journal, bool fails)
{
    if (!metrics)
        return;
    pthread_rwlock_wrlock(&metrics->serving);
    metrics->standby_journal = journal;
    metrics->journal_fails = fails;
    pthread_rwlock_unlock(&metrics->serving);
}

void metrics_set_replayed_bytes(struct metrics *metrics, const _Atomic uint64_t *bytes)
{
    if (metrics)
        metrics->replayed_bytes = bytes;
}

enum mcomp_status metrics_start(struct metrics *metrics, const struct config *config, uint32_t node, struct ev_loop *main_loop, struct err *err)
{
    if (!metrics || metrics->has_thread)
        return MCOMP_OK;
    const struct listener_calls calls = {.serve = take_connection, .admit = rights_admit_monitor, .answer = answer_stranger, .refuse = refuse_connection,
                                         .arg = metrics};
    metrics->config = config;
    metrics->loop = ev_loop_new(EVFLAG_AUTO);
    if (!metrics->loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create the event loop for metrics");
    enum mcomp_status code = snapshot_status_open(&metrics->snapshots, config, node, LOOKUP_SNAPSHOT_PROCESSES, err);
    if (code == MCOMP_OK && config->copies > 1)
        code = snapshot_status_open(&metrics->own_snapd, config, node,
                                    membership_self()->second ? LOOKUP_SECOND_SNAPSHOT_PROCESSES : LOOKUP_HOME_SNAPSHOT_PROCESSES, err);
    if (code != MCOMP_OK)
        return code;
    metrics->counter = structure_counter_open(STRUCTURES_COUNT_NS, STRUCTURES_PAUSE_NS);
    if (!metrics->counter)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for metrics");
    errno = 0;
    const unsigned flags = MHD_USE_POLL_INTERNAL_THREAD | MHD_USE_THREAD_PER_CONNECTION | MHD_USE_NO_LISTEN_SOCKET | MHD_USE_ITC;
    metrics->daemon = MHD_start_daemon(flags, 0, NULL, NULL, handle, metrics, MHD_OPTION_CONNECTION_LIMIT, CONNECTIONS_MAX, MHD_OPTION_CONNECTION_TIMEOUT,
                                       TIMEOUT_S, MHD_OPTION_END);
    if (!metrics->daemon)
        return err_sys(err, errno ? errno : ENOMEM, "cannot start the thread for metrics");
    code = listener_start(&metrics->listener, &calls, metrics->loop, err);
    if (code == MCOMP_OK)
        code = start_thread(metrics, main_loop, err);
    if (code == MCOMP_OK)
        log_line(LOG_INFO, "metrics", "ready", "", "%s://%s/metrics", tls_context_get_default() ? "https" : "http", metrics->listener.text);
    return code;
}

void metrics_stop(struct metrics *metrics)
{
    if (!metrics)
        return;
    if (metrics->has_thread) {
        ev_timer_stop(metrics->main_loop, &metrics->heartbeat);
        ev_async_send(metrics->loop, &metrics->stop);
        pthread_join(metrics->thread, NULL);
    }
    listener_close(&metrics->listener);
    if (metrics->daemon)
        MHD_stop_daemon(metrics->daemon);
    relays_close(&metrics->relays, NULL);
    snapshot_status_close(metrics->snapshots);
    snapshot_status_close(metrics->own_snapd);
    structure_counter_close(metrics->counter);
    if (metrics->loop)
        ev_loop_destroy(metrics->loop);
    free(metrics);
}
