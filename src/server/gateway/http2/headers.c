/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/http2/headers.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "base/minmax.h"
#include "base/text.h"

#define TIMEOUT_DIGITS_MAX 9u /* The specification allows 8, but some releases of gRPC send "100000000n". */

bool grpc_parse_timeout(const uint8_t *value, size_t bytes, uint32_t *timeout_ms)
{
    uint64_t count = 0;
    if (bytes < 2 || bytes > TIMEOUT_DIGITS_MAX + 1)
        return false;
    for (size_t i = 0; i < bytes - 1; i++) {
        if (value[i] < '0' || value[i] > '9')
            return false;
        count = count * 10 + (uint64_t)(value[i] - '0');
    }
    switch (value[bytes - 1]) {
    case 'H':
        count *= 3600000;
        break;
    case 'M':
        count *= 60000;
        break;
    case 'S':
        count *= 1000;
        break;
    case 'm':
        break;
    case 'u':
        count = (count + 999) / 1000;
        break;
    case 'n':
        count = (count + 999999) / 1000000;
        break;
    default:
        return false;
    }
    *timeout_ms = (uint32_t)MIN(count, GRPC_TIMEOUT_MS_MAX);
    return true;
}

bool grpc_is_content_type(const uint8_t *value, size_t bytes)
{
    static const char longest[] = "application/grpc+proto";
    const uint8_t *parameters = memchr(value, ';', bytes);
    size_t length = parameters ? (size_t)(parameters - value) : bytes;
    return (length == strlen("application/grpc") || length == strlen(longest)) &&
           strncasecmp((const char *)value, longest, length) == 0;
}

size_t grpc_encode_status_text(char out[GRPC_STATUS_TEXT_BYTES], const char *text)
{
    uint32_t code;
    size_t used = 0, length = strlen(text);
    for (size_t at = 0, bytes; at < length; at += bytes ? bytes : 1) {
        bytes = text_decode(text + at, length - at, &code);
        bool is_outer_space = text[at] == ' ' && (at == 0 || at == length - 1); /* HTTP/2 forbids these */
        bool is_plain = bytes == 1 && text[at] >= ' ' && text[at] <= '~' && text[at] != '%' && !is_outer_space;
        if (used + (bytes ? 3 * bytes : 1) >= GRPC_STATUS_TEXT_BYTES) {
            while (used > 0 && out[used - 1] == ' ')
                used--;
            break;
        }
        if (bytes == 0)
            out[used++] = '?';
        else if (is_plain)
            out[used++] = text[at];
        else
            for (size_t i = 0; i < bytes; i++)
                used += (size_t)snprintf(out + used, 4, "%%%02X", (unsigned)(uint8_t)text[at + i]);
    }
    out[used] = 0;
    return used;
}
