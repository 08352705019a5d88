/* SPDX-License-Identifier: Apache-2.0 */
/** memcpy variants that avoid slow string instructions.
 *
 *  From 4,096 bytes up, the C library's memcpy uses `rep movsb`. On AMD CPUs that is 14 times slower if the
 *  destination's page offset is 1 to 31 bytes above the source's. This case is common: large malloc buffers start 16
 *  bytes into a page, and received data follows a short header. */
#ifndef BASE_BYTES_H
#define BASE_BYTES_H

#include <stddef.h>
#include <stdint.h>
#include <string.h>

#define BYTES_CHUNKED_MIN 4096u

/** Like memcpy, but copies in chunks that are too small for `rep movsb`. */
void bytes_copy_chunked(void *to, const void *from, size_t bytes);

/** Like memcpy, but fast for any relative alignment of the buffers. */
static inline void bytes_copy(void *to, const void *from, size_t bytes)
{
    if (__builtin_expect(bytes >= BYTES_CHUNKED_MIN, 0) && ((uintptr_t)to - (uintptr_t)from - 1) % 4096u < 31u)
        bytes_copy_chunked(to, from, bytes);
    else
        memcpy(to, from, bytes);
}

/** memcpy for fewer than 128 bytes. Given that bound, compilers emit `rep movsq`, whose startup costs more than the
 *  copy itself. */
static inline __attribute__((always_inline)) void bytes_copy_short(void *to, const void *from, size_t bytes)
{
    const uint8_t *in = from;
    uint8_t *out = to;
    if (bytes >= 16) { /* copy from both ends, overlapping in the middle */
        memcpy(out, in, 16);
        if (bytes > 32) {
            memcpy(out + 16, in + 16, 16);
            for (size_t at = 32; at < bytes - 32; at += 16)
                memcpy(out + at, in + at, 16);
            memcpy(out + bytes - 32, in + bytes - 32, 16);
        }
        memcpy(out + bytes - 16, in + bytes - 16, 16);
    } else if (bytes >= 8) {
        memcpy(out, in, 8);
        memcpy(out + bytes - 8, in + bytes - 8, 8);
    } else {
        for (size_t at = 0; at < bytes; at++)
            out[at] = in[at];
    }
}

#endif
