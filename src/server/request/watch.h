/* SPDX-License-Identifier: Apache-2.0 */
/** The Watch request, which is answered when its range changes.
 *
 *  Writers are unaware of watches. Each write increments a counter for the pages that it touches
 *  (segment_page_writes()), and an I/O thread with pending watches polls those counters every WATCH_PERIOD_S. The page
 *  limits bound the cost of a poll and WATCH_REPLY_PAGES that of a reply, so watching takes a fraction of a percent of
 *  a thread, whatever the write load. Connections with unsent output are skipped. The server keeps no state between
 *  requests: the client sends the versions that it has seen. */
#ifndef SERVER_REQUEST_WATCH_H
#define SERVER_REQUEST_WATCH_H

#include "server/conn/conn.h"

#define WATCH_PERIOD_S 0.02
/* Minimum delay before changes are reported, so a busy range causes five replies a second. */
#define WATCH_DELAY_NS UINT64_C(200000000)
#define WATCH_PAGES_MAX 1024u      /* Limit per request. */
#define WATCH_CONN_PAGES_MAX 8192u /* Limit per connection. */
#define WATCH_IO_PAGES_MAX 65536u  /* Limit per I/O thread. */
#define WATCH_REPLY_PAGES 16u      /* Maximum pages in one reply. */
#define WATCH_WAIT_MS_MAX 60000u

/** Answers all watches of a closing connection with no pages, and sends as much as the socket accepts. */
void watch_finish_all(struct conn *conn);

/** Frees the connection's watches without replying. */
void watch_free_all(struct conn *conn);

/** Polls the connection's watches, and sends all replies at once. If `closed` is not NULL, fails them with that
 *  message. */
void watch_poll(struct conn *conn, uint64_t now_ns, const char *closed);

#endif
