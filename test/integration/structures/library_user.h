/* SPDX-License-Identifier: Apache-2.0 */
/** Fixture of the programs *_user.c, which test the C library. Each program is one source file. */
#ifndef TEST_LIBRARY_USER_H
#define TEST_LIBRARY_USER_H

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_dict.h"

#define T 120000u /* timeout in ms; only a hang reaches it */
#define HOUR_MS 3600000u
#define MIB ((uint64_t)1 << 20)

static struct mcomp *grid;
static _Thread_local struct mcomp_error error;

#define CHECK(condition)   \
    ((condition) ? (void)0 \
                 : (void)(fprintf(stderr, "%s:%d: %s: %s\n", __FILE__, __LINE__, #condition, error.text), exit(1)))
#define EXPECT(expected, call) CHECK((call) == (expected))

static inline bool value_equals(const struct mcomp_value *found, struct mcomp_value expected)
{
    return found->type == expected.type && found->integer == expected.integer && found->real == expected.real &&
           found->bytes == expected.bytes &&
           (expected.bytes == 0 || memcmp(found->data, expected.data, expected.bytes) == 0);
}

struct test_group {
    const char *name;
    void (*run)(void);
};

/** Runs the group with this name, or fails if there is none. `groups` ends with an empty element. */
static inline void run_group(const struct test_group *groups, const char *name)
{
    while (groups->name && strcmp(groups->name, name) != 0)
        groups++;
    CHECK(groups->name);
    groups->run();
}

/* ---- call queues ---- */

struct call_result {
    enum mcomp_status status;
    bool done;
};

static inline void on_done(void *arg, const struct mcomp_completion *completion)
{
    *(struct call_result *)arg = (struct call_result){completion->status, true};
    if (completion->error)
        error = *completion->error;
}

static inline enum mcomp_status wait_for(struct mcomp_queue *queue, struct call_result *result)
{
    while (!result->done)
        mcomp_queue_run(queue, -1);
    result->done = false;
    return result->status;
}

/** Submits a call with on_done() and returns its status. Uses the caller's variables `queue` and `result`. */
#define AWAIT(call) ((call) == MCOMP_OK ? wait_for(queue, &result) : MCOMP_INTERNAL)

#endif
