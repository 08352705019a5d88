/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot restore: a snapshot file into the grid that runs. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/interrupt.h"
#include "cli/name_argument.h"
#include "cli/output/output.h"
#include "cli/output/progress.h"
#include "cli/place.h"
#include "cli/protection.h"
#include "cli/snapshot/restore_owners.h"
#include "cli/snapshot/restore_part.h"
#include "cli/snapshot/snapshot.h"
#include "cli/snapshot/snapshot_argument.h"
#include "cli/table/restore_table.h"
#include "client/handle.h"
#include "client/regions/policy.h"
#include "mcomp_dict.h"
#include "mcomp_look.h"
#include "restore/restore.h"
#include "restore/tables/stored_table.h"

struct restore_settings {
    const char *file;
    struct arg_place at;
    struct arg_list rest; /* the operands after ADDR, from which run() sets the next three */
    uint64_t length; /* 0: it is left out */
    struct arg_place *others; /* ARG_OPERANDS_MAX elements */
    size_t other_count;
    bool yes, force;
};

static const struct arg_spec options[] = {
    {.name = "yes", .letter = 'y', .kind = ARG_FLAG, .offset = offsetof(struct restore_settings, yes),
     .help = "do not ask for confirmation; required when there is\n"
             "no terminal"},
    PROTECTION_FORCE_OPTION(struct restore_settings),
};

static const struct arg_spec operands[] = {
    {.name = "FILE", .kind = ARG_FILE, .offset = offsetof(struct restore_settings, file), .help = SNAPSHOT_ARGUMENT_HELP},
    {.name = "ADDR", .kind = ARG_PLACE, .optional = true, .offset = offsetof(struct restore_settings, at),
     .help = "only this part: an address, or NAME or NAME+OFFSET of\na region"},
    {.name = "LEN|NAME", .kind = ARG_LIST, .optional = true, .offset = offsetof(struct restore_settings, rest),
     .help = "number of bytes, which a region does not need; or\nthe names of further regions"},
};

/* ---- before anything is changed ---- */

static void take_progress(void *arg, uint64_t done, uint64_t bytes)
{
    struct progress *progress = arg;
    progress->total = bytes;
    progress_update(progress, done, clock_mono_ns());
}

static void take_problem(void *arg UNUSED, const struct snapshot_problem *problem)
{
    (void)problem; /* the first of them is in the error */
}

static enum mcomp_status verify(const struct cli *cli, const char *path, uint64_t *elapsed_ns, struct err *err)
{
    struct progress progress;
    uint64_t chunks, begin_ns = clock_mono_ns();
    progress_begin(&progress, "verify", PROGRESS_UNKNOWN, cli->err_terminal, begin_ns);
    enum mcomp_status status = snapshot_verify(path, take_problem, take_progress, &progress, &chunks, err);
    progress_end(&progress);
    *elapsed_ns = clock_mono_ns() - begin_ns;
    if (status == MCOMP_OK)
        return status;
    struct err why = *err;
    return err_set(err, status, "%s; nothing was changed ('mcomp snapshot verify' lists all problems)", why.text);
}

static void warn_if_foreign(const struct cli *cli, struct mcomp *grid, struct snapshot_reader *reader)
{
    const char *source = snapshot_reader_header(reader)->grid;
    if (strcmp(source, mcomp_name(grid)) != 0)
        cli_message(cli, "warning: the snapshot is from grid %s, but the target is grid %s", OUTPUT_ESCAPED(source), mcomp_name(grid));
}

/** Ask on the terminal. */
static bool is_agreed(const struct restore_plan *plan)
{
    const Mcomp__Snapshot__V1__Header *header = snapshot_reader_header(plan->reader);
    char size[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES];
    fprintf(stderr, "This replaces all %s of grid %s with the snapshot of grid %s taken at %s.\nAre you sure? [y/N] ",
            units_format_bytes(restore_grid_bytes(plan), size), mcomp_name(plan->grid), OUTPUT_ESCAPED(header->grid),
            snapshot_format_time(header->cut_utc_ns, when));
    fflush(stderr);
    return cli_is_agreed();
}

