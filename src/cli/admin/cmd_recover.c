/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp recover: recovers a grid in which only some nodes lost their memory. The nodes do the work. This command
 *  explains the options, prompts for a choice, and waits. */
#include <inttypes.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/admin/council.h"
#include "cli/admin/journal_times.h"
#include "cli/commands.h"
#include "cli/file_patterns.h"
#include "cli/output/output.h"
#include "client/regions/listing.h"
#include "mcomp_look.h"
#include "mcomp_recover.h"
#include "restore/restore.h"

#define POLL_INTERVAL_MS 200
#define COUNCIL_WAIT_MS 60000u /* Time for the nodes to get their roles from a recovered council. */
#define MISSING_WAIT_MS 10000u /* Time for all processes to contact it. */
#define LIST_BYTES 96u

struct recover_settings {
    const char *choice; /* NULL to prompt. */
    bool yes;
};

static const struct arg_spec options[] = {
    {.name = "yes",
     .letter = 'y',
     .kind = ARG_FLAG,
     .offset = offsetof(struct recover_settings, yes),
     .help = "do not ask for confirmation; required when there is\nno terminal"},
};

static const struct arg_spec operands[] = {
    {.name = "CHOICE",
     .kind = ARG_TEXT,
     .optional = true,
     .words = "journal|rewind|snapshot|empty|council",
     .offset = offsetof(struct recover_settings, choice),
     .help = "journal, rewind, snapshot, empty or council;\ndefault: explain them all"},
};

#define CHOICE_COUNCIL (MCOMP_RECOVER_MARK + 1u) /* Recovers only the council. Never sent to a node. */

/** Indexed by enum mcomp_recover_choice. NULL for choices that users cannot select. */
static const char *const choice_names[] = {[MCOMP_RECOVER_REWIND] = "rewind",
                                           [MCOMP_RECOVER_SNAPSHOT] = "snapshot",
                                           [MCOMP_RECOVER_EMPTY] = "empty",
                                           [MCOMP_RECOVER_JOURNAL] = "journal",
                                           [CHOICE_COUNCIL] = "council"};
#define CHOICES (sizeof choice_names / sizeof choice_names[0])

enum node_health { NODE_SERVING, NODE_LOST, NODE_UNREACHABLE };

struct node_report {
    enum node_health health;
    struct mcomp_recovery recovery; /* Valid unless the node is unreachable. */
    struct mcomp_error error;       /* Valid if the node is unreachable. */
};

struct grid_state {
    const struct cli *cli;
    struct mcomp *grid;        /* Borrowed. */
    struct node_report *nodes; /* Owned. */
    struct council_report council;
    bool has_recovered_council;
    uint32_t count, serving, lost, unreachable;
    uint32_t journals;      /* Lost nodes that can recover from their journal. */
    uint32_t snapshot_node; /* Node with the newest snapshot, or `count` if there is none. */
    uint64_t changed_pages; /* Pages changed on serving nodes since that snapshot. */
    bool is_upper_bound;    /* `changed_pages` is only an upper bound. */
};

/* ---- querying the nodes ---- */

static bool is_serving(const struct mcomp_recovery *recovery)
{
    return recovery->restore_state == MCOMP_RESTORE_STATE_NONE || recovery->restore_state == MCOMP_RESTORE_STATE_BEGUN;
}

/** Queries a node's recovery state. Returns false if the node does not respond. */
static bool query_node(struct grid_state *state, uint32_t index, uint32_t timeout_ms)
{
    struct node_report *node = &state->nodes[index];
    return mcomp_node_recovery(state->grid, index, 1, &node->recovery, timeout_ms, &node->error) == MCOMP_OK;
}

/** A replaced machine does not know which snapshots a restore has abandoned. Passes the latest rollback to each node
 *  that offers a snapshot from before it, and updates that node's report. */
static void share_rollback(struct grid_state *state, uint32_t timeout_ms)
{
    uint64_t file = 0;
    uint32_t round = 0;
    for (uint32_t i = 0; i < state->count; i++) {
        if (state->nodes[i].health != NODE_UNREACHABLE && state->nodes[i].recovery.back_round > round) {
            file = state->nodes[i].recovery.back_file;
            round = state->nodes[i].recovery.back_round;
        }
    }
    for (uint32_t i = 0; i < state->count; i++) {
        struct mcomp_recovery *report = &state->nodes[i].recovery, updated;
        struct mcomp_error ignored; /* without the right to restore, the user cannot choose the snapshot anyway */
        if (state->nodes[i].health != NODE_UNREACHABLE && report->back_round < round && report->saved_round &&
            report->saved_round <= round &&
            mcomp_node_recovery_back(state->grid, i, file, round, &updated, timeout_ms, &ignored) == MCOMP_OK)
            *report = updated;
    }
}

