/* SPDX-License-Identifier: Apache-2.0 */
/** The methods AppendLog and ReadLog.
 *
 *  ReadLog first reads without waiting. Once that has found no entries, an empty response is true, so the call may give
 *  it whenever its wait ends, is interrupted, or loses the log's node. The caller's next call then reports a node that
 *  is still down.
 *
 *  A reader never creates a log: a mistyped name would take a directory entry, and readers would bring back a log
 *  that was dropped. It looks the name up again at intervals instead.
 *
 *  A read token has the number and the time of the reader's last entry. The node compares that time, and so notices if
 *  the number has been used again. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "client/queue.h"
#include "client/structures/log.h"
#include "client/structures/structure_query.h"
#include "client/structures/wait.h"
#include "server/gateway/methods/change_call.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/values.h"
#include "server/gateway/token.h"

/* An abandoned request stays at its node this long, and counts against the limits of the user's connection. */
#define REQUEST_WAIT_MS 1000u
#define LOOKUP_PAUSE_MS_MIN 20u
#define LOOKUP_PAUSE_MS_MAX 640u

/* ---- AppendLog ---- */

static void respond_to_append(const struct change_call *call)
{
    struct change_response storage;
    rpc_respond(call->rpc, &change_append_log_response(&call->change, &storage)->base);
}

void handle_append_log(struct rpc *rpc, const ProtobufCMessage *message)
{
    struct change_call *call = change_call_create(rpc, respond_to_append);
    struct err err;
    if (call)
        change_call_run(call, change_from_append_log(&call->change, rpc_grid(rpc), (const void *)message, &err), &err);
}

/* ---- ReadLog ---- */

enum { POSITION_NUMBER, POSITION_TIME_MS }; /* numbers of a read token */

struct read_call {
    struct rpc *rpc;
    const Mcomp__Api__V1__ReadLogRequest *request;
    struct resource *resource;
    struct log_position after;
    uint64_t until_ns; /* end of the wait, as in wait.h */
    bool is_waiting;   /* the first read has found no entries */
    bool needs_next;   /* it is a gap if the first entry does not follow `after` */
    ev_timer lookup;   /* runs between two lookups of a log that does not exist */
    uint32_t lookup_pause_ms;
    struct log_query read;
    struct query storage;
};

struct entry_message {
    Mcomp__Api__V1__LogEntry entry;
    Mcomp__Api__V1__Value value;
};

/** Sets call->after from the request. Returns false if it has failed the call. */
static bool parse_position(struct read_call *call)
{
    const Mcomp__Api__V1__ReadLogRequest *request = call->request;
    ProtobufCBinaryData name = request->log;
    struct token token;
    call->after.number = (uint64_t)request->after;
    call->needs_next = request->after != 0 || request->read_token.len > 0;
    if (request->read_token.len == 0)
        return true;
    if (request->after != 0) {
        rpc_fail(call->rpc, MCOMP_INVALID_ARGUMENT,
                 "after and read_token are both set: set only read_token once you have one");
        return false;
    }
    if (!token_parse(&token, TOKEN_LOG, request->read_token) || name.len == 0 ||
        !resource_names_are_equal(RESOURCE_LOG, (ProtobufCBinaryData){strlen(token.name), (uint8_t *)token.name},
                                  name)) {
        rpc_fail(call->rpc, MCOMP_INVALID_ARGUMENT,
                 "read_token is not from a ReadLog of this log: pass it unchanged, or leave it empty to start over");
        return false;
    }
    call->after = (struct log_position){token.numbers[POSITION_NUMBER], token.numbers[POSITION_TIME_MS]};
    return true;
}

/** Sends the response, with a token for continuing after `last`. */
static void respond(const struct read_call *call, Mcomp__Api__V1__ReadLogResponse response, struct log_position last)
{
    struct token token = {.kind = TOKEN_LOG,
                          .numbers = {[POSITION_NUMBER] = last.number, [POSITION_TIME_MS] = last.time_ms}};
    char text[TOKEN_TEXT_BYTES];
    /* It has been looked up, so it is short enough. */
    memcpy(token.name, call->request->log.data, call->request->log.len);
    response.read_token = token_format(&token, text);
    rpc_respond(call->rpc, &response.base);
}

static void respond_empty(const struct read_call *call)
{
    respond(call, (Mcomp__Api__V1__ReadLogResponse)MCOMP__API__V1__READ_LOG_RESPONSE__INIT, call->after);
}

static void respond_with_page(const struct read_call *call, const struct log_page *page)
{
    struct rpc *rpc = call->rpc;
    const struct mcomp_log_entry *last = &page->entries[page->count - 1];
    Mcomp__Api__V1__ReadLogResponse response = MCOMP__API__V1__READ_LOG_RESPONSE__INIT;
    struct entry_message *messages = rpc_alloc_buffer(rpc, page->count * sizeof *messages);
    response.entries = rpc_alloc_buffer(rpc, page->count * sizeof(void *));
    if (!messages || !response.entries) {
        rpc_fail_no_memory(rpc);
        return;
    }
    for (size_t i = 0; i < page->count; i++) {
        Mcomp__Api__V1__LogEntry *entry = &messages[i].entry;
        *entry = (Mcomp__Api__V1__LogEntry)MCOMP__API__V1__LOG_ENTRY__INIT;
        entry->number = (int64_t)page->entries[i].number;
        entry->time_ms = (int64_t)page->entries[i].time_ms;
        entry->value = value_to_message(&messages[i].value, &page->entries[i].value);
        response.entries[response.n_entries++] = entry;
    }
    respond(call, response, (struct log_position){last->number, last->time_ms});
}

