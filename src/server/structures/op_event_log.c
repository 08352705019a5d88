/* SPDX-License-Identifier: Apache-2.0 */
/** The request LogRead. Appends are steps, and are in op_steps.c. */
#include <inttypes.h>

#include "base/clock.h"
#include "server/request/request.h"
#include "server/structures/dict_message.h"
#include "server/structures/event_log.h"

/** Converts the entries that were read to messages in the arena. Errors: DATA_LOSS, RESOURCE_EXHAUSTED. */
static enum mcomp_status take_entries(struct arena *arena, const struct event_log_reading *reading, Mcomp__V1__LogReadResult *result, struct err *err)
{
    struct event_message *messages = arena_alloc(arena, (reading->entries + 1) * sizeof *messages);
    result->entries = arena_alloc(arena, (reading->entries + 1) * sizeof(void *));
    if (!messages || !result->entries)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    if (event_messages_init(messages, reading->bytes, reading->end, reading->number, reading->entries, result))
        return MCOMP_OK;
    return err_set(err, MCOMP_DATA_LOSS, "entry %" PRIu64 " is damaged: a program wrote over it. Drop the region, or restore a snapshot",
                   reading->number + result->n_entries);
}

/* ---- LogRead ---- */

enum mcomp_status check_log_read(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__LogRead *read = request->full->log_read;
    enum mcomp_status code = dict_check_part(node, read->part, err);
    if (code == MCOMP_OK && read->wait_ms > WAIT_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms %" PRIu32 " exceeds %u: ask again in between", read->wait_ms, WAIT_MS_MAX);
    return code;
}

/** Sets up a wait for the next entry. Returns false if the request's wait time has run out. */
static bool has_to_wait(const struct wire_request *request, const struct event_log_reading *reading, struct wait_for *wait)
{
    const Mcomp__V1__LogRead *read = request->full->log_read;
    uint64_t now_ns = clock_mono_ns(), until_ns = wait->until_ns ? wait->until_ns : now_ns + read->wait_ms * UINT64_C(1000000);
    *wait = (struct wait_for){.kind = WAIT_PAGE, .place = reading->place, .seen = reading->seen, .until_ns = until_ns,
                              .region_epoch = request->region_epoch};
    return now_ns < until_ns;
}

/** Writes the reply, enlarging the buffer only when needed. Most replies are short, and waiting requests should not hold large buffers. */
static enum executed put_entries(const struct node *node, const struct wire_request *request, struct reply *reply, Mcomp__V1__LogReadResult *result)
{
    const Mcomp__V1__Response response = wire_response_ok(request->id, MCOMP__V1__RESPONSE__RESULT_LOG_READ, result);
    size_t bytes = WIRE_HEADER_BYTES + mcomp__v1__response__get_packed_size(&response);
    if (bytes > (size_t)(reply->limit - reply->at)) {
        const char *why = reply->grow ? reply->grow(reply, bytes) : NULL;
        if (!reply->grow)
            return EXECUTED_WORKER;
        if (why)
            return reply_fail(node, request, reply, MCOMP_RESOURCE_EXHAUSTED, why);
    }
    const uint8_t *begin = reply->at;
    enum executed executed = reply_end(reply, wire_put_message_within(reply->at, bytes, &response.base));
    stat_add(&reply->caller->traffic->count[TRAFFIC_READ_BYTES], (uint64_t)(reply->at - begin));
    return executed;
}

enum executed run_log_read(const struct executor *with, const struct wire_request *request, struct reply *reply)
{
    const Mcomp__V1__LogRead *read = request->full->log_read;
    struct dictionary at = dict_place(with->node, read->part);
    struct event_log_reading reading = {.after = read->after, .after_ms = read->after_time_ms, .wants_after_ms = read->wait_ms == 0, .most = read->most};
    Mcomp__V1__LogReadResult result = MCOMP__V1__LOG_READ_RESULT__INIT;
    struct err err;
    at.kind = DICTIONARY_LOG;
    enum segment_outcome outcome = event_log_read(with, &at, &reading, &err);
    if (outcome != SEGMENT_DONE)
        return dict_not_done(with->node, request, reply, outcome, &err);
    if (reading.entries == 0 && read->wait_ms && has_to_wait(request, &reading, &reply->wait))
        return EXECUTED_WAIT;
    reply->position = reading.position;
    if (take_entries(with->arena, &reading, &result, &err) != MCOMP_OK)
        return reply_fail(with->node, request, reply, err.code, err.text);
    result.next = reading.next;
    result.after_time_ms = reading.entries == 0 ? reading.after_ms : 0;
    return put_entries(with->node, request, reply, &result);
}
