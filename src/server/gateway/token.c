/* SPDX-License-Identifier: Apache-2.0 */
/** A token is the unpadded base64url encoding of: the kind, the length of the name, the name, the numbers, and the
 *  CRC-32C of all that.
 *  The length and the numbers are varints. */
#include "server/gateway/token.h"

#include <string.h>

#include <openssl/evp.h>

#include "base/crc32c.h"
#include "base/le.h"
#include "base/varint.h"

#define HEADER_BYTES_MAX 3u
#define CHECKSUM_BYTES 4u
#define BINARY_BYTES_MAX \
    (HEADER_BYTES_MAX + TOKEN_NAME_BYTES_MAX + TOKEN_NUMBERS_MAX * VARINT_BYTES_MAX + CHECKSUM_BYTES)
#define ENCODED_BYTES_MAX ((BINARY_BYTES_MAX * 4 + 2) / 3)

_Static_assert(ENCODED_BYTES_MAX + 2 < TOKEN_TEXT_BYTES, "the longest token fits, with padding and a NUL");

static size_t encode_base64(char *text, const uint8_t *binary, size_t bytes)
{
    size_t length = 0;
    EVP_EncodeBlock((unsigned char *)text, binary, (int)bytes);
    for (char *at = text; *at && *at != '='; at++, length++)
        *at = *at == '+' ? '-' : *at == '/' ? '_' : *at;
    text[length] = 0;
    return length;
}

/** Returns the number of bytes, or 0 if the text is not exactly what encode_base64() would produce. Writes up to two
 *  further bytes. */
static size_t decode_base64(uint8_t *binary, ProtobufCBinaryData text)
{
    char copy[TOKEN_TEXT_BYTES];
    size_t bytes = text.len * 3 / 4, padded = (text.len + 3) / 4 * 4;
    for (size_t i = 0; i < padded; i++)
        copy[i] = i >= text.len ? 'A' : text.data[i] == '-' ? '+' : text.data[i] == '_' ? '/' : (char)text.data[i];
    if (bytes == 0 || EVP_DecodeBlock(binary, (unsigned char *)copy, (int)padded) < (int)bytes)
        return 0;
    return encode_base64(copy, binary, bytes) == text.len && memcmp(copy, text.data, text.len) == 0 ? bytes : 0;
}

ProtobufCBinaryData token_format(const struct token *token, char text[TOKEN_TEXT_BYTES])
{
    size_t name_bytes = strnlen(token->name, TOKEN_NAME_BYTES_MAX), count = TOKEN_NUMBERS_MAX;
    uint8_t binary[BINARY_BYTES_MAX] = {(uint8_t)token->kind};
    uint8_t *end = mempcpy(varint_put(binary + 1, name_bytes), token->name, name_bytes);
    while (count > 0 && token->numbers[count - 1] == 0)
        count--;
    for (size_t i = 0; i < count; i++)
        end = varint_put(end, token->numbers[i]);
    size_t bytes = (size_t)(end - binary);
    uint32_t checksum = crc32c(0, binary, bytes);
    memcpy(end, &checksum, sizeof checksum);
    return (ProtobufCBinaryData){encode_base64(text, binary, bytes + CHECKSUM_BYTES), (uint8_t *)text};
}

bool token_parse(struct token *token, enum token_kind kind, ProtobufCBinaryData text)
{
    uint8_t binary[BINARY_BYTES_MAX + 2];
    size_t bytes = text.len <= ENCODED_BYTES_MAX ? decode_base64(binary, text) : 0;
    *token = (struct token){.kind = kind};
    if (bytes <= CHECKSUM_BYTES)
        return false;
    bytes -= CHECKSUM_BYTES;
    if (le32_get(binary + bytes) != crc32c(0, binary, bytes) || binary[0] != kind)
        return false;
    struct varint_cursor in = {binary + 1, binary + bytes};
    uint64_t name_bytes;
    if (!varint_take(&in, &name_bytes) || name_bytes > TOKEN_NAME_BYTES_MAX || name_bytes > (size_t)(in.end - in.at) ||
        memchr(in.at, 0, name_bytes))
        return false;
    memcpy(token->name, in.at, name_bytes);
    in.at += name_bytes;
    for (size_t i = 0; in.at < in.end; i++)
        if (i == TOKEN_NUMBERS_MAX || !varint_take(&in, &token->numbers[i]))
            return false;
    return true;
}
