/* SPDX-License-Identifier: Apache-2.0 */
/** A replicated log, stored on the voters' disks. It hides Raft from its users and runs on its own thread. libraft is
 *  optional: without it, consensus_open() fails. */
#ifndef SERVER_COUNCIL_RAFT_CONSENSUS_H
#define SERVER_COUNCIL_RAFT_CONSENSUS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"
#include "net/tls/channel.h"

#define CONSENSUS_VOTERS_MAX 5u
#define CONSENSUS_ENTRY_BYTES_MAX 65536u

struct consensus;

struct consensus_options {
    const struct config *config; /* borrowed; the voters are the home processes of the first consensus_voters() nodes */
    uint32_t self;               /* This voter's node. */
    const char *directory;       /* Directory for the log. Created if missing. */
    /* The callbacks run on the consensus thread. consensus_open() also calls `save`. */
    /** Applies the next committed entry. */
    void (*entry)(void *arg, const void *bytes, size_t count);
    /** Serializes the state machine for log compaction. Allocate *bytes with malloc(). Returns false if out of
     *  memory. */
    bool (*save)(void *arg, void **bytes, size_t *count);
    /** Replaces the state machine with a snapshot. Returns false if the snapshot is malformed. */
    bool (*load)(void *arg, const void *bytes, size_t count);
    /** Reports a new leader, or UINT32_MAX if none is known. Before `self` is reported, all entries of earlier leaders
     *  have been applied. */
    void (*leader)(void *arg, uint32_t node);
    void *arg;
};

/** Returns the number of voters: 5, or 3 in a grid of fewer than five nodes, or 1 in a grid of fewer than three. */
uint32_t consensus_voters(const struct config *config);

/** Returns true if this build includes libraft. */
bool consensus_is_built(void);

/** Starts or resumes the voter without blocking. A new council forms once all voters are running with empty
 *  directories. A voter that lost its directory rejoins an existing council under a new ID, so it cannot vote twice.
 *  Errors: UNIMPLEMENTED if built without libraft; errors from the directory, with its path. */
MUST_CHECK enum mcomp_status consensus_open(struct consensus **consensus, const struct consensus_options *options,
                                            struct err *err);

/** Proposes an entry. Returns false if this voter is not the leader or cannot queue it. There is no completion
 *  callback: the entry either arrives through `entry` or is lost. Thread-safe. */
bool consensus_propose(struct consensus *consensus, const void *bytes, size_t count);

/** Takes ownership of a connection from another voter. `join` is the packed Join message from its first frame.
 *  Thread-safe. */
void consensus_accept(struct consensus *consensus, struct channel *channel, const uint8_t *join, size_t count);

/** Returns true if the council has a leader. Otherwise writes the reason to `text`, and its code to *code unless that
 * is NULL. */
bool consensus_is_formed(struct consensus *consensus, char text[ERR_TEXT_BYTES], enum reason *code);

/** Returns true if a majority of the voters have lost their directories, all voters are connected, and this one has the
 *  newest log. Thread-safe. */
bool consensus_can_recover(struct consensus *consensus);

/** Makes the connected voters the council's members, provided that consensus_can_recover() still holds. Entries that
 *  only the lost directories had are given up, so this needs an operator's consent. Does not wait. Thread-safe. */
void consensus_recover(struct consensus *consensus);

/** Returns true once another voter has reported that this one started with an old disk. Thread-safe. */
bool consensus_was_rolled_back(struct consensus *consensus);

/** Returns a number that grows ten times a second or more, unless the thread hangs. Thread-safe. */
uint64_t consensus_count_events(struct consensus *consensus);

/** Tries once to pass the leadership to another voter, if this one has it. Thread-safe. */
void consensus_step_down(struct consensus *consensus);

void consensus_close(struct consensus *consensus);

#endif
