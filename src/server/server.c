/* SPDX-License-Identifier: Apache-2.0 */
#include "server/server.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/cpus.h"
#include "base/log.h"
#include "base/test_defects.h"
#include "base/text.h"
#include "base/unix_socket.h"
#include "base/varint.h"
#include "config/io_threads.h"
#include "core/structures/dict.h"
#include "net/daemon/deadline.h"
#include "net/tls/context.h"
#include "server/conn/conn.h"
#include "server/conn/io_thread.h"
#include "server/council/member.h"
#include "server/gateway/gateway.h"
#include "server/join/membership.h"
#include "server/journal/downgrade.h"
#include "server/journal/replicated.h"
#include "server/migration/shared.h"
#include "server/migration/thread.h"
#include "server/monitor/disks_status.h"
#include "server/monitor/machine_status.h"
#include "server/monitor/process_status.h"
#include "server/names/directory/cache.h"
#include "server/names/directory/extent.h"
#include "server/names/name_fetcher.h"
#include "server/names/region_service.h"
#include "server/recovery/first_start.h"
#include "server/recovery/load_snapshot.h"
#include "server/recovery/lost_memory.h"
#include "server/recovery/name_saver.h"
#include "server/recovery/other_process.h"
#include "server/recovery/partial_restore.h"
#include "server/replication/comparer.h"
#include "server/replication/primary.h"
#include "server/request/lock_service.h"
#include "server/request/structure_map.h"
#include "server/restore_jobs/restore_service.h"
#include "server/snapshot_agent.h"
#include "server/structures/job_queue.h"
#include "server/structures/structure_count.h"
#include "server/structures/structure_table.h"
#include "server/txn/txn_cleanup.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"
#include "storage/segment/txn/transaction.h"
#include "storage/snapshot/file.h"

#define MOVING_MAX 32u /* connections above max_connections, of clients that move from TCP to the Unix socket */
#define STUCK_NS UINT64_C(30000000000) /* far above what a busy machine costs a thread */
#define DRAIN_STALL_S 6u /* above the time that clients get to read their last replies */
#define ID_TAG 0x08 /* of Request.id, with which every encoder begins */
#define WAITING_SHARE 2u /* of max_buffers, one part in so many is for requests that wait */
#define PRESERVE_KEEP_S 120u /* for the next snapshot, if it comes that soon. Two of the usual intervals: one of them may fail */

static uint32_t auto_io_threads = 1; /* the same in all roles of the process, so that its memory keeps its layout */

void server_choose_io_threads(const struct config *config, const struct config_endpoint *own)
{
    if (config->server.io_threads != IO_THREADS_AUTO)
        return;
    uint32_t cpus = cpus_count_usable(), servers = io_threads_count_servers(config, own);
    auto_io_threads = io_threads_divide(cpus, servers);
    log_line(LOG_INFO, "main", "threads", "", "io_threads is %" PRIu32 " (usable CPUs: %" PRIu32 ", servers on this machine: %" PRIu32 ")", auto_io_threads,
             cpus, servers);
}

static uint32_t io_thread_count(const struct config *config)
{
    return config->server.io_threads == IO_THREADS_AUTO ? auto_io_threads : config->server.io_threads;
}

/** Threads that write to the segment: I/O threads first, then workers. */
static uint32_t writer_count(const struct config *config)
{
    return io_thread_count(config) + config->server.workers;
}

static uint64_t max_message(const struct config *config)
{
    return config->server.max_message < config->segment_size ? config->server.max_message : config->segment_size;
}

struct segment_options server_segment_options(const struct config *config, uint32_t node, enum council_side side)
{
    bool copies = config->copies > 1;
    return (struct segment_options){.grid = config->grid,
                                    .node = node,
                                    .second = side == COUNCIL_SECOND,
                                    .nodes = config->nodes,
                                    .size = config->segment_size,
                                    .writers = writer_count(config),
                                    .redo_bytes = max_message(config),
                                    .record_bytes = copies ? changes_record_max(max_message(config)) : 0,
                                    .copies = copies,
                                    .opens_again = copies,
                                    .journal = true,
                                    .prefault = true};
}

/** With the thread behind them that resolves transactions: it has a number among them, and writes nothing itself. */
static uint32_t actor_count(const struct config *config)
{
    return writer_count(config) + 1;
}

/** Say what the memory is: the node's own, new, or new in place of what was lost. */
static void log_segment(const struct server *server, const struct segment_info *info)
{
    char keys[160];
    bool lost = info->created && segment_lost_s(server->node.segment), has_names = server->node.number + 1 == server->config.nodes;
    snprintf(keys, sizeof keys, "id=%016" PRIx64 " bytes=%" PRIu64 " attach_count=%" PRIu64 " writes_finished=%" PRIu64, info->id, server->node.size,
             info->attach_count, info->writes_finished);
    log_line(lost ? LOG_ERROR : LOG_INFO, "segment", info->created ? "create" : "attach", keys, "%s",
             lost && has_names ? "this node lost its memory (a reboot, or /dev/shm was emptied), and with it the names of all regions and locks"
             : lost          ? "this node lost its memory (a reboot, or /dev/shm was emptied)"
             : info->created ? "new memory, all bytes zero"
                             : "its bytes are as the last server left them");
}

