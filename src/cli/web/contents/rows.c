/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/contents/rows.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/units.h"
#include "cli/structures/job_queue.h"
#include "cli/structures/value.h"
#include "cli/web/contents/values.h"
#include "mcomp_jobs.h"
#include "mcomp_log.h"

#define ROWS_MAX 100u
#define TIMEOUT_MS 5000u
#define KEY_BYTES_MAX 4096u
#define SCAN_BYTES_MAX (16u << 20) /* bytes of jobs scanned for the non-failed ones of one page */
#define SORTED_FAILED_MAX 200u    /* more failed jobs are paged in the node's order, since sorting means fetching all */
#define NODE_CURSOR_MARK 'n'      /* starts a cursor in that order */
#define REFRESH_BYTES_PER_MS 256u /* average rates at which an open page may make the node send and count jobs */
#define REFRESH_JOBS_PER_MS 25u
#define JOB_OVERHEAD_BYTES 32u
#define RANK_SHIFT 60 /* a job's sort key is its state's rank, shifted by this, plus its number */

/** A page of rows under construction. */
struct row_page {
    const struct rows_query *query;
    json_t *json, *rows;  /* the response object, and its array of rows, which it owns */
    uint64_t cursor;      /* 0 for the first page */
    uint64_t node_cursor; /* position among the failed jobs in the node's order, or 0 */
    size_t value_limit;
    uint64_t value_bytes;     /* size of the values that the node has sent for a dictionary or log */
    struct mcomp_dict *dict;  /* borrowed */
    struct mcomp_limit limit; /* `most` is 0 if it is not given */
    struct mcomp_error error;
};

static json_t *number_text(uint64_t number)
{
    return json_sprintf("%" PRIu64, number);
}

static bool parse_number(const char *text, uint64_t *number)
{
    struct err ignored;
    return text[0] != '-' && units_parse_integer(text, number, &ignored) == MCOMP_OK;
}

static enum mcomp_status reject(struct row_page *page, const char *text)
{
    snprintf(page->error.text, sizeof page->error.text, "%s", text);
    return MCOMP_INVALID_ARGUMENT;
}

/* ---- dictionaries: the cursor counts the entries of earlier pages ---- */

struct dict_scan {
    struct row_page *page;
    uint64_t seen;
};

static void add_dict_row(struct row_page *page, const struct mcomp_dict_entry *entry)
{
    struct mcomp_allowance allowance;
    json_t *row = json_pack("{s:o, s:o, s:o, s:s, s:I}", "id", values_to_json_hex(entry->key, entry->key_bytes), "key",
                            values_to_json_text(entry->key, entry->key_bytes, page->value_limit), "value",
                            values_format(&entry->value, page->value_limit), "type", value_type_name(&entry->value),
                            "left_ms", (json_int_t)entry->left_ms);
    if (entry->value.type == MCOMP_VALUE_LIMIT && page->limit.most) {
        if (mcomp_dict_peek(page->dict, entry->key, entry->key_bytes, page->limit, 1, &allowance, TIMEOUT_MS, NULL) ==
            MCOMP_OK)
            json_object_set_new(row, "calls_left", json_integer(allowance.left));
        else
            page->limit.most = 0; /* do not wait again for each row */
    }
    json_array_append_new(page->rows, row);
}

static int visit_dict_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_scan *scan = arg;
    scan->page->value_bytes += entry->value.bytes;
    if (scan->seen++ < scan->page->cursor)
        return 0;
    if (json_array_size(scan->page->rows) == ROWS_MAX) {
        json_object_set_new(scan->page->json, "next", number_text(scan->seen - 1));
        return 1;
    }
    add_dict_row(scan->page, entry);
    return 0;
}

