/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/names_check.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "cli/data/quota_output.h"
#include "client/regions/directory_access.h"
#include "client/regions/max_regions.h"
#include "core/regions/lock_table.h"

#define WARN_PERCENT 80u /* as in the alerts McompQuotaNearlyUsed and McompDirectoryNearlyFull */
#define DETAILS_MAX 5u   /* findings of one kind; further ones are summarized */

static void PRINTF_LIKE(4, 5)
    report(struct findings *findings, enum grade grade, const char *check, const char *format, ...)
{
    char text[2 * ERR_TEXT_BYTES];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    findings_add(findings, MCOMP_NO_NODE, grade, check, text);
}

/* ---- quotas ---- */

/** Returns the percentage of a limit that is used. Nothing is left of a limit of 0. */
static double used_percent(uint64_t used, uint64_t limit)
{
    return limit ? 100.0 * (double)used / (double)limit : 100.0;
}

static double bytes_percent(const struct user_quota *quota)
{
    return used_percent(quota->used_bytes, quota->quota_bytes);
}

static double names_percent(const struct user_quota *quota)
{
    return used_percent(quota->used_names, quota->max_names);
}

/** Returns the percentage of the user's tighter limit, or -1 if the user cannot create anything by name. */
static double fullness(const struct user_quota *quota)
{
    double bytes = bytes_percent(quota), names = names_percent(quota);
    return quota->names.count == 0 ? -1 : MAX(bytes, names);
}

static int compare_fullest_first(const void *a, const void *b)
{
    const struct user_quota *left = a, *right = b;
    return fullness(left) > fullness(right)   ? -1
           : fullness(left) < fullness(right) ? 1
                                              : strcmp(left->user, right->user);
}

static void report_quota(struct findings *findings, const struct user_quota *quota)
{
    char use[QUOTA_TEXT_BYTES];
    bool lacks_bytes = bytes_percent(quota) >= WARN_PERCENT, lacks_names = names_percent(quota) >= WARN_PERCENT;
    if (!lacks_bytes && !lacks_names) {
        report(findings, GRADE_OK, "quotas", "user %s uses %s", quota->user, quota_format_use(quota, use));
        return;
    }
    report(findings, GRADE_HINT, "quotas",
           "user %s uses %s, so it %s %s: raise %s in %s, or drop some of what "
           "'mcomp region list --user %s' shows",
           quota->user, quota_format_use(quota, use), fullness(quota) >= 100 ? "cannot" : "soon cannot",
           lacks_bytes ? "create or grow anything" : "create anything",
           !lacks_names  ? "quota"
           : lacks_bytes ? "quota and max_names"
                         : "max_names",
           findings->runner == RUNNER_HELM ? "the chart's value 'users'" : "mcomp.cfg and send the servers SIGHUP",
           quota->user);
}

/** Reports the fullest quotas one by one, and summarizes the others. Reorders the users. */
static void check_quotas(struct findings *findings, struct quota_report *quotas)
{
    size_t count = 0, tight = 0;
    if (quotas->count == 0)
        return;
    qsort(quotas->users, quotas->count, sizeof *quotas->users, compare_fullest_first);
    for (size_t i = 0; i < quotas->count; i++) {
        count += fullness(&quotas->users[i]) >= 0;
        tight += fullness(&quotas->users[i]) >= WARN_PERCENT;
    }
    size_t shown = count <= DETAILS_MAX + 1 ? count : DETAILS_MAX;
    for (size_t i = 0; i < shown; i++)
        report_quota(findings, &quotas->users[i]);
    if (tight > shown)
        report(
            findings, GRADE_HINT, "quotas",
            "%zu more, beginning with user %s, use %u %% or more of a limit: the metrics mcomp_quota_* list all users",
            tight - shown, quotas->users[shown].user, WARN_PERCENT);
    shown = MAX(tight, shown);
    if (count > shown)
        report(findings, GRADE_OK, "quotas",
               "%zu more use at most %u %% of their limits; 'mcomp region list --user NAME' shows one", count - shown,
               (unsigned)fullness(&quotas->users[shown]) + 1);
}

static void check_overlaps(struct findings *findings, const struct quota_report *quotas)
{
    for (size_t i = 0; i < quotas->warning_count && i < DETAILS_MAX; i++)
        report(findings, GRADE_BAD, "rights",
               "%s: in mcomp.cfg, replace that range with names or read_names, or make it smaller",
               quotas->warnings[i]);
    if (quotas->warning_count > DETAILS_MAX)
        report(findings, GRADE_BAD, "rights",
               "more regions are in another user's range: correct those above, and run 'mcomp doctor' again");
}

/* ---- the directory ---- */