/** Snapshots from before this memory keep lower numbers than those to come. So do those that somebody did not want, wherever they are. */
static void see_rounds(struct server *server)
{
    const struct config *config = &server->config;
    struct snapshot_entry *entries;
    size_t count;
    struct err err;
    segment_raise_max_round(server->node.segment, (uint32_t)node_state_rollback(&server->node.lost->state).round);
    if (snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &err) != MCOMP_OK) {
        log_err(LOG_WARN, "segment", "create", "", &err);
        return;
    }
    for (size_t i = 0; i < count; i++)
        if (entries[i].sound) /* a name alone says nothing */
            segment_raise_max_round(server->node.segment, entries[i].round);
    free(entries);
}

/** Takes over a copy that lacks acknowledged changes, as an operator has chosen. The journal's writer clears the flag once it has recorded the result. */
static enum mcomp_status accept_stale_copy(struct server *server, struct err *err)
{
    uint64_t id;
    if (journal_generate_id(&id, err) != MCOMP_OK)
        return err->code;
    if (!DEFECT(STALE_COPY_KEEPS_SESSIONS))
        segment_renew_identity(server->node.segment, id);
    server->has_stale_copy = true;
    log_line(LOG_WARN, "recover", "done", "", "as chosen, the node continues with the copy of this process: what it acknowledged without it is lost");
    return MCOMP_OK;
}

/** restore_file tells the snapshot at restore_path; *restore: its bytes are to be put in. */
static enum mcomp_status open_segment(struct server *server, uint64_t restore_file, bool *restore, struct err *err)
{
    const struct config *config = &server->config;
    struct node *node = &server->node;
    struct segment_options options = server_segment_options(config, node->number, server->side);
    options.lost = server->had_bytes = node_state_had_data(&server->node.lost->state) || server->row.had_backup;
    options.restore = server->restore_path != NULL;
    options.restore_file = restore_file;
    options.restored_before = restore_file && node_state_started_with_file(&server->node.lost->state, restore_file);
    options.preserve_limit = config->snapshot.preserve_limit;
    options.preserve_keep_s = config->snapshot.interval_ns <= PRESERVE_KEEP_S * UINT64_C(1000000000) ? PRESERVE_KEEP_S : 0;
    enum mcomp_status code = segment_open(&server->node.segment, &options, err);
    if (code == MCOMP_OK && server->journal.file && journal_get_info(server->journal.file)->stale)
        code = accept_stale_copy(server, err);
    if (code != MCOMP_OK)
        return code;
    if (config->copies > 1)
        segment_bump_generation(server->node.segment);
    if (server->journal.is_switched_off || (config->copies > 1 && config->journal.mode == CONFIG_JOURNAL_OFF)) /* any old journal is marked as outdated */
        segment_journal_detach(server->node.segment);
    node->config = config;
    node->base = (uint64_t)node->number * config->segment_size;
    node->size = config->segment_size;
    node->max_message = max_message(config);
    node->inline_max = config->server.inline_max;
    node->buffers = &server->buffers;
    node->waiting = &server->waiting;
    const struct segment_info info = segment_info(server->node.segment);
    log_segment(server, &info);
    if (info.created || server->journal.was_replayed || server->has_stale_copy) /* a salvaged journal may lack the last rounds */
        see_rounds(server);
    *restore = info.restoring;
    if (server->restore_path && !info.restoring)
        log_line(LOG_WARN, "segment", "restore", "", "--restore=%s is ignored: the node was already started with this snapshot, and newer writes "
                 "would be lost. To restore it again, run 'mcomp snapshot restore FILE'", server->restore_path);
    return MCOMP_OK;
}

/** After a restore at the start. If another one did not come to its end, this server will refuse whatever touches the bytes. */
static enum mcomp_status open_restoring(struct server *server, struct err *err)
{
    struct segment_restore last;
    char text[RESTORE_REASON_BYTES];
    enum mcomp_status code = restore_gate_open(&server->node.gate, server->node.segment, actor_count(&server->config), err);
    if (code == MCOMP_OK && segment_restore_get(server->node.segment, &last) != SEGMENT_RESTORE_NONE)
        log_line(LOG_WARN, "segment", "restore", "", "%s", restore_gate_format_reason(server->node.gate, text));
    return code;
}

static enum mcomp_status start_locks(struct server *server, struct err *err)
{
    const struct segment_info info = segment_info(server->node.segment);
    bool is_replaced = info.restoring || (info.created && server->had_bytes) || server->has_stale_copy;
    enum lock_memory memory = is_replaced ? LOCK_MEMORY_REPLACED : info.created ? LOCK_MEMORY_NEW : LOCK_MEMORY_KEPT;
    if (lock_service_start(&server->node.locks, &server->node, memory, err) != MCOMP_OK)
        return err->code;
    server->node.lock_cells = lock_service_get_cells(server->node.locks);
    return MCOMP_OK;
}

