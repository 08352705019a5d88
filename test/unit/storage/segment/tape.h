/* SPDX-License-Identifier: Apache-2.0 */
/** Test fixture: a segment with an in-memory journal (the tape), for killing servers and rebuilding the segment by
 *  replay. */
#ifndef TEST_SEGMENT_TAPE_H
#define TEST_SEGMENT_TAPE_H

#include "fixture.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"

#define TAPE_ID 77u
#define TAPE_ENDS 64u

struct tape {
    struct fixture *fixture;
    uint8_t *records;         /* the journal's records; owned */
    uint64_t first;           /* position of the first record, where the base starts */
    uint64_t end;             /* position after the last record */
    uint64_t synced;          /* records before this position count as durable */
    uint64_t ends[TAPE_ENDS]; /* ring of recent record boundaries; the newest is at (end_count - 1) % TAPE_ENDS */
    uint64_t end_count;
    pthread_t consumer;
    bool running;
    _Atomic bool stop;
};

/** cmocka setup and teardown for a segment whose journal has a base. */
int tape_setup(void **state);
int tape_teardown(void **state);

/** Moves all pending records to the tape. tape_sync() also marks them durable. */
void tape_consume(struct tape *tape);
void tape_sync(struct tape *tape);

/** Starts and stops a thread that consumes records and saves possible sync points in `ends`. */
void tape_start_consumer(struct tape *tape);
void tape_stop_consumer(struct tape *tape);

/** Records a new base. Returns its start position. */
uint64_t tape_write_base(struct tape *tape);
/** Syncs the tape and discards the records before `base`. */
void tape_discard_before(struct tape *tape, uint64_t base);
static inline void tape_compact(struct tape *tape)
{
    tape_discard_before(tape, tape_write_base(tape));
}

/** Opens the segment as the next server would after a close or a kill, dropping unsynced records. A follower's
 *  journal gets the records that it applies. Returns the number of stripes missing from the journal. */
uint32_t tape_open(struct tape *tape);
/** Records everything that is missing from the journal. */
void tape_fill_gap(struct tape *tape);

/** Rebuilds a segment from the journal, asserts that it equals the node's segment, and opens it as a server would. */
void tape_assert_replay(struct tape *tape);

#endif
