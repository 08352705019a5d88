/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot show, verify: what a snapshot file is, and whether it is whole. */
#include <inttypes.h>
#include <stdio.h>

#include "base/clock.h"
#include "base/text.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/output/progress.h"
#include "cli/snapshot/snapshot.h"
#include "cli/snapshot/snapshot_argument.h"
#include "storage/snapshot/file.h"

struct file_settings {
    const char *file;
};

static const struct arg_spec operands[] = {
    {.name = "FILE", .kind = ARG_FILE, .offset = offsetof(struct file_settings, file), .help = SNAPSHOT_ARGUMENT_HELP},
};

/* ---- show ---- */

/** How it was taken. */
static void print_round(const Mcomp__Snapshot__V1__Header *header)
{
    char a[UNITS_TEXT_BYTES], b[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES];
    printf("round           %08" PRIx32 ", led by node %" PRIu32 "\n", header->round, header->round & 0xff);
    printf("cut             %s\n", snapshot_format_time(header->cut_utc_ns, when));
    printf("longest pause   %s of a node's writers\n", units_format_duration(header->longest_pause_ns, a));
    printf("duration        %s", units_format_duration(header->duration_ns, a));
    printf(": frozen after %s,", units_format_duration(header->freeze_ns, a));
    printf(" cut after %s,", units_format_duration(header->cut_ns, a));
    printf(" collected after %s (%s/s)\n", units_format_duration(header->collect_ns, a), units_format_bytes(snapshot_rate(header), b));
}

static void print_header(const Mcomp__Snapshot__V1__Header *header, bool has_counts, uint64_t file_bytes, uint64_t chunks)
{
    char a[UNITS_TEXT_BYTES], b[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES];
    uint64_t bytes = header->segment_size * header->nodes, pages = bytes / SNAPSHOT_PAGE_BYTES;
    printf("grid            %s: %" PRIu32 " node%s of %s, %s in total\n", OUTPUT_ESCAPED(header->grid), header->nodes, header->nodes == 1 ? "" : "s",
           units_format_bytes(header->segment_size, a), units_format_bytes(bytes, b));
    if (snapshot_initial_nodes(header) < header->nodes)
        printf("added nodes     %" PRIu32 " of these; the grid has nodes = %" PRIu32 "\n", header->nodes - header->initial_nodes, header->initial_nodes);
    if (header->round)
        print_round(header);
    else
        printf("time            %s, from the journal\n", snapshot_format_time(header->cut_utc_ns, when));
    if (!has_counts) {
        puts("pages           not counted; --json rebuilds all data to count them");
        return;
    }
    printf("pages           %" PRIu64 " stored, %" PRIu64 " zero, %" PRIu64 " preserved for the cut\n", header->pages_stored,
           pages - header->pages_stored, header->pages_preserved);
    printf("file            %s in %" PRIu64 " chunk%s, format %" PRIu32 "\n", units_format_bytes(file_bytes, a), chunks, chunks == 1 ? "" : "s",
           header->format_version);
    printf("written by      %s\n", OUTPUT_ESCAPED(header->written_by));
    if (snapshot_is_user(header->taken_for))
        printf("taken for       user %s\n", text_quote(header->taken_for, (char[TEXT_QUOTE_BYTES]){0}));
}

static json_t *show_json(const char *path, const Mcomp__Snapshot__V1__Header *header, uint64_t file_bytes, uint64_t chunks)
{
    json_t *object = snapshot_header_json(header);
    uint64_t pages = header->segment_size * header->nodes / SNAPSHOT_PAGE_BYTES;
    if (!object)
        return NULL;
    json_object_set_new(object, "file", output_json_text(path));
    json_object_set_new(object, "file_bytes", output_json_number(file_bytes));
    json_object_set_new(object, "chunks", output_json_number(chunks));
    json_object_set_new(object, "pages_zero", output_json_number(pages - header->pages_stored));
    return object;
}

static enum cli_exit show(const struct cli *cli, const struct snapshot_argument *argument, struct snapshot_reader *reader)
{
    Mcomp__Snapshot__V1__Header header = *snapshot_reader_header(reader);
    struct file_summary summary = argument->summary;
    struct err err;
    if (summary.bytes)
        header.pages_stored = summary.pages;
    else if (snapshot_reader_count_chunks(reader, &summary.chunks, &err) == MCOMP_OK)
        summary.bytes = snapshot_reader_file_bytes(reader);
    else
        return snapshot_argument_fail(cli, argument, &err);
    if (cli->json)
        return cli_json_done(cli, output_json(show_json(argument->name, &header, summary.bytes, summary.chunks)));
    print_header(&header, argument->fd < 0 || header.round != 0, summary.bytes, summary.chunks);
    return CLI_DONE;
}

static enum cli_exit run_show(const struct cli *cli, const void *opaque)
{
    const struct file_settings *settings = opaque;
    struct snapshot_argument argument;
    struct snapshot_reader *reader;
    const struct snapshot_part part = {.summary_only = true, .without_counts = !cli->json};
    enum cli_exit code = snapshot_argument_open_reader(cli, settings->file, &part, &argument, &reader);
    if (code == CLI_DONE) {
        code = show(cli, &argument, reader);
        snapshot_reader_close(reader);
        snapshot_argument_close(&argument);
    }
    return code;
}

