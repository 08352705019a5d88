/* SPDX-License-Identifier: Apache-2.0 */
/** Direct reads: reading the shared memory of nodes on this machine without their servers. A node becomes local once
 *  its Hello response names a shared memory object that exists here and is readable. Anything unusual falls back to an
 *  ordinary request. */
#ifndef CLIENT_DIRECT_DIRECT_READ_H
#define CLIENT_DIRECT_DIRECT_READ_H

#include "base/err.h"
#include "client/direct/reader.h"
#include "client/handle.h"

struct direct_reads {
    pthread_mutex_t lock;          /* guards updates of mcomp.reader[], and `mappings` */
    struct node_mapping *mappings; /* owned; every reader ever opened, freed only with the handle */
};

/** Initializes grid->local and grid->reader. Leaves grid->local NULL, and returns OK, if MCOMP_LOCAL or the options
 *  disable direct reads.
 *  Errors: RESOURCE_EXHAUSTED, INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status direct_reads_open(struct mcomp *grid, bool remote_only, struct mcomp_error *error);
void direct_reads_close(struct direct_reads *local); /* accepts NULL */

/** Parses a yes/no environment variable, using `otherwise` if it is unset. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status parse_env_flag(const char *variable, bool otherwise, bool *enabled,
                                            struct mcomp_error *error);

/** Maps or unmaps a node's memory after its Hello response. `id` identifies the memory, and `allowed` is
 *  HelloResult.local_reads. */
void direct_reads_update_node(struct mcomp *grid, uint32_t node, uint64_t id, uint64_t allowed);

/** Makes one attempt to read from this reader. Fails if the constant `has_journal` differs from the reader's. */
static ALWAYS_INLINE bool direct_read_from(const struct reader *reader, bool has_journal, uint64_t address,
                                           void *buffer, uint64_t length)
{
    uint64_t offset = address - reader->first;
    return offset < (has_journal ? reader->journaled_read_limit : reader->short_read_limit) &&
           offset % STRIPE_BYTES <= STRIPE_BYTES - length && reader_read(reader, has_journal, offset, length, buffer);
}

/** Makes one attempt to read directly. `length` must be a constant of at most READER_SHORT_BYTES. If it returns false,
 *  the buffer is undefined and the caller should try direct_read_with_retries(). */
static ALWAYS_INLINE bool direct_read(const struct mcomp *grid, uint64_t address, void *buffer, uint64_t length)
{
    if (address >= grid->bytes)
        return false;
    const struct reader *reader =
        atomic_load_explicit(&grid->reader[split_guess(&grid->segment, address)], memory_order_acquire);
    return __builtin_expect(address - reader->first < reader->short_read_limit, 1)
               ? direct_read_from(reader, false, address, buffer, length)
               : direct_read_from(reader, true, address, buffer, length);
}

/** Like direct_read(), but succeeds only if exactly one node is local, owns the range and has no journal. Keep this
 *  short: for random reads, the CPU's instruction window limits how many cache misses overlap. */
static ALWAYS_INLINE bool direct_read_single_node(const struct mcomp *grid, uint64_t address, void *buffer,
                                                  uint64_t length)
{
    return direct_read_from(atomic_load_explicit(&grid->only_reader, memory_order_acquire), false, address, buffer,
                            length);
}

/** Reads any range directly, retrying under concurrent writes. Returns false if the caller must send a request instead,
 *  which also covers invalid ranges. */
bool direct_read_with_retries(struct mcomp *grid, uint64_t address, void *buffer, uint64_t length);

/** Revalidates a node's mapping after a direct read failed. If the server has exited and its memory was deleted, unmaps
 *  it, since the next server may need the space to start. */
void direct_reads_revalidate(struct mcomp *grid, uint32_t node);

#endif
