/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/shared.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"
#include "core/structures/dict.h"
#include "server/recovery/restore_gate.h"
#include "server/request/waiting.h"

#define DEMANDS_MAX 128u /* If all records are busy, waiting requests repeat their demands later. */
#define RECLAIMS_MAX 128u
#define DROPS_MAX 128u
#define QUEUE_PAUSE_NS UINT64_C(2000000000)
#define WRITE_EXPECTED_NS UINT64_C(2000000000)
#define VERDICT_VALID_NS UINT64_C(1000000000)
#define RETRY_PAUSE_NS UINT64_C(250000000)

enum record_state { RECORD_FREE, RECORD_QUEUED, RECORD_TAKEN, RECORD_ANSWERED };

struct demand_record {
    enum record_state state;
    struct space_demand demand;
    enum space_verdict verdict;
    uint64_t due_ns; /* QUEUED: the thread takes it no earlier. The oldest goes first */
    uint64_t taken_ns, answered_ns;
    bool is_reported; /* a request has received the verdict */
    char problem[MIGRATION_PROBLEM_BYTES];
};

struct drop_record {
    uint64_t id, write_expected_until_ns;
    char region[MCOMP_REGION_NAME_BYTES];
};

struct migration_shared {
    const struct node *node;
    _Atomic uint64_t excluded_part; /* 1 + the offset of the part whose readers must wait, or 0 */
    _Atomic bool has_waiting_reader, has_fenced_parts;
    _Atomic uint64_t held_id;
    _Atomic uint64_t shortage_end_ns; /* when the last shortage ended; UINT64_MAX during one */
    uint32_t shortage_depth;          /* private to the thread */
    pthread_mutex_t lock;             /* guards the fields below */
    pthread_cond_t changed;
    bool is_stopping;
    struct demand_record *taken;
    uint64_t restored_ns;                         /* verdicts on demands that were taken before this time are void */
    uint64_t seal, sealed_ns, seal_expiry_ns;     /* `seal` is 0 if there is none */
    struct reclaim_request reclaim[RECLAIMS_MAX]; /* a ring, indexed by ticket */
    uint64_t last_ticket, taken_ticket, finished_ticket;
    struct migration_status status;
    struct demand_record record[DEMANDS_MAX];
    uint64_t drop_count;
    struct drop_record drop[DROPS_MAX]; /* a ring, indexed by drop_count */
    _Atomic uint64_t queues_paused_until_ns;
    /* for each block of the segment: until when the part that starts there has a waiter, by tolerates_drop; needs no
     * lock */
    _Atomic uint64_t awaited_until_ns[][2];
};

struct migration_shared *migration_shared_open(const struct node *node)
{
    struct migration_shared *shared =
        calloc(1, sizeof *shared + (node->size / DICT_BLOCK_BYTES + 1) * sizeof *shared->awaited_until_ns);
    if (!shared)
        return NULL;
    shared->node = node;
    pthread_mutex_init(&shared->lock, NULL);
    clock_cond_init(&shared->changed);
    mcomp__v1__migration_status__init(&shared->status.message);
    return shared;
}

void migration_shared_close(struct migration_shared *shared)
{
    if (!shared)
        return;
    pthread_cond_destroy(&shared->changed);
    pthread_mutex_destroy(&shared->lock);
    free(shared);
}

/* ---- demands for space ---- */

static bool is_same_demand(const struct space_demand *a, const struct space_demand *b)
{
    return a->offset == b->offset && a->id == b->id && a->length == b->length && a->need == b->need &&
           a->min_bytes == b->min_bytes && a->shortenings == b->shortenings && a->ignores_quotas == b->ignores_quotas;
}

/** Returns the demand's record. If it has none, returns a free one, which may have held the oldest verdict, or NULL. */
static struct demand_record *find_record_locked(struct migration_shared *shared, const struct space_demand *demand)
{
    struct demand_record *spare = NULL;
    for (struct demand_record *record = shared->record; record < shared->record + DEMANDS_MAX; record++) {
        if (record->state != RECORD_FREE && is_same_demand(&record->demand, demand))
            return record;
        if ((record->state == RECORD_FREE || record->state == RECORD_ANSWERED) &&
            (!spare || record->answered_ns < spare->answered_ns))
            spare = record;
    }
    if (spare)
        *spare = (struct demand_record){.demand = *demand};
    return spare;
}

