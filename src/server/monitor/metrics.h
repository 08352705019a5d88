/* SPDX-License-Identifier: Apache-2.0 */
/** What the server counts, for Prometheus: GET /metrics over HTTP, in its text format (version 0.0.4), on a thread of its own. And, for
 *  whoever restarts servers that hang, GET /alive. */
#ifndef SERVER_MONITOR_METRICS_H
#define SERVER_MONITOR_METRICS_H

#include "server/server.h"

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

/** End the thread. NULL is allowed. */
void metrics_stop(struct metrics *metrics);

/** There are new rights: let everybody connect anew. On the main loop; NULL is allowed. */
void metrics_renew_rights(struct metrics *metrics);

#endif
