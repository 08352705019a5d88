/* SPDX-License-Identifier: Apache-2.0 */
#include "base/bytes.h"

#include "base/minmax.h"

#define PART_BYTES (BYTES_CHUNKED_MIN / 2)

void bytes_copy_chunked(void *to, const void *from, size_t bytes)
{
    uint8_t *at = to;
    const uint8_t *next = from;
    while (bytes > 0) {
        size_t part = MIN(bytes, PART_BYTES);
        memcpy(at, next, part);
        at += part;
        next += part;
        bytes -= part;
    }
}