static bool has_verdict_locked(const struct migration_shared *shared, const struct demand_record *record)
{
    return record->state == RECORD_ANSWERED && record->taken_ns >= shared->restored_ns;
}

/** Returns true if the verdict holds for a request that arrived at `since_ns`. */
static bool is_recent(const struct demand_record *record, uint64_t since_ns, bool accepts_cached)
{
    /* The region may have grown to just this length since a claim was refused. Still, one later request gets the
     * refusal, because a PREPARE does not wait for the verdict that it has asked for. */
    if (record->demand.need == SPACE_CLAIMED && record->verdict == SPACE_REFUSED && record->is_reported)
        accepts_cached = false;
    return accepts_cached ? record->answered_ns + VERDICT_VALID_NS >= since_ns : record->taken_ns >= since_ns;
}

static enum space_verdict demand_space(struct migration_shared *shared, const struct space_demand *demand,
                                       uint64_t since_ns, bool accepts_cached, struct err *err)
{
    if (!shared || (shared->node->config->migration == CONFIG_MIGRATION_OFF && demand->need != SPACE_CLAIMED)) {
        if (err)
            (void)err_set(err, MCOMP_FAILED_PRECONDITION, "the node has migration = \"off\"");
        return SPACE_REFUSED;
    }
    enum space_verdict verdict = SPACE_PENDING;
    pthread_mutex_lock(&shared->lock);
    struct demand_record *record = find_record_locked(shared, demand);
    bool is_answered = record && record->state == RECORD_ANSWERED;
    if (record && has_verdict_locked(shared, record) && is_recent(record, since_ns, accepts_cached)) {
        verdict = record->verdict;
        record->is_reported = true;
    }
    if (verdict == SPACE_REFUSED && err)
        (void)err_set(err, MCOMP_FAILED_PRECONDITION, "%s", record->problem);
    if (verdict == SPACE_PENDING && record && (is_answered || record->state == RECORD_FREE)) {
        record->due_ns =
            is_answered && record->verdict == SPACE_PENDING ? record->answered_ns + RETRY_PAUSE_NS : clock_mono_ns();
        record->state = RECORD_QUEUED;
        pthread_cond_signal(&shared->changed);
    }
    pthread_mutex_unlock(&shared->lock);
    return verdict;
}

enum space_verdict migration_demand_space(struct migration_shared *shared, const struct space_demand *demand,
                                          uint64_t since_ns, struct err *err)
{
    return demand_space(shared, demand, since_ns, false, err);
}

enum space_verdict migration_demand_space_cached(struct migration_shared *shared, const struct space_demand *demand,
                                                 uint64_t received_ns)
{
    return demand_space(shared, demand, received_ns ? received_ns : clock_mono_ns(), true, NULL);
}

void migration_report_shortage(struct migration_shared *shared, bool is_short)
{
    shared->shortage_depth = is_short ? shared->shortage_depth + 1 : shared->shortage_depth - 1;
    shared->shortage_end_ns = shared->shortage_depth > 0 ? UINT64_MAX : clock_mono_ns();
}

bool migration_has_no_space_in_time(const struct migration_shared *shared, uint64_t received_ns, uint64_t give_up_ns)
{
    return give_up_ns && shared->shortage_end_ns > received_ns && clock_mono_ns() >= give_up_ns;
}

bool migration_has_grown(struct migration_shared *shared, const struct space_demand *demand)
{
    bool has_grown = false;
    if (!shared)
        return false;
    pthread_mutex_lock(&shared->lock);
    for (const struct demand_record *record = shared->record; record < shared->record + DEMANDS_MAX && !has_grown;
         record++)
        has_grown = has_verdict_locked(shared, record) && is_same_demand(&record->demand, demand) &&
                    record->verdict == SPACE_CHANGED && clock_mono_ns() - record->answered_ns < VERDICT_VALID_NS;
    pthread_mutex_unlock(&shared->lock);
    return has_grown;
}

bool migration_has_refused(struct migration_shared *shared, const struct space_demand *demand)
{
    bool has_refused = false;
    pthread_mutex_lock(&shared->lock);
    for (const struct demand_record *record = shared->record; record < shared->record + DEMANDS_MAX && !has_refused;
         record++)
        has_refused = is_same_demand(&record->demand, demand) && record->verdict == SPACE_REFUSED;
    pthread_mutex_unlock(&shared->lock);
    return has_refused;
}

