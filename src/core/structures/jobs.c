/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/jobs.h"

#include "base/le.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"
#include "core/structures/dict_block.h"

#define CHAINS_PER_WORD 4u
#define TRIAL_INDEX_JOBS 4u /* Size of an index whose predecessor was never used. */

/** Metadata at the start of a job's stored value. */
struct job_header {
    uint64_t due_us;
    uint32_t attempts;
    enum job_phase phase;
    uint8_t type; /* The type of the payload that follows. */
    uint16_t flags;
};
_Static_assert(sizeof(struct job_header) == DICT_STORED_BYTES_MAX - DICT_VALUE_BYTES_MAX, "format");
_Static_assert(sizeof(struct jobs_header) == 16 && JOBS_HEADER_AT + sizeof(struct jobs_header) <= DICT_TABLE_AT,
               "format");

/** The contiguous bytes that change when a job is taken, extended or returned. */
struct job_prefix {
    struct entry_header entry;
    uint8_t key[JOBS_KEY_BYTES];
    struct job_header head;
};
_Static_assert(sizeof(struct job_prefix) == sizeof(struct entry_header) + JOBS_KEY_BYTES + sizeof(struct job_header),
               "format");

void jobs_encode_key(uint64_t number, uint8_t key[JOBS_KEY_BYTES])
{
    le64_put(key, number);
}

/** Inlined into the search for the next job, which parses every job of a block. */
static ALWAYS_INLINE bool parse_entry(const struct dict_entry *entry, struct job *job)
{
    struct job_header header;
    if (entry->key_bytes != JOBS_KEY_BYTES || (entry->value.type & ~DICT_LONG) != DICT_DATA ||
        entry->value.bytes < sizeof header)
        return false;
    memcpy(&header, entry->value.data, sizeof header);
    *job = (struct job){.number = le64_get(entry->key),
                        .token = entry->version,
                        .attempts = header.attempts,
                        .phase = header.phase,
                        .flags = header.flags,
                        .due_us = header.due_us};
    job->value = (struct dict_value){(enum dict_type)(header.type | (entry->value.type & DICT_LONG)),
                                     entry->value.bytes - (uint32_t)sizeof header, entry->value.data + sizeof header};
    bool is_number = header.type == DICT_INTEGER || header.type == DICT_REAL;
    return header.phase >= JOB_WAITING && header.phase <= JOB_FAILED && header.type >= DICT_DATA &&
           header.type <= DICT_JSON && (!is_number || job->value.bytes == DICT_NUMBER_BYTES) &&
           (!dict_value_is_long(&job->value) || job->value.bytes == sizeof(struct dict_long_ref));
}

bool jobs_parse_entry(const struct dict_entry *entry, struct job *job)
{
    return parse_entry(entry, job);
}

static inline enum dict_status get_job(const uint8_t *block, uint64_t hash, const uint8_t key[JOBS_KEY_BYTES],
                                       struct job *job)
{
    struct dict_entry entry;
    enum dict_status status = dict_get(block, 0, hash, key, JOBS_KEY_BYTES, 0, &entry);
    return status == DICT_DONE && !jobs_parse_entry(&entry, job) ? DICT_DAMAGED : status;
}

enum dict_status jobs_get(const struct dict *dict, const uint8_t *block, uint64_t number, struct job *job)
{
    uint8_t key[JOBS_KEY_BYTES];
    jobs_encode_key(number, key);
    return get_job(block, dict_hash(dict, key, sizeof key), key, job);
}

bool jobs_get_details(const struct dict *dict, const uint8_t *block, const struct job *job, struct job_details *details)
{
    *details = (struct job_details){0};
    if (job->flags & JOB_HAS_DETAILS && job_details_get(dict, block, job->number, details) == DICT_DAMAGED)
        return false;
    if (job->phase != JOB_FAILED || job->due_us == 0 || !(job->flags & JOB_HAS_ERROR))
        details->error_bytes = 0; /* The text is from an earlier failure. */
    return true;
}

uint64_t jobs_due_us(const struct job *job, uint64_t started_us)
{
    uint64_t min_us = job->phase == JOB_TAKEN && job->token < started_us ? started_us + JOBS_GRACE_US : 0;
    return MAX(job->due_us, min_us);
}

/** Marks the job as failed at the end of its lease. Its token changes predictably, so that a client that saw the failed
 *  job in a scan can retry it, whether or not the failure has been stored since. */
static void mark_failed(struct job *job)
{
    job->phase = JOB_FAILED;
    job->flags = (job->flags & JOB_HAS_DETAILS) | JOB_LEASE_EXPIRED;
    job->token++;
}

