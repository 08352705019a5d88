/* SPDX-License-Identifier: Apache-2.0 */
/** Inspects a job queue: lookups, scans, and retrying or removing all failed jobs. */
#include "client/structures/jobs_scan.h"

#include <stdlib.h>

#include "client/structures/dict_operation.h"
#include "client/structures/jobs.h"

#define STEPS_IN_FLIGHT 32u

/* ---- pages ---- */

/** Copies jobs into one allocation. Leaves *page NULL if out of memory. Returns false if a job exceeds the protocol's
 *  limits. */
static bool build_page(struct jobs_page **page, Mcomp__V1__Job *const *jobs, size_t count, uint64_t next)
{
    size_t bytes = sizeof **page + count * sizeof *(*page)->jobs;
    for (size_t i = 0; i < count; i++) {
        if (jobs[i]->key.len > MCOMP_JOB_KEY_MAX || jobs[i]->error.len > MCOMP_JOB_ERROR_MAX)
            return false;
        bytes += dict_value_from_message(jobs[i]->value).bytes + jobs[i]->key.len + jobs[i]->error.len + 3;
    }
    *page = calloc(1, bytes);
    if (!*page)
        return true;
    (*page)->next = next;
    (*page)->count = count;
    char *at = (char *)&(*page)->jobs[count];
    for (size_t i = 0; i < count; i++) {
        const struct wire_value value = dict_value_from_message(jobs[i]->value);
        struct listed_job *to = &(*page)->jobs[i];
        jobs_copy_fields(&to->job, jobs[i]);
        dict_copy_value_to_buffer(&to->job.value, &value, &at);
        to->failed_at_ms = jobs[i]->failed_at_ms;
        to->key = (struct mcomp_key){dict_append_bytes(&at, jobs[i]->key.data, jobs[i]->key.len), jobs[i]->key.len};
        to->error =
            (struct mcomp_key){dict_append_bytes(&at, jobs[i]->error.data, jobs[i]->error.len), jobs[i]->error.len};
    }
    return true;
}

/** Fills *info, whose value then points into the page. */
static void fill_info(struct mcomp_job_info *info, const struct listed_job *listed)
{
    info->job = listed->job;
    info->failed_at_ms = listed->failed_at_ms;
    info->key_bytes = listed->key.bytes;
    memcpy(info->key, listed->key.data, listed->key.bytes + 1);
    memcpy(info->error, listed->error.data, listed->error.bytes + 1);
}

/* ---- queries ---- */

static bool handle_scan_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct jobs_query *scan = query->arg;
    return build_page(&scan->page, response->job_scan->jobs, response->job_scan->n_jobs, response->job_scan->next);
}

void jobs_query_page(struct jobs_query *query, uint64_t cursor, bool only_failed, uint32_t limit)
{
    *query = (struct jobs_query){.query = {WIRE_OP_JOB_SCAN, &query->scan, &query->part, 0, handle_scan_result, query},
                                 .scan = MCOMP__V1__JOB_SCAN__INIT};
    query->scan.part = &query->part;
    query->scan.from = cursor;
    query->scan.only_failed = only_failed;
    query->scan.limit = limit;
}

static bool handle_get_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct jobs_query *get = query->arg;
    return build_page(&get->page, &response->job_get->job, response->job_get->job ? 1 : 0, 0);
}

static void init_get(struct jobs_query *query, Mcomp__V1__JobGet__JobCase job_case)
{
    *query = (struct jobs_query){.query = {WIRE_OP_JOB_GET, &query->get, &query->part, 0, handle_get_result, query},
                                 .get = MCOMP__V1__JOB_GET__INIT};
    query->get.part = &query->part;
    query->get.job_case = job_case;
}

void jobs_query_by_number(struct jobs_query *query, uint64_t number)
{
    init_get(query, MCOMP__V1__JOB_GET__JOB_NUMBER);
    query->get.number = number;
}

void jobs_query_by_key(struct jobs_query *query, const void *key, size_t key_bytes)
{
    init_get(query, MCOMP__V1__JOB_GET__JOB_KEY);
    query->get.key = (ProtobufCBinaryData){key_bytes, (uint8_t *)(uintptr_t)key};
}

