/* SPDX-License-Identifier: Apache-2.0 */
/** Lets a caller get from one status response what the public functions get from one each. */
#ifndef CLIENT_ADMIN_STATUS_H
#define CLIENT_ADMIN_STATUS_H

#include "client/call.h"
#include "mcomp_look.h"

/** Like node_status_query(), with the caller's request. */
MUST_CHECK enum mcomp_status node_status_request(struct mcomp *grid, uint32_t node, Mcomp__V1__StatusQuery *request,
                                                 query_taker *take, void *arg, uint32_t timeout_ms,
                                                 struct mcomp_error *error);

/** Decodes the arguments of a query_taker. Leaves status->node zero. */
void node_status_decode(const struct query *query, const Mcomp__V1__Response *response,
                        struct mcomp_node_status *status, struct mcomp_security *security,
                        struct mcomp_journal *journal, struct mcomp_disks *disks);

void copy_state_from_wire(struct mcomp_copy_state *to, const Mcomp__V1__StatusResult *from);

#endif