void migration_forget_verdicts(struct migration_shared *shared)
{
    if (!shared)
        return;
    pthread_mutex_lock(&shared->lock);
    shared->restored_ns = clock_mono_ns();
    pthread_mutex_unlock(&shared->lock);
}

void migration_forget_demands(struct migration_shared *shared, uint64_t id)
{
    pthread_mutex_lock(&shared->lock);
    for (struct demand_record *record = shared->record; record < shared->record + DEMANDS_MAX; record++)
        if (record->state != RECORD_TAKEN && record->demand.id == id)
            *record = (struct demand_record){0};
    pthread_mutex_unlock(&shared->lock);
    waiting_notify_migration(shared->node->waiting);
}

static bool is_waited_for(enum space_need need)
{
    return need != SPACE_SHORT && need != SPACE_UNEVEN;
}

/** Returns the record to work on now, or NULL. Lowers *wake_ns to when the next one is due. */
static struct demand_record *choose_record_locked(struct migration_shared *shared, uint64_t now_ns, uint64_t *wake_ns)
{
    struct demand_record *best = NULL;
    for (struct demand_record *record = shared->record; record < shared->record + DEMANDS_MAX; record++) {
        if (record->state != RECORD_QUEUED)
            continue;
        bool has_waiters = is_waited_for(record->demand.need),
             best_has_waiters = best && is_waited_for(best->demand.need);
        if (record->due_ns > now_ns)
            *wake_ns = MIN(record->due_ns, *wake_ns);
        else if (!best || has_waiters > best_has_waiters ||
                 (has_waiters == best_has_waiters && record->due_ns < best->due_ns))
            best = record;
    }
    return best;
}

static bool can_take_reclaim_locked(const struct migration_shared *shared)
{
    return shared->taken_ticket == shared->finished_ticket && shared->taken_ticket < shared->last_ticket;
}

bool migration_take_demand(struct migration_shared *shared, uint64_t until_ns, struct space_demand *demand)
{
    struct demand_record *record = NULL;
    pthread_mutex_lock(&shared->lock);
    while (!shared->is_stopping) {
        uint64_t now_ns = clock_mono_ns(), wake_ns = until_ns;
        record = choose_record_locked(shared, now_ns, &wake_ns);
        if (record || now_ns >= until_ns || can_take_reclaim_locked(shared))
            break;
        (void)clock_cond_wait(&shared->changed, &shared->lock, wake_ns);
    }
    if (record) {
        record->state = RECORD_TAKEN;
        record->taken_ns = clock_mono_ns();
        *demand = record->demand;
    }
    shared->taken = record;
    pthread_mutex_unlock(&shared->lock);
    return record != NULL;
}

bool migration_answer_demand(struct migration_shared *shared, enum space_verdict verdict, enum reason code,
                             const char *reason, bool sets_status)
{
    char *current = shared->status.problem;
    pthread_mutex_lock(&shared->lock);
    struct demand_record *record = shared->taken;
    record->state = RECORD_ANSWERED;
    record->verdict = verdict;
    record->is_reported = false;
    record->answered_ns = clock_mono_ns();
    text_show(record->problem, sizeof record->problem, reason, strlen(reason));
    bool is_new = sets_status && reason[0] && strcmp(current, record->problem) != 0;
    if (sets_status) {
        memcpy(current, record->problem, sizeof record->problem);
        shared->status.reason = code;
        shared->status.problem_offset = record->demand.offset;
    }
    pthread_mutex_unlock(&shared->lock);
    waiting_notify_migration(shared->node->waiting);
    return is_new;
}

void migration_answer_claims(struct migration_shared *shared,
                             enum space_verdict (*verify)(void *arg, const struct space_demand *demand), void *arg)
{
    pthread_mutex_lock(&shared->lock);
    struct demand_record *interrupted = shared->taken;
    for (struct demand_record *record = shared->record; record < shared->record + DEMANDS_MAX; record++) {
        if (record->state != RECORD_QUEUED || record->demand.need != SPACE_CLAIMED || record->due_ns > clock_mono_ns())
            continue;
        record->state = RECORD_TAKEN;
        record->taken_ns = clock_mono_ns();
        shared->taken = record;
        pthread_mutex_unlock(&shared->lock);
        (void)migration_answer_demand(shared, verify(arg, &record->demand), REASON_NONE, "", false);
        pthread_mutex_lock(&shared->lock);
    }
    shared->taken = interrupted;
    pthread_mutex_unlock(&shared->lock);
}