static void query_nodes(struct grid_state *state)
{
    uint32_t timeout_ms = cli_timeout_ms(state->cli);
    state->serving = state->lost = state->unreachable = state->journals = 0;
    state->snapshot_node = state->count;
    for (uint32_t i = 0; i < state->count; i++) {
        struct node_report *node = &state->nodes[i];
        bool responded = query_node(state, i, timeout_ms);
        node->health = !responded ? NODE_UNREACHABLE : is_serving(&node->recovery) ? NODE_SERVING : NODE_LOST;
        state->serving += node->health == NODE_SERVING;
        state->lost += node->health == NODE_LOST;
        state->unreachable += node->health == NODE_UNREACHABLE;
        state->journals += node->health == NODE_LOST && node->recovery.has_journal;
    }
    if (state->lost)
        share_rollback(state, timeout_ms);
    for (uint32_t i = 0; i < state->count; i++) {
        const struct node_report *node = &state->nodes[i];
        if (node->health != NODE_UNREACHABLE && node->recovery.saved_round &&
            (state->snapshot_node == state->count ||
             node->recovery.saved_round > state->nodes[state->snapshot_node].recovery.saved_round))
            state->snapshot_node = i;
    }
}

/** Returns true if the node was restored from a snapshot newer than `round`, which may since have been damaged or
 *  deleted. Such a node counts only the pages written since that restore. */
static bool has_newer_restore(const struct grid_state *state, uint32_t node, uint32_t round)
{
    struct mcomp_node_status node_status;
    struct mcomp_error ignored;
    return mcomp_node_status(state->grid, node, &node_status, cli_timeout_ms(state->cli), &ignored) == MCOMP_OK &&
           node_status.restore_file && node_status.restore_round > round;
}

/** Counts the pages that serving nodes would lose in a rewind. */
static void count_changes(struct grid_state *state)
{
    uint64_t k = mcomp_segment_size(state->grid);
    uint32_t round = state->snapshot_node < state->count ? state->nodes[state->snapshot_node].recovery.saved_round : 0;
    struct mcomp_error ignored;
    for (uint32_t i = 0; state->snapshot_node < state->count && i < state->count; i++) {
        struct mcomp_map_cell cell = {0};
        if (state->nodes[i].health != NODE_SERVING)
            continue;
        if (has_newer_restore(state, i, round)) {
            state->changed_pages += k / MCOMP_PAGE_BYTES;
            state->is_upper_bound = true;
        } else if (mcomp_map(state->grid, i * k, k, k, round, &cell, NULL, cli_timeout_ms(state->cli), &ignored) ==
                   MCOMP_OK) {
            state->changed_pages += cell.pages_changed;
        }
    }
}

/* ---- explaining ---- */

/** Formats the nodes in the given state as "node 1" or "nodes 0, 2". Returns `text`. */
static const char *format_nodes(const struct grid_state *state, enum node_health health, char text[LIST_BYTES])
{
    size_t used = 0, listed = 0;
    for (uint32_t i = 0; i < state->count && used < LIST_BYTES - 16; i++)
        if (state->nodes[i].health == health)
            used += (size_t)snprintf(text + used, LIST_BYTES - used, "%s%" PRIu32, listed++ ? ", " : "node ", i);
    if (listed > 1) {
        memmove(text + 5, text + 4, strlen(text + 4) + 1);
        text[4] = 's';
    }
    return text;
}

static uint64_t age_ns(uint64_t then_ns)
{
    uint64_t now_ns = clock_utc_ns();
    return now_ns > then_ns ? now_ns - then_ns : 0;
}

