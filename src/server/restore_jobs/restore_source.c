/* SPDX-License-Identifier: Apache-2.0 */
#include "server/restore_jobs/restore_source.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/log.h"
#include "base/time_units.h"
#include "net/tls/context.h"
#include "restore/stored_directory.h"
#include "snapclient/ask_all_nodes.h"
#include "snapclient/label.h"

#define CHECK_BYTES (UINT64_C(64) << 20) /* Verified between two checks for cancellation. */

/* ---- the addresses that a job needs ---- */

static void select_directory(const void *spec UNUSED, uint64_t grid_bytes UNUSED, uint64_t initial_bytes,
                             struct snapshot_ranges *ranges)
{
    ranges->count = 0;
    stored_directory_add_range(ranges, initial_bytes);
}

/** Implements stored_directory_selector. */
static void select_tables(const void *arg, const struct region_directory *directory, struct snapshot_ranges *needed)
{
    const struct restore_spec *spec = arg;
    struct region_parts parts;
    struct err ignored;
    for (uint32_t i = 0; i < spec->table_count; i++) {
        if (region_list_parts(directory, spec->tables[i].source.region, &parts, &ignored) != MCOMP_OK)
            continue;
        for (uint32_t part = 0; part < parts.count; part++) {
            const struct mcomp_region_info *info = &parts.entry[part]->info;
            snapshot_ranges_add(needed, info->address, info->address + info->bytes);
        }
    }
}

static bool extend_ranges(const void *spec, struct snapshot_reader *excerpt, struct snapshot_ranges *ranges)
{
    return stored_directory_extend_ranges(excerpt, ranges, select_tables, spec);
}

/* ---- a local file ---- */

static bool is_intact(struct snapshot_reader *reader, const struct restore_context *context,
                      const struct restore_spec *spec)
{
    struct snapshot_ranges needed = {0};
    struct region_directory directory;
    struct err ignored;
    if (spec->table_count == 0) {
        snapshot_ranges_add(&needed, 0, snapshot_reader_grid_bytes(reader));
    } else if (stored_directory_read(reader, &directory, &ignored) == MCOMP_OK) {
        select_tables(spec, &directory, &needed);
        region_directory_free(&directory);
    } else {
        return false;
    }
    for (size_t i = 0; i < needed.count; i++)
        for (uint64_t at = needed.start[i]; at < needed.end[i]; at += CHECK_BYTES)
            if (context->is_cancelled ||
                snapshot_reader_check(reader, at, MIN(needed.end[i] - at, CHECK_BYTES), &ignored) != MCOMP_OK)
                return false;
    return true;
}

static bool open_local_file(struct restore_source *source, const struct restore_context *context,
                            const struct restore_spec *spec, const char *name)
{
    const struct config *config = context->config;
    char path[CONFIG_PATH_BYTES + SNAPSHOT_NAME_BYTES];
    struct snapshot_reader *reader;
    struct err ignored;
    snprintf(path, sizeof path, "%s/%s", config->snapshot.directory, name);
    if (!snapshot_is_name(name, config->grid) || snapshot_reader_open(&reader, path, &ignored) != MCOMP_OK)
        return false;
    const Mcomp__Snapshot__V1__Header *header = snapshot_reader_header(reader);
    if (header->round != snapshot_round_of_name(name, config->grid) || strcmp(header->grid, config->grid) != 0 ||
        !is_intact(reader, context, spec)) {
        snapshot_reader_close(reader);
        return false;
    }
    source->reader = reader;
    snprintf(source->file.name, sizeof source->file.name, "%s", name);
    return true;
}

/* ---- a fetched copy ---- */

static void log_warning(const void *arg UNUSED, const char *text)
{
    log_line(LOG_WARN, "restore", "fetch", "", "%s", text);
}

/** Prefers the disk of the snapshots, which is known to be large. */
static const char *choose_directory(const struct config *config)
{
    const char *directory = getenv("TMPDIR");
    if (access(config->snapshot.directory, W_OK) == 0)
        return config->snapshot.directory;
    return directory && *directory ? directory : "/var/tmp";
}

static enum mcomp_status fetch_copy(struct restore_source *source, const struct fetch_options *options,
                                    const char *name, struct err *err)
{
    char path[sizeof "/proc/self/fd/2147483647"];
    uint64_t time_ns;
    enum mcomp_status status = snapshot_is_time(name, &time_ns)
                                   ? fetch_past(options, time_ns, false, &source->file, err)
                                   : fetch_named(options, name, &source->file, err);
    if (status == MCOMP_NOT_FOUND && snapshot_is_name(name, options->config->grid))
        return err_set(err, status, "no node has the snapshot %s", name);
    if (status != MCOMP_OK)
        return status;
    snprintf(path, sizeof path, "/proc/self/fd/%d", source->file.fd);
    status = snapshot_reader_open(&source->reader, path, err);
    if (status == MCOMP_OK)
        snapshot_reader_restrict(source->reader, &source->file.ranges);
    return status;
}

enum mcomp_status restore_source_open(struct restore_source *source, const struct restore_context *context,
                                      const struct restore_spec *spec, struct err *err)
{
    const struct exchange_proxy proxy = {.tls = tls_context_get_default(), .cancel_fd = context->cancel_fd};
    struct config config = {0};
    const struct fetch_options options = {.config = &config,
                                          .proxy = &proxy,
                                          .directory = choose_directory(context->config),
                                          .timeout_ns = spec->timeout_ms * NS_PER_MS,
                                          .select_ranges = spec->table_count ? select_directory : NULL,
                                          .extend_ranges = extend_ranges,
                                          .warn = log_warning,
                                          .arg = (void *)spec};
    const struct label_request label = {
        .config = &config, .proxy = &proxy, .timeout_ns = options.timeout_ns, .label = spec->snapshot};
    char name[SNAPSHOT_NAME_BYTES];
    *source = (struct restore_source){.file.fd = -1};
    exchange_copy_nodes(&config, context->config);
    memcpy(name, spec->snapshot, sizeof name);
    if (restore_spec_has_label(spec) && label_request_run(&label, name, err) != MCOMP_OK)
        return err->code;
    return open_local_file(source, context, spec, name) ? MCOMP_OK : fetch_copy(source, &options, name, err);
}

void restore_source_close(struct restore_source *source)
{
    snapshot_reader_close(source->reader);
    if (source->file.fd >= 0)
        close(source->file.fd);
}
