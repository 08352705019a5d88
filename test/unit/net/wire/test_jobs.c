/* SPDX-License-Identifier: Apache-2.0 */
/** Compares the codecs for steps on job queues with the generated protobuf code. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/varint.h"
#include "lib/wire_compare.h"
#include "net/wire/jobs.h"

#define FRAME_BYTES 32768u
#define COUNT(array) (sizeof(array) / sizeof *(array))

static const uint64_t numbers[] = {0, 1, 127, 128, UINT64_C(1700000000000000), UINT64_MAX};
static const struct wire_part part = {.address = 1u << 20, .length = 1u << 21, .id = 9};
static uint8_t data[20000];
static bool has_fast_path; /* wire_decode_job_request() accepted the last request */

/** Checks that the server's decoders agree on a request, and on all that differ from it in one bit or are cut off. */
static void compare_decoders(uint8_t *body, size_t bytes)
{
    struct arena arena;
    arena_init(&arena);
    wire_compare_request(body, bytes, &arena);
    for (size_t bit = 0; bytes < 100 && bit < 8 * bytes; bit++) {
        body[bit / 8] ^= (uint8_t)(1u << bit % 8);
        wire_compare_request(body, bytes, &arena);
        body[bit / 8] ^= (uint8_t)(1u << bit % 8);
        wire_compare_request(body, bit / 8, &arena);
        arena_reset(&arena);
    }
    arena_close(&arena);
}

/** The libraries of other languages set tolerates_drop in each take that may wait. */
static void check_tolerant_take(Mcomp__V1__Request *request)
{
    uint8_t body[256] = {0};
    request->execute_steps->items->steps[0]->job_take->tolerates_drop = true;
    size_t bytes = mcomp__v1__request__pack(request, body);
    compare_decoders(body, bytes);
    assert_true(wire_decode_job_request(body, body + bytes, &(struct wire_job_request){0}));
}

/** Encodes a request, and checks that the server's decoder and the generated one agree. Returns the step, which is
 *  valid until the next call. */
static const Mcomp__V1__Step *encode(struct wire_job_step step, uint32_t wait_ms)
{
    static const struct lane_id lane = {.session = 300, .lane = 2, .generation = 5, .sequence = 1u << 20};
    static uint8_t message[FRAME_BYTES], frame[FRAME_BYTES];
    static Mcomp__V1__Request *request;
    size_t header;
    uint64_t body;
    size_t bytes = (size_t)(wire_job_step_put(message, &part, &step) - message);
    assert_true(bytes <= wire_job_step_max_bytes(&step));
    const uint8_t *end = wire_put_step(frame, 7, 1000, &lane, message, bytes, wait_ms);
    assert_int_equal(wire_frame_peek(frame, (size_t)(end - frame), FRAME_BYTES, &header, &body), WIRE_FRAME_WHOLE);
    compare_decoders(frame + header, body);
    has_fast_path = wire_decode_job_request(frame + header, end, &(struct wire_job_request){0});
    mcomp__v1__request__free_unpacked(request, NULL);
    request = mcomp__v1__request__unpack(NULL, body, frame + header);
    assert_non_null(request);
    const Mcomp__V1__Step *decoded = request->execute_steps->items->steps[0];
    assert_int_equal(mcomp__v1__step__get_packed_size(decoded), bytes); /* the encoding is canonical */
    assert_int_equal(decoded->step_case, step.kind);
    assert_true(decoded->part->address == part.address && decoded->part->length == part.length &&
                decoded->part->id == part.id);
    if (step.kind == WIRE_JOB_TAKE)
        check_tolerant_take(request);
    return decoded;
}

static void assert_data(ProtobufCBinaryData found, size_t bytes)
{
    wire_same_bytes(found.data, found.len, data, bytes);
}

static void puts_match(void **state)
{
    (void)state;
    for (size_t bytes = 0; bytes < sizeof data; bytes += bytes < 200 || (bytes > 16300 && bytes < 16400) ? 1 : 61) {
        uint64_t number = numbers[bytes % COUNT(numbers)];
        const struct wire_value value = {.type = WIRE_VALUE_JSON, .data = data, .bytes = bytes};
        const Mcomp__V1__JobPut *put =
            encode((struct wire_job_step){.kind = WIRE_JOB_PUT, .value = value, .delay_ms = number}, 0)->job_put;
        assert_true(put->delay_ms == number && put->value->value_case == MCOMP__V1__VALUE__VALUE_JSON);
        assert_data(put->value->json, bytes);
        assert_true(has_fast_path || bytes > 4000 || number == UINT64_MAX);
        const struct wire_job_step keyed = {.kind = WIRE_JOB_PUT_UNIQUE,
                                            .value = value,
                                            .text = data,
                                            .text_bytes = 1 + bytes % 256,
                                            .delay_ms = 3,
                                            .period_ms = number};
        const Mcomp__V1__JobPutUnique *unique = encode(keyed, 0)->job_put_unique;
        assert_true(unique->delay_ms == 3 && unique->period_ms == number);
        assert_data(unique->value->json, bytes);
        assert_data(unique->key, keyed.text_bytes);
    }
}

