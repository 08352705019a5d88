/* SPDX-License-Identifier: Apache-2.0 */
/** Test fixture: a segment that records its changes, and a backup copy that applies them. */
#ifndef TEST_SEGMENT_FOLLOWER_H
#define TEST_SEGMENT_FOLLOWER_H

#include "fixture.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/recording.h"

#define FOLLOWER_EPOCH 7u
#define FOLLOWER_RING_BYTES (UINT64_C(4) << 20)

struct follower {
    struct fixture *fixture;        /* the primary segment, of node 1 */
    struct segment_options options; /* options of the copy, which belongs to the node's second process */
    struct segment *copy;
    _Atomic uint64_t applied;
    _Atomic bool drain;                        /* tells follower_main() to exit once all records are applied */
    _Atomic bool stop;                         /* tells follower_main() to exit immediately */
    _Atomic bool differs[FIXTURE_STRIPES + 1]; /* stripes whose checksum differed in the copy */
    bool was_corrupted;                        /* if true, unused bytes of the copy may differ */
};

int follower_setup(void **state);
int follower_teardown(void **state);

/** Consumes and applies up to `max_bytes` of records, but at least one record. Returns false if none is available. */
bool follower_consume(struct follower *follower, size_t max_bytes);
void follower_consume_all(struct follower *follower);
/** Thread entry point: applies records until `drain` or `stop` tells it to exit. */
void *follower_main(void *follower);

/** Flips bits in the copy, including one in every stripe. */
void follower_corrupt(struct follower *follower, uint64_t random);
/** Resyncs the copy. Another thread must be consuming the records. */
void follower_resync(struct follower *follower);

/** Asserts that the copy equals the segment, except for state that is private to a server. */
void follower_assert_equal(struct follower *follower);

/** Opens the copy as a server does on takeover, then restores its previous contents. Returns the number of prepared
 *  transactions in it. */
uint32_t follower_check_takeover(struct follower *follower);
/** Asserts that a server cannot take over the copy in its current state. */
void follower_assert_takeover_fails(struct follower *follower);

#endif
