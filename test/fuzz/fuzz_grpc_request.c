/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the decoder of the gateway, with the request type of each method, and its tokens. Whatever is accepted must
 * mean the same to protobuf-c once it is encoded again. */
#include <string.h>

#include "base/crc32c.h"
#include "net/wire/arena.h"
#include "server/gateway/decode.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/token.h"

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

static ProtobufCBinaryData encode(const ProtobufCMessage *message, struct arena *arena)
{
    uint8_t *data = arena_alloc(arena, protobuf_c_message_get_packed_size(message) + 1);
    MC_ASSERT(data);
    return (ProtobufCBinaryData){protobuf_c_message_pack(message, data), data};
}

static void check_encoding(const ProtobufCMessage *message, ProtobufCBinaryData expected, struct arena *arena)
{
    MC_ASSERT(message);
    ProtobufCBinaryData actual = encode(message, arena);
    MC_ASSERT(actual.len == expected.len && memcmp(actual.data, expected.data, actual.len) == 0);
}

static void fuzz_request(const ProtobufCMessageDescriptor *descriptor, const uint8_t *bytes, size_t count)
{
    ProtobufCMessage *message;
    struct arena arena;
    struct err err;
    arena_init(&arena);
    enum mcomp_status status = decode_request(&message, descriptor, bytes, count, &arena.allocator, &err);
    if (status == MCOMP_OK) {
        ProtobufCBinaryData encoded = encode(message, &arena);
        check_encoding(protobuf_c_message_unpack(descriptor, &arena.allocator, encoded.len, encoded.data), encoded,
                       &arena);
        MC_ASSERT(decode_request(&message, descriptor, encoded.data, encoded.len, &arena.allocator, &err) == MCOMP_OK);
        check_encoding(message, encoded, &arena);
    } else {
        MC_ASSERT(err.code == status && err.text[0]);
    }
    arena_close(&arena);
}

static void fuzz_token_text(enum token_kind kind, const uint8_t *bytes, size_t count)
{
    struct token token, again;
    char text[TOKEN_TEXT_BYTES];
    if (!token_parse(&token, kind, (ProtobufCBinaryData){count, (uint8_t *)bytes}))
        return;
    MC_ASSERT(token_parse(&again, kind, token_format(&token, text)));
    MC_ASSERT(strcmp(token.name, again.name) == 0 && memcmp(token.numbers, again.numbers, sizeof token.numbers) == 0);
}

/** Takes the input as the contents of a token, and adds the checksum, which a fuzzer would never find. */
static void fuzz_forged_token(const uint8_t *bytes, size_t count)
{
    static const char alphabet[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    uint8_t binary[TOKEN_TEXT_BYTES + 8] = {0}, text[2 * sizeof binary];
    uint32_t checksum = crc32c(0, bytes, count);
    size_t length = 0;
    if (count > TOKEN_TEXT_BYTES)
        return;
    memcpy(mempcpy(binary, bytes, count), &checksum, sizeof checksum);
    for (size_t bit = 0; bit < 8 * (count + sizeof checksum); bit += 6)
        text[length++] = (uint8_t)alphabet[(binary[bit / 8] << 8 | binary[bit / 8 + 1]) >> (10 - bit % 8) & 63];
    fuzz_token_text((enum token_kind)bytes[0], text, length);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    size_t method_count;
    const struct method *methods = method_list(&method_count);
    if (count == 0)
        return 0;
    for (size_t i = 0; i < method_count; i++)
        fuzz_request(methods[i].request, bytes, count);
    fuzz_token_text(TOKEN_JOB, bytes, count);
    fuzz_forged_token(bytes, count);
    return 0;
}
