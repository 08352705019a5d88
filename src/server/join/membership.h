/* SPDX-License-Identifier: Apache-2.0 */
/** What this process knows about the grid's node count, and how it stores it. See docs/internals/joining.md.
 *
 *  The count is in the configuration for all threads (config_node_count), in the segment for the snapshot process, and
 *  in a file for the next boot. There is one membership per process. All functions except membership_open() are
 *  thread-safe. */
#ifndef SERVER_JOIN_MEMBERSHIP_H
#define SERVER_JOIN_MEMBERSHIP_H

#include "config/config.h"
#include "copies.pb-c.h"
#include "mcomp.pb-c.h"
#include "server/join/call.h"

struct restore_gate;

/** Identifies this process within the grid. Constant after membership_open(). */
struct member {
    const struct config *config; /* borrowed */
    uint32_t node;
    bool second;
    const char *restore_path; /* borrowed; the snapshot given with --restore, or NULL */
};

/** Reads the stored node count into the configuration. Call it once, before any thread starts.
 *  Errors: FAILED_PRECONDITION if mcomp.cfg lacks a node that has joined, or if `nodes` was changed in a grown grid;
 *  those of segment_find(). */
MUST_CHECK enum mcomp_status membership_open(const struct member *member, struct err *err);

const struct member *membership_self(void);

/** Returns the identity that this process puts into JoinNode messages. */
Mcomp__Copies__V1__Sender membership_sender(void);

/** Returns true if the process knows the node count and, on an added node, has joined. Only then may it open its
 *  segment. */
bool membership_is_settled(void);

/** Returns true if a peer has confirmed that this process's node has not joined. */
bool membership_is_new(void);
void membership_set_new(bool is_new);

/** Returns when this added node joined or, on an initial node, when the first node was added. In ns since 1970, or 0 if
 *  unknown. */
uint64_t membership_joined_ns(void);

/** Raises the node count to `count`, and stores it on disk. Does nothing if the stored count is already that high.
 *  Errors: UNAVAILABLE during a freeze or a restore; those of added_nodes_load() and count_file_write(). */
MUST_CHECK enum mcomp_status membership_raise(uint32_t count, struct err *err);

/** Adopts the count that the process has learned from its peers. Afterwards membership_is_settled() returns true.
 *  Errors: as membership_raise(). */
MUST_CHECK enum mcomp_status membership_settle(uint32_t count, uint64_t joined_ns, struct err *err);

/** Stores the current count on disk, to find out before a join whether that works. Errors: those of
 *  count_file_write(). */
MUST_CHECK enum mcomp_status membership_check_disk(struct err *err);

/** Finds the round and node count of this machine's newest snapshot of the grid in its current shape. Both are 0 if
 *  there is none. Blocks on file I/O. */
void membership_find_snapshot(uint32_t *round, uint32_t *nodes);

/** Copies the count into the segment. Call it after opening the segment. A server passes its gate, so that the count
 *  does not rise during its freezes and restores, and calls membership_detach() before closing that. A backup passes
 *  NULL. Errors: see segment_raise_node_count(). */
MUST_CHECK enum mcomp_status membership_attach(struct restore_gate *gate, struct err *err);
void membership_detach(void);

#define NOT_JOINED_TEXT                                                                           \
    "this node has not joined yet: " /* precedes the reason of an added node, except in join_text \
                                      */

/** Publishes why `node` has not joined. A settled process keeps the reason of the lowest node, and forgets it unless it
 *  is repeated. Returns true if the text is new, and so worth logging. */
bool membership_report(uint32_t node, const char *text);

/** Copies the published reason, or an empty string, into `text` and returns it. */
char *membership_copy_wait_reason(char text[JOIN_TEXT_BYTES]);

/** Fills the fields about the node count and joining. `text` holds join_text. */
void membership_fill_status(Mcomp__V1__StatusResult *result, char text[JOIN_TEXT_BYTES]);

#endif
