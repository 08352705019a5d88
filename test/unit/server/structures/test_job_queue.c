/* SPDX-License-Identifier: Apache-2.0 */
/** Threads put, take and finish the jobs of one queue. Each job is taken once, and a waiting worker can detect a job that arrived after its search. */
#include "fixture.h"

#include <sched.h>
#include <string.h>

#include "server/structures/job_queue.h"

#define SEGMENT_BYTES (UINT64_C(4) << 20)
#define REGION_BYTES (UINT64_C(1) << 20)
#define ROUNDS 10u
#define JOBS 2000u /* Per producer thread. */
#define LEASE_MS 3600000u
#define PUTTERS (FIXTURE_WRITERS / 2)
#define WORKERS (FIXTURE_WRITERS - PUTTERS)

struct play {
    struct node node;
    struct dictionary at;
    _Atomic uint32_t put, done, taken[PUTTERS * JOBS + 1]; /* `taken` is indexed by job number. */
};

struct actor {
    struct play *play;
    uint32_t number; /* The thread's writer number. */
};

struct found {
    struct step step; /* Must be first: encode() casts it to this struct. */
    struct step_txn txn;
    uint64_t number, token;
};

static void encode(const struct step *step, const struct dict_answer *result UNUSED, const struct job *job)
{
    struct found *found = (struct found *)(uintptr_t)step;
    found->number = job->number;
    found->token = job->token;
}

/** Do a step. True: it was committed. */
static bool step(const struct actor *actor, struct job_step step, bool waits, struct found *found)
{
    const struct executor with = {.node = &actor->play->node, .writer = actor->number, .may_sleep = true};
    uint8_t answer[8] = {0};
    struct err err;
    *found = (struct found){.step = {.at = actor->play->at, .job = step, .encode = encode},
                            .txn = {.steps = &found->step, .step_count = 1, .answer = answer, .answer_bytes = sizeof answer, .may_wait = waits}};
    enum segment_outcome outcome = job_queue_execute(&with, &found->txn, &err);
    MC_ASSERT(outcome == SEGMENT_DONE || (outcome == SEGMENT_UNDONE && found->txn.must_wait));
    return outcome == SEGMENT_DONE && found->txn.said.answer.says == TXN_COMMITTED;
}

static void *put_jobs(void *arg)
{
    static const uint8_t value[100];
    const struct actor *actor = arg;
    struct found found;
    for (uint32_t i = 0; i < JOBS; i++) {
        while (i < JOBS / 20 && atomic_load(&actor->play->put) > atomic_load(&actor->play->done)) /* so workers look for jobs all the time */
            sched_yield();
        MC_ASSERT(step(actor, (struct job_step){.kind = JOB_PUT, .value = {DICT_DATA, sizeof value, value}}, false, &found));
        atomic_fetch_add(&actor->play->put, 1);
    }
    return NULL;
}

static void *work(void *arg)
{
    const struct actor *actor = arg;
    struct play *play = actor->play;
    const struct job_step take = {.kind = JOB_TAKE, .after_ms = LEASE_MS};
    struct found found, end;
    while (atomic_load(&play->done) < PUTTERS * JOBS) {
        if (!step(actor, take, true, &found)) {
            uint64_t seen = found.txn.wakeup.page_writes;
            if (!step(actor, take, false, &found))
                continue;
            MC_ASSERT(segment_page_writes(play->node.segment, job_queue_place(&play->at)) != seen); /* else it would wait beside a job */
        }
        MC_ASSERT(atomic_fetch_add(&play->taken[found.number], 1) == 0);
        MC_ASSERT(step(actor, (struct job_step){.kind = JOB_DONE, .number = found.number, .token = found.token}, false, &end));
        MC_ASSERT(!step(actor, (struct job_step){.kind = JOB_DONE, .number = found.number, .token = found.token}, false, &end));
        atomic_fetch_add(&play->done, 1);
    }
    return NULL;
}

static void each_job_is_taken_once(void **state)
{
    static struct play play;
    struct fixture *fixture = *state;
    struct actor actor[FIXTURE_WRITERS];
    pthread_t thread[FIXTURE_WRITERS];
    struct err err;
    fixture->options.size = SEGMENT_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    play.at = (struct dictionary){.length = REGION_BYTES, .kind = DICTIONARY_QUEUE};
    play.node.segment = fixture->segment;
    assert_int_equal(txn_sessions_open(&play.node.sessions, play.node.segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    const struct executor with = {.node = &play.node, .may_sleep = true};
    for (uint32_t round = 0; round < fixture_rounds(ROUNDS); round++) {
        static const uint8_t zeros[STRIPE_BYTES];
        for (uint64_t offset = 0; offset < REGION_BYTES; offset += sizeof zeros)
            DONE(segment_write(play.node.segment, 0, offset, sizeof zeros, zeros, true));
        DONE(dictionary_make_queue(&with, &play.at, JOBS_ATTEMPTS, &err));
        memset(play.taken, 0, sizeof play.taken);
        atomic_store(&play.put, 0);
        atomic_store(&play.done, 0);
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++) {
            actor[i] = (struct actor){&play, i};
            assert_int_equal(pthread_create(&thread[i], NULL, i < PUTTERS ? put_jobs : work, &actor[i]), 0);
        }
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++)
            assert_int_equal(pthread_join(thread[i], NULL), 0);
    }
    txn_sessions_close(play.node.sessions);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(each_job_is_taken_once, fixture_setup, fixture_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