static void explain_state(const struct grid_state *state)
{
    char when[CLOCK_TEXT_BYTES], age[UNITS_TEXT_BYTES], list[LIST_BYTES];
    for (uint32_t i = 0; i < state->count; i++) {
        const struct node_report *node = &state->nodes[i];
        if (node->health == NODE_UNREACHABLE)
            printf("node %" PRIu32 " does not answer: %s\n", i, node->error.text);
        else if (node->health == NODE_LOST && node->recovery.lost_ns)
            printf("node %" PRIu32 " lost its memory: found at %s, %s ago\n", i,
                   clock_format_utc(node->recovery.lost_ns, when),
                   units_format_duration(age_ns(node->recovery.lost_ns), age));
        else if (node->health == NODE_LOST)
            printf("node %" PRIu32 " has data from two moments, because a restore was interrupted\n", i);
        if (node->health != NODE_UNREACHABLE && node->recovery.missing[0])
            printf("node %" PRIu32
                   " cannot reach %s, whose machine may have a newer snapshot: start it first, if it will come back\n",
                   i, node->recovery.missing);
        else if (node->health == NODE_LOST && node->recovery.has_other_copy && !node->recovery.has_journal)
            printf(
                "node %" PRIu32
                " may have newer data than any snapshot in the journal of its other process, which cannot use it now: see 'mcomp copies', "
                "repair its disk if necessary, and restart it\n",
                i);
        if (node->health != NODE_UNREACHABLE && node->recovery.saved_problem[0])
            printf("node %" PRIu32 " has snapshots that cannot be used: %s\n", i, node->recovery.saved_problem);
    }
    if (state->unreachable)
        printf(
            "if a machine will not come back, replace it: its nodes can then be recovered, too (see 'Replace a machine' in docs/run/recovery.md)\n");
    if (state->serving)
        printf("%s %s\n", format_nodes(state, NODE_SERVING, list),
               state->serving > 1 ? "have their data and serve it" : "has its data and serves it");
    if (state->snapshot_node == state->count) {
        printf("no node %shas a usable snapshot\n",
               state->unreachable == state->count ? "answers, so it is unknown whether any " : "");
        return;
    }
    uint64_t cut_ns = state->nodes[state->snapshot_node].recovery.saved_cut_ns;
    printf("the newest snapshot is from %s, %s ago, on node %" PRIu32 "\n", clock_format_utc(cut_ns, when),
           units_format_duration(age_ns(cut_ns), age), state->snapshot_node);
}

/** With two copies, a lost node's journal is that of its other process. */
static void explain_other_copies(const struct grid_state *state)
{
    char when[CLOCK_TEXT_BYTES];
    for (uint32_t i = 0, listed = 0; i < state->count; i++) {
        const struct mcomp_recovery *recovery = &state->nodes[i].recovery;
        if (state->nodes[i].health == NODE_LOST && recovery->has_journal)
            printf("  %-9s node %" PRIu32 " continues with the copy of its other process%s%s.\n"
                   "            What the node acknowledged without that process is lost\n",
                   listed++ ? "" : "journal", i, recovery->other_copy_ns ? ", last changed at " : "",
                   recovery->other_copy_ns ? clock_format_utc(recovery->other_copy_ns, when) : "");
    }
}

static void explain_journals(const struct grid_state *state)
{
    for (uint32_t i = 0; i < state->count; i++) {
        if (state->nodes[i].health == NODE_LOST && state->nodes[i].recovery.has_other_copy) {
            explain_other_copies(state);
            return;
        }
    }
    printf("  journal   ");
    for (uint32_t i = 0, listed = 0; i < state->count; i++)
        if (state->nodes[i].health == NODE_LOST && state->nodes[i].recovery.has_journal)
            printf("%s%" PRIu32, listed++ ? ", " : state->journals > 1 ? "nodes " : "node ", i);
    printf(" get%s all that %s, which may lack the last second before the power cut,\n"
           "            or what --salvage-journal has reported as lost%s\n",
           state->journals > 1 ? "" : "s", state->journals > 1 ? "their journals have" : "its journal has",
           state->serving ? ".\n            The others keep their data" : "");
}

static void explain_choices(const struct grid_state *state)
{
    char lost[LIST_BYTES], serving[LIST_BYTES], size[UNITS_TEXT_BYTES];
    bool plural = state->lost > 1;
    format_nodes(state, NODE_LOST, lost);
    printf("\n");
    if (state->journals)
        explain_journals(state);
    if (state->snapshot_node < state->count) {
        printf("  rewind    all nodes go back to the snapshot, so all data is from one moment.");
        if (state->serving)
            printf(" Newer writes are\n            lost on %s, too: %s%" PRIu64 " page%s, %s",
                   format_nodes(state, NODE_SERVING, serving), state->is_upper_bound ? "up to " : "",
                   state->changed_pages, state->changed_pages == 1 ? "" : "s",
                   units_format_bytes(state->changed_pages * MCOMP_PAGE_BYTES, size));
        printf(
            "\n  snapshot  %s get%s the data of the snapshot%s\n", lost, plural ? "" : "s",
            state->serving
                ? ", the others keep theirs. The data is from two\n            moments, so related data on different nodes may not match"
                : "");
    }
    printf("  empty     %s start%s with zeros%s\n", lost, plural ? "" : "s",
           state->serving ? ", the others keep their data" : "");
}

/** Returns true if the node is known to have no name table. A table of an absent directory counts as none, as it does
 *  in the recovery. */
