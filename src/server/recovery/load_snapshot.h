/* SPDX-License-Identifier: Apache-2.0 */
/** Filling a segment from a snapshot, before it is served. */
#ifndef SERVER_RECOVERY_LOAD_SNAPSHOT_H
#define SERVER_RECOVERY_LOAD_SNAPSHOT_H

#include "base/err.h"
#include "config/config.h"
#include "storage/segment/segment.h"

struct snapshot_reader;

/** Replace all bytes of the node's segment by what the snapshot has at its addresses; addresses behind the snapshot's end become zero. reader: from
 *  snapshot_reader_open_fitting(), borrowed. path is for people. The snapshot may be of a grid with other k and N. Only one thread uses the segment.
 *  Errors: DATA_LOSS the file is damaged (where), ABORTED the process was asked to end, …; the segment stays marked as half restored then, and is served to
 *  nobody until a restore succeeds. */
MUST_CHECK enum mcomp_status load_snapshot(struct segment *segment, const struct config *config, uint32_t node, struct snapshot_reader *reader,
                                           const char *path, struct err *err);

/** Reads and checks the data of all nodes, so that either each node of a grid refuses a damaged file or none does. Call it before anything is changed.
 *  Errors: DATA_LOSS; ABORTED a signal asks the process to exit. */
MUST_CHECK enum mcomp_status load_snapshot_verify(struct snapshot_reader *reader, const char *path, struct err *err);

#endif
