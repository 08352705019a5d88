/* SPDX-License-Identifier: Apache-2.0 */
/** The overflow area holds transaction records that do not fit into the segment. It is a separate shared memory object,
 *  /dev/shm/mcomp.GRID.NODE.records, created on demand. Like the segment, it outlives the server.
 *
 *  Each record starts on a page boundary with a struct overflow_record that names its lane, and the lane stores the
 *  page number. Pages are backed by memory only while allocated. The allocation bitmap is private to the process, as it
 *  is for units (sessions.h). */
#ifndef STORAGE_SEGMENT_TXN_OVERFLOW_H
#define STORAGE_SEGMENT_TXN_OVERFLOW_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "storage/segment/layout.h"
#include "storage/segment/object.h"

/** Header of an overflow record. It is followed by the reply, the locks, and the writes as a redo_record, each a
 *  multiple of 8 bytes long. */
struct overflow_record {
    uint64_t lane; /* session * LANES + lane */
    uint64_t generation;
    uint64_t sequence;
    uint64_t redo_bytes;
    uint64_t reply_bytes;
    uint32_t lock_count;
    uint32_t reply_evicted; /* 1 if the reply was evicted to free space */
    uint64_t unused[2];
};
_Static_assert(sizeof(struct overflow_record) == 64, "format");

struct overflow_area {
    char name[OBJECT_NAME_BYTES];
    pthread_mutex_t lock; /* protects the fields below; last in the lock order */
    int fd;               /* owned; -1 until the object exists */
    uint8_t *base;        /* owned mapping; set once */
    uint64_t *used;       /* owned; bitmap of allocated pages */
    uint32_t pages;       /* size of the mapping in pages */
    uint32_t pages_used;
    uint32_t pages_max; /* limit on pages_used */
    bool all_claimed;   /* every existing record has claimed its pages */
};

#define OVERFLOW_NONE UINT32_MAX

/** Initializes the area for records of up to `record_bytes`, and opens the object if an earlier server left one. Set
 *  `is_new` for a new segment, to discard that object instead. Errors: RESOURCE_EXHAUSTED, or an error if another user
 *  owns the object. */
MUST_CHECK enum mcomp_status overflow_open(struct overflow_area *overflow, const char *grid, uint32_t node,
                                           uint64_t record_bytes, bool is_new, struct err *err);
/** Returns true if the object is open, and its file was deleted. */
bool overflow_is_deleted(struct overflow_area *overflow);
/** Closes the area, and removes the object if it is empty. Accepts a zeroed struct. */
void overflow_close(struct overflow_area *overflow);
void overflow_remove(const char *grid, uint32_t node);

/** Allocates contiguous pages for `bytes`. Returns the first page, or OVERFLOW_NONE if out of space or memory.
 *  Thread-safe. */
uint32_t overflow_alloc(struct overflow_area *overflow, uint64_t bytes);
/** Backs a range with memory to mirror the primary's allocation (follow.h). Returns its address, or NULL if it is out
 *  of bounds or memory is short. Requires exclusive use of the area. The object is kept when the area is closed. */
uint8_t *overflow_mirror_alloc(struct overflow_area *overflow, uint64_t offset, uint64_t bytes);
/** Releases the memory of pages that the primary has freed. */
void overflow_mirror_free(struct overflow_area *overflow, uint64_t offset, uint64_t bytes);
/** Marks an existing record's pages as allocated. Returns false if they are out of bounds or already claimed. Requires
 *  exclusive use of the area. */
bool overflow_claim(struct overflow_area *overflow, uint32_t page, uint64_t bytes);
/** Frees the pages of an allocation, except those that hold its first `keep` bytes. */
void overflow_free(struct overflow_area *overflow, uint32_t page, uint64_t bytes, uint64_t keep);
/** Reads the record header at `page`, which need not be backed by memory. Returns false if the page does not exist. */
bool overflow_peek(const struct overflow_area *overflow, uint32_t page, struct overflow_record *record);
/** Releases the memory of pages that no record has claimed. Requires exclusive use of the area. */
void overflow_trim(struct overflow_area *overflow);
/** Frees all pages. Requires exclusive use of the area. */
void overflow_clear(struct overflow_area *overflow);

/** Returns the record at `page`, or NULL if the page does not exist. */
static inline struct overflow_record *overflow_at(const struct overflow_area *overflow, uint32_t page)
{
    return overflow->base && page < overflow->pages
               ? (struct overflow_record *)(void *)(overflow->base + (uint64_t)page * PAGE_BYTES)
               : NULL;
}

#endif
