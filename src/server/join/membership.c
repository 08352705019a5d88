/* SPDX-License-Identifier: Apache-2.0 */
#include "server/join/membership.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/test_defects.h"
#include "base/text.h"
#include "config/addresses.h"
#include "net/daemon/added_nodes.h"
#include "net/daemon/rights.h"
#include "server/join/count_file.h"
#include "server/recovery/restore_gate.h"
#include "server/recovery/state_file.h"
#include "storage/segment/node_count.h"
#include "storage/snapshot/file.h"

/* longer than an added node takes to repeat its request, even after a timeout */
#define REASON_LIFETIME_NS UINT64_C(40000000000)

static struct {
    struct member self;
    bool was_reset; /* the operator has deleted this process's data, so old snapshots say nothing about the grid */
    _Atomic bool is_settled, is_new;
    _Atomic uint64_t joined_ns;

    pthread_mutex_t change_lock; /* serializes changes of the count, and is held during their file I/O */
    /* guarded by change_lock; the count that this process has found on disk or written there, or 0 */
    uint32_t stored_count;

    pthread_mutex_t gate_lock; /* guards `gate`, and writes to the segment's header */
    struct restore_gate *gate; /* borrowed; NULL while no server is running */

    pthread_mutex_t reason_lock; /* guards the fields below */
    char reason[JOIN_TEXT_BYTES];
    uint32_t reason_node;
    uint64_t reason_ns;
} state = {.change_lock = PTHREAD_MUTEX_INITIALIZER,
           .gate_lock = PTHREAD_MUTEX_INITIALIZER,
           .reason_lock = PTHREAD_MUTEX_INITIALIZER};

static uint32_t segment_number(void)
{
    return state.self.node | (state.self.second ? SEGMENT_SECOND : 0);
}

/* ---- startup ---- */

static enum mcomp_status check_stored_count(uint32_t initial_nodes, uint32_t count, struct err *err)
{
    const struct config *config = state.self.config;
    if (initial_nodes != config->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "node %" PRIu32 " belongs to a grid that began with %" PRIu32
                       " nodes, and %s says nodes = %" PRIu32 ": write nodes = %" PRIu32
                       ", and an added_node section for each further node%s",
                       state.self.node, initial_nodes, config->path, config->nodes, initial_nodes,
                       config->copies > 1 ? "" : ". To give up its data instead, run 'mcompd --reset'");
    if (count > config_listed_nodes(config))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the grid has grown to %" PRIu32 " nodes, and %s has no added_node %" PRIu32
                       ": copy the file from "
                       "another node. A node that has joined cannot be removed",
                       count, config->path, config_listed_nodes(config));
    return MCOMP_OK;
}

enum mcomp_status membership_open(const struct member *member, struct err *err)
{
    const struct config *config = member->config;
    uint32_t state_number = member->node | (member->second ? STATE_FILE_SECOND : 0);
    struct segment_found found;
    struct count_file file;
    struct state_file memory;
    struct err ignored; /* the server reports problems with the state file */
    state.self = *member;
    enum mcomp_status code = segment_find(config->grid, segment_number(), &found, err);
    enum count_file_status file_status = count_file_read(config, member->node, member->second, &file);
    if (code == MCOMP_OK && file.count > file.initial_nodes)
        code = check_stored_count(file.initial_nodes, file.count, err);
    if (code == MCOMP_OK && found.exists && (found.node_count || member->node >= config->nodes))
        code = check_stored_count(found.initial_nodes, found.node_count, err);
    if (code != MCOMP_OK)
        return code;
    state.stored_count = file.count > file.initial_nodes ? file.count : 0;
    config_raise_node_count(config, MAX(found.node_count, state.stored_count));
    state.joined_ns = file.joined_ns ? file.joined_ns : found.joined_ns;
    state.was_reset = state_file_was_reset(config, state_number);
    bool has_served = state_file_read(config->state, config->grid, state_number, &memory, &ignored) == STATE_FILE_VALID;
    bool knows_count = found.exists || file_status == COUNT_FILE_VALID ||
                       (has_served && file_status == COUNT_FILE_NONE) || config_listed_nodes(config) == config->nodes ||
                       DEFECT(COUNT_NOT_LEARNED);
    state.is_settled = knows_count && member->node < config_node_count(config);
    /* the last server may have died before it wrote the file */
    if (config_node_count(config) > config->nodes && membership_check_disk(err) != MCOMP_OK)
        log_err(LOG_WARN, "join", "store", "", err);
    return MCOMP_OK;
}

const struct member *membership_self(void)
{
    return &state.self;
}

Mcomp__Copies__V1__Sender membership_sender(void)
{
    Mcomp__Copies__V1__Sender sender = MCOMP__COPIES__V1__SENDER__INIT;
    sender.grid = (char *)state.self.config->grid;
    sender.node = state.self.node;
    sender.nodes = state.self.config->nodes;
    sender.segment_size = state.self.config->segment_size;
    sender.second = state.self.second;
    sender.address = (char *)config_server_address(&state.self.config->node[state.self.node], state.self.second);
    return sender;
}

bool membership_is_settled(void)
{
    return state.is_settled;
}

bool membership_is_new(void)
{
    return state.is_new;
}

void membership_set_new(bool is_new)
{
    state.is_new = is_new;
}

uint64_t membership_joined_ns(void)
{
    return state.joined_ns;
}

