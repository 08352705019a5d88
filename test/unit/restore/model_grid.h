/* SPDX-License-Identifier: Apache-2.0 */
/** A small grid in one array, with a real region directory and real headers. Each dictionary has MODEL_KEYS keys with
 *  evenly spread hashes. In place of entries, the last block in use has one word for each key. The functions do what
 *  clients and migrations do to these bytes. Those that return bool fail without a change if there is no space. */
#ifndef UNIT_RESTORE_MODEL_GRID_H
#define UNIT_RESTORE_MODEL_GRID_H

#include "core/structures/dict.h"
#include "restore/placement.h"

#define MODEL_INITIAL_NODES 3u
#define MODEL_NODES 4u
#define MODEL_DIRECTORY_NODE (MODEL_INITIAL_NODES - 1)
#define MODEL_SEGMENT_BYTES (UINT64_C(4) << 20)
#define MODEL_BYTES (MODEL_NODES * MODEL_SEGMENT_BYTES)
#define MODEL_KEYS 8u

struct model_grid {
    uint8_t *bytes;                                       /* owned */
    uint64_t pages[MODEL_BYTES / REGION_PAGE_BYTES / 64]; /* bitmap of the pages that may be nonzero */
    struct region_directory directory;                    /* as stored in `bytes` */
};

void model_open(struct model_grid *grid);
void model_close(struct model_grid *grid);
/** Makes `to` a snapshot of `from`. */
void model_copy(struct model_grid *to, const struct model_grid *from);
void model_store(struct model_grid *grid, uint64_t address, const void *data, uint64_t bytes);

/** Creates a dictionary whose parts are on consecutive initial nodes. */
bool model_create(struct model_grid *grid, const char *name, uint32_t node, uint32_t parts, uint64_t seed);
/** Creates a plain region on one node. */
bool model_create_region(struct model_grid *grid, const char *name, uint32_t node, uint64_t bytes, uint64_t created_ns);
/** Lengthens a plain region in place. */
bool model_extend(struct model_grid *grid, const struct region_entry *region, uint64_t bytes);
/** Stores an entry in its slot, without any check. */
void model_store_entry(struct model_grid *grid, struct region_entry entry);
/** Drops a dictionary with all its parts, or a plain region. */
void model_drop(struct model_grid *grid, const char *name);
/** Returns the region that has the key, or NULL. The entry is valid until the next change of the directory. */
const struct region_entry *model_find_part(const struct model_grid *grid, const char *name, uint32_t key);
/** Parses a part's header. Returns false if a server would refuse it. */
bool model_parse(const struct model_grid *grid, const struct region_entry *part, struct dict *dict);
uint64_t model_get(const struct model_grid *grid, const struct region_entry *part, uint32_t key);
void model_put(struct model_grid *grid, const struct region_entry *part, uint32_t key, uint64_t value);
/** Extends a part in place by one block, which it then uses. */
bool model_grow(struct model_grid *grid, const struct region_entry *part);

/** Creates the region migration/0 on `node`, as long as the part. */
bool model_begin_migration(struct model_grid *grid, const struct region_entry *part, uint32_t node);
/** Moves the part with this key, or with `split` the upper half of its keys, to migration/0. Returns false if the part
 *  cannot be split, or has grown. */
bool model_cut_over(struct model_grid *grid, const char *name, uint32_t key, bool split);

/** Recovers the nodes in the bit mask `lost` from the snapshot, and initializes empty parts as a client would. Returns
 *  false if that fails. */
bool model_recover(struct model_grid *grid, const struct model_grid *snapshot, unsigned lost,
                   const struct placement_rights *rights, char problem[ERR_TEXT_BYTES]);
/** Like model_recover(), on a grid with rights by name. */
bool model_recover_with_tables(struct model_grid *grid, const struct model_grid *snapshot, unsigned lost,
                               const struct name_tables *tables, char problem[ERR_TEXT_BYTES]);
/** Fills `tables`, which must be empty, with what the nodes in the bit mask know now. */
void model_get_tables(const struct model_grid *grid, unsigned nodes, struct name_tables *tables);

#endif