static bool lacks_name_table(const struct grid_state *state, uint32_t node)
{
    struct region_listing listing;
    struct mcomp_error ignored;
    const struct region_listing_query query = {.node = node, .cached = true};
    enum mcomp_status status =
        region_listing_fetch(state->grid, &query, &listing, cli_timeout_ms(state->cli), &ignored);
    bool is_absent = status == MCOMP_OK ? listing.directory_slots == 0 : status == MCOMP_NOT_FOUND;
    region_listing_free(&listing);
    return is_absent;
}

/** Explains what becomes of the names on the other nodes if users have rights by name. */
static void explain_name_tables(const struct grid_state *state)
{
    uint32_t missing = 0;
    printf(
        "Another node's regions keep their names if it can report\nthem. It forgets them in a reboot, so do not reboot any machine first.\n");
    for (uint32_t i = 0; i < state->count; i++) {
        if (state->nodes[i].health == NODE_UNREACHABLE)
            printf("warning: node %" PRIu32 " cannot report its regions, because it does not answer\n", i);
        else if (state->nodes[i].health == NODE_SERVING && lacks_name_table(state, i))
            printf("warning: node %" PRIu32
                   " cannot report its regions, probably because it was rebooted or upgraded since the loss\n",
                   i);
        else
            continue;
        missing++;
    }
    if (!missing)
        return;
    printf("After 'empty', the regions of such a node lose their names, and programs no longer find their data.\n"
           "At most the structures that have migrated keep their names, as suspect regions.\n");
    if (state->snapshot_node < state->count)
        printf("After 'snapshot', the regions that are in the snapshot keep theirs too, as suspect regions.\n");
    printf("The data itself stays: see 'Suspect regions' and 'Data without a name' in docs/run/recovery.md.\n");
}

static void explain_names(const struct grid_state *state)
{
    const uint32_t directory_node = mcomp_nodes(state->grid) - 1;
    if (state->nodes[directory_node].health != NODE_LOST || !state->serving)
        return;
    enum file_patterns patterns = file_patterns_check(state->cli);
    printf("\nThe names of all regions and locks were on node %" PRIu32 ". ", directory_node);
    if (patterns == FILE_PATTERNS_PRESENT) {
        explain_name_tables(state);
        return;
    }
    printf("%sfter 'empty', regions on the other nodes\n"
           "keep their names only if that node has one copy, and still has its state directory.\n"
           "Their data stays as it is in any case. Structures that have migrated keep their names.\n"
           "Data without a name keeps large structures off its node: 'mcomp doctor' says how to name or erase it.\n",
           state->snapshot_node < state->count ? "After 'snapshot', newer names are missing, and a" : "A");
    if (patterns == FILE_PATTERNS_UNKNOWN)
        printf(
            "This does not apply if users have rights by name: run this command with the servers' mcomp.cfg to see what does.\n");
}

static json_t *state_json(const struct grid_state *state)
{
    static const char *const health_names[] = {"serves", "lost", "silent"};
    json_t *nodes = json_array();
    for (uint32_t i = 0; i < state->count; i++) {
        const struct node_report *node = &state->nodes[i];
        json_t *object = json_pack("{s:i, s:s}", "node", (int)i, "state", health_names[node->health]);
        if (node->health == NODE_UNREACHABLE) {
            json_object_set_new(object, "error", cli_error_json(&node->error));
        } else {
            json_object_set_new(object, "lost_ns", output_json_number(node->recovery.lost_ns));
            json_object_set_new(object, "recovery", output_json_text(node->recovery.doing));
            json_object_set_new(object, "has_journal", json_boolean(node->recovery.has_journal));
            json_object_set_new(object, "missing_process", output_json_text(node->recovery.missing));
            json_object_set_new(object, "snapshot_round", output_json_number(node->recovery.saved_round));
            json_object_set_new(object, "snapshot_cut_utc_ns", output_json_number(node->recovery.saved_cut_ns));
            json_object_set_new(object, "snapshot_problem", output_json_text(node->recovery.saved_problem));
        }
        json_array_append_new(nodes, object);
    }
    json_t *snapshot = state->snapshot_node < state->count
                           ? json_pack("{s:i, s:o, s:o}", "node", (int)state->snapshot_node, "cut_utc_ns",
                                       output_json_number(state->nodes[state->snapshot_node].recovery.saved_cut_ns),
                                       "changed_pages", output_json_number(state->changed_pages))
                           : json_null();
    return json_pack("{s:o, s:o, s:o, s:b, s:o}", "nodes", nodes, "snapshot", snapshot, "council_problem",
                     output_json_text(state->council.problem), "council_lost", state->council.can_recover,
                     "council_missing", output_json_text(state->council.missing));
}

/* ---- choosing ---- */

