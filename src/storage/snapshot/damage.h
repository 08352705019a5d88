/* SPDX-License-Identifier: Apache-2.0 */
/** Remembers damage that only reading a snapshot's data reveals.
 *
 *  The finding is stored in a small text file next to the snapshot, so that it survives restarts and reaches every
 *  process that lists the directory. It expires when the snapshot is repaired. Readers ignore it, since the rest of the
 *  data may be all they need. */
#ifndef STORAGE_SNAPSHOT_DAMAGE_H
#define STORAGE_SNAPSHOT_DAMAGE_H

#include "storage/snapshot/file.h"

#define DAMAGE_SUFFIX ".damaged" /* appended to the name of the damaged file */

/** Records that the reader's last read failed with `problem`. Does nothing if the file has been deleted or replaced.
 *  Errors: those of durable_file_write(). */
MUST_CHECK enum mcomp_status damage_record(const struct snapshot_reader *reader, const char *problem, struct err *err);

/** Returns true and copies the finding if damage is recorded for the reader's own file, not counting its base. */
bool damage_find(const struct snapshot_reader *reader, char problem[ERR_TEXT_BYTES]);

#endif