/** Sends the query and waits for it. On OK, the caller frees query->page. */
static enum mcomp_status run_query(struct mcomp_jobs *jobs, struct jobs_query *query, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    enum mcomp_status status = structure_query(&jobs->structure, &query->query, timeout_ms, error);
    if (structure_lacks_space(&jobs->structure, status, timeout_ms)) {
        query->page = calloc(1, sizeof *query->page);
        status = MCOMP_OK;
    }
    return status == MCOMP_OK && !query->page ? error_memory(error) : status;
}

/** Reads one page of a scan. On OK, the caller frees *page. */
static enum mcomp_status read_page(struct mcomp_jobs *jobs, uint64_t from, bool only_failed, uint32_t limit,
                                   struct jobs_page **page, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct jobs_query query;
    jobs_query_page(&query, from, only_failed, limit);
    enum mcomp_status status = run_query(jobs, &query, timeout_ms, error);
    *page = query.page;
    return status;
}

/* ---- lookups ---- */

static enum mcomp_status store_found_job(const struct jobs_page *page, struct mcomp_job_info *info,
                                         struct mcomp_error *error)
{
    if (page->count == 0)
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no such job");
    if (!info)
        return MCOMP_OK;
    const struct wire_value value = dict_value_to_wire(&page->jobs[0].job.value);
    struct mcomp_value reused = info->job.value;
    bool copied = dict_copy_value(&value, &reused);
    fill_info(info, &page->jobs[0]);
    info->job.value = reused;
    return copied ? MCOMP_OK : error_memory(error);
}

static enum mcomp_status get_job(struct mcomp_jobs *jobs, struct jobs_query *query, struct mcomp_job_info *info,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = run_query(jobs, query, timeout_ms, error);
    if (status == MCOMP_OK)
        status = store_found_job(query->page, info, error);
    free(query->page);
    return status;
}

enum mcomp_status mcomp_jobs_get(struct mcomp_jobs *jobs, uint64_t number, struct mcomp_job_info *info,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    struct jobs_query query;
    jobs_query_by_number(&query, number);
    return get_job(jobs, &query, info, timeout_ms, error);
}

enum mcomp_status mcomp_jobs_get_by_key(struct mcomp_jobs *jobs, const void *key, size_t key_bytes,
                                        struct mcomp_job_info *info, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct jobs_query query;
    jobs_query_by_key(&query, key, key_bytes);
    enum mcomp_status status = jobs_check_key(key_bytes, error);
    return status == MCOMP_OK ? get_job(jobs, &query, info, timeout_ms, error) : status;
}

/* ---- scanning ---- */

enum mcomp_status mcomp_jobs_scan(struct mcomp_jobs *jobs, int only_failed, mcomp_jobs_visitor visitor, void *arg,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t from = 0;
    bool stop = false;
    do {
        struct jobs_page *page;
        enum mcomp_status status = read_page(jobs, from, only_failed, 0, &page, timeout_ms, error);
        if (status != MCOMP_OK)
            return status;
        from = page->next;
        for (size_t i = 0; i < page->count && !stop; i++)
            stop = visitor(arg, &page->jobs[i].job) != 0;
        free(page);
    } while (from > 0 && !stop);
    return MCOMP_OK;
}

enum mcomp_status mcomp_jobs_list(struct mcomp_jobs *jobs, int only_failed, uint32_t limit, uint64_t *cursor,
                                  mcomp_job_info_visitor visitor, void *arg, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    struct mcomp_job_info info;
    uint64_t visited = 0;
    do {
        struct jobs_page *page;
        enum mcomp_status status =
            read_page(jobs, *cursor, only_failed, limit ? limit - (uint32_t)visited : 0, &page, timeout_ms, error);
        if (status != MCOMP_OK)
            return status;
        for (size_t i = 0; i < page->count; i++) {
            fill_info(&info, &page->jobs[i]);
            visitor(arg, &info);
        }
        visited += page->count;
        *cursor = page->next;
        free(page);
    } while (*cursor > 0 && (limit == 0 || visited < limit));
    return MCOMP_OK;
}

