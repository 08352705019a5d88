/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/directory/enlarge.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/log.h"
#include "client/regions/epochs.h"
#include "client/regions/max_regions.h"
#include "client/regions/reclaim.h"
#include "core/regions/lock_table.h"
#include "server/names/directory/cache.h"
#include "server/names/directory_change.h"
#include "server/names/directory/extent.h"
#include "server/names/displace.h"
#include "server/recovery/restore_gate.h"
#include "server/recovery/survey.h"

#define QUERY_TIMEOUT_MS 2000u
#define NEW_QUERY_TIMEOUT_MS 300u /* A client is waiting for its first region. */
#define VACATE_WAIT_NS UINT64_C(3000000000)
#define ATTEMPTS_MAX 8u

struct enlargement {
    const struct enlarge_options *options;
    struct region_call call;
    uint32_t slots; /* The goal. */
    struct region_directory directory;
    struct region_span span; /* The memory that the directory gains. */
    bool has_vacated;
};

static enum mcomp_status PRINTF_LIKE(2, 3) refuse(const struct enlargement *work, const char *format, ...)
{
    struct err err = {.code = MCOMP_FAILED_PRECONDITION};
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(err.text, sizeof err.text, format, arguments);
    va_end(arguments);
    return region_set_error(&work->call, &err);
}

/* ---- obstacles ---- */

/** Checks the home processes (side 0) or the second ones. Any of them may take over the directory, or rebuild it. */
static enum mcomp_status check_processes(const struct enlargement *work, int side)
{
    const struct enlarge_options *options = work->options;
    const struct node *self = options->node;
    const char *process = side ? "second process" : "server";
    struct mcomp *grid = work->call.grid;
    enum mcomp_status status = MCOMP_OK;
    if (self->config->copies > 1)
        status = survey_connect_side(&grid, side, self->config, self->number, options->is_second, options->listen_at,
                                     work->call.error);
    for (uint32_t node = 0; status == MCOMP_OK && node < config_node_count(self->config); node++) {
        struct max_regions setting;
        uint32_t timeout_ms = options->is_new ? NEW_QUERY_TIMEOUT_MS : QUERY_TIMEOUT_MS;
        if (node == self->number ? side == options->is_second : options->is_new)
            continue;
        bool responds = max_regions_query(grid, node, &setting, timeout_ms);
        if (!responds && !options->is_new)
            status = refuse(work, "the %s of node %" PRIu32 " does not respond: start it", process, node);
        else if (responds && setting.slots < work->slots)
            status = refuse(work, "the %s of node %" PRIu32 " lacks that setting: %srestart it with the same mcomp.cfg",
                            process, node, setting.slots ? "" : "upgrade it, and ");
    }
    if (grid != work->call.grid)
        mcomp_close(grid);
    return status;
}

/** Checks that nobody gains rights to the directory, or loses them. */
static enum mcomp_status check_ranges(const struct enlargement *work, const char *user, const char *setting,
                                      const struct config_ranges *ranges)
{
    uint64_t from = work->span.from, end = work->directory.grid_bytes;
    if (directory_ranges_cover(ranges, from, end))
        return MCOMP_OK;
    if (directory_ranges_cover(ranges, work->span.to, end))
        return refuse(work,
                      "user %s would lose its rights to the directory: add 0x%" PRIx64 "..0x%" PRIx64
                      " to its `%s` in mcomp.cfg",
                      user, from, end, setting);
    for (size_t i = 0; i < ranges->count; i++)
        if (ranges->item[i].from < work->span.to && from < ranges->item[i].to)
            return refuse(work, "a range of user %s is in the way: end its `%s` in mcomp.cfg at 0x%" PRIx64, user,
                          setting, from);
    return MCOMP_OK;
}

static enum mcomp_status check_users(const struct enlargement *work)
{
    const struct config *config = rights_acquire_config();
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; config && i < config->users && status == MCOMP_OK; i++) {
        const struct config_user *user = &config->user[i];
        status = check_ranges(work, user->name, "write", &user->write);
        if (status == MCOMP_OK)
            status = check_ranges(work, user->name, "read", &user->read);
    }
    rights_release_config(config);
    return status;
}