void migration_clear_problem(struct migration_shared *shared)
{
    pthread_mutex_lock(&shared->lock);
    shared->status.problem[0] = '\0';
    pthread_mutex_unlock(&shared->lock);
}

bool migration_is_awaited(struct migration_shared *shared, uint64_t id, uint64_t offset)
{
    bool is_awaited = false;
    pthread_mutex_lock(&shared->lock);
    uint64_t now_ns = clock_mono_ns();
    for (const struct demand_record *record = shared->record; record < shared->record + DEMANDS_MAX; record++) {
        if (record->state == RECORD_FREE || record->demand.id != id || record->demand.offset != offset ||
            (record->demand.need != SPACE_FULL && record->demand.need != SPACE_REQUESTED))
            continue;
        /* A client that has requested a length needs time to set a floor. */
        bool is_granted = record->demand.need == SPACE_REQUESTED && record->verdict == SPACE_CHANGED;
        is_awaited |= record->state != RECORD_ANSWERED || (is_granted && now_ns - record->answered_ns < RETRY_PAUSE_NS);
    }
    pthread_mutex_unlock(&shared->lock);
    return is_awaited;
}

/* ---- requests to reclaim memory ---- */

static bool is_same_reclaim(const struct reclaim_request *a, const struct reclaim_request *b)
{
    return a->is_tight == b->is_tight && a->drops_unwritten == b->drops_unwritten &&
           a->drops_awaited == b->drops_awaited && a->gap_bytes == b->gap_bytes && strcmp(a->user, b->user) == 0 &&
           a->vacate.from == b->vacate.from && a->vacate.to == b->vacate.to;
}

uint64_t migration_request_reclaim(struct migration_shared *shared, struct reclaim_request request)
{
    pthread_mutex_lock(&shared->lock);
    uint64_t ticket = shared->taken_ticket + 1;
    while (ticket <= shared->last_ticket && !is_same_reclaim(&shared->reclaim[ticket % RECLAIMS_MAX], &request))
        ticket++;
    if (ticket - shared->taken_ticket > RECLAIMS_MAX) {
        ticket = shared->last_ticket;
    } else if (ticket > shared->last_ticket) {
        request.ticket = shared->last_ticket = ticket;
        shared->reclaim[ticket % RECLAIMS_MAX] = request;
    }
    pthread_cond_signal(&shared->changed);
    pthread_mutex_unlock(&shared->lock);
    return ticket;
}

bool migration_is_reclaiming(struct migration_shared *shared, uint64_t ticket)
{
    pthread_mutex_lock(&shared->lock);
    bool is_reclaiming = shared->finished_ticket < ticket && ticket <= shared->last_ticket;
    pthread_mutex_unlock(&shared->lock);
    return is_reclaiming;
}

bool migration_take_reclaim(struct migration_shared *shared, struct reclaim_request *request)
{
    pthread_mutex_lock(&shared->lock);
    bool has_request = can_take_reclaim_locked(shared);
    if (has_request)
        *request = shared->reclaim[++shared->taken_ticket % RECLAIMS_MAX];
    pthread_mutex_unlock(&shared->lock);
    return has_request;
}

void migration_finish_reclaim(struct migration_shared *shared)
{
    pthread_mutex_lock(&shared->lock);
    shared->finished_ticket = shared->taken_ticket;
    pthread_mutex_unlock(&shared->lock);
}

void migration_report_wait(struct migration_shared *shared, const Mcomp__V1__Part *part, uint64_t until_ns,
                           uint32_t wait_ms, bool tolerates_drop)
{
    if (!shared)
        return;
    _Atomic uint64_t *latest_ns =
        &shared->awaited_until_ns[(part->address - shared->node->base) / DICT_BLOCK_BYTES][tolerates_drop];
    until_ns += wait_ms * NS_PER_MS / 2; /* time for the client's next request */
    uint64_t seen_ns = atomic_load(latest_ns);
    while (seen_ns < until_ns && !atomic_compare_exchange_weak(latest_ns, &seen_ns, until_ns))
        continue;
}

bool migration_has_waiter(const struct migration_shared *shared, uint64_t offset, bool tolerates_drop)
{
    return clock_mono_ns() < atomic_load(&shared->awaited_until_ns[offset / DICT_BLOCK_BYTES][tolerates_drop]);
}

