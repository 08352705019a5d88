/* SPDX-License-Identifier: Apache-2.0 */
/** Test fixture: a journal in a temporary directory, recognizable records, and simulated power loss. */
#ifndef TEST_JOURNAL_FIXTURE_H
#define TEST_JOURNAL_FIXTURE_H

/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include "storage/journal/format.h"
#include "storage/journal/journal.h"

#define FIXTURE_NAME "x" JOURNAL_SUFFIX
#define FIXTURE_ID 0x1234567u

#define assert_ok(call, err)                       \
    do {                                           \
        if ((call) != MCOMP_OK)                    \
            fail_msg("%s: %s", #call, (err).text); \
    } while (0)

struct fixture {
    char directory[64];
    char path[96];           /* path of the journal file */
    struct journal *journal; /* NULL while closed */
    uint8_t *disk;           /* durable file contents, as of the last fixture_mark_durable() */
    size_t disk_bytes;
};

/** cmocka setup: creates an empty journal of JOURNAL_BYTES_MIN bytes. */
int fixture_setup(void **state);
int fixture_teardown(void **state);

void fixture_open(struct fixture *fixture);
void fixture_close(struct fixture *fixture);

/** Returns the next number of a deterministic pseudo-random sequence. *seed must not be 0. */
uint64_t fixture_random(uint64_t *seed);

/** Returns record data that is unique to `seed`, valid until the next call. `bytes` must be a multiple of 8. */
const uint8_t *fixture_records(uint64_t seed, size_t bytes);

/** Appends a block with the data of fixture_records(). */
void fixture_append(struct fixture *fixture, uint32_t flags, uint64_t seed, size_t bytes);
void fixture_sync(struct fixture *fixture);

/** Asserts that the next block has the data of fixture_records(). fixture_expect_end() asserts that no block is
 *  left. */
void fixture_expect(struct fixture *fixture, uint64_t seed, size_t bytes);
void fixture_expect_end(struct fixture *fixture);

/** Returns the current contents of the journal file. The caller frees them. */
uint8_t *fixture_read_file(const struct fixture *fixture, size_t *bytes);
void fixture_write_file(const struct fixture *fixture, const uint8_t *content, size_t bytes);

/** Treats everything written so far as durable. */
void fixture_mark_durable(struct fixture *fixture);
/** Simulates power loss: each sector changed since fixture_mark_durable() ends up old, new or, rarely, zeroed. The
 *  journal must be closed. */
void fixture_cut_power(struct fixture *fixture, uint64_t *seed);

#endif
