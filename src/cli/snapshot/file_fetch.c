/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/file_fetch.h"

#include <stdlib.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "cli/output/progress.h"
#include "cli/snapshot/past_time.h"

#define TIMEOUT_MS 10000u

struct fetch_context {
    const struct cli *cli;
    const struct snapshot_part *part;
    struct progress progress;
    bool is_in_phase; /* `progress` has begun. */
};

static void select_ranges(const void *arg, uint64_t grid_bytes, uint64_t initial_bytes, struct snapshot_ranges *ranges)
{
    snapshot_part_initial_ranges(((const struct fetch_context *)arg)->part, grid_bytes, initial_bytes, ranges);
}

static bool extend_ranges(const void *arg, struct snapshot_reader *excerpt, struct snapshot_ranges *ranges)
{
    return snapshot_part_extend_ranges(((const struct fetch_context *)arg)->part, excerpt, ranges);
}

static void print_warning(const void *arg, const char *text)
{
    cli_message(((const struct fetch_context *)arg)->cli, "%s", text);
}

static void show_progress(void *arg, const char *title, uint64_t done, uint64_t total)
{
    struct fetch_context *context = arg;
    if (!title)
        progress_end(&context->progress);
    else if (context->is_in_phase)
        progress_update(&context->progress, done, clock_mono_ns());
    else
        progress_begin(&context->progress, title, total, context->cli->err_terminal, clock_mono_ns());
    context->is_in_phase = title != NULL;
}

/** Parses and fetches a time. Journals use the nodes' clocks, so those clocks define "now" and the future. */
static enum mcomp_status fetch_time(const struct fetch_options *options, const char *text, struct fetched_file *file,
                                    struct err *err)
{
    const bool is_relative = past_time_is_relative(text);
    uint64_t now_ns = clock_utc_ns(), time_ns = 0;
    struct err refusal;
    enum mcomp_status parsed = past_time_parse(text, now_ns, &time_ns, &refusal);
    if (is_relative || time_ns > now_ns) {
        fetch_read_grid_clock(options, &now_ns);
        parsed = past_time_parse(text, now_ns, &time_ns, &refusal);
    }
    /* Query the nodes even for a future time, which a journal can contain if the clock was set back. */
    if (parsed == MCOMP_OK || (time_ns > now_ns && time_ns != UINT64_MAX)) {
        const enum mcomp_status status = fetch_past(options, time_ns, is_relative, file, err);
        if (parsed == MCOMP_OK || file->name[0])
            return status;
    }
    *err = refusal;
    return refusal.code;
}

enum mcomp_status file_fetch(const struct cli *cli, const struct config *config, const char *name,
                             const struct snapshot_part *part, uint64_t max_age_ns, struct fetched_file *file,
                             struct err *err)
{
    const char *directory = getenv("TMPDIR");
    struct fetch_context context = {.cli = cli, .part = part};
    const struct fetch_options options = {.config = config,
                                          .directory = directory && *directory ? directory : "/var/tmp",
                                          .timeout_ns = (uint64_t)cli_other_timeout_ms(cli, TIMEOUT_MS) * NS_PER_MS,
                                          .max_age_ns = max_age_ns,
                                          .summary_only = part && part->summary_only,
                                          .without_counts = part && part->without_counts,
                                          .select_ranges = part && !part->summary_only ? select_ranges : NULL,
                                          .extend_ranges = extend_ranges,
                                          .warn = print_warning,
                                          .report_progress = show_progress,
                                          .arg = &context};
    const enum mcomp_status status =
        name[0] == '@' ? fetch_time(&options, name + 1, file, err) : fetch_named(&options, name, file, err);
    if (status != MCOMP_OK && access(options.directory, W_OK) != 0)
        err_append(err, " (set TMPDIR to use another directory)");
    return status;
}