/** Returns the enum mcomp_recover_choice named by `text`, or 0 if there is none. */
static unsigned find_choice(const char *text)
{
    for (unsigned i = 1; i < CHOICES; i++)
        if (choice_names[i] && strcmp(text, choice_names[i]) == 0)
            return i;
    return 0;
}

/** Prompts for a choice on the terminal. Returns 0 if the user chooses none. */
static unsigned prompt_choice(void)
{
    char answer[32];
    fprintf(stderr, "\nWhich one? [nothing] ");
    fflush(stderr);
    if (!fgets(answer, sizeof answer, stdin))
        return 0;
    answer[strcspn(answer, "\r\n")] = 0;
    return find_choice(answer);
}

static bool confirm_choice(unsigned choice)
{
    fprintf(stderr, "\n%s: are you sure? [y/N] ", choice_names[choice]);
    fflush(stderr);
    return cli_is_agreed();
}

/* ---- recovering ---- */

/** Waits for the coordinating node to finish the recovery, and shows its progress. */
static enum mcomp_status wait_for_recovery(struct grid_state *state, uint32_t coordinator, struct mcomp_error *error)
{
    struct mcomp_recovery recovery;
    char shown[MCOMP_RECOVERY_TEXT_BYTES] = "";
    for (;;) {
        enum mcomp_status status = mcomp_node_recovery(state->grid, coordinator, 0, &recovery,
                                                       cli_other_timeout_ms(state->cli, CLI_TIMEOUT_DEFAULT_MS), error);
        if (status != MCOMP_OK)
            return status;
        if (!recovery.working)
            break;
        if (state->cli->err_terminal && recovery.doing[0] && strcmp(shown, recovery.doing) != 0)
            fprintf(stderr, "%s\n", recovery.doing);
        memcpy(shown, recovery.doing, sizeof shown);
        (void)poll(NULL, 0, POLL_INTERVAL_MS);
    }
    if (!recovery.failure[0])
        return MCOMP_OK;
    *error = (struct mcomp_error){.status = MCOMP_UNAVAILABLE, .node = coordinator};
    snprintf(error->text, sizeof error->text, "node %" PRIu32 " failed: %s", coordinator, recovery.failure);
    return error->status;
}

/** Waits until `expected` nodes serve the data of their journals, and reports the result. */
static enum cli_exit wait_until_serving(struct grid_state *state, uint32_t expected)
{
    uint64_t end_ns = clock_mono_ns() + cli_other_timeout_ms(state->cli, CLI_TIMEOUT_DEFAULT_MS) * NS_PER_MS;
    do {
        (void)poll(NULL, 0, POLL_INTERVAL_MS);
        query_nodes(state);
    } while (state->serving < expected && clock_mono_ns() < end_ns);
    enum cli_exit code = state->serving < expected ? CLI_UNREACHABLE : CLI_DONE;
    if (state->cli->json)
        return cli_json_done(state->cli, output_json(state_json(state))) == CLI_DONE ? code : CLI_FAILED;
    printf("%s: %" PRIu32 " of %" PRIu32 " nodes serve\n",
           state->serving < expected ? "nodes are still reading their journals" : "done", state->serving, state->count);
    return code;
}

/** Has each lost node replay its own journal. Nodes do not respond during the replay. */
static enum cli_exit recover_from_journals(struct grid_state *state)
{
    struct mcomp_error error;
    uint32_t timeout_ms = cli_other_timeout_ms(state->cli, CLI_TIMEOUT_DEFAULT_MS),
             expected = state->serving + state->journals;
    if (!state->journals)
        return cli_quit(state->cli, CLI_FAILED, "no node that lost its memory has a journal to come back from");
    for (uint32_t i = 0; i < state->count; i++)
        if (state->nodes[i].health == NODE_LOST && state->nodes[i].recovery.has_journal &&
            (mcomp_node_recover(state->grid, i, MCOMP_RECOVER_JOURNAL, 0, timeout_ms, &error) != MCOMP_OK ||
             (state->nodes[i].recovery.has_other_copy && wait_for_recovery(state, i, &error) != MCOMP_OK)))
            return cli_fail(state->cli, &error, false);
    return wait_until_serving(state, expected);
}

/** Has the coordinator restore its snapshot. If that proves to be damaged, and another process has a copy of the same
 *  snapshot, continues with that one. An older snapshot would lose more than the user has agreed to. */
