/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/structure_check.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/units.h"
#include "cli/reasons.h"
#include "cli/inspect/findings.h"
#include "cli/structures/capacity.h"
#include "cli/structures/overrun.h"
#include "cli/structures/structure.h"
#include "client/regions/directory_access.h"
#include "client/structures/dict_request.h"
#include "core/regions/reserve.h"
#include "core/structures/dict_layout.h"
#include "core/structures/shrink_record.h"

#define FULL_PERCENT 95u                     /* Above this usage, most new keys are rejected. */
#define TIGHT_PERCENT 80u                    /* Above this usage, long keys are rejected. */
#define SPARSE_PERCENT 25u                   /* Below this usage, a structure would shrink. */
#define SPARSE_BYTES_MIN (UINT64_C(4) << 20) /* Smaller structures are not worth a hint. */
#define SPARSE_SEGMENT_DIVISOR 16u           /* Nor are those below this fraction of a node. */
#define RESTORE_TEXT \
    "keep a copy with 'mcomp save', drop the region, and get it back with 'mcomp snapshot restore FILE %s'"

static const char *const checks[STRUCTURE_KINDS] = {
    [STRUCTURE_DICTIONARY] = "dictionaries", [STRUCTURE_QUEUE] = "queues", [STRUCTURE_LOG] = "logs"};

/** The fullest part of a structure among those that cannot grow. */
struct shortage {
    uint8_t percent; /* 0 if all parts have space, or can grow. */
    bool is_queue, is_part, has_refused;
    bool lacks_rights; /* There is free memory, but users have other rights to it. */
    bool lacks_quota;  /* A user's quota or max_names is used up. */
};

/** The memory of a dictionary or queue, summed over its parts. */
struct footprint {
    uint64_t floor_bytes, used_bytes;   /* It does not shrink below floor_bytes. */
    bool is_older;                      /* A server before 0.5 has created it, so it does not shrink at all. */
    uint32_t empty_parts;               /* Parts with a hash range and no entries. */
    uint64_t empty_hashes, empty_bytes; /* The sums of their ranges and lengths. */
};

struct checker {
    struct mcomp *grid;
    uint32_t timeout_ms;
    structure_report_fn *report;
    void *arg;
    struct capacity capacity;
    const struct process_survey *survey;
    struct shortage *shortage;   /* Owned. By the directory index of a structure's first region. */
    struct footprint *footprint; /* Owned. Indexed like `shortage`. */
    bool sees_all_regions;       /* Otherwise gaps in the directory may belong to hidden regions. */
    bool has_growing_structures; /* There is a queue, or a dictionary that is not a cache. */
    uint32_t count[STRUCTURE_KINDS], problems[STRUCTURE_KINDS]; /* Indexed by kind. Caches count as dictionaries. */
};

static void report(struct checker *checker, enum structure_grade grade, enum structure_kind category,
                   const char *format, ...) PRINTF_LIKE(4, 5);
static void report(struct checker *checker, enum structure_grade grade, enum structure_kind category,
                   const char *format, ...)
{
    char text[2 * ERR_TEXT_BYTES];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    checker->problems[category] += grade != STRUCTURE_GRADE_OK;
    checker->report(checker->arg, grade, checks[category], text);
}

/** Returns the directory index of the first region of the entry's structure, or the entry's own if that region is
 *  missing. */
static size_t find_first_region(const struct region_directory *directory, const struct region_entry *entry)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    const struct region_entry *first =
        region_parse_part_name(entry->info.name, base_name) ? region_find(directory, base_name) : NULL;
    return (size_t)((first ? first : entry) - directory->entries);
}

/** Records a shortage if a nearly full dictionary or queue can neither grow in place nor migrate. Caches and logs never
 *  need to grow. */
