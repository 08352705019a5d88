/* SPDX-License-Identifier: Apache-2.0 */
#include "client/admin/quotas.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "client/call.h"
#include "net/tls/context.h"

/** The state of a report while its pages arrive. */
struct quota_pager {
    struct quota_report *report;
    bool has_more, is_out_of_memory;
};

/** Returns false if out of memory. */
static bool parse_patterns(char *const *texts, size_t count, struct config_patterns *patterns)
{
    patterns->item = calloc(count + 1, sizeof *patterns->item);
    for (size_t i = 0; patterns->item && i < count; i++) {
        struct config_pattern *pattern = &patterns->item[patterns->count++];
        size_t length = strlen(texts[i]);
        pattern->is_prefix = length > 0 && texts[i][length - 1] == '*';
        text_show(pattern->text, sizeof pattern->text, texts[i], length - pattern->is_prefix);
    }
    return patterns->item != NULL;
}

/** Returns false if out of memory. */
static bool append_users(struct quota_report *report, const Mcomp__V1__QuotaResult *result)
{
    struct user_quota *users = reallocarray(report->users, report->count + result->n_users + 1, sizeof *users);
    if (!users)
        return false;
    report->users = users;
    for (size_t i = 0; i < result->n_users; i++) {
        const Mcomp__V1__UserQuota *from = result->users[i];
        struct user_quota *to = &users[report->count++];
        *to = (struct user_quota){.quota_bytes = from->quota_bytes,
                                  .used_bytes = from->used_bytes,
                                  .max_names = from->max_names,
                                  .used_names = from->used_names};
        text_show(to->user, sizeof to->user, from->user, strlen(from->user));
        if (!parse_patterns(from->names, from->n_names, &to->names) ||
            !parse_patterns(from->read_names, from->n_read_names, &to->read_names))
            return false;
    }
    return true;
}

/** Returns false if out of memory. */
static bool append_warnings(struct quota_report *report, const Mcomp__V1__QuotaResult *result)
{
    char **warnings = reallocarray(report->warnings, report->warning_count + result->n_warnings + 1, sizeof *warnings);
    if (!warnings)
        return false;
    report->warnings = warnings;
    for (size_t i = 0; i < result->n_warnings; i++) {
        warnings[report->warning_count] = strdup(result->warnings[i]);
        if (!warnings[report->warning_count])
            return false;
        report->warning_count++;
    }
    return true;
}

static bool handle_page(const struct query *query, const Mcomp__V1__Response *response)
{
    struct quota_pager *pager = query->arg;
    const Mcomp__V1__QuotaResult *result = response->quotas;
    if (result->more &&
        (result->n_users == 0 || strcmp(result->users[result->n_users - 1]->user, query->request.quotas->after) <= 0))
        return false; /* paging would never finish */
    pager->has_more = result->more;
    pager->is_out_of_memory = !append_users(pager->report, result) || !append_warnings(pager->report, result);
    return true;
}

enum mcomp_status quota_report_fetch(struct mcomp *grid, const char *user, struct quota_report *report,
                                     uint32_t timeout_ms, struct mcomp_error *error)
{
    struct quota_pager pager = {.report = report, .has_more = true};
    Mcomp__V1__QuotaQuery request = MCOMP__V1__QUOTA_QUERY__INIT;
    char after[sizeof report->users->user] = "";
    const uint32_t node = mcomp_nodes(grid) - 1;
    enum mcomp_status status = MCOMP_OK;
    *report = (struct quota_report){0};
    if (!grid->security)
        return error_set(error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
                         "the grid has no users, because mcomp.cfg has no section security");
    if (user)
        request.user = (char *)(uintptr_t)user;
    request.after = after;
    while (status == MCOMP_OK && pager.has_more) {
        if (report->count > 0)
            memcpy(after, report->users[report->count - 1].user, sizeof after);
        status = call_node(grid, WIRE_OP_QUOTAS, node, &request, handle_page, &pager, timeout_ms, error);
        if (pager.is_out_of_memory)
            status = error_set(error, MCOMP_RESOURCE_EXHAUSTED, 0, MCOMP_NO_NODE, "out of memory");
    }
    if (status != MCOMP_OK)
        quota_report_free(report);
    return status;
}

enum mcomp_status quota_report_fetch_own(struct mcomp *grid, struct quota_report *report, uint32_t timeout_ms,
                                         struct mcomp_error *error)
{
    struct identity self = {0};
    *report = (struct quota_report){0};
    if (grid->security)
        tls_context_get_identity(grid->security, &self);
    if (self.role != IDENTITY_USER)
        return MCOMP_OK;
    enum mcomp_status status = quota_report_fetch(grid, self.name, report, timeout_ms, error);
    if (status == MCOMP_OK && report->count > 0 && !user_quota_has_patterns(&report->users[0]))
        quota_report_free(report);
    return status;
}

void quota_report_free(struct quota_report *report)
{
    for (size_t i = 0; i < report->count; i++) {
        free(report->users[i].names.item);
        free(report->users[i].read_names.item);
    }
    for (size_t i = 0; i < report->warning_count; i++)
        free(report->warnings[i]);
    free(report->users);
    free(report->warnings);
    *report = (struct quota_report){0};
}
