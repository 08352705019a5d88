/* SPDX-License-Identifier: Apache-2.0 */
/** A stack of captured windows in an unnamed file, for a node whose writers cannot wait for the leader.
 *
 *  All pushes precede the first pop. A thread of its own does the file I/O, so no call blocks. The top of the stack
 *  stays in memory: if the disk fills up or cannot be written, the spool stops accepting windows, but loses none. Only
 *  one thread may call these functions. */
#ifndef SNAPD_ROUND_SPOOL_H
#define SNAPD_ROUND_SPOOL_H

#include "storage/snapshot/chunk.h"

struct spool;

struct captured_window {
    uint64_t offset;   /* in the segment */
    bool is_unchanged; /* since the round's base */
    bool has_chunk;
    Mcomp__Snapshot__V1__Chunk chunk;
};

/** Creates a spool in `directory`. Its thread calls `wake` whenever a refused call may succeed, until spool_close()
 *  returns. Returns NULL if resources are short, or if the thread of the previous spool still waits for the disk. */
struct spool *spool_open(const char *directory, void (*wake)(void *arg), void *arg);

/** Discards the spool. Accepts NULL. */
void spool_close(struct spool *spool);

/** Returns SNAPSHOT_CHUNK_BYTES for the data of the next window, or NULL if the spool cannot accept one now. */
uint8_t *spool_reserve(struct spool *spool);

/** Pushes a window, whose data must be in the buffer from spool_reserve(). */
void spool_push(struct spool *spool, const struct captured_window *window);

/** Returns the errno with which writing the file has failed, or 0. */
int spool_get_write_errno(struct spool *spool);

enum spool_result { SPOOL_POPPED, SPOOL_EMPTY, SPOOL_WAIT, SPOOL_FAILED };

/** Pops a window, and copies its data to `data`, which has SNAPSHOT_CHUNK_BYTES. Sets `err` with SPOOL_FAILED. */
enum spool_result spool_pop(struct spool *spool, struct captured_window *window, uint8_t *data, struct err *err);

#endif