/* ---- while it runs ---- */

struct watcher {
    struct interrupt *interrupt; /* borrowed */
    struct progress progress;
};

static bool is_interrupted(void *arg)
{
    struct watcher *watcher = arg;
    return interrupt_take(watcher->interrupt);
}

static void show_progress(void *arg, uint64_t done)
{
    struct watcher *watcher = arg;
    progress_update(&watcher->progress, done, clock_mono_ns());
}

static void run_watched(const struct cli *cli, struct restore_plan *plan, struct interrupt *interrupt, enum restore_mode standing, uint64_t id,
                        struct restore_result *result)
{
    struct watcher watcher = {.interrupt = interrupt};
    plan->stop_fd = interrupt->fd;
    plan->stopped = is_interrupted;
    plan->progress = show_progress;
    plan->arg = &watcher;
    progress_begin(&watcher.progress, "restore", restore_grid_bytes(plan), cli->err_terminal && standing == RESTORE_FULL, clock_mono_ns());
    restore_run(plan, standing, id, result);
    progress_end(&watcher.progress);
}

/* ---- the outcome ---- */

static enum cli_exit report_failure(const struct cli *cli, const struct restore_plan *plan, const struct restore_result *result)
{
    struct mcomp_error error = result->error;
    char *end = error.text + strlen(error.text);
    size_t room = sizeof error.text - (size_t)(end - error.text);
    if (result->effect == RESTORE_UNTOUCHED)
        snprintf(end, room, "; nothing was changed");
    else if (result->serving > 0)
        snprintf(end, room, "; %" PRIu32 " of %" PRIu32 " nodes serve the snapshot, the others refuse requests: run the same command again to finish",
                 result->serving, plan->nodes);
    else
        snprintf(end, room, "; the nodes refuse requests until a restore completes: run the same command again");
    enum cli_exit code = cli_fail(cli, &error, false);
    return error.status == MCOMP_CANCELLED ? CLI_INTERRUPTED : code;
}

static json_t *result_json(const struct restore_plan *plan, const char *path, enum restore_mode standing, const struct restore_result *result,
                           uint64_t verify_ns)
{
    const Mcomp__Snapshot__V1__Header *header = snapshot_reader_header(plan->reader);
    uint64_t bytes = standing == RESTORE_FINISH ? 0 : restore_grid_bytes(plan);
    const struct {
        const char *key;
        uint64_t value;
    } numbers[] = {
        {"cut_utc_ns", header->cut_utc_ns},
        {"bytes", bytes},
        {"stored_bytes", result->stored_bytes},
        {"zeroed_bytes", result->zeroed_bytes},
        {"duration_ns", result->elapsed_ns},
        {"bytes_per_s", (uint64_t)((double)bytes * 1e9 / (double)(result->elapsed_ns ? result->elapsed_ns : 1))},
        {"verify_ns", verify_ns},
    };
    json_t *object = json_pack("{s:o, s:o, s:b, s:o, s:o}", "file", output_json_text(path), "grid", output_json_text(mcomp_name(plan->grid)),
                               "finished_earlier_run", standing == RESTORE_FINISH, "round", json_integer(header->round), "nodes",
                               json_integer(plan->nodes));
    for (size_t i = 0; object && i < sizeof numbers / sizeof *numbers; i++)
        json_object_set_new(object, numbers[i].key, output_json_number(numbers[i].value));
    return object;
}

