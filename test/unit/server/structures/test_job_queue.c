/* SPDX-License-Identifier: Apache-2.0 */
/** Threads put, take and finish the jobs of one queue. Each job is taken once, and a waiting worker can detect a job
 *  that arrived after its search. */
#include "fixture.h"

#include <sched.h>
#include <stdlib.h>
#include <string.h>

#include "server/structures/job_queue.h"

#define SEGMENT_BYTES (UINT64_C(4) << 20)
#define REGION_BYTES (UINT64_C(1) << 20)
#define ROUNDS 10u
#define JOBS 2000u /* Jobs per producer thread. */
#define LEASE_MS 3600000u
#define PUTTERS (FIXTURE_WRITERS / 2)
#define WORKERS (FIXTURE_WRITERS - PUTTERS)

struct shared_state {
    struct node node;
    struct structure_ref at;
    _Atomic uint32_t put, done, taken[PUTTERS * JOBS + 1]; /* `taken` is indexed by job number. */
};

struct worker {
    struct shared_state *shared;
    uint32_t number; /* The thread's writer number. */
};

struct captured_step {
    struct step step; /* Must be first: encode() casts it to this struct. */
    struct step_txn txn;
    uint64_t number, token;
};

static void encode(const struct step *step, const struct dict_step_result *result UNUSED, const struct job *job)
{
    struct captured_step *found = (struct captured_step *)(uintptr_t)step;
    found->number = job->number;
    found->token = job->token;
}

/** Executes a step. Returns true if it was committed. */
static bool step(const struct worker *worker, struct job_step step, bool waits, struct captured_step *found)
{
    const struct executor with = {.node = &worker->shared->node, .writer = worker->number, .may_sleep = true};
    uint8_t answer[8] = {0};
    struct err err;
    *found = (struct captured_step){.step = {.structure = worker->shared->at, .job = step, .encode = encode},
                                    .txn = {.steps = &found->step,
                                            .step_count = 1,
                                            .answer = answer,
                                            .answer_bytes = sizeof answer,
                                            .may_wait = waits}};
    enum segment_outcome outcome = job_queue_execute(&with, &found->txn, &err);
    MC_ASSERT(outcome == SEGMENT_DONE || (outcome == SEGMENT_UNDONE && found->txn.must_wait));
    return outcome == SEGMENT_DONE && found->txn.result.answer.says == TXN_COMMITTED;
}

static void *put_jobs(void *arg)
{
    static const uint8_t value[100];
    const struct worker *worker = arg;
    struct captured_step found;
    for (uint32_t i = 0; i < JOBS; i++) {
        /* Keep the queue nearly empty. */
        while (i < JOBS / 20 && atomic_load(&worker->shared->put) > atomic_load(&worker->shared->done))
            sched_yield();
        MC_ASSERT(
            step(worker, (struct job_step){.kind = JOB_PUT, .value = {DICT_DATA, sizeof value, value}}, false, &found));
        atomic_fetch_add(&worker->shared->put, 1);
    }
    return NULL;
}

static void *work(void *arg)
{
    const struct worker *worker = arg;
    struct shared_state *shared = worker->shared;
    const struct job_step take = {.kind = JOB_TAKE, .after_ms = LEASE_MS};
    struct captured_step found, end;
    while (atomic_load(&shared->done) < PUTTERS * JOBS) {
        if (!step(worker, take, true, &found)) {
            uint64_t seen = found.txn.wakeup.page_writes;
            if (!step(worker, take, false, &found))
                continue;
            /* Otherwise a waiting worker would miss the job. */
            MC_ASSERT(segment_page_writes(shared->node.segment, job_queue_header_offset(&shared->at)) != seen);
        }
        MC_ASSERT(atomic_fetch_add(&shared->taken[found.number], 1) == 0);
        MC_ASSERT(step(worker, (struct job_step){.kind = JOB_DONE, .number = found.number, .token = found.token}, false,
                       &end));
        MC_ASSERT(!step(worker, (struct job_step){.kind = JOB_DONE, .number = found.number, .token = found.token},
                        false, &end));
        atomic_fetch_add(&shared->done, 1);
    }
    return NULL;
}

static void each_job_is_taken_once(void **state)
{
    static struct shared_state shared;
    struct fixture *fixture = *state;
    struct worker worker[FIXTURE_WRITERS];
    pthread_t thread[FIXTURE_WRITERS];
    struct err err;
    fixture->options.size = SEGMENT_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    shared.at = (struct structure_ref){.length = REGION_BYTES, .kind = DICTIONARY_QUEUE};
    shared.node.segment = fixture->segment;
    shared.node.job_caches = job_queue_create_caches(SEGMENT_BYTES);
    assert_non_null(shared.node.job_caches);
    assert_int_equal(txn_sessions_open(&shared.node.sessions, shared.node.segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    const struct executor with = {.node = &shared.node, .may_sleep = true};
    for (uint32_t round = 0; round < fixture_rounds(ROUNDS); round++) {
        static const uint8_t zeros[STRIPE_BYTES];
        for (uint64_t offset = 0; offset < REGION_BYTES; offset += sizeof zeros)
            DONE(segment_write(shared.node.segment, 0, offset, sizeof zeros, zeros, true));
        DONE(dictionary_create(&with, &shared.at, NULL, NULL, JOBS_ATTEMPTS, 0, &err));
        memset(shared.taken, 0, sizeof shared.taken);
        atomic_store(&shared.put, 0);
        atomic_store(&shared.done, 0);
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++) {
            worker[i] = (struct worker){&shared, i};
            assert_int_equal(pthread_create(&thread[i], NULL, i < PUTTERS ? put_jobs : work, &worker[i]), 0);
        }
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++)
            assert_int_equal(pthread_join(thread[i], NULL), 0);
    }
    txn_sessions_close(shared.node.sessions);
    free(shared.node.job_caches);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(each_job_is_taken_once, fixture_setup, fixture_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
