/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/internal.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/file_permissions.h"
#include "base/le.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/random.h"
#include "net/daemon/deadline.h"
#include "server/council/files.h"

#define PROCESS_TIMEOUT_NS UINT64_C(1000000000) /* Time without a poll after which a process is removed. */
/* Ticks of the timeout that a new leader treats as already elapsed, since healthy processes have been seeking it since
 * the old leader failed. */
#define ELAPSED_TICKS 4u
/* Ticks without an event after which the Raft thread hangs. The others may elect a new leader from then on. */
#define HUNG_TICKS 5u
#define CHECKSUM_BYTES 4u /* Size of the checksum that follows the table in its file. */

struct council_voter {
    const struct config *config; /* borrowed */
    uint32_t node;
    void (*changed)(void *arg);
    void *arg;
    struct consensus *consensus;           /* owned; NULL in a single-voter council, which keeps the table in a file */
    char file[GRID_NAME_BYTES_MAX + 16];   /* Name of the table file. */
    bool is_recovering;                    /* A recovery was started here, and no leader has been elected since. */
    bool logged_error;                     /* A write error has been logged. */
    struct council_leader *council_leader; /* owned; NULL unless this voter is the leader */
    uint64_t leader_change_seen;           /* Value of `leader_changes` when council_leader was created. */
    uint64_t events;                       /* consensus_count_events() at the last tick. */
    uint32_t silent_ticks;                 /* Ticks since `events` has changed. */
    bool is_stepping_down;                 /* This voter leads although its process is stalled. */

    pthread_mutex_t lock;       /* Guards the fields below. */
    struct council_table table; /* owned */
    uint32_t leader;            /* The leader's node, or UINT32_MAX if unknown. */
    uint64_t leader_changes;    /* Incremented on each change of leader, including a re-election. */
};

/* ---- callbacks, run on the consensus thread ---- */

static void entry_cb(void *arg, const void *bytes, size_t count)
{
    struct council_voter *voter = arg;
    struct council_entry entry;
    if (!council_entry_decode(&entry, bytes, count))
        entry = (struct council_entry){0}; /* apply it as a void entry, so that all voters number entries alike */
    LOCK_GUARD(&voter->lock);
    (void)council_table_apply(&voter->table, &entry);
    voter->changed(voter->arg);
}

static bool save_cb(void *arg, void **bytes, size_t *count)
{
    struct council_voter *voter = arg;
    LOCK_GUARD(&voter->lock);
    *count = council_table_bytes(&voter->table);
    *bytes = malloc(*count);
    if (*bytes)
        council_table_encode(&voter->table, *bytes);
    return *bytes != NULL;
}

static bool load_cb(void *arg, const void *bytes, size_t count)
{
    struct council_voter *voter = arg;
    LOCK_GUARD(&voter->lock);
    bool ok = council_table_decode(&voter->table, bytes, count);
    voter->changed(voter->arg);
    return ok;
}

static void leader_cb(void *arg, uint32_t node)
{
    struct council_voter *voter = arg;
    LOCK_GUARD(&voter->lock);
    voter->leader = node;
    voter->leader_changes++;
    voter->changed(voter->arg);
}

/* ---- single-voter council ---- */

static enum mcomp_status read_table(struct council_voter *voter, struct err *err)
{
    char path[COUNCIL_PATH_BYTES];
    snprintf(path, sizeof path, "%s/%s", voter->config->state, voter->file);
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return errno == ENOENT || errno == ENOTDIR ? MCOMP_OK : err_path(err, errno, path, "cannot open %s", path);
    uint8_t *content = malloc(COUNCIL_TABLE_BYTES_MAX + CHECKSUM_BYTES + 1);
    ssize_t length = content ? read(fd, content, COUNCIL_TABLE_BYTES_MAX + CHECKSUM_BYTES + 1) : 0;
    size_t bytes = length > (ssize_t)CHECKSUM_BYTES ? (size_t)length - CHECKSUM_BYTES : 0;
    enum mcomp_status code = length < 0 ? err_sys(err, errno, "cannot read %s", path) : MCOMP_OK;
    close(fd);
    if (!content)
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for %s", path);
    else if (code == MCOMP_OK && (bytes == 0 || le32_get(content + bytes) != crc32c(0, content, bytes) ||
                                  !council_table_decode(&voter->table, content, bytes)))
        code = err_set(
            err, MCOMP_DATA_LOSS,
            "%s is damaged, or of a grid with another number of nodes: it says which process of each node has the newest bytes. If the home "
            "processes have them, remove it",
            path);
    free(content);
    return code;
}