static enum mcomp_status check_capacity(struct checker *checker, const struct region_directory *directory,
                                        const struct region_entry *entry, const struct structure *structure,
                                        struct mcomp_error *error)
{
    const struct region_call call = {.grid = checker->grid, .timeout_ms = checker->timeout_ms, .error = error};
    const enum config_migration mode = checker->capacity.mode;
    unsigned percent = structure_used_percent(structure);
    uint64_t next_bytes = dict_grown_length(entry->info.bytes), max_bytes;
    /* A log that is below its capacity has overwritten entries, and has not grown since. */
    if (structure->is_small_log && structure->dropped > 0)
        report(checker, STRUCTURE_GRADE_HINT, STRUCTURE_LOG,
               "%s could not grow to its capacity, and has overwritten entries early" REMEDY
               ": add a node, drop a region, or "
               "raise its user's quota",
               entry->info.name);
    if (structure->kind == STRUCTURE_CACHE || structure->kind == STRUCTURE_LOG || percent < TIGHT_PERCENT ||
        !checker->sees_all_regions)
        return MCOMP_OK;
    enum mcomp_status status = region_find_limit(&call, directory, entry, next_bytes, &max_bytes);
    bool can_split = mode == CONFIG_MIGRATION_FULL && structure->kind == STRUCTURE_DICTIONARY;
    const struct node_growth *node =
        &process_survey_get_serving(checker->survey, (uint32_t)(entry->info.address / directory->segment_bytes))
             ->growth;
    bool has_refused = node->problem[0] != 0, is_named = has_refused && node->problem_address == entry->info.address;
    /* Only the servers know the rights, and whether the last gaps are of use to a split dictionary. Other refusals may
     * be out of date. */
    bool lacks_rights = is_named && node->reason == REASON_OTHER_RIGHTS;
    bool lacks_quota = is_named && node->reason == REASON_QUOTA;
    bool is_stuck = lacks_rights || lacks_quota ||
                    (is_named && hash_range_is_set(entry->range) && capacity_is_short(&checker->capacity));
    /* A small part may migrate next to raw data. This test only bounds dict_default_reach() from above, so a server's
     * actual refusal overrides it. */
    bool is_small = !has_refused && next_bytes <= DICT_GROWTH_FACTOR * dict_default_length(directory->segment_bytes);
    if (status != MCOMP_OK || (max_bytes >= next_bytes && !is_stuck))
        return status;
    if (!is_stuck &&
        capacity_allows_growth(&checker->capacity, entry,
                               can_split ? entry->info.bytes : next_bytes - entry->info.bytes) &&
        capacity_has_target(&checker->capacity, can_split ? entry->info.bytes : next_bytes, is_small))
        return MCOMP_OK;
    size_t first = find_first_region(directory, entry);
    struct shortage *shortage = &checker->shortage[first];
    shortage->percent = (uint8_t)MAX(percent, shortage->percent);
    shortage->is_queue = structure->kind == STRUCTURE_QUEUE;
    shortage->is_part |= &directory->entries[first] != entry || structure->is_part;
    shortage->has_refused |= has_refused;
    shortage->lacks_rights |= lacks_rights;
    shortage->lacks_quota |= lacks_quota;
    return MCOMP_OK;
}

/** Reports each structure with a shortage once, however many parts it has. */
static void report_shortages(struct checker *checker, const struct region_directory *directory)
{
    const enum config_migration mode = checker->capacity.mode;
    const char *remedy = mode == CONFIG_MIGRATION_OFF ? ": remove migration = \"off\" from mcomp.cfg"
                                                      : REMEDY ": add a node, or drop regions";
    for (size_t i = 0; i < directory->count; i++) {
        const struct shortage *shortage = &checker->shortage[i];
        if (shortage->percent == 0)
            continue;
        report(
            checker,
            shortage->has_refused || shortage->percent >= FULL_PERCENT ? STRUCTURE_GRADE_BAD : STRUCTURE_GRADE_HINT,
            shortage->is_queue ? STRUCTURE_QUEUE : STRUCTURE_DICTIONARY,
            "%s %s %u %% full, and cannot grow where it is%s, so new %s are refused%s%s",
            directory->entries[i].info.name, shortage->is_part ? "has a part that is" : "is", shortage->percent,
            mode == CONFIG_MIGRATION_OFF ? "" : " or move elsewhere", shortage->is_queue ? "jobs" : "keys",
            shortage->has_refused ? "" : " soon",
            shortage->lacks_quota
                ? ": at its last attempt, the server found a quota used up; raise the user's quota or max_names in mcomp.cfg"
            : shortage->lacks_rights ? ": at its last attempt, the server found " REGION_OTHER_RIGHTS_TEXT
                                       "; give its users more addresses in mcomp.cfg, "
                                       "or names in place of ranges"
                                     : remedy);
    }
}