void membership_find_snapshot(uint32_t *round, uint32_t *nodes)
{
    const struct config *config = state.self.config;
    struct snapshot_entry *entries;
    size_t count;
    struct err ignored; /* recovery reports an unreadable directory */
    *round = *nodes = 0;
    if (state.was_reset ||
        snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &ignored) != MCOMP_OK)
        return;
    for (size_t i = 0; i < count && !*round; i++) { /* sorted by round, newest first */
        if (entries[i].sound && entries[i].segment_size == config->segment_size &&
            entries[i].initial_nodes == config->nodes) {
            *round = entries[i].round;
            *nodes = entries[i].nodes;
        }
    }
    free(entries);
}

/* ---- raising the count ---- */

static enum mcomp_status store_locked(uint32_t count, struct err *err)
{
    const struct member *self = &state.self;
    const struct count_file file = {.initial_nodes = self->config->nodes, .count = count, .joined_ns = state.joined_ns};
    if (state.stored_count >= count)
        return MCOMP_OK;
    if (count_file_write(self->config, self->node, self->second, &file, err) != MCOMP_OK)
        return err_wrap(err, err->code, "node %" PRIu32 " cannot store the node count", self->node);
    state.stored_count = count;
    return MCOMP_OK;
}

enum mcomp_status membership_check_disk(struct err *err)
{
    LOCK_GUARD(&state.change_lock);
    return store_locked(config_node_count(state.self.config), err);
}

/** Raises the count in the segment and in the configuration, between two freezes or restores. */
static enum mcomp_status publish_count(uint32_t count, struct err *err)
{
    LOCK_GUARD(&state.gate_lock);
    struct restore_gate *gate = DEFECT(COUNT_RISES_IN_RESTORE) ? NULL : state.gate;
    if (gate && !restore_gate_lock_idle(gate))
        return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " is busy with a snapshot or a restore",
                       state.self.node);
    enum mcomp_status code =
        segment_raise_node_count(state.self.config->grid, segment_number(), count, state.joined_ns, err);
    if (code == MCOMP_OK)
        config_raise_node_count(state.self.config, count);
    if (gate)
        restore_gate_unlock(gate);
    return code;
}

static enum mcomp_status raise_locked(uint32_t count, struct err *err)
{
    const struct config *config = state.self.config;
    if (count > config_node_count(config)) {
        if (state.is_settled && config_node_count(config) == config->nodes)
            state.joined_ns = clock_utc_ns();
        if (added_nodes_load(config, state.self.node, count, err) != MCOMP_OK || publish_count(count, err) != MCOMP_OK)
            return err->code;
        (void)rights_reload(); /* "all" now includes the new nodes */
        log_line(LOG_INFO, "join", "count", "", "the grid has %" PRIu32 " nodes now", count);
    }
    return count > config->nodes && !DEFECT(COUNT_NOT_STORED) ? store_locked(config_node_count(config), err) : MCOMP_OK;
}

enum mcomp_status membership_raise(uint32_t count, struct err *err)
{
    LOCK_GUARD(&state.change_lock);
    return raise_locked(count, err);
}

enum mcomp_status membership_settle(uint32_t count, uint64_t joined_ns, struct err *err)
{
    LOCK_GUARD(&state.change_lock);
    state.joined_ns = joined_ns;
    if (raise_locked(count, err) != MCOMP_OK)
        return err->code;
    (void)membership_report(state.self.node, "");
    state.is_settled = true;
    return MCOMP_OK;
}

enum mcomp_status membership_attach(struct restore_gate *gate, struct err *err)
{
    const struct config *config = state.self.config;
    LOCK_GUARD(&state.gate_lock);
    state.gate = gate;
    if (!config || config_node_count(config) == config->nodes)
        return MCOMP_OK;
    return segment_raise_node_count(config->grid, segment_number(), config_node_count(config), state.joined_ns, err);
}

void membership_detach(void)
{
    LOCK_GUARD(&state.gate_lock);
    state.gate = NULL;
}

/* ---- status ---- */

static bool has_reason_locked(void)
{
    if (!state.reason[0] || !state.is_settled)
        return state.reason[0] != 0;
    return state.reason_node >= config_node_count(state.self.config) &&
           clock_mono_ns() < state.reason_ns + REASON_LIFETIME_NS;
}

bool membership_report(uint32_t node, const char *text)
{
    char shown[JOIN_TEXT_BYTES];
    text_show(shown, sizeof shown, text, strlen(text));
    LOCK_GUARD(&state.reason_lock);
    if (has_reason_locked() && state.reason_node < node)
        return false;
    bool is_news = strcmp(state.reason, shown) != 0;
    memcpy(state.reason, shown, sizeof shown);
    state.reason_node = node;
    state.reason_ns = clock_mono_ns();
    return is_news;
}

char *membership_copy_wait_reason(char text[JOIN_TEXT_BYTES])
{
    LOCK_GUARD(&state.reason_lock);
    snprintf(text, JOIN_TEXT_BYTES, "%s", has_reason_locked() ? state.reason : "");
    return text;
}

void membership_fill_status(Mcomp__V1__StatusResult *result, char text[JOIN_TEXT_BYTES])
{
    if (!state.self.config)
        return;
    result->node_count = config_node_count(state.self.config);
    result->joining = !state.is_settled;
    result->join_text = membership_copy_wait_reason(text);
    result->joined_ns = state.self.node >= state.self.config->nodes ? state.joined_ns : 0;
}