static enum mcomp_status start_threads(struct server *server, struct err *err)
{
    const struct config *config = &server->config;
    enum mcomp_status code;
    if (config->oplog.file[0]) {
        code = config->copies > 1 ? MCOMP_OK : oplog_check(config->oplog.file, err); /* failover.c has, before it was needed */
        if (code == MCOMP_OK)
            code = oplog_open(&server->node.oplog, config->oplog.file, config->oplog.reads, writer_count(config), err);
        if (code != MCOMP_OK)
            return code;
    }
    code = workers_start(&server->workers, &server->node, config->server.workers, config->server.io_threads, err);
    if (code == MCOMP_OK && config->snapshot.pace_writers)
        code = pacing_start(&server->node, server->workers, err);
    if (code == MCOMP_OK)
        code = waiting_start(&server->waiting, server->node.segment, server->workers, config->server.max_buffers / WAITING_SHARE, err);
    if (code == MCOMP_OK) {
        segment_set_unlocked(server->node.segment, waiting_notify_unlock, &server->waiting); /* before any transaction ends */
        code = txn_cleanup_start(&server->cleanup, &server->node, server->workers, actor_count(&server->config) - 1, err);
    }
    if (code == MCOMP_OK)
        code = snapshot_agent_start(&server->agent, &server->node, err);
    if (code == MCOMP_OK)
        code = start_locks(server, err);
    if (code == MCOMP_OK)
        code = region_service_start(&server->node.regions, &server->node, server->side == COUNCIL_SECOND, server->listen_at, err);
    if (code == MCOMP_OK)
        code = restore_service_start(&server->node.restores, &server->node, server->side == COUNCIL_SECOND, server->listen_at, err);
    if (code != MCOMP_OK)
        return code;
    server->io = calloc(config->server.io_threads, sizeof(struct io_thread *));
    if (!server->io)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the I/O threads");
    for (uint32_t i = 0; i < config->server.io_threads && code == MCOMP_OK; i++)
        code = io_thread_start(&server->io[i], server, i, err);
    if (code == MCOMP_OK && server->journal.writer) /* new memory is served once it is protected, which takes no time. Else clients go on meanwhile */
        code = journal_writer_start(server->journal.writer,
                                    segment_info(server->node.segment).created || (server->journal.is_urgent && config->copies == 1), err);
    return code == MCOMP_OK && server->node.primary ? primary_start(server->node.primary, err) : code;
}

/** A damaged state file matters only without memory, and only for what other nodes cannot tell: see node_state_check_intact(). */
static enum mcomp_status check_state_file(const struct server *server, struct err *err)
{
    const struct config *config = &server->config;
    struct segment_found found;
    bool decides_alone = config_node_count(config) == 1 && config->copies == 1 && config->on_loss != CONFIG_ON_LOSS_EMPTY;
    if (!decides_alone && !server->restore_path)
        return MCOMP_OK;
    enum mcomp_status code = segment_find(config->grid, server->node.number | (server->side == COUNCIL_SECOND ? SEGMENT_SECOND : 0), &found, err);
    return code == MCOMP_OK && !found.exists ? node_state_check_intact(&server->node.lost->state, err) : code;
}

/** Returns false only for a node that is new or was reset, which a failed restore cannot harm. */
static bool may_have_data(const struct server *server)
{
    struct segment_found found;
    struct err ignored; /* opening the segment reports the same */
    if (node_state_had_data(&server->node.lost->state) || server->row.had_backup || server->config.journal.mode != CONFIG_JOURNAL_OFF)
        return true;
    uint32_t number = server->node.number | (server->side == COUNCIL_SECOND ? SEGMENT_SECOND : 0);
    return segment_find(server->config.grid, number, &found, &ignored) != MCOMP_OK || found.exists;
}

/** Attach to the memory, or make it, and fill it if a snapshot was given. */
static enum mcomp_status bring_memory(struct server *server, struct err *err)
{
    const char *path = server->restore_path;
    struct snapshot_reader *reader = NULL;
    bool restore = false;
    enum mcomp_status code = path ? snapshot_reader_open_fitting(&reader, path, config_total_bytes(&server->config), err) : MCOMP_OK;
    uint64_t file = code == MCOMP_OK && path ? snapshot_identity_of_copies(snapshot_reader_identity(reader)) : 0;
    if (code == MCOMP_NOT_FOUND && node_state_started_with_path(&server->node.lost->state, path)) {
        log_line(LOG_WARN, "segment", "restore", "", "%s: the node was already started with this snapshot, and continues without it", err->text);
        server->restore_path = NULL;
        code = MCOMP_OK;
    }
    if (file && !node_state_started_with_file(&server->node.lost->state, file) && may_have_data(server))
        code = load_snapshot_verify(reader, path, err);
    if (code == MCOMP_OK && (server->config.copies == 1 || server->config.journal.mode != CONFIG_JOURNAL_OFF)) {
        const struct segment_options options = server_segment_options(&server->config, server->node.number, server->side);
        if (file && !node_state_started_with_file(&server->node.lost->state, file)) /* the journal's data is to be replaced anyway */
            server->node.lost->journal.end = JOURNAL_RECOVERY_ALL;
        server->journal.is_only_copy = server->copies_ended;
        server->journal.has_backup = server->row.has_backup;
        code = node_journal_prepare(&server->journal, &server->config, &options, &server->node.lost->state, &server->node.lost->journal, err);
    }
    if (code == MCOMP_OK)
        code = check_state_file(server, err);
    if (code == MCOMP_OK && !server->restore_path && !server->row.had_backup)
        code = first_start_check(server->node.lost, server->side == COUNCIL_SECOND, err);
    if (code == MCOMP_OK)
        code = open_segment(server, file, &restore, err);
    if (restore) {
        segment_journal_invalidate(server->node.segment);
        code = load_snapshot(server->node.segment, &server->config, server->node.number, reader, path, err);
    }
    if (file)
        snapshot_reader_close(reader);
    if (code != MCOMP_OK || !file)
        return code;
    if (restore || !node_state_started_with_file(&server->node.lost->state, file)) /* only the segment does: the note was lost, or not written */
        node_state_add_start_snapshot(&server->node.lost->state, file, path);
    if (restore)
        node_state_set_rollback(&server->node.lost->state, file, segment_max_round(server->node.segment));
    return code;
}