void jobs_update_phase(struct job *job, const struct dict *dict, uint64_t now_us, uint64_t started_us)
{
    job->due_us = jobs_due_us(job, started_us);
    if (job->phase == JOB_TAKEN && job->due_us <= now_us && job->attempts >= dict->attempts)
        mark_failed(job);
}

/* ---- counts ---- */

struct count_context {
    const struct dict *dict;
    uint64_t now_us, started_us;
    struct job_counts *counts;
    bool is_damaged;
};

static void count_job(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    struct count_context *context = arg;
    struct job job;
    if (!jobs_parse_entry(entry, &job)) {
        context->is_damaged = true;
        return;
    }
    jobs_update_phase(&job, context->dict, context->now_us, context->started_us);
    if (job.phase == JOB_FAILED)
        context->counts->failed++;
    else if (job.due_us <= context->now_us)
        context->counts->waiting++;
    else if (job.phase == JOB_TAKEN)
        context->counts->taken++;
    else
        context->counts->delayed++;
}

bool jobs_count_block(const struct dict *dict, const uint8_t *block, uint64_t now_us, uint64_t started_us,
                      struct job_counts *counts)
{
    struct count_context context = {.dict = dict, .now_us = now_us, .started_us = started_us, .counts = counts};
    /* The time is 0 because jobs never expire. */
    return dict_for_each(dict, block, 0, count_job, &context) == DICT_DONE && !context.is_damaged;
}

struct due_context {
    const struct dict *dict;
    uint64_t now_us, started_us, due_us;
    uint32_t ready_jobs;
    bool is_damaged;
};

static uint64_t earlier_due_time(uint64_t a, uint64_t b)
{
    return a == 0 || (b != 0 && b < a) ? b : a;
}

static void update_due_time(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    struct due_context *context = arg;
    struct job job;
    if (!jobs_parse_entry(entry, &job)) {
        context->is_damaged = true;
    } else if (job.phase != JOB_FAILED && job.attempts < context->dict->attempts) {
        uint64_t due_us = jobs_due_us(&job, context->started_us);
        context->due_us = earlier_due_time(context->due_us, due_us);
        context->ready_jobs += due_us <= context->now_us;
    }
}

bool jobs_earliest_due_time(const struct dict *dict, const uint8_t *block, uint64_t now_us, uint64_t started_us,
                            uint64_t *due_us, uint32_t *ready_jobs)
{
    struct due_context context = {.dict = dict, .now_us = now_us, .started_us = started_us};
    bool is_valid = dict_for_each(dict, block, 0, update_due_time, &context) == DICT_DONE && !context.is_damaged;
    *due_us = context.due_us;
    *ready_jobs += context.ready_jobs;
    return is_valid;
}

/* ---- the next job of a block ---- */

struct next_job {
    struct job job; /* Its number is 0 if the block has no job. */
    uint64_t due_us;
    uint64_t after_us; /* Due time of the job after this one, or 0 if there is none. */
};

static struct job_rank rank_job(const struct job *job, uint64_t started_us)
{
    return job->phase == JOB_FAILED ? (struct job_rank){0}
                                    : (struct job_rank){jobs_due_us(job, started_us), job->number};
}

/** Adds all jobs of the block to an empty index. Returns false if the block is damaged. */
static bool index_jobs(const struct jobs_step_input *view, struct job_index *index, uint32_t limit)
{
    struct block_header header;
    if (!block_header_load(view->block, &header))
        return false;
    uint32_t left = header.entries;
    for (uint32_t chain = 0; chain < CHAINS && left > 0; chain++) {
        struct entry_header entry;
        /* Most chains of a short queue are empty. */
        while (chain + CHAINS_PER_WORD < CHAINS && le64_get(view->block + chain_offset(chain)) == 0)
            chain += CHAINS_PER_WORD;
        for (uint32_t at = load_link(view->block, chain_offset(chain)); at != 0; at = entry.next) {
            struct job job;
            if (left-- == 0 || !entry_header_load(view->block, &header, at, &entry))
                return false;
            const uint8_t *key = entry_key(view->block, at);
            const struct dict_entry stored = {.key = key,
                                              .key_bytes = entry.key_bytes,
                                              .version = entry.version,
                                              .value = {entry_type(&entry), entry.value_bytes, key + entry.key_bytes}};
            if (entry_is_piece(&entry))
                continue;
            if (!parse_entry(&stored, &job) || job.number == 0)
                return false;
            const struct job_rank rank = rank_job(&job, view->started_us);
            if (rank.number != 0 && (index->is_complete || rank.due_us <= index->job[0].due_us))
                job_index_add(index, rank, limit);
        }
    }
    return left == 0;
}

