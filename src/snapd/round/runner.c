/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/round/runner.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/priority.h"
#include "base/test_defects.h"
#include "snapd/files/files.h"
#include "snapd/round/member.h"
#include "snapd/round/yield.h"
#include "snapd/snapd.h"
#include "storage/snapshot/sink.h"

#define SLOW_DISK_NS 10000000u
#define WRITTEN_BY "mcomp-snapd " MCOMP_VERSION

static void carry_out(struct runner *runner, const struct round_effects *effects, uint64_t now_ns);

static bool is_differential(const struct runner *runner)
{
    return runner->differ.kind == ROUND_KIND_DIFFERENTIAL;
}

/* ---- the end of a round ---- */

static void report(struct runner *runner, const struct err *why, bool again)
{
    peers_trim(runner->peers);
    if (why && (why->sys_errno == ENOSPC || why->sys_errno == EDQUOT))
        again |= files_free_space(runner->snapd);
    runner->ended(runner->arg, why, again);
}

/** "node 2: why", or the whole text of what went wrong here. */
static void discard(struct runner *runner, const struct round_effects *effects)
{
    struct err why = effects->why;
    char place[PEER_PLACE_BYTES];
    if (effects->again && !peers_are_connected(runner->peers, effects->node)) /* its time ran out: it has answered nothing */
        err_set(&why, MCOMP_UNAVAILABLE, "its snapshot process at %s could not be reached in time",
                peers_place(runner->config, effects->node, place));
    if (effects->node != UINT32_MAX)
        err_wrap(&why, why.code, "node %" PRIu32, effects->node);
    snapshot_writer_discard(runner->writer);
    runner->writer = NULL;
    differ_abort(&runner->differ);
    for (uint32_t i = 0; i < runner->round.nodes; i++)
        if (!peers_are_connected(runner->peers, i))
            peers_forget(runner->peers, i); /* a late connection must not freeze a node for a round that is over */
    report(runner, &why, effects->again);
}

/** Something other than round.h's own rules ends the round. node UINT32_MAX: the leader itself. */
static void fail(struct runner *runner, uint32_t node, const struct err *err, uint64_t now_ns)
{
    struct round_effects effects;
    if (!runner_is_running(runner) || (node != UINT32_MAX && node >= runner->round.nodes)) /* the node has joined since the cut */
        return;
    round_on_failed(&runner->round, node, err, now_ns, &effects);
    carry_out(runner, &effects, now_ns);
}

static void fill_header(struct runner *runner)
{
    const struct round *round = &runner->round;
    Mcomp__Snapshot__V1__Header *header = &runner->header;
    mcomp__snapshot__v1__header__init(header);
    header->grid = (char *)runner->config->grid;
    header->initial_nodes = round->nodes > runner->config->nodes ? runner->config->nodes : 0;
    header->round = round->number;
    header->cut_utc_ns = runner->cut_utc_ns;
    header->longest_pause_ns = round->longest_pause_ns;
    header->duration_ns = header->collect_ns = round->collected_ns - round->started_ns;
    header->freeze_ns = round->frozen_ns - round->started_ns;
    header->cut_ns = round->cut_ns - round->started_ns;
    for (uint32_t i = 0; i < round->nodes; i++)
        header->pages_preserved += runner->preserved[i];
    header->pages_stored = runner->differ.pages;
    header->written_by = (char *)WRITTEN_BY;
    header->lost_before = runner->losses.round;
    header->n_lost_before = losses_count(&runner->losses);
    header->taken_for = runner->user;
}

/** Nodes know of their last loss only, earlier files of those before it. */
static void take_losses(struct runner *runner)
{
    const struct config *config = runner->config;
    struct snapshot_entry *entries;
    size_t count;
    struct err ignored;
    if (snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &ignored) != MCOMP_OK)
        return;
    for (size_t i = 0; i < count; i++)
        for (size_t loss = 0; loss < LOSSES_MAX; loss++)
            losses_add(&runner->losses, entries[i].losses.round[loss]);
    free(entries);
}

