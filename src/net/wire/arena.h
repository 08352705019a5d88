/* SPDX-License-Identifier: Apache-2.0 */
/** Memory for one batch of messages: taken by moving a pointer, given back all at once. */
#ifndef NET_WIRE_ARENA_H
#define NET_WIRE_ARENA_H

#include <protobuf-c/protobuf-c.h>
#include <stddef.h>
#include <stdint.h>

#define ARENA_ALIGN 16u

struct arena_block {
    struct arena_block *next;
    size_t capacity;
    _Alignas(ARENA_ALIGN) uint8_t bytes[];
};

/** One thread at a time. Made in place by arena_init; arena_close is allowed on a zeroed one. */
struct arena {
    struct arena_block *first, *current; /* owned chain */
    size_t used;                         /* bytes of current */
    size_t left;                         /* bytes that it may still hand out */
    ProtobufCAllocator allocator;        /* hands out this arena's memory; free does nothing */
};

void arena_init(struct arena *arena);

/** arena_alloc() where the current block has no room, or there is a limit. */
void *arena_alloc_slowly(struct arena *arena, size_t bytes);

/** bytes of memory, 16-byte aligned, valid until arena_reset; NULL when the machine has none left, or the arena's limit is reached. */
static inline void *arena_alloc(struct arena *arena, size_t bytes)
{
    struct arena_block *block = arena->current;
    if (!block || arena->left != SIZE_MAX || bytes > block->capacity - arena->used)
        return arena_alloc_slowly(arena, bytes);
    void *memory = block->bytes + arena->used;
    arena->used += (bytes + ARENA_ALIGN - 1) / ARENA_ALIGN * ARENA_ALIGN; /* a block's capacity is a multiple, too */
    return memory;
}

/** Let the arena hand out at most so many bytes from now on, SIZE_MAX: any number. For messages of others: a few bytes of them may stand for a
 *  structure of many. */
void arena_limit(struct arena *arena, size_t bytes);

/** Give all memory back to the arena; one block is kept, so that a steady state allocates nothing. */
void arena_reset(struct arena *arena);

void arena_close(struct arena *arena);

#endif