static void add_footprint(struct footprint *footprint, const struct region_entry *entry,
                          const struct structure *structure)
{
    const struct mcomp_region_info *region = &entry->info;
    if (hash_range_is_set(entry->range) && structure->entries == 0) {
        footprint->empty_parts++;
        footprint->empty_hashes += UINT64_C(1) + entry->range.last - entry->range.first;
        footprint->empty_bytes += region->bytes;
    }
    footprint->used_bytes += structure->used_bytes;
    if (region->in_place)
        return;
    footprint->floor_bytes += MIN(structure->floor_bytes, region->bytes);
    footprint->is_older |= structure->floor_bytes == SHRINK_FLOOR_UNKNOWN;
}

/** Reports the structures that do not shrink by themselves: older ones, empty split ones, and if memory is short, those
 * with a large size that they do not use. */
static void report_fixed_sizes(struct checker *checker, const struct region_directory *directory, bool is_short)
{
    bool has_older = false;
    for (size_t i = 0; i < directory->count; i++) {
        const struct footprint *footprint = &checker->footprint[i];
        const char *region = directory->entries[i].info.name;
        char text[ERR_TEXT_BYTES], size[UNITS_TEXT_BYTES], used[UNITS_TEXT_BYTES];
        has_older |= footprint->is_older;
        if (footprint->empty_parts > 1 && footprint->empty_hashes > UINT32_MAX) {
            snprintf(text, sizeof text,
                     "%s is empty, but keeps %" PRIu32
                     " parts with %s, since parts never merge: while no program writes to it, "
                     "'mcomp region drop %s' frees their memory and names",
                     region, footprint->empty_parts, units_format_bytes(footprint->empty_bytes, size), region);
            checker->report(checker->arg, STRUCTURE_GRADE_HINT, "capacity", text);
        }
        if (!is_short || footprint->floor_bytes < SPARSE_BYTES_MIN ||
            footprint->floor_bytes < directory->segment_bytes / SPARSE_SEGMENT_DIVISOR ||
            footprint->used_bytes >= footprint->floor_bytes / 100 * SPARSE_PERCENT)
            continue;
        snprintf(text, sizeof text,
                 "%s uses %s of the %s that were chosen for it: 'mcomp region shrink %s' frees the rest", region,
                 units_format_bytes(footprint->used_bytes, used), units_format_bytes(footprint->floor_bytes, size),
                 region);
        checker->report(checker->arg, STRUCTURE_GRADE_HINT, "capacity", text);
    }
    if (has_older)
        checker->report(checker->arg, STRUCTURE_GRADE_HINT, "capacity",
                        "dictionaries and queues from before version 0.5 keep their memory when they are emptied: "
                        "run 'mcomp region shrink'");
}

/** Reports a dictionary whose parts do not cover each key once. */
static void check_parts(struct checker *checker, const struct region_directory *directory, const char *name)
{
    struct region_parts parts;
    struct err err;
    if (region_list_parts(directory, name, &parts, &err) == MCOMP_DATA_LOSS)
        report(checker, STRUCTURE_GRADE_BAD, STRUCTURE_DICTIONARY, "all calls on %s fail: %s", name, err.text);
}

static void report_failed_jobs(struct checker *checker, const struct mcomp_region_info *region, uint64_t count)
{
    const char *name = region->name + sizeof REGION_JOBS_PREFIX - 1;
    report(checker, STRUCTURE_GRADE_HINT, STRUCTURE_QUEUE,
           "%s has %" PRIu64 " failed job%s: 'mcomp jobs list %s' shows such jobs, and 'mcomp jobs retry %s' "
           "queues them again",
           region->name, count, count == 1 ? "" : "s", name, name);
}