/** Returns how much longer the call may wait. */
static uint32_t wait_left_ms(const struct read_call *call)
{
    return rpc_is_interrupted(call->rpc) ? 0 : long_wait_remaining_ms(call->until_ns);
}

static void request_entries(void *arg, struct resource *resource);

static void handle_error(struct read_call *call, const struct mcomp_completion *completion)
{
    bool is_stale = structure_query_is_stale(log_structure(call->resource->log), &call->read.query, completion->status);
    if (is_stale)
        resource_refresh(call->rpc, call->resource, false, request_entries, call);
    else if (call->is_waiting && (completion->status == MCOMP_CANCELLED || long_wait_is_outage(completion->status)))
        respond_empty(call);
    else
        rpc_fail_with(call->rpc, completion->error, MCOMP_NOT_DONE);
}

static void on_page(void *arg, const struct mcomp_completion *completion)
{
    struct read_call *call = arg;
    struct log_page *page = call->read.page;
    if (completion->status != MCOMP_OK) {
        handle_error(call, completion);
    } else if (!page) {
        rpc_fail_no_memory(call->rpc);
    } else if (page->count > 0 && page->entries[0].number != call->after.number + 1 && call->needs_next &&
               !call->request->skip_gaps) {
        struct mcomp_error error;
        (void)log_report_gap(&error, call->after.number + 1, page->entries[0].number, "skip_gaps");
        rpc_fail(call->rpc, error.status, "%s", error.text);
    } else if (page->count > 0) {
        respond_with_page(call, page);
    } else {
        if (!call->is_waiting && call->after.time_ms == 0)
            /* With it, the node notices if the log is replaced from now on. */
            call->after.time_ms = page->after_time_ms;
        call->is_waiting = call->needs_next = true;
        request_entries(call, call->resource);
    }
    free(page);
}

static void on_lookup_timer(struct ev_loop *loop UNUSED, ev_timer *timer, int events UNUSED)
{
    struct read_call *call = timer->data;
    if (wait_left_ms(call) > 0)
        resource_open(call->rpc, RESOURCE_LOG, call->request->log, false, request_entries, call);
    else
        respond_empty(call);
}

static void handle_missing_log(struct read_call *call)
{
    uint64_t pause_ms = earlier(call->lookup_pause_ms, wait_left_ms(call));
    call->needs_next = true;
    if (call->after.number > 0) {
        rpc_fail(call->rpc, MCOMP_OUT_OF_RANGE,
                 "the log does not exist, so it has no entry %" PRIu64
                 ": if it was dropped, read it again from the start",
                 call->after.number);
    } else if (pause_ms == 0) {
        respond_empty(call);
    } else {
        call->lookup_pause_ms = (uint32_t)earlier(UINT64_C(2) * call->lookup_pause_ms, LOOKUP_PAUSE_MS_MAX);
        ev_timer_set(&call->lookup, (double)pause_ms / 1000, 0);
        ev_timer_start(rpc_loop(call->rpc), &call->lookup);
    }
}

static void request_entries(void *arg, struct resource *resource)
{
    struct read_call *call = arg;
    struct rpc *rpc = call->rpc;
    struct mcomp_error error;
    call->resource = resource;
    if (!resource) {
        handle_missing_log(call);
        return;
    }
    uint32_t timeout_ms = call->is_waiting ? wait_left_ms(call) : rpc_time_left_ms(rpc);
    if (timeout_ms == 0) {
        respond_empty(call);
        return;
    }
    log_query_init(&call->read, call->after, (uint32_t)call->request->max_entries,
                   call->is_waiting ? (uint32_t)earlier(timeout_ms, REQUEST_WAIT_MS) : 0);
    if (structure_query_submit(rpc_queue(rpc), log_structure(resource->log), &call->read.query, &call->storage,
                               timeout_ms, on_page, call, &error) != MCOMP_OK)
        rpc_fail_with(rpc, &error, MCOMP_NOT_DONE);
}

static void interrupt_wait(void *arg)
{
    struct read_call *call = arg;
    if (ev_is_active(&call->lookup)) {
        ev_timer_stop(rpc_loop(call->rpc), &call->lookup);
        respond_empty(call);
    } else if (call->is_waiting) {
        queue_interrupt_call(rpc_queue(call->rpc), call);
    }
}

void handle_read_log(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__ReadLogRequest *request = (const void *)message;
    if (!rpc_admit_long_poll(rpc, request->wait_ms))
        return;
    struct read_call *call = rpc_alloc(rpc, sizeof *call);
    if (!call) {
        rpc_fail_no_memory(rpc);
        return;
    }
    call->rpc = rpc;
    call->request = request;
    if (!parse_position(call))
        return;
    call->until_ns = long_wait_deadline_ns(rpc_start_long_poll(rpc, (uint32_t)request->wait_ms));
    call->lookup_pause_ms = LOOKUP_PAUSE_MS_MIN;
    ev_init(&call->lookup, on_lookup_timer);
    call->lookup.data = call;
    rpc_on_interrupt(rpc, interrupt_wait, call);
    resource_open(rpc, RESOURCE_LOG, request->log, false, request_entries, call);
}