static bool is_in_the_way(const struct enlargement *work, const struct region_entry *entry)
{
    return entry && entry->info.address < work->span.to && work->span.from < entry->info.address + entry->info.bytes;
}

/** Checks for regions that only the operator can remove. The lock table comes last, so that its users stop only once.
 */
static enum mcomp_status check_regions(const struct enlargement *work)
{
    const struct region_directory *directory = &work->directory;
    bool moves_placeholder = is_in_the_way(work, region_find_placeholder(directory));
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (displace_is_movable(entry) || region_is_placeholder(entry) || region_is_lock_table(&entry->info))
            continue;
        if (is_in_the_way(work, entry))
            return refuse(work,
                          "region %s is in the way, since it has memory above 0x%" PRIx64
                          ": save its data, drop it, and create it again afterwards",
                          entry->info.name, work->span.from);
        /* Its open handles would take the changed entry for that of another region. Structures look theirs up again. */
        if (moves_placeholder && entry->is_extended)
            return refuse(work,
                          "region %s is in the way, and cannot move while region %s is on an added node: save "
                          "that region's data, drop it, and create it again afterwards",
                          REGION_PLACEHOLDER_NAME, entry->info.name);
    }
    if (is_in_the_way(work, region_find(directory, LOCK_TABLE_NAME)))
        return refuse(work,
                      "the lock table is in the way: stop the programs that use named locks, run "
                      "'mcomp region drop %s', and start them again",
                      LOCK_TABLE_NAME);
    return MCOMP_OK;
}

/* ---- the change ---- */

/** Frees a dropped region, or has the structures moved out of the way. */
static enum mcomp_status vacate(struct enlargement *work, const struct region_entry *obstacle)
{
    const struct node *node = work->options->node;
    struct reclaim reclaim = {.grid = work->call.grid, .nodes = config_node_count(node->config)};
    if (obstacle->state == REGION_DROPPED && !obstacle->is_suspect)
        return region_clear_dropped(&work->call, &work->directory, obstacle->info.id);
    if (node->config->migration == CONFIG_MIGRATION_OFF)
        return refuse(work, "%s is in the way: turn on migration in mcomp.cfg, or drop it", obstacle->info.name);
    if (work->has_vacated)
        return refuse(work,
                      "%s is in the way, and has not moved yet: if that lasts, free memory for a copy of it, "
                      "or drop it",
                      obstacle->info.name);
    work->has_vacated = true;
    reclaim_start(&reclaim, (struct reclaim_options){.node = node->number, .vacate = work->span});
    (void)reclaim_wait(&reclaim, clock_mono_ns() + VACATE_WAIT_NS);
    return MCOMP_OK;
}

/** Shuts out the clients of regions that were in this memory, and checks that it is zero. */
static enum mcomp_status claim_memory(const struct enlargement *work, struct region_span span)
{
    uint64_t used = span.to;
    /* A new epoch disturbs direct readers, so an attempt that is bound to fail must not start one. */
    enum mcomp_status status = region_find_used(&work->call, span.from, span.to, &used);
    if (status == MCOMP_OK && used == span.to)
        status = region_renew_epochs(&work->call, span.from, span.to - span.from);
    if (status == MCOMP_OK && used == span.to)
        status = region_find_used(&work->call, span.from, span.to, &used);
    if (status != MCOMP_OK || used == span.to)
        return status;
    return refuse(work,
                  "data outside regions is in the way, at 0x%" PRIx64 ": move it, and overwrite 0x%" PRIx64
                  "..0x%" PRIx64 " with zeros",
                  used, span.from, span.to);
}

