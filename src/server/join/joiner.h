/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that settles this process's membership: it joins the grid on an added node, and learns the node count on a new machine. On an added node it then
 *  keeps running, to repeat the count to processes that have missed it. A settled initial node needs no thread. */
#ifndef SERVER_JOIN_JOINER_H
#define SERVER_JOIN_JOINER_H

#include "base/err.h"

/** Starts answering JoinNode requests, and starts the thread if needed. Call membership_open() first. Errors: those of eventfd(2) and pthread_create(3). */
MUST_CHECK enum mcomp_status joiner_start(struct err *err);

/** Stops both. Also call it after joiner_start() has failed. */
void joiner_stop(void);

#endif