static enum cli_exit report(const struct cli *cli, const struct restore_plan *plan, const char *path, enum restore_mode standing,
                            const struct restore_result *result, uint64_t verify_ns)
{
    char size[UNITS_TEXT_BYTES], took[UNITS_TEXT_BYTES], rate[UNITS_TEXT_BYTES], zeroed[UNITS_TEXT_BYTES];
    if (result->effect != RESTORE_DONE)
        return report_failure(cli, plan, result);
    if (result->regions_problem[0])
        cli_message(cli, "%s", result->regions_problem);
    if (cli->json)
        return cli_json_done(cli, output_json(result_json(plan, path, standing, result, verify_ns)));
    if (standing == RESTORE_FINISH) {
        printf("finished an earlier restore of %s: the grid serves its data\n", path);
        return CLI_DONE;
    }
    double seconds = (double)(result->elapsed_ns ? result->elapsed_ns : 1) / 1e9;
    printf("restored %s to %" PRIu32 " node%s in %s (%s/s), %s of it zeros\n", units_format_bytes(restore_grid_bytes(plan), size), plan->nodes,
           plan->nodes == 1 ? "" : "s", units_format_duration(result->elapsed_ns, took),
           units_format_bytes((uint64_t)((double)restore_grid_bytes(plan) / seconds), rate), units_format_bytes(result->zeroed_bytes, zeroed));
    return CLI_DONE;
}

/* ---- the command ---- */

static enum cli_exit fail_unchanged(const struct cli *cli, struct mcomp_error *error)
{
    strncat(error->text, "; nothing was changed", sizeof error->text - strlen(error->text) - 1);
    return cli_fail(cli, error, false);
}

/** Returns true if every node reports a journal. */
static bool has_journals(const struct restore_plan *plan)
{
    struct mcomp_journal journal;
    struct mcomp_error ignored;
    for (uint32_t node = 0; node < plan->nodes; node++)
        if (mcomp_node_journal(plan->grid, node, &journal, plan->timeout_ms, &ignored) != MCOMP_OK || journal.state == MCOMP_JOURNAL_STATE_NONE)
            return false;
    return true;
}

