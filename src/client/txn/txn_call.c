/* SPDX-License-Identifier: Apache-2.0 */
/** Calls about transactions: synchronous, asynchronous, and those that are made of others. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/le.h"
#include "client/call.h"
#include "client/operation_functions.h"
#include "client/regions/region_io.h"
#include "client/structures/refresher.h"
#include "client/submit.h"
#include "client/txn/txn_steps.h"

static enum mcomp_status commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission wanted = {.kind = WIRE_OP_EXECUTE, .txn = txn};
    enum mcomp_status status = txn->steps ? txn_steps_locate(txn, error) : MCOMP_OK;
    if (status != MCOMP_OK)
        return status;
    return txn->region ? region_io_commit(txn, timeout_ms, error) : call_sync(txn->grid, &wanted, timeout_ms, NULL, error);
}

/** Returns true, and marks the structures as stale, if the commit has failed because one is full or has moved. */
static bool needs_refresh(struct mcomp_txn *txn, enum mcomp_status status, const struct mcomp_error *error)
{
    bool is_gone = status == MCOMP_NOT_FOUND && error->node == MCOMP_NO_NODE; /* the transaction's own region */
    return status != MCOMP_OK && !is_gone && txn_steps_are_stale(txn, status);
}

/** Dictionaries and queues that are elsewhere by now are found again, and full ones grow, if they can. */
static enum mcomp_status commit_steps(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t end_ns = region_io_deadline_ns(txn->grid, timeout_ms);
    struct mcomp_error own;
    error = error ? error : &own;
    for (;;) {
        enum mcomp_status status = commit(txn, region_io_remaining_ms(end_ns), error);
        if (status == MCOMP_OK && txn->steps->out_of_memory)
            return error_set(error, MCOMP_RESOURCE_EXHAUSTED, 0, MCOMP_NO_NODE, "it was committed, but there is no memory for a result");
        if (!needs_refresh(txn, status, error))
            return status;
        status = region_io_check_retry(end_ns, STRUCTURE_KEPT_MOVING, error);
        for (uint32_t i = 0; i < txn->steps->count && status == MCOMP_OK; i++)
            status = txn->steps->step[i].location->refresh(txn->steps->step[i].location, region_io_remaining_ms(end_ns), error);
        if (status != MCOMP_OK)
            return status;
    }
}

enum mcomp_status mcomp_txn_commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_txn_result *result, struct mcomp_error *error)
{
    MC_ASSERT(!txn->under_way);
    txn->result = (struct mcomp_txn_result){0};
    enum mcomp_status status = txn->steps ? commit_steps(txn, timeout_ms, error) : commit(txn, timeout_ms, error);
    if (txn->result.outcome == 0) /* it was not begun */
        txn->result.outcome = MCOMP_TXN_NOT_DONE;
    if (result)
        *result = txn->result;
    return status;
}

/* ---- on a queue ---- */

enum mcomp_status txn_relocate(struct submission *submission, struct mcomp_error *error)
{
    return submission->txn->steps ? txn_steps_locate(submission->txn, error) : MCOMP_OK;
}

static enum mcomp_status submit_commit(struct mcomp_queue *queue, struct submission *submission, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                       struct mcomp_error *error)
{
    enum mcomp_status status = txn_relocate(submission, error);
    return status != MCOMP_OK ? status : submit_async(queue, submission, timeout_ms, callback, arg, error);
}

static void complete_commit(void *arg, const struct mcomp_completion *completion)
{
    const struct mcomp_txn *txn = arg;
    txn->steps->queued.callback(txn->steps->queued.arg, completion);
}

static enum mcomp_status resume_commit(void *arg, struct mcomp_error *error);

/** Parks the commit until the location of its next step has been refreshed. Returns false like refresher_park(). */
static bool park_commit(struct mcomp_txn *txn)
{
    struct queued_commit *queued = &txn->steps->queued;
    bool is_full = txn->steps->refusal == (int)MCOMP__V1__REFUSAL__REFUSAL_FULL;
    const struct stale_call call = {txn->steps->step[queued->next_step++].location, queued->deadline_ns, is_full, resume_commit, complete_commit, txn};
    return refresher_park(queued->queue, &call);
}

static void on_commit_done(void *arg, const struct mcomp_completion *completion)
{
    struct mcomp_txn *txn = arg;
    txn->steps->queued.next_step = 0;
    if (needs_refresh(txn, completion->status, completion->error) && park_commit(txn))
        txn->steps->queued.queue->called_back--; /* the program does not see this completion */
    else
        complete_commit(txn, completion);
}

