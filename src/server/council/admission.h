/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps a process out of the council unless it runs at the address that this voter's configuration lists for it.
 *
 *  A machine that returns after it was replaced must not evict its replacement. Incarnation numbers show that at any
 *  address, but only the address shows it for a process of version 0.9, or one that has been reset.
 *
 *  Each process reports the address in its own file. Two files may name the same place differently, as while IP
 *  addresses are changed to host names. So if the texts differ, the voter asks the process at the listed address what
 *  it reports. The sender is refused meanwhile, and retries. */
#ifndef SERVER_COUNCIL_ADMISSION_H
#define SERVER_COUNCIL_ADMISSION_H

#include <ev.h>

#include "config/config.h"
#include "copies.pb-c.h"
#include "net/tls/channel.h"

struct council_voter;

/** Use only on the loop's thread. The owner sets the first three fields, and zeroes the rest. */
struct council_admission {
    const struct config *config;      /* borrowed */
    uint32_t node;                    /* This voter's node. */
    struct ev_loop *loop;             /* borrowed */
    struct address_verifier *side[2]; /* owned; for home and second processes; NULL until an address differs */
};

/** Checks the address of a new connection's sender, without blocking. Passes a sender that is NULL, reports no address,
 *  or is not a process of this grid: the caller's own checks deal with those.
 *  Errors: FAILED_PRECONDITION, RESOURCE_EXHAUSTED, those of dialler_open(). */
MUST_CHECK enum mcomp_status council_admission_check(struct council_admission *admission,
                                                     const struct identity *identity,
                                                     const Mcomp__Copies__V1__Sender *sender, struct err *err);

/** Returns true if a connection's first poll comes from a superseded process (core/council/incarnation.h), according to
 *  the table of `voter`. A table that lags cannot cause a wrong refusal, so the voter need not be the leader. */
bool council_admission_is_superseded(const struct council_admission *admission, struct council_voter *voter,
                                     const struct identity *identity, const Mcomp__Copies__V1__Ask *ask);

/** Ends all address queries, and frees their memory. Safe on a zeroed struct. */
void council_admission_close(struct council_admission *admission);

#endif
