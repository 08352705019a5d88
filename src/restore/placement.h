/* SPDX-License-Identifier: Apache-2.0 */
/** Adjusts a snapshot for the recovery of some nodes, while the others keep their data.
 *
 *  Dictionaries, queues and logs may have grown, migrated or split since the snapshot. Restoring the lost nodes byte
 *  for byte would then leave a part empty, without a name, or live in two places. Instead, each part that is now on a
 *  lost node gets its snapshot data at its current address. If it no longer fits there, the plan includes changes to
 *  the running grid, which the caller applies.
 *  docs/internals/recovery.md has the rules. All I/O goes through callbacks. */
#ifndef RESTORE_PLACEMENT_H
#define RESTORE_PLACEMENT_H

#include "core/regions/place.h"
#include "restore/name_tables.h"
#include "restore/overlay.h"

#define PLACEMENT_WORDS_MAX 256u /* maximum `count` of placement_input.read_words */

/** Callbacks that compare the users' rights by range on a secured grid. Rights by name follow the entry, and are
 *  protected by placement_input.tables. */
struct placement_rights {
    /** Returns true if each user who may write any byte of `span` may write all of `other`. */
    bool (*writers_may_write)(struct region_span span, struct region_span other);
    /** Returns true if each user has the same rights to both ranges. */
    bool (*are_equal)(struct region_span span, struct region_span other);
};

/** A change of one directory entry. If `after` is on a surviving node, its bytes must be copied there from the image.
 */
struct entry_change {
    struct region_entry before; /* unused if the directory is lost, since the image then has the new entry */
    struct region_entry after;  /* REGION_FREE removes the entry */
};

/** What must change on the surviving nodes before the lost ones get their data. All zero is an empty list. */
struct placement_changes {
    struct entry_change *items; /* owned */
    size_t count;
    uint64_t missing_bytes; /* after a failure for lack of space: the length of the part that did not fit */
};

struct placement_input {
    struct region_source snapshot; /* the snapshot, in the shape of the grid; needs find_used */
    struct region_source live;     /* the running grid; read only on survivors, which get parts only with find_used */
    /** Reads `count` 8-byte words of one surviving node, `stride` bytes apart. Gets live.self. */
    enum mcomp_status (*read_words)(void *self, uint64_t address, uint64_t stride, size_t count, uint64_t *words,
                                    struct err *err);
    uint32_t nodes;                        /* node count, including added nodes */
    const bool *lost;                      /* borrowed; per node, true if it is being restored */
    const struct placement_rights *rights; /* borrowed; NULL on a grid without security */
    /* borrowed; NULL unless users have rights by name. Empty if the directory's node survived */
    const struct name_tables *tables;
    uint32_t max_regions;              /* the setting, up to which a rebuilt directory may be enlarged */
    bool uses_added_nodes;             /* structures may migrate to added nodes */
    struct placement_changes *changes; /* output; must be empty at first */
};

/** Adds the patches for the lost nodes to `overlay`. If a structure cannot get its data back, appends a description to
 *  the string `problem`, and succeeds. Errors: RESOURCE_EXHAUSTED; FAILED_PRECONDITION if users have rights by name,
 *  and a directory is damaged, or if the snapshot's data does not fit; those of the callbacks. */
MUST_CHECK enum mcomp_status placement_adjust(const struct placement_input *input, struct overlay *overlay,
                                              char problem[ERR_TEXT_BYTES], struct err *err);

#endif
