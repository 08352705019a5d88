/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/restore_dict.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "base/minmax.h"
#include "base/name.h"
#include "base/time_units.h"
#include "cli/output/output.h"
#include "cli/place.h"
#include "cli/snapshot/restore_io.h"
#include "cli/snapshot/serve/structures.h"
#include "cli/snapshot/snapshot.h"
#include "cli/structures/entry_sender.h"
#include "cli/structures/overrun.h"
#include "cli/structures/redistribution.h"
#include "cli/table/restore_table.h"
#include "client/regions/replace.h"
#include "core/regions/format.h"
#include "core/structures/dict_clock.h"
#include "core/structures/dict_layout.h"
#include "core/structures/shrink_record.h"

#define DICT_BYTES_MIN (UINT64_C(1) << 20) /* Smallest size that mcomp_dict_open() accepts. */
#define SLICES 64u                         /* Number of steps in which each region of the snapshot is read. */

/** Fingerprint of a dictionary entry, used to compare the snapshot with the live dictionary. */
struct fingerprint {
    uint64_t key;   /* Hash of the key. */
    uint64_t value; /* Hash of the value. For a rate limiter, milliseconds until its full quota is available again. */
    bool is_limit;
};

struct fingerprint_list {
    struct fingerprint *item; /* Owned. Sorted by key once the list is complete. */
    size_t count, capacity;
    bool out_of_memory; /* An allocation failed. */
};

/** One of the dictionary's regions in the snapshot. */
struct old_region {
    struct mcomp_region_info info;
    struct dict dict;
    struct dict_clock clock;
    uint64_t floor_bytes; /* See struct shrink_record. */
};

struct dict_restore {
    const struct cli *cli;
    const struct restore_part *part; /* Has no reader if the source is a saved dictionary. */
    restore_read_fn *read;
    void *source;
    const char *name, *region_name;
    struct old_region *old_regions; /* Owned. */
    uint32_t old_count;
    const struct old_region *current_region; /* The region being read. */
    struct live_region live;                 /* First region of the live dictionary with this name. */
    bool was_dropped;           /* Dropped since the snapshot. A client may have created another with the same name. */
    bool restores_limits;       /* The dictionary was dropped, or has no rate limiter entries left. */
    struct mcomp_dict *dict;    /* The live dictionary with this name, or NULL. */
    struct mcomp_dict *staging; /* The replacement that is about to take over the name, or NULL. */
    struct entry_sender *sender;
    /* Snapshot and live entries. `old_entries` excludes rate limiters. */
    struct fingerprint_list old_entries, live_entries;
    uint64_t stores, removes;         /* Number of updates needed. */
    uint64_t old_limits, live_limits; /* Number of rate limiter entries. */
    uint64_t discarded;               /* Newer entries that were dropped along with their dictionary. */
    uint64_t evicted;                 /* Snapshot entries that a cache evicted during the restore. */
    bool is_evicted_unknown;
    struct mcomp_error limit_error; /* First error from restoring a rate limiter. Its status is 0 if there was none. */
    uint64_t number;                /* Sequence number of the last update sent. */
    struct arena arena;             /* Holds the current entry's value if it is a long value. */
    struct err err;                 /* Set if a value in the snapshot cannot be read. */
};

/* ---- fingerprint lists ---- */

static void add_fingerprint(struct fingerprint_list *items, struct fingerprint item)
{
    if (items->count == items->capacity) {
        size_t capacity = items->capacity ? 2 * items->capacity : 1024;
        struct fingerprint *larger = realloc(items->item, capacity * sizeof *larger);
        items->out_of_memory |= !larger;
        if (!larger)
            return;
        items->item = larger;
        items->capacity = capacity;
    }
    items->item[items->count++] = item;
}

static int compare_keys(const void *left, const void *right)
{
    const struct fingerprint *a = left, *b = right;
    return a->key < b->key ? -1 : a->key > b->key;
}

static void sort_fingerprints(struct fingerprint_list *items)
{
    if (items->count > 1)
        qsort(items->item, items->count, sizeof *items->item, compare_keys);
}

static const struct fingerprint *find_fingerprint(const struct fingerprint_list *items, uint64_t key)
{
    const struct fingerprint probe = {.key = key};
    return items->count ? bsearch(&probe, items->item, items->count, sizeof probe, compare_keys) : NULL;
}

static uint64_t value_hash(const struct dict_restore *restore, const struct mcomp_value *value, bool expires)
{
    uint64_t kind = (uint64_t)value->type << 1 | expires;
    const void *data = value->type == MCOMP_VALUE_INTEGER ? (const void *)&value->integer
                       : value->type == MCOMP_VALUE_REAL  ? &value->real
                                                          : value->data;
    bool is_number = value->type == MCOMP_VALUE_INTEGER || value->type == MCOMP_VALUE_REAL;
    return dict_hash(&restore->old_regions->dict, data, is_number ? DICT_NUMBER_BYTES : value->bytes) ^ kind;
}