static bool write_table(struct council_voter *voter)
{
    size_t bytes = council_table_bytes(&voter->table);
    uint8_t *content = malloc(bytes + CHECKSUM_BYTES);
    struct err err;
    if (!content)
        return false;
    council_table_encode(&voter->table, content);
    uint32_t checksum = crc32c(0, content, bytes);
    memcpy(content + bytes, &checksum, sizeof checksum);
    bool ok = durable_file_write(voter->config->state, voter->file, content, bytes + CHECKSUM_BYTES, &err) == MCOMP_OK;
    if (!ok && !voter->logged_error)
        log_err(LOG_ERROR, "copies", "council", "", &err);
    voter->logged_error = !ok;
    free(content);
    return ok;
}

/** Applies an entry and writes the table file. Returns false, changing nothing, if the write fails. */
static bool commit_locally(struct council_voter *voter, const struct council_entry *entry)
{
    LOCK_GUARD(&voter->lock);
    struct council_row *row = &voter->table.row[entry->node], old_row = *row;
    uint64_t old_last = voter->table.last;
    (void)council_table_apply(&voter->table, entry);
    if (write_table(voter)) {
        voter->changed(voter->arg);
        return true;
    }
    *row = old_row;
    voter->table.last = old_last;
    return false;
}

/* ---- leadership ---- */

static bool is_hung(const struct council_voter *voter)
{
    return voter->silent_ticks >= HUNG_TICKS;
}

void council_voter_tick(struct council_voter *voter)
{
    if (!voter || !voter->consensus)
        return;
    uint64_t events = consensus_count_events(voter->consensus);
    voter->silent_ticks = events == voter->events ? voter->silent_ticks + !is_hung(voter) : 0;
    voter->events = events;
    /* a stalled process accepts no connections, so servers that start could not reach it */
    bool blocks_council = voter->council_leader && deadline_is_stalled();
    if (blocks_council && !voter->is_stepping_down)
        consensus_step_down(voter->consensus);
    voter->is_stepping_down = blocks_council;
}

uint32_t council_voter_update_leader(struct council_voter *voter)
{
    pthread_mutex_lock(&voter->lock);
    uint32_t leader = voter->leader;
    uint64_t leader_changes = voter->leader_changes;
    pthread_mutex_unlock(&voter->lock);
    if (voter->council_leader && (leader != voter->node || leader_changes != voter->leader_change_seen)) {
        council_leader_free(voter->council_leader);
        voter->council_leader = NULL;
    }
    if (!voter->council_leader && leader == voter->node) { /* if out of memory, the next call retries */
        voter->council_leader = council_leader_create(config_node_count(voter->config), VOTER_TICK_NS,
                                                      PROCESS_TIMEOUT_NS, random_nonzero());
        voter->leader_change_seen = leader_changes;
        for (uint32_t i = 0; voter->council_leader && i < ELAPSED_TICKS && voter->consensus; i++)
            council_leader_tick(voter->council_leader);
    }
    if (voter->council_leader)
        council_leader_add_nodes(voter->council_leader, config_node_count(voter->config));
    if (voter->council_leader && voter->is_recovering)
        council_leader_distrust_table(voter->council_leader);
    voter->is_recovering = voter->is_recovering && leader == UINT32_MAX;
    return leader == voter->node && is_hung(voter) ? UINT32_MAX : leader;
}

struct council_leader *council_voter_leader(const struct council_voter *voter)
{
    return voter && !is_hung(voter) ? voter->council_leader : NULL;
}

