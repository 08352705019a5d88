/* SPDX-License-Identifier: Apache-2.0 */
/** Converts Step messages to struct step, and the results of steps to StepResult messages. */
#include <inttypes.h>
#include <string.h>

#include "base/hot_path.h"
#include "base/time_units.h"
#include "base/varint.h"
#include "net/wire/key.h"
#include "server/request/request.h"
#include "server/structures/dict_message.h"
#include "server/structures/event_log.h"
#include "server/structures/long_value/long_value.h"

/* ---- checks ---- */

enum mcomp_status dict_parse_expiry(uint64_t expire_ms, struct dict_step *step, struct err *err)
{
    step->expire_ms = expire_ms;
    if (expire_ms <= DICT_EXPIRE_MS_MAX)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "expire_ms %" PRIu64 " is more than a hundred years: use 0 for an entry that never expires",
                   expire_ms);
}

enum mcomp_status dict_parse_value(const Mcomp__V1__Value *value, uint32_t bytes_max, struct dict_value *to,
                                   struct err *err)
{
    if (!value || value->value_case == MCOMP__V1__VALUE__VALUE__NOT_SET ||
        value->value_case == MCOMP__V1__VALUE__VALUE_LIMITED_UNTIL)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the step has no value that can be stored: use data, text, integer, real or json");
    *to = dict_value_from_message(value);
    if (to->bytes > bytes_max)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "a value of %zu bytes: values have up to %u. Store it in parts, or in a region of its own",
                       value->data.len, bytes_max);
    return MCOMP_OK;
}
_Static_assert(offsetof(Mcomp__V1__Value, integer) == offsetof(Mcomp__V1__Value, real) &&
                   offsetof(Mcomp__V1__Value, data) == offsetof(Mcomp__V1__Value, text) &&
                   offsetof(Mcomp__V1__Value, data) == offsetof(Mcomp__V1__Value, json),
               "they are a union");

static enum mcomp_status parse_put(const Mcomp__V1__DictPut *put, struct dict_step *step, struct err *err)
{
    step->if_absent = put->only_case == MCOMP__V1__DICT_PUT__ONLY_IF_ABSENT && put->if_absent;
    step->if_present = put->only_case == MCOMP__V1__DICT_PUT__ONLY_IF_PRESENT && put->if_present;
    step->if_version = put->only_case == MCOMP__V1__DICT_PUT__ONLY_IF_VERSION ? put->if_version : 0;
    step->want_before = put->want_before;
    enum mcomp_status code = dict_parse_expiry(put->expire_ms, step, err);
    return code == MCOMP_OK ? dict_parse_value(put->value, DICT_LONG_BYTES_MAX, &step->value, err) : code;
}

static enum mcomp_status parse_add(const Mcomp__V1__DictAdd *add, struct dict_step *step, struct err *err)
{
    bool is_real = add->delta_case == MCOMP__V1__DICT_ADD__DELTA_REAL;
    step->value =
        (struct dict_value){is_real ? DICT_REAL : DICT_INTEGER, DICT_NUMBER_BYTES, (const uint8_t *)&add->integer};
    return dict_parse_expiry(add->expire_ms, step, err);
}
_Static_assert(offsetof(Mcomp__V1__DictAdd, integer) == offsetof(Mcomp__V1__DictAdd, real), "they are a union");

