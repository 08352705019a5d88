/* SPDX-License-Identifier: Apache-2.0 */
/** Restores a snapshot file into a running grid, to all nodes in parallel and in bounded memory. Used by the CLI and by
 *  servers that lost their memory. */
#ifndef RESTORE_RESTORE_H
#define RESTORE_RESTORE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "mcomp_recover.h"
#include "restore/placement.h"
#include "storage/snapshot/file.h"

/** Whether a restore starts from scratch or finishes an earlier one. */
enum restore_mode {
    RESTORE_FULL,  /* restore everything */
    RESTORE_FINISH /* an earlier run sent this file to every node, but some nodes still await the order to serve */
};

struct image;
struct restore_plan;

/** Callbacks that work on the surviving nodes, for structures that no longer fit where they are. They block. */
struct relocator {
    /** Like region_source.find_used. */
    enum mcomp_status (*find_used)(const struct restore_plan *plan, uint64_t from, uint64_t to, uint64_t *at,
                                   struct err *err);
    /** Has the nodes give up unused memory, and try to open a gap of this length. */
    void (*reclaim)(const struct restore_plan *plan, uint64_t gap_bytes);
    /** Applies the changes. Errors: ABORTED if they need a new plan; those of the image and the connection. */
    enum mcomp_status (*apply)(const struct restore_plan *plan, struct image *image,
                               const struct placement_changes *changes, struct err *err);
    /** Erases what an interrupted `apply` has left outside regions. */
    void (*clean_up)(const struct restore_plan *plan);
};

struct restore_plan {
    struct mcomp *grid;                   /* borrowed */
    uint32_t nodes;                       /* the grid's node count, including added nodes */
    struct snapshot_reader *reader;       /* borrowed; NULL restores zeros */
    const struct region_directory *names; /* borrowed; without a reader: the directory to start with, or NULL */
    const bool *only;                     /* borrowed; per node, true to restore it. NULL restores all nodes */
    bool lost;                            /* abort if a selected node still serves its data */
    bool needs_all_regions;               /* fail instead of restoring regions that could not be used */
    bool follows_migrations;              /* needs `only`; put the structures' data where they are now (placement.h) */
    /* with follows_migrations: if a needed node does not respond, restore the bytes as they are, and warn */
    bool skips_silent_nodes;
    uint32_t max_regions;                     /* as in placement_input */
    bool uses_added_nodes;                    /* as in placement_input */
    const struct relocator *relocator;        /* required with follows_migrations */
    const char *state_directory;              /* borrowed; for the relocator */
    char move_file[GRID_NAME_BYTES_MAX + 16]; /* its record of an unfinished move in that directory */
    const struct placement_rights *rights;    /* borrowed; for follows_migrations on a secured grid, else NULL */
    /** Set only if users have rights by name. Adds a serving node's name table to `tables`. Errors: NOT_FOUND if it has
     *  none; those of the connection. */
    enum mcomp_status (*load_table)(const struct restore_plan *plan, uint32_t node, struct name_tables *tables,
                                    struct mcomp_error *error);
    /* optional; called after all nodes join, before any change; false aborts with err */
    bool (*may_change)(void *arg, struct err *err);
    uint32_t timeout_ms;                        /* per request */
    int stop_fd;                                /* becomes readable when stopped() should be checked */
    bool (*stopped)(void *arg);                 /* returns true to cancel the restore */
    void (*progress)(void *arg, uint64_t done); /* optional; `done` is the number of bytes restored */
    void *arg;
};

/** The state in which a restore left the grid. */
enum restore_effect {
    RESTORE_UNTOUCHED, /* data and availability are unchanged */
    RESTORE_PARTIAL,   /* nodes refuse requests until a restore completes */
    RESTORE_DONE
};

struct restore_result {
    enum restore_effect effect;
    uint32_t serving;      /* with RESTORE_PARTIAL: number of nodes already serving the snapshot */
    uint64_t stored_bytes; /* bytes sent */
    uint64_t zeroed_bytes; /* bytes zeroed without being sent */
    uint64_t elapsed_ns;
    struct mcomp_error error;             /* set unless RESTORE_DONE; CANCELLED if stopped */
    bool file_bad;                        /* the error was caused by an unreadable or damaged file */
    char regions_problem[ERR_TEXT_BYTES]; /* describes regions that could not be restored, or is empty */
};

/** Prefix of a node's recovery status text if the recovery had a regions_problem. The problem's text follows the
 *  prefix. */
#define RESTORE_WARNING_PREFIX "warning: "

/** Returns the size of all nodes of the plan's grid. */
static inline uint64_t restore_grid_bytes(const struct restore_plan *plan)
{
    return plan->nodes * mcomp_segment_size(plan->grid);
}

/** Queries all nodes for an interrupted restore of this file that only needs finishing, and sets *id to its id. Fails
 *  if any node does not respond. */
MUST_CHECK enum mcomp_status restore_probe(const struct restore_plan *plan, enum restore_mode *mode, uint64_t *id,
                                           struct mcomp_error *error);

/** Reads and verifies the entire file without changing the grid. Errors: DATA_LOSS, CANCELLED, and those of read(2). */
MUST_CHECK enum mcomp_status restore_verify(const struct restore_plan *plan, struct err *err);

/** Runs the restore, blocking until it ends. With RESTORE_FINISH, pass the id from restore_probe(). */
void restore_run(const struct restore_plan *plan, enum restore_mode mode, uint64_t id, struct restore_result *result);

#endif
