/* SPDX-License-Identifier: Apache-2.0 */
/** Allocation and ids of pieces. A piece is the part of an operation that is sent to one node as one request. */
#ifndef CLIENT_PIECE_H
#define CLIENT_PIECE_H

#include <stdlib.h>
#include <string.h>

#include "client/engine.h"

#define ID_GENERATION_BITS 4u
#define ID_HELLO 1u      /* lower than any piece id */
#define SLOTS_CHUNK 128u /* pieces per chunk */

/** Drops the piece's reference to a payload that is sent from outside the send buffer, and frees the payload if the
 *  piece owns it. */
static inline void piece_release_frame(struct piece *piece)
{
    if (piece->owned)
        free((void *)piece->behind);
    piece->behind = NULL;
    piece->behind_bytes = 0;
    piece->owned = false;
}

/** Returns true if the piece is sent as request type `op`. Region reads and writes count as plain reads and writes. */
static inline bool piece_has_wire_op(const struct piece *piece, enum wire_op op)
{
    return piece->kind == op || (piece->kind >= WIRE_OP_COUNT && operations[piece->kind].answer == op);
}

/** Allocates another zeroed chunk. Returns NULL if out of memory. */
void *chunks_grow(struct chunks *chunks, size_t bytes);
void chunks_close(struct chunks *chunks);

/** Allocates another chunk of free pieces. Returns false if out of memory. */
bool slots_grow(struct slots *slots);

/** Takes a piece from the free list, which must not be empty, and appends it to the operation. Does not queue it on the
 *  connection. */
static inline struct piece *piece_alloc(struct slots *slots, struct op *op, struct conn *conn, enum wire_op kind)
{
    struct piece *piece = slots->free;
    slots->free = piece->next;
    piece->op = op;
    piece->conn = conn;
    piece->length = 0;
    piece->state = PIECE_WAITING;
    piece->kind = (uint8_t)kind;
    piece->owned = piece->changes = piece->unanswerable = piece->has_crc = piece->was_lost = false;
    /* `range` is the union's largest member; other fields are set before use */
    piece->range.address = piece->range.zeros = 0;
    piece->range.data = NULL;
    TAILQ_INSERT_TAIL(&op->pieces, piece, of_op);
    return piece;
}

/** Allocates a piece and appends it to the operation. Returns NULL if out of memory. */
static inline struct piece *piece_new(struct op *op, struct conn *conn, enum wire_op kind)
{
    struct slots *slots = &op->queue->slots;
    return slots->free || slots_grow(slots) ? piece_alloc(slots, op, conn, kind) : NULL;
}

/** Allocates a piece for a request whose response will be ignored. Returns NULL if out of memory. */
struct piece *piece_new_detached(struct conn *conn, enum wire_op kind);

/** Like piece_free(), for a piece that is known to be in use and to own no separately allocated frame. */
static inline void piece_recycle(struct slots *slots, struct piece *piece)
{
    const uint64_t generations = (1u << ID_GENERATION_BITS) - 1;
    piece->state = PIECE_FREE;
    piece->id = (piece->id & ~generations) | ((piece->id + 1) & generations);
    piece->next = slots->free;
    slots->free = piece;
}

/** Frees a piece that is in neither a connection's queue nor an operation. */
static inline void piece_free(struct slots *slots, struct piece *piece)
{
    MC_ASSERT(piece->state != PIECE_FREE);
    if (piece->owned)
        piece_release_frame(piece);
    piece_recycle(slots, piece);
}

/** Removes a piece from its operation and frees it. */
static inline void piece_drop(struct piece *piece)
{
    TAILQ_REMOVE(&piece->op->pieces, piece, of_op);
    piece_free(&piece->conn->queue->slots, piece);
}

/** Returns the slice of a multi operation's ranges that this piece covers. */
static inline struct split_slice piece_slice(const struct piece *piece)
{
    return (struct split_slice){piece->multi.first, piece->multi.skip, piece->length};
}

uint64_t piece_long_request_bytes(const struct piece *piece, uint64_t max_message);

/** Returns how many bytes of a queued piece fit into the next request. */
static inline uint64_t piece_request_bytes(const struct piece *piece, uint64_t max_message)
{
    return piece->length <= max_message && !piece->op->multi ? piece->length
                                                             : piece_long_request_bytes(piece, max_message);
}

/** Splits the first `bytes` bytes off the queued piece `rest`, into a new piece. Returns NULL if out of memory. */
struct piece *piece_split(struct piece *rest, uint64_t bytes);

/** Encodes a request at `out`, or into a separate allocation if it is too large. Returns the new end of `out`, or NULL
 *  if out of memory. */
uint8_t *piece_put_request(uint8_t *out, struct piece *piece, uint32_t timeout_ms, Mcomp__V1__Request *request);

static inline struct piece *slots_at(const struct slots *slots, uint32_t index)
{
    return &((union slot *)slots->chunks.at[index / SLOTS_CHUNK])[index % SLOTS_CHUNK].piece;
}

/** Returns the piece with this id, in any state, or NULL. */
static inline struct piece *slots_find(const struct slots *slots, uint64_t id)
{
    uint64_t index = id >> ID_GENERATION_BITS;
    if (index >= (uint64_t)slots->chunks.count * SLOTS_CHUNK)
        return NULL;
    struct piece *piece = slots_at(slots, (uint32_t)index);
    return piece->id == id ? piece : NULL;
}

/** Copies a piece's data after its header, or references it if it is large. Returns the new end of the output. */
static inline uint8_t *piece_put_data(uint8_t *end, struct piece *piece)
{
    if (piece->length > INLINE_BYTES) {
        piece->behind = piece->range.data;
        piece->behind_bytes = (uint32_t)piece->length;
        return end;
    }
    memcpy(end, piece->range.data, piece->length);
    return end + piece->length;
}

void slots_close(struct slots *slots);

#endif
