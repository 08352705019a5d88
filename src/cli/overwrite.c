/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/overwrite.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/name.h"
#include "cli/array/element.h"
#include "cli/output/output.h"
#include "client/handle.h"
#include "client/regions/handle.h"
#include "core/regions/lock_table.h"
#include "core/structures/dict.h"

#define FORCE_REMEDY ", or --force to overwrite it on purpose"
#define IMAGE_REMEDY                                                                                       \
    "the file is incomplete, is of another structure, or no longer fits this one. Use 'mcomp load' for a " \
    "whole dictionary, or 'mcomp snapshot restore' with its name" FORCE_REMEDY

/** Sets *is_guarded if the region needs a check, and then fills *live, with zeros for the lock table. */
static bool inspect_target(const struct cli *cli, struct mcomp_region *region, struct dict *live, bool *is_guarded)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct mcomp_error error;
    struct err ignored;
    *is_guarded = false;
    if (!region || !region->grid->protect_structures)
        return true;
    const struct mcomp_region_info *info = mcomp_region_info(region);
    *live = (struct dict){0};
    *is_guarded = region_is_lock_table(info);
    if (!region_is_structure_name(info->name) || info->bytes < sizeof header)
        return true;
    if (mcomp_region_read(region, 0, header, sizeof header, cli_timeout_ms(cli), &error) != MCOMP_OK) {
        (void)cli_fail(cli, &error, false);
        return false;
    }
    /* The region may have grown since it was opened. */
    *is_guarded = dict_parse_header(header, DICT_ANY_LENGTH, live, &ignored) == MCOMP_OK;
    return true;
}

/** Reports the refusal and returns false. `remedy` is NULL for the default, which names the structure's commands. */
static bool refuse(const struct cli *cli, const struct mcomp_region *region, const struct dict *live,
                   const char *remedy)
{
    const char *name = mcomp_region_info(region)->name;
    const char *kind = live->is_log     ? "an event log"
                       : live->attempts ? "a job queue"
                       : live->segments ? "a table"
                                        : "a dictionary";
    if (region_is_lock_table(mcomp_region_info(region))) {
        kind = "the table of named locks";
        remedy = "use 'mcomp lock'" FORCE_REMEDY;
    }
    if (!remedy)
        remedy = live->is_log     ? "use 'mcomp log append'" FORCE_REMEDY
                 : live->attempts ? "use 'mcomp jobs put'" FORCE_REMEDY
                 : live->segments ? "use 'mcomp table load'" FORCE_REMEDY
                                  : "use 'mcomp dict put', 'dict add' or 'dict load'" FORCE_REMEDY;
    cli_message(cli, "%s is %s, which this could destroy; nothing was changed: %s", OUTPUT_NAME(name), kind, remedy);
    return false;
}

static bool check_region(const struct cli *cli, struct mcomp_region *region, const char *remedy)
{
    struct dict live;
    bool is_guarded;
    return inspect_target(cli, region, &live, &is_guarded) && (!is_guarded || refuse(cli, region, &live, remedy));
}

bool overwrite_check(const struct cli *cli, struct mcomp_region *region)
{
    return check_region(cli, region, NULL);
}

bool overwrite_check_integer(const struct cli *cli, const struct mcomp_region *region, uint64_t address)
{
    char type_name[ELEMENT_NAME_BYTES];
    const struct mcomp_region_info *info = region ? mcomp_region_info(region) : NULL;
    if (!info || !info->type[0] || !region->grid->protect_structures)
        return true;
    const struct element_type type = element_type_parse(info->type);
    if (!element_is_numeric(&type)) /* A record may have such an integer at any offset. */
        return true;
    if (type.is_big_endian || (type.number != NUMBER_INT64 && type.number != NUMBER_UINT64)) {
        cli_message(cli,
                    "%s is an array of %s, not of little-endian 64-bit integers; nothing was changed: use it from "
                    "Python, or add --force to treat 8 of its bytes as such an integer",
                    OUTPUT_NAME(info->name), element_type_name(&type, type_name));
        return false;
    }
    if ((address - info->address) % type.bytes != 0) {
        cli_message(cli,
                    "the offset is inside an element of the array %s; nothing was changed: offsets count bytes, so "
                    "multiply an index by 8",
                    OUTPUT_NAME(info->name));
        return false;
    }
    return true;
}

bool overwrite_check_lock(const struct cli *cli, const char *name)
{
    char region_name[MCOMP_REGION_NAME_BYTES];
    struct mcomp_region *region = NULL;
    struct mcomp *grid;
    if (!name || !strchr(name, '+') || !region_is_structure_name(name))
        return true;
    snprintf(region_name, sizeof region_name, "%.*s", (int)strcspn(name, "+"), name);
    if (cli_open(cli, 0, &grid) != MCOMP_OK)
        return false;
    /* If the region cannot be opened, acquiring the lock reports why. */
    bool is_allowed = mcomp_region_open(grid, region_name, &region, cli_timeout_ms(cli), NULL) != MCOMP_OK ||
                      check_region(cli, region, "give the lock a name of its own");
    mcomp_region_close(region);
    mcomp_close(grid);
    return is_allowed;
}

/** Returns true if a file with this header and length can replace the live structure. */
static bool is_image(const uint8_t header[DICT_HEADER_BYTES], uint64_t length, const struct mcomp_region_info *info,
                     const struct dict *live)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    struct dict image;
    struct err ignored;
    if (region_is_lock_table(info) || length > info->bytes ||
        dict_parse_header(header, length, &image, &ignored) != MCOMP_OK)
        return false;
    bool has_siblings = region_part_number(info, base_name) || live->parts > 1 || image.parts > 1 ||
                        hash_range_is_set(live->range) || hash_range_is_set(image.range);
    return dict_kind(&image) == dict_kind(live) &&
           (!has_siblings || (image.id == live->id && image.parts == live->parts));
}

bool overwrite_check_source(const struct cli *cli, struct mcomp_region *region, uint64_t address, struct source *source)
{
    uint8_t header[DICT_HEADER_BYTES] = {0};
    struct dict live;
    struct err err;
    bool is_guarded;
    if (!inspect_target(cli, region, &live, &is_guarded))
        return false;
    if (!is_guarded || source->length == 0)
        return true;
    const struct mcomp_region_info *info = mcomp_region_info(region);
    if (address == info->address && !isatty(source->fd) &&
        source_peek(source, info->bytes, header, sizeof header, &err) != MCOMP_OK) {
        (void)cli_fail_err(cli, &err);
        return false;
    }
    return is_image(header, source->length, info, &live) ||
           refuse(cli, region, &live, dict_has_magic(header) ? IMAGE_REMEDY : NULL);
}
