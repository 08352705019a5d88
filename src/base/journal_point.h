/* SPDX-License-Identifier: Apache-2.0 */
/** Positions that the nodes' journals have reached. Marks spread them, so that journals of different times can be
 *  noticed (server/journal/comparison.h). They are stored and sent as they are in memory. */
#ifndef BASE_JOURNAL_POINT_H
#define BASE_JOURNAL_POINT_H

#include <stdint.h>

struct journal_point {
    uint64_t stream;   /* random id of a node's sequence of records, or 0 if the point is unknown */
    uint64_t position; /* comparable only within one stream */
};

#define JOURNAL_POINTS 20u

/** Starts the message of a process that refuses such journals. */
#define JOURNALS_DIFFER_TEXT "the journals are of different times"

/** What a journal's header records about the journals of other nodes. */
struct journal_evidence {
    uint64_t salt; /* added to the journal's id or history to give its own stream */
    /* durable points of the nodes with the next numbers, at the first mark after this node's last change */
    struct journal_point seen[JOURNAL_POINTS];
};

#endif
