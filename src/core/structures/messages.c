/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/messages.h"

#include <inttypes.h>
#include <string.h>

#include "base/time_units.h"

void value_message_init(Mcomp__V1__Value *to, const struct dict_value *value)
{
    const ProtobufCBinaryData data = {value->bytes, (uint8_t *)value->data};
    mcomp__v1__value__init(to);
    to->value_case = (Mcomp__V1__Value__ValueCase)value->type;
    switch (value->type) {
    case DICT_DATA:
        to->data = data;
        break;
    case DICT_TEXT:
        to->text = data;
        break;
    case DICT_JSON:
        to->json = data;
        break;
    case DICT_INTEGER:
        memcpy(&to->integer, value->data, sizeof to->integer);
        break;
    case DICT_REAL:
        memcpy(&to->real, value->data, sizeof to->real);
        break;
    case DICT_LIMIT:
        memcpy(&to->limited_until, value->data, sizeof to->limited_until);
        break;
    }
}
_Static_assert((int)MCOMP__V1__VALUE__VALUE_DATA == (int)DICT_DATA &&
                   (int)MCOMP__V1__VALUE__VALUE_TEXT == (int)DICT_TEXT &&
                   (int)MCOMP__V1__VALUE__VALUE_INTEGER == (int)DICT_INTEGER &&
                   (int)MCOMP__V1__VALUE__VALUE_REAL == (int)DICT_REAL &&
                   (int)MCOMP__V1__VALUE__VALUE_JSON == (int)DICT_JSON &&
                   (int)MCOMP__V1__VALUE__VALUE_LIMITED_UNTIL == (int)DICT_LIMIT,
               "types have the same numbers in messages and in memory");

void entry_value_message_init(Mcomp__V1__Value *to, const struct dict_value *value, int64_t wall_offset_us)
{
    value_message_init(to, value);
    if (value->type == DICT_LIMIT)
        to->limited_until += (uint64_t)wall_offset_us;
}

void entry_message_init(struct entry_message *message, const struct dict_entry *entry, uint64_t now_us,
                        int64_t wall_offset_us)
{
    message->entry = (Mcomp__V1__DictEntry)MCOMP__V1__DICT_ENTRY__INIT;
    entry_value_message_init(&message->value, &entry->value, wall_offset_us);
    message->entry.value = &message->value;
    message->entry.version = entry->version;
    message->entry.left_ms = dict_entry_left_ms(entry, now_us);
}

enum mcomp_status allow_message_parse(const Mcomp__V1__DictAllow *allow, struct dict_step *step, struct err *err)
{
    if (!allow)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the request has no allow: it names the key and its limit");
    step->count = allow->count;
    step->limit = allow->limit;
    step->period_ms = allow->period_ms;
    if (allow->count == 0 || allow->count > allow->limit)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "count %" PRIu32 " and limit %" PRIu32
                       ": at least 1, and at most the limit, can be allowed at once",
                       allow->count, allow->limit);
    if (allow->period_ms == 0 || allow->period_ms > DICT_EXPIRE_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "period_ms %" PRIu64 ": use 1 to %" PRIu64, allow->period_ms,
                       DICT_EXPIRE_MS_MAX);
    return MCOMP_OK;
}

Mcomp__V1__Allowance allowance_message(const struct dict_step_result *result)
{
    Mcomp__V1__Allowance allowance = MCOMP__V1__ALLOWANCE__INIT;
    allowance.allowed = result->allowed;
    allowance.left = result->remaining;
    allowance.retry_after_ms = result->retry_ms;
    return allowance;
}

void job_message_init(struct job_message *message, const struct job *job, uint64_t now_us)
{
    message->job = (Mcomp__V1__Job)MCOMP__V1__JOB__INIT;
    value_message_init(&message->value, &job->value);
    message->job.number = job->number;
    message->job.token = job->token;
    message->job.attempts = job->attempts;
    message->job.value = &message->value;
    message->job.phase = (Mcomp__V1__JobPhase)job->phase;
    if (job->phase != JOB_FAILED && job->due_us > now_us)
        message->job.due_ms = (job->due_us - now_us + US_PER_MS - 1) / US_PER_MS;
}

void job_message_add_details(struct job_message *message, const struct job *job, const struct job_details *details,
                             int64_t wall_offset_us)
{
    static const char lease_expired[] = "the lease expired: the worker died, hung or lost its connection";
    message->job.key = (ProtobufCBinaryData){details->key_bytes, (uint8_t *)details->key};
    if (job->phase != JOB_FAILED || job->due_us == 0)
        return;
    message->job.failed_at_ms = (job->due_us + (uint64_t)wall_offset_us) / US_PER_MS;
    message->job.error = job->flags & JOB_LEASE_EXPIRED
                             ? (ProtobufCBinaryData){sizeof lease_expired - 1, (uint8_t *)lease_expired}
                             : (ProtobufCBinaryData){details->error_bytes, (uint8_t *)details->error};
}

bool event_messages_init(struct event_message *messages, const uint8_t *at, const uint8_t *end, uint64_t first,
                         uint32_t count, Mcomp__V1__LogReadResult *result)
{
    for (struct event_message *message = messages; result->n_entries < count; message++) {
        struct event event;
        at = events_parse_entry(at, end, &event);
        if (!at)
            return false;
        message->entry = (Mcomp__V1__LogEntry)MCOMP__V1__LOG_ENTRY__INIT;
        value_message_init(&message->value, &event.value);
        message->entry.number = first + result->n_entries;
        message->entry.time_ms = event.time_ms;
        message->entry.value = &message->value;
        result->entries[result->n_entries++] = &message->entry;
    }
    return true;
}

void part_message_init(struct part_message *message, const struct dict *dict, const struct structure_usage *usage,
                       Mcomp__V1__OpenPartResult *result)
{
    *message =
        (struct part_message){MCOMP__V1__DICT_STATE__INIT, MCOMP__V1__DICT_OPTIONS__INIT, MCOMP__V1__JOB_STATE__INIT,
                              MCOMP__V1__JOB_OPTIONS__INIT, MCOMP__V1__LOG_STATE__INIT};
    result->id = dict->id;
    if (dict->is_log) {
        result->log = &message->log;
        message->log.first = usage->first;
        message->log.next = usage->next;
        message->log.first_ms = usage->first_ms;
        message->log.used_bytes = usage->used_bytes;
        message->log.room_bytes = usage->room_bytes;
    } else if (dict->attempts) {
        result->jobs = &message->jobs;
        message->job_options.attempts = dict->attempts;
        message->jobs.options = &message->job_options;
        message->jobs.waiting = usage->jobs.waiting;
        message->jobs.delayed = usage->jobs.delayed;
        message->jobs.taken = usage->jobs.taken;
        message->jobs.failed = usage->jobs.failed;
    } else {
        result->dict = &message->dict;
        message->dict_options.cache = dict->cache;
        message->dict_options.parts = dict->parts;
        message->dict_options.hash_first = dict->range.first;
        message->dict_options.hash_last = dict->range.last;
        message->dict.options = &message->dict_options;
        message->dict.entries = usage->entries;
        message->dict.used_bytes = usage->used_bytes;
        message->dict.room_bytes = usage->room_bytes;
        message->dict.dropped = usage->dropped;
    }
}
