/* SPDX-License-Identifier: Apache-2.0 */
/** Binds lock names to the cells of the lock table, on the directory's node. See docs/internals/locks.md.
 *
 *  The segment is authoritative; this module keeps an index of the table and a copy of the directory. Except where
 *  noted, the caller holds the lock service's mutex, and is inside the restore gate. No function sleeps. Names are
 *  canonical. */
#ifndef SERVER_LOCKS_CELLS_H
#define SERVER_LOCKS_CELLS_H

#include <pthread.h>

#include "core/locks/lockmgr.h"
#include "core/regions/lock_table.h"
#include "core/regions/place.h"
#include "net/daemon/rights.h"
#include "server/request/node.h"
#include "storage/segment/segment.h"

struct lock_cells;

/** Returns NULL if out of memory. The arguments are borrowed. */
struct lock_cells *cells_create(const struct node *node, struct lockmgr *manager, pthread_mutex_t *mutex,
                                bool (*request_table)(const struct node *node),
                                void (*report_conflict)(struct region_service *service, size_t entries), uint64_t seed);
void cells_free(struct lock_cells *cells);

/** Returns the lock service's mutex. */
pthread_mutex_t *cells_get_mutex(const struct lock_cells *cells);

/** Has the table created in the background, after one on another node is dropped. Returns false if that is impossible.
 */
bool cells_request_table(const struct lock_cells *cells);

/** Tells the region service that a change of the directory has lost a race. */
void cells_report_conflict(const struct lock_cells *cells);

/** Discards what was read from the segment, because a restore has replaced it. */
void cells_forget(struct lock_cells *cells);

/** Catches up with the directory. The functions below need this first. Returns UNDONE if out of memory. */
MUST_CHECK enum segment_outcome cells_refresh(struct lock_cells *cells);

/** Gets the table's addresses, which are an empty span if there is none. Returns false before the first refresh. Needs
 *  no mutex. */
bool cells_get_span(const struct lock_cells *cells, struct region_span *span);

/** Like cells_get_span(), but tries the first refresh if needed. The caller must not hold the mutex. Accepts NULL. */
bool cells_find_span(struct lock_cells *cells, struct region_span *span);

/** Returns the directory, which is empty if it is missing or damaged. */
const struct region_directory *cells_get_directory(const struct lock_cells *cells);

bool cells_have_header(const struct lock_cells *cells, const uint8_t header[REGION_HEADER_BYTES]);

/** Returns true while the table has no more names than a new directory has slots. Until then, no name loses its cell.
 */
bool cells_keep_all_names(const struct lock_cells *cells);

struct lock_cell_info {
    const char *name; /* borrowed; empty if the cell has never had one */
    bool is_bound;    /* The name has this cell, and no directory entry. */
    bool has_alias;   /* A region in use covers the lock words. */
};

/** Describes the cell whose lock words include `address`. Returns false if there is none. Needs no restore gate. */
bool cells_describe(const struct lock_cells *cells, uint64_t address, struct lock_cell_info *info);

/** Returns true if a lock of the cell at `address` is held, awaited or watched, or may still be reclaimed. */
bool cells_is_in_use(const struct lock_cells *cells, uint64_t address);

/** Looks up a lock's name in the lock table, and sets *address to its cell, or to 0 if it has none. If the result is
 *  SEGMENT_BUSY, the caller must refresh `cells` and try again. */
MUST_CHECK enum segment_outcome cells_find(struct lock_cells *cells, const char *name, uint64_t *address);

enum bind_result {
    BIND_DONE,
    BIND_RETRY,      /* The memory cannot be changed at this moment. */
    BIND_ANNOUNCED,  /* A region of this name may be about to appear. */
    BIND_TABLE_FULL, /* All cells are in use, or reserved for other users. */
    BIND_SHARE_FULL  /* The user has half of the cells, and all of those are in use. */
};

struct lock_binding {
    const char *name;
    uint16_t user;               /* The user for whose share the cell counts, or 0. */
    const struct rights *rights; /* Its rights, or NULL without TLS. */
    /* The caller may not create the lock. The name is not stored, and is only found by a later cells_bind(). */
    bool is_watch_only;
};

/** Binds a name that has no region, and that cells_find() has not found. The table must exist. */
enum bind_result cells_bind(struct lock_cells *cells, uint32_t writer, const struct lock_binding *binding,
                            uint64_t *address);

/** Makes the bound cell at `address` count for the user who is about to take, reclaim or watch a lock in it. Returns
 *  false if the cell is idle, and the user's share is full. */
bool cells_charge(struct lock_cells *cells, const struct lock_binding *binding, uint64_t address);

/** Keeps the name from being bound until the directory changes, and makes its watchers ask again. */
void cells_announce(struct lock_cells *cells, const char *name);

/** Returns the entry that the bound cell at `address` would have as a region, without id and slot. */
struct region_entry cells_get_entry(const struct lock_cells *cells, uint64_t address);

/** Gives the bound cell at `address` a directory entry in a free slot. Returns BUSY if the directory has changed. */
MUST_CHECK enum segment_outcome cells_create_alias(struct lock_cells *cells, uint32_t writer, uint64_t address,
                                                   uint32_t slot, bool is_guest);

#endif
