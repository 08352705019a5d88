/* SPDX-License-Identifier: Apache-2.0 */
/** Watch: a request that is answered when its range changes.
 *
 *  DESIGN. Writers know nothing of it: each write counts itself in the pages that it touches (segment_page_writes()), and an I/O thread that keeps
 *  requests of this kind looks at their pages' numbers every WATCH_PERIOD_S. What a look costs is bounded by the pages that may be watched, and an answer by
 *  WATCH_ANSWER_PAGES; so watching takes some thousandths of a thread, however much is written. A connection that does not take its answers is not looked at.
 *  All state that has to outlive an answer is with the client: the versions that it has seen. */
#ifndef SERVER_REQUEST_WATCH_H
#define SERVER_REQUEST_WATCH_H

#include "server/conn/conn.h"

#define WATCH_PERIOD_S 0.02
#define WATCH_REST_NS UINT64_C(200000000) /* from a request to its answer with changes: a client hears of a busy range five times a second */
#define WATCH_PAGES_MAX 1024u       /* of one request */
#define WATCH_CONN_PAGES_MAX 8192u  /* of all requests that a connection has waiting */
#define WATCH_IO_PAGES_MAX 65536u   /* of all connections of an I/O thread */
#define WATCH_ANSWER_PAGES 16u      /* in one answer */
#define WATCH_WAIT_MS_MAX 60000u

/** Answer what the connection has waiting with no pages: it will be closed. The answers are sent as far as the socket takes them. */
void watch_end(struct conn *conn);

/** Forget what the connection has waiting. */
void watch_drop(struct conn *conn);

/** Look at what the connection has waiting. Answers leave in one send. closed: NULL, or why the node serves no bytes now. */
void watch_look(struct conn *conn, uint64_t now_ns, const char *closed);

#endif
