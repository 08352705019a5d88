/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/job_queue.h"

#include <string.h>

#include "base/le.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/structure_clock.h"
#include "server/structures/structure_table.h"

#define DUE_BYTES 8u        /* Size of a block's due time. */
#define DUES_READ_MAX 1024u /* Number of due times read at once. */
#define HEAD_BYTES (JOBS_HEAD_AT + sizeof(struct jobs_head))

uint64_t job_queue_started_us(const struct node *node, const struct structure_time *time)
{
    if (time->is_unused) /* The queue has never had a job. */
        return 0;
    uint64_t first_us = structure_table_first_queue_use(node->structures, time->uptime_us);
    uint64_t serving_us = time->uptime_us > first_us ? time->uptime_us - first_us : 0;
    return time->now_us > serving_us ? time->now_us - serving_us : 0;
}

static enum segment_outcome read_head(const struct executor *with, const struct dictionary *at, struct jobs_head *head)
{
    return segment_read(with->node->segment, job_queue_place(at), sizeof *head, (uint8_t *)head, with->may_sleep);
}

/* ---- one step ---- */

/** State of one step on a queue. */
struct doing {
    struct dict_lookup spot;
    struct step_txn *txn;
    struct step *step;
    uint8_t key[JOBS_KEY_BYTES];
    uint64_t number;         /* Number of the job, except for TAKE. */
    uint64_t due_us;         /* TAKE: due time of the chosen block, or 0 if no job is due. */
    uint64_t others_due_us;  /* TAKE: earliest due time of the other blocks, or 0 if they have no jobs. */
    bool is_untidy;
    struct jobs_change change;
};

static bool is_take(const struct doing *doing)
{
    return doing->step->job.kind == JOB_TAKE;
}

/** Fills in the view from the locked bytes and returns the block. Returns NULL if the lookup is out of date or an error was set. */
static const uint8_t *look(struct doing *doing, const uint8_t *bytes, struct jobs_view *view)
{
    struct dict_lookup *spot = &doing->spot;
    const uint8_t *region = bytes + spot->at->offset;
    if (!is_take(doing)) {
        view->block = dict_lookup_look(spot, bytes);
    } else {
        struct dict dict;
        if (dict_lookup_take_head(spot->at, region, &dict, spot->err) != MCOMP_OK)
            return NULL;
        spot->moved = dict.slots != spot->dict.slots || le64_get(region + dict_due_at(&dict, spot->block)) != doing->due_us;
        view->block = spot->moved ? NULL : region + dict_block_at(&dict, spot->block);
    }
    if (!view->block)
        return NULL;
    view->dict = &spot->dict;
    memcpy(&view->head, region + JOBS_HEAD_AT, sizeof view->head);
    view->due_us = le64_get(region + dict_due_at(&spot->dict, spot->block));
    view->now_us = spot->now_us;
    view->started_us = job_queue_started_us(spot->with->node, &doing->step->time);
    spot->moved = doing->step->job.kind == JOB_PUT && !doing->step->job.number && view->head.last + 1 != doing->number; /* Another put took this number. */
    return spot->moved ? NULL : view->block;
}

static void store(const struct doing *doing, const uint8_t *bytes, const uint8_t *block, struct segment_step *step)
{
    const struct jobs_change *change = &doing->change;
    const struct dict_lookup *spot = &doing->spot;
    for (uint32_t i = 0; i < change->block.store_count; i++) {
        const struct dict_store *one = &change->block.store[i];
        step->store[step->store_count++] = (struct step_store){(uint64_t)(block - bytes) + one->at, one->bytes, one->data};
    }
    step->store[step->store_count++] = (struct step_store){spot->at->offset + dict_due_at(&spot->dict, spot->block), DUE_BYTES, &change->due_us};
    if (change->has_head)
        step->store[step->store_count++] = (struct step_store){job_queue_place(spot->at), sizeof change->head, &change->head};
}
_Static_assert(DICT_STORES_MAX + 2 <= STEP_STORES_MAX, "all stores of a queue fit");

/** Records the long values that the step involves. Returns false if the step cannot proceed yet. */
static bool meet_long(struct doing *doing)
{
    struct jobs_change *change = &doing->change;
    uint8_t key[JOBS_KEY_BYTES];
    jobs_key(is_take(doing) ? change->job.number : doing->number, key);
    return long_refs_note(&doing->step->refs, doing->spot.with->may_sleep, dict_hash(&doing->spot.dict, key, sizeof key),
                          is_take(doing) ? &change->job.value : NULL, &change->gone);
}