/** Decodes a key or prefix from hexadecimal. Returns false if it is malformed or too long. */
static bool parse_key(const char *hex, uint8_t key[KEY_BYTES_MAX], size_t *bytes)
{
    *bytes = strlen(hex) / 2;
    if (*bytes > KEY_BYTES_MAX || hex[strspn(hex, "0123456789abcdef")] || strlen(hex) % 2)
        return false;
    for (size_t i = 0; i < *bytes; i++)
        key[i] = (uint8_t)strtoul((const char[]){hex[2 * i], hex[2 * i + 1], '\0'}, NULL, 16);
    return true;
}

static enum mcomp_status get_dict_entry(struct row_page *page, struct mcomp_dict *dict)
{
    uint8_t key[KEY_BYTES_MAX];
    struct mcomp_dict_entry entry = {.key = key};
    uint64_t version;
    if (!parse_key(page->query->id, key, &entry.key_bytes))
        return reject(page, "id: use a key of valid length, in hexadecimal");
    enum mcomp_status code = mcomp_dict_get_entry(dict, key, entry.key_bytes, &entry.value, &version, &entry.left_ms,
                                                  TIMEOUT_MS, &page->error);
    if (code == MCOMP_OK)
        add_dict_row(page, &entry);
    mcomp_value_free(&entry.value);
    return code == MCOMP_NOT_FOUND ? MCOMP_OK : code;
}

static bool parse_limit(const struct rows_query *query, struct mcomp_limit *limit)
{
    struct err ignored;
    uint64_t most, period_ns;
    if (!query->limit || !query->period)
        return true;
    if (!parse_number(query->limit, &most) || most == 0 || most > UINT32_MAX ||
        units_parse_duration(query->period, &period_ns, &ignored) != MCOMP_OK || period_ns == 0)
        return false;
    *limit = (struct mcomp_limit){.count = 1, .most = (uint32_t)most, .period_ms = args_ceil_ms(period_ns)};
    return true;
}

static enum mcomp_status list_dict(struct row_page *page)
{
    struct mcomp_dict *dict = NULL;
    uint8_t prefix[KEY_BYTES_MAX];
    size_t prefix_bytes;
    if (!parse_key(page->query->prefix ? page->query->prefix : "", prefix, &prefix_bytes))
        return reject(page, "prefix: use the start of a key, in hexadecimal");
    if (!parse_limit(page->query, &page->limit))
        return reject(page, "write the limit as a number of calls, and the period as in 60s or 1h");
    enum mcomp_status code = values_open_dict(page->query->grid, page->query->name, &dict, TIMEOUT_MS, &page->error);
    page->dict = dict;
    if (code == MCOMP_OK && page->query->id)
        code = get_dict_entry(page, dict);
    else if (code == MCOMP_OK)
        code = mcomp_dict_scan_prefix(dict, prefix, prefix_bytes, 0, visit_dict_entry,
                                      &(struct dict_scan){.page = page}, TIMEOUT_MS, &page->error);
    mcomp_dict_close(dict);
    return code;
}

/* ---- job queues: the cursor is the sort key of the previous page's last job ---- */

enum { RANK_FAILED, RANK_TAKEN, RANK_WAITING, RANK_DELAYED, RANKS };
static const char *const rank_names[RANKS] = {"failed", "taken", "waiting", "delayed"};

/** State of a queue scan. Jobs arrive unordered, so the scan retains those with the lowest sort keys. */
struct job_scan {
    struct row_page *page;
    uint64_t key[ROWS_MAX + 1]; /* sort keys of the rows; the extra one detects a next page */
    unsigned rank;              /* rank of the requested state, or RANKS for all */
    uint64_t number;            /* requested job number, or 0 for all */
    uint64_t scanned, scanned_bytes, failed_bytes;
};

static unsigned job_rank(const struct mcomp_job *job)
{
    return job->state == MCOMP_JOB_FAILED    ? RANK_FAILED
           : job->state == MCOMP_JOB_TAKEN   ? RANK_TAKEN
           : job->state == MCOMP_JOB_WAITING ? RANK_WAITING
                                             : RANK_DELAYED;
}