/* ---- rate limiters ----
 * Limiter entries cannot be stored directly. They are recreated by requests that consume the same share of the
 * quota. */

static void consume_quota(struct dict_restore *restore, struct mcomp_dict *dict, const struct mcomp_dict_entry *entry,
                          bool strict, struct mcomp_limit limit)
{
    struct mcomp_error error;
    enum mcomp_status status = (strict ? mcomp_dict_allow : mcomp_dict_allow_bursts)(
        dict, entry->key, entry->key_bytes, limit, NULL, cli_timeout_ms(restore->cli), &error);
    /* The key may hold an ordinary value by now. */
    if (status != MCOMP_OK && status != MCOMP_FAILED_PRECONDITION && !restore->limit_error.status)
        restore->limit_error = error;
}

/** Drains a token bucket so that it refills in entry->left_ms, unless its live state (`live_entries`, may be NULL)
 *  takes longer already. */
static void restore_bucket(struct dict_restore *restore, struct mcomp_dict *dict, const struct mcomp_dict_entry *entry,
                           const struct fingerprint *live)
{
    uint64_t used_ms = live && live->is_limit ? live->value : 0;
    if (entry->left_ms <= used_ms)
        return;
    /* The period must cover both shares. */
    uint64_t share_ms = entry->left_ms - used_ms, shares = entry->left_ms / share_ms + 1;
    if (shares <= UINT32_MAX)
        consume_quota(restore, dict, entry, false,
                      (struct mcomp_limit){.count = 1, .most = (uint32_t)shares, .period_ms = shares * share_ms});
}

/** Adds the calls recorded in a sliding window (core/structures/limiter.h) to the key's live state. They are
 *  timestamped now, so they may expire late but never early. */
static void restore_window(struct dict_restore *restore, const struct mcomp_dict_entry *entry,
                           const struct dict_value *state, const struct fingerprint *live)
{
    const uint8_t *end = state->data + state->bytes;
    uint64_t calls = 0, period_ms = (le64_get(state->data) - le64_get(end - DICT_WINDOW_RECORD_BYTES)) / US_PER_MS;
    for (const uint8_t *record = state->data + DICT_NUMBER_BYTES; record + DICT_WINDOW_RECORD_BYTES <= end;
         record += DICT_WINDOW_RECORD_BYTES)
        calls += le32_get(record + sizeof(uint64_t));
    const struct mcomp_limit limit = {
        .count = (uint32_t)calls, .most = UINT32_MAX, .period_ms = live ? period_ms : entry->left_ms};
    consume_quota(restore, restore->dict, entry, true, limit);
}

static void restore_rate_limiter(struct dict_restore *restore, const struct mcomp_dict_entry *entry,
                                 const struct dict_value *state, const struct fingerprint *live)
{
    if (state->bytes >= DICT_NUMBER_BYTES + DICT_WINDOW_RECORD_BYTES)
        restore_window(restore, entry, state, live);
    else
        restore_bucket(restore, restore->dict, entry, live);
}

/* ---- the dictionary in the snapshot ---- */

/** Returns the current time according to the region's clock in the snapshot. */
static uint64_t region_now_ms(const struct old_region *region)
{
    const struct system_time now = system_time_now();
    return dict_clock_read(&region->clock, &now) / US_PER_MS;
}

/** Converts a stored entry to its client form. The value is valid until the next call. On failure, sets restore->err
 *  and returns false. */
static bool convert_entry(struct dict_restore *restore, const struct dict_entry *old, uint64_t now_ms,
                          struct mcomp_dict_entry *entry)
{
    const struct snapshot_view view = {
        .read = restore->read, .source = restore->source, .arena = &restore->arena, .err = &restore->err};
    struct dict_value value;
    arena_reset(&restore->arena);
    if (restore->err.code != MCOMP_OK ||
        !snapshot_view_value(&view, restore->current_region->info.address, &restore->current_region->dict, old, &value))
        return false;
    *entry = (struct mcomp_dict_entry){
        .key = old->key, .key_bytes = old->key_bytes, .left_ms = old->expiry_ms > now_ms ? old->expiry_ms - now_ms : 0};
    entry->value.type = (enum mcomp_value_type)value.type; /* Both enums use the same values. */
    if (value.type == DICT_INTEGER) {
        memcpy(&entry->value.integer, value.data, DICT_NUMBER_BYTES);
    } else if (value.type == DICT_REAL) {
        memcpy(&entry->value.real, value.data, DICT_NUMBER_BYTES);
    } else {
        entry->value.data = value.data;
        entry->value.bytes = value.bytes;
    }
    return true;
}

