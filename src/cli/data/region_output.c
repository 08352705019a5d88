/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/region_output.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/limits.h"
#include "base/name.h"
#include "base/units.h"
#include "cli/data/quota_output.h"
#include "cli/output/output.h"
#include "core/regions/format.h"

#define ARRAY_BYTES 224u

enum { COLUMN_NAME, COLUMN_ADDRESS, COLUMN_SIZE, COLUMN_NODES, COLUMN_HOLDS, COLUMN_CREATED, COLUMN_ACCESS, COLUMNS };

static const struct table_column columns[COLUMNS] = {
    [COLUMN_NAME] = {"NAME", false, 0},     [COLUMN_ADDRESS] = {"ADDRESS", true, 0},
    [COLUMN_SIZE] = {"SIZE", true, 0},      [COLUMN_NODES] = {"NODES", false, 1},
    [COLUMN_HOLDS] = {"HOLDS", false, 0},   [COLUMN_CREATED] = {"CREATED", false, 2},
    [COLUMN_ACCESS] = {"ACCESS", false, 0},
};

/** A row of the region table. All regions of a multi-node dictionary share one row. */
struct region_summary {
    struct mcomp_region_info info; /* `bytes` is the total over all parts. */
    struct structure structure;
    bool is_on[GRID_NODES_MAX];
};

static void format_nodes(const struct mcomp_region_info *info, uint64_t segment_size, char *text, size_t size)
{
    uint64_t first = info->address / segment_size, last = (info->address + info->bytes - 1) / segment_size;
    if (first == last)
        snprintf(text, size, "%" PRIu64, first);
    else
        snprintf(text, size, "%" PRIu64 "-%" PRIu64, first, last);
}

/** Formats the region's array type and shape, such as "<f8 1000x3", or "" if it holds no array. */
static const char *format_array(const struct mcomp_region_info *info, char text[ARRAY_BYTES])
{
    int used = snprintf(text, ARRAY_BYTES, "%s", info->type);
    for (uint32_t i = 0; i < info->dimensions && used < (int)ARRAY_BYTES; i++)
        used += snprintf(text + used, ARRAY_BYTES - (size_t)used, "%c%" PRIu64, i == 0 ? ' ' : 'x', info->shape[i]);
    return text;
}

static const struct mcomp_region_info *find_region(const struct mcomp_region_info *list, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++)
        if (strcmp(list[i].name, name) == 0)
            return &list[i];
    return NULL;
}

static void mark_nodes(struct region_summary *summary, const struct mcomp_region_info *info, uint64_t segment_size)
{
    for (uint64_t node = info->address / segment_size;
         node <= (info->address + info->bytes - 1) / segment_size && node < GRID_NODES_MAX; node++)
        summary->is_on[node] = true;
}

/** Adds the other parts of a multi-node dictionary to its row. */
static void add_parts(struct region_summary *summary, const struct mcomp_region_info *list,
                      const struct structure *structures, const size_t *parts, size_t part_count, uint64_t segment_size)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    for (size_t at = 0; at < part_count; at++) {
        size_t i = parts[at];
        const struct structure *part = &structures[i];
        if (!region_part_number(&list[i], base_name) || strcmp(base_name, summary->info.name) != 0)
            continue;
        summary->info.bytes += list[i].bytes;
        if (part->read_status != MCOMP_OK)
            summary->structure.read_status = part->read_status;
        summary->structure.entries += part->entries;
        summary->structure.used_bytes += part->used_bytes;
        summary->structure.room_bytes += part->room_bytes;
        if (part->is_damaged && !summary->structure.is_damaged) {
            summary->structure.is_damaged = true;
            summary->structure.damaged_at = part->damaged_at;
        }
        mark_nodes(summary, &list[i], segment_size);
    }
}

/** Formats the row's nodes, for example as "0", "0-2" or "0,2-3". */
static void format_node_list(const struct region_summary *summary, char *text, size_t size)
{
    size_t used = 0;
    text[0] = 0;
    for (unsigned node = 0; node < GRID_NODES_MAX && used < size; node++) {
        unsigned last = node;
        if (!summary->is_on[node])
            continue;
        while (last + 1 < GRID_NODES_MAX && summary->is_on[last + 1])
            last++;
        int length = snprintf(text + used, size - used, last > node ? "%s%u-%u" : "%s%u", used ? "," : "", node, last);
        used += (size_t)length;
        node = last;
    }
}

