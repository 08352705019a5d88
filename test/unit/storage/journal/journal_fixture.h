/* SPDX-License-Identifier: Apache-2.0 */
/** A journal in a folder of its own, whose records can be told from each other, and a disk that loses power. */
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

#define assert_ok(call, err) \
    do { \
        if ((call) != MCOMP_OK) \
            fail_msg("%s: %s", #call, (err).text); \
    } while (0)

struct fixture {
    char folder[64];
    char path[96]; /* of the file */
    struct journal *journal; /* NULL: closed */
    uint8_t *disk; /* what the disk has for sure, which is all at the last fixture_see_disk() */
    size_t disk_bytes;
};

/** cmocka setup: an empty journal of JOURNAL_BYTES_MIN. */
int fixture_setup(void **state);
int fixture_teardown(void **state);

void fixture_open(struct fixture *fixture);
void fixture_close(struct fixture *fixture);

/** Pseudo-random numbers that are the same in every run. *seed is not 0. */
uint64_t fixture_random(uint64_t *seed);

/** Records that nobody else makes: bytes is a multiple of 8. Good until the next call. */
const uint8_t *fixture_records(uint64_t seed, size_t bytes);

/** Append them. */
void fixture_append(struct fixture *fixture, uint32_t flags, uint64_t seed, size_t bytes);
void fixture_sync(struct fixture *fixture);

/** Read the next block, which must be this one; or the end. */
void fixture_expect(struct fixture *fixture, uint64_t seed, size_t bytes);
void fixture_expect_end(struct fixture *fixture);

/** The file as it is now. Returns its bytes, to be freed. */
uint8_t *fixture_read_file(const struct fixture *fixture, size_t *bytes);
void fixture_write_file(const struct fixture *fixture, const uint8_t *content, size_t bytes);

/** All that was written is on the disk now. */
void fixture_see_disk(struct fixture *fixture);
/** Each sector that was written since is old, new, or, seldom, zero. The journal must be closed. */
void fixture_cut_power(struct fixture *fixture, uint64_t *seed);

#endif
