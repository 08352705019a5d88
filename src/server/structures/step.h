/* SPDX-License-Identifier: Apache-2.0 */
/** Transactions that consist of steps on dictionaries, job queues and event logs. This layer does not depend on the
 *  protocol's messages.
 *
 *  There are two executors. multi_step.h handles any transaction. A lone step goes to dictionary_execute(),
 *  job_queue_execute() or event_log_append(), which need fewer instructions. This header has what they
 *  share: the types, the submission to the segment, and the retry loop. */
#ifndef SERVER_STRUCTURES_STEP_H
#define SERVER_STRUCTURES_STEP_H

#include "base/text.h"
#include "core/structures/jobs.h"
#include "server/structures/dictionary.h"
#include "server/structures/long_value/long_value_refs.h"

/** Maximum size of an encoded StepResult with its length prefix, not counting a value that is not a number. */
#define STEP_RESULT_BYTES 64u

/** One operation on one structure. */
struct step {
    struct structure_ref structure;
    /* Operation on a dictionary or log; its kind is 0 for a queue. The executor sets its hash. */
    struct dict_step dict;
    struct job_step job; /* Operation on a job queue; its kind is 0 for other structures. */
    /** Encodes the result into all `answer_bytes` of `answer`. A step on a queue gets `job`; one with a key, and any
     *  other step, gets `result`. Must not block. A take fills only job_take_answer_bytes(). */
    void (*encode)(const struct step *step, const struct dict_step_result *result, const struct job *job);
    uint8_t *answer; /* This step's part of the transaction's answer. Set by the executor. */
    uint32_t answer_bytes;
    bool is_full;               /* The region is known to be full, so refuse the step if it needs space. */
    struct long_refs refs;      /* Long values that the step has encountered. */
    struct structure_time time; /* Out: when the step was executed. Set before encode() is called. */
};

/** Tells requests that wait for a job when to try again. */
struct job_wakeup {
    /* segment_page_writes() at job_queue_header_offset() before the search. A job that is added later changes it. */
    uint64_t page_writes;
    uint64_t due_us;     /* When the next job is due, by the queue's clock, or 0 if there is none. */
    uint64_t now_us;     /* Current time by the queue's clock. */
    uint32_t ready_jobs; /* Only from job_queue_peek(), which may stop counting at 2. */
};

/** A transaction with steps, or this node's part of one. It is atomic. The steps run in order, and each sees the
 *  changes of the earlier ones. Compares, reads and adds see the state before the transaction. They must not change the
 *  region of a step. */
struct step_txn {
    struct step *steps;  /* Their regions are identical or disjoint. JOB_TAKE must be the transaction's only content. */
    uint32_t step_count; /* 1 to MULTI_STEP_MAX. */
    uint32_t item_count; /* At most MULTI_STEP_ITEMS_MAX. */
    const struct txn_item *items;           /* Compares, reads, writes and adds of addresses. */
    struct segment_difference *differences; /* Out: the failed compares, as in struct segment_items. */
    uint32_t difference_count;
    uint32_t participant_count;
    /* NULL to execute the transaction. Otherwise it is prepared, and `id` is required. */
    const struct lane_participant *participants;
    const struct lane_id *id; /* The caller holds this session's lock. If NULL, the outcome is not recorded. */
    uint64_t owner;           /* User who must own the session, or 0 for any. */
    uint8_t *answer; /* Out, also recorded: the bytes read, the old values of adds, each step's result, then zeros. */
    uint32_t answer_bytes;
    bool may_wait;            /* JOB_TAKE: if no job is due, set must_wait and return UNDONE instead of aborting. */
    bool must_wait;           /* Out: no job is due, so the request must wait. */
    struct job_wakeup wakeup; /* Out: set if JOB_TAKE succeeded or must wait. */
    /* Out: the outcome. failed_compare is a compare's index, or a refusal with the bit STEP_REFUSAL. */
    struct txn_sessions_result result;
};

/** Returns true if the transaction is one step and nothing else, and is not being prepared. */
static inline bool step_txn_is_single(const struct step_txn *txn)
{
    return txn->step_count == 1 && txn->item_count == 0 && !txn->participants;
}

