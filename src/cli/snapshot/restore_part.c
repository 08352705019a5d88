/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/restore_part.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/units.h"
#include "cli/output/output.h"
#include "cli/place.h"
#include "cli/snapshot/restore_dict.h"
#include "cli/snapshot/restore_jobs_log.h"
#include "cli/snapshot/snapshot.h"
#include "core/regions/directory.h"

static bool begins_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* ---- regions that were dropped ---- */

static bool is_queue_or_log(const struct mcomp_region_info *info)
{
    return begins_with(info->name, REGION_JOBS_PREFIX) || begins_with(info->name, REGION_LOG_PREFIX);
}

/** Does the grid lack the region? The bytes of a region that held no queue or log in the snapshot must not overwrite one. */
static enum cli_exit look_for_region(const struct cli *cli, const struct restore_part *part, const struct mcomp_region_info *info, bool *dropped)
{
    struct mcomp_region *region = NULL;
    struct live_region live = {.head_status = MCOMP_NOT_FOUND};
    struct mcomp_error error;
    enum mcomp_status status = mcomp_region_open(part->grid, info->name, &region, cli_timeout_ms(cli), &error);
    uint64_t live_bytes = status == MCOMP_OK ? mcomp_region_info(region)->bytes : 0;
    mcomp_region_close(region);
    *dropped = status == MCOMP_NOT_FOUND;
    if (status != MCOMP_OK)
        return *dropped ? CLI_DONE : cli_fail(cli, &error, false);
    if (live_bytes < info->bytes && part->length == ARG_ALL)
        return cli_quit(cli, CLI_FAILED, "region %s has %" PRIu64 " bytes now, and had %" PRIu64 ": run 'mcomp region grow %s %" PRIu64 "' or drop it first, "
                        "or give a length", info->name, live_bytes, info->bytes, info->name, info->bytes);
    enum cli_exit code = is_queue_or_log(info) ? restore_find_live(cli, part->grid, info->name, &live) : CLI_DONE;
    if (live.head_status == MCOMP_OK)
        return cli_quit(cli, CLI_FAILED, "%s holds a queue or log now, and held none in the snapshot: choose a later one, or drop the region first",
                        info->name);
    return code;
}

static enum cli_exit make_again(const struct cli *cli, struct mcomp *grid, const struct mcomp_region_info *info)
{
    const struct mcomp_region_options options = {.alignment = info->alignment,
                                                 .type = info->type[0] ? info->type : NULL,
                                                 .shape = info->dimensions ? info->shape : NULL,
                                                 .dimensions = info->dimensions,
                                                 .or_open = 1};
    struct mcomp_error error;
    enum mcomp_status status = mcomp_region_create(grid, info->name, info->bytes, &options, NULL, cli_timeout_ms(cli), &error);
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

/** info: the region in the snapshot; NULL: the part is a range of addresses. */
static enum cli_exit restore_bytes(const struct cli *cli, const struct restore_part *part, const struct mcomp_region_info *info)
{
    struct arg_place from = part->at, to;
    uint64_t length = part->length;
    char size[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES], what[MCOMP_REGION_NAME_BYTES + 32] = "of the grid";
    enum cli_exit code = place_find_in_snapshot(cli, part->reader, &from, &length);
    if (code == CLI_DONE)
        code = restore_verify_range(cli, part, from.address, length);
    if (code == CLI_DONE && !part->yes)
        code = find_target(cli, part, info, false, &to, length);
    if (code != CLI_DONE)
        return code;
    bool at_once = restore_is_atomic(part, length);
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
    if (code == CLI_DONE)
        code = restore_copy(cli, part, from.address, to.address, length);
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

static enum cli_exit restore_queue_or_log(const struct cli *cli, const struct restore_part *part, const struct mcomp_region_info *info)
{
    uint8_t bytes[DICT_HEAD_BYTES] = {0};
    struct dict head;
    struct err err;
    if (strchr(part->at.region, '+') || part->length != ARG_ALL)
        return cli_quit(cli, CLI_USAGE, "a queue or a log goes back as a whole: leave out the offset and the length");
    if (snapshot_reader_read(part->reader, info->address, info->bytes < sizeof bytes ? info->bytes : sizeof bytes, bytes, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    bool is_log = begins_with(info->name, REGION_LOG_PREFIX);
    if (dict_read_head(bytes, info->bytes, &head, &err) == MCOMP_OK && (is_log ? head.is_log : head.attempts > 0))
        return restore_jobs_log(cli, part, info, &head);
    return restore_bytes(cli, part, info); /* a program uses the name for data of its own */
}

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
    return is_queue_or_log(&info) ? restore_queue_or_log(cli, part, &info) : restore_bytes(cli, part, &info);
}
