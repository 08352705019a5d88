/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/restore_part.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/minmax.h"
#include "base/name.h"
#include "base/units.h"
#include "cli/data/array_region.h"
#include "cli/data/suspects.h"
#include "cli/output/output.h"
#include "cli/place.h"
#include "cli/protection.h"
#include "cli/snapshot/restore_dict.h"
#include "cli/snapshot/restore_jobs_log.h"
#include "cli/snapshot/restore_owners.h"
#include "cli/snapshot/snapshot.h"
#include "cli/structures/overrun.h"
#include "client/regions/directory_access.h"
#include "core/regions/array_layout.h"
#include "core/structures/dict_layout.h"

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/* ---- preparing the target ---- */

/** What must be created before a region's bytes can be restored. */
enum missing { MISSING_NOTHING, MISSING_FIELDS, MISSING_REGION };

static bool is_queue_or_log(const struct mcomp_region_info *info)
{
    return starts_with(info->name, REGION_JOBS_PREFIX) || starts_with(info->name, REGION_LOG_PREFIX);
}

/** Finds the snapshot's list of fields for an array of records. Returns false if there is none. */
static bool find_fields(const struct restore_part *part, const struct mcomp_region_info *array,
                        struct mcomp_region_info *fields)
{
    char name[FIELDS_NAME_BYTES];
    struct err ignored;
    snprintf(name, sizeof name, "%s" FIELDS_SUFFIX, array->name);
    return starts_with(array->type, NPY_RECORD_PREFIX) &&
           place_find_snapshot_region(part->reader, name, fields, &ignored) == MCOMP_OK &&
           array_region_lists_fields(fields);
}

