/* SPDX-License-Identifier: Apache-2.0 */
/** A segment that records its changes, and a copy that follows. */
#ifndef TEST_SEGMENT_FOLLOWER_H
#define TEST_SEGMENT_FOLLOWER_H

#include "fixture.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/recording.h"

#define FOLLOWER_REIGN 7u
#define FOLLOWER_ROOM (UINT64_C(4) << 20)

struct follower {
    struct fixture *fixture;        /* the segment: node 1 */
    struct segment_options options; /* the copy's: that of the node's second process */
    struct segment *copy;
    _Atomic uint64_t applied;
    _Atomic bool all; /* no record will come any more */
    _Atomic bool leaves; /* it takes none any more */
    _Atomic bool differs[FIXTURE_STRIPES + 1]; /* stripes that the copy has found different */
    bool was_spoiled; /* what nobody uses may differ */
};

int follower_setup(void **state);
int follower_teardown(void **state);

/** Take up to `most` bytes of records, but at least one, and apply them. False: there is none. */
bool follower_take(struct follower *follower, size_t most);
void follower_take_all(struct follower *follower);
/** A thread that takes records until it has all, or leaves. */
void *follower_main(void *follower);

/** Put anything at all into the copy. */
void follower_spoil(struct follower *follower, uint64_t random);
/** Fill the copy, while somebody else takes the records. */
void follower_fill(struct follower *follower);

/** Every byte that belongs to the segment, and not to its server, is the same in both. */
void follower_assert_equal(struct follower *follower);

/** Open the copy as a server does that takes it over, and put it back as it was. Returns how many transactions are prepared in it. */
uint32_t follower_check_takeover(struct follower *follower);
/** Nobody can take it over as it is. */
void follower_assert_refused(struct follower *follower);

#endif