void migration_forget_waiters(struct migration_shared *shared, uint64_t offset)
{
    for (int kind = 0; shared && kind < 2; kind++)
        atomic_store(&shared->awaited_until_ns[offset / DICT_BLOCK_BYTES][kind], 0);
}

void migration_pause_queues(struct migration_shared *shared)
{
    atomic_store(&shared->queues_paused_until_ns, clock_mono_ns() + QUEUE_PAUSE_NS);
}

bool migration_are_queues_paused(const struct migration_shared *shared)
{
    return shared && clock_mono_ns() < atomic_load(&shared->queues_paused_until_ns);
}

void migration_record_drop(struct migration_shared *shared, uint64_t id, const char *region)
{
    pthread_mutex_lock(&shared->lock);
    struct drop_record *drop = &shared->drop[shared->drop_count++ % DROPS_MAX];
    *drop = (struct drop_record){.id = id};
    snprintf(drop->region, sizeof drop->region, "%s", region);
    pthread_mutex_unlock(&shared->lock);
}

void migration_report_missed_part(struct migration_shared *shared, uint64_t id)
{
    if (!shared)
        return;
    pthread_mutex_lock(&shared->lock);
    for (uint32_t i = 0; i < DROPS_MAX && i < shared->drop_count; i++)
        if (shared->drop[i].id == id)
            shared->drop[i].write_expected_until_ns = clock_mono_ns() + WRITE_EXPECTED_NS;
    pthread_mutex_unlock(&shared->lock);
}

void migration_report_fenced_part(struct migration_shared *shared)
{
    atomic_store(&shared->has_fenced_parts, true);
}

bool migration_take_fenced_parts(struct migration_shared *shared)
{
    return atomic_exchange(&shared->has_fenced_parts, false);
}

bool migration_expects_write(struct migration_shared *shared, const char *region)
{
    uint64_t now_ns = clock_mono_ns();
    bool is_expected = false;
    pthread_mutex_lock(&shared->lock);
    for (const struct drop_record *drop = shared->drop; drop < shared->drop + DROPS_MAX; drop++)
        is_expected |= now_ns < drop->write_expected_until_ns && strcmp(drop->region, region) == 0;
    pthread_mutex_unlock(&shared->lock);
    return is_expected;
}

/* ---- moving entries within a part ---- */

void migration_exclude_readers(struct migration_shared *shared, uint64_t offset)
{
    shared->excluded_part = offset + 1;
    restore_gate_wait_for_requests(shared->node->gate);
}

bool migration_admit_readers(struct migration_shared *shared)
{
    shared->excluded_part = 0;
    waiting_notify_migration(shared->node->waiting);
    return atomic_exchange(&shared->has_waiting_reader, false);
}

bool migration_excludes_reader(struct migration_shared *shared, uint64_t offset)
{
    if (!shared || shared->excluded_part != offset + 1)
        return false;
    shared->has_waiting_reader = true;
    return true;
}

void migration_hold_blocks(struct migration_shared *shared, uint64_t id)
{
    shared->held_id = id;
    if (!id)
        waiting_notify_migration(shared->node->waiting);
}

bool migration_holds_blocks(const struct migration_shared *shared, uint64_t id)
{
    return shared && id && shared->held_id == id;
}

/* ---- the seal ---- */

void migration_begin_seal(struct migration_shared *shared, uint64_t token, uint64_t expiry_ns)
{
    pthread_mutex_lock(&shared->lock);
    shared->seal = token;
    shared->sealed_ns = clock_mono_ns();
    shared->seal_expiry_ns = expiry_ns;
    pthread_mutex_unlock(&shared->lock);
}

void migration_end_seal(struct migration_shared *shared)
{
    Mcomp__V1__MigrationStatus *status = &shared->status.message;
    pthread_mutex_lock(&shared->lock);
    uint64_t duration_ns = clock_mono_ns() - shared->sealed_ns;
    status->sealed_ns_max = MAX(duration_ns, status->sealed_ns_max);
    shared->seal = 0;
    pthread_mutex_unlock(&shared->lock);
    waiting_notify_migration(shared->node->waiting);
}

uint64_t migration_seal_expiry_ns(struct migration_shared *shared, uint64_t token)
{
    if (!shared)
        return 0;
    pthread_mutex_lock(&shared->lock);
    uint64_t expiry_ns = shared->seal == token ? shared->seal_expiry_ns : 0;
    pthread_mutex_unlock(&shared->lock);
    return expiry_ns;
}

