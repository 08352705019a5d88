/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp recover: what to do when some nodes have lost their memory and others have not. The nodes do the work; this explains, asks and waits. */
#include <inttypes.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "mcomp_look.h"
#include "mcomp_recover.h"

#define LOOK_AGAIN_MS 200
#define LIST_BYTES 96u

struct recover_settings {
    const char *choice; /* NULL: ask */
    bool yes;
};

static const struct arg_spec options[] = {
    {.name = "yes", .letter = 'y', .kind = ARG_FLAG, .offset = offsetof(struct recover_settings, yes),
     .help = "do not ask for confirmation; required when there is\nno terminal"},
};

static const struct arg_spec operands[] = {
    {.name = "CHOICE", .kind = ARG_TEXT, .optional = true, .words = "journal|rewind|snapshot|empty", .offset = offsetof(struct recover_settings, choice),
     .help = "journal, rewind, snapshot or empty; default: explain\nthem all"},
};

/** By enum mcomp_recover_choice; NULL: not for people. */
static const char *const choice_names[] = {
    [MCOMP_RECOVER_REWIND] = "rewind", [MCOMP_RECOVER_SNAPSHOT] = "snapshot", [MCOMP_RECOVER_EMPTY] = "empty", [MCOMP_RECOVER_JOURNAL] = "journal"};
#define CHOICES (sizeof choice_names / sizeof choice_names[0])

enum standing { STANDING_SERVES, STANDING_LOST, STANDING_SILENT };

struct looked {
    enum standing standing;
    bool tells_snapshots;           /* false: its server is of the first release, which knows nothing of this; it may have some */
    struct mcomp_recovery recovery; /* unless SILENT */
    struct mcomp_error error;       /* SILENT */
};

struct scene {
    const struct cli *cli;
    struct mcomp *grid;    /* borrowed */
    struct looked *nodes;  /* owned */
    uint32_t count, serving, lost, silent;
    uint32_t journals;     /* lost nodes that can come back from theirs */
    uint32_t holder;       /* of the newest snapshot; count: there is none */
    uint64_t changed_pages; /* of nodes that serve, since that snapshot */
    bool changed_less;      /* or fewer: not all were counted */
};

/* ---- looking ---- */

static bool is_served(const struct mcomp_recovery *recovery)
{
    return recovery->restore_state == MCOMP_RESTORE_STATE_NONE || recovery->restore_state == MCOMP_RESTORE_STATE_BEGUN;
}

/** Of a server of the first release only the state is known. */
static bool look_at(struct scene *scene, uint32_t index, uint32_t timeout_ms)
{
    struct looked *node = &scene->nodes[index];
    struct mcomp_node_status said;
    enum mcomp_status status = mcomp_node_recovery(scene->grid, index, 1, &node->recovery, timeout_ms, &node->error);
    node->tells_snapshots = status != MCOMP_UNIMPLEMENTED;
    if (!node->tells_snapshots) {
        status = mcomp_node_status(scene->grid, index, &said, timeout_ms, &node->error);
        node->recovery = (struct mcomp_recovery){.restore_state = status == MCOMP_OK ? said.restore_state : MCOMP_RESTORE_STATE_NONE};
    }
    return status == MCOMP_OK;
}

static void look(struct scene *scene)
{
    uint32_t timeout_ms = cli_timeout_ms(scene->cli);
    scene->serving = scene->lost = scene->silent = scene->journals = 0;
    scene->holder = scene->count;
    for (uint32_t i = 0; i < scene->count; i++) {
        struct looked *node = &scene->nodes[i];
        bool answers = look_at(scene, i, timeout_ms);
        node->standing = !answers ? STANDING_SILENT : is_served(&node->recovery) ? STANDING_SERVES : STANDING_LOST;
        scene->serving += node->standing == STANDING_SERVES;
        scene->lost += node->standing == STANDING_LOST;
        scene->silent += node->standing == STANDING_SILENT;
        scene->journals += node->standing == STANDING_LOST && node->recovery.has_journal;
        if (answers && node->recovery.saved_round &&
            (scene->holder == scene->count || node->recovery.saved_round > scene->nodes[scene->holder].recovery.saved_round))
            scene->holder = i;
    }
}