/** Returns true if the node has never had data, and serves only once its journal has a base. Its state file is written after that base. Otherwise a power cut
 *  in between would look like a loss of data, and the node would wait for an operator. */
static bool is_first_start_with_journal(const struct server *server)
{
    return server->config.copies == 1 && server->journal.writer && !server->had_bytes && !server->restore_path && segment_info(server->node.segment).created;
}

/** Before anybody is served: note that the node has bytes. While they are lost, the note stays as it is. */
static void keep_note(struct server *server)
{
    const struct segment_info info = segment_info(server->node.segment);
    bool lost = segment_lost_s(server->node.segment) != 0, empty = lost && info.created && !info.restoring && server->config.on_loss == CONFIG_ON_LOSS_EMPTY &&
                 !server->node.lost->journal.is_waiting && !other_process_has_journal(&server->config); /* the other process may have a copy */
    empty = empty && !partial_restore_rebuilds_directory(&server->config, server->node.number);
    if (empty)
        log_line(LOG_WARN, "segment", "create", "", "on_loss = \"empty\": the node begins with zeros");
    node_state_track_first_write(&server->node.lost->state, server->node.segment);
    if (lost && !empty)
        return;
    if (info.created)
        segment_restored(server->node.segment); /* all of it is zero, and is to be, or is that of a snapshot */
    node_state_start_after_reset(&server->node.lost->state, server->node.segment);
    node_state_sync_rollback(&server->node.lost->state, server->node.segment);
    if (!is_first_start_with_journal(server))
        node_state_save(&server->node.lost->state, info.id);
}

static void confirmed_cb(void *arg)
{
    struct server *server = arg;
    for (uint32_t i = 0; i < server->config.server.io_threads; i++)
        io_thread_notify_confirmed(server->io[i]);
}

static void wish_cb(void *arg, enum council_kind wish, uint64_t seen)
{
    const struct server *server = arg;
    council_member_propose(server->council, wish, seen);
}

static void resign_cb(void *arg)
{
    const struct server *server = arg;
    server->resign(server->resign_arg);
}

/** Before the segment is in use: the node's other process, or its journal, is to have all that happens to it. */
static enum mcomp_status open_receivers(struct server *server, struct err *err)
{
    const struct feed_options feed = {
        .config = &server->config, .segment = server->node.segment, .ring = server->ring, .confirmed = confirmed_cb, .arg = server};
    if (server->config.copies == 1 && !server->journal.file)
        return MCOMP_OK;
    enum mcomp_status code = feed_open(&server->node.feed, &feed, err);
    if (code == MCOMP_OK && server->journal.file) {
        code = node_journal_open(&server->journal, &server->config, server->node.segment, server->node.feed, &server->node.lost->state, err);
        server->node.journal = server->journal.writer;
    }
    if (code != MCOMP_OK || server->config.copies == 1)
        return code;
    const struct primary_options options = {.config = &server->config,
                                            .node = server->node.number,
                                            .side = server->side,
                                            .row = server->row,
                                            .copies_disabled = server->copies_ended,
                                            .segment = server->node.segment,
                                            .feed = server->node.feed,
                                            .journal = server->journal.writer,
                                            .propose = wish_cb,
                                            .resign = resign_cb,
                                            .arg = server};
    return primary_open(&server->node.primary, &options, err);
}

static void displace_cb(void *arg, uint32_t io)
{
    struct server *server = arg;
    io_thread_request_eviction(server->io[io]);
}

static void names_fetched_cb(void *arg)
{
    struct server *server = arg;
    for (uint32_t i = 0; i < server->config.server.io_threads; i++)
        io_thread_wake(server->io[i]);
}

static void revoke_locks_cb(void *arg, uint64_t from, uint64_t to)
{
    struct server *server = arg;
    lock_service_revoke_range(server->node.locks, from, to);
}

static enum mcomp_status open_names(struct server *server, struct err *err)
{
    const struct name_fetcher_options options = {.node = &server->node, .is_second = server->side == COUNCIL_SECOND, .listen_at = server->listen_at,
                                                 .on_finished = names_fetched_cb, .revoke_locks = revoke_locks_cb, .arg = server, .workers = &server->workers};
    if (!(server->node.names = name_fetcher_open(&options)))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the name table");
    return MCOMP_OK;
}