/** Moves the placeholder below the span, and rewrites the entries that point to it, in one transaction. */
static enum mcomp_status move_placeholder(struct enlargement *work)
{
    struct region_directory *directory = &work->directory;
    const struct region_spec page = {REGION_PAGE_BYTES, REGION_PAGE_BYTES, MCOMP_NO_NODE};
    uint64_t end = work->span.from, address = region_first_fit(directory, &page, NULL, 0, end - page.bytes, end);
    if (address == UINT64_MAX)
        address = region_first_fit(directory, &page, NULL, 0, work->options->node->base, end);
    if (address == UINT64_MAX) {
        work->span = (struct region_span){end - page.bytes, end};
        return vacate(work, region_find_overlap(directory, work->span.from, end, NULL));
    }
    enum mcomp_status status = claim_memory(work, (struct region_span){address, address + page.bytes});
    if (status != MCOMP_OK)
        return status;
    const struct region_entry **changed = calloc(directory->count + 1, sizeof(const struct region_entry *));
    size_t count = 0;
    bool has_raced;
    if (!changed)
        return refuse(work, "the node is out of memory");
    for (struct region_entry *entry = directory->entries; entry < directory->entries + directory->count; entry++) {
        if (entry->is_extended || region_is_placeholder(entry)) {
            *(entry->is_extended ? &entry->placeholder : &entry->info.address) = address;
            changed[count++] = entry;
        }
    }
    status = region_store_entries(&work->call, directory, changed, count, &has_raced);
    free(changed);
    return status;
}

/** Removes one obstacle, or else raises the number of slots. The caller reads the directory to see what happened. */
static enum mcomp_status run_step(struct enlargement *work)
{
    const struct region_directory *directory = &work->directory;
    const struct region_entry *placeholder = region_find_placeholder(directory);
    work->span = (struct region_span){directory->grid_bytes - region_directory_bytes(work->slots),
                                      region_directory_start(directory)};
    enum mcomp_status status = check_users(work);
    if (status == MCOMP_OK)
        status = check_regions(work);
    if (status != MCOMP_OK)
        return status;
    if (is_in_the_way(work, placeholder))
        return move_placeholder(work);
    const struct region_entry *obstacle = region_find_overlap(directory, work->span.from, work->span.to, NULL);
    if (obstacle)
        return vacate(work, obstacle);
    status = claim_memory(work, work->span);
    return status == MCOMP_OK ? region_store_slots(&work->call, directory, work->slots) : status;
}

enum mcomp_status enlarge_directory(const struct region_runner *runner, const struct enlarge_options *options,
                                    struct mcomp_error *error)
{
    const struct region_policy policy = {.check_progress = runner->check_progress, .arg = runner->arg};
    struct enlargement work = {.options = options,
                               .call = {runner->grid, runner->timeout_ms, error, &policy, &runner->cache},
                               .slots = region_configured_slots(options->node->size, runner->config->max_regions)};
    enum mcomp_status status = check_processes(&work, 0);
    if (status == MCOMP_OK && runner->config->copies > 1)
        status = check_processes(&work, 1);
    for (uint32_t attempt = 0; status == MCOMP_OK && attempt < ATTEMPTS_MAX; attempt++) {
        status =
            (options->is_new ? region_load_or_create_directory : region_load_directory)(&work.call, &work.directory);
        bool is_done = status == MCOMP_OK && work.directory.header.slots >= work.slots;
        if (status == MCOMP_OK && !is_done)
            status = run_step(&work);
        region_directory_free(&work.directory);
        if (is_done) {
            directory_extent_update(options->node);
            log_line(LOG_INFO, "regions", "enlarge", "", "the region directory has %" PRIu32 " entries", work.slots);
            return MCOMP_OK;
        }
    }
    return status == MCOMP_OK ? refuse(&work, "it kept changing, and the server will try again") : status;
}

bool enlarge_is_needed(const struct node *node, bool is_new)
{
    uint32_t slots = region_configured_slots(node->size, node->config->max_regions);
    struct directory_image *image;
    if (slots <= REGION_SLOTS_DEFAULT || restore_gate_is_closed(node->gate) ||
        directory_cache_acquire(node, true, &image) != SEGMENT_DONE)
        return false;
    bool is_needed =
        image->damage.code == (is_new ? MCOMP_NOT_FOUND : MCOMP_OK) && image->directory.header.slots < slots;
    directory_image_release(image);
    return is_needed;
}
