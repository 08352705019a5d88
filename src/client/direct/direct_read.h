/* SPDX-License-Identifier: Apache-2.0 */
/** Reads of nodes on this machine, without their servers. A node becomes local when its server has said in its answer to Hello which memory it serves, and the
 *  object of that memory is here and may be read. Whatever is unusual is left to the server, which is asked as if there were nothing local. */
#ifndef CLIENT_DIRECT_DIRECT_READ_H
#define CLIENT_DIRECT_DIRECT_READ_H

#include "base/err.h"
#include "client/direct/reader.h"
#include "client/handle.h"

struct local {
    pthread_mutex_t lock; /* guards changes of mcomp.reader[], and what follows */
    struct kept *kept;    /* owned: every reader there ever was */
};

/** Sets grid->local and grid->reader. NULL with MCOMP_OK: MCOMP_LOCAL or the options switch local reads off. Errors: RESOURCE_EXHAUSTED, INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status local_open(struct mcomp *grid, bool remote_only, struct mcomp_error *error);
void local_close(struct local *local); /* NULL is allowed */

/** As the environment variable says (yes or no), else `otherwise`. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status local_is_wanted(const char *variable, bool otherwise, bool *wanted, struct mcomp_error *error);

/** A node has answered Hello: the id of its memory, and HelloResult.local_reads. */
void local_offer(struct mcomp *grid, uint32_t node, uint64_t id, uint64_t allowed);

static ALWAYS_INLINE bool local_read_by(const struct reader *reader, uint64_t address, void *buffer, uint64_t length)
{
    uint64_t offset = address - reader->first;
    return offset < reader->short_places && offset % STRIPE_BYTES <= STRIPE_BYTES - length && reader_read(reader, offset, length, buffer);
}

/** Read up to READER_SHORT_BYTES, a constant, without asking anybody, at the first attempt. false: local_read_slowly(); the buffer has any content. */
static ALWAYS_INLINE bool local_read(const struct mcomp *grid, uint64_t address, void *buffer, uint64_t length)
{
    return address < grid->bytes &&
           local_read_by(atomic_load_explicit(&grid->reader[split_guess(&grid->segment, address)], memory_order_acquire), address, buffer, length);
}

/** The same where one node is here and owns the range; else false. Of reads at random places, the processor has as many under way as it can look ahead
 *  instructions, so each one in here costs time. */
static ALWAYS_INLINE bool local_read_only(const struct mcomp *grid, uint64_t address, void *buffer, uint64_t length)
{
    return local_read_by(atomic_load_explicit(&grid->only_reader, memory_order_acquire), address, buffer, length);
}

/** The same with whatever patience is worth it, for any range. false: ask the nodes, also about what is wrong with the range. */
bool local_read_slowly(struct mcomp *grid, uint64_t address, void *buffer, uint64_t length);

/** A read of a node that is here has failed. Find out whether the next one may succeed. If the server has ended and its memory was deleted, give that back: the
 *  next server may need the room to start. */
void local_look_again(struct mcomp *grid, uint32_t node);

#endif
