/* SPDX-License-Identifier: Apache-2.0 */
/** A list of entries on which a majority of the voters agrees, kept on their disks. By Raft, of which nothing is seen here; a thread of its own does it all.
 *  Optional in the build: without the library, consensus_open() says so. */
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
    const struct config *config; /* borrowed: the voters are the home processes of the first nodes, consensus_voters() of them */
    uint32_t self;               /* node; a voter */
    const char *folder;          /* for the log, made if it is missing */
    /* Called on consensus' own thread. */
    /** The next entry of the list. */
    void (*entry)(void *arg, const void *bytes, size_t count);
    /** All that the entries so far have made, to replace them by: *bytes is malloc'ed. False: out of memory. */
    bool (*save)(void *arg, void **bytes, size_t *count);
    /** In place of all entries so far. False: it makes no sense. */
    bool (*load)(void *arg, const void *bytes, size_t count);
    /** Who leads has changed; node: UINT32_MAX if nobody is known to. When `self` leads, it has been told all entries of its predecessors first. */
    void (*leader)(void *arg, uint32_t node);
    void *arg;
};

/** 0 … 4, or 0 … 2 if there are fewer than five nodes; fewer than three nodes: node 0 alone. */
uint32_t consensus_voters(const struct config *config);

/** Whether this build has the library. */
bool consensus_is_built(void);

/** Begin or go on, and return at once. A new council begins when all voters are there and have empty folders. A voter whose folder is empty while a council
 *  exists does not vote with what it has forgotten.
 *  Errors: UNIMPLEMENTED this build has no library for it; those of the folder, with its path. */
MUST_CHECK enum mcomp_status consensus_open(struct consensus **consensus, const struct consensus_options *options, struct err *err);

/** Request an entry; only the leader can. Nobody says what became of it: it comes by `entry`, or never. Any thread. False: not now. */
bool consensus_request(struct consensus *consensus, const void *bytes, size_t count);

/** A connection from another voter, whose first frame was a Request with `join`: `join` is its packed message. Takes the channel over. Any thread. */
void consensus_take(struct consensus *consensus, struct channel *channel, const uint8_t *join, size_t count);

/** Is there a council? Else `text` says what it waits for. */
bool consensus_is_formed(struct consensus *consensus, char text[ERR_TEXT_BYTES]);

void consensus_close(struct consensus *consensus);

#endif