static enum mcomp_status order_recovery(struct grid_state *state, unsigned choice, uint32_t *coordinator,
                                        struct mcomp_error *error)
{
    uint32_t timeout_ms = cli_other_timeout_ms(state->cli, CLI_TIMEOUT_DEFAULT_MS);
    for (uint32_t copies = 2 * state->count;; copies--) {
        const struct mcomp_recovery *now = &state->nodes[*coordinator].recovery, before = *now;
        enum mcomp_status status =
            mcomp_node_recover(state->grid, *coordinator, (enum mcomp_recover_choice)choice,
                               choice == MCOMP_RECOVER_EMPTY ? 0 : before.saved_file, timeout_ms, error);
        if (status == MCOMP_OK)
            status = wait_for_recovery(state, *coordinator, error);
        query_nodes(state);
        bool was_rejected =
            state->nodes[*coordinator].health != NODE_UNREACHABLE &&
            (now->saved_file != before.saved_file || strcmp(now->saved_problem, before.saved_problem) != 0);
        if (status == MCOMP_OK || choice == MCOMP_RECOVER_EMPTY || !was_rejected || copies == 1 || !state->lost ||
            state->snapshot_node == state->count ||
            state->nodes[state->snapshot_node].recovery.saved_round != before.saved_round)
            return status;
        *coordinator = state->snapshot_node;
        cli_message(state->cli, "warning: trying the copy of node %" PRIu32 ", because %s", *coordinator, error->text);
    }
}

static enum cli_exit run_recovery(struct grid_state *state, unsigned choice)
{
    struct mcomp_error error;
    uint32_t coordinator = state->snapshot_node;
    if (choice == MCOMP_RECOVER_JOURNAL)
        return recover_from_journals(state);
    if (choice == MCOMP_RECOVER_EMPTY && state->nodes[mcomp_nodes(state->grid) - 1].health == NODE_LOST)
        coordinator = mcomp_nodes(state->grid) - 1; /* its disk has the names of the regions */
    else if (choice == MCOMP_RECOVER_EMPTY)
        for (coordinator = 0; state->nodes[coordinator].health != NODE_LOST;)
            coordinator++;
    if (coordinator == state->count)
        return cli_quit(
            state->cli, CLI_FAILED,
            "no node has a usable snapshot: 'mcomp snapshot restore FILE' restores any intact file, and 'mcomp recover "
            "empty' lets the nodes start with zeros");
    if (order_recovery(state, choice, &coordinator, &error) != MCOMP_OK)
        return cli_fail(state->cli, &error, false);
    const char *report = state->nodes[coordinator].recovery.doing;
    if (state->nodes[coordinator].health == NODE_SERVING &&
        strncmp(report, RESTORE_WARNING_PREFIX, strlen(RESTORE_WARNING_PREFIX)) == 0)
        cli_message(state->cli, "%s (see the log of node %" PRIu32 ")", report, coordinator);
    if (state->cli->json)
        return cli_json_done(state->cli, output_json(state_json(state)));
    printf("done: %" PRIu32 " of %" PRIu32 " nodes serve\n", state->serving, state->count);
    return CLI_DONE;
}

/** Returns true if the council has a leader, and all nodes answer and are not recovering by themselves. */
static bool has_settled(struct grid_state *state)
{
    council_query(state->grid, cli_timeout_ms(state->cli), &state->council);
    if (state->council.problem[0] || state->council.missing[0])
        return false;
    query_nodes(state);
    for (uint32_t i = 0; i < state->count; i++) {
        const struct node_report *node = &state->nodes[i];
        if (node->health == NODE_UNREACHABLE || node->recovery.working || node->recovery.restoring)
            return false;
    }
    return true;
}

/** Queries the council. Its members need a few seconds to find that they have lost their majority, and that they can
 *  recover. So this waits while their state is uncertain, and with `expects_loss` until they work or can recover. */
static void query_council(struct grid_state *state, bool expects_loss)
{
    const struct council_report *council = &state->council;
    uint32_t timeout_ms = cli_timeout_ms(state->cli);
    uint64_t end_ns = clock_mono_ns() + MAX(timeout_ms, MISSING_WAIT_MS) * NS_PER_MS;
    for (;;) {
        council_query(state->grid, timeout_ms, &state->council);
        if (council->is_working || council->can_recover || !(expects_loss || council->is_uncertain) ||
            clock_mono_ns() >= end_ns)
            return;
        (void)poll(NULL, 0, POLL_INTERVAL_MS);
    }
}

/** Recovers a council that has lost its majority, if the user agrees. Until then, the nodes cannot tell what they have
 *  lost. */