static enum mcomp_status resume_commit(void *arg, struct mcomp_error *error)
{
    struct mcomp_txn *txn = arg;
    struct queued_commit *queued = &txn->steps->queued;
    for (; queued->next_step < txn->steps->count; queued->next_step++)
        if (location_is_stale(txn->steps->step[queued->next_step].location, NULL))
            return park_commit(txn) ? MCOMP_OK : error_memory(error);
    struct submission submission = {.kind = WIRE_OP_EXECUTE, .txn = txn, .has_default_timeout = queued->has_default_timeout, .is_resumed = true};
    return submit_commit(queued->queue, &submission, region_io_remaining_ms(queued->deadline_ns), on_commit_done, txn, error);
}

enum mcomp_status mcomp_queue_txn(struct mcomp_queue *queue, struct mcomp_txn *txn, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                  struct mcomp_error *error)
{
    MC_ASSERT(!txn->under_way && txn->grid == queue->grid);
    struct submission submission = {.kind = WIRE_OP_EXECUTE, .txn = txn};
    if (!txn->steps || txn->steps->count == 0 || !queue->follows_structures)
        return submit_commit(queue, &submission, timeout_ms, callback, arg, error);
    txn->steps->queued = (struct queued_commit){queue, callback, arg, submit_deadline_ns(txn->grid, submit_timeout_ms(txn->grid, timeout_ms)), 0,
                                                timeout_ms == MCOMP_TIMEOUT_DEFAULT};
    return submit_commit(queue, &submission, timeout_ms, on_commit_done, txn, error);
}

/* ---- in one call ---- */

static enum mcomp_status commit_and_clear(struct mcomp_txn *txn, enum mcomp_status added, struct mcomp_txn_result *result, uint32_t timeout_ms,
                                          struct mcomp_error *error)
{
    enum mcomp_status status = added == MCOMP_OK ? mcomp_txn_commit(txn, timeout_ms, result, error) : added;
    txn_clear(txn);
    return status;
}

enum mcomp_status mcomp_read_atomic(struct mcomp *grid, uint64_t address, void *buffer, size_t length, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    struct mcomp_txn txn;
    txn_init(&txn, grid);
    return commit_and_clear(&txn, mcomp_txn_read(&txn, address, buffer, length, error), NULL, timeout_ms, error);
}

enum mcomp_status mcomp_write_atomic(struct mcomp *grid, uint64_t address, const void *data, size_t length, uint32_t timeout_ms,
                                     struct mcomp_error *error)
{
    struct mcomp_txn txn;
    txn_init(&txn, grid);
    return commit_and_clear(&txn, mcomp_txn_write(&txn, address, data, length, error), NULL, timeout_ms, error);
}

/** A word's values as they stand in the grid. */
struct word {
    uint8_t expected[ATOMIC_WORD_BYTES], desired[ATOMIC_WORD_BYTES];
};

static enum mcomp_status add_word(struct mcomp_txn *txn, const struct mcomp_mcas_word *from, struct word *word, struct mcomp_error *error)
{
    const struct split_size *size = &txn->grid->segment;
    le64_put(word->expected, from->expected);
    le64_put(word->desired, from->desired);
    enum mcomp_status status = mcomp_txn_compare(txn, from->address, word->expected, ATOMIC_WORD_BYTES, error);
    if (status == MCOMP_OK && split_on_node(size, from->address, ATOMIC_WORD_BYTES) != ATOMIC_WORD_BYTES)
        status = error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the word at 0x%" PRIx64 " spans two nodes; it must be on a single node",
                           from->address);
    return status == MCOMP_OK ? mcomp_txn_write(txn, from->address, word->desired, ATOMIC_WORD_BYTES, error) : status;
}

enum mcomp_status mcomp_mcas(struct mcomp *grid, const struct mcomp_mcas_word *words, size_t count, bool *swapped, uint32_t timeout_ms,
                             struct mcomp_error *error)
{
    struct mcomp_txn txn;
    struct mcomp_txn_result result = {.outcome = MCOMP_TXN_NOT_DONE};
    txn_init(&txn, grid);
    struct word *made = calloc(count + 1, sizeof *made);
    enum mcomp_status status = made ? MCOMP_OK : error_memory(error);
    for (size_t i = 0; i < count && status == MCOMP_OK; i++)
        status = add_word(&txn, &words[i], &made[i], error);
    status = commit_and_clear(&txn, status, &result, timeout_ms, error);
    free(made);
    *swapped = status == MCOMP_OK;
    return result.outcome == MCOMP_TXN_COMPARE_FAILED ? MCOMP_OK : status;
}
