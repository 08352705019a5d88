/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/restore_part.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/units.h"
#include "cli/output.h"
#include "cli/place.h"
#include "cli/restore_dict.h"
#include "cli/snapshot.h"
#include "cli/transfer.h"
#include "mcomp_jobs.h"
#include "mcomp_log.h"
#include "mcomp_txn.h"
#include "region/directory.h"

static bool begins_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* ---- regions that were dropped ---- */

static bool is_queue_or_log(const struct mcomp_region_info *info)
{
    return begins_with(info->name, REGION_JOBS_PREFIX) || begins_with(info->name, REGION_LOG_PREFIX);
}

/** Does the grid lack the region? A queue or a log that is there is refused. */
static enum cli_exit look_for_region(const struct cli *cli, const struct restore_part *part, const struct mcomp_region_info *info, bool *dropped)
{
    struct mcomp_region *region = NULL;
    struct mcomp_error error;
    enum mcomp_status status = mcomp_region_open(part->grid, info->name, &region, cli_timeout_ms(cli), &error);
    mcomp_region_close(region);
    *dropped = status == MCOMP_NOT_FOUND;
    if (status == MCOMP_OK && is_queue_or_log(info))
        return cli_quit(cli, CLI_FAILED, "%s is there, and cannot go back alone: jobs that are done would run again, and readers of logs would miss events. "
                        "Look at it with 'mcomp serve %s', or drop the region first", info->name, part->name);
    return status == MCOMP_OK || *dropped ? CLI_DONE : cli_fail(cli, &error, false);
}

static enum cli_exit make_again(const struct cli *cli, struct mcomp *grid, const struct mcomp_region_info *info)
{
    struct mcomp_region *region = NULL;
    struct mcomp_jobs *jobs = NULL;
    struct mcomp_log *log = NULL;
    struct mcomp_error error;
    enum mcomp_status status;
    if (begins_with(info->name, REGION_JOBS_PREFIX)) {
        const struct mcomp_jobs_options options = {.bytes = info->bytes};
        status = mcomp_jobs_open(grid, info->name + strlen(REGION_JOBS_PREFIX), &options, &jobs, cli_timeout_ms(cli), &error);
    } else if (begins_with(info->name, REGION_LOG_PREFIX)) {
        const struct mcomp_log_options options = {.bytes = info->bytes};
        status = mcomp_log_open(grid, info->name + strlen(REGION_LOG_PREFIX), &options, &log, cli_timeout_ms(cli), &error);
    } else {
        const struct mcomp_region_options options = {.alignment = info->alignment,
                                                     .type = info->type[0] ? info->type : NULL,
                                                     .shape = info->dimensions ? info->shape : NULL,
                                                     .dimensions = info->dimensions};
        status = mcomp_region_create(grid, info->name, info->bytes, &options, &region, cli_timeout_ms(cli), &error);
    }
    mcomp_region_close(region);
    mcomp_jobs_close(jobs);
    mcomp_log_close(log);
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
}

/** Find where the bytes go. info: their region in the snapshot, or NULL. If it was dropped, it is made again, but only once the user has agreed. */
static enum cli_exit find_target(const struct cli *cli, const struct restore_part *part, const struct mcomp_region_info *info, bool agreed,
                                 struct arg_place *to, uint64_t length)
{
    bool dropped = false;
    enum cli_exit code = info ? look_for_region(cli, part, info, &dropped) : CLI_DONE;
    *to = part->at;
    if (code != CLI_DONE || (dropped && !agreed))
        return code;
    if (dropped)
        code = make_again(cli, part->grid, info);
    return code == CLI_DONE ? place_find(cli, part->grid, to, &length) : code;
}

/* ---- bytes ---- */

/** What the transfer has yet to read. */
struct rest {
    struct snapshot_reader *reader;
    uint64_t address, left;
};

static enum mcomp_status give_bytes(void *self, uint8_t *bytes, size_t *length, struct err *err)
{
    struct rest *rest = self;
    *length = rest->left < *length ? (size_t)rest->left : *length;
    enum mcomp_status status = *length ? snapshot_reader_read(rest->reader, rest->address, *length, bytes, err) : MCOMP_OK;
    rest->address += *length;
    rest->left -= *length;
    return status;
}

