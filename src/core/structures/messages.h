/* SPDX-License-Identifier: Apache-2.0 */
/** Builds the protocol's messages about structures, for the server and for snapshot files. Keys and values are
 *  borrowed, not copied. */
#ifndef CORE_STRUCTURES_MESSAGES_H
#define CORE_STRUCTURES_MESSAGES_H

#include "core/structures/reader.h"
#include "mcomp.pb-c.h"

/** Initializes a Value message. */
void value_message_init(Mcomp__V1__Value *to, const struct dict_value *value);

/** Initializes a Value message for a dictionary entry. Adds wall_offset_us to a limiter's time, which converts it to
 *  wall-clock time. */
void entry_value_message_init(Mcomp__V1__Value *to, const struct dict_value *value, int64_t wall_offset_us);

/** A DictEntry message with storage for its value. */
struct entry_message {
    Mcomp__V1__DictEntry entry;
    Mcomp__V1__Value value;
};
/** Fills in all fields except the key. now_us is the time by the dictionary's clock. */
void entry_message_init(struct entry_message *message, const struct dict_entry *entry, uint64_t now_us,
                        int64_t wall_offset_us);

/** Validates the count, limit and period of a DictAllow, which may be NULL, and stores them in *step. Errors:
 *  INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status allow_message_parse(const Mcomp__V1__DictAllow *allow, struct dict_step *step,
                                                 struct err *err);

/** Returns the Allowance message for the result of a rate limiter. */
Mcomp__V1__Allowance allowance_message(const struct dict_step_result *result);
#define DICT_NO_LIMITER_TEXT "the key holds a value that is not a rate limiter: use another key, or remove it"

/** A Job message with storage for its value. */
struct job_message {
    Mcomp__V1__Job job;
    Mcomp__V1__Value value;
};
/** Fills in the message. now_us is the time by the queue's clock. */
void job_message_init(struct job_message *message, const struct job *job, uint64_t now_us);
/** Adds the job's key, and the error and time of its failure. wall_offset_us converts the queue's time to wall-clock
 *  time. */
void job_message_add_details(struct job_message *message, const struct job *job, const struct job_details *details,
                             int64_t wall_offset_us);

/** A LogEntry message with storage for its value. */
struct event_message {
    Mcomp__V1__LogEntry entry;
    Mcomp__V1__Value value;
};
/** Parses `count` log entries from [at, end), numbered from `first`, and appends them to result->entries. That array
 *  and `messages` must have `count` elements. Returns false at a damaged entry, whose index is then
 *  result->n_entries. */
MUST_CHECK bool event_messages_init(struct event_message *messages, const uint8_t *at, const uint8_t *end,
                                    uint64_t first, uint32_t count, Mcomp__V1__LogReadResult *result);

/** Returns the kind of structure that an OpenPart requires. */
static inline enum dictionary_kind open_part_kind(const Mcomp__V1__OpenPart *open)
{
    return open->dict    ? DICTIONARY_PLAIN
           : open->jobs  ? DICTIONARY_QUEUE
           : open->log   ? DICTIONARY_LOG
           : open->table ? DICTIONARY_TABLE
                         : DICTIONARY_ANY;
}

static inline bool open_part_may_create(const Mcomp__V1__OpenPart *open)
{
    return open->dict || open->jobs || open->log || (open->table && open->table->format);
}

#define DICT_IS_TABLE_TEXT "this is a table, and no dictionary: open it as one, or use 'mcomp table'"
/** Returns true if the OpenPart may come from a program that takes the structure for a dictionary. */
static inline bool open_part_expects_no_table(const Mcomp__V1__OpenPart *open)
{
    return !open->table && !open->part->id && !open->min_bytes && !open->maintenance;
}

/** Storage for the submessages of an OpenPartResult. */
struct part_message {
    Mcomp__V1__DictState dict;
    Mcomp__V1__DictOptions dict_options;
    Mcomp__V1__JobState jobs;
    Mcomp__V1__JobOptions job_options;
    Mcomp__V1__LogState log;
};
/** Sets the id and the state in an initialized *result, which then points into *message. */
void part_message_init(struct part_message *message, const struct dict *dict, const struct structure_usage *usage,
                       Mcomp__V1__OpenPartResult *result);

#endif
