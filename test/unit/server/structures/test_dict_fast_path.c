/* SPDX-License-Identifier: Apache-2.0 */
/** Tests the fast path for gets and puts while other threads move entries between blocks. Nothing may be lost, and
 *  declined requests must have no effect. */
#include "fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "follower.h"
#include "server/structures/dict_fast_path.h"
#include "server/structures/dictionary.h"
#include "server/structures/structure_clock.h"
#include "server/structures/structure_count.h"
#include "txn.h"

#define SEGMENT_BYTES (UINT64_C(4) << 20)
#define REGION_BYTES (UINT64_C(3) << 20)
#define ROUNDS 10u
#define BATCH 15u
#define BATCHES 40u
#define KEYS (BATCH * BATCHES) /* Per thread. */
#define VALUE_BYTES 1000u
#define REPLIES_BYTES (BATCH * 2 * VALUE_BYTES)
#define MOVING_KEYS 2000u /* More keys than the initial blocks hold. */

static const struct structure_ref at = {.length = REGION_BYTES};
static uint8_t value[VALUE_BYTES];

static struct lane_id other; /* Lane of the writer that moves entries. */

static void open_node(struct fixture *fixture, struct node *node)
{
    struct err err;
    *node = (struct node){.size = SEGMENT_BYTES, .max_message = DICTIONARY_MESSAGE_BYTES_MIN};
    fixture->options.size = SEGMENT_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    node->segment = fixture->segment;
    assert_int_equal(txn_sessions_open(&node->sessions, node->segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    assert_int_equal(restore_gate_open(&node->gate, node->segment, FIXTURE_WRITERS, &err), MCOMP_OK);
}

static void close_node(const struct node *node)
{
    restore_gate_close(node->gate);
    txn_sessions_close(node->sessions);
}

struct filler {
    struct node *node;
    uint32_t number;
    uint32_t fast_puts, slow_puts; /* Out: puts by the fast path and by the general path. */
};

/** A batch of parsed requests, as a connection passes it to the fast path. */
struct batch {
    struct request request[BATCH];
    struct wire_key_request key[BATCH];
    char name[BATCH][32];
    uint8_t id[16]; /* The encoded request id field. */
};

static void make_batch(struct batch *batch, enum wire_step_kind kind, uint32_t number, uint32_t first,
                       struct lane_id *id)
{
    memset(batch, 0, sizeof *batch);
    memcpy(batch->id, "\x08\x07", 2);
    for (uint32_t i = 0; i < BATCH; i++) {
        batch->request[i] = (struct request){.body = batch->id, .is_valid = true, .has_key = true};
        struct wire_key_request *key = &batch->key[i];
        *key = (struct wire_key_request){
            .kind = kind, .id_bytes = 2, .part = {.length = REGION_BYTES}, .key = (const uint8_t *)batch->name[i]};
        key->key_bytes = (uint32_t)snprintf(batch->name[i], sizeof batch->name[i], "%u %u", number, first + i);
        if (kind == WIRE_STEP_GET)
            continue;
        key->value_type = WIRE_VALUE_DATA;
        key->value = value;
        key->value_bytes = VALUE_BYTES;
        key->lane = *id;
        id->sequence++;
    }
}

static void encode_nothing(const struct step *step UNUSED, const struct dict_step_result *result UNUSED,
                           const struct job *job UNUSED)
{
}

/** Executes a put that the fast path has declined. The key must be absent, and the transaction new. */
static void put_by_general_path(const struct executor *with, const struct wire_key_request *key)
{
    uint8_t answer[8] = {0};
    struct step step = {.structure = at, .encode = encode_nothing};
    struct step_txn txn = {
        .steps = &step, .step_count = 1, .id = &key->lane, .answer = answer, .answer_bytes = sizeof answer};
    struct err err;
    step.dict = (struct dict_step){.kind = DICT_PUT,
                                   .key = key->key,
                                   .key_bytes = key->key_bytes,
                                   .value = {DICT_DATA, VALUE_BYTES, value},
                                   .if_absent = true};
    segment_session_lock(with->node->segment, key->lane.session);
    DONE(dictionary_execute(with, &txn, &err));
    segment_session_unlock(with->node->segment, key->lane.session);
    MC_ASSERT(txn.result.fresh && txn.result.answer.says == TXN_COMMITTED);
}

static void *fill(void *arg)
{
    struct filler *filler = arg;
    struct stats *stats = aligned_alloc(_Alignof(struct stats), sizeof *stats);
    struct traffic traffic = {0};
    const struct caller caller = {.connection = 1, .traffic = &traffic};
    const struct executor with = {.node = filler->node, .writer = filler->number, .stats = stats, .may_sleep = true};
    struct lane_id id = txn_open(filler->node->segment, (uint8_t)(filler->number + 1));
    struct batch batch;
    uint8_t replies[REPLIES_BYTES];
    MC_ASSERT(stats != NULL);
    memset(stats, 0, sizeof *stats);
    for (uint32_t first = 0; first < KEYS; first += BATCH) {
        make_batch(&batch, WIRE_STEP_PUT, filler->number, first, &id);
        for (uint32_t i = 0; i < BATCH;) {
            struct reply reply = {.caller = &caller, .at = replies, .limit = replies + sizeof replies};
            uint32_t done = dict_fast_path_execute(&with, batch.request + i, batch.key + i, BATCH - i, &reply);
            MC_ASSERT((reply.at > replies) == (done > 0));
            filler->fast_puts += done;
            i += done;
            if (i == BATCH)
                break;
            put_by_general_path(&with, &batch.key[i++]);
            filler->slow_puts++;
        }
        /* These gets race with the other threads' puts. Each one finds its value, or is declined. */
        struct reply reply = {.caller = &caller, .at = replies, .limit = replies + sizeof replies};
        make_batch(&batch, WIRE_STEP_GET, filler->number, first, NULL);
        uint32_t found = dict_fast_path_execute(&with, batch.request, batch.key, BATCH, &reply);
        MC_ASSERT((size_t)(reply.at - replies) / VALUE_BYTES == found);
    }
    MC_ASSERT(stat_get(&stats->operation[WIRE_OP_EXECUTE_STEPS].count) == filler->fast_puts &&
              stat_get(&traffic.count[TRAFFIC_WRITES]) == filler->fast_puts);
    free(stats);
    return NULL;
}

/** Checks that all keys were stored, and that gets find them. */
static void check_all(const struct executor *with)
{
    struct traffic traffic = {0};
    const struct caller caller = {.connection = 1, .traffic = &traffic};
    struct batch batch;
    struct structure_usage counts;
    struct dict dict;
    struct err err;
    uint8_t replies[REPLIES_BYTES];
    DONE(dictionary_read_header(with, &at, &dict, &err));
    DONE(structure_count(with, &at, &dict, &counts, &err));
    assert_int_equal(counts.entries, FIXTURE_WRITERS * KEYS);
    for (uint32_t i = 0; i < FIXTURE_WRITERS * BATCHES; i++) {
        struct reply reply = {.caller = &caller, .at = replies, .limit = replies + sizeof replies};
        make_batch(&batch, WIRE_STEP_GET, i / BATCHES, i % BATCHES * BATCH, NULL);
        assert_int_equal(dict_fast_path_execute(with, batch.request, batch.key, BATCH, &reply), BATCH);
        assert_true(reply.at - replies > BATCH * VALUE_BYTES);
    }
}

static void no_put_is_lost(void **state)
{
    struct fixture *fixture = *state;
    struct filler filler[FIXTURE_WRITERS];
    pthread_t thread[FIXTURE_WRITERS];
    struct node node;
    static struct stats stats;
    struct err err;
    uint32_t fast_puts = 0, slow_puts = 0;
    open_node(fixture, &node);
    const struct executor with = {.node = &node, .stats = &stats, .may_sleep = true};
    for (uint32_t round = 0; round < fixture_rounds(ROUNDS); round++) {
        static const uint8_t zeros[STRIPE_BYTES];
        for (uint64_t offset = 0; offset < REGION_BYTES; offset += sizeof zeros)
            DONE(segment_write(node.segment, 0, offset, sizeof zeros, zeros, true));
        DONE(dictionary_create(&with, &at, &(struct dict_options){.cache = false, .parts = 1}, NULL, 0, 0, &err));
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++) {
            filler[i] = (struct filler){&node, i, 0, 0};
            assert_int_equal(pthread_create(&thread[i], NULL, fill, &filler[i]), 0);
        }
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++) {
            assert_int_equal(pthread_join(thread[i], NULL), 0);
            fast_puts += filler[i].fast_puts;
            slow_puts += filler[i].slow_puts;
        }
        check_all(&with);
    }
    print_message("%u puts took the fast path, %u did not\n", fast_puts, slow_puts);
    assert_true(slow_puts > 0 && fast_puts > slow_puts); /* Some puts found their block full. */
    close_node(&node);
}

