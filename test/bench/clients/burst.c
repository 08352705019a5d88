/* SPDX-License-Identifier: Apache-2.0 */
/** Submits bursts of puts and transactions to a call queue. test/bench/bursts describes the input and output. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp.h"
#include "mcomp_dict.h"
#include "mcomp_txn.h"

static struct mcomp_error error;
static unsigned failures;
static mcomp_t *grid;
static struct mcomp_queue *queue;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

/** `arg` is the call's transaction, or NULL for a put. */
static void on_call_done(void *arg, const struct mcomp_completion *completion)
{
    if (completion->error && failures++ == 0)
        error = *completion->error;
    if (arg)
        mcomp_txn_end(arg);
}

static void submit_call(const char *kind, struct mcomp_dict *dicts[2], long i)
{
    char key[32];
    size_t bytes = (size_t)snprintf(key, sizeof key, "user%ld", i);
    struct mcomp_txn *txn;
    if (strcmp(kind, "puts") == 0) {
        check(mcomp_queue_dict_put(queue, dicts[0], key, bytes, mcomp_integer(i), 0, MCOMP_PUT_ALWAYS, NULL,
                                   MCOMP_TIMEOUT_DEFAULT, on_call_done, NULL, &error));
        return;
    }
    check(mcomp_txn_begin(grid, &txn, &error));
    for (int j = 0; j < 2; j++)
        check(mcomp_txn_dict_put(txn, dicts[j], key, bytes, mcomp_integer(i), 0, MCOMP_PUT_ALWAYS, &error));
    check(mcomp_queue_txn(queue, txn, MCOMP_TIMEOUT_DEFAULT, on_call_done, txn, &error));
}

static void await_calls(void)
{
    while (mcomp_queue_pending(queue) > 0)
        mcomp_queue_run(queue, -1);
}

int main(void)
{
    char kind[16], count[16], names[2][64];
    check(mcomp_open(&grid, getenv("MCOMP_CONFIG"), NULL, &error));
    check(mcomp_queue_open(grid, &queue, &error));
    while (scanf("%15s %15s %63s %63s", kind, count, names[0], names[1]) == 4) {
        struct mcomp_dict *dicts[2];
        bool is_loop = strcmp(kind, "loop") == 0;
        failures = 0;
        for (int i = 0; i < 2; i++)
            check(mcomp_dict_open(grid, names[i], NULL, &dicts[i], MCOMP_TIMEOUT_DEFAULT, &error));
        for (long i = 0, end = strtol(count, NULL, 10); i < end; i++) {
            submit_call(kind, dicts, i);
            if (is_loop)
                await_calls();
        }
        await_calls();
        for (int i = 0; i < 2; i++)
            mcomp_dict_close(dicts[i]);
        printf("%u %s\n", failures, failures ? error.text : "");
        fflush(stdout);
    }
    mcomp_queue_close(queue);
    mcomp_close(grid);
    return 0;
}
