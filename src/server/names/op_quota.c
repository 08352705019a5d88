/* SPDX-License-Identifier: Apache-2.0 */
/** QuotaQuery: reports users' patterns, and how much of their quotas they use. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "config/patterns.h"
#include "server/names/local_directory.h"
#include "server/names/quota.h"
#include "server/names/region_rules.h"
#include "server/request/execute.h"

#define USERS_BYTES (32u << 10) /* A reply ends after the user that exceeds this. */
#define WARNINGS_MAX 32u
#define WARNING_BYTES 320u

/** A reply under construction. Its parts are in the arena. */
struct quota_report {
    const struct node *node;
    const struct config *config;
    const struct region_directory *directory;
    struct arena *arena;
    Mcomp__V1__QuotaResult result;
};

static bool list_patterns(struct arena *arena, const struct config_patterns *patterns, size_t *count, char ***texts)
{
    *texts = arena_alloc(arena, (patterns->count + 1) * sizeof **texts);
    for (*count = 0; *texts && *count < patterns->count; ++*count) {
        char *text = arena_alloc(arena, PATTERN_TEXT_BYTES);
        if (!text)
            return false;
        (void)patterns_format(&patterns->item[*count], text);
        (*texts)[*count] = text;
    }
    return *texts != NULL;
}

/** Returns NULL if out of memory. */
static Mcomp__V1__UserQuota *describe_user(const struct quota_report *report, const struct config_user *user)
{
    const struct quota_usage usage = quota_get_usage(user, report->directory);
    Mcomp__V1__UserQuota *quota = arena_alloc(report->arena, sizeof *quota);
    if (!quota)
        return NULL;
    mcomp__v1__user_quota__init(quota);
    quota->user = (char *)user->name;
    quota->quota_bytes = user->quota;
    quota->used_bytes = usage.bytes;
    quota->max_names = user->max_names;
    quota->used_names = usage.names;
    bool is_complete = list_patterns(report->arena, &user->names, &quota->n_names, &quota->names) &&
                       list_patterns(report->arena, &user->read_names, &quota->n_read_names, &quota->read_names);
    return is_complete ? quota : NULL;
}

static int compare_users(const void *a, const void *b)
{
    return strcmp((*(const struct config_user *const *)a)->name, (*(const struct config_user *const *)b)->name);
}

/** Adds the user `only`, or if that is empty, all users with patterns. Returns false if out of memory. */
static bool add_users(struct quota_report *report, const char *only, bool needs_patterns, const char *after)
{
    const struct config *config = report->config;
    const struct config_user **users =
        arena_alloc(report->arena, (config->users + 1) * sizeof(const struct config_user *));
    Mcomp__V1__QuotaResult *result = &report->result;
    size_t count = 0, bytes = 0;
    result->users = arena_alloc(report->arena, (config->users + 1) * sizeof(Mcomp__V1__UserQuota *));
    if (!users || !result->users)
        return false;
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        if ((!*only || strcmp(user->name, only) == 0) &&
            (!needs_patterns || user->names.count || user->read_names.count) && strcmp(user->name, after) > 0)
            users[count++] = user;
    }
    qsort(users, count, sizeof(const struct config_user *), compare_users);
    for (; result->n_users < count && bytes < USERS_BYTES; result->n_users++) {
        Mcomp__V1__UserQuota *quota = describe_user(report, users[result->n_users]);
        if (!quota)
            return false;
        result->users[result->n_users] = quota;
        bytes += protobuf_c_message_get_packed_size(&quota->base);
    }
    result->more = result->n_users < count;
    return true;
}

/** Adds a warning for each region that a user reaches by range, although it belongs to another. Returns false if out of
 *  memory. */
static bool add_warnings(struct quota_report *report)
{
    Mcomp__V1__QuotaResult *result = &report->result;
    result->warnings = arena_alloc(report->arena, WARNINGS_MAX * sizeof *result->warnings);
    for (size_t i = 0; result->warnings && i < report->directory->count && result->n_warnings < WARNINGS_MAX; i++) {
        const struct region_entry *entry = &report->directory->entries[i];
        const struct config_user *owner, *stranger;
        if (entry->state != REGION_IN_USE ||
            !region_rules_find_exposure(report->config, config_total_bytes(report->node->config), &entry->info, &owner,
                                        &stranger))
            continue;
        char *text = result->warnings[result->n_warnings++] = arena_alloc(report->arena, WARNING_BYTES);
        if (!text)
            return false;
        snprintf(text, WARNING_BYTES, "region %s of user %s is in a range of user %s", entry->info.name, owner->name,
                 stranger->name);
    }
    return result->warnings != NULL;
}

static enum execute_result put_report(struct quota_report *report, const struct wire_request *request,
                                      struct reply *reply)
{
    const Mcomp__V1__QuotaQuery *query = request->full->quotas;
    bool may_monitor = reply->caller->may_monitor;
    const char *only = may_monitor ? query->user : reply->caller->held_rights->identity.name;
    if (!add_users(report, only, !*query->user, query->after) ||
        (may_monitor && !*query->after && !add_warnings(report)))
        return reply_fail_memory(report->node, request, reply);
    uint64_t bytes = REPLY_SMALL_BYTES + protobuf_c_message_get_packed_size(&report->result.base);
    const char *refusal = bytes > (uint64_t)(reply->limit - reply->at) ? reply->grow(reply, bytes) : NULL;
    if (refusal)
        return reply_fail(report->node, request, reply, MCOMP_RESOURCE_EXHAUSTED, refusal);
    return reply_put_long(request, reply, MCOMP__V1__RESPONSE__RESULT_QUOTAS, &report->result);
}

/** The right is checked first, so that only those who have it learn which users exist. */
static enum mcomp_status check_user(const struct config *config, const struct rights *rights, const char *name,
                                    struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    if (!*name)
        return MCOMP_OK;
    if (rights && strcmp(name, rights->identity.name) != 0 &&
        rights_check_privilege(rights, MAY_MONITOR, "see other users' quotas", err) != MCOMP_OK)
        return err->code;
    return config_user_find(config, name)
               ? MCOMP_OK
               : err_set(err, MCOMP_NOT_FOUND, "mcomp.cfg has no user %s", text_quote(name, quoted));
}

enum execute_result run_quotas(const struct executor *executor, const struct wire_request *request, struct reply *reply)
{
    const struct node *node = executor->node;
    struct region_directory directory = {0};
    const struct config *config = rights_acquire_config();
    struct quota_report report = {.node = node,
                                  .config = config ? config : node->config,
                                  .directory = &directory,
                                  .arena = executor->arena,
                                  .result = MCOMP__V1__QUOTA_RESULT__INIT};
    struct err err;
    enum mcomp_status status = check_user(report.config, reply->caller->held_rights, request->full->quotas->user, &err);
    if (status == MCOMP_OK && !node_holds_directory(node)) {
        rights_release_config(config);
        return local_directory_redirect(node, request, reply);
    }
    if (status == MCOMP_OK && config_has_patterns(report.config)) {
        status = local_directory_read(&directory, node, &err);
        status = status == MCOMP_NOT_FOUND ? MCOMP_OK : status; /* nothing is used yet */
    }
    enum execute_result executed =
        status == MCOMP_OK ? put_report(&report, request, reply) : reply_fail(node, request, reply, status, err.text);
    region_directory_free(&directory);
    rights_release_config(config);
    return executed;
}