/** Rebuilds the index. Returns false if the block is damaged. */
static __attribute__((noinline)) bool build_index(const struct jobs_step_input *view, struct job_index *index)
{
    /* If other transactions change the block before each take, sorting many jobs would be wasted. */
    uint32_t limit = index->was_used ? JOB_INDEX_JOBS_MAX : TRIAL_INDEX_JOBS;
    index->count = 0;
    index->is_complete = true;
    index->was_used = false;
    if (index_jobs(view, index, limit))
        return true;
    job_index_invalidate(index);
    return false;
}

/** Looks up the first job of the index. Returns false if the block does not have that job with that due time. */
static bool load_next_job(const struct jobs_step_input *view, const struct job_index *index, struct next_job *next)
{
    const struct job_rank first = job_index_get(index, 0);
    *next = (struct next_job){.due_us = first.due_us, .after_us = job_index_get(index, 1).due_us};
    return first.number == 0 ||
           (jobs_get(view->dict, view->block, first.number, &next->job) == DICT_DONE && next->job.phase != JOB_FAILED &&
            jobs_due_us(&next->job, view->started_us) == first.due_us);
}

/** Finds the block's job with the earliest due time. Returns false if the block is damaged. */
static bool find_next_job(const struct jobs_step_input *view, struct next_job *next)
{
    struct job_index temporary, *index = view->index ? view->index : &temporary;
    temporary.was_used = false;
    if (view->index && (index->is_complete || index->count >= 2) && load_next_job(view, index, next)) {
        index->was_used = true;
        return true;
    }
    return build_index(view, index) && load_next_job(view, index, next);
}

/** Returns true if the job can be taken now, and no other block has an earlier job. */
static bool is_due(const struct jobs_step_input *view, const struct next_job *next)
{
    return next->job.number != 0 && next->due_us <= view->due_us &&
           next->due_us <= jobs_now_us(&view->head, view->now_us);
}

/* ---- changes ---- */

/** Rewrites a job's metadata in place. If new_token is set, the job gets a new token. */
static void update_job(const struct jobs_step_input *view, const struct job *job, bool new_token,
                       struct jobs_change *change)
{
    struct job_prefix front;
    struct dict_change *block = &change->block;
    uint32_t at = (uint32_t)(job->value.data - view->block) - (uint32_t)sizeof front;
    memcpy(&front, view->block + at, sizeof front);
    front.entry.version = !new_token ? job->token : view->now_us > job->token ? view->now_us : job->token + 1;
    front.head.due_us = job->due_us;
    front.head.attempts = job->attempts;
    front.head.phase = job->phase;
    front.head.flags = job->flags;
    memcpy(block->entry, &front, sizeof front);
    block->store[block->store_count++] = (struct dict_block_write){at, sizeof front, block->entry};
    change->job = *job;
    change->job.token = front.entry.version;
    change->added = rank_job(&change->job, view->started_us);
}

/** Adds the writes that store the job's details, or remove them if `details` is NULL, to a change of the job. Leaves
 *  the change as it is if that fails. */
static __attribute__((noinline)) enum dict_status change_details(const struct jobs_step_input *view, uint64_t number,
                                                                 const struct job_details *details,
                                                                 struct jobs_change *change)
{
    struct dict_change *block = &change->block, second;
    enum dict_status status = job_details_eval(view->dict, view->block, block, number, details, view->now_us, &second);
    for (uint32_t i = 0; status == DICT_DONE && i < second.store_count; i++) {
        struct dict_block_write write = second.store[i];
        if (write.at != 0) {
            write.data = memcpy(write.data == &second.link ? (void *)&change->details_link : change->value, write.data,
                                write.bytes);
            change->details[change->details_count++] = write;
            continue;
        }
        write.data = memcpy(block->block_header, write.data, write.bytes);
        block->store[block->store_count > 0 && block->store[0].at == 0 ? 0 : block->store_count++] = write;
    }
    return status;
}
_Static_assert(JOB_RECORD_BYTES + JOB_UNIQUE_KEY_BYTES_MAX + JOB_ERROR_BYTES_MAX <= DICT_STORED_BYTES_MAX,
               "a record fits into jobs_change.value");

static enum dict_status refuse_step(struct jobs_change *change, enum dict_refusal refusal)
{
    change->block.refusal = refusal;
    return DICT_REFUSED;
}

/** Records that a job becomes available at due_us, and forces a write of the queue's header, which wakes waiting
 *  workers. */