/* ---- entries that move between the lookup and the locking of the block ---- */

static _Thread_local const struct executor *mover; /* If set, moves entries when the fast path reads the clock. */

struct structure_time __real_structure_time_of(const struct dict_clock *clock);
struct structure_time __wrap_structure_time_of(const struct dict_clock *clock);
struct structure_time __wrap_structure_time_of(const struct dict_clock *clock)
{
    const struct executor *with = mover;
    mover = NULL;
    for (uint32_t i = 0; with && i < MOVING_KEYS; i++) {
        char name[16];
        const struct wire_key_request key = {
            .key = (const uint8_t *)name, .key_bytes = (uint32_t)snprintf(name, sizeof name, "%u", i), .lane = other};
        other.sequence++;
        put_by_general_path(with, &key);
    }
    return __real_structure_time_of(clock);
}

static void puts_follow_entries_that_move(void **state)
{
    struct node node;
    struct batch batch;
    static struct stats stats;
    struct traffic traffic = {0};
    struct err err;
    uint8_t replies[REPLIES_BYTES];
    open_node(*state, &node);
    const struct executor with = {.node = &node, .stats = &stats, .may_sleep = true},
                          second = {.node = &node, .stats = &stats, .writer = 1, .may_sleep = true};
    const struct caller caller = {.connection = 1, .traffic = &traffic};
    struct lane_id id = txn_open(node.segment, 1);
    other = txn_open(node.segment, 2);
    DONE(dictionary_create(&with, &at, &(struct dict_options){.cache = false, .parts = 1}, NULL, 0, 0, &err));
    make_batch(&batch, WIRE_STEP_PUT, 0, 0, &id);
    mover = &second;
    struct reply reply = {.caller = &caller, .at = replies, .limit = replies + sizeof replies};
    uint32_t done = dict_fast_path_execute(&with, batch.request, batch.key, BATCH, &reply);
    assert_null(mover);
    assert_int_equal(done, 0);
    for (uint32_t i = 0; i < BATCH; i++)
        put_by_general_path(&with, &batch.key[i]);
    make_batch(&batch, WIRE_STEP_GET, 0, 0, NULL);
    reply.at = replies;
    assert_int_equal(dict_fast_path_execute(&with, batch.request, batch.key, BATCH, &reply), BATCH);
    assert_true(reply.at - replies > BATCH * VALUE_BYTES);
    close_node(&node);
}

