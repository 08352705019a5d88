/* SPDX-License-Identifier: Apache-2.0 */
/** A fake grid of three nodes of 8 MiB with a handle on it, for the tests of the client. */
#ifndef TEST_CLIENT_FIXTURE_H
#define TEST_CLIENT_FIXTURE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "lib/fake_server.h"
#include "lib/stalls.h"
#include "mcomp.h"

#define NODES 3u
#define K ((uint64_t)8 << 20)         /* segment_size */
#define MAX_MESSAGE ((uint64_t)1 << 20)

/** A time-out that is to be seen. Whether a request leaves before is up to the machine: see fixture_stop_clock(). */
#define SHORT_MS 250u
/** One that is not, however slow the machine is. */
#define PATIENCE_MS 240000u

/** Runs its body with a timeout that must expire for some requests but not for others. If `done` is false afterwards and the machine has stalled, repeats
 *  the body with a longer timeout. The body must assert everything that does not depend on time. */
#define GROWING_TIME_OUT(ms, done) GROWING_TIME_OUT_FROM(SHORT_MS, ms, done)
#define GROWING_TIME_OUT_FROM(first_ms, ms, done) \
    for (uint32_t ms = stalls_start(first_ms); ms < PATIENCE_MS; ms = (done) ? PATIENCE_MS : stalls_repeat(__func__, ms))

#define assert_status_or_timeout(status, expected) \
    assert_true((status) == (expected) || (status) == MCOMP_DEADLINE_EXCEEDED || (status) == MCOMP_UNAVAILABLE)

struct fixture {
    struct fake_grid fake;
    struct mcomp *grid;
    struct mcomp_error error;
};

/** The only fixture, made anew for each test. */
extern struct fixture fixture;

int fixture_setup(void **state);

/** Of the fixture's handle: every time-out is PATIENCE_MS. */
extern const struct mcomp_options fixture_options;

/** For this thread time stands still until the server has seen so many more requests: a time-out after that is none of what has not been sent. */
void fixture_stop_clock(uint32_t node, unsigned requests);

/** For this thread it is so much later, whole seconds, until the test ends. The kernel does not know: only for synchronous calls. */
void fixture_skip(uint32_t ms);

/** From now on, until the test ends, time passes so many times more slowly for this thread; 1: as it does for others. The client repeats what is not answered
 *  soon, and turns to a node's other process: a busy machine must not bring that about where messages are counted, or have fates. */
void fixture_slow_down(uint32_t times);

/** Connect the first session to all nodes, so that a time-out of the next call is not one of connecting. */
void fixture_connect(void);

/** Another handle on the same servers, with other lines in its mcomp.cfg. The caller closes it. */
struct mcomp *fixture_open_with(const char *lines);

/** Also checks that the client never asked for what it must not. */
int fixture_teardown(void **state);

#define FIXTURE_TEST(function) cmocka_unit_test_setup_teardown(function, fixture_setup, fixture_teardown)

/** Script of one server, written as its steps. */
#define SCRIPT(node, ...)                                                                                           \
    fake_server_script(fixture.fake.servers[node], (const struct fake_step[]){__VA_ARGS__},                        \
                       sizeof((const struct fake_step[]){__VA_ARGS__}) / sizeof(struct fake_step))

/** Bytes that tell their position. */
void fixture_fill(uint8_t *bytes, size_t count, uint64_t seed);

/** What completions an operation has had. */
struct record {
    unsigned count;
    enum mcomp_status status;
    uint64_t value;
    struct mcomp_error error;
};

/** A callback whose arg is a struct record. */
void record_completion(void *arg, const struct mcomp_completion *completion);

/** Run until nothing is pending. */
void run_all(struct mcomp_queue *queue);

/** Run until it is known what became of all transactions. A single call ends early when the process was stopped and goes on, as for a signal. */
void settle_all(struct mcomp_queue *queue);

#define ASSERT_OK(call) assert_ok((call), #call)
void assert_ok(enum mcomp_status status, const char *call);

void assert_span(const struct mcomp_error *error, uint32_t index, uint64_t address, uint64_t length, enum mcomp_outcome outcome);

/** The error consists of one span. */
void assert_one_span(const struct mcomp_error *error, uint64_t address, uint64_t length, enum mcomp_outcome outcome);

/** text contains part. */
void assert_contains(const char *text, const char *part);

#endif