static enum cli_exit write_pieces(const struct cli *cli, const struct restore_part *part, uint64_t from, uint64_t to, uint64_t length)
{
    struct interrupt interrupt;
    struct err err;
    struct rest rest = {part->reader, from, length};
    struct transfer_result result;
    if (interrupt_open(&interrupt, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    const struct transfer_plan plan = {.direction = TRANSFER_TO_GRID, .address = to, .length = length, .room = length, .title = "restore",
                                       .piece = transfer_piece_bulk(part->grid), .interrupt = &interrupt, .move = give_bytes, .self = &rest};
    enum cli_exit code = transfer_run(cli, part->grid, &plan, &result) != MCOMP_OK ? CLI_FAILED
                         : result.end == TRANSFER_DONE                            ? CLI_DONE
                                                                                  : transfer_fail(cli, &plan, &result);
    interrupt_close(&interrupt);
    return code;
}

static enum cli_exit write_at_once(const struct cli *cli, const struct restore_part *part, uint64_t from, uint64_t to, uint64_t length)
{
    uint8_t *bytes = malloc(length);
    struct mcomp_error error;
    struct err err;
    enum cli_exit code = CLI_DONE;
    if (!bytes)
        return cli_quit(cli, CLI_FAILED, "out of memory: %" PRIu64 " bytes are needed", length);
    if (snapshot_reader_read(part->reader, from, length, bytes, &err) != MCOMP_OK)
        code = cli_fail_err(cli, &err);
    else if (mcomp_write_atomic(part->grid, to, bytes, length, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, true);
    free(bytes);
    return code;
}

/** info: the region in the snapshot; NULL: the part is a range of addresses. */
static enum cli_exit restore_bytes(const struct cli *cli, const struct restore_part *part, const struct mcomp_region_info *info)
{
    struct arg_place from = part->at, to;
    uint64_t length = part->length;
    uint64_t last = info && is_queue_or_log(info) ? SNAPSHOT_PAGE_BYTES : 0; /* nodes look at the first page before they use the others, so it comes last */
    char size[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES], what[MCOMP_REGION_NAME_BYTES + 32] = "of the grid";
    enum cli_exit code = place_find_in_snapshot(cli, part->reader, &from, &length);
    if (code == CLI_DONE && !part->yes)
        code = find_target(cli, part, info, false, &to, length);
    if (code != CLI_DONE)
        return code;
    bool at_once = length <= transfer_piece_atomic(part->grid);
    snapshot_format_time(snapshot_reader_header(part->reader)->cut_utc_ns, when);
    units_format_bytes(length, size);
    if (info)
        snprintf(what, sizeof what, "of region %s", info->name);
    if (!part->yes) {
        fprintf(stderr, "This replaces %s %s with the bytes of %s.\nAre you sure? [y/N] ", size, what, when);
        if (!cli_is_agreed())
            return cli_quit(cli, CLI_FAILED, "nothing was changed");
    }
    code = find_target(cli, part, info, true, &to, length); /* the region may have been made or dropped during the question */
    if (code != CLI_DONE)
        return code;
    if (at_once)
        code = length == 0 ? CLI_DONE : write_at_once(cli, part, from.address, to.address, length);
    else
        code = write_pieces(cli, part, from.address + last, to.address + last, length - last);
    if (code == CLI_DONE && !at_once && last)
        code = write_at_once(cli, part, from.address, to.address, last);
    if (code != CLI_DONE)
        return code;
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o, s:o, s:o, s:b}", "file", output_json_text(part->name), "cut_utc_ns",
                                                        output_json_number(snapshot_reader_header(part->reader)->cut_utc_ns), "address",
                                                        output_json_number(to.address), "bytes", output_json_number(length), "at_once", at_once)));
    printf("restored %s %s as of %s%s\n", size, what, when, at_once ? "" : ", in pieces");
    return CLI_DONE;
}

/* ---- which kind ---- */

enum cli_exit restore_part(const struct cli *cli, const struct restore_part *part)
{
    char name[MCOMP_REGION_NAME_BYTES], whole[MCOMP_REGION_NAME_BYTES];
    struct mcomp_region_info info;
    struct err err;
    if (!part->at.region)
        return restore_bytes(cli, part, NULL);
    snprintf(name, sizeof name, "%.*s", (int)strcspn(part->at.region, "+"), part->at.region);
    if (place_find_old_region(part->reader, name, &info, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (region_part_of(&info, whole))
        return cli_quit(cli, CLI_FAILED, "%s is a part of a dictionary on several nodes, which goes back as a whole: restore %s", name, whole);
    if (begins_with(info.name, REGION_DICT_PREFIX))
        return restore_dict(cli, part, &info);
    if (is_queue_or_log(&info) && (strchr(part->at.region, '+') || part->length != ARG_ALL))
        return cli_quit(cli, CLI_USAGE, "a queue or a log goes back as a whole: leave out the offset and the length");
    return restore_bytes(cli, part, &info);
}