/** Returns true for a queue step with a de-duplication key. It uses several blocks, so only multi_step.h can execute
 *  it. */
static inline bool step_has_job_key(const struct step *step)
{
    return step->job.kind && step->job.details.key_bytes > 0;
}

/** Returns the maximum size of the key and value that the step stores. For a job, this includes its details record. */
static inline uint32_t step_entry_bytes(const struct step *step)
{
    const struct job_details *details = &step->job.details;
    if (!step->job.kind)
        return dict_step_bytes(&step->dict);
    if (details->error_bytes > 0) /* The record may also have a key. */
        return JOB_RECORD_BYTES + JOB_UNIQUE_KEY_BYTES_MAX + details->error_bytes;
    uint32_t job_bytes = JOBS_KEY_BYTES + DICT_STORED_BYTES_MAX - DICT_VALUE_BYTES_MAX + step->job.value.bytes;
    return details->key_bytes > 0 ? job_bytes + JOB_RECORD_BYTES + details->key_bytes : job_bytes;
}

/** Executes or prepares `items` in the segment, and sets txn->result. The outcome is recorded in the session if the
 *  transaction has an id. */
static inline enum segment_outcome step_txn_submit(const struct executor *executor, struct step_txn *txn,
                                                   struct segment_items *items)
{
    if (!txn->id)
        return txn_sessions_execute_once(executor->node->sessions, executor->writer, executor->may_sleep, items,
                                         &txn->result);
    const struct txn_request work = {.message = txn->participants ? TXN_PREPARE : TXN_EXECUTE,
                                     .id = *txn->id,
                                     .items = items,
                                     .participants = txn->participants,
                                     .participant_count = txn->participant_count,
                                     .owner = txn->owner};
    return txn_sessions_apply(executor->node->sessions, executor->writer, executor->may_sleep, &work, &txn->result);
}

/* ---- the retry loop ---- */

/** Attempts on an I/O thread before a worker takes over. There may be many, for example if thousands of jobs must be
 *  marked as failed. */
#define STEP_INLINE_ATTEMPTS 20u

/** What to do after an attempt has returned SEGMENT_UNDONE. */
enum step_retry {
    STEP_RETRY_NO,
    STEP_RETRY_LOOKUP, /* The data has moved since the lookup. */
    STEP_RETRY_CLEANUP /* A block is full or out of date, so call clean_up() first. */
};

/** The phases of an executor. Each gets the executor's context. */
struct step_callbacks {
    enum segment_outcome (*find)(void *context); /* Looks up the blocks, without locking them. */
    enum segment_outcome (*attempt)(void *context, enum step_retry *retry); /* Runs the transaction on these blocks. */
    enum segment_outcome (*clean_up)(void *context); /* Frees space or tidies a block, in a separate transaction. */
};

/** Runs a transaction until it has an outcome or fails. Returns SEGMENT_BUSY if an I/O thread has used up its
 *  attempts. */
static ALWAYS_INLINE enum segment_outcome step_retry_loop(const struct executor *executor,
                                                          const struct step_callbacks callbacks, void *context)
{
    for (uint32_t attempts = 0; attempts < STEP_INLINE_ATTEMPTS || executor->may_sleep; attempts++) {
        enum step_retry retry;
        enum segment_outcome outcome = callbacks.find(context);
        if (outcome != SEGMENT_DONE)
            return outcome;
        outcome = callbacks.attempt(context, &retry);
        if (outcome != SEGMENT_UNDONE || retry == STEP_RETRY_NO)
            return outcome;
        outcome = retry == STEP_RETRY_CLEANUP ? callbacks.clean_up(context) : SEGMENT_DONE;
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
    return SEGMENT_BUSY;
}

/** Prefixes an error with the key of a dictionary step, and returns its code. The step's index would not help the user,
 *  because clients split a batch into several transactions. */
static inline enum mcomp_status step_wrap_error(const struct step *step, struct err *err)
{
    char key[TEXT_QUOTE_BYTES];
    if (step->job.kind)
        return err->code;
    text_escape(key, sizeof key, (const char *)step->dict.key, step->dict.key_bytes);
    return err_wrap(err, err->code, "key \"%s\"", key);
}

#endif