const struct command command_snapshot_show = {
    .name = "snapshot show",
    .summary = "show what a snapshot file contains",
    .description = "Print the header of a snapshot file: grid, round, time of the snapshot, how long\n"
                   "writers were paused, the phases of the round, and how much data is stored. The\n"
                   "data is not verified. A file needs no grid and no configuration; of a name that\n"
                   "'snapshot list' shows, only the header is fetched from a node.",
    .examples = "  mcomp snapshot show snapshots/demo-00000100-20260203T101112Z.mcsnap\n"
                "  mcomp --json snapshot show yesterday.mcsnap | jq .longest_pause_ns",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct file_settings),
    .run = run_show,
    .without_grid = true,
};

/* ---- verify ---- */

struct verifier {
    const struct cli *cli;
    struct progress progress;
    json_t *problems; /* NULL without --json */
    uint64_t count, lost;
};

static void take_progress(void *arg, uint64_t done, uint64_t bytes)
{
    struct verifier *verifier = arg;
    verifier->progress.total = bytes;
    progress_update(&verifier->progress, done, clock_mono_ns());
}

static void take_problem(void *arg, const struct snapshot_problem *problem)
{
    struct verifier *verifier = arg;
    char size[UNITS_TEXT_BYTES];
    verifier->count++;
    verifier->lost += problem->length;
    if (verifier->problems) {
        json_array_append_new(verifier->problems,
                              json_pack("{s:o, s:o, s:o, s:o, s:o}", "offset", output_json_number(problem->offset), "bytes",
                                        output_json_number(problem->bytes), "address", output_json_number(problem->address), "length",
                                        output_json_number(problem->length), "text", output_json_text(problem->text)));
        return;
    }
    progress_end(&verifier->progress);
    if (problem->bytes > 0)
        printf("bytes %" PRIu64 " to %" PRIu64 " of the file: %s\n", problem->offset, problem->offset + problem->bytes - 1, OUTPUT_ESCAPED(problem->text));
    else
        printf("byte %" PRIu64 " of the file: %s\n", problem->offset, OUTPUT_ESCAPED(problem->text));
    if (problem->length > 0)
        printf("  lost: addresses 0x%" PRIx64 " to 0x%" PRIx64 " (%s)\n", problem->address, problem->address + problem->length - 1,
               units_format_bytes(problem->length, size));
}

/** Print what was found. damaged: verification came to its end, and found problems. */
static enum cli_exit report(struct verifier *verifier, const char *path, bool damaged, uint64_t chunks)
{
    const struct cli *cli = verifier->cli;
    char lost[UNITS_TEXT_BYTES];
    enum cli_exit code = CLI_DONE;
    if (cli->json) {
        json_t *document = json_pack("{s:o, s:b, s:o, s:o, s:O}", "file", output_json_text(path), "sound", !damaged, "chunks", output_json_number(chunks),
                                     "bytes_lost", output_json_number(verifier->lost), "problems", verifier->problems);
        code = cli_json_done(cli, output_json(document));
    }
    if (damaged)
        return cli_quit(cli, CLI_FAILED, "%s is damaged: %" PRIu64 " problem%s, %s of the grid lost", path, verifier->count, verifier->count == 1 ? "" : "s",
                        units_format_bytes(verifier->lost, lost));
    if (!cli->json)
        printf("%s is sound: %" PRIu64 " chunk%s\n", path, chunks, chunks == 1 ? "" : "s");
    return code;
}

static enum cli_exit verify(const struct cli *cli, const struct snapshot_argument *argument)
{
    struct verifier verifier = {.cli = cli, .problems = cli->json ? json_array() : NULL};
    uint64_t chunks = 0;
    struct err err;
    progress_begin(&verifier.progress, "verify", PROGRESS_UNKNOWN, cli->err_terminal, clock_mono_ns());
    enum mcomp_status status = snapshot_verify(argument->path, take_problem, take_progress, &verifier, &chunks, &err);
    progress_end(&verifier.progress);
    bool damaged = status == MCOMP_DATA_LOSS && verifier.count > 0;
    enum cli_exit code = status == MCOMP_OK || damaged ? report(&verifier, argument->name, damaged, chunks) : snapshot_argument_fail(cli, argument, &err);
    json_decref(verifier.problems);
    return code;
}

static enum cli_exit run_verify(const struct cli *cli, const void *opaque)
{
    const struct file_settings *settings = opaque;
    struct snapshot_argument argument;
    enum cli_exit code = snapshot_argument_open(cli, settings->file, &argument);
    if (code == CLI_DONE) {
        code = verify(cli, &argument);
        snapshot_argument_close(&argument);
    }
    return code;
}

const struct command command_snapshot_verify = {
    .name = "snapshot verify",
    .summary = "check every byte of a snapshot file",
    .description = "Read the whole file and check every record, checksum and index entry. For each\n"
                   "damaged range, report its position in the file, the problem, and the grid\n"
                   "addresses that are lost. Exits 1 if there is any damage. A file needs no grid\n"
                   "and no configuration; a name that 'snapshot list' shows is fetched from a node\n"
                   "that has it.",
    .examples = "  mcomp snapshot verify snapshots/demo-00000100-20260203T101112Z.mcsnap\n"
                "  mcomp --json snapshot verify yesterday.mcsnap | jq '.problems[].address'",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct file_settings),
    .run = run_verify,
    .without_grid = true,
};
