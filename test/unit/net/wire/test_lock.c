/* SPDX-License-Identifier: Apache-2.0 */
/** Checks that Take and Release are decoded, and their responses encoded, as the generated protobuf code does it. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "lib/wire_compare.h"
#include "net/wire/wire.h"

#define FRAME_BYTES 512u

static const uint64_t edges[] = {0, 1, 127, 128, 16383, 16384, UINT32_MAX, (uint64_t)UINT32_MAX + 1, UINT64_MAX};
#define EDGES (sizeof edges / sizeof *edges)

static struct arena arena;
static uint8_t owner[16] = "0123456789abcde";

/** Decodes the request intact, truncated at every length, and with a byte changed. Returns the decoded request. */
static struct wire_request check_decoding(const Mcomp__V1__Request *message, uint8_t *frame)
{
    size_t header;
    uint64_t bytes;
    struct wire_request request;
    const uint8_t *end = wire_put_message_within(frame, FRAME_BYTES, &message->base);
    assert_int_equal(wire_frame_peek(frame, (size_t)(end - frame), FRAME_BYTES, &header, &bytes), WIRE_FRAME_WHOLE);
    uint8_t *body = frame + header;
    for (size_t cut = 0; cut <= bytes; cut++)
        wire_compare_request(body, cut, &arena);
    for (size_t i = 0; i < bytes; i++) {
        body[i] ^= 0x81;
        wire_compare_request(body, bytes, &arena);
        body[i] ^= 0x81;
        arena_reset(&arena);
    }
    assert_true(wire_request_decode(&request, body, bytes, &arena));
    return request;
}

static void take_requests_are_decoded(void **state)
{
    uint8_t frame[FRAME_BYTES];
    (void)state;
    for (size_t i = 0; i < EDGES; i++) {
        Mcomp__V1__Take take = MCOMP__V1__TAKE__INIT;
        Mcomp__V1__Request message = MCOMP__V1__REQUEST__INIT;
        message.id = edges[EDGES - 1 - i];
        message.op_case = MCOMP__V1__REQUEST__OP_TAKE;
        message.take = &take;
        take.address = take.value = edges[i];
        take.owner = (ProtobufCBinaryData){sizeof owner, owner};
        take.ticket = take.memory = edges[EDGES - 1 - i];
        take.shared = i % 2;
        take.detached = i % 3 == 1;
        take.wait_ms = take.lease_ms = (uint32_t)edges[i];
        take.name = i % 3 ? (char *)"worker 7" : (char *)"";
        take.lock = i % 2 ? (char *)"billing+8" : (char *)"";
        struct wire_request request = check_decoding(&message, frame);
        assert_int_equal(request.op, WIRE_OP_TAKE);
        assert_int_equal(request.address, edges[i]);
        assert_string_equal(request.full->take->name, take.name);
        assert_string_equal(request.full->take->lock, take.lock);
        /* our own decoder does not copy the bytes */
        assert_in_range(request.full->take->owner.data, frame, frame + FRAME_BYTES);
        arena_reset(&arena);
    }
}

static void release_requests_are_decoded(void **state)
{
    uint8_t frame[FRAME_BYTES];
    (void)state;
    for (size_t i = 0; i < EDGES; i++) {
        Mcomp__V1__Release release = MCOMP__V1__RELEASE__INIT;
        Mcomp__V1__Request message = MCOMP__V1__REQUEST__INIT;
        message.id = message.timeout_ms = 7;
        message.op_case = MCOMP__V1__REQUEST__OP_RELEASE;
        message.release = &release;
        release.address = release.memory = edges[i];
        release.owner = (ProtobufCBinaryData){sizeof owner, owner};
        release.ticket = release.value = edges[EDGES - 1 - i];
        struct wire_request request = check_decoding(&message, frame);
        assert_int_equal(request.op, WIRE_OP_RELEASE);
        assert_in_range(request.full->release->owner.data, frame, frame + FRAME_BYTES);
        arena_reset(&arena);
    }
}

static void results_are_canonical(void **state)
{
    uint8_t ours[FRAME_BYTES], generated[FRAME_BYTES];
    (void)state;
    for (size_t i = 0; i < EDGES * EDGES; i++) {
        uint64_t a = edges[i / EDGES], b = edges[i % EDGES];
        Mcomp__V1__TakeResult take = MCOMP__V1__TAKE_RESULT__INIT;
        Mcomp__V1__ReleaseResult release = MCOMP__V1__RELEASE_RESULT__INIT;
        Mcomp__V1__Response response = MCOMP__V1__RESPONSE__INIT;
        take.address = b;
        response.id = a;
        response.status = MCOMP__V1__STATUS__STATUS_OK;
        response.result_case = MCOMP__V1__RESPONSE__RESULT_TAKE;
        response.take = &take;
        take.taken = i % 2;
        take.value = take.holder = b;
        take.lease_ms = (uint32_t)a;
        take.memory = a;
        size_t bytes = (size_t)(wire_put_take_result(ours, a, &take) - ours);
        assert_in_range(bytes, 1, WIRE_HEADER_BYTES);
        assert_int_equal(bytes, wire_put_message_within(generated, sizeof generated, &response.base) - generated);
        assert_memory_equal(ours, generated, bytes);
        response.result_case = MCOMP__V1__RESPONSE__RESULT_RELEASE;
        response.release = &release;
        release.held = i % 2;
        bytes = (size_t)(wire_put_release_result(ours, a, release.held) - ours);
        assert_int_equal(bytes, wire_put_message_within(generated, sizeof generated, &response.base) - generated);
        assert_memory_equal(ours, generated, bytes);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(take_requests_are_decoded),
        cmocka_unit_test(release_requests_are_decoded),
        cmocka_unit_test(results_are_canonical),
    };
    arena_init(&arena);
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    arena_close(&arena);
    return failed;
}