/** Calls `visit` for each unexpired entry in one slice of restore->current_region. */
static enum cli_exit visit_slice(const struct cli *cli, struct dict_restore *restore, uint64_t slice, uint8_t *block,
                                 dict_entry_visitor *visit)
{
    const struct dict *dict = &restore->current_region->dict;
    enum cli_exit code = CLI_DONE;
    struct err err;
    for (uint32_t i = (uint32_t)(slice * dict->used / SLICES);
         i < (slice + 1) * dict->used / SLICES && code == CLI_DONE; i++) {
        uint64_t address = restore->current_region->info.address + dict_block_offset(dict, i);
        if (restore->read(restore->source, address, DICT_BLOCK_BYTES, block, &err) != MCOMP_OK)
            code = cli_fail_err(cli, &err);
        else if (dict_for_each(dict, block, region_now_ms(restore->current_region), visit, restore) != DICT_DONE)
            code = cli_quit(cli, CLI_FAILED, "dictionary %s is damaged in %s, at 0x%" PRIx64 ": use an earlier one",
                            restore->name, restore->part->reader ? "the snapshot" : "the file", address);
        else if (restore->err.code != MCOMP_OK)
            code = cli_fail_err(cli, &restore->err);
    }
    return code;
}

/** Calls `visit` for each unexpired entry that the dictionary has in the snapshot. The regions take turns, because each
 *  holds one range of hashes, and a growing dictionary divides the free space well only if its keys arrive evenly from
 *  all ranges. */
static enum cli_exit visit_old_entries(const struct cli *cli, struct dict_restore *restore, dict_entry_visitor *visit)
{
    uint8_t *block = malloc(DICT_BLOCK_BYTES);
    enum cli_exit code = block ? CLI_DONE : cli_quit(cli, CLI_FAILED, "out of memory");
    for (uint32_t i = 0; i < SLICES * restore->old_count && code == CLI_DONE; i++) {
        restore->current_region = &restore->old_regions[i % restore->old_count];
        code = visit_slice(cli, restore, i / restore->old_count, block, visit);
    }
    free(block);
    return code;
}

static bool needs_store(const struct dict_restore *restore, const struct fingerprint *live,
                        const struct mcomp_dict_entry *entry, const struct dict_entry *old)
{
    return !live || (!live->is_limit && live->value != value_hash(restore, &entry->value, old->expiry_ms != 0));
}

static void index_old_entry(void *arg, uint64_t hash, const struct dict_entry *old)
{
    struct dict_restore *restore = arg;
    struct mcomp_dict_entry entry;
    if (!convert_entry(restore, old, 0, &entry))
        return;
    const struct fingerprint *live = find_fingerprint(&restore->live_entries, hash);
    if (old->value.type == DICT_LIMIT) {
        restore->old_limits++;
        return;
    }
    add_fingerprint(&restore->old_entries, (struct fingerprint){.key = hash});
    restore->stores += needs_store(restore, live, &entry, old);
}

static void send_old_entry(void *arg, uint64_t hash, const struct dict_entry *old)
{
    struct dict_restore *restore = arg;
    struct mcomp_dict_entry entry;
    if (!convert_entry(restore, old, region_now_ms(restore->current_region), &entry))
        return;
    const struct fingerprint *live = find_fingerprint(&restore->live_entries, hash);
    if (old->expiry_ms != 0 && entry.left_ms == 0) /* The entry has expired since it was listed. */
        return;
    if (old->value.type == DICT_LIMIT && restore->restores_limits)
        restore_rate_limiter(restore, &entry, &old->value, live);
    else if (old->value.type != DICT_LIMIT && needs_store(restore, live, &entry, old))
        entry_sender_put(restore->sender, &entry, ++restore->number);
}

/* ---- the live dictionary ---- */

static int index_live_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_restore *restore = arg;
    bool is_limit = entry->value.type == MCOMP_VALUE_LIMIT;
    uint64_t value = is_limit ? entry->left_ms : value_hash(restore, &entry->value, entry->left_ms != 0);
    add_fingerprint(
        &restore->live_entries,
        (struct fingerprint){dict_hash(&restore->old_regions->dict, entry->key, entry->key_bytes), value, is_limit});
    restore->live_limits += is_limit;
    return restore->live_entries.out_of_memory;
}

static int remove_if_new(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_restore *restore = arg;
    const struct mcomp_dict_entry removal = {.key = entry->key, .key_bytes = entry->key_bytes};
    if (entry->value.type != MCOMP_VALUE_LIMIT &&
        !find_fingerprint(&restore->old_entries, dict_hash(&restore->old_regions->dict, entry->key, entry->key_bytes)))
        entry_sender_put(restore->sender, &removal, ++restore->number);
    return restore->old_entries.out_of_memory;
}