static void announce_job(const struct jobs_step_input *view, uint64_t due_us, struct jobs_change *change)
{
    change->due_us = earlier_due_time(view->due_us, due_us);
    change->has_head = true;
}

static uint64_t hash_job(const struct jobs_step_input *view, const uint8_t key[JOBS_KEY_BYTES])
{
    return view->hash ? view->hash : dict_hash(view->dict, key, JOBS_KEY_BYTES);
}

static enum dict_status eval_put(const struct jobs_step_input *view, const struct job_step *step,
                                 struct jobs_change *change)
{
    uint64_t now_us = jobs_now_us(&view->head, view->now_us);
    uint8_t key[JOBS_KEY_BYTES];
    struct job_header header = {.phase = JOB_WAITING,
                                .type = (uint8_t)step->value.type,
                                .flags = step->details.key_bytes ? JOB_HAS_DETAILS : 0};
    struct dict_step_result result;
    if (step->value.bytes > DICT_VALUE_BYTES_MAX)
        return DICT_NO_SPACE;
    now_us += now_us == view->head.time_us; /* Keep the times distinct, so that jobs stay in order. */
    header.due_us = now_us + step->after_ms * US_PER_MS;
    change->job.number = step->number ? step->number : view->head.last + 1;
    change->head = (struct jobs_header){MAX(change->job.number, view->head.last), now_us};
    jobs_encode_key(change->job.number, key);
    memcpy(change->value, &header, sizeof header);
    if (step->value.bytes > 0) /* An empty value may have NULL data. */
        memcpy(change->value + sizeof header, step->value.data, step->value.bytes);
    const struct dict_step entry = {.kind = DICT_PUT,
                                    .key = key,
                                    .key_bytes = sizeof key,
                                    .hash = hash_job(view, key),
                                    .if_absent = true,
                                    .value = {(enum dict_type)(DICT_DATA | (step->value.type & DICT_LONG)),
                                              (uint32_t)sizeof header + step->value.bytes, change->value}};
    enum dict_status status = dict_eval_step(view->block, 0, &entry, view->now_us, &change->block, &result);
    if (status == DICT_DONE && header.flags)
        status = change_details(view, change->job.number, &step->details, change);
    announce_job(view, header.due_us, change);
    change->added = (struct job_rank){header.due_us, change->job.number};
    return status == DICT_REFUSED ? DICT_DAMAGED : status; /* A new job number cannot exist already. */
}

static enum dict_status eval_take(const struct jobs_step_input *view, const struct job_step *step,
                                  struct jobs_change *change)
{
    struct next_job next;
    uint64_t now_us = jobs_now_us(&view->head, view->now_us);
    if (!find_next_job(view, &next))
        return DICT_DAMAGED;
    if (!is_due(view, &next) || next.job.attempts >= view->dict->attempts)
        return DICT_STALE_DUE_TIME;
    change->removed = (struct job_rank){next.due_us, next.job.number};
    next.job.phase = JOB_TAKEN;
    next.job.attempts++;
    next.job.due_us = now_us + step->after_ms * US_PER_MS;
    update_job(view, &next.job, true, change);
    change->due_us = earlier_due_time(next.after_us, next.job.due_us);
    return DICT_DONE;
}

/** Adds the error text of a job that fails to the change, and sets the job's flags. */
static enum dict_status store_error(const struct jobs_step_input *view, const struct job_step *step, struct job *job,
                                    struct jobs_change *change)
{
    struct job_details details;
    if (!jobs_get_details(view->dict, view->block, job, &details))
        return DICT_DAMAGED;
    details.error = step->details.error;
    details.error_bytes = step->details.error_bytes;
    while (details.error_bytes > 0) {
        enum dict_status status = change_details(view, job->number, &details, change);
        if (status == DICT_DONE)
            job->flags |= JOB_HAS_DETAILS | JOB_HAS_ERROR;
        if (status != DICT_NO_SPACE || !view->is_full)
            return status;
        details.error_bytes = (uint32_t)text_whole((const char *)details.error, details.error_bytes / 2);
    }
    return DICT_DONE;
}

/** Requeues a job that a worker returns, or a failed job that an operator restarts. */
static enum dict_status eval_retry(const struct jobs_step_input *view, const struct job_step *step, struct job *job,
                                   struct jobs_change *change)
{
    if (job->phase == JOB_FAILED)
        job->attempts = 0;
    else if (job->phase == JOB_TAKEN && step->refund_attempt && job->attempts > 0)
        job->attempts--;
    bool has_failed = job->attempts >= view->dict->attempts;
    uint64_t now_us = jobs_now_us(&view->head, view->now_us);
    job->phase = has_failed ? JOB_FAILED : JOB_WAITING;
    job->flags &= JOB_HAS_DETAILS;
    job->due_us = has_failed ? now_us : now_us + step->after_ms * US_PER_MS;
    change->head.time_us = now_us;
    enum dict_status status = has_failed ? store_error(view, step, job, change) : DICT_DONE;
    update_job(view, job, true, change);
    if (!has_failed)
        announce_job(view, job->due_us, change);
    return status;
}

