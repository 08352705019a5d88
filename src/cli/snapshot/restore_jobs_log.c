/* SPDX-License-Identifier: Apache-2.0 */
/* Clients keep running during the restore, and create a queue or log as soon as they find its name unused. The steps
 * are therefore:
 *   1. Copy the snapshot's bytes to a staging region.
 *   2. Rename it to the original name. Any queue or log created since the drop (the successor) is renamed in the same
 *      transaction.
 *   3. Retire the successor, so that clients that have it open look up the name again.
 *   4. Move the successor's jobs or entries to the restored region, and drop the successor.
 * If the command dies after step 2, the successor retains its data and the progress marker, and the next run resumes at
 * step 3. */
#include "cli/snapshot/restore_jobs_log.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/name.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/output/output.h"
#include "cli/snapshot/serve/structures.h"
#include "cli/snapshot/snapshot.h"
#include "client/regions/replace.h"
#include "client/structures/open.h"
#include "core/regions/entry_copy.h"
#include "core/regions/format.h"
#include "core/structures/log_capacity.h"
#include "mcomp_jobs.h"
#include "mcomp_log.h"
#include "mcomp_txn.h"

/* Offsets into an unused area of the successor's first page. */
#define SAVED_HEADER_AT 2048u                          /* Where the successor's header is saved when it is retired. */
#define MOVED_AT (SAVED_HEADER_AT + DICT_HEADER_BYTES) /* 64-bit number of the last job or entry moved. */

#define CATCH_UP_ROUNDS 8u

struct restore {
    const struct cli *cli;
    const struct restore_part *part;
    const struct mcomp_region_info *region; /* The region in the snapshot. */
    bool is_log;
    const char *prefix, *kind, *items; /* For example "jobs/", "queue", "jobs". */
    char staging[MCOMP_REGION_NAME_BYTES], retired[MCOMP_REGION_NAME_BYTES];
    uint64_t moved; /* Jobs or entries moved by this run. */
    struct mcomp_error error;
};

/** The queue or log created since the drop, as a data source for cli/snapshot/serve/structures.h. */
struct successor {
    struct restore *restore;
    const struct mcomp_region_info *info;
    uint8_t header[DICT_HEADER_BYTES];
    uint64_t moved; /* Copy of the value at MOVED_AT. */
    struct arena arena;
    struct err err;
    struct snapshot_view past;
    Mcomp__V1__Part part;
};

static uint32_t timeout_ms(const struct restore *restore)
{
    return cli_timeout_ms(restore->cli);
}

static enum cli_exit check_status(struct restore *restore, enum mcomp_status status)
{
    return status == MCOMP_OK ? CLI_DONE : cli_fail(restore->cli, &restore->error, false);
}

/* ---- moving the successor's data ---- */

static enum mcomp_status read_successor(void *source, uint64_t address, uint64_t length, void *bytes, struct err *err)
{
    struct successor *successor = source;
    struct mcomp_error error;
    if (mcomp_read(successor->restore->part->grid, address, bytes, length, timeout_ms(successor->restore), &error) !=
        MCOMP_OK)
        return err_set(err, error.status, "%s", error.text);
    if (address == successor->info->address && length >= DICT_HEADER_BYTES)
        memcpy(bytes, successor->header, DICT_HEADER_BYTES);
    return MCOMP_OK;
}

static struct mcomp_value convert_value(const Mcomp__V1__Value *value)
{
    if (value->value_case == MCOMP__V1__VALUE__VALUE_INTEGER)
        return mcomp_integer(value->integer);
    if (value->value_case == MCOMP__V1__VALUE__VALUE_REAL)
        return mcomp_real(value->real);
    /* Both enums use the same values. */
    return mcomp_bytes((enum mcomp_value_type)value->value_case, value->data.data, value->data.len);
}

/** Decides whether a job keeps its key when it is moved. If an active job of the restored queue has that key, both must
 *  run, so the moved one does not. */
static enum mcomp_status check_key(struct restore *restore, struct mcomp_jobs *jobs, const Mcomp__V1__Job *job,
                                   bool *keeps_key)
{
    struct mcomp_job_info holder = {0};
    *keeps_key = false;
    /* A failed job has released its key. */
    if (job->key.len == 0 || job->phase == MCOMP__V1__JOB_PHASE__JOB_PHASE_FAILED)
        return MCOMP_OK;
    enum mcomp_status status =
        mcomp_jobs_get_by_key(jobs, job->key.data, job->key.len, &holder, timeout_ms(restore), &restore->error);
    *keeps_key = status == MCOMP_NOT_FOUND || (status == MCOMP_OK && holder.job.state == MCOMP_JOB_FAILED);
    mcomp_value_free(&holder.job.value);
    return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
}