/** Reports that the live dictionary cannot be compared with the snapshot, and how to replace it. */
static enum cli_exit report_unreadable(const struct cli *cli, const struct dict_restore *restore, const char *reason)
{
    return cli_quit(cli, CLI_FAILED,
                    "dictionary %s %s: to replace it, run 'mcomp region drop %s', and repeat the restore",
                    restore->name, reason, restore->region_name);
}

static enum cli_exit report_live_error(const struct cli *cli, const struct dict_restore *restore,
                                       const struct mcomp_error *error)
{
    return error->status == MCOMP_DATA_LOSS ? report_unreadable(cli, restore, "is damaged")
                                            : cli_fail(cli, error, false);
}

static enum cli_exit scan_live_dict(const struct cli *cli, struct dict_restore *restore, mcomp_dict_visitor visitor)
{
    struct mcomp_error error;
    enum mcomp_status status = mcomp_dict_scan(restore->dict, false, visitor, restore, cli_timeout_ms(cli), &error);
    return status == MCOMP_OK ? CLI_DONE : report_live_error(cli, restore, &error);
}

/** Replaces restore->live_entries with the entries that the live dictionary has now. */
static enum mcomp_status index_live_dict(const struct cli *cli, struct dict_restore *restore, struct mcomp_error *error)
{
    restore->live_entries.count = 0;
    restore->live_limits = 0;
    enum mcomp_status status =
        mcomp_dict_scan(restore->dict, false, index_live_entry, restore, cli_timeout_ms(cli), error);
    sort_fingerprints(&restore->live_entries);
    if (status != MCOMP_OK || !restore->live_entries.out_of_memory)
        return status;
    *error = (struct mcomp_error){.status = MCOMP_RESOURCE_EXHAUSTED, .text = "out of memory"};
    return error->status;
}

/** Opens the live dictionary with this name, if there is one. */
static enum cli_exit open_live_dict(const struct cli *cli, struct dict_restore *restore)
{
    struct mcomp_error error;
    mcomp_dict_close(restore->dict);
    restore->dict = NULL;
    enum cli_exit code = restore_find_live(cli, restore->part->grid, restore->region_name, &restore->live);
    if (code != CLI_DONE || restore->live.header_status == MCOMP_NOT_FOUND)
        return code;
    if (restore->live.header_status != MCOMP_OK)
        return report_unreadable(cli, restore, "was overwritten, or has a newer format");
    const struct mcomp_dict_options options = {.cache = restore->live.dict.cache, .must_exist = 1};
    enum mcomp_status status =
        mcomp_dict_open(restore->part->grid, restore->name, &options, &restore->dict, cli_timeout_ms(cli), &error);
    return status == MCOMP_OK ? CLI_DONE : report_live_error(cli, restore, &error);
}

/* ---- recreating a dropped dictionary ---- */

static bool was_split(const struct dict_restore *restore)
{
    return hash_range_is_set(restore->old_regions->dict.range) && !restore->old_regions->dict.cache;
}

/** Returns the kind, size and node count of the dictionary in the snapshot. One that was split gets the defaults, and
 *  grows again by itself. So does one that was smaller than any size that can be requested. */
static struct mcomp_dict_options snapshot_dict_options(const struct dict_restore *restore)
{
    if (was_split(restore))
        return (struct mcomp_dict_options){0};
    uint32_t nodes = mcomp_nodes(restore->part->grid);
    struct mcomp_dict_options options = {.cache = restore->old_regions->dict.cache,
                                         .nodes = MIN(restore->old_count, nodes)};
    for (uint32_t i = 0; i < restore->old_count; i++)
        options.bytes += restore->old_regions[i].info.bytes;
    if (!options.cache && options.bytes < options.nodes * DICT_BYTES_MIN)
        options.bytes = 0;
    else if (options.bytes < DICT_BYTES_MIN)
        options.bytes = DICT_BYTES_MIN;
    return options;
}

/** Returns true if the dictionary is missing, or was recreated with a different kind or a smaller size. A smaller one
 *  that has strict rate limiters is kept, because their state cannot be copied exactly. */
static bool needs_new_dict(const struct dict_restore *restore)
{
    const struct mcomp_dict_options old = snapshot_dict_options(restore);
    const struct live_region *live = &restore->live;
    if (!restore->dict || !restore->was_dropped)
        return !restore->dict;
    uint64_t old_bytes = old.bytes ? restore->old_regions->info.bytes * restore->old_count : 0;
    bool is_smaller = live->dict.parts < old.nodes || live->info.bytes * live->dict.parts < old_bytes;
    is_smaller &= !was_split(restore) && !hash_range_is_set(live->dict.range);
    return live->dict.cache != old.cache || (is_smaller && !live->dict.has_windows);
}