static json_t *build_job_row(const struct row_page *page, const struct mcomp_job *job)
{
    return json_pack("{s:o, s:s, s:s, s:I, s:o}", "id", number_text(job->number), "type", value_type_name(&job->value),
                     "state", rank_names[job_rank(job)], "attempts", (json_int_t)job->attempts, "value",
                     values_format(&job->value, page->value_limit));
}

/** Inserts a row for the job if it belongs on the page. Returns the row, which the page owns, or NULL. */
static json_t *insert_job(struct job_scan *scan, const struct mcomp_job *job)
{
    json_t *rows = scan->page->rows;
    uint64_t key = (uint64_t)job_rank(job) << RANK_SHIFT | job->number;
    size_t count = json_array_size(rows), at = count;
    while (at > 0 && scan->key[at - 1] > key)
        at--;
    if (key <= scan->page->cursor || at > ROWS_MAX)
        return NULL;
    if (count > ROWS_MAX)
        json_array_remove(rows, --count);
    if (json_array_insert_new(rows, at, build_job_row(scan->page, job)) != 0)
        return NULL;
    memmove(scan->key + at + 1, scan->key + at, (count - at) * sizeof *scan->key);
    scan->key[at] = key;
    return json_array_get(rows, at);
}

/** Adds the key and the failure to a job's row, which may be NULL. */
static void add_details(struct job_scan *scan, json_t *row, const struct mcomp_job_info *info)
{
    scan->failed_bytes += info->job.value.bytes + JOB_OVERHEAD_BYTES;
    if (row && info->key_bytes)
        json_object_set_new(row, "job_key", values_to_json_text(info->key, info->key_bytes, scan->page->value_limit));
    if (row && info->job.state == MCOMP_JOB_FAILED) {
        json_object_set_new(row, "error",
                            values_to_json_text(info->error, strlen(info->error), scan->page->value_limit));
        json_object_set_new(row, "failed_at_ms", json_integer((json_int_t)info->failed_at_ms));
        json_object_set_new(row, "token", number_text(info->job.token));
    }
}

static void insert_job_with_details(void *arg, const struct mcomp_job_info *info)
{
    add_details(arg, insert_job(arg, &info->job), info);
}

static void append_job(void *arg, const struct mcomp_job_info *info)
{
    struct job_scan *scan = arg;
    json_t *row = build_job_row(scan->page, &info->job);
    add_details(scan, row, info);
    json_array_append_new(scan->page->rows, row);
}

static int visit_unfailed_job(void *arg, const struct mcomp_job *job)
{
    struct job_scan *scan = arg;
    if (scan->scanned_bytes > SCAN_BYTES_MAX) {
        json_object_set_new(scan->page->json, "scanned", json_integer((json_int_t)scan->scanned));
        return 1;
    }
    scan->scanned_bytes += job->value.bytes + JOB_OVERHEAD_BYTES;
    if (job->state == MCOMP_JOB_FAILED)
        return 0;
    scan->scanned++;
    if (scan->rank == RANKS || scan->rank == job_rank(job))
        (void)insert_job(scan, job);
    return 0;
}

/** Fetches one page of failed jobs in the node's order. If `has_others` is set, the other jobs follow the last page. */
static enum mcomp_status page_failed_jobs(struct job_scan *scan, struct mcomp_jobs *jobs, bool has_others)
{
    struct row_page *page = scan->page;
    enum mcomp_status code =
        mcomp_jobs_list(jobs, 1, ROWS_MAX, &page->node_cursor, append_job, scan, TIMEOUT_MS, &page->error);
    if (page->node_cursor)
        json_object_set_new(page->json, "next", json_sprintf("%c%" PRIu64, NODE_CURSOR_MARK, page->node_cursor));
    else if (has_others)
        json_object_set_new(page->json, "next", number_text((uint64_t)RANK_TAKEN << RANK_SHIFT));
    return code;
}

