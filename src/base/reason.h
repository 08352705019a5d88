/* SPDX-License-Identifier: Apache-2.0 */
/** Reason codes. One accompanies each human-readable text that a program has to distinguish from others. */
#ifndef BASE_REASON_H
#define BASE_REASON_H

#include <stdint.h>

enum reason {
    /* The values of ReasonCode in mcomp.proto, which describes them. */
    REASON_NONE,
    REASON_OTHER,
    REASON_DISK_FULL,
    REASON_JOURNALS_DIFFER,
    REASON_NEEDS_SALVAGE,
    REASON_NEEDS_RECOVER,
    REASON_COPIES_OFF,
    REASON_PARTNER_ABSENT,
    REASON_PARTNER_REFUSES,
    REASON_STANDBY,
    REASON_PRIMARY_DOWN,
    REASON_STALE_COPY,
    REASON_GRID_FULL,
    REASON_OTHER_RIGHTS,
    REASON_QUOTA,

    /* Failures of a handshake. These are never sent. */
    REASON_CA_EXPIRED = 1000,
    REASON_NODE_EXPIRED,
    REASON_CLIENT_EXPIRED,
    REASON_PEER_REPORTS_EXPIRY, /* The peer finds that our certificate has expired, or is not valid yet. */
    REASON_REVOKED,
    REASON_IDENTITY_REFUSED, /* The node finds our certificate revoked, or does not know its user. */
    REASON_CONNECTIONS_FULL, /* The server runs, but admits no further connection. */
};

/** Returns the code to send. It is never 0, which tells the receiver that the sender has no code for its text. */
static inline uint32_t reason_to_wire(enum reason reason)
{
    return reason == REASON_NONE || reason >= REASON_CA_EXPIRED ? REASON_OTHER : reason;
}

#endif