static int copy_rate_limiter(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_restore *restore = arg;
    if (entry->value.type == MCOMP_VALUE_LIMIT)
        restore_bucket(restore, restore->staging, entry, NULL);
    return 0;
}

/** Renames the region `staging` to the dictionary's name, and drops the dictionary that it replaces. */
static enum cli_exit switch_to_staging(const struct cli *cli, struct dict_restore *restore, const char *staging)
{
    struct mcomp *grid = restore->part->grid;
    char retired[MCOMP_REGION_NAME_BYTES];
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    struct region_replacement replacement = {
        .name = restore->region_name, .replacement = staging, .retired = retired, .mode = REGION_DROP_OLD};
    region_format_temporary_name(retired, REGION_DICT_PREFIX, "replaced", restore->old_regions->dict.seed);
    enum cli_exit code = restore->dict ? scan_live_dict(cli, restore, copy_rate_limiter) : CLI_DONE;
    if (code == CLI_DONE && region_replace(&call, &replacement) != MCOMP_OK)
        code = cli_fail(cli, &error, false);
    if (code != CLI_DONE) {
        (void)!mcomp_region_drop(grid, staging, cli_timeout_ms(cli), &error);
        return code;
    }
    size_t limits = 0;
    for (size_t i = 0; i < restore->live_entries.count; i++)
        if (restore->live_entries.item[i].is_limit)
            restore->live_entries.item[limits++] = restore->live_entries.item[i];
    restore->live_entries.count = limits;
    restore->discarded = restore->removes;
    return open_live_dict(cli, restore);
}

/** Creates an empty dictionary like the dropped one. It is renamed last, because running clients create a default
 *  dictionary whenever the name is unused. */
static enum cli_exit recreate_dict(const struct cli *cli, struct dict_restore *restore)
{
    const struct mcomp_dict_options options = snapshot_dict_options(restore);
    char staging[MCOMP_REGION_NAME_BYTES];
    struct mcomp_error error, ignored;
    region_format_temporary_name(staging, REGION_DICT_PREFIX, "restoring", restore->old_regions->dict.seed);
    enum mcomp_status status = mcomp_dict_open(restore->part->grid, staging + strlen(REGION_DICT_PREFIX), &options,
                                               &restore->staging, cli_timeout_ms(cli), &error);
    /* To make space, the grid may just have dropped a live dictionary that was never written. */
    enum cli_exit code = open_live_dict(cli, restore);
    if (status == MCOMP_OK && code == CLI_DONE)
        return switch_to_staging(cli, restore, staging);
    /* Clean up: some parts of the staging dictionary may have been created. */
    (void)!mcomp_region_drop(restore->part->grid, staging, cli_timeout_ms(cli), &ignored);
    if (code != CLI_DONE)
        return code;
    if (status != MCOMP_RESOURCE_EXHAUSTED || !restore->dict)
        return cli_fail(cli, &error, false);
    if (restore->live.dict.cache != options.cache) {
        cli_message(cli,
                    "nothing was changed: to make space, stop the programs that use %s, and run 'mcomp region drop %s'",
                    restore->name, restore->live.info.name);
        return cli_fail(cli, &error, false);
    }
    cli_message(
        cli,
        "warning: the grid has no space for a dictionary of the earlier size, so the entries go into the one that has the name now");
    return CLI_DONE;
}

/** Lets a recreated dictionary shrink as far as the dropped one could, although it was created with a size. */
static void restore_floors(const struct cli *cli, const struct dict_restore *restore)
{
    for (uint32_t i = 0; i < snapshot_dict_options(restore).nodes; i++) {
        const struct old_region *old = &restore->old_regions[i];
        struct mcomp_region *region = NULL;
        struct mcomp_error error;
        if (old->dict.cache || old->floor_bytes == SHRINK_FLOOR_UNKNOWN || old->floor_bytes >= old->info.bytes)
            continue;
        if (mcomp_region_open(restore->part->grid, old->info.name, &region, cli_timeout_ms(cli), &error) != MCOMP_OK ||
            mcomp_region_write(region, SHRINK_RECORD_AT, &old->floor_bytes, sizeof old->floor_bytes,
                               cli_timeout_ms(cli), &error) != MCOMP_OK)
            cli_message(cli, "warning: %s may not shrink below its restored size: %s", old->info.name, error.text);
        mcomp_region_close(region);
    }
}

/* ---- main steps ---- */

/** Gives the parts of a cache at least their lengths in the snapshot. A shorter one would evict the restored entries.
 */
