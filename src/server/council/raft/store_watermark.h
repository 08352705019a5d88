/* SPDX-License-Identifier: Apache-2.0 */
/** Records how much of a voter's log is durable, in the file `watermark` next to it. Private to store*.c.
 *
 *  The log alone cannot show whether its last frame was torn by a power cut or damaged later, or whether frames were
 *  cut off. A voter that forgets a durable vote or entry breaks Raft's guarantees. The watermark is only a lower bound:
 *  if it is missing or invalid, the log is taken as it is. */
#ifndef SERVER_COUNCIL_RAFT_STORE_WATERMARK_H
#define SERVER_COUNCIL_RAFT_STORE_WATERMARK_H

#include "server/council/raft/store.h"

/** Records that the first `bytes` of the log, and the current term, are durable. Returns 0 or an errno. */
int store_watermark_write(struct store *store, size_t bytes);

/** Returns true if the log that was just read into `store`, with `bytes` of valid frames, has less than was once
 *  durable. */
bool store_watermark_shows_loss(const struct store *store, size_t bytes);

#endif
