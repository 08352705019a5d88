/* SPDX-License-Identifier: Apache-2.0 */
#include "client/piece.h"

#include <string.h>

#define CHUNKS_MAX ((1u << 28) / SLOTS_CHUNK) /* keeps ids below 2^32, so that they are short on the wire */

void *chunks_grow(struct chunks *chunks, size_t bytes)
{
    if (chunks->count == chunks->capacity) {
        uint32_t capacity = chunks->capacity ? chunks->capacity * 2 : 4;
        void **grown = capacity > CHUNKS_MAX ? NULL : reallocarray(chunks->at, capacity, sizeof *grown);
        if (!grown)
            return NULL;
        chunks->at = grown;
        chunks->capacity = capacity;
    }
    void *chunk = aligned_alloc(CACHE_LINE, bytes);
    if (chunk)
        chunks->at[chunks->count++] = memset(chunk, 0, bytes);
    return chunk;
}

void chunks_close(struct chunks *chunks)
{
    for (uint32_t i = 0; i < chunks->count; i++)
        free(chunks->at[i]);
    free(chunks->at);
}

bool slots_grow(struct slots *slots)
{
    uint32_t base = slots->chunks.count * SLOTS_CHUNK;
    union slot *chunk = chunks_grow(&slots->chunks, SLOTS_CHUNK * sizeof *chunk);
    if (!chunk)
        return false;
    /* Low indexes are handed out first. Slot 0 is never used: its ids are reserved for Hello and for responses without
     * an id. */
    for (uint32_t i = SLOTS_CHUNK; i-- > (base == 0 ? 1u : 0u);) {
        struct piece *piece = &chunk[i].piece;
        piece->id = (uint64_t)(base + i) << ID_GENERATION_BITS;
        piece->next = slots->free;
        slots->free = piece;
    }
    return true;
}

struct piece *piece_new_detached(struct conn *conn, enum wire_op kind)
{
    struct op placeholder = {.queue = conn->queue};
    TAILQ_INIT(&placeholder.pieces);
    struct piece *piece = piece_new(&placeholder, conn, kind);
    if (piece) {
        piece->state = PIECE_GHOST;
        piece->op = NULL;
    }
    return piece;
}

uint64_t piece_long_request_bytes(const struct piece *piece, uint64_t max_message)
{
    uint16_t unit = operations[piece->kind].unit;
    if (!piece->op->multi)
        return unit > 0 ? max_message - max_message % unit : piece->length;
    struct split_slice slice = piece_slice(piece);
    return split_slice_take(piece->op->multi->parts, &slice, max_message, MULTI_RANGES_MAX);
}

struct piece *piece_split(struct piece *rest, uint64_t bytes)
{
    struct op *op = rest->op;
    struct piece *front = piece_new(op, rest->conn, (enum wire_op)rest->kind);
    if (!front)
        return NULL;
    TAILQ_REMOVE(&op->pieces, front, of_op); /* keep the operation's pieces in address order */
    TAILQ_INSERT_BEFORE(rest, front, of_op);
    front->length = bytes;
    front->was_lost = rest->was_lost;
    if (op->multi) {
        front->multi = rest->multi;
        struct split_slice slice = piece_slice(rest);
        split_slice_advance(op->multi->parts, &slice, bytes);
        rest->multi.first = slice.first;
        rest->multi.skip = slice.skip;
    } else {
        front->range = rest->range;
        if (rest->kind == WIRE_OP_RESTORE_DATA)
            front->range.zeros = 0; /* trailing zeros stay with the last piece */
        rest->range.address += bytes;
        rest->range.data += bytes;
        rest->has_crc = false;
    }
    rest->length -= bytes;
    return front;
}

uint8_t *piece_put_request(uint8_t *out, struct piece *piece, uint32_t timeout_ms, Mcomp__V1__Request *request)
{
    request->id = piece->id;
    request->timeout_ms = timeout_ms;
    size_t bytes = wire_message_frame_bytes(&request->base);
    if (bytes <= REST_BYTES)
        return wire_put_message(out, &request->base);
    uint8_t *frame = malloc(bytes);
    if (!frame)
        return NULL;
    wire_put_message(frame, &request->base);
    piece->behind = frame;
    piece->behind_bytes = (uint32_t)bytes;
    piece->owned = true;
    return out;
}

void slots_close(struct slots *slots)
{
    for (uint32_t i = 0; i < slots->chunks.count * SLOTS_CHUNK; i++)
        piece_release_frame(slots_at(slots, i));
    chunks_close(&slots->chunks);
}
