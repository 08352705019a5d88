/* SPDX-License-Identifier: Apache-2.0 */
/** A segment with a journal, which is memory of the test: servers are killed, and the segment is made anew from what the journal had. */
#ifndef TEST_SEGMENT_TAPE_H
#define TEST_SEGMENT_TAPE_H

#include "fixture.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/changes/journaled.h"

#define TAPE_ID 77u
#define TAPE_ENDS 64u

struct tape {
    struct fixture *fixture;
    uint8_t *records;   /* owned */
    uint64_t first;     /* position of the first: the base begins there */
    uint64_t end;       /* position behind the last */
    uint64_t synced;    /* all before it is on the disk */
    uint64_t ends[TAPE_ENDS]; /* places between records, the last of which is ends[count % TAPE_ENDS - 1] */
    uint64_t end_count;
    pthread_t taker;
    bool runs;
    _Atomic bool over;
};

/** cmocka setup and teardown: a segment whose journal has a base. */
int tape_setup(void **state);
int tape_teardown(void **state);

/** Take all records there are. They are on the disk when `synced` says so. */
void tape_take(struct tape *tape);
void tape_sync(struct tape *tape);

/** A thread takes all records until the end, and notices places up to which they may be synced. */
void tape_run(struct tape *tape);
void tape_rest(struct tape *tape);

/** Record everything anew. Returns where that begins. */
uint64_t tape_make_base(struct tape *tape);
/** All that was taken is on the disk, and what was before the base is forgotten. */
void tape_forget(struct tape *tape, uint64_t base);
static inline void tape_renew(struct tape *tape)
{
    tape_forget(tape, tape_make_base(tape));
}

/** The segment is closed, or its server was killed: what was not synced is lost. Open it as the next server does. Returns how many stripes the journal
 *  lacks. */
uint32_t tape_open(struct tape *tape);
/** Record what it lacks. */
void tape_fill(struct tape *tape);

/** Make a segment from the journal, which must be the same as the node's, and open it as a server does. */
void tape_assert_replay(struct tape *tape);

#endif