/** Enqueues the job and records the progress in one transaction, so that no job is moved twice. */
static enum mcomp_status move_job(struct successor *successor, struct mcomp_jobs *jobs, const Mcomp__V1__Job *job)
{
    struct restore *restore = successor->restore;
    struct mcomp_txn *txn;
    struct mcomp_txn_result result;
    bool keeps_key;
    int added = 1;
    enum mcomp_status status = check_key(restore, jobs, job, &keeps_key);
    if (status == MCOMP_OK)
        status = mcomp_txn_begin(restore->part->grid, &txn, &restore->error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_compare(txn, successor->info->address + MOVED_AT, &successor->moved, sizeof successor->moved,
                               &restore->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, successor->info->address + MOVED_AT, &job->number, sizeof job->number,
                                 &restore->error);
    if (status == MCOMP_OK && keeps_key)
        status = mcomp_txn_jobs_put_unique(txn, jobs, job->key.data, job->key.len, convert_value(job->value),
                                           job->due_ms, NULL, &added, &restore->error);
    else if (status == MCOMP_OK)
        status = mcomp_txn_jobs_put(txn, jobs, convert_value(job->value), job->due_ms, NULL, &restore->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, timeout_ms(restore), &result, &restore->error);
    mcomp_txn_end(txn);
    if (status == MCOMP_OK && !added)
        cli_message(restore->cli,
                    "job %" PRIu64
                    " of the new queue was not added, because the restored queue already had a job with its key",
                    job->number);
    else if (status == MCOMP_OK && job->phase == MCOMP__V1__JOB_PHASE__JOB_PHASE_TAKEN)
        cli_message(restore->cli,
                    "warning: a worker has just taken job %" PRIu64 " of the new queue, which will therefore run again",
                    job->number);
    successor->moved = job->number;
    restore->moved += status == MCOMP_OK && added;
    return status;
}

static int compare_numbers(const void *left, const void *right)
{
    const Mcomp__V1__Job *a = *(Mcomp__V1__Job *const *)left, *b = *(Mcomp__V1__Job *const *)right;
    return a->number < b->number ? -1 : a->number > b->number;
}

/** Lists all jobs in enqueue order. The caller frees *list. The jobs themselves are in the arena. */
static enum cli_exit list_jobs(struct successor *successor, Mcomp__V1__Job ***list, size_t *count)
{
    Mcomp__V1__JobScan scan = MCOMP__V1__JOB_SCAN__INIT;
    scan.part = &successor->part;
    do {
        Mcomp__V1__JobScanResult result = MCOMP__V1__JOB_SCAN_RESULT__INIT;
        if (!snapshot_view_job_scan(&successor->past, &scan, &result))
            return cli_fail_err(successor->restore->cli, &successor->err);
        Mcomp__V1__Job **longer = realloc(*list, (*count + result.n_jobs + 1) * sizeof(void *));
        if (!longer)
            return cli_quit(successor->restore->cli, CLI_FAILED, "out of memory");
        *list = longer;
        for (size_t i = 0; i < result.n_jobs; i++)
            longer[(*count)++] = result.jobs[i];
        scan.from = result.next;
    } while (scan.from);
    qsort(*list, *count, sizeof(void *), compare_numbers);
    return CLI_DONE;
}

static enum cli_exit move_jobs(struct successor *successor, const char *name)
{
    struct restore *restore = successor->restore;
    const struct mcomp_jobs_options options = {.must_exist = 1};
    struct mcomp_jobs *jobs = NULL;
    Mcomp__V1__Job **list = NULL;
    size_t count = 0;
    enum cli_exit code = list_jobs(successor, &list, &count);
    if (code == CLI_DONE)
        code = check_status(
            restore, mcomp_jobs_open(restore->part->grid, name, &options, &jobs, timeout_ms(restore), &restore->error));
    for (size_t i = 0; i < count && code == CLI_DONE; i++)
        if (list[i]->number > successor->moved)
            code = check_status(restore, move_job(successor, jobs, list[i]));
    mcomp_jobs_close(jobs);
    free(list);
    return code;
}

/** Stores the number of the last job or entry moved. Fails if the successor has migrated, because its old memory may
 *  belong to another region by now. */
static enum mcomp_status store_progress(struct restore *restore, const struct mcomp_region_info *successor,
                                        uint64_t moved)
{
    struct mcomp_region *region;
    enum mcomp_status status =
        mcomp_region_open(restore->part->grid, successor->name, &region, timeout_ms(restore), &restore->error);
    if (status != MCOMP_OK)
        return status;
    if (mcomp_region_info(region)->address == successor->address) {
        status = mcomp_region_write(region, MOVED_AT, &moved, sizeof moved, timeout_ms(restore), &restore->error);
    } else {
        status = restore->error.status = MCOMP_ABORTED;
        snprintf(restore->error.text, sizeof restore->error.text,
                 "%s has migrated meanwhile: run the same command again", successor->name);
    }
    mcomp_region_close(region);
    return status;
}

/** Moves one log entry. Appends are not transactional, so if the command dies here, the next run appends the entry
 *  again. */
static enum mcomp_status move_entry(struct successor *successor, struct mcomp_log *log,
                                    const Mcomp__V1__LogEntry *entry)
{
    struct restore *restore = successor->restore;
    enum mcomp_status status =
        mcomp_log_append(log, convert_value(entry->value), NULL, timeout_ms(restore), &restore->error);
    if (status != MCOMP_OK)
        return status;
    successor->moved = entry->number;
    restore->moved++;
    return store_progress(restore, successor->info, successor->moved);
}

/** Moves the entries that the successor has at the start of the call. */
static enum cli_exit move_entries(struct successor *successor, const char *name)
{
    struct restore *restore = successor->restore;
    const struct mcomp_log_options options = {.must_exist = 1};
    struct mcomp_log *log = NULL;
    Mcomp__V1__LogRead read = MCOMP__V1__LOG_READ__INIT;
    read.part = &successor->part;
    enum cli_exit code = check_status(
        restore, mcomp_log_open(restore->part->grid, name, &options, &log, timeout_ms(restore), &restore->error));
    for (uint64_t end = UINT64_MAX; code == CLI_DONE && successor->moved + 1 < end;) {
        Mcomp__V1__LogReadResult result = MCOMP__V1__LOG_READ_RESULT__INIT;
        read.after = successor->moved;
        arena_reset(&successor->arena);
        if (!snapshot_view_log_read(&successor->past, &read, &result))
            code = cli_fail_err(restore->cli, &successor->err);
        end = result.n_entries == 0 ? 0 : end == UINT64_MAX ? result.next : end;
        for (size_t i = 0; i < result.n_entries && code == CLI_DONE; i++)
            code = check_status(restore, move_entry(successor, log, result.entries[i]));
    }
    mcomp_log_close(log);
    return code;
}

/** Moves the successor's remaining data to the region `target`. The successor's header is at offset `header_at`. */
static enum cli_exit move_data(struct restore *restore, const struct mcomp_region_info *info, uint32_t header_at,
                               const char *target)
{
    static const uint8_t zeros[DICT_HEADER_BYTES];
    uint8_t page[MOVED_AT + sizeof(uint64_t)];
    struct successor successor = {.restore = restore, .info = info, .part = MCOMP__V1__PART__INIT};
    enum cli_exit code = check_status(restore, mcomp_read(restore->part->grid, info->address, page, sizeof page,
                                                          timeout_ms(restore), &restore->error));
    /* No client has initialized the successor yet, so there is nothing to move. */
    if (code != CLI_DONE || memcmp(page + header_at, zeros, sizeof zeros) == 0)
        return code;
    memcpy(successor.header, page + header_at, sizeof successor.header);
    memcpy(&successor.moved, page + MOVED_AT, sizeof successor.moved);
    successor.part.address = info->address;
    successor.part.length = info->bytes;
    successor.past = (struct snapshot_view){.read = read_successor,
                                            .source = &successor,
                                            .arena = &successor.arena,
                                            .now_us = clock_utc_ns() / NS_PER_US,
                                            .err = &successor.err};
    arena_init(&successor.arena);
    code = (restore->is_log ? move_entries : move_jobs)(&successor, target + strlen(restore->prefix));
    arena_close(&successor.arena);
    return code;
}

/** Moves a log's entries to the staging region while clients are still appending to the successor. This leaves few to
 *  move after the switch, when newer entries can overtake them. */
static enum cli_exit copy_successor_entries(struct restore *restore, const struct mcomp_region_info *info)
{
    enum cli_exit code = CLI_DONE;
    uint64_t before = UINT64_MAX;
    for (uint32_t i = 0; i < CATCH_UP_ROUNDS && code == CLI_DONE && restore->moved != before; i++) {
        before = restore->moved;
        code = move_data(restore, info, 0, restore->staging);
    }
    return code;
}

/* ---- retiring the successor ---- */

/** Moves the header to SAVED_HEADER_AT and zeroes the original, so that clients see the region as dropped. Sets *done
 *  to false if the header changed concurrently. */
static enum mcomp_status hide_header(struct restore *restore, uint64_t address, bool *done)
{
    static const uint8_t zeros[DICT_HEADER_BYTES];
    uint8_t header[DICT_HEADER_BYTES];
    struct mcomp_txn *txn;
    struct mcomp_txn_result result = {0};
    enum mcomp_status status =
        mcomp_read(restore->part->grid, address, header, sizeof header, timeout_ms(restore), &restore->error);
    *done = status == MCOMP_OK && memcmp(header, zeros, sizeof header) == 0;
    if (status == MCOMP_OK && !*done)
        status = mcomp_txn_begin(restore->part->grid, &txn, &restore->error);
    if (status != MCOMP_OK || *done)
        return status;
    status = mcomp_txn_compare(txn, address, header, sizeof header, &restore->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, address, zeros, sizeof zeros, &restore->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, address + SAVED_HEADER_AT, header, sizeof header, &restore->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, timeout_ms(restore), &result, &restore->error);
    mcomp_txn_end(txn);
    *done = status == MCOMP_OK;
    return result.outcome == MCOMP_TXN_COMPARE_FAILED ? MCOMP_OK : status;
}

static enum cli_exit merge_successor(struct restore *restore)
{
    struct mcomp *grid = restore->part->grid;
    struct live_region retired;
    enum cli_exit code = restore_find_live(restore->cli, grid, restore->retired, &retired);
    if (code != CLI_DONE || !retired.exists)
        return code;
    /* Wait for requests in flight, since a client may be about to initialize the successor. */
    code = check_status(restore, region_drain(grid, &retired.info, timeout_ms(restore), &restore->error));
    for (bool done = false; code == CLI_DONE && !done;)
        code = check_status(restore, hide_header(restore, retired.info.address, &done));
    if (code == CLI_DONE)
        code = check_status(restore, region_drain(grid, &retired.info, timeout_ms(restore), &restore->error));
    if (code == CLI_DONE)
        code = move_data(restore, &retired.info, SAVED_HEADER_AT, restore->region->name);
    if (code == CLI_DONE)
        code = check_status(restore, mcomp_region_drop(grid, restore->retired, timeout_ms(restore), &restore->error));
    if (code != CLI_DONE)
        cli_message(restore->cli, "%s is back, but newer %s are still in region %s: run the same command again",
                    restore->region->name, restore->items, restore->retired);
    return code;
}

/* ---- the restored region ---- */

/** Fails if the grid has a region of this name that must not be replaced. */
static enum cli_exit check_successor(struct restore *restore, const struct dict *header, struct live_region *live)
{
    const char *name = restore->region->name;
    const struct mcomp_jobs_options options = {.must_exist = 1};
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_jobs_counts counts = {0};
    enum cli_exit code = restore_find_live(restore->cli, restore->part->grid, name, live);
    if (code != CLI_DONE || live->header_status == MCOMP_NOT_FOUND)
        return code;
    if (live->header_status != MCOMP_OK || live->dict.id == header->id || dict_kind(&live->dict) != dict_kind(header) ||
        live->dict.first < DICT_TABLE_AT)
        return cli_quit(
            restore->cli, CLI_FAILED,
            "%s still exists, and cannot be restored in place: %s. Drop the region first, or look at the old one with: "
            "mcomp serve '%s'",
            name, restore->is_log ? "its readers would miss entries" : "finished jobs would run again",
            restore->part->argument);
    if (restore->is_log)
        return CLI_DONE;
    code = check_status(restore, mcomp_jobs_open(restore->part->grid, name + strlen(restore->prefix), &options, &jobs,
                                                 timeout_ms(restore), &restore->error));
    if (code == CLI_DONE)
        code = check_status(restore, mcomp_jobs_count(jobs, &counts, timeout_ms(restore), &restore->error));
    mcomp_jobs_close(jobs);
    if (code == CLI_DONE && counts.taken)
        return cli_quit(restore->cli, CLI_FAILED,
                        "%s was dropped and created again, and workers hold %" PRIu64
                        " of its jobs, which would run twice: let them "
                        "finish or stop them, and run the same command again",
                        name, counts.taken);
    return code;
}

/** Creates the staging region, preferably with the original node and alignment. */
static enum cli_exit create_staging(struct restore *restore, uint64_t *address)
{
    struct mcomp *grid = restore->part->grid;
    const struct mcomp_region_info *old = restore->region;
    uint64_t node = old->address / snapshot_reader_header(restore->part->reader)->segment_size;
    struct mcomp_region *region = NULL;
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    (void)!mcomp_refresh_nodes(grid, timeout_ms(restore), NULL); /* If no node responds, the next call reports it. */
    uint32_t nodes = mcomp_total_nodes(grid);
    for (uint32_t i = 0; i < 2 * nodes && status == MCOMP_RESOURCE_EXHAUSTED; i++) {
        const struct mcomp_region_options options = {
            .alignment = i % 2 == 0 && old->alignment > REGION_PART_ALIGNMENT ? old->alignment : REGION_PART_ALIGNMENT,
            .on_node = 1,
            .node = (uint32_t)((node + i / 2) % nodes)};
        status = mcomp_region_create(grid, restore->staging, old->bytes, &options, &region, timeout_ms(restore),
                                     &restore->error);
    }
    if (status == MCOMP_ALREADY_EXISTS)
        return cli_quit(
            restore->cli, CLI_FAILED,
            "another restore of %s is running, or was killed: in that case, run 'mcomp region drop %s' first",
            old->name, restore->staging);
    if (status == MCOMP_OK)
        *address = mcomp_region_info(region)->address;
    mcomp_region_close(region);
    return check_status(restore, status);
}

/** Copies the snapshot's bytes without their entry copy, which describes the old region. The header comes last: from
 *  then on, the structure may migrate. */
static enum cli_exit fill_staging(struct restore *restore, const struct dict *header, uint64_t address)
{
    static const uint8_t zeros[REGION_ENTRY_BYTES];
    const struct mcomp_region_info *old = restore->region;
    enum cli_exit code = restore_copy(restore->cli, restore->part, old->address + DICT_HEADER_BYTES,
                                      address + DICT_HEADER_BYTES, old->bytes - DICT_HEADER_BYTES);
    if (code == CLI_DONE && header->first >= REGION_ENTRY_COPY_AT + sizeof zeros)
        code = check_status(restore, mcomp_write(restore->part->grid, address + REGION_ENTRY_COPY_AT, zeros,
                                                 sizeof zeros, timeout_ms(restore), &restore->error));
    return code == CLI_DONE ? restore_copy(restore->cli, restore->part, old->address, address, DICT_HEADER_BYTES)
                            : code;
}

/** Gives a successor log its capacity now, so that appends do not make it migrate while its entries are copied. If this
 *  fails and the log does migrate, store_progress() notices. */
static enum cli_exit grow_successor_log(struct restore *restore, const struct dict *header, struct live_region *live)
{
    struct mcomp *grid = restore->part->grid;
    struct mcomp_error ignored;
    uint64_t capacity;
    if (mcomp_read(grid, live->info.address + LOG_CAPACITY_AT, &capacity, sizeof capacity, timeout_ms(restore),
                   &ignored) == MCOMP_OK &&
        capacity > live->info.bytes)
        (void)!mcomp_region_grow(grid, live->info.name, capacity, timeout_ms(restore), &ignored);
    return check_successor(restore, header, live);
}

/** Installs the restored region under its original name (steps 1 and 2). On failure, the grid is unchanged. */
static enum cli_exit install_region(struct restore *restore, const struct dict *header)
{
    struct mcomp *grid = restore->part->grid;
    struct live_region live;
    struct mcomp_error ignored;
    uint64_t address = 0;
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms(restore), .error = &restore->error};
    struct region_replacement replacement = {.name = restore->region->name,
                                             .replacement = restore->staging,
                                             .retired = restore->retired,
                                             .mode = REGION_RETIRE_OLD};
    enum cli_exit code = create_staging(restore, &address);
    if (code != CLI_DONE)
        return code;
    code = fill_staging(restore, header, address);
    if (code == CLI_DONE)
        code = check_successor(restore, header, &live);
    if (code == CLI_DONE && live.header_status == MCOMP_OK && restore->is_log)
        code = grow_successor_log(restore, header, &live);
    if (code == CLI_DONE && live.header_status == MCOMP_OK) /* An earlier run may have failed while catching up. */
        code = check_status(restore, store_progress(restore, &live.info, 0));
    if (code == CLI_DONE && live.header_status == MCOMP_OK && restore->is_log)
        code = copy_successor_entries(restore, &live.info);
    if (code == CLI_DONE)
        code = check_status(restore, region_replace(&call, &replacement));
    if (code != CLI_DONE)
        (void)!mcomp_region_drop(grid, restore->staging, timeout_ms(restore), &ignored);
    return code;
}

