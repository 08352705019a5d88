/* SPDX-License-Identifier: Apache-2.0 */
/** Loads a snapshot into a segment before the segment is served. */
#ifndef SERVER_RECOVERY_LOAD_SNAPSHOT_H
#define SERVER_RECOVERY_LOAD_SNAPSHOT_H

#include "base/err.h"
#include "config/config.h"
#include "storage/segment/segment.h"

struct snapshot_reader;

/** Replaces the node's segment with its part of the snapshot, and zeroes addresses past the snapshot's end. The
 *  snapshot may have a different segment size and node count. `reader` is borrowed and comes from
 *  snapshot_reader_open_fitting(); `path` is for messages. No other thread may use the segment. Errors include
 *  DATA_LOSS if the file is damaged, and ABORTED on a termination signal. After an error the segment stays marked as
 *  partly restored, and is not served until a restore succeeds. */
MUST_CHECK enum mcomp_status load_snapshot(struct segment *segment, const struct config *config, uint32_t node,
                                           struct snapshot_reader *reader, const char *path, struct err *err);

/** Verifies the data of all nodes, so that either every node rejects a damaged file or none does. Call it before
 *  changing anything. Errors: DATA_LOSS; ABORTED on a termination signal. */
MUST_CHECK enum mcomp_status load_snapshot_verify(struct snapshot_reader *reader, const char *path, struct err *err);

#endif