static enum cli_exit grow_cache(const struct cli *cli, const struct dict_restore *restore)
{
    for (const struct old_region *old = restore->old_regions; old < restore->old_regions + restore->old_count; old++) {
        struct live_region live;
        struct mcomp_error error;
        enum cli_exit code = restore_find_live(cli, restore->part->grid, old->info.name, &live);
        if (code != CLI_DONE)
            return code;
        if (live.header_status == MCOMP_OK && live.info.bytes < old->info.bytes &&
            mcomp_region_grow(restore->part->grid, old->info.name, old->info.bytes, cli_timeout_ms(cli), &error) !=
                MCOMP_OK)
            cli_message(cli, "warning: the cache is smaller than in the snapshot, so it may evict restored entries: %s",
                        error.text);
    }
    return CLI_DONE;
}

/** Compares the snapshot with the live dictionary, and counts the updates needed. */
static enum cli_exit plan_updates(const struct cli *cli, struct dict_restore *restore)
{
    struct mcomp_error error;
    if (restore->dict && index_live_dict(cli, restore, &error) != MCOMP_OK)
        return report_live_error(cli, restore, &error);
    enum cli_exit code = visit_old_entries(cli, restore, index_old_entry);
    sort_fingerprints(&restore->old_entries);
    for (size_t i = 0; i < restore->live_entries.count; i++)
        restore->removes += !restore->live_entries.item[i].is_limit &&
                            !find_fingerprint(&restore->old_entries, restore->live_entries.item[i].key);
    if (code == CLI_DONE && restore->old_entries.out_of_memory)
        code = cli_quit(cli, CLI_FAILED, "out of memory");
    return code;
}

/** Reports how many entries could not be restored, and what to do about it. */
static enum cli_exit report_incomplete(const struct cli *cli, const struct dict_restore *restore,
                                       const struct entry_sender_stats *sent)
{
    const struct mcomp_error *cause = sent->failed ? &sent->error : &restore->limit_error;
    struct mcomp_error error = *cause;
    const char *remedy =
        cause->status == MCOMP_RESOURCE_EXHAUSTED
            ? "Make space and run the same command again, or restore the whole grid, which fits as it is"
            : "Run the same command again";
    snprintf(error.text, sizeof error.text,
             "the restore is incomplete: %" PRIu64 " of %zu entries%s are not as in the snapshot: %.260s. %s",
             sent->failures, restore->old_entries.count + (size_t)(restore->removes - restore->discarded),
             restore->limit_error.status ? ", and some limiters," : "", cause->text, remedy);
    return cli_fail(cli, &error, false);
}

/** Applies the updates. Removes newer entries first to free space. */
static enum cli_exit apply_updates(const struct cli *cli, struct dict_restore *restore)
{
    struct mcomp_error error;
    if (entry_sender_open(&restore->sender, cli, restore->part->grid, restore->dict, MCOMP_PUT_ALWAYS, &error) !=
        MCOMP_OK)
        return cli_fail(cli, &error, false);
    enum cli_exit code = scan_live_dict(cli, restore, remove_if_new);
    entry_sender_finish(restore->sender);
    if (code == CLI_DONE)
        code = visit_old_entries(cli, restore, send_old_entry);
    entry_sender_finish(restore->sender);
    const struct entry_sender_stats *sent = entry_sender_result(restore->sender);
    if (code == CLI_DONE && (sent->failed || restore->limit_error.status))
        return report_incomplete(cli, restore, sent);
    return code == CLI_DONE && restore->old_entries.out_of_memory ? cli_quit(cli, CLI_FAILED, "out of memory") : code;
}

static void count_if_missing(void *arg, uint64_t hash, const struct dict_entry *old)
{
    struct dict_restore *restore = arg;
    restore->evicted += old->value.type != DICT_LIMIT && !find_fingerprint(&restore->live_entries, hash);
}

/** Reads how many entries the live cache has evicted since it was created. */
static enum mcomp_status read_evictions(const struct cli *cli, const struct dict_restore *restore, uint64_t *count,
                                        struct mcomp_error *error)
{
    struct mcomp_dict_state state;
    enum mcomp_status status = mcomp_dict_status(restore->dict, &state, cli_timeout_ms(cli), error);
    *count = status == MCOMP_OK ? state.dropped : 0;
    return status;
}

/** Applies the updates to a cache, whose puts succeed even if they evict each other, and counts the entries lost that
 *  way. Clients may delete restored entries or cause other evictions meanwhile, so it takes the smaller count. */