/** Like quota_get_access(), but returns "none" for a matching region that is suspect, since patterns give no access to
 *  it. */
static const char *get_access(const struct user_quota *quota, const struct mcomp_region_info *info,
                              const struct structure *structure)
{
    const char *access = quota_get_access(quota, info->name);
    return access && structure->is_suspect ? "none" : access;
}

static bool fill_row(const struct cli *cli, struct table *table, const struct region_summary *summary,
                     const struct user_quota *quota)
{
    const struct mcomp_region_info *info = &summary->info;
    char text[ARRAY_BYTES], held[STRUCTURE_TEXT_BYTES];
    struct table_cell *row = table_row(table);
    if (!row)
        return false;
    snprintf(row[COLUMN_NAME].text, TABLE_CELL_BYTES, "%s", info->name);
    /* Scripts split this column at spaces, and a shell may expand it. */
    if (cli->out_terminal || !strpbrk(NAME_SHOWN(info->name), " $`<>;&|(){}*?['\"\\"))
        row[COLUMN_NAME].long_text = strdup(NAME_SHOWN(info->name));
    snprintf(row[COLUMN_ADDRESS].text, TABLE_CELL_BYTES, "0x%08" PRIx64, info->address);
    snprintf(row[COLUMN_SIZE].text, TABLE_CELL_BYTES, "%s", units_format_bytes(info->bytes, text));
    format_node_list(summary, row[COLUMN_NODES].text, TABLE_CELL_BYTES);
    const char *holds = info->type[0] ? format_array(info, text) : structure_format_summary(&summary->structure, held);
    snprintf(row[COLUMN_HOLDS].text, TABLE_CELL_BYTES, "%.*s", (int)TABLE_CELL_BYTES - 1,
             summary->structure.is_suspect ? "SUSPECT" : holds);
    snprintf(row[COLUMN_CREATED].text, TABLE_CELL_BYTES, "%.31s", clock_format_utc(info->created_ns, text));
    if (quota) {
        const char *access = get_access(quota, info, &summary->structure);
        snprintf(row[COLUMN_ACCESS].text, TABLE_CELL_BYTES, "%s", access ? access : "not by name");
    }
    return true;
}

static json_t *region_json(const struct mcomp_region_info *info, const struct structure *structure,
                           uint64_t segment_size)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    bool is_extra_part = region_part_number(info, base_name);
    json_t *shape = info->type[0] ? json_array() : json_null(), *nodes = json_array();
    for (uint32_t i = 0; i < info->dimensions; i++)
        json_array_append_new(shape, output_json_number(info->shape[i]));
    for (uint64_t node = info->address / segment_size; node <= (info->address + info->bytes - 1) / segment_size; node++)
        json_array_append_new(nodes, json_integer((json_int_t)node));
    return json_pack(
        "{s:s, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:o, s:b, s:o, s:o, s:b, s:s}", "name", NAME_SHOWN(info->name),
        "address", output_json_number(info->address), "length", output_json_number(info->bytes), "nodes", nodes, "type",
        info->type[0] ? json_string(info->type) : json_null(), "shape", shape, "id", output_json_number(info->id),
        "alignment", output_json_number(info->alignment), "created_ns", output_json_number(info->created_ns),
        "in_place", info->in_place, "structure", structure_json(structure), "part_of",
        is_extra_part ? json_string(NAME_SHOWN(base_name)) : json_null(), "suspect", structure->is_suspect,
        "stored_name", info->name);
}

static json_t *list_json(const struct mcomp_region_info *list, const struct structure *structures, size_t count,
                         uint64_t segment_size, const struct user_quota *quota)
{
    json_t *array = json_array();
    for (size_t i = 0; i < count; i++) {
        json_t *region = region_json(&list[i], &structures[i], segment_size);
        if (quota)
            json_object_set_new(region, "access", json_pack("s?", get_access(quota, &list[i], &structures[i])));
        json_array_append_new(array, region);
    }
    return quota ? json_pack("{s:o, s:o}", "regions", array, "quota", quota_json(quota))
                 : json_pack("{s:o}", "regions", array);
}

