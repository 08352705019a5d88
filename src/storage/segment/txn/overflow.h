/* SPDX-License-Identifier: Apache-2.0 */
/** Room for records of transactions that find none in the segment: an object of its own, /dev/shm/mcomp.GRID.NODE.records, which is there while it is needed.
 *
 *  A record there begins at a page, with a struct overflow_record that names the lane it belongs to; the lane says at which page. Pages get memory when they
 *  are
 *  taken, and give it back when they are free. Which are free is known to the process alone, as with units (sessions.h). Like the segment, it
 *  outlives the server. */
#ifndef STORAGE_SEGMENT_TXN_OVERFLOW_H
#define STORAGE_SEGMENT_TXN_OVERFLOW_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "storage/segment/layout.h"
#include "storage/segment/object.h"

/** What stands before the parts of a record: the answer, then the locks, then the writes as a redo_record. Each is a multiple of 8 bytes long. */
struct overflow_record {
    uint64_t lane; /* session * LANES + lane */
    uint64_t generation;
    uint64_t sequence;
    uint64_t redo_bytes;
    uint64_t answer_bytes;
    uint32_t lock_count;
    uint32_t forgotten; /* 1: the answer had to make room for others */
    uint64_t unused[2];
};
_Static_assert(sizeof(struct overflow_record) == 64, "format");

struct overflow {
    char name[OBJECT_NAME_BYTES];
    pthread_mutex_t lock; /* guards all that follows; last of all */
    int fd;               /* owned; -1: there is none yet */
    uint8_t *base;        /* owned mapping; set once */
    uint64_t *used;       /* owned; a bit for each page */
    uint32_t pages;       /* that there can be */
    uint32_t pages_used;
    uint32_t pages_most;  /* that may be used at once */
    bool settled;         /* all records that there are have claimed their pages */
};

#define ANNEX_NONE UINT32_MAX

/** For records of up to record_bytes. Opens the object if an earlier server left one. fresh: the segment is new, so that it belongs to none of its lanes.
 *  Errors: RESOURCE_EXHAUSTED, or that it belongs to another user. */
MUST_CHECK enum mcomp_status overflow_open(struct overflow *overflow, const char *grid, uint32_t node, uint64_t record_bytes, bool fresh, struct err *err);
/** Also of one that is all zero. Removes the object if nothing is in it. */
void overflow_close(struct overflow *overflow);
void overflow_remove(const char *grid, uint32_t node);

/** Take room for so many bytes one behind the other. Returns the first page; ANNEX_NONE: there is none, or no memory. Any thread. */
uint32_t overflow_take(struct overflow *overflow, uint64_t bytes);
/** Make room where another process has it (follow.h), and bring memory there. NULL: there is no such place, or no memory. Nobody else uses the annex, and it
 *  outlives this use. */
uint8_t *overflow_follow(struct overflow *overflow, uint64_t offset, uint64_t bytes);
/** Give the memory back of whole pages that the other process has given back. */
void overflow_follow_given(struct overflow *overflow, uint64_t offset, uint64_t bytes);
/** Note that a record has room that it says it has. False: there is no such, or it is another's. Nobody else uses the annex. */
bool overflow_claim(struct overflow *overflow, uint32_t page, uint64_t bytes);
/** Give back what lies behind the first `keep` bytes. */
void overflow_give(struct overflow *overflow, uint32_t page, uint64_t bytes, uint64_t keep);
/** Read the record at a page that may have no memory. False: there is none. */
bool overflow_peek(const struct overflow *overflow, uint32_t page, struct overflow_record *record);
/** Give the memory back of pages that no record has claimed. Nobody else uses the annex. */
void overflow_tidy(struct overflow *overflow);
/** Give all back. Nobody else uses the annex. */
void overflow_clear(struct overflow *overflow);

/** The record at a page; NULL: there can be none. */
static inline struct overflow_record *overflow_at(const struct overflow *overflow, uint32_t page)
{
    return overflow->base && page < overflow->pages ? (struct overflow_record *)(void *)(overflow->base + (uint64_t)page * PAGE_BYTES) : NULL;
}

#endif