/** Validates a step on a dictionary or log and converts it. Its key and value point into the message. */
static enum mcomp_status parse_dict_step(const Mcomp__V1__Step *from, struct dict_step *step, struct err *err)
{
    const ProtobufCBinaryData *key;
    enum mcomp_status code = MCOMP_OK;
    step->kind = (enum dict_step_kind)from->step_case;
    switch (from->step_case) {
    case MCOMP__V1__STEP__STEP_LOG_APPEND:
        return dict_parse_value(from->log_append->value, EVENTS_VALUE_BYTES_MAX, &step->value, err);
    case MCOMP__V1__STEP__STEP_DICT_PUT:
        key = &from->dict_put->key;
        code = parse_put(from->dict_put, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_PUT_KEEP_EXPIRY:
        key = &from->dict_put_keep_expiry->key;
        step->kind = DICT_PUT;
        step->keep_expiry = true;
        code = parse_put(from->dict_put_keep_expiry, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_ADD_IF_PRESENT:
        key = &from->dict_add_if_present->key;
        step->kind = DICT_ADD;
        step->if_present = true;
        code = parse_add(from->dict_add_if_present, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_CLEAR:
        return MCOMP_OK;
    case MCOMP__V1__STEP__STEP_DICT_REMOVE:
        key = &from->dict_remove->key;
        step->if_version = from->dict_remove->if_version;
        step->want_before = from->dict_remove->want_before;
        break;
    case MCOMP__V1__STEP__STEP_DICT_ADD:
        key = &from->dict_add->key;
        code = parse_add(from->dict_add, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_ALLOW:
        key = &from->dict_allow->key;
        code = allow_message_parse(from->dict_allow, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_ALLOW_STRICT:
        key = &from->dict_allow_strict->key;
        code = allow_message_parse(from->dict_allow_strict, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_RENEW:
        key = &from->dict_renew->key;
        code = dict_parse_expiry(from->dict_renew->expire_ms, step, err);
        break;
    case MCOMP__V1__STEP__STEP_DICT_CHECK:
        key = &from->dict_check->key;
        step->if_version = from->dict_check->if_version;
        step->if_absent = step->if_version == 0;
        break;
    default:
        return err_set(err, MCOMP_UNIMPLEMENTED, "%s does not know this step", SERVER_NAME);
    }
    step->key = key->data;
    step->key_bytes = (uint32_t)key->len;
    return code == MCOMP_OK ? dict_check_key(key, err) : code;
}
_Static_assert((int)MCOMP__V1__STEP__STEP_DICT_PUT == (int)DICT_PUT &&
                   (int)MCOMP__V1__STEP__STEP_DICT_REMOVE == (int)DICT_REMOVE &&
                   (int)MCOMP__V1__STEP__STEP_DICT_ADD == (int)DICT_ADD &&
                   (int)MCOMP__V1__STEP__STEP_DICT_ALLOW == (int)DICT_ALLOW &&
                   (int)MCOMP__V1__STEP__STEP_DICT_RENEW == (int)DICT_RENEW &&
                   (int)MCOMP__V1__STEP__STEP_DICT_CHECK == (int)DICT_CHECK &&
                   (int)MCOMP__V1__STEP__STEP_LOG_APPEND == (int)DICT_APPEND &&
                   (int)MCOMP__V1__STEP__STEP_DICT_ALLOW_STRICT == (int)DICT_ALLOW_STRICT &&
                   (int)MCOMP__V1__STEP__STEP_DICT_CLEAR == (int)DICT_CLEAR,
               "steps have the same numbers in messages and in src/core/structures");
_Static_assert((int)MCOMP__V1__REFUSAL__REFUSAL_PRESENT == (int)DICT_PRESENT &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_ABSENT == (int)DICT_ABSENT &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_VERSION == (int)DICT_VERSION &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_FULL == (int)DICT_FULL &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_TYPE == (int)DICT_TYPE &&
                   (int)MCOMP__V1__REFUSAL__REFUSAL_RANGE == (int)DICT_RANGE,
               "so have refusals");

/* ---- results ---- */

_Static_assert(WIRE_STEP_ANSWER_BYTES <= STEP_RESULT_BYTES, "it has room");

bool step_returns_value(const Mcomp__V1__Step *step)
{
    switch (step->step_case) {
    case MCOMP__V1__STEP__STEP_DICT_PUT:
        return step->dict_put->want_before;
    case MCOMP__V1__STEP__STEP_DICT_PUT_KEEP_EXPIRY:
        return step->dict_put_keep_expiry->want_before;
    case MCOMP__V1__STEP__STEP_DICT_REMOVE:
        return step->dict_remove->want_before;
    case MCOMP__V1__STEP__STEP_DICT_RENEW:
    case MCOMP__V1__STEP__STEP_JOB_TAKE:
        return true;
    default:
        return false;
    }
}

static uint64_t step_payload_size(const Mcomp__V1__Step *step)
{
    /* one union member */
    bool is_put = step->step_case == MCOMP__V1__STEP__STEP_DICT_PUT ||
                  step->step_case == MCOMP__V1__STEP__STEP_DICT_PUT_KEEP_EXPIRY;
    const Mcomp__V1__Value *value = is_put                                             ? step->dict_put->value
                                    : step->step_case == MCOMP__V1__STEP__STEP_JOB_PUT ? step->job_put->value
                                    : step->step_case == MCOMP__V1__STEP__STEP_JOB_PUT_UNIQUE
                                        ? step->job_put_unique->value
                                    : step->step_case == MCOMP__V1__STEP__STEP_LOG_APPEND ? step->log_append->value
                                                                                          : NULL;
    uint64_t key = is_put ? step->dict_put->key.len : 0;
    if (!value)
        return sizeof(uint64_t);
    switch (value->value_case) {
    case MCOMP__V1__VALUE__VALUE_DATA:
        return key + value->data.len;
    case MCOMP__V1__VALUE__VALUE_TEXT:
        return key + value->text.len;
    case MCOMP__V1__VALUE__VALUE_JSON:
        return key + value->json.len;
    default:
        return key + sizeof(uint64_t);
    }
}

/** Returns the payload bytes of the request, which are counted as written by the client. */
uint64_t steps_payload_size(const struct wire_request *request)
{
    const Mcomp__V1__Items *items = wire_steps(request->full);
    uint64_t bytes = request->txn ? wire_txn_payload(request->txn) : 0;
    for (size_t i = 0; i < items->n_steps; i++)
        bytes += step_payload_size(items->steps[i]);
    return bytes;
}

/** Encodes the result into the step's answer, preceded by its length as a varint and padded with zeros. */
static void encode_answer(const struct step *step, const Mcomp__V1__StepResult *result)
{
    size_t bytes = mcomp__v1__step_result__get_packed_size(result);
    MC_ASSERT(varint_size(bytes) + bytes <= step->answer_bytes);
    uint8_t *at = varint_put(step->answer, bytes);
    at += mcomp__v1__step_result__pack(result, at);
    memset(at, 0, (size_t)(step->answer + step->answer_bytes - at));
}

/** Like encode_answer(), with a faster, hand-written encoder for the fields of the common results: found, version and
 * number. */
static void encode_short_answer(const struct step *step, const Mcomp__V1__StepResult *result)
{
    uint8_t *end = wire_put_step_record(step->answer, result);
    memset(end, 0, (size_t)(step->answer + step->answer_bytes - end));
}

static void encode_taken_job(const struct step *step, const struct job *job)
{
    struct job_message message;
    job_message_init(&message, job, job->due_us - step->job.after_ms * US_PER_MS);
    uint8_t *end = wire_put_take_record(step->answer, &message.job);
    memset(end, 0, (size_t)(step->answer + job_take_answer_bytes(job->value.bytes) - end));
}

static void encode_job_result(const struct step *step, const struct dict_step_result *answer, const struct job *job)
{
    if (step->job.kind == JOB_TAKE) {
        encode_taken_job(step, job);
        return;
    }
    Mcomp__V1__StepResult result = MCOMP__V1__STEP_RESULT__INIT;
    result.number = step->job.kind == JOB_PUT || step->job.kind == JOB_CLEAR ? job->number : 0;
    if (answer) {
        result.found = answer->found;
        result.next_period_ms = answer->retry_ms;
    }
    (result.next_period_ms == 0 ? encode_short_answer : encode_answer)(step, &result);
}

/** Encodes the result of a dictionary step that returns neither an entry nor an allowance. */
static void encode_plain_result(const struct step *step, const struct dict_step_result *answer,
                                const struct job *job UNUSED)
{
    wire_put_key_record(step->answer, answer->found, answer->version, (enum wire_value_type)answer->value.type,
                        answer->has_value ? answer->value.data : NULL);
}
_Static_assert(WIRE_KEY_RECORD_BYTES == STEP_RESULT_BYTES, "the record fills the answer");

static void encode_any_result(const struct step *step, const struct dict_step_result *answer,
                              const struct job *job UNUSED)
{
    Mcomp__V1__StepResult result = MCOMP__V1__STEP_RESULT__INIT;
    Mcomp__V1__DictEntry entry = MCOMP__V1__DICT_ENTRY__INIT;
    Mcomp__V1__Allowance allowance;
    Mcomp__V1__Value value;
    result.found = answer->found;
    result.version = answer->version;
    result.number = answer->number;
    if (answer->has_value) {
        entry_value_message_init(&value, &answer->value, step->time.wall_offset_us);
        entry.value = &value;
        entry.version = answer->value_version;
        entry.left_ms = answer->value_left_ms;
        result.entry = &entry;
    }
    if (!result.entry && !dict_step_is_allow(&step->dict)) {
        encode_short_answer(step, &result);
        return;
    }
    if (dict_step_is_allow(&step->dict)) {
        allowance = allowance_message(answer);
        result.allowance = &allowance;
    }
    encode_answer(step, &result);
}

HOT_PATH enum mcomp_status step_parse(const struct node *node, const Mcomp__V1__Step *message, struct step *step,
                                      struct err *err)
{
    bool is_job = (message->step_case >= MCOMP__V1__STEP__STEP_JOB_PUT &&
                   message->step_case <= MCOMP__V1__STEP__STEP_JOB_RETRY) ||
                  (message->step_case >= MCOMP__V1__STEP__STEP_JOB_PUT_UNIQUE &&
                   message->step_case <= MCOMP__V1__STEP__STEP_JOB_CLEAR);
    step->dict = (struct dict_step){0};
    step->job.kind = (enum job_step_kind)0;
    enum mcomp_status code =
        is_job ? job_step_parse(message, &step->job, err) : parse_dict_step(message, &step->dict, err);
    if (code != MCOMP_OK)
        return code;
    step->structure = structure_ref_from_part(node, message->part);
    step->structure.kind = is_job                           ? DICTIONARY_QUEUE
                           : step->dict.kind == DICT_APPEND ? DICTIONARY_LOG
                                                            : DICTIONARY_PLAIN;
    bool returns_value = step_returns_value(message);
    bool is_plain = !returns_value && step->dict.kind != DICT_APPEND && !dict_step_is_allow(&step->dict);
    step->encode = is_job ? encode_job_result : is_plain ? encode_plain_result : encode_any_result;
    step->answer_bytes = STEP_RESULT_BYTES + (returns_value ? DICT_VALUE_BYTES_MAX : 0);
    step->is_full = false;
    uint32_t value_bytes = is_job ? step->job.value.bytes : step->dict.value.bytes;
    if (value_bytes <= DICT_VALUE_BYTES_MAX || step->dict.kind == DICT_APPEND ||
        long_value_check_new(node, value_bytes, err) == MCOMP_OK)
        return MCOMP_OK;
    return step_wrap_error(step, err);
}
