/* SPDX-License-Identifier: Apache-2.0 */
/** The connection on which a primary sends the records of its segment to its partner, and questions, and hears how far that has come. docs/replication.md
 *
 *  All on one loop's thread, or on another one that keeps that from running. It is made when it is asked for, and not made again by itself. Records go from the
 *  segment's ring to the socket as they are, so they are dropped only when they are confirmed, or the connection is closed. */
#ifndef SERVER_REPLICATION_RECORD_SENDER_H
#define SERVER_REPLICATION_RECORD_SENDER_H

#include "core/council/table.h"
#include "net/link/dialler.h"

#define SENDER_IN_FLIGHT_MAX 64u /* messages without an answer */

/** A message that is not answered yet. */
struct sent {
    uint64_t id, question;
    uint64_t end; /* position behind its records, which the partner has when it answers */
};

/** Zeroed: closed. */
struct record_sender {
    /* set by the owner */
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;      /* whose records they are */
    struct segment *segment;     /* borrowed */
    /** The partner greets back. follows: it has the records of this reign before `applied`. Calls record_sender_begin(), or returns an error, which says why
     *  it is refused. `answered` comes soon, and then records can be sent. */
    enum mcomp_status (*greeted)(void *arg, bool follows, uint64_t applied, struct err *err);
    /** It has all records before `applied`, and has answered this question. Before that, which stripes differ, as it has found since the last answer. */
    void (*answered)(void *arg, uint64_t applied, uint64_t question);
    void (*differ)(void *arg, const uint32_t *stripes, size_t count);
    /** It could not be reached, or the connection is lost or closed. */
    void (*lost)(void *arg, const struct err *err);
    void *arg;
    /* its own */
    struct dialler dialler;
    uint64_t reign, row;         /* of the connection: what it says first */
    bool anew;                   /* the next message begins the copy anew */
    uint64_t next;               /* position of the next record to send */
    uint64_t last_question;      /* that was sent */
    uint64_t last_id;
    uint32_t in_flight;
    struct sent sent[SENDER_IN_FLIGHT_MAX]; /* by id */
};

/** Errors: those of dialler_open(). */
MUST_CHECK enum mcomp_status record_sender_open(struct record_sender *sender, struct ev_loop *loop, struct err *err);

/** `lost` is not called. */
static inline void record_sender_close(struct record_sender *sender)
{
    dialler_close(&sender->dialler);
}

/** Where the partner listens, for people. */
const char *record_sender_partner(const struct record_sender *sender);

/** Try to connect, as the primary of this row; `lost` is called if that fails. False: out of memory. There is no connection, nor an attempt to make one. */
MUST_CHECK bool record_sender_connect(struct record_sender *sender, const struct council_row *row);

/** In `greeted`: send the records from `first` on. anew: the partner's copy is to be filled from there on. */
void record_sender_begin(struct record_sender *sender, uint64_t first, bool anew);

/** Send what there is, and this question if it is a new one. Returns whether to do so again in a moment: somebody is writing a record, and will not tell. */
bool record_sender_send(struct record_sender *sender, uint64_t question);

/** Are there records for a whole message? */
bool record_sender_has_much(const struct record_sender *sender);

/** While a long message is on its way: when the partner has last taken a part of it. 0: nothing waits to leave. */
uint64_t record_sender_taken_ns(const struct record_sender *sender);

/** As record_sender_send(), on another thread than the loop's, and only if all that was sent before is answered: else an answer is on its way, and what
 *  there is follows that. looks: the thread looks for the answer, too (record_sender_look), so that need not wake the loop. Returns whether the loop has to be
 *  woken now. */
bool record_sender_send_at_once(struct record_sender *sender, uint64_t question, bool looks);

/** On another thread than the loop's: take what the partner has said by now. Returns whether the loop has to be woken. */
bool record_sender_look(struct record_sender *sender);

/** The loop's thread is to hear what the partner says, whoever looked for it until now. */
void record_sender_listen(struct record_sender *sender);

/** Not from within one of its calls. Calls `lost` if there was a connection, or an attempt to make one. */
static inline void record_sender_hang_up(struct record_sender *sender, const char *why)
{
    struct err err;
    err_set(&err, MCOMP_UNAVAILABLE, "%s", why);
    dialler_drop(&sender->dialler, sender->node, &err);
}

static inline enum dial_state record_sender_state(const struct record_sender *sender)
{
    return dialler_state(&sender->dialler, sender->node);
}

#endif
