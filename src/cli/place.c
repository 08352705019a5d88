/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/place.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "cli/grid_nodes.h"
#include "cli/name_argument.h"
#include "cli/snapshot/snapshot.h"
#include "client/regions/handle.h"
#include "client/regions/range.h"
#include "restore/stored_directory.h"

/** Copies the region name without its "+OFFSET" suffix. */
static void copy_region_name(const struct arg_place *place, char name[MCOMP_REGION_NAME_BYTES])
{
    snprintf(name, MCOMP_REGION_NAME_BYTES, "%.*s", (int)strcspn(place->region, "+"), place->region);
}

/** Converts place->address from a region offset to a grid address, and checks that *length fits in the region. */
static enum cli_exit resolve_offset(const struct cli *cli, const struct mcomp_region_info *info,
                                    struct arg_place *place, uint64_t *length)
{
    uint64_t offset = place->address, requested = length && *length != ARG_ALL ? *length : 0;
    if (offset > info->bytes || requested > info->bytes - offset) {
        struct err err;
        (void)err_set(&err, MCOMP_OUT_OF_RANGE,
                      "%" PRIu64 " bytes from byte %" PRIu64 " on do not fit in region %s, which has %" PRIu64 " bytes",
                      requested, offset, info->name, info->bytes);
        return cli_fail_err(cli, &err);
    }
    place->address = info->address + offset;
    place->room = info->bytes - offset;
    if (length && *length == ARG_ALL)
        *length = place->room;
    place->region = NULL; /* The location is now a plain address. */
    return CLI_DONE;
}

static enum cli_exit resolve_address(const struct cli *cli, uint64_t size, struct arg_place *place, uint64_t *length)
{
    uint64_t none = 0;
    if (!cli_fit_size(cli, size, place->address, length ? length : &none))
        return CLI_FAILED;
    place->room = size - place->address;
    return CLI_DONE;
}

enum cli_exit place_open(const struct cli *cli, struct mcomp *grid, struct arg_place *place, uint64_t *length,
                         struct mcomp_region **region)
{
    char name[MCOMP_REGION_NAME_BYTES];
    struct mcomp_region *opened;
    struct mcomp_error error;
    *region = NULL;
    if (!place->region) {
        uint64_t end;
        bool is_open_ended = __builtin_add_overflow(place->address, length && *length ? *length : 1, &end) ||
                             (length && *length == ARG_ALL);
        grid_nodes_cover(cli, grid, is_open_ended ? UINT64_MAX : end);
        return resolve_address(cli, mcomp_total_size(grid), place, length);
    }
    copy_region_name(place, name);
    if (mcomp_region_open(grid, name, &opened, cli_timeout_ms(cli), &error) != MCOMP_OK) {
        const char *whole = error.status == MCOMP_NOT_FOUND ? name_argument_get_whole(place) : NULL;
        struct mcomp_error ignored;
        if (!whole || mcomp_region_open(grid, whole, &opened, cli_timeout_ms(cli), &ignored) != MCOMP_OK)
            return cli_fail(cli, &error, false);
        place->address = 0;
    }
    enum cli_exit code = resolve_offset(cli, mcomp_region_info(opened), place, length);
    if (code == CLI_DONE)
        *region = opened;
    else
        mcomp_region_close(opened);
    return code;
}

enum cli_exit place_resolve(const struct cli *cli, struct mcomp *grid, struct arg_place *place, uint64_t *length)
{
    struct mcomp_region *region;
    enum cli_exit code = place_open(cli, grid, place, length, &region);
    mcomp_region_close(region);
    return code;
}

enum mcomp_status place_confirm(struct mcomp_region *region, uint64_t address, uint64_t length, uint32_t timeout_ms,
                                struct mcomp_error *error)
{
    uint64_t segment = mcomp_segment_size(region->grid), offset = place_offset(region, address);
    bool is_current = true;
    for (uint64_t node = address / segment; length > 0 && node <= (address + length - 1) / segment; node++)
        is_current &= region_io_is_current(region->grid, (uint32_t)node, &region->epochs[node]);
    enum mcomp_status status = is_current ? MCOMP_OK : region_check_part(region, offset, length, timeout_ms, error);
    /* A restore may have shortened the region. */
    return status == MCOMP_OK ? mcomp_region_address(region, offset, length, &address, error) : status;
}

/** If `name` is a dictionary, queue or log without its prefix, suggests the full region name in *err. */
static void suggest_structure(const struct region_directory *directory, const char *name, struct err *err)
{
    static const char *const prefixes[] = {REGION_DICT_PREFIX, REGION_JOBS_PREFIX, REGION_LOG_PREFIX};
    char full_name[2 * MCOMP_REGION_NAME_BYTES];
    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++) {
        snprintf(full_name, sizeof full_name, "%s%s", prefixes[i], name);
        if (region_find(directory, full_name)) {
            (void)err_set(err, MCOMP_NOT_FOUND, "there is no region \"%s\": did you mean %s?", name, full_name);
            return;
        }
    }
}

enum mcomp_status place_read_snapshot_directory(struct snapshot_reader *reader, struct region_directory *directory,
                                                struct err *err)
{
    return stored_directory_read(reader, directory, err);
}

enum mcomp_status place_find_snapshot_region(struct snapshot_reader *reader, const char *name,
                                             struct mcomp_region_info *info, struct err *err)
{
    struct region_directory directory;
    const struct region_entry *entry;
    char when[SNAPSHOT_TIME_BYTES];
    enum mcomp_status status = place_read_snapshot_directory(reader, &directory, err);
    if (status != MCOMP_OK)
        return status;
    status = region_lookup(&directory, name, &entry, err);
    if (status == MCOMP_OK) {
        *info = entry->info;
    } else { /* Mention the time, because the live grid may have the region. */
        suggest_structure(&directory, name, err);
        (void)err_wrap(err, status, "as of %s", snapshot_format_time(snapshot_reader_header(reader)->cut_utc_ns, when));
    }
    region_directory_free(&directory);
    return status;
}

void place_disambiguate(const struct region_directory *directory, bool whole_structure, struct arg_place *place)
{
    char name[MCOMP_REGION_NAME_BYTES];
    const char *whole = name_argument_get_whole(place);
    if (!whole || !region_find(directory, whole))
        return;
    copy_region_name(place, name);
    if (!region_find(directory, name) || (whole_structure && region_is_structure_name(whole)))
        *place = (struct arg_place){.region = whole};
}

void place_disambiguate_in_snapshot(struct snapshot_reader *reader, bool whole_structure, struct arg_place *place)
{
    struct region_directory directory;
    struct err ignored;
    if (!name_argument_get_whole(place) || place_read_snapshot_directory(reader, &directory, &ignored) != MCOMP_OK)
        return;
    place_disambiguate(&directory, whole_structure, place);
    region_directory_free(&directory);
}

enum cli_exit place_resolve_in_snapshot(const struct cli *cli, struct snapshot_reader *reader, struct arg_place *place,
                                        uint64_t *length)
{
    char name[MCOMP_REGION_NAME_BYTES];
    struct mcomp_region_info info;
    struct err err;
    if (!place->region)
        return resolve_address(cli, snapshot_reader_grid_bytes(reader), place, length);
    place_disambiguate_in_snapshot(reader, false, place);
    copy_region_name(place, name);
    return place_find_snapshot_region(reader, name, &info, &err) == MCOMP_OK ? resolve_offset(cli, &info, place, length)
                                                                             : cli_fail_err(cli, &err);
}