/* ---- all failed jobs ---- */

struct bulk_change {
    struct mcomp_jobs *jobs;
    enum jobs_step_kind kind; /* RETRY or DONE */
    uint32_t timeout_ms;
    uint64_t changed;
    struct jobs_step steps[STEPS_IN_FLIGHT];
    struct jobs_outcome outcomes[STEPS_IN_FLIGHT];
};

/** Retries or removes up to STEPS_IN_FLIGHT jobs. Their tokens ensure that a job is skipped if another client has
 *  handled it since the scan. */
static enum mcomp_status change_jobs(struct bulk_change *bulk, const struct listed_job *listed, size_t count,
                                     struct mcomp_error *error)
{
    struct mcomp_dict *structure = &bulk->jobs->structure;
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < count; i++)
        bulk->steps[i] =
            (struct jobs_step){.kind = bulk->kind, .number = listed[i].job.number, .token = listed[i].job.token};
    jobs_execute_all(structure->grid, &structure->location, bulk->steps, bulk->outcomes, count, bulk->timeout_ms);
    for (size_t i = 0; i < count; i++) {
        struct jobs_outcome *outcome = &bulk->outcomes[i];
        /* the queue has moved, and the blocking calls follow it */
        if (outcome->status == MCOMP_ABORTED && status == MCOMP_OK)
            outcome->status =
                bulk->kind == JOBS_DONE
                    ? mcomp_jobs_done(bulk->jobs, &listed[i].job, bulk->timeout_ms, &outcome->error)
                    : mcomp_jobs_retry(bulk->jobs, &listed[i].job, 0, 0, bulk->timeout_ms, &outcome->error);
        bulk->changed += outcome->status == MCOMP_OK;
        if (outcome->status == MCOMP_OK || outcome->status == MCOMP_NOT_FOUND || status != MCOMP_OK)
            continue;
        status = outcome->status;
        if (error)
            *error = outcome->error;
    }
    return status;
}

/** A scan visits each job once, so a job that fails again is not retried again. */
static enum mcomp_status change_all_pages(struct bulk_change *bulk, struct mcomp_error *error)
{
    enum mcomp_status status;
    uint64_t from = 0;
    do {
        struct jobs_page *page;
        status = read_page(bulk->jobs, from, true, 0, &page, bulk->timeout_ms, error);
        if (status != MCOMP_OK)
            return status;
        for (size_t i = 0; i < page->count && status == MCOMP_OK; i += STEPS_IN_FLIGHT)
            status = change_jobs(bulk, &page->jobs[i], earlier(page->count - i, STEPS_IN_FLIGHT), error);
        from = page->next;
        free(page);
    } while (from > 0 && status == MCOMP_OK);
    return status;
}

static enum mcomp_status change_failed(struct mcomp_jobs *jobs, enum jobs_step_kind kind, uint64_t *count,
                                       uint32_t timeout_ms, struct mcomp_error *error)
{
    struct bulk_change *bulk = calloc(1, sizeof *bulk);
    if (count)
        *count = 0;
    if (!bulk)
        return error_memory(error);
    bulk->jobs = jobs;
    bulk->kind = kind;
    bulk->timeout_ms = timeout_ms;
    enum mcomp_status status = change_all_pages(bulk, error);
    if (count)
        *count = bulk->changed;
    free(bulk);
    return status;
}

enum mcomp_status mcomp_jobs_retry_failed(struct mcomp_jobs *jobs, uint64_t *count, uint32_t timeout_ms,
                                          struct mcomp_error *error)
{
    return change_failed(jobs, JOBS_RETRY, count, timeout_ms, error);
}

enum mcomp_status mcomp_jobs_remove_failed(struct mcomp_jobs *jobs, uint64_t *count, uint32_t timeout_ms,
                                           struct mcomp_error *error)
{
    return change_failed(jobs, JOBS_DONE, count, timeout_ms, error);
}