static enum cli_exit recover_council(struct grid_state *state, bool is_confirmed, bool interactive)
{
    const struct cli *cli = state->cli;
    struct err err;
    if (!cli->json)
        printf("most members of the council have lost their directories, so it cannot decide which processes serve\n\n"
               "  council   the council continues with the log of node %" PRIu32
               ", and each node with its newest copy.\n"
               "            If that member was down before the loss, writes since then may be missing.\n"
               "            The machines that were replaced must stay off\n\n",
               state->council.survivor);
    fflush(stdout);
    if (!is_confirmed && !(interactive && confirm_choice(CHOICE_COUNCIL))) {
        if (cli->json) {
            query_nodes(state);
            if (!output_json(state_json(state)))
                return cli_json_done(cli, false);
        }
        return cli_quit(cli, CLI_FAILED, "nothing was changed: to continue, run 'mcomp recover --yes council'");
    }
    /* The surviving journals may be of different times, so tell the processes to accept them. The wait is limited,
     * because some cannot respond until the council works. */
    journal_times_accept(cli, state->grid, CLI_TIMEOUT_DEFAULT_MS);
    if (council_recover(state->grid, state->council.survivor, cli_timeout_ms(cli), &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    uint32_t wait_ms = MAX(cli_timeout_ms(cli), COUNCIL_WAIT_MS);
    uint64_t end_ns = clock_mono_ns() + wait_ms * NS_PER_MS;
    uint64_t grace_end_ns = clock_mono_ns() + MISSING_WAIT_MS * NS_PER_MS;
    while (!has_settled(state) && clock_mono_ns() < (state->council.missing[0] ? grace_end_ns : end_ns))
        (void)poll(NULL, 0, POLL_INTERVAL_MS);
    if (state->council.problem[0])
        return cli_quit(cli, CLI_FAILED, "the council has no leader yet: %s", state->council.problem);
    state->has_recovered_council = true;
    if (!cli->json)
        printf("the council works again\n");
    return CLI_DONE;
}

/** Reports the state of a grid in which no node's data is to be replaced. */
static enum cli_exit report_state(const struct grid_state *state, unsigned choice)
{
    enum cli_exit code =
        (state->council.problem[0] || state->council.missing[0]) && state->unreachable ? CLI_FAILED : CLI_DONE;
    /* A node that does not answer may be the one to recover. */
    if (code == CLI_DONE && state->unreachable && choice != CHOICE_COUNCIL)
        code = CLI_UNREACHABLE;
    /* The other choices concern only lost nodes, so they are complete if there are none. */
    if (code == CLI_DONE && choice == MCOMP_RECOVER_REWIND && !state->has_recovered_council) {
        cli_message(state->cli, "the grid was not rewound: to replace its data, run 'mcomp snapshot restore newest'");
        code = CLI_FAILED;
    }
    if (state->cli->json)
        return cli_json_done(state->cli, output_json(state_json(state))) == CLI_DONE ? code : CLI_FAILED;
    if (state->unreachable || state->lost)
        explain_state(state);
    if (state->council.problem[0])
        printf("the council has no leader: %s\n", state->council.problem);
    if (state->council.missing[0])
        printf(COUNCIL_MISSING_FORMAT "\n", state->council.missing);
    else if (state->lost)
        printf("run 'mcomp recover' to choose how the lost nodes continue\n");
    else if (state->council.problem[0] && state->unreachable)
        printf("start or replace the missing members, and run this command again\n");
    else if (state->has_recovered_council && code == CLI_DONE)
        printf("done: %" PRIu32 " of %" PRIu32 " nodes serve\n", state->serving, state->count);
    else if (code != CLI_DONE && state->unreachable)
        printf("start the nodes that do not answer, and run this command again\n");
    else
        printf("no node that answers has lost its memory: there is nothing to recover\n");
    return code;
}

/** Makes the nodes serve journals of different times, if the user agrees. */
static enum cli_exit accept_journals(struct grid_state *state, const char *refusal, bool is_confirmed, bool may_ask)
{
    const struct cli *cli = state->cli;
    char again[ERR_TEXT_BYTES];
    if (!cli->json)
        printf("%s\n\n"
               "  journal   each node continues with what its journal has. Transactions across nodes may be\n"
               "            half applied. 'mcomp snapshot restore' can then return all nodes to one instant\n\n",
               refusal);
    fflush(stdout);
    if (!is_confirmed && !(may_ask && confirm_choice(MCOMP_RECOVER_JOURNAL)))
        return cli_quit(cli, CLI_FAILED,
                        "the journals may lack changes, and nothing was changed: to continue, run 'mcomp recover --yes "
                        "journal'");
    journal_times_accept(cli, state->grid, cli_timeout_ms(cli));
    if (journal_times_find_refusal(cli, state->grid, again))
        return cli_quit(cli, CLI_FAILED, "not all processes were reached: run this command again");
    return wait_until_serving(state, state->count);
}

static enum cli_exit choose_and_recover(struct grid_state *state, const struct recover_settings *settings,
                                        unsigned choice)
{
    const struct cli *cli = state->cli;
    bool interactive = isatty(STDIN_FILENO) && cli->err_terminal && !cli->json;
    query_council(state, choice == CHOICE_COUNCIL);
    enum cli_exit code = state->council.can_recover ? recover_council(state, settings->yes, interactive) : CLI_DONE;
    if (code != CLI_DONE)
        return code;
    if (choice == CHOICE_COUNCIL && !state->council.is_working)
        return cli_quit(
            cli, CLI_FAILED,
            "start any machine that is off: the council can be recovered only while all its members run, and most have lost their directories: %s",
            state->council.problem[0] ? state->council.problem
                                      : "none responds, or this is no administrator's certificate");
    /* If no node responds, query_nodes() reports each of them. */
    (void)!mcomp_refresh_nodes(state->grid, cli_timeout_ms(cli), NULL);
    state->count = mcomp_total_nodes(state->grid);
    query_nodes(state);
    char refusal[ERR_TEXT_BYTES];
    if (state->unreachable && journal_times_find_refusal(cli, state->grid, refusal))
        return accept_journals(state, refusal, settings->yes && choice == MCOMP_RECOVER_JOURNAL,
                               interactive && (!choice || choice == MCOMP_RECOVER_JOURNAL));
    if (state->lost == 0 || choice == CHOICE_COUNCIL)
        return report_state(state, choice);
    count_changes(state);
    if (!cli->json) {
        explain_state(state);
        if (!settings->yes)
            explain_choices(state);
        if (!settings->yes || choice == MCOMP_RECOVER_EMPTY)
            explain_names(state);
        fflush(stdout);
    }
    if (!choice && interactive)
        choice = prompt_choice();
    else if (choice && !settings->yes && !confirm_choice(choice))
        choice = 0;
    if (choice && choice != CHOICE_COUNCIL)
        return run_recovery(state, choice);
    if (cli->json && !output_json(state_json(state)))
        return cli_json_done(cli, false);
    return cli_quit(cli, CLI_FAILED, "nothing was changed%s",
                    interactive ? "" : ": to choose, run 'mcomp recover --yes CHOICE'");
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct recover_settings *settings = opaque;
    struct grid_state state = {.cli = cli};
    unsigned choice = settings->choice ? find_choice(settings->choice) : 0;
    if (settings->choice && !choice)
        return cli_quit(cli, CLI_USAGE, "'%s' is not a choice: use journal, rewind, snapshot, empty or council",
                        settings->choice);
    if (settings->yes && !choice)
        return cli_quit(cli, CLI_USAGE, "--yes needs a CHOICE: journal, rewind, snapshot, empty or council");
    if (choice && !settings->yes && !(isatty(STDIN_FILENO) && cli->err_terminal))
        return cli_quit(cli, CLI_USAGE, "this changes the data of nodes, and there is no terminal: confirm with --yes");
    if (cli_open(cli, 0, &state.grid) != MCOMP_OK)
        return CLI_FAILED;
    state.count = mcomp_total_nodes(state.grid);
    state.nodes = calloc(GRID_NODES_MAX, sizeof *state.nodes);
    enum cli_exit code = CLI_FAILED;
    if (state.nodes)
        code = choose_and_recover(&state, settings, choice);
    else
        cli_message(cli, "out of memory");
    free(state.nodes);
    mcomp_close(state.grid);
    return code;
}

const struct command command_recover = {
    .name = "recover",
    .timeout_ms = 3000,
    .timeout_note = "10s to begin the recovery",
    .summary = "choose how nodes that lost their memory continue",
    .description = "A reboot clears a node's memory. If all nodes lost theirs, the grid restores its\n"
                   "newest snapshot by itself. If there is none, or other nodes have changed since,\n"
                   "continuing either mixes data of two moments or loses recent writes, so these\n"
                   "nodes refuse requests until you choose:\n"
                   "  journal   these nodes get all that is in their journals (journal = \"1s\"),\n"
                   "            or with two copies, in those of their other processes.\n"
                   "            It also accepts journals that are old, or copies of open files\n"
                   "  rewind    all nodes go back to the newest snapshot\n"
                   "  snapshot  only the nodes that lost their memory do; the others keep their data\n"
                   "  empty     these nodes start with zeros; the others keep their data\n"
                   "  council   with two copies: only repair a council whose majority has lost its\n"
                   "            disks. The other choices do that first, too\n"
                   "Without CHOICE, show what is lost and the cost of each choice, and ask on a\n"
                   "terminal. on_loss in mcomp.cfg makes the choice in advance.",
    .examples = "  mcomp recover\n"
                "  mcomp recover --yes snapshot",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct recover_settings),
    .run = run,
};