static void other_steps_match(void **state)
{
    (void)state;
    for (size_t i = 0; i < COUNT(numbers); i++) {
        uint64_t number = numbers[i], token = numbers[(i + 2) % COUNT(numbers)];
        uint32_t ms = (uint32_t)number;
        assert_int_equal(
            encode((struct wire_job_step){.kind = WIRE_JOB_TAKE, .lease_ms = ms}, (uint32_t)token)->job_take->lease_ms,
            ms);
        assert_true(has_fast_path);
        const Mcomp__V1__JobKeep *keep =
            encode((struct wire_job_step){.kind = WIRE_JOB_KEEP, .number = number, .token = token, .lease_ms = ms}, 0)
                ->job_keep;
        assert_true(keep->number == number && keep->token == token && keep->lease_ms == ms);
        const Mcomp__V1__JobDone *done =
            encode((struct wire_job_step){.kind = WIRE_JOB_DONE, .number = number, .token = token}, 0)->job_done;
        assert_true(done->number == number && done->token == token);
        assert_int_equal(has_fast_path, number != UINT64_MAX && token != UINT64_MAX);
        const struct wire_job_step failure = {.kind = WIRE_JOB_RETRY,
                                              .number = number,
                                              .token = token,
                                              .delay_ms = i,
                                              .refund_attempt = i % 2,
                                              .text = data,
                                              .text_bytes = 200 * i};
        const Mcomp__V1__JobRetry *retry = encode(failure, 0)->job_retry;
        assert_true(retry->number == number && retry->token == token && retry->delay_ms == i &&
                    retry->unused == failure.refund_attempt);
        assert_data(retry->error, failure.text_bytes);
        const Mcomp__V1__JobCancel *cancel =
            encode((struct wire_job_step){.kind = WIRE_JOB_CANCEL, .number = number}, 0)->job_cancel;
        assert_true(cancel->job_case == MCOMP__V1__JOB_CANCEL__JOB_NUMBER && cancel->number == number);
        cancel = encode((struct wire_job_step){.kind = WIRE_JOB_CANCEL, .text = data, .text_bytes = 1 + 50 * i}, 0)
                     ->job_cancel;
        assert_int_equal(cancel->job_case, MCOMP__V1__JOB_CANCEL__JOB_KEY);
        assert_data(cancel->key, 1 + 50 * i);
    }
}

/** Checks that the server encodes a taken job as the generated code does, and returns what the client decodes. */
static struct wire_value take(Mcomp__V1__Value *value, uint64_t number)
{
    static uint8_t record[FRAME_BYTES], expected[FRAME_BYTES];
    Mcomp__V1__Job job = MCOMP__V1__JOB__INIT, *jobs = &job;
    Mcomp__V1__StepResult result = MCOMP__V1__STEP_RESULT__INIT;
    struct wire_job_result decoded;
    job.number = number;
    job.token = ~number;
    job.attempts = (uint32_t)number;
    job.due_ms = number % 86400000;
    job.phase = MCOMP__V1__JOB_PHASE__JOB_PHASE_TAKEN;
    job.value = value;
    result.n_jobs = 1;
    result.jobs = &jobs;
    uint8_t *message = varint_put(expected, mcomp__v1__step_result__get_packed_size(&result));
    size_t bytes = mcomp__v1__step_result__pack(&result, message);
    wire_same_bytes(record, (size_t)(wire_put_take_record(record, &job) - record), expected,
                    (size_t)(message - expected) + bytes);
    assert_false(wire_decode_job_result(message, bytes - 1, &decoded));
    assert_true(wire_decode_job_result(message, bytes, &decoded) && decoded.job_count == 1 && decoded.job.has_value);
    assert_true(decoded.job.number == number && decoded.job.token == job.token &&
                decoded.job.attempts == job.attempts && decoded.job.due_ms == job.due_ms);
    assert_int_equal(decoded.job.phase, job.phase);
    assert_int_equal(decoded.job.value.type, value->value_case);
    return decoded.job.value;
}

static void taken_jobs_match(void **state)
{
    Mcomp__V1__Value value = MCOMP__V1__VALUE__INIT;
    (void)state;
    for (size_t i = 0; i < COUNT(numbers); i++) {
        value.value_case = MCOMP__V1__VALUE__VALUE_TEXT;
        for (size_t bytes = 0; bytes < sizeof data; bytes += bytes < 200 || (bytes > 16200 && bytes < 16400) ? 1 : 61) {
            value.text = (ProtobufCBinaryData){bytes, data};
            const struct wire_value found = take(&value, numbers[i]);
            wire_same_bytes(found.data, found.bytes, data, bytes);
        }
        value.value_case = MCOMP__V1__VALUE__VALUE_INTEGER;
        value.integer = (int64_t)numbers[i];
        assert_int_equal(take(&value, 1).integer, value.integer);
        value.value_case = MCOMP__V1__VALUE__VALUE_REAL;
        value.real = (double)i;
        assert_int_equal((size_t)take(&value, 1).real, i);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(puts_match), cmocka_unit_test(other_steps_match),
                                       cmocka_unit_test(taken_jobs_match)};
    for (size_t i = 0; i < sizeof data; i++)
        data[i] = (uint8_t)(i * 7 + i / 256);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
