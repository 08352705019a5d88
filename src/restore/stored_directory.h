/* SPDX-License-Identifier: Apache-2.0 */
/** Reads the region directory of a snapshot, or of an excerpt that has only some of its addresses. */
#ifndef RESTORE_STORED_DIRECTORY_H
#define RESTORE_STORED_DIRECTORY_H

#include "core/regions/directory.h"
#include "storage/snapshot/file.h"

/** Reads and indexes the directory. Owns and errors: as region_directory_read(). */
MUST_CHECK enum mcomp_status stored_directory_read(struct snapshot_reader *reader, struct region_directory *directory,
                                                   struct err *err);

/** Adds the addresses of a directory of the default size. `initial_bytes` is the size of the initial nodes. */
void stored_directory_add_range(struct snapshot_ranges *ranges, uint64_t initial_bytes);

/** Adds the addresses of the regions that the caller needs. */
typedef void stored_directory_selector(const void *arg, const struct region_directory *directory,
                                       struct snapshot_ranges *needed);

/** Extends *ranges, which are the addresses in `excerpt`, by the rest of the directory, or else by what `select`
 *  chooses. Returns false if nothing is missing, or if the directory is unusable. */
bool stored_directory_extend_ranges(struct snapshot_reader *excerpt, struct snapshot_ranges *ranges,
                                    stored_directory_selector *select, const void *arg);

#endif