struct council_row council_voter_row(struct council_voter *voter, uint32_t node)
{
    LOCK_GUARD(&voter->lock);
    return voter->table.row[node];
}

enum reason council_voter_explain_no_leader(struct council_voter *voter, char text[ERR_TEXT_BYTES])
{
    enum reason code = REASON_NONE;
    if (is_hung(voter))
        snprintf(text, ERR_TEXT_BYTES, "its member on node %u hangs: check the disk with its state directory",
                 voter->node);
    else if (!voter->consensus || consensus_is_formed(voter->consensus, text, &code))
        snprintf(text, ERR_TEXT_BYTES, "its members are choosing a leader");
    return code;
}

bool council_voter_recover(struct council_voter *voter, bool start)
{
    if (!voter || !voter->consensus || !consensus_can_recover(voter->consensus))
        return false;
    if (start) {
        voter->is_recovering = true;
        consensus_recover(voter->consensus);
    }
    return true;
}

bool council_voter_was_rolled_back(const struct council_voter *voter)
{
    return voter && voter->consensus && consensus_was_rolled_back(voter->consensus);
}

void council_voter_accept(struct council_voter *voter, struct channel *channel, const uint8_t *join, size_t count)
{
    if (voter->consensus)
        consensus_accept(voter->consensus, channel, join, count);
    else
        channel_close(channel);
}

/* ---- decisions of the leader ---- */

bool council_voter_record_poll(struct council_voter *voter, const struct council_poll_request *request)
{
    LOCK_GUARD(&voter->lock);
    return council_leader_record_poll(voter->council_leader, &voter->table, request);
}

static bool next_entry(struct council_voter *voter, struct council_entry *entry)
{
    LOCK_GUARD(&voter->lock);
    return council_leader_next_entry(voter->council_leader, &voter->table, random_nonzero(), entry);
}

void council_voter_propose_due(struct council_voter *voter)
{
    struct council_entry entry;
    while (next_entry(voter, &entry)) {
        uint8_t bytes[COUNCIL_ENTRY_BYTES];
        council_entry_encode(bytes, &entry);
        if (voter->consensus ? consensus_propose(voter->consensus, bytes, sizeof bytes) : commit_locally(voter, &entry))
            continue;
        council_leader_cancel_entry(voter->council_leader, entry.node);
        return; /* retry at the next tick */
    }
}

/* ---- startup and shutdown ---- */

static enum mcomp_status start_voter(struct council_voter *voter, struct err *err)
{
    const struct config *config = voter->config;
    char directory[COUNCIL_PATH_BYTES];
    if (consensus_voters(config) == 1) {
        voter->leader = voter->node;
        snprintf(voter->file, sizeof voter->file, "%s.table", config->grid);
        return read_table(voter, err);
    }
    council_files_directory(config, voter->node, directory);
    const struct consensus_options options = {.config = config,
                                              .self = voter->node,
                                              .directory = directory,
                                              .entry = entry_cb,
                                              .save = save_cb,
                                              .load = load_cb,
                                              .leader = leader_cb,
                                              .arg = voter};
    return consensus_open(&voter->consensus, &options, err);
}

enum mcomp_status council_voter_open(struct council_voter **out, const struct config *config, uint32_t node,
                                     void (*changed)(void *arg), void *arg, struct err *err)
{
    struct council_voter *voter = malloc(sizeof *voter);
    if (voter)
        *voter = (struct council_voter){
            .config = config, .node = node, .changed = changed, .arg = arg, .leader = UINT32_MAX};
    if (!voter || !council_table_open(&voter->table, config->nodes)) {
        free(voter);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the council's table");
    }
    pthread_mutex_init(&voter->lock, NULL);
    enum mcomp_status code = start_voter(voter, err);
    if (code == MCOMP_OK)
        *out = voter;
    else
        council_voter_close(voter);
    return code;
}

void council_voter_close(struct council_voter *voter)
{
    if (!voter)
        return;
    if (voter->consensus)
        consensus_close(voter->consensus);
    council_leader_free(voter->council_leader);
    council_table_close(&voter->table);
    pthread_mutex_destroy(&voter->lock);
    free(voter);
}