/* ---- stopping ---- */

void migration_request_stop(struct migration_shared *shared)
{
    pthread_mutex_lock(&shared->lock);
    shared->is_stopping = true;
    pthread_cond_signal(&shared->changed);
    pthread_mutex_unlock(&shared->lock);
}

bool migration_is_stopping(struct migration_shared *shared)
{
    pthread_mutex_lock(&shared->lock);
    bool is_stopping = shared->is_stopping;
    pthread_mutex_unlock(&shared->lock);
    return is_stopping;
}

void migration_pause(struct migration_shared *shared, uint64_t duration_ns)
{
    uint64_t until_ns = clock_mono_ns() + duration_ns;
    pthread_mutex_lock(&shared->lock);
    while (!shared->is_stopping && clock_mono_ns() < until_ns)
        (void)clock_cond_wait(&shared->changed, &shared->lock, until_ns);
    pthread_mutex_unlock(&shared->lock);
}

static bool is_urgent_locked(const struct migration_shared *shared)
{
    for (const struct demand_record *record = shared->record; record < shared->record + DEMANDS_MAX; record++)
        if (record->state == RECORD_QUEUED || (record->state == RECORD_TAKEN && record->demand.need == SPACE_FULL))
            return true;
    return shared->is_stopping || shared->finished_ticket < shared->last_ticket;
}

bool migration_pause_unless_urgent(struct migration_shared *shared, uint64_t duration_ns)
{
    uint64_t until_ns = clock_mono_ns() + duration_ns;
    pthread_mutex_lock(&shared->lock);
    bool pauses = !is_urgent_locked(shared);
    while (!is_urgent_locked(shared) && clock_mono_ns() < until_ns)
        (void)clock_cond_wait(&shared->changed, &shared->lock, until_ns);
    pthread_mutex_unlock(&shared->lock);
    return pauses;
}

/* ---- status ---- */

void migration_report_start(struct migration_shared *shared, const char *region, uint32_t target_node, bool is_split)
{
    pthread_mutex_lock(&shared->lock);
    snprintf(shared->status.region, sizeof shared->status.region, "%s", region);
    shared->status.message.target_node = target_node;
    shared->status.message.is_split = is_split;
    pthread_mutex_unlock(&shared->lock);
}

void migration_report_progress(struct migration_shared *shared, uint64_t copied_bytes, uint64_t total_bytes)
{
    pthread_mutex_lock(&shared->lock);
    shared->status.message.copied_bytes = copied_bytes;
    shared->status.message.total_bytes = total_bytes;
    pthread_mutex_unlock(&shared->lock);
}

void migration_report_reclaimed(struct migration_shared *shared, uint64_t offset, uint64_t bytes)
{
    pthread_mutex_lock(&shared->lock);
    if (shared->status.problem_offset == offset) /* That part is no longer full. */
        shared->status.problem[0] = '\0';
    shared->status.message.reclaimed_bytes += bytes;
    pthread_mutex_unlock(&shared->lock);
}

void migration_report_end(struct migration_shared *shared, bool completed)
{
    Mcomp__V1__MigrationStatus *status = &shared->status.message;
    pthread_mutex_lock(&shared->lock);
    shared->status.region[0] = 0;
    status->target_node = 0;
    status->is_split = false;
    status->copied_bytes = status->total_bytes = 0;
    status->completed += completed;
    status->failed += !completed;
    pthread_mutex_unlock(&shared->lock);
}

Mcomp__V1__MigrationStatus *migration_get_status(struct migration_shared *shared, const struct config *config,
                                                 struct migration_status *status)
{
    *status = (struct migration_status){.message = MCOMP__V1__MIGRATION_STATUS__INIT};
    if (shared) {
        pthread_mutex_lock(&shared->lock);
        *status = shared->status;
        status->message.problem_address = status->problem[0] ? shared->node->base + status->problem_offset : 0;
        pthread_mutex_unlock(&shared->lock);
    }
    status->message.mode = migration_mode_to_wire(config->migration);
    status->message.grows_logs = config->migration != CONFIG_MIGRATION_OFF;
    status->message.region = status->region;
    status->message.problem = status->problem;
    status->message.reason = reason_to_wire(status->problem[0] ? status->reason : REASON_NONE);
    return &status->message;
}
