/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/output/base64.h"

#include <openssl/evp.h>

#define CHUNK_BYTES 3072u /* A multiple of 3, so that a chunk needs no padding. */

static void put_chunk(struct out *out, const uint8_t *bytes, size_t length)
{
    unsigned char text[CHUNK_BYTES / 3 * 4 + 1];
    out_put(out, text, (size_t)EVP_EncodeBlock(text, bytes, (int)length));
}

void base64_feed(struct base64 *state, struct out *out, const uint8_t *bytes, size_t length)
{
    for (size_t i = 0, count; i < length; i += count) {
        if (state->held == 0 && length - i >= 3) {
            count = length - i < CHUNK_BYTES ? (length - i) / 3 * 3 : CHUNK_BYTES;
            put_chunk(out, bytes + i, count);
        } else {
            count = 1;
            state->group[state->held++] = bytes[i];
            if (state->held == 3)
                base64_close(state, out);
        }
    }
}

void base64_close(struct base64 *state, struct out *out)
{
    put_chunk(out, state->group, state->held);
    state->held = 0;
}