static enum cli_exit update_cache(const struct cli *cli, struct dict_restore *restore)
{
    struct mcomp_error error;
    uint64_t before, after;
    if (read_evictions(cli, restore, &before, &error) != MCOMP_OK)
        return report_live_error(cli, restore, &error);
    enum cli_exit code = apply_updates(cli, restore);
    if (code != CLI_DONE)
        return code;
    if (redistribution_wait(restore->part->grid, restore->region_name, restore->live.dict.parts, cli_timeout_ms(cli),
                            &error) != MCOMP_OK ||
        read_evictions(cli, restore, &after, &error) != MCOMP_OK ||
        (after != before && index_live_dict(cli, restore, &error) != MCOMP_OK)) {
        cli_message(cli, "warning: all entries were stored, but evictions cannot be counted: %s", error.text);
        restore->is_evicted_unknown = true;
    } else if (after != before) {
        code = visit_old_entries(cli, restore, count_if_missing);
        restore->evicted = MIN(restore->evicted, after - before);
    }
    return code;
}

/** Returns twice the cache's size now or in the snapshot, whichever is larger. */
static uint64_t suggest_cache_mib(const struct dict_restore *restore)
{
    uint64_t old = snapshot_dict_options(restore).bytes, live = restore->live.info.bytes * restore->live.dict.parts;
    return 2 * MAX(old, live) >> 20;
}

static enum cli_exit report(const struct cli *cli, const struct dict_restore *restore)
{
    const struct entry_sender_stats *sent = entry_sender_result(restore->sender);
    uint64_t cut_utc_ns = snapshot_reader_header(restore->part->reader)->cut_utc_ns;
    char when[SNAPSHOT_TIME_BYTES];
    uint64_t entries = restore->old_entries.count + restore->old_limits, removed = sent->removed + restore->discarded;
    if (restore->restores_limits && restore->old_limits)
        cli_message(cli, "%" PRIu64 " entries of limiters were restored", restore->old_limits);
    else if (restore->live_limits)
        cli_message(cli, "%" PRIu64 " entries of limiters were left as they are", restore->live_limits);
    if (restore->evicted)
        cli_message(cli,
                    "warning: the cache has already evicted %" PRIu64 " of the %" PRIu64 " entries: to keep more, run "
                    "'mcomp region grow --all-parts %s %" PRIu64 "MiB', and repeat the restore",
                    restore->evicted, entries, restore->region_name, suggest_cache_mib(restore));
    if (cli->json)
        return cli_json_done(
            cli,
            output_json(json_pack("{s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "file", output_json_text(restore->part->name),
                                  "cut_utc_ns", output_json_number(cut_utc_ns), "dictionary",
                                  output_json_text(restore->name), "entries", output_json_number(entries), "stored",
                                  output_json_number(sent->stored), "removed", output_json_number(removed), "evicted",
                                  restore->is_evicted_unknown ? json_null() : output_json_number(restore->evicted))));
    printf("dictionary %s is as of %s: %" PRIu64 " entries, of which %" PRIu64 " were stored again; %" PRIu64
           " newer ones were removed",
           OUTPUT_ESCAPED(restore->name), snapshot_format_time(cut_utc_ns, when), entries, sent->stored, removed);
    if (restore->evicted)
        printf("; the cache evicted %" PRIu64, restore->evicted);
    putchar('\n');
    return CLI_DONE;
}

static enum cli_exit run(const struct cli *cli, struct dict_restore *restore)
{
    char when[SNAPSHOT_TIME_BYTES];
    enum cli_exit code = open_live_dict(cli, restore);
    restore->was_dropped = !restore->dict || restore->live.dict.seed != restore->old_regions->dict.seed;
    if (code == CLI_DONE)
        code = plan_updates(cli, restore);
    restore->restores_limits = restore->was_dropped || restore->live_limits == 0;
    if (code == CLI_DONE && !restore->part->yes) {
        if (restore->dict && needs_new_dict(restore))
            fprintf(stderr, "%s was dropped and created again. It gets back its earlier kind and size.\n",
                    restore->name);
        fprintf(stderr,
                "This stores %" PRIu64 " entries of dictionary %s as they were at %s, and removes %" PRIu64
                " newer ones.\nAre you sure? [y/N] ",
                restore->stores, restore->name,
                snapshot_format_time(snapshot_reader_header(restore->part->reader)->cut_utc_ns, when),
                restore->removes);
        if (!cli_is_agreed())
            return cli_quit(cli, CLI_FAILED, "nothing was changed");
    }
    if (code == CLI_DONE && needs_new_dict(restore))
        code = recreate_dict(cli, restore);
    else if (code == CLI_DONE && restore->live.dict.cache)
        code = grow_cache(cli, restore);
    if (code == CLI_DONE)
        code = restore->live.dict.cache ? update_cache(cli, restore) : apply_updates(cli, restore);
    if (code == CLI_DONE && restore->staging && snapshot_dict_options(restore).bytes)
        restore_floors(cli, restore);
    return code == CLI_DONE && restore->part->reader ? report(cli, restore) : code;
}