/** Whether the node has data of a newer snapshot than this, which may be damaged or gone by now. It counts only what was written since it was restored. */
static bool is_from_newer(const struct scene *scene, uint32_t node, uint32_t round)
{
    struct mcomp_node_status said;
    struct mcomp_error ignored;
    return mcomp_node_status(scene->grid, node, &said, cli_timeout_ms(scene->cli), &ignored) == MCOMP_OK && said.restore_file && said.restore_round > round;
}

/** What nodes that serve would lose by going back. */
static void count_changes(struct scene *scene)
{
    uint64_t k = mcomp_segment_size(scene->grid);
    uint32_t round = scene->holder < scene->count ? scene->nodes[scene->holder].recovery.saved_round : 0;
    struct mcomp_error ignored;
    for (uint32_t i = 0; scene->holder < scene->count && i < scene->count; i++) {
        struct mcomp_map_cell cell = {0};
        if (scene->nodes[i].standing != STANDING_SERVES)
            continue;
        if (is_from_newer(scene, i, round)) {
            scene->changed_pages += k / MCOMP_PAGE_BYTES;
            scene->changed_less = true;
        } else if (mcomp_map(scene->grid, i * k, k, k, round, &cell, NULL, cli_timeout_ms(scene->cli), &ignored) == MCOMP_OK) {
            scene->changed_pages += cell.pages_changed;
        }
    }
}

/* ---- explaining ---- */