/** Make the file valid. Blocks until the disk has it. */
static void commit(struct runner *runner, uint64_t now_ns)
{
    struct round_effects effects;
    struct err err;
    runner->changed(runner->arg);
    take_losses(runner);
    fill_header(runner);
    uint64_t file_pages = snapshot_writer_pages(runner->writer);
    if (snapshot_writer_commit(runner->writer, &runner->header, &runner->file_bytes, &err) != MCOMP_OK) {
        runner->has_write_failed = true;
        fail(runner, UINT32_MAX, &err, now_ns);
        return;
    }
    runner->writer = NULL;
    runner->needs_full_round = differ_commit(&runner->differ, file_pages);
    runner->header.format_version = 0; /* others see the header from here on: its format is the file's own affair, */
    runner->header.n_lost_before = 0;  /* and what it points to must not change */
    runner->header.taken_for = (char *)protobuf_c_empty_string;
    round_on_committed(&runner->round, clock_mono_ns(), &effects);
    carry_out(runner, &effects, now_ns);
}

static void done(struct runner *runner)
{
    struct err err;
    report(runner, NULL, false);
    /* Whoever asked need not wait for it: a file system may take as long to free a file as to write it. */
    if (files_apply_retention(runner->snapd, &err) != MCOMP_OK)
        log_err(LOG_WARN, "round", "retain", "", &err);
}

/* ---- effects ---- */

/** What is asked of a node is asked once: connections lose nothing, and when one ends the round does too. */
static void send_phase(struct runner *runner, uint32_t node, enum peer_op op)
{
    struct peer_call call = {.op = op, .round = runner->round.number, .lease_ms = (uint32_t)(round_lease_ns(&runner->round) / 1000000u),
                             .node_count = runner->round.nodes};
    if (!peers_await(runner->peers, node, op, call.round))
        (void)peers_send(runner->peers, node, &call); /* what cannot be sent now is sent again, or its time runs out */
}

static void send_all(struct runner *runner, const struct round_effects *effects)
{
    for (uint32_t i = 0; i < runner->round.nodes; i++) {
        if (!effects->to[i])
            continue;
        if (effects->send == ROUND_SEND_FREEZE) {
            if (!(DEFECT(ROUNDS_LATE) && round_counter(runner->round.number) % 10 != 0))
                send_phase(runner, i, PEER_FREEZE);
        } else if (effects->send == ROUND_SEND_CUT) {
            send_phase(runner, i, PEER_CUT);
        } else if (effects->send == ROUND_SEND_END) {
            if (effects->outcome == ROUND_DISCARDED)
                send_phase(runner, i, PEER_UNFREEZE);
            send_phase(runner, i, PEER_END);
        }
    }
}

/** Keep Pulls under way. */
static void pump(struct runner *runner)
{
    struct collect_pull next;
    while (collect_next(&runner->collect, &next)) {
        struct peer_call call = {.op = PEER_PULL, .round = runner->round.number, .offset = next.offset, .bytes = next.bytes,
                                 .base_round = differ_base_round(&runner->differ), .differential = is_differential(runner)};
        if (!peers_send(runner->peers, next.node, &call))
            return; /* memory is short: the node falls silent, and the round ends for it */
    }
}

/** Is a node about to run out of room for preserved pages? Then its pages must not wait here. */
static bool has_to_hurry(const struct runner *runner)
{
    const struct config *config = runner->config;
    struct yield_progress progress = {.size = config->segment_size, .limit = config->snapshot.preserve_limit};
    for (uint32_t i = 0; i < runner->round.nodes; i++) {
        progress.position = runner->collect.node[i].got;
        progress.preserved = runner->preserved[i] * SNAPSHOT_PAGE_BYTES;
        if (progress.position < progress.size && (yield_is_urgent(&progress) || yield_needs_spool(&progress)))
            return true;
    }
    return false;
}

