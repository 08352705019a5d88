/* SPDX-License-Identifier: Apache-2.0 */
/** Reads a differential and its base as one snapshot. Private to the snapshot file. All functions also accept the
 *  reader of a full file, which needs no merging. */
#ifndef STORAGE_SNAPSHOT_MERGE_H
#define STORAGE_SNAPSHOT_MERGE_H

#include "storage/snapshot/reader.h"

/** Opens the base of the differential at `path`, and checks that it is the file that `reference` describes.
 *  Errors: DATA_LOSS if it is missing, damaged or another file; others of snapshot_reader_open(). */
MUST_CHECK enum mcomp_status merge_open_base(struct snapshot_reader **base, const char *path,
                                             const Differential *reference, struct err *err);

/** Attaches the base to a reader that has its header and index. Errors: those of merge_open_base(). */
MUST_CHECK enum mcomp_status reader_open_base(struct snapshot_reader *reader, struct err *err);

/** Like reader_find_chunk(), for the merged snapshot. Skips windows that have become zero. */
MUST_CHECK enum mcomp_status reader_find_merged(struct snapshot_reader *reader, uint64_t window,
                                                struct reader_entry *entry, bool *found, struct err *err);

/** Makes an entry from reader_find_merged() the reader's window. *stored receives the chunk or delta that was read.
 * Errors: those of reader_load_chunk(). */
MUST_CHECK enum mcomp_status reader_load_merged(struct snapshot_reader *reader, const struct reader_entry *entry,
                                                Chunk *stored, struct err *err);

/** Sets *chunk to the entry's chunk in the merged file. Its data is borrowed until the reader's next use. */
MUST_CHECK enum mcomp_status reader_pack_merged(struct snapshot_reader *reader, const struct reader_entry *entry,
                                                Chunk *chunk, struct err *err);

#endif