static enum cli_exit confirm(struct restore *restore, const struct dict *header)
{
    char when[SNAPSHOT_TIME_BYTES];
    struct live_region live;
    enum cli_exit code = check_successor(restore, header, &live);
    if (code == CLI_DONE)
        code = restore_verify_range(restore->cli, restore->part, restore->region->address, restore->region->bytes);
    if (code != CLI_DONE || restore->part->yes)
        return code;
    fprintf(stderr, "This restores the %s %s as it was at %s.\n", restore->kind,
            restore->region->name + strlen(restore->prefix),
            snapshot_format_time(snapshot_reader_header(restore->part->reader)->cut_utc_ns, when));
    if (live.exists)
        fprintf(stderr,
                "A program has created a new one since. Its %s are added to the restored one, and get new numbers.\n",
                restore->items);
    fprintf(stderr, "Are you sure? [y/N] ");
    return cli_is_agreed() ? CLI_DONE : cli_quit(restore->cli, CLI_FAILED, "nothing was changed");
}

static enum cli_exit report(struct restore *restore)
{
    const struct mcomp_region_info *old = restore->region;
    uint64_t cut_utc_ns = snapshot_reader_header(restore->part->reader)->cut_utc_ns;
    char size[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES];
    struct live_region live;
    if (!restore->cli->json) {
        printf("restored %s of region %s as of %s", units_format_bytes(old->bytes, size), OUTPUT_NAME(old->name),
               snapshot_format_time(cut_utc_ns, when));
        if (restore->moved)
            printf(", and added the %s of the newer %s: %" PRIu64, restore->items, restore->kind, restore->moved);
        printf("\n");
        return CLI_DONE;
    }
    enum cli_exit code = restore_find_live(restore->cli, restore->part->grid, old->name, &live);
    if (code != CLI_DONE)
        return code;
    return cli_json_done(
        restore->cli,
        output_json(json_pack("{s:o, s:o, s:o, s:o, s:b, s:o}", "file", output_json_text(restore->part->name),
                              "cut_utc_ns", output_json_number(cut_utc_ns), "address",
                              output_json_number(live.info.address), "bytes", output_json_number(old->bytes), "at_once",
                              true, "merged", output_json_number(restore->moved))));
}

enum cli_exit restore_jobs_log(const struct cli *cli, const struct restore_part *part,
                               const struct mcomp_region_info *region, const struct dict *header)
{
    struct restore restore = {.cli = cli,
                              .part = part,
                              .region = region,
                              .is_log = header->is_log,
                              .kind = header->is_log ? "log" : "queue",
                              .prefix = header->is_log ? REGION_LOG_PREFIX : REGION_JOBS_PREFIX,
                              .items = header->is_log ? "entries" : "jobs"};
    struct live_region live, retired;
    region_format_temporary_name(restore.staging, restore.prefix, "restoring", header->id);
    region_format_temporary_name(restore.retired, "", "replaced", header->id);
    enum cli_exit code = restore_find_live(cli, part->grid, region->name, &live);
    if (code == CLI_DONE)
        code = restore_find_live(cli, part->grid, restore.retired, &retired);
    if (code == CLI_DONE && !(retired.exists && live.header_status == MCOMP_OK && live.dict.id == header->id)) {
        code = confirm(&restore, header);
        if (code == CLI_DONE)
            code = install_region(&restore, header);
    }
    if (code == CLI_DONE)
        code = merge_successor(&restore);
    return code == CLI_DONE ? report(&restore) : code;
}