static void carry_out(struct runner *runner, const struct round_effects *effects, uint64_t now_ns)
{
    priority_background(effects->outcome == ROUND_COLLECT || (runner->round.phase == ROUND_COLLECTING && !has_to_hurry(runner)));
    if (effects->send != ROUND_SEND_NOTHING)
        send_all(runner, effects);
    switch (effects->outcome) {
    case ROUND_RUNS:
        break;
    case ROUND_COLLECT:
        collect_init(&runner->collect, runner->round.nodes, runner->config->segment_size);
        differ_choose(&runner->differ, runner->round.nodes, runner->is_requested, runner->writer);
        if (is_differential(runner))
            collect_set_open_ended(&runner->collect);
        pump(runner);
        break;
    case ROUND_COMMIT:
        commit(runner, now_ns);
        return;
    case ROUND_DONE:
        done(runner);
        return;
    case ROUND_DISCARDED:
        discard(runner, effects);
        return;
    }
    runner->changed(runner->arg);
}

/* ---- answers ---- */

/** Returns true if this node knows a count of at least `count` by now, so that another round can succeed. */
static bool knows_node_count(const struct runner *runner, uint32_t count)
{
    uint32_t known;
    struct err ignored; /* the next round reports it */
    return snapd_follow_node_count(runner->snapd, &known, &ignored) != MCOMP_OK || known >= count;
}

static void answered_freeze(struct runner *runner, uint32_t node, const Mcomp__Snapshot__V1__FreezeResult *result, bool current, uint64_t now_ns)
{
    struct round *round = &runner->round;
    struct round_effects effects;
    round_see(round, result->max_round);
    if (!current)
        return;
    if (result->outcome == MCOMP__SNAPSHOT__V1__FREEZE_RESULT__OUTCOME__OUTCOME_GROWN && !knows_node_count(runner, result->node_count)) {
        struct err err;
        err_set(&err, MCOMP_UNAVAILABLE, "the grid has grown to %" PRIu32 " nodes, and the leader's server has not counted them yet: see 'mcomp status'",
                result->node_count);
        fail(runner, node, &err, now_ns);
        return;
    }
    if (result->outcome == MCOMP__SNAPSHOT__V1__FREEZE_RESULT__OUTCOME__OUTCOME_FROZEN) {
        uint64_t utc_ns = clock_utc_ns();
        runner->differ.current.token[node] = result->stamp_token;
        round_on_frozen(round, node, now_ns, &effects);
        if (effects.send == ROUND_SEND_CUT)
            runner->cut_utc_ns = utc_ns; /* all are frozen, and none has cut */
    } else {
        round_on_refused(round, node, result->outcome == MCOMP__SNAPSHOT__V1__FREEZE_RESULT__OUTCOME__OUTCOME_OLD, result->max_round, now_ns, &effects);
    }
    carry_out(runner, &effects, now_ns);
}

static void answered_cut(struct runner *runner, uint32_t node, const Mcomp__Snapshot__V1__CutResult *result, uint64_t now_ns)
{
    struct round_effects effects;
    losses_add(&runner->losses, result->lost_before);
    round_on_cut(&runner->round, node, result->done, result->pause_ns, now_ns, &effects);
    carry_out(runner, &effects, now_ns);
}

/** Are these the chunks that were asked for, and no others? */
static enum mcomp_status check_pull(const struct runner *runner, uint32_t node, const struct exchange_pull *pull, struct err *err)
{
    uint64_t begin, end, k = runner->config->segment_size, base = k * node;
    collect_expected(&runner->collect, node, &begin, &end);
    if (is_differential(runner) && pull->next_offset > begin && pull->next_offset <= k)
        end = pull->next_offset;
    if (pull->next_offset != end)
        return err_set(err, MCOMP_INTERNAL, "it sent pages up to offset %" PRIu64 ", and was asked for those up to %" PRIu64, pull->next_offset, end);
    if (end == k && !pull->complete)
        return err_set(err, MCOMP_INTERNAL, "it sent its last page without saying that the capture was valid to its end");
    for (uint32_t i = 0; i < pull->chunks; i++) {
        uint64_t address = pull->chunk[i].address;
        if (address < base + begin || address >= base + end)
            return err_set(err, MCOMP_INTERNAL, "it sent pages of address 0x%" PRIx64 ", but was asked for those from 0x%" PRIx64 " to 0x%" PRIx64, address,
                           base + begin, base + end);
    }
    return MCOMP_OK;
}

