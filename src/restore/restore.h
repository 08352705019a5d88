/* SPDX-License-Identifier: Apache-2.0 */
/** A snapshot file into a grid that runs: all nodes side by side, in bounded memory. For a person's command, and for servers that lost their memory. */
#ifndef RESTORE_RESTORE_H
#define RESTORE_RESTORE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "mcomp_recover.h"
#include "storage/snapshot/file.h"

/** How the grid stands to a snapshot file. */
enum restore_standing {
    RESTORE_ANEW,  /* all of it is to be done */
    RESTORE_FINISH /* an earlier run with this file has brought each node all its bytes, and some wait to be told to serve them */
};

struct restore_plan {
    struct mcomp *grid;             /* borrowed */
    struct snapshot_reader *reader; /* borrowed; its array fits into the grid. NULL: all bytes become zero */
    const bool *only;               /* borrowed; by node: it is about these alone. NULL: about all */
    bool lost;                      /* only nodes that do not serve their bytes take part: one that does ends the restore */
    bool (*may_change)(void *arg, struct err *err); /* asked once all nodes take part, before the first byte changes; NULL: they may. False: err tells why */
    uint32_t timeout_ms;            /* of each step */
    int stop_fd;                    /* readable when there may be a reason to stop */
    bool (*stopped)(void *arg);     /* there is one */
    void (*progress)(void *arg, uint64_t done); /* bytes that are stored; NULL: of no interest */
    void *arg;
};

/** What became of the grid. */
enum restore_effect {
    RESTORE_UNTOUCHED, /* every byte is as before, and every node as willing to serve */
    RESTORE_HALF,      /* nodes refuse requests until a restore comes to its end */
    RESTORE_DONE
};

struct restore_result {
    enum restore_effect effect;
    uint32_t serving;       /* HALF: nodes that serve the snapshot's bytes already */
    uint64_t stored_bytes;  /* that were sent */
    uint64_t zeroed_bytes;  /* that were made zero without being sent */
    uint64_t elapsed_ns;
    struct mcomp_error error; /* unless DONE; CANCELLED: stopped */
    bool file_bad;          /* the error is that the file cannot be read, or is damaged */
    char regions_problem[ERR_TEXT_BYTES]; /* what is wrong with regions in a grid of another shape; empty: nothing */
};

/** Ask all nodes. *id: of the restore to be finished. Errors: a node cannot be reached, or what else keeps it from answering; *error tells. */
MUST_CHECK enum mcomp_status restore_look(const struct restore_plan *plan, enum restore_standing *standing, uint64_t *id, struct mcomp_error *error);

/** Read all that the file holds, and change nothing. Errors: DATA_LOSS, those of read(2), CANCELLED. */
MUST_CHECK enum mcomp_status restore_verify(const struct restore_plan *plan, struct err *err);

/** Do it. Blocks. With FINISH, id is that of restore_look. */
void restore_run(const struct restore_plan *plan, enum restore_standing standing, uint64_t id, struct restore_result *result);

#endif