static uint64_t count_requests(const void *arg)
{
    const struct server *server = arg;
    uint64_t count = 0;
    for (uint32_t i = 0; i < server->config.server.io_threads; i++)
        for (uint32_t op = 0; op < WIRE_OP_COUNT; op++)
            count += stat_get(&server->io[i]->stats.operation[op].count);
    return count;
}

enum mcomp_status server_start(struct server *server, struct err *err)
{
    server->started_ns = clock_mono_ns();
    server->config.server.io_threads = io_thread_count(&server->config);
    server->buffers.max = server->config.server.max_buffers;
    server->tenants = (struct tenants){.io_threads = server->config.server.io_threads, .max_connections = server->config.server.max_connections,
                                       .request_eviction = displace_cb, .arg = server, .lock = PTHREAD_MUTEX_INITIALIZER};
    enum mcomp_status code = bring_memory(server, err);
    if (code == MCOMP_OK)
        code = open_receivers(server, err);
    if (code == MCOMP_OK) {
        keep_note(server);
        code = open_restoring(server, err);
    }
    if (code == MCOMP_OK)
        code = membership_attach(server->node.gate, err);
    if (code == MCOMP_OK)
        code = txn_sessions_open(&server->node.sessions, server->node.segment, actor_count(&server->config), err);
    if (code == MCOMP_OK && (!(server->node.structures = structure_table_open()) || !(server->node.count_cache = count_cache_create(server->node.size))))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for counts of dictionaries");
    if (code == MCOMP_OK)
        directory_extent_update(&server->node);
    if (code == MCOMP_OK && (!(server->node.directory = directory_cache_create()) ||
                             (directory_extent_max_bytes() > DIRECTORY_BYTES_MAX && !(server->node.directory_map = structure_map_create(&server->node)))))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    if (code == MCOMP_OK && !(server->node.structure_map = structure_map_create(&server->node)))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the map of structures");
    structure_map_scan(&server->node);
    if (code == MCOMP_OK && !(server->node.cache_reads = calloc(server->node.size / DICT_BLOCK_BYTES + 1, sizeof *server->node.cache_reads)))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for reads of caches"); /* the kernel provides memory only for blocks of caches */
    if (code == MCOMP_OK && !(server->node.job_caches = job_queue_create_caches(server->node.size)))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the indexes of job queues");
    if (code == MCOMP_OK && !(server->node.migration = migration_shared_open(&server->node)))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for migrations");
    if (code == MCOMP_OK)
        code = open_names(server, err);
    if (code == MCOMP_OK)
        code = start_threads(server, err);
    if (code == MCOMP_OK)
        code = name_fetcher_start(server->node.names, err);
    if (code == MCOMP_OK)
        code = name_saver_start(&server->name_saver, &server->node, err);
    if (code == MCOMP_OK && is_first_start_with_journal(server))
        node_state_save(&server->node.lost->state, segment_info(server->node.segment).id);
    if (code == MCOMP_OK)
        code = migration_thread_start(&server->migration, &server->node, server->workers, server->side == COUNCIL_SECOND, server->listen_at,
                                      (struct request_counter){count_requests, server}, err);
    if (code != MCOMP_OK)
        return code;
    const struct recovery_server own = {
        .is_closed = restore_gate_is_closed, .set_status = restore_gate_set_status, .report_loss = restore_gate_report_loss, .gate = server->node.gate};
    recovery_set_server(server->node.lost->recovery, &own);
    return code;
}

/** Frees what the node knows about its regions and structures. */
static void free_structure_state(struct node *node)
{
    name_fetcher_free(node->names);
    migration_shared_close(node->migration);
    structure_table_close(node->structures);
    free(node->structure_map);
    free(node->directory_map);
    directory_cache_free(node->directory);
    free(node->cache_reads);
    free(node->count_cache);
    free(node->job_caches);
}