static enum step_says run_step(struct segment_step *step, const uint8_t *bytes)
{
    struct doing *doing = step->arg;
    struct jobs_view view;
    const uint8_t *block = look(doing, bytes, &view);
    if (!block)
        return STEP_NOTHING;
    enum dict_says says = jobs_do(&view, &doing->step->job, &doing->change);
    doing->is_untidy = says == DICT_TIDY;
    doing->spot.is_full = says == DICT_NO_ROOM;
    if (says == DICT_DAMAGED)
        dict_lookup_damaged(doing->spot.with, (uint64_t)(block - bytes), doing->spot.err);
    if (says == DICT_REFUSED || (doing->spot.is_full && doing->spot.is_hopeless)) {
        step->refusal = says == DICT_REFUSED ? doing->change.block.refusal : DICT_FULL;
        return STEP_REFUSED;
    }
    if (says != DICT_DONE || (__builtin_expect(doing->spot.dict.has_pieces, 0) && !meet_long(doing)))
        return STEP_NOTHING;
    store(doing, bytes, block, step);
    doing->step->encode(doing->step, NULL, &doing->change.job);
    return STEP_DONE;
}

static enum step_says run_tidy(struct segment_step *step, const uint8_t *bytes)
{
    struct doing *doing = step->arg;
    struct jobs_view view;
    const uint8_t *block = look(doing, bytes, &view);
    if (!block)
        return STEP_NOTHING;
    if (jobs_tidy(&view, &doing->change) != DICT_DONE) {
        dict_lookup_damaged(doing->spot.with, (uint64_t)(block - bytes), doing->spot.err);
        return STEP_NOTHING;
    }
    store(doing, bytes, block, step);
    return STEP_DONE;
}

static enum step_says run_without_job(struct segment_step *step, const uint8_t *bytes)
{
    (void)bytes;
    step->refusal = DICT_NO_JOB;
    return STEP_REFUSED;
}

static struct segment_step make_step(struct doing *doing)
{
    const struct dict_lookup *spot = &doing->spot;
    uint64_t offset = spot->at->offset;
    struct segment_step step = {.span = {{offset, HEAD_BYTES, true}}, .span_count = 1, .store_bytes = sizeof doing->change, .arg = doing};
    if (is_take(doing) && doing->due_us == 0) {
        step.run = run_without_job;
        return step;
    }
    step.run = run_step;
    step.span[step.span_count++] = (struct step_span){offset + dict_due_at(&spot->dict, spot->block), DUE_BYTES, true};
    if (is_take(doing))
        step.span[step.span_count++] = (struct step_span){offset + dict_block_at(&spot->dict, spot->block), DICT_BLOCK_BYTES, true};
    else
        step.span_count += dict_lookup_spans(spot, step.span + step.span_count, true);
    return step;
}

/* ---- finding the block ---- */

/** Finds the block with the earliest due time. */
static enum segment_outcome find_earliest(struct doing *doing)
{
    struct dict_lookup *spot = &doing->spot;
    const struct executor *with = spot->with;
    uint8_t words[DUES_READ_MAX * DUE_BYTES];
    struct job_wakeup *wakeup = &doing->txn->wakeup;
    struct structure_time *time = &doing->step->time;
    wakeup->page_writes = segment_page_writes(with->node->segment, job_queue_place(spot->at));
    enum segment_outcome outcome = dictionary_read(with, spot->at, &spot->dict, spot->err);
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(with, spot->at, time);
    doing->due_us = doing->others_due_us = 0;
    for (uint32_t first = 0, count; outcome == SEGMENT_DONE && first < spot->dict.used; first += count) {
        count = spot->dict.used - first < DUES_READ_MAX ? spot->dict.used - first : DUES_READ_MAX;
        outcome = segment_read(with->node->segment, spot->at->offset + dict_due_at(&spot->dict, first), count * DUE_BYTES, words, with->may_sleep);
        for (uint32_t i = 0; outcome == SEGMENT_DONE && i < count; i++) {
            uint64_t due_us = le64_get(words + i * DUE_BYTES);
            bool is_first = due_us != 0 && (doing->due_us == 0 || due_us < doing->due_us);
            uint64_t other_us = is_first ? doing->due_us : due_us;
            if (other_us != 0 && (doing->others_due_us == 0 || other_us < doing->others_due_us))
                doing->others_due_us = other_us;
            if (is_first) {
                doing->due_us = due_us;
                spot->block = first + i;
            }
        }
    }
    wakeup->due_us = doing->due_us;
    if (doing->due_us > time->now_us)
        doing->due_us = 0; /* No job is due yet. */
    if (outcome == SEGMENT_DONE && doing->due_us != 0 && time->is_stale) /* Workers that only wait do not change the queue. */
        outcome = structure_clock_save(with, spot->at, time, spot->err);
    spot->now_us = wakeup->now_us = time->now_us; /* The step must use the same time, or the retries might never end. */
    return outcome;
}