static enum dict_status remove_job(const struct jobs_step_input *view, const struct job *job,
                                   const uint8_t key[JOBS_KEY_BYTES], uint64_t hash, struct jobs_change *change)
{
    const struct dict_step removal = {.kind = DICT_REMOVE, .key = key, .key_bytes = JOBS_KEY_BYTES, .hash = hash};
    struct dict_step_result result;
    enum dict_status status = dict_eval_step(view->block, 0, &removal, view->now_us, &change->block, &result);
    change->released = result.released;
    return status == DICT_DONE && job->flags & JOB_HAS_DETAILS ? change_details(view, job->number, NULL, change)
                                                               : status;
}

/** Evaluates KEEP, DONE, RETRY or CANCEL, which refer to an existing job. */
static enum dict_status eval_step_on_job(const struct jobs_step_input *view, const struct job_step *step,
                                         struct jobs_change *change)
{
    uint8_t key[JOBS_KEY_BYTES];
    struct job job;
    bool is_cancel = step->kind == JOB_CANCEL;
    jobs_encode_key(step->number, key);
    uint64_t hash = hash_job(view, key);
    enum dict_status status = get_job(view->block, hash, key, &job);
    if (status != DICT_DONE)
        return status == DICT_REFUSED ? refuse_step(change, is_cancel ? DICT_ABSENT : DICT_JOB_LOST) : status;
    change->removed = rank_job(&job, view->started_us);
    if (is_cancel && !step->even_if_taken && job.phase == JOB_TAKEN &&
        jobs_due_us(&job, view->started_us) > jobs_now_us(&view->head, view->now_us))
        return refuse_step(change, DICT_JOB_TAKEN);
    /* Until the failure is stored, the worker's token stays valid, so that it may still finish the job. */
    if (job.token != step->token)
        jobs_update_phase(&job, view->dict, jobs_now_us(&view->head, view->now_us), view->started_us);
    if (!is_cancel && (job.token != step->token || (step->kind == JOB_KEEP && job.phase != JOB_TAKEN)))
        return refuse_step(change, DICT_JOB_LOST);
    if (step->kind == JOB_DONE || is_cancel)
        return remove_job(view, &job, key, hash, change);
    if (step->kind == JOB_RETRY)
        return eval_retry(view, step, &job, change);
    job.due_us = jobs_now_us(&view->head, view->now_us) + step->after_ms * US_PER_MS;
    update_job(view, &job, false, change);
    change->due_us = earlier_due_time(view->due_us, job.due_us);
    return DICT_DONE;
}

static void init_change(const struct jobs_step_input *view, struct jobs_change *change)
{
    change->block.refusal = 0;
    change->block.store_count = change->details_count = 0;
    change->has_head = false;
    change->head = view->head;
    change->due_us = view->due_us;
    change->removed = change->added = (struct job_rank){0};
    change->job = (struct job){0};
    change->released = (struct dict_long_ref){0};
}

enum dict_status jobs_eval_step(const struct jobs_step_input *view, const struct job_step *step,
                                struct jobs_change *change)
{
    init_change(view, change);
    if (step->kind == JOB_PUT)
        return eval_put(view, step, change);
    return step->kind == JOB_TAKE ? eval_take(view, step, change) : eval_step_on_job(view, step, change);
}

void jobs_update_index(struct job_index *index, const struct jobs_change *change)
{
    if (change->removed.number != 0)
        job_index_remove(index, change->removed);
    if (change->added.number != 0)
        job_index_add(index, change->added, JOB_INDEX_JOBS_MAX);
}

enum dict_status jobs_correct_due_time(const struct jobs_step_input *view, struct jobs_change *change)
{
    struct next_job next;
    init_change(view, change);
    if (!find_next_job(view, &next))
        return DICT_DAMAGED;
    change->due_us = next.due_us;
    if (!is_due(view, &next) || next.job.attempts < view->dict->attempts)
        return DICT_DONE;
    change->removed = (struct job_rank){next.due_us, next.job.number};
    next.job.due_us = next.due_us;
    mark_failed(&next.job);
    update_job(view, &next.job, false, change);
    change->due_us = next.after_us;
    return DICT_DONE;
}