/** Put the chunks into the file. *fault: whose it is if that fails. */
static enum mcomp_status put_chunks(struct runner *runner, uint32_t node, const struct exchange_pull *pull, uint32_t *fault, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    uint64_t begin_ns = clock_mono_ns(), end_ns;
    *fault = node;
    for (uint32_t i = 0; i < pull->chunks && code == MCOMP_OK; i++) {
        code = snapshot_writer_put(runner->writer, &pull->chunk[i], err);
        runner->has_write_failed = code != MCOMP_OK && code != MCOMP_DATA_LOSS && code != MCOMP_INVALID_ARGUMENT;
        if (runner->has_write_failed)
            *fault = UINT32_MAX;
    }
    runner->file_bytes = snapshot_writer_bytes(runner->writer);
    end_ns = clock_mono_ns();
    if (end_ns - begin_ns > SLOW_DISK_NS) /* what the others sent meanwhile is not read yet: that was not their silence */
        for (uint32_t i = 0; i < runner->round.nodes; i++)
            round_on_progress(&runner->round, i, end_ns);
    return code;
}

static void answered_pull(struct runner *runner, uint32_t node, const struct exchange_pull *pull, uint64_t now_ns)
{
    struct err err;
    uint32_t fault = node;
    enum mcomp_status code = check_pull(runner, node, pull, &err);
    if (code == MCOMP_OK)
        code = put_chunks(runner, node, pull, &fault, &err);
    if (code == MCOMP_OK)
        code = differ_add_pull(&runner->differ, node, runner->collect.node[node].got, pull, &err);
    if (code != MCOMP_OK) {
        fail(runner, fault, &err, now_ns);
        return;
    }
    runner->preserved[node] = pull->pages_preserved;
    if (pull->paced_ns > runner->paced_ns)
        runner->paced_ns = pull->paced_ns;
    if (is_differential(runner))
        collect_on_open_answer(&runner->collect, node, pull->next_offset);
    else
        collect_on_answer(&runner->collect, node);
    round_on_progress(&runner->round, node, clock_mono_ns());
    if (!collect_is_complete(&runner->collect, node)) {
        priority_background(!has_to_hurry(runner));
        pump(runner);
        runner->changed(runner->arg);
        return;
    }
    struct round_effects effects;
    pump(runner); /* another node's turn */
    round_on_captured(&runner->round, node, clock_mono_ns(), &effects);
    carry_out(runner, &effects, now_ns);
}

/** Take the result out and go on with it. false: it is not what such a call is answered with. */
static bool take_result(struct runner *runner, uint32_t node, const struct peer_call *call, const struct exchange_response *response, bool current,
                        uint64_t now_ns)
{
    if (call->op == PEER_FREEZE && response->result == MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_FREEZE) {
        Mcomp__Snapshot__V1__FreezeResult *result = mcomp__snapshot__v1__freeze_result__unpack(NULL, response->bytes, response->data);
        if (!result)
            return false;
        answered_freeze(runner, node, result, current, now_ns);
        mcomp__snapshot__v1__freeze_result__free_unpacked(result, NULL);
        return true;
    }
    if (call->op == PEER_CUT && response->result == MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_CUT) {
        Mcomp__Snapshot__V1__CutResult *result = mcomp__snapshot__v1__cut_result__unpack(NULL, response->bytes, response->data);
        if (!result)
            return false;
        if (current)
            answered_cut(runner, node, result, now_ns);
        mcomp__snapshot__v1__cut_result__free_unpacked(result, NULL);
        return true;
    }
    struct exchange_pull pull;
    if (call->op != PEER_PULL || response->result != MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL ||
        (!response->pull && !exchange_pull_decode(&pull, response->data, response->bytes)))
        return false;
    if (current)
        answered_pull(runner, node, response->pull ? response->pull : &pull, now_ns);
    return true;
}