/** Reports a directory that is smaller than max_regions. Returns true if it is. */
static bool check_enlargement(struct findings *findings, const struct region_call *call, uint32_t slots)
{
    struct max_regions setting;
    if (!max_regions_query(call->grid, mcomp_nodes(call->grid) - 1, &setting, call->timeout_ms) ||
        setting.slots <= slots || setting.slots <= REGION_SLOTS_DEFAULT)
        return false;
    report(findings, GRADE_HINT, "directory",
           "it has %" PRIu32 " entries, not the %" PRIu32 " of max_regions, because %s", slots, setting.slots,
           setting.problem[0] ? setting.problem : "the server is still enlarging it");
    return true;
}

static void check_slots(struct findings *findings, const struct region_directory *directory, bool is_enlarging)
{
    const uint32_t max_slots = region_configured_slots(directory->segment_bytes, REGION_SLOTS_MAX);
    const uint32_t slots = directory->header.slots;
    size_t locks = 0;
    char about_locks[ERR_TEXT_BYTES] = "", enlarge[ERR_TEXT_BYTES] = "";
    bool is_full = region_find_free_slot(directory) == slots;
    if (!is_full && used_percent(directory->count, slots) < WARN_PERCENT)
        return;
    for (size_t i = 0; i < directory->count; i++)
        locks += region_may_be_lock(&directory->entries[i].info);
    if (!is_enlarging && max_slots > slots && max_slots > REGION_SLOTS_DEFAULT)
        snprintf(enlarge, sizeof enlarge,
                 "set max_regions = %" PRIu32 " in mcomp.cfg and restart the servers one at a time, or ", max_slots);
    if (locks > directory->count / 4)
        snprintf(about_locks, sizeof about_locks,
                 ". %zu look like locks, which need no entry if programs take them by name, without "
                 "find_lock",
                 locks);
    report(
        findings, is_full ? GRADE_BAD : GRADE_HINT, "directory",
        "regions use %zu of its %" PRIu32 " entries, so %s can create a dictionary, queue, log "
        "or region: %sdrop some of what 'mcomp region list' shows, and limit applications with names and max_names in mcomp.cfg%s",
        directory->count, slots, is_full ? "nobody" : "soon nobody", enlarge, about_locks);
}

static void check_suspects(struct findings *findings, const struct region_directory *directory)
{
    size_t count = 0;
    for (size_t i = 0; i < directory->count; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (entry->state != REGION_IN_USE || !entry->is_suspect || ++count > DETAILS_MAX)
            continue;
        report(findings, GRADE_BAD, "directory",
               "%s is suspect since a recovery: it may hold another user's data, so it grants no rights by name. An "
               "administrator must inspect it, and run 'mcomp region trust %s' or 'mcomp region drop %s'",
               entry->info.name, entry->info.name, entry->info.name);
    }
    if (count > DETAILS_MAX)
        report(findings, GRADE_BAD, "directory", "%zu more regions are suspect: 'mcomp region list' marks them",
               count - DETAILS_MAX);
}

static void check_directory(struct findings *findings, const struct region_call *call, bool sees_all)
{
    struct region_directory directory;
    enum mcomp_status status = region_load_directory(call, &directory);
    /* A grid need not have a directory. The check of dictionaries reports a user who may not read it. */
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND && status != MCOMP_PERMISSION_DENIED)
        report(findings, status == MCOMP_DATA_LOSS ? GRADE_BAD : GRADE_HINT, "directory", "not checked: %s",
               call->error->text);
    if (status != MCOMP_OK)
        return;
    bool is_enlarging = check_enlargement(findings, call, directory.header.slots);
    if (sees_all)
        check_slots(findings, &directory, is_enlarging);
    check_suspects(findings, &directory);
    region_directory_free(&directory);
}

/* ---- all checks ---- */

bool names_check(struct findings *findings, struct mcomp *grid, const struct names_survey *survey, uint32_t timeout_ms)
{
    struct quota_report quotas = {0}, own = {0};
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = &error};
    enum mcomp_status status = MCOMP_OK;
    if (survey->is_directory_up && findings->config->security.on) {
        status = quota_report_fetch_own(grid, &own, timeout_ms, &error);
        if (status == MCOMP_OK)
            status = quota_report_fetch(grid, NULL, &quotas, timeout_ms, &error);
    }
    const bool sees_all = status == MCOMP_OK && own.count == 0;
    if (status != MCOMP_OK)
        report(findings, GRADE_HINT, "quotas", "not checked: %s", error.text);
    else if (!survey->is_directory_up && survey->file_has_patterns)
        report(findings, GRADE_HINT, "quotas",
               "not checked, because node %" PRIu32
               " has the region directory, and does not serve it. Until it does, users "
               "with names cannot open or create anything, and their requests wait on any node that restarts meanwhile",
               mcomp_nodes(grid) - 1);
    check_quotas(findings, &quotas);
    check_overlaps(findings, &quotas);
    if (survey->is_directory_up)
        check_directory(findings, &call, sees_all);
    quota_report_free(&quotas);
    quota_report_free(&own);
    return sees_all;
}
