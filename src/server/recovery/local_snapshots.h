/* SPDX-License-Identifier: Apache-2.0 */
/** The newest snapshot in this machine's folder that the grid can come back with. */
#ifndef SERVER_RECOVERY_LOCAL_SNAPSHOTS_H
#define SERVER_RECOVERY_LOCAL_SNAPSHOTS_H

#include <stddef.h>
#include <stdint.h>

#include "config/config.h"
#include "server/recovery/state_file.h"
#include "storage/snapshot/file.h"

#define SAVED_PATH_BYTES (CONFIG_PATH_BYTES + SNAPSHOT_NAME_BYTES)
#define SAVED_BAD_MAX 64u

/** Files that turned out to be damaged when they were read. Owner: whoever reads them. All zero: none. */
struct saved_bad {
    char name[SAVED_BAD_MAX][SNAPSHOT_NAME_BYTES];
    size_t count; /* of all that were found; the last SAVED_BAD_MAX are there */
};

void saved_add_bad(struct saved_bad *bad, const char *path);

struct saved {
    uint32_t round;    /* 0: there is none */
    uint64_t cut_ns;   /* since 1970 */
    uint64_t identity; /* snapshot_reader_identity() */
    char path[SAVED_PATH_BYTES];
    char problem[ERR_TEXT_BYTES]; /* why other, newer files are of no use, or the folder cannot be read; empty: neither */
    uint64_t history_ns; /* time of the oldest sound file that is of the grid in its present shape, so that each node had bytes then; if all files are damaged,
                          * of the oldest of them; 0: there is none */
    uint32_t history_round; /* round of that file */
};

/** Newest by number of round: no clock decides. back: what somebody has gone back to. Blocking file I/O; any thread. */
void saved_find(const struct config *config, const struct saved_bad *bad, const struct note_back *back, struct saved *saved);

#endif
