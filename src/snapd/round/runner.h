/* SPDX-License-Identifier: Apache-2.0 */
/** Runs rounds, one at a time: what core/snapshot/round.h decides is carried out here, with connections and a file. On the director's loop.
 *
 *  Whatever goes wrong costs the round: it is discarded on all nodes and its temporary file removed. Files of earlier rounds are never touched, except
 *  that retention removes the oldest after a success. */
#ifndef SNAPD_ROUND_RUNNER_H
#define SNAPD_ROUND_RUNNER_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "core/snapshot/round.h"
#include "snapd/round/collect.h"
#include "snapd/round/differ.h"
#include "snapd/round/peer.h"
#include "storage/snapshot/file.h"

struct snapd;

/** Owner: the director. */
struct runner {
    struct snapd *snapd;          /* borrowed */
    const struct config *config;  /* borrowed */
    struct peers *peers;          /* borrowed */
    /** A round is over. why NULL: it is done, and file, file_bytes and header tell of it. Else it was discarded; again: as in round_effects. Only the
     *  removal of files that are too many may follow. */
    void (*ended)(void *arg, const struct err *why, bool again);
    /** Another phase began, or more of the state is here. */
    void (*changed)(void *arg);
    void *arg;

    struct round round;
    struct snapshot_writer *writer; /* owned; NULL: no round runs */
    char file[SNAPSHOT_NAME_BYTES]; /* its name in the directory */
    struct collect collect;
    struct differ differ;
    bool is_requested;              /* a client waits for the round, so it writes a full file; the director sets it before the cut */
    bool needs_full_round;          /* the completed round was a differential, and a full one must follow at once */
    uint64_t paced_ns;                  /* longest time for which a node has delayed its writers */
    bool has_write_failed;          /* the last round failed because its file could not be written */
    uint64_t preserved[GRID_NODES_MAX]; /* pages, as each node said last */
    struct loss_list losses;        /* that the nodes tell of */
    uint64_t cut_utc_ns;
    char user[SNAPSHOT_USER_BYTES]; /* Header.taken_for of the running or last round */
    uint64_t file_bytes;            /* so far */
    Mcomp__Snapshot__V1__Header header; /* of the last completed round; strings in it live as long as the process */
};

/** seen: the highest round number known of. */
void runner_init(struct runner *runner, struct snapd *snapd, struct peers *peers, uint32_t seen);

static inline bool runner_is_running(const struct runner *runner)
{
    return runner->round.phase != ROUND_IDLE;
}

/** Begin a round. user: who asked for it, as snapshot_entry has it. That it cannot begin is an end like others: `ended` may be called within. */
void runner_start(struct runner *runner, const char *user, uint64_t now_ns);

/** Discard the round that runs, if one does. */
void runner_fail(struct runner *runner, enum mcomp_status code, const char *why, uint64_t now_ns);

void runner_on_answer(struct runner *runner, uint32_t node, const struct peer_call *call, const struct exchange_response *response, uint64_t now_ns);
void runner_on_lost(struct runner *runner, uint32_t node, const struct err *err, uint64_t now_ns);
void runner_on_time(struct runner *runner, uint64_t now_ns);
/** When runner_on_time has something to do; UINT64_MAX: never. */
uint64_t runner_next_ns(const struct runner *runner);

#endif
