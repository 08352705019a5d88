/* SPDX-License-Identifier: Apache-2.0 */
/** Locates the node's journal for the snapshot process. */
#ifndef SNAPD_PAST_JOURNAL_SOURCE_H
#define SNAPD_PAST_JOURNAL_SOURCE_H

#include "config/config.h"
#include "storage/journal/journal.h"

struct snapd;

struct journal_source {
    enum config_journal mode;
    char directory[CONFIG_PATH_BYTES];
    char name[JOURNAL_NAME_BYTES];
};

/** Reads the journal's settings from the configuration file again, since only the server has to be restarted when they
 *  change. If the file names no journal or cannot be read, the settings in `config` apply. `process` is the node's
 *  number, with JOURNAL_SECOND for its second process.
 *  Blocks on file I/O; any thread. Errors: FAILED_PRECONDITION, the grid has no journal. */
MUST_CHECK enum mcomp_status journal_source_find(struct journal_source *source, const struct config *config,
                                                 uint32_t process, struct err *err);

/** The first mark that includes a new node normally follows its join within this time. */
#define JOURNAL_JOIN_LAG_NS UINT64_C(10000000000)

/** How the grid's growth affects this node's past. */
struct journal_growth {
    uint32_t nodes;     /* the current node count */
    uint64_t joined_ns; /* on an added node, its join time, before which it had only zeros; else 0 */
    /* since when the grid has had several nodes, and so needs marks; UINT64_MAX if it has one */
    uint64_t marks_from_ns;
};

/** Reads the node count and the join time. Any thread. Errors: those of snapd_follow_node_count(). */
MUST_CHECK enum mcomp_status journal_growth_find(struct journal_growth *growth, const struct snapd *snapd,
                                                 struct err *err);

#endif
