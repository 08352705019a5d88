/* SPDX-License-Identifier: Apache-2.0 */
/** Threads fill a dictionary whose entries keep moving between blocks. No entry may be lost or counted twice. */
#include "fixture.h"

#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include "server/structures/dictionary.h"
#include "server/structures/structure_count.h"

#define SEGMENT_BYTES (UINT64_C(4) << 20)
#define REGION_BYTES (UINT64_C(3) << 20)
#define ROUNDS 10u
#define KEYS 600u /* Per thread. */
#define VALUE_BYTES 1000u

struct filler {
    struct node *node;
    uint32_t number;
    struct structure_ref at;
};

static void encode_nothing(const struct step *step UNUSED, const struct dict_step_result *result UNUSED,
                           const struct job *job UNUSED)
{
}

static void *fill(void *arg)
{
    const struct filler *filler = arg;
    const struct executor with = {.node = filler->node, .writer = filler->number, .may_sleep = true};
    static const uint8_t value[VALUE_BYTES];
    char key[32];
    uint8_t answer[8] = {0};
    struct err err;
    for (uint32_t i = 0; i < KEYS; i++) {
        struct step step = {.structure = filler->at, .encode = encode_nothing};
        struct step_txn txn = {.steps = &step, .step_count = 1, .answer = answer, .answer_bytes = sizeof answer};
        step.dict = (struct dict_step){
            .kind = DICT_PUT, .key = (const uint8_t *)key, .value = {DICT_DATA, VALUE_BYTES, value}, .if_absent = true};
        step.dict.key_bytes = (uint32_t)snprintf(key, sizeof key, "%u %u", filler->number, i);
        DONE(dictionary_execute(&with, &txn, &err));
        MC_ASSERT(txn.result.answer.says == TXN_COMMITTED);
    }
    return NULL;
}

static void no_entry_is_lost(void **state)
{
    struct fixture *fixture = *state;
    struct filler filler[FIXTURE_WRITERS];
    pthread_t thread[FIXTURE_WRITERS];
    struct node node = {0};
    struct err err;
    fixture->options.size = SEGMENT_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    node.segment = fixture->segment;
    assert_int_equal(txn_sessions_open(&node.sessions, node.segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    const struct executor with = {.node = &node, .may_sleep = true};
    const struct structure_ref at = {.length = REGION_BYTES};
    for (uint32_t round = 0; round < fixture_rounds(ROUNDS); round++) {
        static const uint8_t zeros[STRIPE_BYTES];
        for (uint64_t offset = 0; offset < REGION_BYTES; offset += sizeof zeros)
            DONE(segment_write(node.segment, 0, offset, sizeof zeros, zeros, true));
        DONE(dictionary_create(&with, &at, &(struct dict_options){.cache = false, .parts = 1}, NULL, 0, 0, &err));
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++) {
            filler[i] = (struct filler){&node, i, at};
            assert_int_equal(pthread_create(&thread[i], NULL, fill, &filler[i]), 0);
        }
        for (uint32_t i = 0; i < FIXTURE_WRITERS; i++)
            assert_int_equal(pthread_join(thread[i], NULL), 0);
        struct structure_usage counts;
        struct dict dict;
        DONE(dictionary_read_header(&with, &at, &dict, &err));
        DONE(structure_count(&with, &at, &dict, &counts, &err));
        assert_int_equal(counts.entries, FIXTURE_WRITERS * KEYS);
        for (uint32_t i = 0; i < FIXTURE_WRITERS * KEYS; i++) {
            struct dictionary_value value;
            char key[32];
            bool found = false;
            uint32_t bytes = (uint32_t)snprintf(key, sizeof key, "%u %u", i / KEYS, i % KEYS);
            DONE(dictionary_get(&with, &at, key, bytes, &value, &found, &err));
            assert_true(found);
        }
    }
    txn_sessions_close(node.sessions);
}

/* ---- gets concurrent with puts ---- */

#define FEW_KEYS 3u /* Few keys, so that gets and puts conflict. */
#define PUTS 50000u

struct writer {
    struct filler filler;
    atomic_uint *running;
};

/* Returns the length of a value that is filled with this byte. */
static uint32_t length_for(uint8_t byte)
{
    return 40 + 15u * byte;
}

static void *put_repeatedly(void *arg)
{
    const struct writer *writer = arg;
    const struct executor with = {.node = writer->filler.node, .writer = writer->filler.number, .may_sleep = true};
    uint8_t value[DICT_VALUE_BYTES_MAX], answer[8] = {0};
    struct err err;
    for (uint32_t i = 0; i < PUTS; i++) {
        uint8_t key = (uint8_t)(i % FEW_KEYS), byte = (uint8_t)(i * 7 + writer->filler.number);
        struct step step = {.structure = writer->filler.at, .encode = encode_nothing};
        struct step_txn txn = {.steps = &step, .step_count = 1, .answer = answer, .answer_bytes = sizeof answer};
        memset(value, byte, length_for(byte));
        step.dict = (struct dict_step){
            .kind = DICT_PUT, .key = &key, .key_bytes = 1, .value = {DICT_DATA, length_for(byte), value}};
        DONE(dictionary_execute(&with, &txn, &err));
    }
    atomic_fetch_sub(writer->running, 1);
    return NULL;
}

static void gets_never_see_torn_values(void **state)
{
    struct fixture *fixture = *state;
    struct writer writer[FIXTURE_WRITERS];
    pthread_t thread[FIXTURE_WRITERS];
    struct node node = {0};
    struct err err;
    atomic_uint running = FIXTURE_WRITERS - 1;
    fixture->options.size = SEGMENT_BYTES;
    fixture->options.redo_bytes = DICTIONARY_MESSAGE_BYTES_MIN;
    fixture_open(fixture);
    node.segment = fixture->segment;
    assert_int_equal(txn_sessions_open(&node.sessions, node.segment, FIXTURE_WRITERS, &err), MCOMP_OK);
    const struct executor with = {.node = &node, .may_sleep = true};
    const struct structure_ref at = {.length = REGION_BYTES};
    DONE(dictionary_create(&with, &at, &(struct dict_options){.cache = false, .parts = 1}, NULL, 0, 0, &err));
    for (uint32_t i = 1; i < FIXTURE_WRITERS; i++) {
        writer[i] = (struct writer){{&node, i, at}, &running};
        assert_int_equal(pthread_create(&thread[i], NULL, put_repeatedly, &writer[i]), 0);
    }
    bool found_before[FEW_KEYS] = {false};
    for (uint32_t i = 0; atomic_load(&running) > 0 || i < FEW_KEYS; i++) {
        struct dictionary_value value;
        uint8_t key = (uint8_t)(i % FEW_KEYS);
        bool found = false;
        DONE(dictionary_get(&with, &at, &key, 1, &value, &found, &err));
        assert_true(found || !found_before[key]);
        found_before[key] = found;
        for (uint32_t k = 0; found && k < value.entry.value.bytes; k++)
            assert_int_equal(value.bytes[k], value.bytes[0]);
        assert_true(!found || value.entry.value.bytes == length_for(value.bytes[0]));
    }
    for (uint32_t i = 1; i < FIXTURE_WRITERS; i++)
        assert_int_equal(pthread_join(thread[i], NULL), 0);
    txn_sessions_close(node.sessions);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(no_entry_is_lost, fixture_setup, fixture_teardown),
        cmocka_unit_test_setup_teardown(gets_never_see_torn_values, fixture_setup, fixture_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
