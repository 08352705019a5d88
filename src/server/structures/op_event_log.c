/* SPDX-License-Identifier: Apache-2.0 */
/** The request LogRead. Appends are steps, and are in op_steps.c. */
#include <inttypes.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "server/migration/shared.h"
#include "server/request/request.h"
#include "server/structures/dict_message.h"
#include "server/structures/event_log.h"

/** Converts the entries that were read to messages in the arena. Errors: DATA_LOSS, RESOURCE_EXHAUSTED. */
static enum mcomp_status build_entries(struct arena *arena, const struct event_log_query *query,
                                       Mcomp__V1__LogReadResult *result, struct err *err)
{
    struct event_message *messages = arena_alloc(arena, (query->entries + 1) * sizeof *messages);
    result->entries = arena_alloc(arena, (query->entries + 1) * sizeof(void *));
    if (!messages || !result->entries)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    if (event_messages_init(messages, query->bytes, query->end, query->number, query->entries, result))
        return MCOMP_OK;
    return err_set(err, MCOMP_DATA_LOSS,
                   "entry %" PRIu64 " is damaged: a program wrote over it. Drop the region, or restore a snapshot",
                   query->number + result->n_entries);
}

/* ---- LogRead ---- */

enum mcomp_status check_log_read(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__LogRead *read = request->full->log_read;
    enum mcomp_status code = dict_check_part(node, read->part, err);
    if (code == MCOMP_OK && read->wait_ms > WAIT_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms %" PRIu32 " exceeds %u: ask again in between",
                       read->wait_ms, WAIT_MS_MAX);
    return code;
}

/** Sets up a wait for the next entry, or for a new region epoch, which follows a migration. Returns false if the
 *  request's wait time has run out. */
static bool set_up_wait(const struct wire_request *request, const struct event_log_query *query, uint64_t region_epoch,
                        struct wait_condition *wait)
{
    const Mcomp__V1__LogRead *read = request->full->log_read;
    uint64_t now_ns = clock_mono_ns(), until_ns = wait->until_ns ? wait->until_ns : now_ns + read->wait_ms * NS_PER_MS;
    *wait = (struct wait_condition){
        .kind = WAIT_PAGE,
        .until_ns = until_ns,
        .page = {.offset = query->append_offset, .page_writes = query->page_writes, .region_epoch = region_epoch}};
    return now_ns < until_ns;
}

/** Writes the reply, enlarging the buffer only when needed. Most replies are short, and waiting requests should not
 *  hold large buffers. */
static enum execute_result write_reply(const struct node *node, const struct wire_request *request, struct reply *reply,
                                       Mcomp__V1__LogReadResult *result)
{
    const Mcomp__V1__Response response = wire_response_ok(request->id, MCOMP__V1__RESPONSE__RESULT_LOG_READ, result);
    size_t bytes = WIRE_HEADER_BYTES + mcomp__v1__response__get_packed_size(&response);
    if (bytes > (size_t)(reply->limit - reply->at)) {
        const char *reason = reply->grow ? reply->grow(reply, bytes) : NULL;
        if (!reply->grow)
            return EXECUTED_WORKER;
        if (reason)
            return reply_fail(node, request, reply, MCOMP_RESOURCE_EXHAUSTED, reason);
    }
    const uint8_t *begin = reply->at;
    enum execute_result executed = reply_end(reply, wire_put_message_within(reply->at, bytes, &response.base));
    stat_add(&reply->caller->traffic->count[TRAFFIC_READ_BYTES], (uint64_t)(reply->at - begin));
    return executed;
}

enum execute_result run_log_read(const struct executor *executor, const struct wire_request *request,
                                 struct reply *reply)
{
    const Mcomp__V1__LogRead *read = request->full->log_read;
    struct structure_ref structure = structure_ref_from_part(executor->node, read->part);
    struct event_log_query query = {.after = read->after,
                                    .after_ms = read->after_time_ms,
                                    .wants_after_ms = read->wait_ms == 0,
                                    .max_entries = read->most};
    Mcomp__V1__LogReadResult result = MCOMP__V1__LOG_READ_RESULT__INIT;
    struct err err;
    structure.kind = DICTIONARY_LOG;
    uint64_t region_epoch = segment_region_epoch(executor->node->segment);
    enum segment_outcome outcome = event_log_read(executor, &structure, &query, &err);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    if (query.entries == 0 && read->wait_ms && set_up_wait(request, &query, region_epoch, &reply->wait)) {
        migration_report_wait(executor->node->migration, read->part, reply->wait.until_ns, read->wait_ms, false);
        return EXECUTED_WAIT;
    }
    reply->position = query.position;
    if (build_entries(executor->arena, &query, &result, &err) != MCOMP_OK)
        return reply_fail(executor->node, request, reply, err.code, err.text);
    result.next = query.next;
    result.after_time_ms = query.entries == 0 ? query.after_ms : 0;
    return write_reply(executor->node, request, reply, &result);
}