void server_stop(struct server *server)
{
    deadline_enter_wait("stopping recovery and snapshots");
    restore_service_begin_stop(server->node.restores);
    region_service_begin_stop(server->node.regions);
    migration_thread_begin_stop(server->migration);
    feed_begin_stop(server->node.feed); /* no thread may wait for it for ever */
    primary_begin_stop(server->node.primary);
    journal_writer_begin_stop(server->journal.writer);
    recovery_set_server(server->node.lost->recovery, NULL);
    snapshot_agent_stop(server->agent); /* first: it lets the requests go on that wait for the end of a freeze */
    deadline_enter_wait("stopping the name table");
    name_fetcher_stop(server->node.names);
    deadline_enter_wait("refusing the requests that wait");
    waiting_refuse_all(&server->waiting);
    lock_service_stop(server->node.locks);
    deadline_enter_wait("closing the connections");
    deadline_set_stall_limit(DRAIN_STALL_S);
    uint32_t io_threads = server->io ? server->config.server.io_threads : 0;
    for (uint32_t i = 0; i < io_threads; i++)
        if (server->io[i])
            io_thread_drain(server->io[i]);
    for (uint32_t i = 0; i < io_threads; i++)
        io_thread_join(server->io[i]);
    if (server->node.primary) /* first: the backup is to get the last records of a checkpoint or gap */
        journal_writer_finish_jobs(server->journal.writer);
    deadline_enter_wait("stopping replication");
    primary_stop(server->node.primary); /* it wakes their loops */
    deadline_enter_wait("stopping the cleanup of transactions");
    txn_cleanup_stop(server->cleanup); /* its thread releases jobs */
    deadline_enter_wait("stopping migrations");
    migration_thread_stop(server->migration);
    deadline_enter_wait("stopping changes of regions");
    restore_service_stop(server->node.restores);
    region_service_stop(server->node.regions);
    deadline_enter_wait("stopping the workers");
    workers_stop(server->workers);
    deadline_enter_wait("saving the names of regions");
    name_saver_stop(server->name_saver);
    journal_writer_stop(server->journal.writer); /* not before: all threads that change the segment have ended */
    for (uint32_t i = 0; i < io_threads; i++) /* not before: the worker that did the last job may still be waking its loop */
        io_thread_free(server->io[i]);
    free(server->io);
    waiting_stop(&server->waiting);
    tenants_close(&server->tenants);
    lock_service_free(server->node.locks); /* not before: connections end with their I/O threads */
    txn_cleanup_free(server->cleanup); /* not before: workers and I/O threads wake its loop */
    deadline_enter_wait("closing the operation log");
    oplog_close(server->node.oplog);
    deadline_enter_work("closing the journal and the memory");
    txn_sessions_close(server->node.sessions);
    free_structure_state(&server->node);
    membership_detach();
    restore_gate_close(server->node.gate);
    /* not before: all threads that change the segment have ended */
    server->primary_partner_is_identical = server->node.primary && primary_partner_is_identical(server->node.primary) &&
                                           (!server->journal.writer || journal_writer_has_everything(server->journal.writer));
    server->copies_ended = server->node.primary && primary_replication_is_disabled(server->node.primary);
    primary_free(server->node.primary);
    node_journal_close(&server->journal);
    feed_close(server->node.feed);
    pacing_stop(server->node.pacing);
    segment_close(server->node.segment);
}

bool server_set_row(struct server *server, const struct council_row *row)
{
    if (row->side != server->side || (server->row.primary_epoch != 0 && row->primary_epoch != server->row.primary_epoch))
        atomic_store(&server->is_deposed, true);
    else
        server->row = *row;
    primary_set_row(server->node.primary, row);
    if (feed_is_deposed(server->node.feed)) /* also if the table takes for a backup who cannot be it */
        atomic_store(&server->is_deposed, true);
    return !atomic_load(&server->is_deposed);
}

/* ---- connections ---- */

static const struct listener_refusal full = {SERVER_FULL_TEXT, "max_connections is reached: connections are being refused"};

/** The id of the request that has come already, so that clients of any version take what follows for its answer; 0: there is none. */
static uint64_t first_id(const struct channel *channel)
{
    uint8_t bytes[256];
    size_t header;
    uint64_t body, id;
    int cut;
    ssize_t n = channel->tls ? 0 : recv(channel->fd, bytes, sizeof bytes, MSG_PEEK | MSG_DONTWAIT);
    if (n <= 0 || wire_frame_peek(bytes, (size_t)n, FRAME_OVERHEAD_BYTES, &header, &body) == WIRE_FRAME_BAD || !header)
        return 0;
    const uint8_t *at = bytes + header, *end = bytes + n;
    return at < end && *at == ID_TAG && varint_get(at + 1, end, &id, &cut) ? id : 0;
}

void server_tell_refused(const struct node *node, struct channel *channel, enum mcomp_status code, const char *why)
{
    uint8_t frame[REPLY_SMALL_BYTES];
    if (channel_is_http2(channel)) {
        gateway_refuse(channel, code, why);
        return;
    }
    struct wire_request none = {.op = WIRE_OP_NONE, .id = code == MCOMP_UNAUTHENTICATED || code == MCOMP_PERMISSION_DENIED ? first_id(channel) : 0};
    const struct iovec answer = {frame, (size_t)(reply_put_error(node, frame, &none, code, why) - frame)};
    (void)channel_send(channel, &answer, 1);
}

void server_refuse(void *arg, struct channel *channel, enum mcomp_status code, const char *why)
{
    struct server *server = arg;
    if (server->node.oplog) {
        struct oplog_client client;
        oplog_client_set(&client, channel->fd);
        client.who = channel_peer(channel) ? connected_users_assign_number(channel_peer(channel)) : 0;
        oplog_event(server->node.oplog, OPLOG_REFUSE, &client, code);
    }
    atomic_fetch_add(&server->refused, 1);
    server_tell_refused(&server->node, channel, code, why); /* last, since it may take the channel */
}

/** Connections above the limit may come from servers: for the council, or without TLS for any work. They get *is_excess, and conn_admit.c checks them. */
static bool has_room(struct server *server, const struct tenant *tenant, bool moving, bool *is_excess)
{
    uint32_t council = council_member_connections_max(&server->config), more = council + (server->config.security.on ? 0 : TENANTS_RESERVED);
    if (!tenants_are_full(&server->tenants, tenant, 0) || (!moving && council == 0 && tenants_evict_for(&server->tenants, tenant)))
        return true;
    *is_excess = !moving;
    more += moving ? MOVING_MAX : 0;
    return atomic_load(&server->tenants.connections) < server->config.server.max_connections + more + atomic_load(&server->tenants.evicting);
}