static enum segment_outcome find_block(void *arg)
{
    struct doing *doing = arg;
    const struct job_step *step = &doing->step->job;
    struct jobs_head head;
    if (step->kind == JOB_TAKE)
        return find_earliest(doing);
    enum segment_outcome outcome = structure_clock_read_for_change(doing->spot.with, doing->spot.at, true, &doing->step->time, doing->spot.err);
    if (outcome != SEGMENT_DONE)
        return outcome;
    doing->spot.now_us = doing->step->time.now_us;
    doing->number = step->number;
    if (step->kind == JOB_PUT && !step->number) {
        outcome = read_head(doing->spot.with, doing->spot.at, &head);
        if (outcome != SEGMENT_DONE)
            return outcome;
        doing->number = head.last + 1;
    }
    jobs_key(doing->number, doing->key);
    return dict_lookup_find(&doing->spot);
}

/* ---- transactions ---- */

/** Runs jobs_tidy() on the block, in a separate transaction that no session records. */
static enum segment_outcome tidy(struct doing *doing)
{
    const struct executor *with = doing->spot.with;
    struct segment_step step = make_step(doing);
    struct segment_items items = {.step = &step};
    struct lane_view view;
    step.run = run_tidy;
    enum segment_outcome outcome = segment_execute(with->node->segment, with->writer, NULL, &items, &view, with->may_sleep);
    return outcome == SEGMENT_UNDONE && doing->spot.err->code == MCOMP_OK ? SEGMENT_DONE : outcome;
}

static enum segment_outcome attempt_step(void *arg, enum step_retry *retry)
{
    struct doing *doing = arg;
    struct step_txn *txn = doing->txn;
    struct segment_step step = make_step(doing);
    bool has_no_job = step.run == run_without_job;
    step.answer_bytes = txn->answer_bytes;
    struct segment_items items = {.step = &step, .answer = txn->answer, .waits = txn->may_wait && has_no_job};
    doing->spot.moved = doing->spot.is_full = doing->is_untidy = false;
    enum segment_outcome outcome = step_txn_submit(doing->spot.with, txn, &items);
    if (outcome == SEGMENT_DONE && is_take(doing) && !has_no_job && txn->said.fresh) {
        uint64_t next_us = doing->change.due_us, others_us = doing->others_due_us;
        txn->wakeup.due_us = next_us == 0 || (others_us != 0 && others_us < next_us) ? others_us : next_us;
    }
    txn->must_wait = outcome == SEGMENT_UNDONE && has_no_job;
    *retry = doing->spot.moved ? STEP_RETRY_LOOKUP : doing->spot.is_full || doing->is_untidy ? STEP_RETRY_CLEANUP : STEP_RETRY_NO;
    return outcome;
}

static enum segment_outcome clean_up_block(void *arg)
{
    struct doing *doing = arg;
    return doing->is_untidy ? tidy(doing) : dict_lookup_make_room(&doing->spot);
}

enum segment_outcome job_queue_execute(const struct executor *with, struct step_txn *txn, struct err *err)
{
    struct doing doing;
    doing.txn = txn;
    doing.step = txn->steps;
    doing.step->answer = txn->answer;
    doing.step->time = (struct structure_time){0};
    dict_lookup_init(&doing.spot, with, doing.step, err);
    doing.spot.key = doing.key;
    doing.spot.key_bytes = sizeof doing.key;
    txn->must_wait = false;
    return step_retry_loop(with, (struct step_callbacks){find_block, attempt_step, clean_up_block}, &doing);
}