void runner_on_answer(struct runner *runner, uint32_t node, const struct peer_call *call, const struct exchange_response *response, uint64_t now_ns)
{
    struct err err;
    bool current = runner_is_running(runner) && call->round == runner->round.number;
    if (call->op == PEER_UNFREEZE || call->op == PEER_END || call->op == PEER_MARK)
        return; /* done or not: leases run out */
    if (response->status == MCOMP_OK) {
        if (take_result(runner, node, call, response, current, now_ns) || !current)
            return;
        err_set(&err, MCOMP_INTERNAL, "its answer does not match the request");
    } else {
        err_set(&err, response->status, "%.*s", (int)response->text_bytes, response->text);
    }
    if (current)
        fail(runner, node, &err, now_ns);
}

void runner_on_lost(struct runner *runner, uint32_t node, const struct err *err, uint64_t now_ns)
{
    fail(runner, node, err, now_ns);
}

void runner_fail(struct runner *runner, enum mcomp_status code, const char *why, uint64_t now_ns)
{
    struct err err;
    err_set(&err, code, "%s", why);
    fail(runner, UINT32_MAX, &err, now_ns);
}

/* ---- time ---- */

void runner_on_time(struct runner *runner, uint64_t now_ns)
{
    struct round_effects effects;
    if (now_ns < round_next_ns(&runner->round))
        return;
    round_on_time(&runner->round, now_ns, &effects);
    carry_out(runner, &effects, now_ns);
}

uint64_t runner_next_ns(const struct runner *runner)
{
    return round_next_ns(&runner->round);
}

/* ---- the beginning ---- */

void runner_init(struct runner *runner, struct snapd *snapd, struct peers *peers, uint32_t seen)
{
    *runner = (struct runner){.snapd = snapd, .config = snapd->config, .peers = peers};
    round_init(&runner->round, seen);
    differ_init(&runner->differ, snapd->config);
}

/** Before any node is frozen. */
static enum mcomp_status check_memory(struct runner *runner, uint32_t nodes, struct err *err)
{
    collect_init(&runner->collect, nodes, runner->config->segment_size);
    return memory_check(collect_bytes_max(&runner->collect) + SINK_BUFFERS * SINK_BUFFER_BYTES, "a snapshot", err);
}

void runner_start(struct runner *runner, const char *user, uint64_t now_ns)
{
    snprintf(runner->user, sizeof runner->user, "%s", user);
    const struct config *config = runner->config;
    struct err err;
    enum mcomp_status code;
    uint32_t nodes = 0;
    round_see(&runner->round, member_max_round(runner->snapd->member));
    uint32_t number = round_number_after(runner->round.seen, runner->snapd->node);
    runner->paced_ns = 0;
    memset(runner->preserved, 0, sizeof runner->preserved);
    runner->cut_utc_ns = runner->file_bytes = 0;
    runner->has_write_failed = false;
    if (number == 0) {
        code = err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "no round numbers are left: restore the last snapshot into a new grid");
    } else if ((code = snapd_follow_node_count(runner->snapd, &nodes, &err)) == MCOMP_OK && (code = check_memory(runner, nodes, &err)) == MCOMP_OK) {
        snapshot_name(runner->file, config->grid, number, clock_utc_ns());
        code = snapshot_writer_open(&runner->writer, config->snapshot.directory, runner->file, config->segment_size, nodes, &err);
        runner->has_write_failed = code != MCOMP_OK;
    }
    if (code != MCOMP_OK) {
        report(runner, &err, false);
        return;
    }
    struct round_effects effects;
    differ_begin(&runner->differ, runner->file, number, atomic_load(&runner->snapd->spoiled_base), now_ns);
    now_ns = clock_mono_ns(); /* the time for freezing starts after the file operations */
    round_start(&runner->round, number, nodes, now_ns, &effects);
    carry_out(runner, &effects, now_ns);
}