/** Returns the I/O thread with the fewest connections of this kind. Unix sockets are counted apart from TCP, because a local client makes a short TCP
 *  connection first, which may still be open. */
static uint32_t choose_io_thread(struct server *server, bool is_unix)
{
    uint32_t count = server->config.server.io_threads, best = server->next_io[is_unix];
    for (uint32_t i = 1; i < count; i++) {
        uint32_t other = (server->next_io[is_unix] + i) % count;
        if (atomic_load(&server->io[other]->open_conns[is_unix]) < atomic_load(&server->io[best]->open_conns[is_unix]))
            best = other;
    }
    server->next_io[is_unix] = (best + 1) % count;
    return best;
}

const struct listener_refusal *server_serve(void *arg, struct channel *channel)
{
    struct server *server = arg;
    bool moving = is_unix_socket(channel->fd); /* who comes to the Unix socket was accepted as a TCP connection, which is just being closed */
    struct conn *conn = calloc(1, sizeof *conn);
    struct tenant *tenant = conn ? tenants_acquire(&server->tenants, channel) : NULL;
    if (!tenant || !has_room(server, tenant, moving, &conn->excess)) {
        free(conn);
        if (!tenant)
            return &listener_no_memory;
        tenants_release(&server->tenants, tenant);
        tenants_record_refusal(&server->tenants);
        return &full;
    }
    uint32_t io = choose_io_thread(server, moving);
    atomic_fetch_add(&server->io[io]->open_conns[moving], 1);
    conn->is_unix = moving;
    conn->channel = *channel;
    conn->caller.tenant = tenant;
    atomic_fetch_add(&server->tenants.connections, 1);
    atomic_fetch_add(&tenant->usage[io].connections, 1);
    atomic_fetch_add(&server->accepted, !moving);
    io_thread_adopt(server->io[io], conn);
    return NULL;
}

void server_renew_rights(struct server *server)
{
    for (uint32_t i = 0; i < server->config.server.io_threads; i++)
        io_thread_wake(server->io[i]);
}

/* ---- status ---- */

bool server_is_stuck(const struct server *server, char text[SERVER_STUCK_BYTES])
{
    uint64_t now_ns = clock_mono_ns();
    for (uint32_t i = 0; i < server->config.server.io_threads; i++) {
        uint64_t ticked_ns = atomic_load_explicit(&server->io[i]->ticked_ns, memory_order_relaxed);
        if (now_ns <= ticked_ns + STUCK_NS)
            continue;
        snprintf(text, SERVER_STUCK_BYTES, "I/O thread %" PRIu32 " has not responded for %" PRIu64 " s", i, (now_ns - ticked_ns) / 1000000000u);
        return true;
    }
    return false;
}

void server_collect_stats(const struct server *server, struct stats *all)
{
    for (uint32_t i = 0; i < server->config.server.io_threads; i++)
        stats_merge(all, &server->io[i]->stats);
    for (uint32_t i = 0; i < server->config.server.workers; i++)
        stats_merge(all, workers_stats(server->workers, i));
}

static void add_stats(Mcomp__V1__StatusResult *result, const struct stats *stats)
{
    for (int op = 0; op < WIRE_OP_COUNT; op++) {
        Mcomp__V1__OperationCount *to = *(Mcomp__V1__OperationCount **)(void *)((char *)result + server_operations[op].counter);
        const struct stat_operation *from = &stats->operation[op];
        to->count += stat_get(&from->count);
        to->errors += stat_get(&from->errors);
        to->bytes += stat_get(&from->bytes);
    }
    result->bytes_in += stat_get(&stats->bytes_in);
    result->bytes_out += stat_get(&stats->bytes_out);
    result->connections_broken += stat_get(&stats->connections_broken);
    result->jobs_handed_to_workers += stat_get(&stats->jobs);
    result->leased_reads += stat_get(&stats->leased_reads);
}

/** The longest time for which an I/O thread had to wait for the processor lately. */
static uint64_t worst_delay_ns(const struct server *server)
{
    uint64_t now_ns = clock_mono_ns(), worst_ns = 0;
    for (uint32_t i = 0; i < server->config.server.io_threads; i++) {
        uint64_t delay_ns = delay_worst_ns(&server->io[i]->delay, now_ns);
        worst_ns = delay_ns > worst_ns ? delay_ns : worst_ns;
    }
    return worst_ns;
}

static void fill_copies(const struct server *server, Mcomp__V1__StatusResult *result)
{
    static const char *const why[] = {[PARTNER_ALONE] = "the node's other process does not follow",
                                      [PARTNER_RESYNCING] = "the node's other process is getting the bytes",
                                      [PARTNER_HOLDING] = "the node's other process has all bytes, and is about to be the backup",
                                      [PARTNER_PAIRED] = ""};
    enum primary_mode mode = primary_mode(server->node.primary);
    result->copy_role = MCOMP__V1__COPY_ROLE__COPY_ROLE_PRIMARY;
    result->second_process = server->side == COUNCIL_SECOND;
    result->copies = mode == PARTNER_PAIRED ? 2 : 1;
    result->copy_text = primary_replication_is_disabled(server->node.primary) ? (char *)"two copies are switched off" : (char *)why[mode];
    enum reason reason = primary_replication_is_disabled(server->node.primary) ? REASON_COPIES_OFF :
                         mode == PARTNER_ALONE ? REASON_PARTNER_ABSENT : REASON_NONE;
    if (primary_is_behind_partner(server->node.primary)) {
        result->copy_text = (char *)PRIMARY_BEHIND_TEXT;
        reason = REASON_PARTNER_REFUSES;
    }
    result->copy_reason = reason_to_wire(reason);
    result->read_lease = primary_gets_leases(server->node.primary);
    result->copy_filled = primary_resynced_bytes(server->node.primary);
    comparer_fill_status(primary_comparer(server->node.primary), result);
}