/** "node 1" or "nodes 0, 2". */
static const char *list_nodes(const struct scene *scene, enum standing standing, char text[LIST_BYTES])
{
    size_t used = 0, listed = 0;
    for (uint32_t i = 0; i < scene->count && used < LIST_BYTES - 16; i++)
        if (scene->nodes[i].standing == standing)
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

static void explain_state(const struct scene *scene)
{
    char when[CLOCK_TEXT_BYTES], age[UNITS_TEXT_BYTES], list[LIST_BYTES];
    for (uint32_t i = 0; i < scene->count; i++) {
        const struct looked *node = &scene->nodes[i];
        if (node->standing == STANDING_SILENT)
            printf("node %" PRIu32 " does not answer: %s\n", i, node->error.text);
        else if (node->standing == STANDING_LOST && node->recovery.lost_ns)
            printf("node %" PRIu32 " lost its memory: found at %s, %s ago\n", i, clock_format_utc(node->recovery.lost_ns, when),
                   units_format_duration(age_ns(node->recovery.lost_ns), age));
        else if (node->standing == STANDING_LOST)
            printf("node %" PRIu32 " has data from two moments, because a restore was interrupted\n", i);
        if (node->standing != STANDING_SILENT && !node->tells_snapshots)
            printf("node %" PRIu32 " runs an earlier version, which does not report its snapshots: if it has newer ones, upgrade it first\n", i);
        if (node->standing != STANDING_SILENT && node->recovery.missing[0])
            printf("node %" PRIu32 " cannot reach %s, whose machine may have a newer snapshot: start it first, if it will come back\n", i,
                   node->recovery.missing);
        if (node->standing != STANDING_SILENT && node->recovery.saved_problem[0])
            printf("node %" PRIu32 " has snapshots that cannot be used: %s\n", i, node->recovery.saved_problem);
    }
    if (scene->silent)
        printf("if a machine will not come back, replace it: its nodes can then be recovered, too (see 'Replace a machine' in docs/operations.md)\n");
    if (scene->serving)
        printf("%s %s\n", list_nodes(scene, STANDING_SERVES, list), scene->serving > 1 ? "have their data and serve it" : "has its data and serves it");
    if (scene->holder == scene->count) {
        printf("no node has a usable snapshot\n");
        return;
    }
    uint64_t cut_ns = scene->nodes[scene->holder].recovery.saved_cut_ns;
    printf("the newest snapshot is from %s, %s ago, on node %" PRIu32 "\n", clock_format_utc(cut_ns, when), units_format_duration(age_ns(cut_ns), age),
           scene->holder);
}

static void explain_journals(const struct scene *scene)
{
    printf("  journal   ");
    for (uint32_t i = 0, listed = 0; i < scene->count; i++)
        if (scene->nodes[i].standing == STANDING_LOST && scene->nodes[i].recovery.has_journal)
            printf("%s%" PRIu32, listed++ ? ", " : scene->journals > 1 ? "nodes " : "node ", i);
    printf(" get%s all that %s, which may lack the last second before the power cut,\n"
           "            or what --salvage-journal has reported as lost%s\n", scene->journals > 1 ? "" : "s",
           scene->journals > 1 ? "their journals have" : "its journal has", scene->serving ? ".\n            The others keep their data" : "");
}

static void explain_choices(const struct scene *scene)
{
    char lost[LIST_BYTES], serving[LIST_BYTES], size[UNITS_TEXT_BYTES];
    bool several = scene->lost > 1;
    list_nodes(scene, STANDING_LOST, lost);
    printf("\n");
    if (scene->journals)
        explain_journals(scene);
    if (scene->holder < scene->count) {
        printf("  rewind    all nodes go back to the snapshot, so all data is from one moment.");
        if (scene->serving)
            printf(" Newer writes are\n            lost on %s, too: %s%" PRIu64 " page%s, %s", list_nodes(scene, STANDING_SERVES, serving),
                   scene->changed_less ? "up to " : "", scene->changed_pages, scene->changed_pages == 1 ? "" : "s",
                   units_format_bytes(scene->changed_pages * MCOMP_PAGE_BYTES, size));
        printf("\n  snapshot  %s get%s the data of the snapshot%s\n", lost, several ? "" : "s",
               scene->serving ? ", the others keep theirs. The data is from two\n            moments, so related data on different nodes may not match" : "");
    }
    printf("  empty     %s start%s with zeros%s\n", lost, several ? "" : "s", scene->serving ? ", the others keep their data" : "");
    if (scene->nodes[scene->count - 1].standing == STANDING_LOST && scene->serving)
        printf("\nThe names of all regions and locks were on node %" PRIu32 ". %sfter 'empty', there are none. On the other\n"
               "nodes, the data that they stood for stays as it is.\n", scene->count - 1,
               scene->holder < scene->count ? "After 'snapshot', newer names are missing, and a" : "A");
}

static json_t *scene_json(const struct scene *scene)
{
    static const char *const standings[] = {"serves", "lost", "silent"};
    json_t *nodes = json_array();
    for (uint32_t i = 0; i < scene->count; i++) {
        const struct looked *node = &scene->nodes[i];
        json_t *object = json_pack("{s:i, s:s}", "node", (int)i, "state", standings[node->standing]);
        if (node->standing == STANDING_SILENT) {
            json_object_set_new(object, "error", cli_error_json(&node->error));
        } else {
            json_object_set_new(object, "lost_ns", output_json_number(node->recovery.lost_ns));
            json_object_set_new(object, "recovery", output_json_text(node->recovery.doing));
            json_object_set_new(object, "has_journal", json_boolean(node->recovery.has_journal));
            json_object_set_new(object, "missing_process", output_json_text(node->recovery.missing));
            json_object_set_new(object, "snapshot_round", output_json_number(node->recovery.saved_round));
            json_object_set_new(object, "snapshot_cut_utc_ns", output_json_number(node->recovery.saved_cut_ns));
            json_object_set_new(object, "snapshot_problem",
                                output_json_text(node->tells_snapshots ? node->recovery.saved_problem : "an earlier version, which does not report them"));
        }
        json_array_append_new(nodes, object);
    }
    json_t *snapshot = scene->holder < scene->count ? json_pack("{s:i, s:o, s:o}", "node", (int)scene->holder, "cut_utc_ns",
                                                                output_json_number(scene->nodes[scene->holder].recovery.saved_cut_ns), "changed_pages",
                                                                output_json_number(scene->changed_pages))
                                                    : json_null();
    return json_pack("{s:o, s:o}", "nodes", nodes, "snapshot", snapshot);
}

/* ---- choosing ---- */

/** 0: none of these. */
static unsigned find_choice(const char *text)
{
    for (unsigned i = 1; i < CHOICES; i++)
        if (choice_names[i] && strcmp(text, choice_names[i]) == 0)
            return i;
    return 0;
}

/** Ask on the terminal. 0: nothing is to be done. */
static unsigned ask_choice(void)
{
    char answer[32];
    fprintf(stderr, "\nWhich one? [nothing] ");
    fflush(stderr);
    if (!fgets(answer, sizeof answer, stdin))
        return 0;
    answer[strcspn(answer, "\r\n")] = 0;
    return find_choice(answer);
}

static bool is_agreed(unsigned choice)
{
    fprintf(stderr, "\n%s: are you sure? [y/N] ", choice_names[choice]);
    fflush(stderr);
    return cli_is_agreed();
}

/* ---- doing ---- */

/** Wait until the node that does it is through, showing how it goes. */
static enum mcomp_status await(struct scene *scene, uint32_t actor, struct mcomp_error *error)
{
    struct mcomp_recovery recovery;
    char shown[MCOMP_RECOVERY_TEXT_BYTES] = "";
    for (;;) {
        enum mcomp_status status = mcomp_node_recovery(scene->grid, actor, 0, &recovery, cli_other_timeout_ms(scene->cli, CLI_TIMEOUT_DEFAULT_MS), error);
        if (status != MCOMP_OK)
            return status;
        if (!recovery.working)
            break;
        if (scene->cli->err_terminal && recovery.doing[0] && strcmp(shown, recovery.doing) != 0)
            fprintf(stderr, "%s\n", recovery.doing);
        memcpy(shown, recovery.doing, sizeof shown);
        (void)poll(NULL, 0, LOOK_AGAIN_MS);
    }
    if (!recovery.failure[0])
        return MCOMP_OK;
    *error = (struct mcomp_error){.status = MCOMP_UNAVAILABLE, .node = actor};
    snprintf(error->text, sizeof error->text, "node %" PRIu32 " failed: %s", actor, recovery.failure);
    return error->status;
}

/** Each lost node comes back from its own journal. They do not answer while they read it. */
static enum cli_exit come_back(struct scene *scene)
{
    struct mcomp_error error;
    uint32_t timeout_ms = cli_other_timeout_ms(scene->cli, CLI_TIMEOUT_DEFAULT_MS), wanted = scene->serving + scene->journals;
    uint64_t end_ns = clock_mono_ns() + (uint64_t)timeout_ms * 1000000u;
    if (!scene->journals)
        return cli_quit(scene->cli, CLI_FAILED, "no node that lost its memory has a journal to come back from");
    for (uint32_t i = 0; i < scene->count; i++)
        if (scene->nodes[i].standing == STANDING_LOST && scene->nodes[i].recovery.has_journal &&
            mcomp_node_recover(scene->grid, i, MCOMP_RECOVER_JOURNAL, 0, timeout_ms, &error) != MCOMP_OK)
            return cli_fail(scene->cli, &error, false);
    do {
        (void)poll(NULL, 0, LOOK_AGAIN_MS);
        look(scene);
    } while (scene->serving < wanted && clock_mono_ns() < end_ns);
    if (scene->cli->json)
        return cli_json_done(scene->cli, output_json(scene_json(scene)));
    printf("%s: %" PRIu32 " of %" PRIu32 " nodes serve\n", scene->serving < wanted ? "nodes are still reading their journals" : "done", scene->serving,
           scene->count);
    return CLI_DONE;
}

static enum cli_exit carry_out(struct scene *scene, unsigned choice)
{
    struct mcomp_error error;
    uint32_t actor = scene->holder;
    uint64_t file = 0;
    if (choice == MCOMP_RECOVER_JOURNAL)
        return come_back(scene);
    if (choice == MCOMP_RECOVER_EMPTY)
        for (actor = 0; scene->nodes[actor].standing != STANDING_LOST;)
            actor++;
    else if (actor < scene->count)
        file = scene->nodes[actor].recovery.saved_file;
    if (actor == scene->count)
        return cli_quit(scene->cli, CLI_FAILED, "no node has a usable snapshot: 'mcomp snapshot restore FILE' restores any intact file, and 'mcomp recover "
                        "empty' lets the nodes start with zeros");
    uint32_t timeout_ms = cli_other_timeout_ms(scene->cli, CLI_TIMEOUT_DEFAULT_MS);
    if (mcomp_node_recover(scene->grid, actor, (enum mcomp_recover_choice)choice, file, timeout_ms, &error) != MCOMP_OK ||
        await(scene, actor, &error) != MCOMP_OK)
        return cli_fail(scene->cli, &error, false);
    look(scene);
    if (scene->cli->json)
        return cli_json_done(scene->cli, output_json(scene_json(scene)));
    printf("done: %" PRIu32 " of %" PRIu32 " nodes serve\n", scene->serving, scene->count);
    return CLI_DONE;
}

static enum cli_exit decide(struct scene *scene, const struct recover_settings *settings, unsigned choice)
{
    const struct cli *cli = scene->cli;
    bool asks = isatty(STDIN_FILENO) && cli->err_terminal && !cli->json;
    look(scene);
    if (scene->lost == 0) {
        if (cli->json)
            return cli_json_done(cli, output_json(scene_json(scene)));
        if (scene->silent)
            explain_state(scene);
        printf("no node that answers has lost its memory: there is nothing to recover\n");
        return CLI_DONE;
    }
    count_changes(scene);
    if (!cli->json) {
        explain_state(scene);
        if (!settings->yes)
            explain_choices(scene);
        fflush(stdout);
    }
    if (!choice && asks)
        choice = ask_choice();
    else if (choice && !settings->yes && !is_agreed(choice))
        choice = 0;
    if (choice)
        return carry_out(scene, choice);
    if (cli->json && !output_json(scene_json(scene)))
        return cli_json_done(cli, false);
    return cli_quit(cli, CLI_FAILED, "nothing was changed%s", asks ? "" : ": to choose, run 'mcomp recover --yes CHOICE'");
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct recover_settings *settings = opaque;
    struct scene scene = {.cli = cli};
    unsigned choice = settings->choice ? find_choice(settings->choice) : 0;
    if (settings->choice && !choice)
        return cli_quit(cli, CLI_USAGE, "'%s' is not a choice: use journal, rewind, snapshot or empty", settings->choice);
    if (settings->yes && !choice)
        return cli_quit(cli, CLI_USAGE, "--yes needs a CHOICE: journal, rewind, snapshot or empty");
    if (choice && !settings->yes && !(isatty(STDIN_FILENO) && cli->err_terminal))
        return cli_quit(cli, CLI_USAGE, "this changes the data of nodes, and there is no terminal: confirm with --yes");
    if (cli_open(cli, 0, &scene.grid) != MCOMP_OK)
        return CLI_FAILED;
    scene.count = mcomp_nodes(scene.grid);
    scene.nodes = calloc(scene.count, sizeof *scene.nodes);
    enum cli_exit code = CLI_FAILED;
    if (scene.nodes)
        code = decide(&scene, settings, choice);
    else
        cli_message(cli, "out of memory");
    free(scene.nodes);
    mcomp_close(scene.grid);
    return code;
}

const struct command command_recover = {
    .name = "recover",
    .timeout_ms = 3000,
    .timeout_note = "10s to begin the recovery",
    .summary = "choose how nodes that lost their memory continue",
    .description = "A reboot clears a node's memory. If all nodes lost theirs, the grid restores its\n"
                   "newest snapshot by itself. If only some did, and the others have changed since,\n"
                   "continuing either mixes data of two moments or loses recent writes, so these\n"
                   "nodes refuse requests until you choose:\n"
                   "  journal   these nodes get all that is in their journals (journal = \"1s\")\n"
                   "  rewind    all nodes go back to the newest snapshot\n"
                   "  snapshot  only the nodes that lost their memory do; the others keep their data\n"
                   "  empty     these nodes start with zeros; the others keep their data\n"
                   "Without CHOICE, show what is lost and the cost of each choice, and ask on a\n"
                   "terminal. on_loss in mcomp.cfg makes the choice in advance.",
    .examples = "  mcomp recover\n"
                "  mcomp recover --yes snapshot",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct recover_settings),
    .run = run,
};