static void print_empty_list(const struct user_quota *quota)
{
    if (!quota)
        puts("The grid has no regions: 'mcomp region create NAME SIZE' creates the first.");
    else if (user_quota_has_patterns(quota))
        printf("No region matches the patterns of user %s.\n", quota->user);
    else
        printf("User %s has neither names nor read_names. 'mcomp config check' shows its rights by range.\n",
               quota->user);
}

enum cli_exit region_print_list(const struct cli *cli, const struct mcomp_region_info *list,
                                const struct structure *structures, size_t count, uint64_t segment_size,
                                const struct user_quota *quota)
{
    if (cli->json)
        return cli_json_done(cli, output_json(list_json(list, structures, count, segment_size, quota)));
    struct table table = {.columns = columns, .column_count = quota ? COLUMNS : COLUMN_ACCESS};
    char base_name[MCOMP_REGION_NAME_BYTES];
    size_t *parts = calloc(count + 1, sizeof *parts), part_count = 0; /* indexes of the further parts of dictionaries */
    bool filled = parts != NULL;
    for (size_t i = 0; i < count && filled; i++)
        if (region_part_number(&list[i], base_name))
            parts[part_count++] = i;
    for (size_t i = 0; i < count && filled; i++) {
        struct region_summary summary = {.info = list[i], .structure = structures[i]};
        if (region_part_number(&list[i], base_name) && find_region(list, count, base_name))
            continue;
        mark_nodes(&summary, &list[i], segment_size);
        add_parts(&summary, list, structures, parts, part_count, segment_size);
        filled = fill_row(cli, &table, &summary, quota);
    }
    free(parts);
    if (count == 0)
        print_empty_list(quota);
    else if (!cli_print_table(cli, &table, filled))
        return CLI_FAILED;
    if (quota && user_quota_has_patterns(quota)) {
        putchar('\n');
        quota_print(quota);
    }
    return CLI_DONE;
}

enum cli_exit region_print(const struct cli *cli, const struct mcomp_region_info *info,
                           const struct structure *structure, uint64_t segment_size)
{
    char text[ARRAY_BYTES], held[STRUCTURE_TEXT_BYTES], nodes[UNITS_TEXT_BYTES], size[OUTPUT_BYTES_BYTES];
    if (cli->json)
        return cli_json_done(cli, output_json(region_json(info, structure, segment_size)));
    format_nodes(info, segment_size, nodes, sizeof nodes);
    printf("name       %s\n", OUTPUT_NAME(info->name));
    if (strcmp(NAME_SHOWN(info->name), info->name) != 0)
        printf("stored as  %s\n", info->name);
    printf("addresses  0x%" PRIx64 " to 0x%" PRIx64 "\n", info->address, info->address + info->bytes - 1);
    printf("size       %s\n", output_bytes(info->bytes, size));
    printf("nodes      %s%s\n", nodes, info->one_node ? ", and never beyond" : "");
    if (info->type[0])
        printf("array      %s\n", format_array(info, text));
    if (structure->kind != STRUCTURE_NONE || structure->read_status != MCOMP_OK)
        printf("holds      %s\n", structure_format_summary(structure, held));
    if (structure->parts > 1)
        printf("part       0 of %" PRIu32 ": 'mcomp dict status %s' shows the whole dictionary\n", structure->parts,
               strchr(info->name, '/') + 1);
    else if (structure->is_part)
        printf("part       one of several: 'mcomp dict status %s' shows the whole dictionary\n",
               strchr(info->name, '/') + 1);
    printf("alignment  %" PRIu64 "\n", info->alignment);
    printf("created    %s\n", clock_format_utc(info->created_ns, text));
    if (info->in_place)
        puts("created over existing data, which stays when the region is dropped");
    if (structure->is_suspect)
        printf(REGION_SUSPECT_FORMAT "\n", OUTPUT_NAME(info->name), info->name);
    return CLI_DONE;
}
