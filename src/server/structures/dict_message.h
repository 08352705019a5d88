/* SPDX-License-Identifier: Apache-2.0 */
/** What requests about dictionaries and queues have in common: checks, and values in messages. In op_dict.c, unless said otherwise. */
#ifndef SERVER_STRUCTURES_DICT_MESSAGE_H
#define SERVER_STRUCTURES_DICT_MESSAGE_H

#include "core/structures/messages.h"
#include "server/structures/job_queue.h"

MUST_CHECK enum mcomp_status dict_check_part(const struct node *node, const Mcomp__V1__Part *part, struct err *err);
MUST_CHECK enum mcomp_status dict_check_key(const ProtobufCBinaryData *key, struct err *err);

struct dictionary dict_place(const struct node *node, const Mcomp__V1__Part *part);

/** The reply when nothing was done. err: why, if outcome is UNDONE. */
enum executed dict_not_done(const struct node *node, const struct wire_request *request, struct reply *reply, enum segment_outcome outcome,
                            const struct err *err);

/** reply_put() of a scan, whose bytes count as read by the client, and which may have long values. Workers. */
enum executed dict_put_scanned(const struct node *node, const struct wire_request *request, struct reply *reply, Mcomp__V1__Response__ResultCase which,
                               void *result);

/* In step_message.c. */

/** Maximum size of an encoded StepResult with its length prefix, not counting a value that is not a number. */
#define STEP_RESULT_BYTES 64u

/** Validates a Value message of at most bytes_max bytes and converts it. to->data points into the message. */
MUST_CHECK enum mcomp_status dict_take_value(const Mcomp__V1__Value *value, uint32_t bytes_max, struct dict_value *to, struct err *err);

/** Validates a Step message and converts it. Its part must have passed dict_check_part(). Keys and values point into the message. */
MUST_CHECK enum mcomp_status step_parse(const struct node *node, const Mcomp__V1__Step *message, struct step *step, struct err *err);

/** Returns true if the step's result may contain an entry or a job. */
bool step_returns_value(const Mcomp__V1__Step *message);

/** For each entry of some blocks, from the slot *from on, which becomes that of the next call; 0: that was all. False from visit(): out of memory.
 *  only_keys: long values are not read, and `visit` must not look at values. */
typedef bool dict_visit_entry(void *arg, const struct dict_entry *entry);
MUST_CHECK enum segment_outcome dict_scan(const struct executor *with, const struct dictionary *at, uint64_t now_ms, uint64_t *from, bool only_keys,
                                          dict_visit_entry *visit, void *arg, struct err *err);
#define DICT_SCAN_REPLY_BYTES (192u << 10) /* which is enough for what one call visits: in a message, an entry takes at most a quarter more than in the block */

/** Messages that a scan has found; zeroed: none. */
struct dict_list {
    void **message; /* of the arena */
    size_t count, room;
};
/** message: NULL, out of memory. False: that. */
bool dict_list_add(struct arena *arena, struct dict_list *list, void *message);

/* In op_jobs.c. */

/** Check a step on a queue, and take it from the message; all is borrowed. UNIMPLEMENTED: it is none. */
MUST_CHECK enum mcomp_status jobs_take_step(const Mcomp__V1__Step *from, struct job_step *step, struct err *err);

#endif
