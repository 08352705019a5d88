/* SPDX-License-Identifier: Apache-2.0 */
/** Threads transfer amounts between two dictionaries, in transactions that also fill them up. Nothing may be lost or
 *  counted twice. */
#include "fixture.h"

#include <stdio.h>
#include <string.h>

#include "base/le.h"
#include "server/structures/multi_step.h"
#include "server/structures/structure_count.h"

#define SEGMENT_BYTES (UINT64_C(8) << 20)
#define REGION_BYTES (UINT64_C(2) << 20)
#define ROUNDS 5u
#define MOVES 400u   /* Per thread. */
#define ACCOUNTS 20u /* Few accounts, so that threads and steps conflict. */
#define NOTES 3u     /* Extra entries stored by each transfer. */
#define NOTE_BYTES 500u
#define STEPS (2 + NOTES)

struct transfer_thread {
    struct node *node;
    uint32_t number;
    const struct structure_ref *at; /* The two dictionaries. */
};

static void encode_nothing(const struct step *step, const struct dict_step_result *result UNUSED,
                           const struct job *job UNUSED)
{
    step->answer[0] = 0; /* The result's length. */
}

static void *run_transfers(void *arg)
{
    static const uint8_t note[NOTE_BYTES];
    const struct transfer_thread *mover = arg;
    struct arena arena;
    arena_init(&arena);
    const struct executor with = {.node = mover->node, .writer = mover->number, .may_sleep = true, .arena = &arena};
    struct err err;
    for (uint32_t i = 0; i < MOVES; i++) {
        struct step step[STEPS];
        uint8_t account[2] = {(uint8_t)(i * 7 % ACCOUNTS), (uint8_t)(i % ACCOUNTS)}, delta[2][8], answer[STEPS];
        char key[NOTES][32];
        for (uint32_t k = 0; k < STEPS; k++)
            step[k] = (struct step){.structure = mover->at[k % 2], .answer_bytes = 1, .encode = encode_nothing};
        for (uint32_t k = 0; k < 2; k++) {
            le64_put(delta[k], k ? i : UINT64_C(0) - i);
            step[k].dict = (struct dict_step){
                .kind = DICT_ADD, .key = &account[k], .key_bytes = 1, .value = {DICT_INTEGER, 8, delta[k]}};
        }
        for (uint32_t k = 0; k < NOTES; k++) {
            uint32_t bytes = (uint32_t)snprintf(key[k], sizeof key[k], "%u %u %u", mover->number, i, k);
            step[2 + k].dict = (struct dict_step){.kind = DICT_PUT,
                                                  .key = (const uint8_t *)key[k],
                                                  .key_bytes = bytes,
                                                  .value = {DICT_DATA, NOTE_BYTES, note},
                                                  .if_absent = true};
        }
        struct step_txn txn = {.steps = step, .step_count = STEPS, .answer = answer, .answer_bytes = STEPS};
        DONE(multi_step_execute(&with, &txn, &err));
        MC_ASSERT(txn.result.answer.says == TXN_COMMITTED);
        arena_reset(&arena);
    }
    arena_close(&arena);
    return NULL;
}

/** Returns the sum of all accounts in a dictionary. */
static uint64_t sum_of(const struct executor *with, const struct structure_ref *at)
{
    uint64_t sum = 0;
    for (uint8_t account = 0; account < ACCOUNTS; account++) {
        struct dictionary_value value;
        struct err err;
        bool found = false;
        DONE(dictionary_get(with, at, &account, 1, &value, &found, &err));
        sum += found ? le64_get(value.bytes) : 0;
    }
    return sum;
}

static void nothing_is_lost_between_dictionaries(void **state)
{
    struct fixture *fixture = *state;
    struct transfer_thread mover[FIXTURE_WRITERS];
    pthread_t thread[FIXTURE_WRITERS];
    struct node node = {0};
    struct err err;
    fixture->options.size = SEGMENT_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    node.segment = fixture->segment;
    assert_int_equal(txn_sessions_open(&node.sessions, node.segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    const struct executor with = {.node = &node, .may_sleep = true};
    const struct structure_ref at[2] = {{.length = REGION_BYTES}, {.offset = 2 * REGION_BYTES, .length = REGION_BYTES}};
    for (uint32_t round = 0; round < fixture_rounds(ROUNDS); round++) {
        static const uint8_t zeros[STRIPE_BYTES];
        for (uint64_t offset = 0; offset < SEGMENT_BYTES; offset += sizeof zeros)
            DONE(segment_write(node.segment, 0, offset, sizeof zeros, zeros, true));
        for (uint32_t i = 0; i < 2; i++)
            DONE(
                dictionary_create(&with, &at[i], &(struct dict_options){.cache = false, .parts = 1}, NULL, 0, 0, &err));
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++) {
            mover[i] = (struct transfer_thread){&node, i, at};
            assert_int_equal(pthread_create(&thread[i], NULL, run_transfers, &mover[i]), 0);
        }
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++)
            assert_int_equal(pthread_join(thread[i], NULL), 0);
        uint64_t moved = FIXTURE_WRITERS * (uint64_t)MOVES * (MOVES - 1) / 2, entries = 0;
        assert_int_equal(sum_of(&with, &at[0]), UINT64_C(0) - moved);
        assert_int_equal(sum_of(&with, &at[1]), moved);
        for (uint32_t i = 0; i < 2; i++) {
            struct structure_usage counts;
            struct dict dict;
            DONE(dictionary_read_header(&with, &at[i], &dict, &err));
            DONE(structure_count(&with, &at[i], &dict, &counts, &err));
            entries += counts.entries;
        }
        assert_int_equal(entries, FIXTURE_WRITERS * MOVES * NOTES + 2 * ACCOUNTS);
    }
    txn_sessions_close(node.sessions);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(nothing_is_lost_between_dictionaries, fixture_setup, fixture_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
