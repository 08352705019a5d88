/* SPDX-License-Identifier: Apache-2.0 */
/** Puts bursts of entries through a call queue. test/bench/bursts describes the input and output. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp.h"
#include "mcomp_dict.h"

static struct mcomp_error error;
static unsigned failures;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

static void on_put_done(void *arg, const struct mcomp_completion *completion)
{
    (void)arg;
    if (completion->error && failures++ == 0)
        error = *completion->error;
}

int main(void)
{
    mcomp_t *grid;
    struct mcomp_queue *queue;
    char line[128], key[32];
    check(mcomp_open(&grid, getenv("MCOMP_CONFIG"), NULL, &error));
    check(mcomp_queue_open(grid, &queue, &error));
    for (char *space; fgets(line, sizeof line, stdin) && (space = strchr(line, ' '));) {
        struct mcomp_dict *dict;
        *space = 0;
        failures = 0;
        check(mcomp_dict_open(grid, line, NULL, &dict, MCOMP_TIMEOUT_DEFAULT, &error));
        for (long i = 0, count = strtol(space + 1, NULL, 10); i < count; i++)
            check(mcomp_queue_dict_put(queue, dict, key, (size_t)snprintf(key, sizeof key, "user%ld", i),
                                       mcomp_integer(i), 0, MCOMP_PUT_ALWAYS, NULL, MCOMP_TIMEOUT_DEFAULT, on_put_done,
                                       NULL, &error));
        while (mcomp_queue_pending(queue) > 0)
            mcomp_queue_run(queue, -1);
        mcomp_dict_close(dict);
        printf("%u %s\n", failures, failures ? error.text : "");
        fflush(stdout);
    }
    mcomp_queue_close(queue);
    mcomp_close(grid);
    return 0;
}
