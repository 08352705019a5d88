/* SPDX-License-Identifier: Apache-2.0 */
/** Clears a dictionary again and again while threads write and read ever more keys in batches, so that it migrates and
 *  splits. Used by test_dict_clear.py.
 *
 *  usage: clearer CONFIG NAME PASSES
 *
 *  A key must have its last value if no clear can have followed its put, and must be missing if one certainly has.
 *  Calls that fail with UNAVAILABLE are repeated, so servers may be killed. Prints a line when it is halfway. Any other
 *  failure ends the program with status 1. */
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_dict.h"

#define WRITERS 3u
#define BATCH_KEYS 50u
#define PASSES_MAX 1000u /* Pass n writes n batches. */
#define VALUE_BYTES 1500u
#define LONG_BYTES 9000u
#define TIMEOUT_MS 300000u

#define REQUIRE(condition, ...) ((condition) ? (void)0 : (fprintf(stderr, __VA_ARGS__), fputc('\n', stderr), _Exit(1)))
#define CALL(call)                                                 \
    for (enum mcomp_status status; (status = (call)) != MCOMP_OK;) \
    REQUIRE(status == MCOMP_UNAVAILABLE, "%s: %s", #call, error.text)

static const char *config, *name;
static unsigned passes;
static _Atomic unsigned clears_started, clears_done; /* Only writer 0 clears. */

/** The last put of a batch. */
struct batch_history {
    unsigned pass;
    unsigned done_before, started_after; /* clears_done before the put, and clears_started after it */
};

struct writer {
    pthread_t thread;
    unsigned number;
    struct mcomp *grid;
    struct mcomp_dict *dict;
    char key_text[BATCH_KEYS][32];
    struct mcomp_key keys[BATCH_KEYS];
    struct mcomp_value found[BATCH_KEYS];
    struct batch_history history[PASSES_MAX];
    uint8_t data[LONG_BYTES];
};

static void select_batch(struct writer *writer, unsigned batch, unsigned pass)
{
    for (unsigned i = 0; i < BATCH_KEYS; i++) {
        int bytes = snprintf(writer->key_text[i], sizeof writer->key_text[i], "%u:%u:%u", writer->number, batch, i);
        writer->keys[i] = (struct mcomp_key){writer->key_text[i], (size_t)bytes};
    }
    memset(writer->data, (int)(pass + batch), sizeof writer->data);
}

/** One value of each batch is long, and another one in each pass. */
static size_t value_bytes(unsigned index, unsigned pass)
{
    return index == pass % BATCH_KEYS ? LONG_BYTES : VALUE_BYTES;
}

static void put_batch(struct writer *writer, unsigned batch, unsigned pass)
{
    struct mcomp_value values[BATCH_KEYS];
    struct mcomp_error error;
    select_batch(writer, batch, pass);
    for (unsigned i = 0; i < BATCH_KEYS; i++)
        values[i] = (struct mcomp_value){.type = MCOMP_VALUE_DATA, .data = writer->data, .bytes = value_bytes(i, pass)};
    unsigned done_before = clears_done;
    CALL(mcomp_dict_put_many(writer->dict, writer->keys, values, BATCH_KEYS, 0, TIMEOUT_MS, &error));
    writer->history[batch] = (struct batch_history){pass, done_before, clears_started};
}

static void check_batch(struct writer *writer, unsigned batch)
{
    const struct batch_history *put = &writer->history[batch];
    struct mcomp_error error;
    select_batch(writer, batch, put->pass);
    bool must_be_missing = clears_done > put->started_after;
    CALL(mcomp_dict_get_many(writer->dict, writer->keys, writer->found, BATCH_KEYS, TIMEOUT_MS, &error));
    bool must_exist = clears_started == put->done_before;
    for (unsigned i = 0; i < BATCH_KEYS; i++) {
        const struct mcomp_value *value = &writer->found[i];
        bool exists = value->type != MCOMP_VALUE_NONE;
        REQUIRE(exists ? !must_be_missing : !must_exist, "%s %s", writer->key_text[i],
                exists ? "has survived a clear" : "was lost");
        REQUIRE(!exists ||
                    (value->bytes == value_bytes(i, put->pass) && memcmp(value->data, writer->data, value->bytes) == 0),
                "%s has a wrong value", writer->key_text[i]);
    }
}

static void clear(struct writer *writer)
{
    struct mcomp_error error;
    clears_started++;
    CALL(mcomp_dict_clear(writer->dict, TIMEOUT_MS, &error));
    clears_done++;
}

static void *run_writer(void *arg)
{
    struct writer *writer = arg;
    for (unsigned pass = 1; pass <= passes; pass++) {
        for (unsigned batch = 0; batch < pass; batch++)
            put_batch(writer, batch, pass);
        for (unsigned batch = 0; batch < 2 * pass; batch++) {
            if (writer->number == 0 && batch == pass)
                clear(writer);
            check_batch(writer, batch % pass);
        }
        if (writer->number == 0 && pass == passes / 2)
            REQUIRE(puts("halfway") >= 0 && fflush(stdout) == 0, "cannot print");
    }
    return NULL;
}

int main(int argc, char **argv)
{
    static struct writer writers[WRITERS];
    /* On a busy machine, concurrent TLS handshakes take seconds. */
    const struct mcomp_options patient = {.connect_timeout_ms = TIMEOUT_MS};
    struct mcomp_dict_state state;
    struct mcomp_error error;
    REQUIRE(argc == 4 && (passes = (unsigned)strtoul(argv[3], NULL, 10)) <= PASSES_MAX,
            "usage: clearer CONFIG NAME PASSES");
    config = argv[1];
    name = argv[2];
    for (struct writer *writer = writers; writer < writers + WRITERS; writer++) {
        writer->number = (unsigned)(writer - writers);
        CALL(mcomp_open(&writer->grid, config, &patient, &error));
        CALL(mcomp_dict_open(writer->grid, name, NULL, &writer->dict, TIMEOUT_MS, &error));
        REQUIRE(pthread_create(&writer->thread, NULL, run_writer, writer) == 0, "no thread");
    }
    for (struct writer *writer = writers; writer < writers + WRITERS; writer++)
        pthread_join(writer->thread, NULL);
    clear(writers);
    CALL(mcomp_dict_status(writers->dict, &state, TIMEOUT_MS, &error));
    REQUIRE(state.entries == 0, "the dictionary is not empty after the last clear");
    for (struct writer *writer = writers; writer < writers + WRITERS; writer++) {
        for (unsigned i = 0; i < BATCH_KEYS; i++)
            mcomp_value_free(&writer->found[i]);
        mcomp_dict_close(writer->dict);
        mcomp_close(writer->grid);
    }
    return 0;
}
