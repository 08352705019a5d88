/* SPDX-License-Identifier: Apache-2.0 */
/** Salvages the usable part of a damaged journal.
 *
 *  The usable part is a complete base and all blocks after it, up to the first damaged one. It yields the data as it
 *  was at one instant. Valid blocks after the damage are not usable, because they depend on the missing ones. The
 *  damaged file is never modified. Blocking file I/O. */
#ifndef STORAGE_JOURNAL_SALVAGE_H
#define STORAGE_JOURNAL_SALVAGE_H

#include "storage/journal/journal.h"

/** The result of reading a journal to its end or to its first damage. */
struct journal_scan {
    struct journal *file; /* owned and locked; NULL if there is no valid header */
    struct err damage;    /* why a server would refuse the file; its code is MCOMP_OK if the file is intact */
    struct journal_checkpoint start; /* the base of the usable part; base.offset is 0 if nothing is usable */
    uint64_t blocks, bytes;          /* size of the usable part in the file */
    uint64_t last_ns;                /* when the last usable block was written, since 1970 */
    uint64_t lost_bytes;             /* size of the records that are known to have followed the usable part */
    uint64_t lost_ns;                /* when the last lost record was written, or 0 if that is unknown */
};

/** Reads the whole journal. Damage is reported in *scan, and is not an error. If the journal has the id `expected_id`,
 *  it must reach `expected_position`. The caller closes scan->file.
 *  Errors: as journal_open(), except DATA_LOSS. */
MUST_CHECK enum mcomp_status journal_scan(struct journal_scan *scan, const char *directory, const char *name,
                                          uint64_t expected_id, uint64_t expected_position, struct err *err);

/** Creates the journal `name` with the given id from the usable part, which must exist. The new journal is marked as
 *  lacking acknowledged changes, and no earlier time can be read from it. It is only as large as it has to be.
 *  Errors: as journal_create() and journal_append(). */
MUST_CHECK enum mcomp_status journal_copy_usable(struct journal_scan *scan, const char *directory, const char *name,
                                                 uint64_t id, struct err *err);

#endif