static enum mcomp_status add_old_region(struct dict_restore *restore, const struct mcomp_region_info *region,
                                        struct err *err)
{
    struct old_region *old = &restore->old_regions[restore->old_count];
    uint8_t header[SHRINK_RECORD_END];
    enum mcomp_status status = restore->read(restore->source, region->address, sizeof header, header, err);
    if (status == MCOMP_OK && dict_exceeds_region(header, region->bytes))
        return err_set(err, MCOMP_DATA_LOSS, OVERRUN_IN_SNAPSHOT_FORMAT, region->name);
    if (status == MCOMP_OK)
        status = dict_parse_header(header, region->bytes, &old->dict, err);
    if (status != MCOMP_OK)
        return status;
    old->info = *region;
    memcpy(&old->clock, header + DICT_CLOCK_AT, sizeof old->clock);
    old->floor_bytes = le64_get(header + SHRINK_RECORD_AT);
    restore->old_count++;
    return MCOMP_OK;
}

/** Finds all of the dictionary's regions in the snapshot. Errors: those of dict_parse_header() and of reading the
 *  snapshot. */
static enum mcomp_status find_old_regions(struct dict_restore *restore, const struct mcomp_region_info *first,
                                          struct err *err)
{
    struct region_directory directory;
    struct region_parts parts;
    enum mcomp_status status = place_read_snapshot_directory(restore->part->reader, &directory, err);
    if (status != MCOMP_OK)
        return status;
    status = region_list_parts(&directory, first->name, &parts, err);
    if (status == MCOMP_OK) {
        restore->old_regions = calloc(parts.count, sizeof *restore->old_regions);
        status = restore->old_regions ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    for (uint32_t i = 0; status == MCOMP_OK && i < parts.count; i++) {
        if (i > 0 && !parts.is_ranged &&
            region_parse_part_name(parts.entry[i]->info.name, NULL) >= restore->old_regions->dict.parts)
            break;
        status = add_old_region(restore, &parts.entry[i]->info, err);
        /* This part was still being created, or its node had lost its memory. */
        if (status == MCOMP_NOT_FOUND && (i > 0 || parts.is_ranged))
            status = i + 1 < parts.count || restore->old_count > 0 ? MCOMP_OK : status;
    }
    region_directory_free(&directory);
    return status;
}

/** Restores the old regions of a table. */
static enum cli_exit run_for_table(const struct cli *cli, const struct dict_restore *restore)
{
    if (!restore->part->reader)
        return cli_quit(cli, CLI_FAILED, "the file holds a part of a table: restore the table from a snapshot");
    return restore_table(cli, restore->part, restore->region_name);
}

/** Finds the old regions, restores their entries, and frees what that has allocated. */
static enum cli_exit restore_regions(struct dict_restore *restore, const struct mcomp_region_info *region)
{
    struct err err;
    enum mcomp_status status;
    restore->name = NAME_SHOWN(region->name) + sizeof REGION_DICT_PREFIX - 1;
    restore->region_name = region->name;
    arena_init(&restore->arena);
    if (restore->part->reader)
        status = find_old_regions(restore, region, &err);
    else if ((restore->old_regions = calloc(1, sizeof *restore->old_regions)))
        status = add_old_region(restore, region, &err);
    else
        status = err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum cli_exit code = status != MCOMP_OK                    ? cli_fail_err(restore->cli, &err)
                         : restore->old_regions->dict.segments ? run_for_table(restore->cli, restore)
                                                               : run(restore->cli, restore);
    arena_close(&restore->arena);
    entry_sender_close(restore->sender);
    mcomp_dict_close(restore->dict);
    mcomp_dict_close(restore->staging);
    free(restore->old_regions);
    free(restore->old_entries.item);
    free(restore->live_entries.item);
    return code;
}

enum cli_exit restore_dict(const struct cli *cli, const struct restore_part *part,
                           const struct mcomp_region_info *region)
{
    struct dict_restore restore = {.cli = cli, .part = part, .read = snapshot_view_read, .source = part->reader};
    if (part->location.address || part->length != ARG_ALL)
        return cli_quit(cli, CLI_USAGE,
                        "a dictionary can only be restored as a whole: leave out the offset and the length");
    return restore_regions(&restore, region);
}

enum cli_exit restore_dict_image(const struct cli *cli, struct mcomp *grid, const struct mcomp_region_info *image,
                                 restore_read_fn *read, void *source)
{
    const struct restore_part part = {.grid = grid, .yes = true};
    struct dict_restore restore = {.cli = cli, .part = &part, .read = read, .source = source};
    return restore_regions(&restore, image);
}