/* ---- with a second copy ---- */

#define COPIED_REGION_BYTES (FIXTURE_STRIPES * STRIPE_BYTES)
#define RECORDED_ADD_BYTES 168u /* At most, if the counter exists and the lane was used before. */

/** A node that records its changes for a follower, and has an empty dictionary. */
struct recording_node {
    struct node node;
    struct stats stats;
    struct traffic traffic;
    struct caller caller;
    struct executor executor;
    struct lane_id lanes[2]; /* In different sessions. */
};

static void open_recording_node(struct recording_node *recording, struct segment *segment)
{
    struct node *node = &recording->node;
    struct err err;
    *node = (struct node){.segment = segment, .size = FIXTURE_BYTES, .max_message = DICTIONARY_MESSAGE_BYTES_MIN};
    assert_int_equal(txn_sessions_open(&node->sessions, segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    assert_int_equal(restore_gate_open(&node->gate, segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    recording->caller = (struct caller){.connection = 1, .traffic = &recording->traffic};
    recording->executor = (struct executor){.node = node, .stats = &recording->stats, .may_sleep = true};
    recording->lanes[0] = txn_open(segment, 1);
    recording->lanes[1] = txn_open(segment, 2);
    DONE(dictionary_create(&recording->executor, &(struct structure_ref){.length = COPIED_REGION_BYTES},
                           &(struct dict_options){.parts = 1}, NULL, 0, 0, &err));
}

/** Builds puts of `value_bytes` bytes, or adds of 1 if that is 0. They change sessions after every third request. */
static void make_changes(struct recording_node *recording, struct batch *batch, uint32_t value_bytes)
{
    make_batch(batch, WIRE_STEP_GET, value_bytes == 0, 0, NULL);
    for (uint32_t i = 0; i < BATCH; i++) {
        struct wire_key_request *key = &batch->key[i];
        struct lane_id *lane = &recording->lanes[i / 3 % 2];
        key->kind = value_bytes ? WIRE_STEP_PUT : WIRE_STEP_ADD;
        key->part.length = COPIED_REGION_BYTES;
        key->number = 1;
        key->value_type = value_bytes ? WIRE_VALUE_DATA : WIRE_VALUE_INTEGER;
        key->value = value_bytes ? value : (const uint8_t *)&key->number;
        key->value_bytes = value_bytes ? value_bytes : sizeof key->number;
        key->lane = *lane;
        lane->sequence++;
    }
}

static uint32_t run_fast_path(const struct recording_node *recording, const struct batch *batch)
{
    uint8_t replies[REPLIES_BYTES];
    struct reply reply = {.caller = &recording->caller, .at = replies, .limit = replies + sizeof replies};
    return dict_fast_path_execute(&recording->executor, batch->request, batch->key, BATCH, &reply);
}

static void recorded_changes_reach_the_copy(void **state)
{
    /* New entries, and old ones that keep their size, shrink or move. */
    static const uint32_t value_bytes[] = {100, 0, 100, 30, VALUE_BYTES, 0};
    static struct recording_node recording;
    struct follower *follower = *state;
    struct batch batch;
    uint64_t start = 0;
    open_recording_node(&recording, follower->fixture->segment);
    for (size_t i = 0; i < sizeof value_bytes / sizeof value_bytes[0]; i++) {
        memset(value, 'a' + (int)i, sizeof value);
        make_changes(&recording, &batch, value_bytes[i]);
        start = segment_changes_end(recording.node.segment);
        assert_int_equal(run_fast_path(&recording, &batch), BATCH);
        follower_consume_all(follower);
        follower_assert_equal(follower);
    }
    assert_true(segment_changes_end(recording.node.segment) - start <= BATCH * RECORDED_ADD_BYTES);
    close_node(&recording.node);
}

static void conditions_commit_or_refuse(void **state)
{
    static const struct {
        enum wire_put_condition condition;
        uint32_t refusal;
    } cases[] = {{WIRE_IF_PRESENT, DICT_ABSENT},
                 {WIRE_IF_ABSENT, 0},
                 {WIRE_IF_ABSENT, DICT_PRESENT},
                 {WIRE_IF_VERSION, DICT_VERSION},
                 {WIRE_IF_PRESENT, 0}};
    static struct recording_node recording;
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct batch batch;
    struct lane_view view;
    open_recording_node(&recording, segment);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        make_changes(&recording, &batch, 100);
        for (uint32_t k = 0; k < BATCH; k++) {
            batch.key[k].condition = cases[i].condition;
            batch.key[k].version = 1;
        }
        assert_int_equal(run_fast_path(&recording, &batch), BATCH);
        const struct lane_id *last = &batch.key[BATCH - 1].lane;
        segment_session_lock(segment, last->session);
        segment_lane_view(segment, last->session, last->lane, &view);
        segment_session_unlock(segment, last->session);
        assert_int_equal(view.sequence, last->sequence);
        assert_int_equal(view.state, cases[i].refusal ? LANE_ABORTED : LANE_COMMITTED);
        assert_true(!cases[i].refusal || view.failed_compare == (cases[i].refusal | STEP_REFUSAL));
        follower_consume_all(follower);
        follower_assert_equal(follower);
    }
    close_node(&recording.node);
}

static void declined_changes_record_nothing(void **state)
{
    static struct recording_node recording;
    struct segment *segment = ((struct follower *)*state)->fixture->segment;
    struct batch batch;
    open_recording_node(&recording, segment);
    make_changes(&recording, &batch, 0);
    uint64_t end = segment_changes_end(segment);
    segment_changes_block_writers(segment, true);
    assert_int_equal(run_fast_path(&recording, &batch), 0);
    segment_changes_block_writers(segment, false);
    recording.caller.owner = 12345; /* Another user. */
    assert_int_equal(run_fast_path(&recording, &batch), 0);
    recording.caller.owner = 0;
    const struct lane_id id = batch.key[0].lane;
    const struct lane_id invalid[] = {{UINT32_MAX, id.lane, id.generation, id.sequence},
                                      {id.session, LANES, id.generation, id.sequence},
                                      {id.session, id.lane, id.generation + 1, id.sequence},
                                      {id.session, id.lane, id.generation, 0},
                                      {id.session, id.lane, id.generation, LANE_SEQUENCE_MAX + 1}};
    for (size_t i = 0; i < sizeof invalid / sizeof invalid[0]; i++) {
        batch.key[0].lane = invalid[i];
        assert_int_equal(run_fast_path(&recording, &batch), 0);
    }
    assert_int_equal(segment_changes_end(segment), end);
    batch.key[0].lane = id;
    batch.key[2].lane = batch.key[1].lane; /* A request that was sent again. */
    assert_int_equal(run_fast_path(&recording, &batch), 2);
    assert_true(segment_session_lock_try(segment, id.session));
    segment_session_unlock(segment, id.session);
    close_node(&recording.node);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(no_put_is_lost, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(puts_follow_entries_that_move, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(recorded_changes_reach_the_copy, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(conditions_commit_or_refuse, follower_setup, follower_teardown),
        cmocka_unit_test_setup_teardown(declined_changes_record_nothing, follower_setup, follower_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