/** Checks a region in which structure_inspect() has found no structure. */
static enum mcomp_status check_unusable(struct checker *checker, const struct region_directory *directory,
                                        const struct mcomp_region_info *region, bool holds_other_data,
                                        struct mcomp_error *error)
{
    const struct region_call call = {.grid = checker->grid, .timeout_ms = checker->timeout_ms, .error = error};
    enum structure_kind category = structure_kind_from_name(region);
    char size[UNITS_TEXT_BYTES];
    struct overrun overrun;
    enum mcomp_status status = overrun_find(&call, region, &overrun);
    if (overrun.bytes)
        report(
            checker, STRUCTURE_GRADE_BAD, category,
            "%s is damaged: it extends %s beyond its region, so programs cannot open it: run 'mcomp region repair %s' to save its entries",
            region->name, units_format_bytes(overrun.bytes - region->bytes, size), region->name);
    else if (holds_other_data)
        report(
            checker, STRUCTURE_GRADE_HINT, category,
            "%s holds something other than its name indicates. If a program keeps its own data there, there is "
            "nothing to do; if a later version of mcomp created it, upgrade this command; only if it was overwritten by mistake, " RESTORE_TEXT,
            region->name, region->name);
    for (size_t i = 0; overrun.bytes && i < directory->count; i++) {
        const struct mcomp_region_info *other = &directory->entries[i].info;
        if (other->address > region->address && other->address < region->address + overrun.bytes)
            report(
                checker, STRUCTURE_GRADE_BAD, category,
                "%s may have been overwritten by %s: repair that first, then check the data, or get it back with 'mcomp snapshot restore FILE %s'",
                other->name, region->name, other->name);
    }
    return status;
}

static enum mcomp_status check_region(struct checker *checker, const struct region_directory *directory,
                                      const struct region_entry *entry, const struct structure *structure,
                                      struct mcomp_error *error)
{
    const struct mcomp_region_info *region = &entry->info;
    uint64_t segment = directory->segment_bytes;
    char base_name[MCOMP_REGION_NAME_BYTES];
    if (strncmp(region->name, REGION_DICT_PREFIX, sizeof REGION_DICT_PREFIX - 1) == 0)
        check_parts(checker, directory, region->name);
    enum structure_kind category = structure->kind == STRUCTURE_CACHE ? STRUCTURE_DICTIONARY : structure->kind;
    if (structure->read_status != MCOMP_OK)
        return structure->read_status;
    if (structure->kind == STRUCTURE_NONE)
        return check_unusable(checker, directory, region, structure->holds_other_data, error);
    checker->has_growing_structures |= structure->kind == STRUCTURE_DICTIONARY || structure->kind == STRUCTURE_QUEUE;
    if (!region_parse_part_name(region->name, base_name))
        checker->count[category]++;
    else if (!region_find(directory, base_name))
        report(checker, STRUCTURE_GRADE_HINT, category,
               "%s is left from a dictionary that was dropped: run 'mcomp region drop %s'", region->name, region->name);
    if (region->address / segment != (region->address + region->bytes - 1) / segment) {
        report(
            checker, STRUCTURE_GRADE_BAD, category,
            "%s extends to the next node, so all calls fail: move it to one node (mcomp save, region drop, region create "
            "--node, load)",
            region->name);
        return MCOMP_OK;
    }
    if (structure->is_damaged) {
        report(checker, STRUCTURE_GRADE_BAD, category,
               "%s is damaged at 0x%" PRIx64 ", since a program wrote over it: " RESTORE_TEXT, region->name,
               structure->damaged_at, directory->entries[find_first_region(directory, entry)].info.name);
        return MCOMP_OK;
    }
    if (structure->kind == STRUCTURE_DICTIONARY || structure->kind == STRUCTURE_QUEUE)
        add_footprint(&checker->footprint[find_first_region(directory, entry)], entry, structure);
    if (structure->failed_jobs)
        report_failed_jobs(checker, region, structure->failed_jobs);
    return check_capacity(checker, directory, entry, structure, error);
}

/** Returns the state of each entry's structure, in an array that the caller frees, or NULL if out of memory. */
static struct structure *inspect_directory(const struct region_call *call, const struct region_directory *directory)
{
    const struct structure_inspection inspection = {.grid = call->grid,
                                                    .read_timeout_ms = call->timeout_ms,
                                                    .scan_timeout_ms = call->timeout_ms,
                                                    .scans_jobs = true,
                                                    .stops_at_outage = true,
                                                    .error = call->error};
    struct mcomp_region_info *regions = calloc(directory->count + 1, sizeof *regions);
    if (!regions)
        return NULL;
    for (size_t i = 0; i < directory->count; i++)
        if (directory->entries[i].state == REGION_IN_USE)
            regions[i] = directory->entries[i].info;
    struct structure *structures = structure_inspect_all(&inspection, regions, directory->count);
    free(regions);
    return structures;
}

