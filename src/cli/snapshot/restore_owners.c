/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/restore_owners.h"

#include "base/minmax.h"
#include "cli/file_patterns.h"
#include "cli/place.h"
#include "client/regions/directory_access.h"
#include "config/patterns.h"

enum cli_exit restore_owners_fetch(const struct cli *cli, struct mcomp *grid, struct quota_report *users)
{
    struct mcomp_error error;
    enum mcomp_status status = quota_report_fetch(grid, NULL, users, cli_timeout_ms(cli), &error);
    /* Without patterns, restoring a range must not depend on the directory's node. */
    if (status == MCOMP_OK || file_patterns_check(cli) == FILE_PATTERNS_NONE)
        return CLI_DONE;
    cli_message(
        cli,
        "nothing was changed, because only the node with the region directory can tell which users own this range");
    return cli_fail(cli, &error, false);
}

/** Returns true if a pattern matches the region, or if it belongs to a migration or a restore, and so may hold any
 *  user's data. */
static bool is_private(const struct quota_report *users, const char *name)
{
    for (size_t i = 0; i < users->count; i++)
        if (patterns_match(&users->users[i].names, name) || patterns_match(&users->users[i].read_names, name))
            return true;
    return !patterns_strip_prefix(name);
}

/** Returns true if `other` has the same region as `entry` at the same address, and it reaches at least to `end`. */
static bool has_same_region(const struct region_directory *other, const struct region_entry *entry, uint64_t end)
{
    const struct region_entry *found = region_find(other, entry->info.name);
    return found && entry->state == REGION_IN_USE && found->info.id == entry->info.id &&
           found->info.created_ns == entry->info.created_ns && found->info.address == entry->info.address &&
           found->info.address + found->info.bytes >= end;
}

/** Returns a private region of `directory` whose bytes in `range` do not all belong to that region in `other`, or
 *  NULL. */
static const struct region_entry *find_changed_owner(const struct quota_report *users,
                                                     const struct region_directory *directory,
                                                     const struct region_directory *other, struct region_span range)
{
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        uint64_t end = entry->info.address + entry->info.bytes;
        if (entry->info.address < range.to && range.from < end && is_private(users, entry->info.name) &&
            !has_same_region(other, entry, MIN(end, range.to)))
            return entry;
    }
    return NULL;
}

static bool overlaps_directory(const struct region_directory *directory, struct region_span range)
{
    return directory->header.slots > 0 && region_directory_start(directory) < range.to &&
           range.from < directory->grid_bytes;
}

static enum cli_exit compare_directories(const struct cli *cli, const struct quota_report *users,
                                         const struct region_directory *old, const struct region_directory *live,
                                         struct region_span range)
{
    if (overlaps_directory(old, range) || overlaps_directory(live, range))
        return cli_quit(
            cli, CLI_FAILED,
            "this range includes the region directory, whose old names could give users each other's data: restore regions by "
            "name, or the whole grid");
    const struct region_entry *entry = find_changed_owner(users, live, old, range);
    if (entry)
        return cli_quit(
            cli, CLI_FAILED,
            "this range overlaps region %s, which did not have those bytes in the snapshot, so its users could get another's "
            "data: restore by name, with 'mcomp snapshot restore FILE NAME'",
            entry->info.name);
    entry = find_changed_owner(users, old, live, range);
    if (entry)
        return cli_quit(
            cli, CLI_FAILED,
            "in the snapshot, this range overlaps region %s, which no longer has those bytes, so other users could get its "
            "data: restore by name, with 'mcomp snapshot restore FILE NAME'",
            entry->info.name);
    return CLI_DONE;
}

enum cli_exit restore_owners_check(const struct cli *cli, const struct restore_part *part, uint64_t address,
                                   uint64_t length)
{
    struct region_directory old = {0}, live = {0};
    struct mcomp_error error;
    struct err err;
    if (part->users->count == 0)
        return CLI_DONE;
    enum mcomp_status status = place_read_snapshot_directory(part->reader, &old, &err);
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND) {
        (void)err_wrap(&err, status,
                       "nothing was changed, because the snapshot does not show which users owned this range");
        return cli_fail_err(cli, &err);
    }
    status = region_load_directory(
        &(struct region_call){.grid = part->grid, .timeout_ms = cli_timeout_ms(cli), .error = &error}, &live);
    enum cli_exit code =
        status == MCOMP_OK || status == MCOMP_NOT_FOUND
            ? compare_directories(cli, part->users, &old, &live, (struct region_span){address, address + length})
            : cli_fail(cli, &error, false);
    region_directory_free(&old);
    region_directory_free(&live);
    return code;
}
