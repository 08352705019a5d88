/* SPDX-License-Identifier: Apache-2.0 */
/** Reads the bytes of a segment on this machine without its server, through a mapping that cannot be written to. docs/segment.md has the rules ("Readers in
 *  other processes"). What is read is what the server would have answered at some instant of the call; else the caller has to ask the server.
 *
 *  Nothing in here disturbs the server: no store, no lock. */
#ifndef CLIENT_DIRECT_READER_H
#define CLIENT_DIRECT_READER_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "storage/segment/copy.h"
#include "storage/segment/layout.h"

enum reader_outcome {
    READER_DONE,
    READER_BUSY,   /* a writer was there: try again */
    READER_LOCKED, /* a transaction is prepared in the stripe: ask the server */
    READER_CHANGED /* the server has died, or another one or a restore has come: reader_follow(), or ask the server */
};

#define READER_NEVER UINT64_MAX

#define READER_SHORT_BYTES 64u

struct reader {
    uint64_t first;        /* address of the node's first byte in the grid */
    uint64_t short_places; /* at how many offsets READER_SHORT_BYTES begin that lie in the segment: at 0 and those behind it */
    const struct layout_header *header; /* in the mapping, as the next two */
    const struct stripe *stripes;
    const uint8_t *bytes;
    _Atomic uint64_t allowed; /* what header->reading.allowed has to be, or READER_NEVER */
    _Atomic uint32_t server;  /* the same for .server */
    /* The former are what each short read needs, in one cache line. */
    _Atomic uint64_t attaches; /* of servers, when that was agreed with the last one */
    void *map;                 /* owned */
    size_t map_bytes;
};

/** Stands for a node that is not here: no offset is in it, and reader_follow() says no. */
extern struct reader reader_none;

/** Map the segment of a node, if this process may read it, its id is this one, and a server on this machine has it open. any_owner: whoever the object belongs
 *  to; else it must be root or this process's user, so that nobody can put bytes of his own in its place. false: ask the server. Reads nothing before
 *  reader_accept(). */
bool reader_open(struct reader *reader, const char *grid, uint32_t node, uint64_t id, bool any_owner);

/** No thread is reading. */
void reader_close(struct reader *reader);

/** Is there no object any more with this memory? Then nobody will serve it again. */
bool reader_is_deleted(const char *grid, uint32_t node, uint64_t id);

/** Give the memory back while other threads may be reading: they find that they have to ask. reader_close() comes later. */
void reader_release(struct reader *reader);

/** Read while the header's word is `allowed`, which the server has told (HelloResult.local_reads). false: this is other memory than the server's, or another
 *  server has come. */
bool reader_accept(struct reader *reader, uint64_t allowed);

/** May the bytes be read now, with the server that was accepted? After READER_CHANGED: a restore may be over. */
bool reader_follow(struct reader *reader);

/** The value of the header's word while the bytes may be read, now or the next time. 0: never. */
uint64_t reader_allowed(const struct reader *reader);

/** Does the server live that was accepted? Look at this before all that lies behind the header: `mcompd --reset`, which gives that memory back, needs a node
 *  without a server. To touch it then takes new memory, and where /dev/shm has none, it ends the process (SIGBUS). */
static ALWAYS_INLINE bool reader_may_touch(const struct reader *reader)
{
    return atomic_load_explicit(&reader->header->reading.server, memory_order_acquire) == atomic_load_explicit(&reader->server, memory_order_acquire);
}

/** Any range that lies in the segment, also over many stripes. One attempt. */
enum reader_outcome reader_read_long(const struct reader *reader, uint64_t offset, uint64_t length, void *buf);

/** 1 or more bytes that lie in one stripe. One attempt; false: reader_read_long() says why.
 *
 *  The server is looked at only before, and `allowed` only afterwards. That is enough. A server that dies in between leaves the bytes as they are, so these are
 *  what it would have answered last; and whoever changes them next has changed `allowed` first. */
static ALWAYS_INLINE bool reader_read(const struct reader *reader, uint64_t offset, uint64_t length, void *buf)
{
    const struct stripe *stripe = &reader->stripes[offset >> STRIPE_SHIFT];
    const struct layout_reading *reading = &reader->header->reading;
    if (__builtin_expect(!reader_may_touch(reader), 0))
        return false;
    uint64_t before = atomic_load_explicit(&stripe->sequence, memory_order_acquire);
    if (__builtin_expect((before & (LAYOUT_SEQUENCE_STORING | LAYOUT_SEQUENCE_LOCKED)) != 0, 0))
        return false;
    uint64_t allowed = atomic_load_explicit(&reader->allowed, memory_order_acquire);
    copy_out(buf, reader->bytes + offset, length);
    copy_fence_after_loads();
    return atomic_load_explicit(&reading->allowed, memory_order_relaxed) == allowed && atomic_load_explicit(&stripe->sequence, memory_order_relaxed) == before;
}

#define READER_UNSEEN UINT64_MAX

/** For several ranges that have to be of the same instant: copy one of them, of 1 to STRIPE_BYTES bytes, unless they are the same as when *seen was set here.
 *  READER_UNSEEN: they were not copied yet. READER_DONE: they are the same. READER_BUSY: they were copied, or a writer is there.
 *
 *  Once it was READER_DONE for all ranges in turn, with copy_fence_after_loads() before the first, they are what was there at that fence, if `allowed` is the
 *  same afterwards as before all copies. */
static ALWAYS_INLINE enum reader_outcome reader_renew(const struct reader *reader, uint64_t offset, uint64_t length, void *buf, uint64_t *seen)
{
    const struct stripe *first = &reader->stripes[offset >> STRIPE_SHIFT], *last = &reader->stripes[(offset + length - 1) >> STRIPE_SHIFT];
    uint64_t sequence = atomic_load_explicit(&first->sequence, memory_order_acquire), marks = sequence;
    if (__builtin_expect(first != last, 0)) {
        uint64_t other = atomic_load_explicit(&last->sequence, memory_order_acquire);
        marks |= other;
        sequence += other; /* none ever becomes less, so if the sum is the same, both are */
    }
    if (sequence == *seen)
        return READER_DONE;
    if (__builtin_expect((marks & (LAYOUT_SEQUENCE_STORING | LAYOUT_SEQUENCE_LOCKED)) != 0, 0)) {
        *seen = READER_UNSEEN;
        return marks & LAYOUT_SEQUENCE_LOCKED ? READER_LOCKED : READER_BUSY;
    }
    *seen = sequence;
    copy_out(buf, reader->bytes + offset, length);
    return READER_BUSY;
}

/** Looks at several places that have to be of the same instant, each of them in one stripe. */
#define READER_GLANCES 3u
struct reader_glance {
    uint64_t allowed;
    uint32_t count;
    const struct stripe *stripe[READER_GLANCES];
    uint64_t sequence[READER_GLANCES];
};

/** Begin: nothing was looked at. false: reader_follow(), or ask the server. */
bool reader_begin(const struct reader *reader, struct reader_glance *glance);

/** The bytes of the segment from this offset on, which may change at any time: use what they said only if reader_stood_still() then. NULL: a writer is there, a
 *  transaction is prepared there, or they do not lie in one stripe. */
const uint8_t *reader_look(const struct reader *reader, struct reader_glance *glance, uint64_t offset, uint64_t length);

/** Did all that was looked at stay the same since, and may it be read? Then it is what the server would have seen at one instant. */
bool reader_stood_still(const struct reader *reader, const struct reader_glance *glance);

#endif