/** Reports one line for each kind of structure that has no problems. */
static void report_healthy(struct checker *checker)
{
    for (enum structure_kind kind = STRUCTURE_DICTIONARY; kind < STRUCTURE_KINDS; kind++) {
        if (checker->count[kind] && !checker->problems[kind])
            report(checker, STRUCTURE_GRADE_OK, kind, "%" PRIu32 "%s, undamaged%s%s", checker->count[kind],
                   checker->sees_all_regions ? "" : " that this user may see",
                   checker->sees_all_regions && kind != STRUCTURE_LOG ? " and with free space" : "",
                   kind == STRUCTURE_QUEUE ? ", and no job has failed" : "");
    }
}

/** Returns the setting `migration` that all nodes allow. Sets *has_any_refused if one has found no space. */
static enum config_migration summarize_growth(const struct process_survey *survey, bool *has_any_refused)
{
    enum config_migration mode = CONFIG_MIGRATION_FULL;
    for (uint32_t i = 0; i < survey->nodes; i++) {
        const struct node_growth *growth = &process_survey_get_serving(survey, i)->growth;
        mode = MIN(growth->mode, mode);
        *has_any_refused |= growth->problem[0] != 0;
    }
    return mode;
}

void structure_check(const struct process_survey *survey, bool sees_all_regions, uint32_t timeout_ms,
                     structure_report_fn *report_finding, void *arg)
{
    struct mcomp *grid = survey->grid;
    bool has_any_refused = false;
    const enum config_migration mode = summarize_growth(survey, &has_any_refused);
    struct checker checker = {.grid = grid,
                              .timeout_ms = timeout_ms,
                              .report = report_finding,
                              .arg = arg,
                              .survey = survey,
                              .sees_all_regions = sees_all_regions};
    struct region_directory directory;
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = &error};
    enum mcomp_status status = region_load_directory(&call, &directory);
    uint32_t denied[STRUCTURE_KINDS] = {0};
    if (status == MCOMP_PERMISSION_DENIED || status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED)
        report(&checker, STRUCTURE_GRADE_HINT, STRUCTURE_DICTIONARY, "not checked, nor queues and logs: %s",
               error.text);
    if (status != MCOMP_OK)
        return;
    directory.added_nodes = mcomp_total_nodes(grid) - mcomp_nodes(grid);
    checker.shortage = calloc(directory.count + 1, sizeof *checker.shortage);
    checker.footprint = calloc(directory.count + 1, sizeof *checker.footprint);
    struct structure *structures = inspect_directory(&call, &directory);
    if (!checker.shortage || !checker.footprint || !structures) {
        free(checker.shortage);
        free(checker.footprint);
        free(structures);
        report(&checker, STRUCTURE_GRADE_HINT, STRUCTURE_DICTIONARY, "not checked, nor queues and logs: out of memory");
        region_directory_free(&directory);
        return;
    }
    checker.capacity = (struct capacity){.call = &call, .directory = &directory, .mode = mode};
    for (size_t i = 0; i < directory.count && status != MCOMP_UNAVAILABLE && status != MCOMP_DEADLINE_EXCEEDED; i++) {
        if (directory.entries[i].state != REGION_IN_USE)
            continue;
        status = check_region(&checker, &directory, &directory.entries[i], &structures[i], &error);
        denied[structure_kind_from_name(&directory.entries[i].info)] += status == MCOMP_PERMISSION_DENIED;
    }
    for (enum structure_kind kind = STRUCTURE_DICTIONARY; kind < STRUCTURE_KINDS; kind++)
        if (denied[kind])
            report(&checker, STRUCTURE_GRADE_HINT, kind, "%" PRIu32 " not checked: this user has no right to read them",
                   denied[kind]);
    bool is_unreachable = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
    if (is_unreachable)
        report(&checker, STRUCTURE_GRADE_HINT, STRUCTURE_DICTIONARY,
               "not all were checked, nor queues and logs: %s; try a longer --timeout", error.text);
    report_shortages(&checker, &directory);
    if (!is_unreachable && sees_all_regions && checker.has_growing_structures)
        capacity_check(&checker.capacity, has_any_refused, report_finding, arg);
    if (!is_unreachable && sees_all_regions && mode != CONFIG_MIGRATION_OFF)
        report_fixed_sizes(&checker, &directory, has_any_refused || capacity_is_short(&checker.capacity));
    free(checker.shortage);
    free(checker.footprint);
    free(structures);
    region_directory_free(&directory);
    if (!is_unreachable)
        report_healthy(&checker);
}