/** Scans the failed jobs, which the node filters, and then the others if the page is not full. */
static enum mcomp_status fill_job_page(struct job_scan *scan, struct mcomp_jobs *jobs,
                                       const struct mcomp_jobs_counts *counts)
{
    struct row_page *page = scan->page;
    const uint64_t others[] = {[RANK_TAKEN] = counts->taken,
                               [RANK_WAITING] = counts->waiting,
                               [RANK_DELAYED] = counts->delayed,
                               [RANKS] = counts->taken + counts->waiting + counts->delayed};
    bool has_failed = (scan->rank == RANKS || scan->rank == RANK_FAILED) && page->cursor >> RANK_SHIFT == RANK_FAILED &&
                      counts->failed > 0;
    enum mcomp_status code = MCOMP_OK;
    if (has_failed && (page->node_cursor || counts->failed > SORTED_FAILED_MAX))
        return page_failed_jobs(scan, jobs, others[scan->rank] > 0);
    if (has_failed)
        code = mcomp_jobs_list(jobs, 1, 0, &(uint64_t){0}, insert_job_with_details, scan, TIMEOUT_MS, &page->error);
    if (code == MCOMP_OK && others[scan->rank] > 0 && json_array_size(page->rows) <= ROWS_MAX)
        code = mcomp_jobs_scan(jobs, 0, visit_unfailed_job, scan, TIMEOUT_MS, &page->error);
    if (json_array_remove(page->rows, ROWS_MAX) == 0)
        json_object_set_new(page->json, "next", number_text(scan->key[ROWS_MAX - 1]));
    return code;
}

static enum mcomp_status scan_jobs(struct job_scan *scan, struct mcomp_jobs *jobs)
{
    struct row_page *page = scan->page;
    struct mcomp_jobs_counts counts;
    enum mcomp_status code = mcomp_jobs_count(jobs, &counts, TIMEOUT_MS, &page->error);
    if (code != MCOMP_OK)
        return code;
    json_object_set_new(page->json, "counts",
                        json_pack("{s:I, s:I, s:I, s:I}", "failed", (json_int_t)counts.failed, "taken",
                                  (json_int_t)counts.taken, "waiting", (json_int_t)counts.waiting, "delayed",
                                  (json_int_t)counts.delayed));
    if (scan->number) {
        code = job_queue_visit(jobs, scan->number, insert_job_with_details, scan, TIMEOUT_MS, &page->error);
        return code == MCOMP_NOT_FOUND ? MCOMP_OK : code;
    }
    code = fill_job_page(scan, jobs, &counts);
    uint64_t pause_ms = (scan->scanned_bytes + scan->failed_bytes) / REFRESH_BYTES_PER_MS +
                        (counts.failed + counts.taken + counts.waiting + counts.delayed) / REFRESH_JOBS_PER_MS;
    json_object_set_new(page->json, "pause_ms", json_integer((json_int_t)pause_ms));
    return code;
}

static enum mcomp_status list_jobs(struct row_page *page)
{
    const struct rows_query *query = page->query;
    struct job_scan scan = {.page = page};
    struct mcomp_jobs *jobs = NULL;
    while (scan.rank < RANKS && !(query->state && strcmp(query->state, rank_names[scan.rank]) == 0))
        scan.rank++;
    if (query->state && scan.rank == RANKS)
        return reject(page, "state: use failed, taken, waiting or delayed");
    if (query->id && (!parse_number(query->id, &scan.number) || scan.number == 0))
        return reject(page, "id: use the number of a job");
    enum mcomp_status code = mcomp_jobs_open(query->grid, query->name, &(struct mcomp_jobs_options){.must_exist = 1},
                                             &jobs, TIMEOUT_MS, &page->error);
    if (code == MCOMP_OK)
        code = scan_jobs(&scan, jobs);
    mcomp_jobs_close(jobs);
    return code;
}

/* ---- event logs: the cursor is the number of the page's newest entry ---- */

struct log_scan {
    struct row_page *page;
    uint64_t newest;
};

