/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps a process that has replayed its journal from serving if the grid's journals are of different times.
 *
 *  A thread queries the other processes for their evidence (evidence.h). It finds a proof if one journal has seen a
 * durable point of a node that none of that node's journals reaches. Whatever is unknown or does not respond proves
 * nothing. A process that serves already looks for a proof against its own node whenever another process queries it.
 * core/journal/proof.h makes the decisions. */
#ifndef SERVER_JOURNAL_COMPARISON_H
#define SERVER_JOURNAL_COMPARISON_H

#include "base/err.h"
#include "config/config.h"
#include "mcomp.pb-c.h"
#include "net/link/outgoing.h"
#include "net/tls/identity.h"
#include "storage/journal/journal.h"

/** Call it first. `config` is borrowed. `found_old` is called on another thread if the node's journal proves to be old
 *  after the process was allowed to serve. */
void comparison_init(const struct config *config, uint32_t node, bool second, void (*found_old)(void *arg), void *arg);

/** Makes the process compare the journals before it first serves. Any thread. */
void comparison_require(void);

/** Lifts that requirement and the doubt about a copied file, because the process gets its data from the node's
 *  primary. */
void comparison_waive(void);

/** Set and get the reason why the process refuses to serve until an operator accepts its journal. Any thread. */
void comparison_set_doubt(enum journal_doubt doubt);
enum journal_doubt comparison_get_doubt(void);

/** Returns true until the process may serve. Any thread. */
bool comparison_is_required(void);

/** Returns true if the process may serve. Otherwise starts the comparison if necessary, which takes up to 2 s unless it
 *  finds a proof. Call it on the main thread, with signals blocked. */
bool comparison_allows_serving(void);

/** Returns `text`, with the reason why the process refuses to serve and the remedy, or empty. Any thread. */
const char *comparison_copy_refusal(char text[ERR_TEXT_BYTES]);

/** Handles the fields about journals of a Recover request. The result is valid until this thread's next call. */
void comparison_handle(const Mcomp__V1__Recover *request, Mcomp__V1__RecoverResult *result);

/** Answers such a request in a process that does not serve. `caller` is NULL without TLS. Returns NULL for other
 *  requests, or if out of memory. */
struct outgoing *comparison_respond(const Mcomp__V1__Request *request, const struct identity *caller);

/** Stops and joins the thread, if it was started. Call it once. */
void comparison_stop(void);

#endif
