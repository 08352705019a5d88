/* SPDX-License-Identifier: Apache-2.0 */
/** Labels the heat map with region names. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "cli/inspect/heat.h"
#include "cli/output/output.h"
#include "client/regions/full_name.h"

void heat_load_names(struct heat *heat, struct mcomp *grid, uint32_t timeout_ms)
{
    struct mcomp_error ignored;
    size_t count = 0;
    for (uint32_t i = 0; i < heat->part_count; i++) {
        if (heat->parts[i].node == mcomp_nodes(grid) - 1 && !heat->parts[i].known)
            return; /* The region directory is on an unreachable node, so there are no names. */
    }
    do { /* Retry if regions were added in the meantime. */
        heat->region_count = count;
        free(heat->regions);
        heat->regions = calloc(count + 1, sizeof *heat->regions);
        if (!heat->regions ||
            mcomp_region_list(grid, heat->regions, heat->region_count, &count, timeout_ms, &ignored) != MCOMP_OK)
            count = heat->region_count = 0;
    } while (count > heat->region_count);
    heat->region_count = count;
    region_learn_names(grid, heat->regions, count, timeout_ms);
}

bool heat_region_cells(const struct heat *heat, const struct heat_part *part, const struct mcomp_region_info *region,
                       struct heat_span *span)
{
    uint64_t end = region->address + region->bytes, part_end = part->address + part->length;
    if (region->address >= part_end || end <= part->address)
        return false;
    span->begins = region->address >= part->address;
    span->ends = end <= part_end;
    span->first = span->begins ? (uint32_t)((region->address - part->address) / heat->cell_bytes) : 0;
    span->last = span->ends ? (uint32_t)((end - 1 - part->address) / heat->cell_bytes) : part->count - 1;
    return true;
}

/** Appends `mark` and `text` at `column`. If the line is already longer, appends a comma and `text` instead. */
static void put_text(char *line, size_t size, uint32_t column, const char *mark, const char *text)
{
    size_t used = strlen(line);
    bool overlaps = used > column;
    for (; used < column && used + 1 < size; used++)
        line[used] = ' ';
    if (used < size)
        snprintf(line + used, size - used, "%s%s", overlaps ? "," : mark, text);
}

/** If the last label overflows the line, moves it to the left of its bar, or truncates it if there is no space
 *  there. */
static void fit_last_label(char *line, uint32_t columns)
{
    char *bar = strrchr(line, '|');
    size_t length = strlen(line);
    if (length <= columns || !bar)
        return;
    size_t names = strlen(bar + 1), before = (size_t)(bar - line);
    if (names < before && strspn(bar - names - 1, " ") == names + 1) {
        memmove(bar - names, bar + 1, names);
        bar[0] = '|';
        bar[1] = 0;
    } else {
        memcpy(line + text_whole(line, columns - 1), ">", 2);
    }
}

bool heat_format_row_labels(const struct heat *heat, const struct heat_part *part, uint32_t row, uint32_t columns,
                            char *line, size_t size)
{
    uint32_t end = UINT32_MAX; /* Column just past the previous region. */
    memset(line, 0, size);
    for (size_t i = 0; i < heat->region_count; i++) {
        struct heat_span span;
        if (!heat_region_cells(heat, part, &heat->regions[i], &span))
            continue;
        bool begins = span.begins && span.first >= row && span.first < row + columns;
        if (end != UINT32_MAX && strlen(line) <= end && (!begins || span.first - row > end))
            put_text(line, size, end, "|", "");
        end = UINT32_MAX;
        if (begins)
            put_text(line, size, span.first - row, "|", OUTPUT_NAME(heat->regions[i].name));
        if (span.ends && span.last >= row && span.last + 1 < row + columns)
            end = span.last + 1 - row;
    }
    if (end != UINT32_MAX && strlen(line) <= end)
        put_text(line, size, end, "|", "");
    fit_last_label(line, columns);
    return line[0] != 0;
}
