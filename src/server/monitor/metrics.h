/* SPDX-License-Identifier: Apache-2.0 */
/** What the server counts, for Prometheus: GET /metrics over HTTP, in its text format (version 0.0.4), on a thread of its own. And, for
 *  whoever restarts servers that hang, GET /alive. */
#ifndef SERVER_MONITOR_METRICS_H
#define SERVER_MONITOR_METRICS_H

#include "server/server.h"

struct journal_writer;
struct metrics;

/** Take `port` of the addresses that the server listens at. Nothing happens, and *metrics is NULL, when port is 0.
 *  Errors: those of the name; ALREADY_EXISTS the port is taken. On OK the caller calls metrics_stop(). */
MUST_CHECK enum mcomp_status metrics_bind(struct metrics **metrics, const struct config_endpoint *listen_at, uint32_t port, struct err *err);

/** Starts to answer, on threads of its own. Once the main loop runs, /alive also fails if that loop hangs. config is borrowed. NULL is allowed. */
MUST_CHECK enum mcomp_status metrics_start(struct metrics *metrics, const struct config *config, uint32_t node, struct ev_loop *main_loop, struct err *err);

/** Call on the main loop before it blocks for long on purpose. /alive ignores the main loop until it runs again. NULL is allowed. */
void metrics_expect_long_work(struct metrics *metrics);

/** Whose figures they are; NULL: the process does not serve its node now, as before the first call. The last server is not looked at any more when this
 *  returns: before server_stop(). NULL is allowed for metrics, too. */
void metrics_set_server(struct metrics *metrics, struct server *server);

/** Sets the journal of a process that does not serve: a borrowed writer, or NULL and whether opening the journal fails. The previous writer is not used after
 *  this returns. `metrics` may be NULL. */
void metrics_set_standby_journal(struct metrics *metrics, struct journal_writer *journal, bool fails);

/** Sets a borrowed counter of replayed bytes. Call it before metrics_start(). `metrics` may be NULL. */
void metrics_set_replayed_bytes(struct metrics *metrics, const _Atomic uint64_t *bytes);

/** End the thread. NULL is allowed. */
void metrics_stop(struct metrics *metrics);

/** Closes the connections that new rights or a new CA no longer admit. On the main loop; NULL is allowed. */
void metrics_renew_rights(struct metrics *metrics);

#endif
