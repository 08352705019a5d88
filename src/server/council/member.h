/* SPDX-License-Identifier: Apache-2.0 */
/** This process's seat at the council: asks the leader again and again for the row of its node, and passes on what it wishes. On a voter it is also where the
 *  table is kept, and the leader's judgement. A thread of its own, with a loop; memory and clients are none of its business. docs/replication.md */
#ifndef SERVER_COUNCIL_MEMBER_H
#define SERVER_COUNCIL_MEMBER_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/council/table.h"
#include "net/tls/channel.h"

struct council_member;

struct council_member_options {
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;
    bool has_copy; /* its memory is there, and not lost: what START says */
    /** There is a newer row, or it is known now. On the seat's thread: to wake another, not to ask for the row. */
    void (*changed)(void *arg);
    void *arg;
};

/** Begin to ask: START first. Errors: those of consensus_open() on a voter, of pthread_create(3). */
MUST_CHECK enum mcomp_status council_member_open(struct council_member **member, const struct council_member_options *options, struct err *err);

/** START once more, as a new process would: whatever this one was to the council is over, and council_member_row() waits until that has counted. Any thread. */
void council_member_start_again(struct council_member *member, bool has_copy);

/** The newest row that this process has read and may act on: its own START has counted in it. False: there is none yet, and `text` says what it waits for.
 *  Any thread. */
bool council_member_row(struct council_member *member, struct council_row *row, char text[ERR_TEXT_BYTES]);

/** What it wishes from now on, until the row changes: BACKUP, SWITCH, OUT (of its partner), or NOTHING, which takes back only what has not been requested yet.
 *  seen: the entry of the row that the wish is about. Any thread. */
void council_member_wish(struct council_member *member, enum council_kind wish, uint64_t seen);

/** A connection whose first frame was no client's: a Request with `ask` or `join` (proto/copies.proto). Takes the channel over. bytes: all that has been
 *  received of it, from that frame on. Any thread. */
void council_member_take(struct council_member *member, struct channel *channel, const uint8_t *bytes, size_t count);

/** So many connections for the council a process may have: they come on top of max_connections, so that clients keep no server from being heard. */
static inline uint32_t council_member_connections_max(const struct config *config)
{
    return config->copies > 1 ? 2 * config->nodes + 8 : 0;
}

void council_member_close(struct council_member *member);

#endif
