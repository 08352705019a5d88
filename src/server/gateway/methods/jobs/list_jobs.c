/* SPDX-License-Identifier: Apache-2.0 */
/** GetJob and ListJobs. Both send one query, and convert the jobs in its response. */
#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "client/structures/jobs.h"
#include "client/structures/jobs_scan.h"
#include "server/gateway/methods/jobs/job_change.h"
#include "server/gateway/methods/jobs/job_message.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/values.h"
#include "server/gateway/resources.h"

enum { PAGE_CURSOR, PAGE_QUEUE_ID }; /* numbers of a page token */

struct lookup_call {
    struct rpc *rpc;
    uint64_t queue_id; /* id of the queue with which the listing began; 0 for the first page */
    struct resource *queue;
    struct jobs_query query;
    struct query storage;
};

/** Returns the messages for a page's jobs, or NULL if there is no memory. */
static Mcomp__Api__V1__Job **convert_jobs(struct lookup_call *call, const struct jobs_page *page)
{
    struct api_job *jobs = rpc_alloc(call->rpc, page->count * (sizeof *jobs + sizeof(void *)));
    if (!jobs)
        return NULL;
    Mcomp__Api__V1__Job **messages = (void *)(jobs + page->count);
    for (size_t i = 0; i < page->count; i++) {
        const struct listed_job *listed = &page->jobs[i];
        Mcomp__Api__V1__Job *message = messages[i] = &jobs[i].message;
        api_job_init(&jobs[i], call->queue->name, &listed->job);
        /* the token of any other job would let the caller finish it under its worker */
        if (listed->job.state == MCOMP_JOB_FAILED)
            api_job_add_token(&jobs[i], call->query.part.id, &listed->job);
        key_to_fields(&message->dedup_key, &message->binary_dedup_key, listed->key.data, listed->key.bytes);
        message->last_error = (ProtobufCBinaryData){text_utf8_prefix(listed->error.data, listed->error.bytes),
                                                    (uint8_t *)listed->error.data};
        message->failed_time_ms = (int64_t)listed->failed_at_ms;
    }
    return messages;
}

/** `page` is NULL if there is no such queue. */
static void respond_with_page(struct lookup_call *call, const struct jobs_page *page)
{
    Mcomp__Api__V1__GetJobResponse get = MCOMP__API__V1__GET_JOB_RESPONSE__INIT;
    Mcomp__Api__V1__ListJobsResponse list = MCOMP__API__V1__LIST_JOBS_RESPONSE__INIT;
    char text[TOKEN_TEXT_BYTES];
    if (page && page->count > 0) {
        list.n_jobs = page->count;
        list.jobs = convert_jobs(call, page);
        if (!list.jobs) {
            rpc_fail_no_memory(call->rpc);
            return;
        }
        get.job = list.jobs[0];
    }
    if (page && page->next > 0) {
        struct token token = {.kind = TOKEN_JOB_PAGE,
                              .numbers = {[PAGE_CURSOR] = page->next, [PAGE_QUEUE_ID] = call->query.part.id}};
        memcpy(token.name, call->queue->name, strlen(call->queue->name));
        list.next_page_token = token_format(&token, text);
    }
    rpc_respond(call->rpc, call->query.query.kind == WIRE_OP_JOB_GET ? &get.base : &list.base);
}

static void fail_dropped(const struct lookup_call *call)
{
    rpc_fail(call->rpc, MCOMP_ABORTED,
             "the queue was dropped while its jobs were listed: start over with the first page");
}

static void send_query(void *arg, struct resource *queue);

static void on_query_done(void *arg, const struct mcomp_completion *completion)
{
    struct lookup_call *call = arg;
    struct jobs_page *page = call->query.page;
    /* another queue may refuse the cursor */
    bool has_answer = completion->status == MCOMP_OK || completion->status == MCOMP_INVALID_ARGUMENT;
    call->query.page = NULL;
    if (structure_query_is_stale(&call->queue->jobs->structure, &call->query.query, completion->status))
        resource_refresh(call->rpc, call->queue, false, send_query, call);
    else if (has_answer && call->queue_id && call->queue_id != call->query.part.id)
        fail_dropped(call);
    else if (completion->status != MCOMP_OK)
        rpc_fail_with(call->rpc, completion->error, MCOMP_NOT_DONE);
    else if (!page)
        rpc_fail_no_memory(call->rpc);
    else
        respond_with_page(call, page);
    free(page);
}

static void send_query(void *arg, struct resource *queue)
{
    struct lookup_call *call = arg;
    struct rpc *rpc = call->rpc;
    struct mcomp_error error;
    call->queue = queue;
    if (!queue && call->queue_id)
        fail_dropped(call);
    else if (!queue)
        respond_with_page(call, NULL);
    else if (structure_query_submit(rpc_queue(rpc), &queue->jobs->structure, &call->query.query, &call->storage,
                                    job_time_left_ms(rpc), on_query_done, call, &error) != MCOMP_OK)
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
}

/** Fails the call and returns NULL if there is no memory. */
static struct lookup_call *create_call(struct rpc *rpc)
{
    struct lookup_call *call = rpc_alloc(rpc, sizeof *call);
    if (call)
        call->rpc = rpc;
    else
        rpc_fail_no_memory(rpc);
    return call;
}

void handle_get_job(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__GetJobRequest *request = (const Mcomp__Api__V1__GetJobRequest *)message;
    bool has_id = request->job_case == MCOMP__API__V1__GET_JOB_REQUEST__JOB_ID;
    struct err err;
    if (request->job_case == MCOMP__API__V1__GET_JOB_REQUEST__JOB__NOT_SET) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, JOB_REQUIRED_TEXT);
        return;
    }
    /* binary_dedup_key is the same union member */
    if (!has_id && job_check_dedup_key(request->dedup_key.len, &err) != MCOMP_OK) {
        rpc_fail(rpc, err.code, "%s", err.text);
        return;
    }
    struct lookup_call *call = create_call(rpc);
    if (!call)
        return;
    if (has_id)
        jobs_query_by_number(&call->query, (uint64_t)request->id);
    else
        jobs_query_by_key(&call->query, request->dedup_key.data, request->dedup_key.len);
    resource_open(rpc, RESOURCE_QUEUE, request->queue, false, send_query, call);
}

static bool parse_page_token(struct token *token, const Mcomp__Api__V1__ListJobsRequest *request)
{
    return token_parse(token, TOKEN_JOB_PAGE, request->page_token) && request->queue.len > 0 &&
           strlen(token->name) == request->queue.len &&
           memcmp(token->name, request->queue.data, request->queue.len) == 0;
}

void handle_list_jobs(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__ListJobsRequest *request = (const Mcomp__Api__V1__ListJobsRequest *)message;
    struct token token = {0};
    if (request->page_token.len > 0 && !parse_page_token(&token, request)) {
        rpc_fail(
            rpc, MCOMP_INVALID_ARGUMENT,
            "page_token is not from a ListJobs of this queue: pass the next_page_token of the previous response, or nothing");
        return;
    }
    struct lookup_call *call = create_call(rpc);
    if (!call)
        return;
    call->queue_id = token.numbers[PAGE_QUEUE_ID];
    jobs_query_page(&call->query, token.numbers[PAGE_CURSOR], request->failed_only, JOB_PAGE_JOBS_MAX);
    resource_open(rpc, RESOURCE_QUEUE, request->queue, false, send_query, call);
}
