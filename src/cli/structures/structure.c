/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/structure.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "cli/output/output.h"
#include "core/regions/format.h"

enum structure_kind structure_kind_from_name(const struct mcomp_region_info *region)
{
    if (!region_is_structure_name(region->name))
        return STRUCTURE_NONE;
    return strncmp(region->name, REGION_JOBS_PREFIX, sizeof REGION_JOBS_PREFIX - 1) == 0 ? STRUCTURE_QUEUE
           : strncmp(region->name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) == 0 ? STRUCTURE_LOG
                                                                                         : STRUCTURE_DICTIONARY;
}

unsigned structure_used_percent(const struct structure *structure)
{
    return structure->room_bytes ? (unsigned)(100.0 * (double)structure->used_bytes / (double)structure->room_bytes)
                                 : 0;
}

const char *structure_format_summary(const struct structure *structure, char text[STRUCTURE_TEXT_BYTES])
{
    static const char *const forms[][2] = {[STRUCTURE_NONE] = {"", ""},
                                           [STRUCTURE_DICTIONARY] = {"entry", "entries"},
                                           [STRUCTURE_CACHE] = {"cached entry", "cached entries"},
                                           [STRUCTURE_QUEUE] = {"job", "jobs"},
                                           [STRUCTURE_LOG] = {"entry", "entries"}};
    text[0] = 0;
    if (structure->is_damaged)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "damaged at 0x%" PRIx64, structure->damaged_at);
    else if (structure->exceeds_region)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "damaged: extends beyond its region");
    else if (structure->read_status != MCOMP_OK)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "unknown: %s",
                       structure->read_status == MCOMP_PERMISSION_DENIED ? "no right to read" : "cannot be read now");
    else if (structure->kind != STRUCTURE_NONE)
        (void)snprintf(text, STRUCTURE_TEXT_BYTES, "%" PRIu64 " %s, %u %% full", structure->entries,
                       structure->is_table ? (structure->entries == 1 ? "row" : "rows")
                                           : forms[structure->kind][structure->entries != 1],
                       structure_used_percent(structure));
    return text;
}

json_t *structure_json(const struct structure *structure)
{
    static const char *const kinds[] = {[STRUCTURE_DICTIONARY] = "dictionary",
                                        [STRUCTURE_CACHE] = "cache",
                                        [STRUCTURE_QUEUE] = "queue",
                                        [STRUCTURE_LOG] = "log"};
    if (structure->kind == STRUCTURE_NONE)
        return json_null();
    return json_pack("{s:s, s:o, s:o, s:o, s:o, s:b}", "kind", structure->is_table ? "table" : kinds[structure->kind],
                     "entries", output_json_number(structure->entries), "used_bytes",
                     output_json_number(structure->used_bytes), "room_bytes", output_json_number(structure->room_bytes),
                     "dropped", output_json_number(structure->dropped), "damaged", structure->is_damaged);
}

static enum mcomp_status find_region(const struct cli *cli, struct mcomp *grid, const char *name)
{
    struct mcomp_region *region = NULL;
    enum mcomp_status status = mcomp_region_open(grid, name, &region, cli_timeout_ms(cli), NULL);
    mcomp_region_close(region);
    return status;
}

/** Returns false for commands on structures, except those that export what is stored under the empty name. */
static bool accepts_empty_name(const char *command, const char *group)
{
    char region[MCOMP_REGION_NAME_BYTES];
    snprintf(region, sizeof region, "%.*s/name", (int)strcspn(group, " "), group);
    return !region_is_structure_name(region) || strcmp(command, "dict save") == 0 ||
           strcmp(command, "jobs list") == 0 || strcmp(command, "log read") == 0;
}

bool structure_check_prefix(const struct cli *cli, struct mcomp *grid, const struct command *command,
                            const void *settings)
{
    const struct arg_spec *operand = command->operands.specs;
    if (command->operands.count == 0 || operand->kind != ARG_TEXT)
        return true;
    const char *name, *group = strncmp(command->name, "limiter ", sizeof "limiter") == 0 ? "dict" : command->name;
    memcpy(&name, (const char *)settings + operand->offset, sizeof name);
    size_t length = strcspn(group, " ");
    if (name && !name[0] && !accepts_empty_name(command->name, group)) {
        cli_message(cli, "the name is empty, and nothing was changed: check the variable that it comes from");
        return false;
    }
    if (!name || !region_is_structure_name(name) || strncmp(name, group, length) != 0 || name[length] != '/')
        return true;
    char doubled[MCOMP_FULL_NAME_BYTES];
    snprintf(doubled, sizeof doubled, "%.*s/%s", (int)length, group, name);
    if (find_region(cli, grid, doubled) != MCOMP_NOT_FOUND)
        return true;
    bool is_slip = find_region(cli, grid, name) == MCOMP_OK;
    if (is_slip)
        cli_message(cli, "%s is the name of a region, and nothing was changed: did you mean %s?", name,
                    name + length + 1);
    else
        cli_message(cli, "warning: the name %s stands for the region %s: did you mean %s?", name, doubled,
                    name + length + 1);
    return !is_slip;
}