static enum cli_exit restore(const struct cli *cli, struct restore_plan *plan, const struct snapshot_argument *argument, bool yes)
{
    enum restore_mode standing;
    struct interrupt interrupt;
    struct restore_result result;
    struct mcomp_error error;
    struct err err;
    uint64_t id, verify_ns = 0;
    if (restore_probe(plan, &standing, &id, &error) != MCOMP_OK ||
        (standing != RESTORE_FINISH && stored_tables_track_idle(plan->reader) &&
         region_check_idle_tracking(plan->grid, &plan->grid->config, &error) != MCOMP_OK))
        return fail_unchanged(cli, &error);
    if (!yes && !is_agreed(plan))
        return cli_quit(cli, CLI_FAILED, "nothing was changed");
    if (standing == RESTORE_FULL && verify(cli, argument->path, &verify_ns, &err) != MCOMP_OK)
        return snapshot_argument_fail(cli, argument, &err);
    if (interrupt_open(&interrupt, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    run_watched(cli, plan, &interrupt, standing, id, &result);
    interrupt_close(&interrupt);
    enum cli_exit code = report(cli, plan, argument->name, standing, &result, verify_ns);
    if (code != CLI_DONE || argument->fd >= 0) /* only a local file may be missing on the nodes */
        return code;
    fflush(stdout);
    if (!snapshot_take_after_restore(cli, snapshot_reader_header(plan->reader)) && !cli->json)
        cli_message(cli, "run 'mcomp snapshot now': %s until the next snapshot",
                    has_journals(plan) ? "this data is only in memory and in the journals" : "without a journal, this data is only in memory");
    return code;
}

#define WHOLE UINT64_MAX /* as the address: none was given */
static const struct restore_settings defaults = {.at = {.address = WHOLE}};

static enum cli_exit run_whole(const struct cli *cli, const struct restore_settings *settings, struct mcomp *grid)
{
    struct restore_plan plan = {.grid = grid, .needs_all_regions = true, .timeout_ms = cli_timeout_ms(cli)};
    struct snapshot_argument argument;
    struct mcomp_error error;
    struct err err;
    enum cli_exit code = snapshot_argument_open(cli, settings->file, &argument);
    if (code != CLI_DONE)
        return code;
    enum mcomp_status refreshed = mcomp_refresh_nodes(grid, plan.timeout_ms, &error);
    plan.nodes = mcomp_total_nodes(grid);
    /* The data of a larger grid may fit, too. The restore checks that before it changes anything. */
    if (snapshot_reader_open_fitting(&plan.reader, argument.path, UINT64_MAX, &err) != MCOMP_OK)
        code = snapshot_argument_fail(cli, &argument, &err);
    else
        code = refreshed == MCOMP_OK ? restore(cli, &plan, &argument, settings->yes) : fail_unchanged(cli, &error);
    snapshot_reader_close(plan.reader);
    snapshot_argument_close(&argument);
    return code;
}

static struct restore_part select_name(const struct restore_part *first, const struct restore_settings *settings, size_t i)
{
    struct restore_part part = *first;
    part.location = i == 0 ? settings->at : settings->others[i - 1];
    place_disambiguate_in_snapshot(part.reader, true, &part.location);
    return part;
}

/** Restores several regions from one snapshot, after checking them all and asking once. */
static enum cli_exit restore_names(const struct cli *cli, const struct restore_settings *settings, struct restore_part *first)
{
    char when[SNAPSHOT_TIME_BYTES];
    size_t count = settings->other_count + 1;
    for (size_t i = 0; i < count; i++) {
        const struct restore_part part = select_name(first, settings, i);
        enum cli_exit code = restore_part_check(cli, &part);
        if (code != CLI_DONE)
            return code;
    }
    if (!first->yes) {
        fprintf(stderr, "This replaces the data of these %zu names with that of %s.\nAre you sure? [y/N] ", count,
                snapshot_format_time(snapshot_reader_header(first->reader)->cut_utc_ns, when));
        if (!cli_is_agreed())
            return cli_quit(cli, CLI_FAILED, "nothing was changed");
    }
    first->yes = true;
    for (size_t i = 0; i < count; i++) {
        const struct restore_part part = select_name(first, settings, i);
        enum cli_exit code = restore_part(cli, &part);
        if (code != CLI_DONE) {
            cli_message(cli, "only the first %zu of the %zu names are restored", i, count);
            return code;
        }
    }
    return CLI_DONE;
}

/** Returns true if each name may be that of a whole table, and then lists their regions. */
static bool list_possible_tables(const struct restore_settings *settings, const char **regions)
{
    for (size_t i = 0; i <= settings->other_count; i++) {
        const struct arg_place *place = i == 0 ? &settings->at : &settings->others[i - 1];
        const char *whole = name_argument_get_whole(place);
        regions[i] = whole ? whole : place->region;
        if (!regions[i] || strncmp(regions[i], REGION_DICT_PREFIX, strlen(REGION_DICT_PREFIX)) != 0 || (!whole && place->address))
            return false;
    }
    return settings->length == 0;
}

static enum cli_exit fetch_and_restore_part(const struct cli *cli, const struct restore_settings *settings, struct mcomp *grid,
                                            const struct quota_report *users)
{
    const char *tables[RESTORE_NAMES_MAX];
    const struct snapshot_part wanted = {.location = settings->at, .length = settings->length ? settings->length : ARG_ALL, .whole_structure = true,
                                         .has_fallback = list_possible_tables(settings, tables),
                                         .with_directory = users->count > 0, .others = settings->others, .other_count = settings->other_count};
    struct snapshot_argument argument;
    struct snapshot_reader *reader;
    enum cli_exit code = snapshot_argument_open_reader(cli, settings->file, &wanted, &argument, &reader);
    if (argument.is_denied)
        return restore_tables_on_node(cli, grid, settings->file, tables, settings->other_count + 1, settings->yes);
    if (code != CLI_DONE)
        return code;
    warn_if_foreign(cli, grid, reader);
    struct restore_part part = {grid, reader, argument.name, settings->file, wanted.location, wanted.length, settings->yes, settings->force, users};
    place_disambiguate_in_snapshot(reader, true, &part.location);
    code = settings->other_count > 0 ? restore_names(cli, settings, &part) : restore_part(cli, &part);
    snapshot_reader_close(reader);
    snapshot_argument_close(&argument);
    return code;
}

static enum cli_exit run_part(const struct cli *cli, const struct restore_settings *settings, struct mcomp *grid)
{
    struct quota_report users = {0};
    enum cli_exit code = settings->at.region ? CLI_DONE : restore_owners_fetch(cli, grid, &users);
    if (code == CLI_DONE)
        code = fetch_and_restore_part(cli, settings, grid, &users);
    quota_report_free(&users);
    return code;
}

/** Parses the operands after ADDR: a length, which never starts like a name, or further names. Errors: INVALID_ARGUMENT. */
static enum mcomp_status parse_rest(struct restore_settings *settings, struct err *err)
{
    static const struct arg_spec length = {.name = "LEN", .kind = ARG_BYTES}, name = {.name = "NAME", .kind = ARG_PLACE};
    const struct arg_list *rest = &settings->rest;
    bool are_names = settings->at.region != NULL;
    for (size_t i = 0; i < rest->count && are_names; i++)
        are_names = args_value(&name, rest->items[i], &settings->others[i], err) == MCOMP_OK && settings->others[i].region;
    if (are_names || rest->count == 0) {
        settings->other_count = rest->count;
        return MCOMP_OK;
    }
    if (rest->count > 1)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "unexpected argument: give ADDR and LEN, or only the names of regions");
    return args_value(&length, rest->items[0], &settings->length, err) == MCOMP_OK ? MCOMP_OK : err_wrap(err, err->code, "LEN");
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    struct restore_settings parsed = *(const struct restore_settings *)opaque;
    const struct restore_settings *settings = &parsed;
    struct arg_place others[ARG_OPERANDS_MAX];
    struct mcomp *grid;
    struct err err;
    parsed.others = others;
    if (parse_rest(&parsed, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "%s", err.text);
    if (!settings->yes && !(isatty(STDIN_FILENO) && cli->err_terminal))
        return cli_quit(cli, CLI_USAGE, "this replaces data in the grid, and there is no terminal: confirm with --yes");
    if (!settings->at.region && settings->at.address != WHOLE && settings->length == 0)
        return cli_quit(cli, CLI_USAGE, "LEN is missing: write how many bytes from ADDR on go back");
    if (cli_open(cli, 0, &grid) != MCOMP_OK)
        return CLI_FAILED;
    mcomp_set_protect_structures(grid, false);
    mcomp_set_strict_values(grid, false); /* stored values come back unchanged */
    enum cli_exit code = !settings->at.region && settings->at.address == WHOLE ? run_whole(cli, settings, grid) : run_part(cli, settings, grid);
    mcomp_close(grid);
    return code;
}

const struct command command_snapshot_restore = {
    .name = "snapshot restore",
    .summary = "replace data in the grid with that of a snapshot",
    .description = "Verify FILE, then replace all data in the running grid with it; the rest of a\n"
                   "larger grid is filled with zeros. A name that 'snapshot list' shows is first\n"
                   "fetched from a node that has it. The snapshot may come from a grid with a\n"
                   "different segment_size and number of nodes, as long as its data fits.\n"
                   "All nodes must be up. While the restore is in progress, they answer all other\n"
                   "requests with UNAVAILABLE, and no snapshots are taken. If it is interrupted,\n"
                   "they keep doing so until the same command is run again.\n"
                   "With ADDR, only that range or region goes back, and the grid serves meanwhile:\n"
                   "up to max_message bytes at one instant, more in pieces. The region dict/NAME is\n"
                   "dictionary NAME, whose entries come back one by one. Only that part is fetched.\n"
                   "Several names are restored from the same snapshot, one after another.\n"
                   "Asks for confirmation on a terminal; in scripts, use --yes.",
    .examples = "  mcomp snapshot restore newest\n"
                "  mcomp snapshot restore best weights bias dict/runs\n"
                "  mcomp snapshot restore --yes newest 0x1000 64KiB\n"
                "  mcomp --json snapshot restore --yes yesterday.mcsnap | jq .bytes_per_s",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run = run,
};
