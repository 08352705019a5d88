/* SPDX-License-Identifier: Apache-2.0 */
/** Finds nodes that have moved, by the rules in docs/reference/writing-a-client.md, "Finding nodes".
 *
 *  Connections report their results. While a node keeps failing, a background thread searches for it, and updates the
 *  handle's addresses for the next attempt. The functions are thread-safe, unless noted. */
#ifndef CLIENT_CONN_LOCATOR_H
#define CLIENT_CONN_LOCATOR_H

#include "client/handle.h"
#include "net/wire/wire.h"

#define ADDRESS_SEPARATORS ", \t\n" /* separators in an address list */

/** Creates the locator of a handle whose configuration is loaded. Returns NULL if out of memory. */
struct locator *locator_open(struct mcomp *grid);

/** Cancels a running search, and waits for it. Accepts NULL. */
void locator_close(struct locator *locator);

/** Records the address list by which the grid was discovered, before the handle is used. Returns false if out of
 *  memory. */
MUST_CHECK bool locator_set_seeds(struct locator *locator, const char *addresses);

/** Records that a node has accepted Hello, and adds its second process if that was unknown. */
void locator_record_success(struct locator *locator, uint32_t node, const Mcomp__V1__HelloResult *hello);

/** Records a failed attempt to connect, and starts a search if one is due. */
void locator_record_failure(struct locator *locator, uint32_t node);

/** Records that something other than the node responded. Returns true if the caller should count this as a failed
 *  attempt and retry, and false if no search can help. */
bool locator_record_mismatch(struct locator *locator, uint32_t node);

/** Appends an unreachable node's previous address to its error, or the setting to check if only others were reached. */
void locator_append_remedy(struct locator *locator, uint32_t node, struct err *err);

#endif
