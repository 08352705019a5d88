/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/journals.h"

#include <dirent.h>
#include <limits.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "storage/journal/salvage.h"
#include "storage/segment/layout.h"
#include "storage/segment/segment.h"

#define DIRECTORY_BYTES (PATH_MAX + 16)
#define LOCK_ATTEMPTS 50 /* a killed server may need a moment to release its journal */
#define RETRY_MS 10

_Static_assert(SEGMENT_SECOND == JOURNAL_SECOND,
               "one number selects both the memory and the journal of a second process");

static bool holds_data(const struct segment_found *memory)
{
    return memory->exists && !memory->replaying && !memory->lost;
}

bool journals_has_memory(const char *grid, uint32_t node)
{
    struct segment_found memory;
    struct err ignored;
    return segment_find(grid, node, &memory, &ignored) != MCOMP_OK || holds_data(&memory);
}

/** Returns true if one process's journal is complete and undamaged, and has all changes of its shared memory if that
 *  exists. */
static bool is_intact(const char *data_path, const char *grid, uint32_t node)
{
    char directory[DIRECTORY_BYTES], name[JOURNAL_NAME_BYTES];
    struct segment_found memory;
    struct journal_scan scan;
    struct err ignored;
    enum mcomp_status code;
    if (segment_find(grid, node, &memory, &ignored) != MCOMP_OK)
        return false;
    snprintf(directory, sizeof directory, "%s/" PLAN_JOURNAL_DIRECTORY, data_path);
    journal_name(name, grid, node);
    for (int attempt = 0; (code = journal_scan(&scan, directory, name, 0, 0, &ignored)) == MCOMP_FAILED_PRECONDITION &&
                          attempt < LOCK_ATTEMPTS;
         attempt++)
        (void)poll(NULL, 0, RETRY_MS);
    bool is_complete = code == MCOMP_OK && scan.damage.code == MCOMP_OK && scan.start.base.offset &&
                       !journal_get_info(scan.file)->outdated;
    if (is_complete && holds_data(&memory))
        is_complete = journal_get_info(scan.file)->id == memory.journal &&
                      journal_resume(scan.file, memory.journal_last, &ignored) == MCOMP_OK;
    journal_close(scan.file);
    return is_complete;
}

bool journals_is_process_intact(const char *data_path, const char *grid, uint32_t node, bool second)
{
    return is_intact(data_path, grid, second ? node | SEGMENT_SECOND : node);
}

bool journals_is_intact(const char *data_path, const char *grid, uint32_t node)
{
    return is_intact(data_path, grid, node) || is_intact(data_path, grid, node | SEGMENT_SECOND);
}

bool journals_need_memory(const char *data_path, const char *grid)
{
    for (uint32_t node = 0; node < PLAN_NODES_MAX; node++)
        if ((journals_has_memory(grid, node) || journals_has_memory(grid, node | SEGMENT_SECOND)) &&
            !journals_is_intact(data_path, grid, node))
            return true;
    return false;
}

static bool read_plan(const char *directory, const char *name, struct plan *plan)
{
    char expected[JOURNAL_NAME_BYTES];
    struct layout_fixed shape;
    struct journal *journal;
    struct err ignored;
    if (journal_open(&journal, directory, name, &ignored) != MCOMP_OK)
        return false;
    memcpy(&shape, journal_get_info(journal)->segment, sizeof shape);
    journal_close(journal);
    shape.grid[GRID_NAME_BYTES_MAX] = '\0';
    bool is_second = strcmp(name, journal_name(expected, shape.grid, shape.node | JOURNAL_SECOND)) == 0;
    if (!plan_is_local_grid(shape.grid, shape.nodes) ||
        (!is_second && strcmp(name, journal_name(expected, shape.grid, shape.node)) != 0))
        return false;
    plan->copies = is_second || plan->copies > 1 ? 2 : 1;
    memcpy(plan->grid, shape.grid, sizeof plan->grid);
    plan->nodes = shape.nodes;
    plan->segment_size = shape.size;
    return true;
}

bool journals_read_plan(const char *data_path, struct plan *plan)
{
    char directory[DIRECTORY_BYTES];
    bool found = false;
    snprintf(directory, sizeof directory, "%s/" PLAN_JOURNAL_DIRECTORY, data_path);
    DIR *listing = opendir(directory);
    if (!listing)
        return false;
    for (const struct dirent *entry; (entry = readdir(listing));)
        found |= strncmp(entry->d_name, PLAN_GRID_PREFIX, strlen(PLAN_GRID_PREFIX)) == 0 &&
                 read_plan(directory, entry->d_name, plan);
    closedir(listing);
    return found;
}