static int visit_log_entry(void *arg, const struct mcomp_log_entry *entry)
{
    struct log_scan *scan = arg;
    scan->page->value_bytes += entry->value.bytes;
    if (entry->number <= scan->newest)
        json_array_insert_new(scan->page->rows, 0,
                              json_pack("{s:o, s:s, s:I, s:o}", "id", number_text(entry->number), "type",
                                        value_type_name(&entry->value), "time_ms", (json_int_t)entry->time_ms, "value",
                                        values_format(&entry->value, scan->page->value_limit)));
    return entry->number >= scan->newest;
}

static enum mcomp_status scan_log(struct row_page *page, struct mcomp_log *log, uint64_t newest, uint64_t count)
{
    struct mcomp_log_state state;
    enum mcomp_status code = mcomp_log_status(log, &state, TIMEOUT_MS, &page->error);
    if (code != MCOMP_OK)
        return code;
    json_object_set_new(page->json, "first", number_text(state.first));
    json_object_set_new(page->json, "last", number_text(state.last));
    if (newest == 0 || (newest > state.last && !page->query->id))
        newest = state.last;
    if (newest < state.first || newest > state.last)
        return MCOMP_OK;
    uint64_t after = newest - state.first < count ? state.first - 1 : newest - count;
    if (after >= state.first)
        json_object_set_new(page->json, "next", number_text(after));
    return mcomp_log_read_skip_gaps(log, after, 0, visit_log_entry, &(struct log_scan){page, newest}, TIMEOUT_MS,
                                    &page->error);
}

static enum mcomp_status list_log(struct row_page *page)
{
    const struct rows_query *query = page->query;
    struct mcomp_log *log = NULL;
    uint64_t newest = page->cursor;
    if (query->id && (!parse_number(query->id, &newest) || newest == 0))
        return reject(page, "id: use the number of an entry");
    enum mcomp_status code = mcomp_log_open(query->grid, query->name, &(struct mcomp_log_options){.must_exist = 1},
                                            &log, TIMEOUT_MS, &page->error);
    if (code == MCOMP_OK)
        code = scan_log(page, log, newest, query->id ? 1 : ROWS_MAX);
    mcomp_log_close(log);
    return code;
}

/* ---- all kinds ---- */

static enum mcomp_status list_rows(struct row_page *page)
{
    const struct rows_query *query = page->query;
    const char *kind = query->kind ? query->kind : "";
    if (!query->name)
        return reject(page, "name is missing, or is not a string");
    bool is_node_cursor = query->cursor && query->cursor[0] == NODE_CURSOR_MARK && strcmp(kind, "jobs") == 0;
    if (query->cursor &&
        !parse_number(query->cursor + is_node_cursor, is_node_cursor ? &page->node_cursor : &page->cursor))
        return reject(page, "cursor: use \"next\" of the previous page");
    if (strcmp(kind, "dict") == 0)
        return list_dict(page);
    if (strcmp(kind, "jobs") == 0)
        return list_jobs(page);
    return strcmp(kind, "log") == 0 ? list_log(page) : reject(page, "kind: use dict, jobs or log");
}

struct web_response rows_build_response(void *arg)
{
    const struct rows_query *query = arg;
    struct row_page page = {.query = query,
                            .json = json_pack("{s:[], s:n}", "rows", "next"),
                            .value_limit = query->id ? SIZE_MAX : VALUES_PREVIEW_BYTES};
    page.rows = json_object_get(page.json, "rows");
    enum mcomp_status code = list_rows(&page);
    if (page.value_bytes)
        json_object_set_new(page.json, "pause_ms", json_integer((json_int_t)(page.value_bytes / REFRESH_BYTES_PER_MS)));
    if (code == MCOMP_OK)
        return response_from_json(200, page.json);
    json_decref(page.json);
    return response_from_error(code == MCOMP_INVALID_ARGUMENT ? 400 : 502, page.error.text);
}
