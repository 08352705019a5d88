/* SPDX-License-Identifier: Apache-2.0 */
/** Validation and message helpers shared by the requests on structures. They are defined in op_dict.c unless noted. */
#ifndef SERVER_STRUCTURES_DICT_MESSAGE_H
#define SERVER_STRUCTURES_DICT_MESSAGE_H

#include "core/structures/messages.h"
#include "server/structures/job_queue.h"

MUST_CHECK enum mcomp_status dict_check_part(const struct node *node, const Mcomp__V1__Part *part, struct err *err);
MUST_CHECK enum mcomp_status dict_check_key(const ProtobufCBinaryData *key, struct err *err);

/** Converts a validated Part message to a region of this node's segment. */
struct structure_ref structure_ref_from_part(const struct node *node, const Mcomp__V1__Part *part);

/** Finishes a request that was not executed. Replies with `err` if the outcome is UNDONE, and otherwise defers the
 *  request. */
enum execute_result dict_reply_not_executed(const struct node *node, const struct wire_request *request,
                                            struct reply *reply, enum segment_outcome outcome, const struct err *err);

/** Like reply_put(), for the result of a scan. Enlarges the reply for long values, which takes a worker, and counts its
 *  bytes as read. */
enum execute_result dict_reply_scan(const struct node *node, const struct wire_request *request, struct reply *reply,
                                    Mcomp__V1__Response__ResultCase which, void *result);

/* In step_message.c. */

/** Converts a Value message that has passed dict_parse_value(). The data points into the message. */
static inline struct dict_value dict_value_from_message(const Mcomp__V1__Value *value)
{
    enum dict_type type = (enum dict_type)value->value_case;
    if (type == DICT_INTEGER || type == DICT_REAL) /* The integer and the real are at the same offset in the union. */
        return (struct dict_value){type, DICT_NUMBER_BYTES, (const uint8_t *)&value->integer};
    return (struct dict_value){type, (uint32_t)value->data.len, value->data.data};
}

/** Validates a Value message of at most bytes_max bytes and converts it. to->data points into the message. */
MUST_CHECK enum mcomp_status dict_parse_value(const Mcomp__V1__Value *value, uint32_t bytes_max, struct dict_value *to,
                                              struct err *err);

/** Validates a time to live, and stores it in *step. */
MUST_CHECK enum mcomp_status dict_parse_expiry(uint64_t expire_ms, struct dict_step *step, struct err *err);

/** Validates a Step message and converts it. Its part must have passed dict_check_part(). Keys and values point into
 *  the message. */
MUST_CHECK enum mcomp_status step_parse(const struct node *node, const Mcomp__V1__Step *message, struct step *step,
                                        struct err *err);

/** Returns true if the step's result may contain an entry or a job. */
bool step_returns_value(const Mcomp__V1__Step *message);

struct dict_scan_options {
    bool only_keys;        /* Long values are not loaded, so the callback must not use values. */
    const uint8_t *prefix; /* Only keys that start with these bytes are visited. */
    size_t prefix_bytes;
};
/* A scan stops after reading this many bytes of blocks, however few entries have matched. */
#define DICT_SCAN_BLOCK_BYTES (4u << 20)

/** Callback for dict_scan(). Returns false if it runs out of memory. */
typedef bool dict_visit_entry(void *arg, const struct dict_entry *entry);
/** Visits the entries of some blocks that match `options`, starting at the cursor *from. Sets *from to the next cursor,
 *  or to 0 at the end. */
MUST_CHECK enum segment_outcome dict_scan(const struct executor *executor, const struct structure_ref *structure,
                                          uint64_t now_ms, uint64_t *from, const struct dict_scan_options *options,
                                          dict_visit_entry *visit, void *arg, struct err *err);
/* Enough for one dict_scan(): an entry is at most a quarter larger in a message than in its block. */
#define DICT_SCAN_REPLY_BYTES (192u << 10)

/** Growable array of the messages that a scan has collected. All zeros is an empty array. */
struct dict_list {
    void **message; /* Allocated in the arena. */
    size_t count, capacity;
};
/** Appends a message. Returns false if memory runs out or `message` is NULL. */
bool dict_list_add(struct arena *arena, struct dict_list *list, void *message);

/* In op_jobs.c. */
struct structure_ref job_queue_from_part(const struct node *node, const Mcomp__V1__Part *part);
MUST_CHECK enum mcomp_status job_wait_check_time(uint32_t wait_ms, struct err *err);

/** Validates a queue step and converts it. Its value points into the message. Returns UNIMPLEMENTED for any other
 *  step. */
MUST_CHECK enum mcomp_status job_step_parse(const Mcomp__V1__Step *from, struct job_step *step, struct err *err);

/** For a request that reads many blocks without locks. Returns true, and sets reply->wait, while entries of the part
 * are being moved. */
bool dict_reader_must_wait(const struct node *node, const struct structure_ref *structure, struct reply *reply);

#endif
