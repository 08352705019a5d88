/* SPDX-License-Identifier: Apache-2.0 */
/** The file GRID.NODE.names in the state directory: a copy of the region directory. If its node has to start empty,
 *  the regions on the other nodes get their names back from it. The file has the directory's bytes, the segment's id
 *  and a CRC-32C of both, each of the two in 8 bytes. These functions block on file I/O. */
#ifndef SERVER_RECOVERY_SAVED_NAMES_H
#define SERVER_RECOVERY_SAVED_NAMES_H

#include "config/config.h"
#include "core/regions/directory.h"

/** Replaces the file, or deletes it on failure. Errors: RESOURCE_EXHAUSTED; those of durable_file_write(). */
MUST_CHECK enum mcomp_status saved_names_write(const struct config *config, uint64_t segment_id,
                                               const struct region_directory *directory, struct err *err);
void saved_names_remove(const struct config *config);

/** Loads the regions that have data on a surviving node, with all parts of such structures. `lost` has a flag for each
 *  node. Returns false if there are none, or no intact file of the lost segment. Otherwise the caller calls
 *  region_directory_free(). */
bool saved_names_load(const struct config *config, const bool *lost, struct region_directory *directory);

#endif
