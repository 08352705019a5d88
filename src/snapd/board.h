/* SPDX-License-Identifier: Apache-2.0 */
/** What director and member let others know about rounds: they write, the main loop answers RoundQuery from it. */
#ifndef SNAPD_BOARD_H
#define SNAPD_BOARD_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "base/limits.h"
#include "config/config.h"
#include "net/link/outgoing.h"
#include "snapshot.pb-c.h"
#include "storage/snapshot/file.h"

/** This node's part in a round, as message NodeRound has it. */
struct board_part {
    uint32_t round; /* 0: none yet */
    bool complete;
    uint64_t pause_ns, pages_preserved, paced_ns, bytes_captured, capture_ns;
};

/** What can be known of rounds that this node leads. Times are monotonic. */
struct board_state {
    uint32_t leader;
    Mcomp__Snapshot__V1__RoundStatus__Phase phase;
    uint32_t round;        /* running, or the last one */
    uint64_t started_ns;   /* of the running round */
    uint32_t nodes;        /* number of nodes in the running round */
    uint64_t node_bytes[GRID_NODES_MAX];
    uint64_t bytes_written;
    uint64_t rounds_done, rounds_failed;
    char last_error[ERR_TEXT_BYTES];
    enum reason last_error_reason;
    char write_error[ERR_TEXT_BYTES]; /* why the deputy must take the snapshots; empty if it need not */
    char last_file[SNAPSHOT_NAME_BYTES];
    bool has_last;
    /* The fields of RoundStatus with the same names. */
    bool full_overdue, stamps_failed;
    uint32_t busy_percent;
    uint64_t last_bytes, last_commit_ns, paced_ns;
    Mcomp__Snapshot__V1__Header last; /* strings in it are literals or live as long as the process */
};

struct board {
    uint32_t node;
    const struct config *config; /* borrowed */
    pthread_mutex_t lock; /* guards: what follows */
    struct board_state state;
    struct board_part part;
    uint32_t files_without_copy;
    char copy_problem[ERR_TEXT_BYTES];
    char verified_file[SNAPSHOT_NAME_BYTES]; /* empty if none was verified yet */
    uint64_t verified_utc_ns;
};

void board_open(struct board *board, uint32_t node, const struct config *config);
void board_close(struct board *board);

/** Replace what is known. The director's thread. */
void board_post(struct board *board, const struct board_state *state);

/** The same of this node's part. The member's thread. */
void board_post_part(struct board *board, const struct board_part *part);

/** The same of copies, as message RoundStatus has them; problem NULL: as it was. The files thread. */
void board_post_copies(struct board *board, uint32_t files_without_copy, const char *problem);

/** Records that all data of a snapshot was just found intact. The files thread. */
void board_post_verified(struct board *board, const char *name);

/** Fills in *message with the last verification, using `name` as its buffer. Returns `message`, or NULL if there was none. Any thread. */
Mcomp__Snapshot__V1__Verification *board_get_verified(struct board *board, Mcomp__Snapshot__V1__Verification *message, char name[SNAPSHOT_NAME_BYTES]);

/** Copies the error of the last round, which is empty if it succeeded or another node leads. Any thread. */
void board_get_last_error(struct board *board, char text[ERR_TEXT_BYTES]);

/** Answer to a RoundQuery. files: the `count` snapshots of the directory, newest first, if the newest was asked for. Any thread. NULL: out of memory. */
struct outgoing *board_answer(struct board *board, uint64_t id, struct snapshot_entry *files, size_t count);

#endif