/** Refuses a live array of records whose fields differ from the snapshot's. Sets *missing if it has lost them. */
static enum cli_exit check_fields(const struct cli *cli, const struct restore_part *part,
                                  const struct mcomp_region_info *info, enum missing *missing)
{
    static char live[NPY_FIELDS_BYTES_MAX + 1], saved[NPY_FIELDS_BYTES_MAX + 1];
    struct mcomp_region_info fields;
    struct err err;
    enum cli_exit code = array_region_read_fields(cli, part->grid, info->name, live);
    if (code != CLI_DONE)
        return code;
    if (!live[0]) {
        *missing = MISSING_FIELDS;
        return CLI_DONE;
    }
    memset(saved, 0, sizeof saved);
    if (find_fields(part, info, &fields) &&
        snapshot_reader_read(part->reader, fields.address, fields.bytes, saved, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (strcmp(live, saved) != 0)
        return cli_quit(cli, CLI_FAILED,
                        "the records of region %s have other fields now than in the snapshot; nothing was changed: "
                        "run 'mcomp region drop %s' first",
                        info->name, info->name);
    return CLI_DONE;
}

/** Refuses a live region whose type or shape differs from the snapshot's. If the user gave a length, the number of rows
 *  may differ. */
static enum cli_exit check_layout(const struct cli *cli, const struct restore_part *part,
                                  const struct mcomp_region_info *info, const struct mcomp_region_info *live)
{
    char now[REGION_LAYOUT_TEXT_BYTES], then[REGION_LAYOUT_TEXT_BYTES], remedy[MCOMP_REGION_NAME_BYTES + 64] = "";
    if (region_has_same_rows(live, info)) {
        if (live->bytes == info->bytes || part->length != ARG_ALL)
            return CLI_DONE;
        if (live->bytes < info->bytes)
            snprintf(remedy, sizeof remedy, ", or 'mcomp region grow %s %" PRIu64 "'", info->name, info->bytes);
        else
            snprintf(remedy, sizeof remedy, ", or keep the rest by giving the length %" PRIu64,
                     info->bytes - part->location.address);
    }
    return cli_quit(cli, CLI_FAILED,
                    "region %s has %s now, and had %s; nothing was changed: run 'mcomp region drop %s' first%s",
                    info->name, region_format_layout(live, now), region_format_layout(info, then), info->name, remedy);
}

/** Fails if the snapshot's bytes would not turn the live region into `info`, or would overwrite a queue or log. */
static enum cli_exit check_live_region(const struct cli *cli, const struct restore_part *part,
                                       const struct mcomp_region_info *info, enum missing *missing)
{
    struct mcomp_region *region;
    struct live_region live = {.header_status = MCOMP_NOT_FOUND};
    struct mcomp_error error;
    enum mcomp_status status = mcomp_region_open(part->grid, info->name, &region, cli_timeout_ms(cli), &error);
    *missing = status == MCOMP_NOT_FOUND ? MISSING_REGION : MISSING_NOTHING;
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? CLI_DONE : cli_fail(cli, &error, false);
    const struct mcomp_region_info current = *mcomp_region_info(region);
    mcomp_region_close(region);
    enum cli_exit code = is_queue_or_log(info) ? restore_find_live(cli, part->grid, info->name, &live) : CLI_DONE;
    if (live.header_status == MCOMP_OK)
        return cli_quit(
            cli, CLI_FAILED,
            "%s holds a queue or log now, and held none in the snapshot: choose a later one, or drop the region first",
            info->name);
    if (code == CLI_DONE)
        code = check_layout(cli, part, info, &current);
    return code == CLI_DONE && starts_with(info->type, NPY_RECORD_PREFIX) ? check_fields(cli, part, info, missing)
                                                                          : code;
}

static enum cli_exit recreate_region(const struct cli *cli, struct mcomp *grid, const struct mcomp_region_info *info)
{
    const struct mcomp_region_options options = {.alignment = info->alignment,
                                                 .type = info->type[0] ? info->type : NULL,
                                                 .shape = info->dimensions ? info->shape : NULL,
                                                 .dimensions = info->dimensions,
                                                 .or_open = 1};
    struct mcomp_error error;
    enum mcomp_status status =
        region_create_stored(grid, info->name, info->bytes, &options, NULL, cli_timeout_ms(cli), &error);
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
}

/** Creates what the grid lacks of region `info`: first the list of fields, if it has records, and then the region. */
static enum cli_exit recreate_missing(const struct cli *cli, const struct restore_part *part,
                                      const struct mcomp_region_info *info, enum missing missing)
{
    struct mcomp_region_info fields;
    enum cli_exit code = CLI_DONE;
    bool has_fields = find_fields(part, info, &fields);
    if (has_fields) {
        code = restore_verify_range(cli, part, fields.address, fields.bytes);
        if (code == CLI_DONE)
            code = recreate_region(cli, part->grid, &fields);
        if (code == CLI_DONE)
            code = restore_copy_to_region(cli, part, fields.address, fields.name, 0, fields.bytes);
    }
    if (code != CLI_DONE || missing != MISSING_REGION)
        return code;
    code = recreate_region(cli, part->grid, info);
    if (code != CLI_DONE && has_fields)
        (void)array_region_drop_fields(cli, part->grid, info->name);
    /* Another client may have created the region first. */
    return code == CLI_DONE ? check_live_region(cli, part, info, &missing) : code;
}

/** Refuses a range that has protected bytes. */
static enum cli_exit check_protected_range(const struct cli *cli, const struct restore_part *part,
                                           struct region_span range)
{
    struct mcomp_error error;
    const struct region_call call = {.grid = part->grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    struct region_directory directory;
    if (region_load_directory(&call, &directory) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    bool has_directory = range.from < directory.grid_bytes && region_directory_start(&directory) < range.to;
    const char *victim = has_directory ? "the region directory" : NULL;
    for (size_t i = 0; i < directory.count && !victim; i++) {
        const struct mcomp_region_info *info = &directory.entries[i].info;
        if (directory.entries[i].state == REGION_IN_USE && region_is_structure_name(info->name) &&
            range.from < info->address + info->bytes && info->address < range.to)
            victim = info->name;
    }
    enum cli_exit code = CLI_DONE;
    if (victim)
        code = cli_quit(cli, CLI_FAILED,
                        "this range overlaps %s, and could destroy it; nothing was changed: restore by name, "
                        "with 'mcomp snapshot restore FILE NAME', or use --force to overwrite it on purpose",
                        victim);
    region_directory_free(&directory);
    return code;
}

/** Applies protect_structures to an address range, unless it is the whole grid. */
static enum cli_exit check_structures(const struct cli *cli, const struct restore_part *part, uint64_t address,
                                      uint64_t length)
{
    struct mcomp_error ignored;
    bool is_plain;
    if (part->force || length == mcomp_total_size(part->grid))
        return CLI_DONE;
    mcomp_set_protect_structures(part->grid, true);
    if (!protection_allows_ranges(cli, part->grid, &(struct protection_range){address, length}, 1, &is_plain,
                                  &ignored)) {
        mcomp_set_protect_structures(part->grid, false);
        return check_protected_range(cli, part, (struct region_span){address, address + length});
    }
    /* Structures in the snapshot must not stop later pieces. */
    mcomp_set_protect_structures(part->grid, !is_plain);
    return CLI_DONE;
}

/** Resolves the destination address. `info` is the region in the snapshot, or NULL. A dropped region is recreated only
 *  if `confirmed` is set. */
static enum cli_exit find_target(const struct cli *cli, const struct restore_part *part,
                                 const struct mcomp_region_info *info, bool confirmed, struct arg_place *to,
                                 uint64_t length)
{
    enum missing missing = MISSING_NOTHING;
    enum cli_exit code = info ? check_live_region(cli, part, info, &missing) : CLI_DONE;
    *to = part->location;
    if (code != CLI_DONE || (missing == MISSING_REGION && !confirmed))
        return code;
    if (missing != MISSING_NOTHING && confirmed)
        code = recreate_missing(cli, part, info, missing);
    if (code == CLI_DONE)
        code = place_resolve(cli, part->grid, to, &length);
    if (code == CLI_DONE && !info)
        code = restore_owners_check(cli, part, to->address, length);
    return code == CLI_DONE && !info ? check_structures(cli, part, to->address, length) : code;
}

/* ---- bytes ---- */

/** Restores raw bytes. `info` is the region in the snapshot, or NULL for an address range. */
static enum cli_exit restore_bytes(const struct cli *cli, const struct restore_part *part,
                                   const struct mcomp_region_info *info)
{
    struct arg_place from = part->location, to;
    uint64_t length = part->length;
    char size[UNITS_TEXT_BYTES], when[SNAPSHOT_TIME_BYTES], what[OUTPUT_ESCAPED_BYTES + 32] = "of the grid";
    enum cli_exit code = place_resolve_in_snapshot(cli, part->reader, &from, &length);
    if (code == CLI_DONE)
        code = restore_verify_range(cli, part, from.address, length);
    if (code == CLI_DONE && !part->yes)
        code = find_target(cli, part, info, false, &to, length);
    if (code != CLI_DONE)
        return code;
    bool is_atomic = restore_is_atomic(part, length);
    snapshot_format_time(snapshot_reader_header(part->reader)->cut_utc_ns, when);
    units_format_bytes(length, size);
    if (info)
        snprintf(what, sizeof what, "of region %s", OUTPUT_NAME(info->name));
    if (!part->yes) {
        fprintf(stderr, "This replaces %s %s with the bytes of %s.\nAre you sure? [y/N] ", size, what, when);
        if (!cli_is_agreed())
            return cli_quit(cli, CLI_FAILED, "nothing was changed");
    }
    /* The region may have been created or dropped during the prompt. */
    code = find_target(cli, part, info, true, &to, length);
    if (code == CLI_DONE)
        code = info ? restore_copy_to_region(cli, part, from.address, info->name, from.address - info->address, length)
                    : restore_copy(cli, part, from.address, to.address, length);
    if (code != CLI_DONE)
        return code;
    if (cli->json)
        return cli_json_done(
            cli, output_json(json_pack("{s:o, s:o, s:o, s:o, s:b}", "file", output_json_text(part->name), "cut_utc_ns",
                                       output_json_number(snapshot_reader_header(part->reader)->cut_utc_ns), "address",
                                       output_json_number(to.address), "bytes", output_json_number(length), "at_once",
                                       is_atomic)));
    printf("restored %s %s as of %s%s\n", size, what, when, is_atomic ? "" : ", in pieces");
    return CLI_DONE;
}

/* ---- dispatch by region kind ---- */

static enum cli_exit restore_queue_or_log(const struct cli *cli, const struct restore_part *part,
                                          const struct mcomp_region_info *info)
{
    uint8_t bytes[DICT_HEADER_BYTES] = {0};
    struct dict header;
    struct err err;
    if (part->location.address || part->length != ARG_ALL)
        return cli_quit(cli, CLI_USAGE,
                        "a queue or a log can only be restored as a whole: leave out the offset and the length");
    if (snapshot_reader_read(part->reader, info->address, MIN(info->bytes, sizeof bytes), bytes, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (info->bytes >= sizeof bytes && dict_exceeds_region(bytes, info->bytes))
        return cli_quit(cli, CLI_FAILED, OVERRUN_IN_SNAPSHOT_FORMAT, info->name);
    bool is_log = starts_with(info->name, REGION_LOG_PREFIX);
    if (dict_parse_header(bytes, info->bytes, &header, &err) == MCOMP_OK &&
        (is_log ? header.is_log : header.attempts > 0))
        return restore_jobs_log(cli, part, info, &header);
    return restore_bytes(cli, part, info); /* The region holds application data despite its name. */
}

/** Refuses to restore into a suspect region, which its users could not reach, and from one that was never trusted,
 *  which may hold another user's data. */
static enum cli_exit check_suspects(const struct cli *cli, const struct restore_part *part,
                                    const struct mcomp_region_info *info)
{
    struct region_directory old, live = {0};
    struct mcomp_error error;
    struct err err;
    if (place_read_snapshot_directory(part->reader, &old, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    bool was_suspect = suspects_include(&old, info->name);
    region_directory_free(&old);
    enum mcomp_status status = region_load_directory(
        &(struct region_call){.grid = part->grid, .timeout_ms = cli_timeout_ms(cli), .error = &error}, &live);
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
        return cli_fail(cli, &error, false);
    const struct region_entry *now = region_find(&live, info->name);
    bool is_suspect = suspects_include(&live, info->name),
         is_same = now && now->info.id == info->id && now->info.created_ns == info->created_ns;
    region_directory_free(&live);
    if (is_suspect)
        return cli_quit(
            cli, CLI_FAILED,
            "%s is suspect, so its users could not reach the restored data: run 'mcomp region drop %s' first",
            info->name, info->name);
    if (was_suspect && !is_same)
        return cli_quit(
            cli, CLI_FAILED,
            "%s was suspect in this snapshot, and may hold another user's data: choose a snapshot from before the recovery",
            info->name);
    return CLI_DONE;
}

/** Looks up the named region in the snapshot, and checks that it may be restored. */
static enum cli_exit find_source(const struct cli *cli, const struct restore_part *part, struct mcomp_region_info *info)
{
    char name[MCOMP_REGION_NAME_BYTES], base_name[MCOMP_REGION_NAME_BYTES];
    struct err err;
    snprintf(name, sizeof name, "%.*s", (int)strcspn(part->location.region, "+"), part->location.region);
    if (place_find_snapshot_region(part->reader, name, info, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (region_part_number(info, base_name))
        return cli_quit(
            cli, CLI_FAILED,
            "%s is a part of a dictionary on several nodes, which can only be restored as a whole: restore %s", name,
            base_name);
    return check_suspects(cli, part, info);
}

enum cli_exit restore_part_check(const struct cli *cli, const struct restore_part *part)
{
    struct mcomp_region_info info = {0};
    struct arg_place from = part->location, to;
    uint64_t length = part->length;
    enum cli_exit code = find_source(cli, part, &info);
    if (code != CLI_DONE || starts_with(info.name, REGION_DICT_PREFIX) || is_queue_or_log(&info))
        return code;
    code = place_resolve_in_snapshot(cli, part->reader, &from, &length);
    if (code == CLI_DONE)
        code = restore_verify_range(cli, part, from.address, length);
    return code == CLI_DONE ? find_target(cli, part, &info, false, &to, length) : code;
}

enum cli_exit restore_part(const struct cli *cli, const struct restore_part *part)
{
    struct mcomp_region_info info = {0};
    if (!part->location.region)
        return restore_bytes(cli, part, NULL);
    enum cli_exit code = find_source(cli, part, &info);
    if (code != CLI_DONE)
        return code;
    if (starts_with(info.name, REGION_DICT_PREFIX))
        return restore_dict(cli, part, &info);
    return is_queue_or_log(&info) ? restore_queue_or_log(cli, part, &info) : restore_bytes(cli, part, &info);
}