void server_fill_journal(const struct config *config, const struct node_journal *journal, Mcomp__V1__StatusResult *result)
{
    static const Mcomp__V1__JournalState states[] = {[JOURNAL_STATE_FIRST] = MCOMP__V1__JOURNAL_STATE__JOURNAL_STATE_FIRST,
                                                     [JOURNAL_STATE_WHOLE] = MCOMP__V1__JOURNAL_STATE__JOURNAL_STATE_WHOLE,
                                                     [JOURNAL_STATE_FAILS] = MCOMP__V1__JOURNAL_STATE__JOURNAL_STATE_FAILS};
    static _Thread_local char text[256]; /* until the thread has encoded the result */
    struct journal_writer_status status;
    if (journal->warning)
        result->journal_warning = (char *)journal->warning;
    if (!journal->writer)
        return;
    journal_writer_get_status(journal->writer, &status);
    if (downgrade_is_requested())
        result->journal_warning = (char *)downgrade_describe(status.has_updates);
    text[0] = 0;
    if (status.state == JOURNAL_STATE_FAILS)
        text_show(text, sizeof text, status.problem, strlen(status.problem)); /* it names a file */
    else if (status.state == JOURNAL_STATE_FIRST)
        snprintf(text, sizeof text, "it has %" PRIu32 " %% of the data", status.percent);
    else if (status.late)
        snprintf(text, sizeof text, "its disk has not taken the changes of the last second");
    result->journal_state = states[status.state];
    result->journal_text = text;
    result->journal_reason = reason_to_wire(status.state == JOURNAL_STATE_FAILS ? status.reason : REASON_NONE);
    result->journal_used = status.used;
    result->journal_syncs = status.syncs;
    result->journal_sync_ns = status.sync_ns;
    result->journal_slow_syncs = status.slow_syncs;
    result->slow_sync_ns = status.slow_sync_ns;
    result->journal_unmarked_ms = config_node_count(config) > 1 ? status.unmarked_ns / 1000000u : 0;
}

void server_fill_status(struct server *server, Mcomp__V1__StatusResult *result)
{
    const struct config *config = &server->config;
    const struct segment_info info = segment_info(server->node.segment);
    result->segment_id = info.id;
    result->attach_count = info.attach_count;
    result->writes_finished_at_start = info.writes_finished;
    result->process_id = (uint64_t)getpid();
    result->uptime_ms = (clock_mono_ns() - server->started_ns) / 1000000u;
    result->connections = atomic_load(&server->tenants.connections);
    result->connections_accepted = atomic_load(&server->accepted);
    result->connections_refused = atomic_load(&server->refused);
    result->refuses_connections = tenants_have_refused(&server->tenants);
    for (uint32_t i = 0; i < config->server.io_threads; i++)
        add_stats(result, &server->io[i]->stats);
    for (uint32_t i = 0; i < config->server.workers; i++)
        add_stats(result, workers_stats(server->workers, i));
    result->jobs_waiting = workers_queue_length(server->workers) + atomic_load(&server->waiting.count[WAIT_THAW]) +
                           atomic_load(&server->waiting.count[WAIT_LINE]) + atomic_load(&server->waiting.count[WAIT_MIGRATION]) +
                           atomic_load(&server->waiting.count[WAIT_DROPS]);
    result->delay_ns = worst_delay_ns(server);
    result->buffered_in = buffers_get(&server->buffers.in);
    result->buffered_out = buffers_get(&server->buffers.out);
    oplog_counts(server->node.oplog, &result->oplog_lines, &result->oplog_dropped);
    restore_gate_fill_status(server->node.gate, result);
    result->exposed = atomic_load(&server->exposed);
    process_status_fill(result);
    result->memory_deleted = segment_has_deleted_file(server->node.segment);
    machine_status_fill(result);
    if (server->node.primary)
        fill_copies(server, result);
    server_fill_journal(config, &server->journal, result);
    const char *loss = node_state_describe_loss(&server->node.lost->state);
    if (loss)
        result->journal_warning = (char *)loss;
    static _Thread_local struct migration_status migration; /* must live until this thread has encoded the result */
    result->migration = migration_get_status(server->node.migration, config, &migration);
    if (server->node.primary && server->journal.writer)
        disks_status_fill(server->node.primary, result);
    txn_sessions_fill_status(server->node.sessions, result);
    txn_cleanup_fill_status(server->cleanup, result);
    const struct lockmgr_counts locks = lock_service_get_counts(server->node.locks);
    result->locks_held = locks.held;
    result->locks_waited_for = locks.waiting;
}
