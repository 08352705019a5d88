/* SPDX-License-Identifier: Apache-2.0 */
/** The thread that joins the grid on an added node, or learns the node count on a new machine. On an added node it then
 *  keeps running, to resend the count to processes that missed it. An initial node that already knows the count (see
 *  membership_is_settled) needs no thread. */
#ifndef SERVER_JOIN_JOINER_H
#define SERVER_JOIN_JOINER_H

#include "base/err.h"

/** Starts answering JoinNode requests, and starts the thread if needed. Call membership_open() first. Errors: those of
 *  eventfd(2) and pthread_create(3). */
MUST_CHECK enum mcomp_status joiner_start(struct err *err);

/** Stops the thread and stops answering requests. Also call it after joiner_start() has failed. */
void joiner_stop(void);

#endif
