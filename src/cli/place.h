/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves command-line locations: a numeric address, or a region name with an optional offset. */
#ifndef CLI_PLACE_H
#define CLI_PLACE_H

#include "cli/cli.h"
#include "mcomp_region.h"
#include "core/regions/directory.h"
#include "storage/snapshot/file.h"

/** Resolves `place` to an address and the space remaining up to the end of the region or grid. If *length is ARG_ALL,
 *  sets it to that space. Otherwise checks that it fits. `length` may be NULL. Contacts the grid only for names.
 *  Reports any error and returns the exit code. */
MUST_CHECK enum cli_exit place_resolve(const struct cli *cli, struct mcomp *grid, struct arg_place *place,
                                       uint64_t *length);

/** Like place_resolve(), for a command that accesses the bytes. Sets *region to the named region, or to NULL for an
 *  address or after an error. The caller closes it. All access must go through it, because its memory may be reused. */
MUST_CHECK enum cli_exit place_open(const struct cli *cli, struct mcomp *grid, struct arg_place *place,
                                    uint64_t *length, struct mcomp_region **region);

/** Converts a grid address to an offset in the region. */
static inline uint64_t place_offset(const struct mcomp_region *region, uint64_t address)
{
    return address - mcomp_region_info(region)->address;
}

/** Prepares the region for queued or guarded requests to a range of grid addresses. Call it again when they fail with
 *  ABORTED. Sends nothing unless a node's epoch has changed. Errors: those of mcomp_region_read(). */
MUST_CHECK enum mcomp_status place_confirm(struct mcomp_region *region, uint64_t address, uint64_t length,
                                           uint32_t timeout_ms, struct mcomp_error *error);

/** Like mcomp_read() and mcomp_write(), but through the region unless it is NULL. */
MUST_CHECK static inline enum mcomp_status place_read(struct mcomp *grid, struct mcomp_region *region, uint64_t address,
                                                      void *bytes, size_t length, uint32_t timeout_ms,
                                                      struct mcomp_error *error)
{
    return region ? mcomp_region_read(region, place_offset(region, address), bytes, length, timeout_ms, error)
                  : mcomp_read(grid, address, bytes, length, timeout_ms, error);
}

MUST_CHECK static inline enum mcomp_status place_write(struct mcomp *grid, struct mcomp_region *region,
                                                       uint64_t address, const void *bytes, size_t length,
                                                       uint32_t timeout_ms, struct mcomp_error *error)
{
    return region ? mcomp_region_write(region, place_offset(region, address), bytes, length, timeout_ms, error)
                  : mcomp_write(grid, address, bytes, length, timeout_ms, error);
}

/** Like mcomp_queue_read() or mcomp_queue_write(), but through the region unless it is NULL. */
MUST_CHECK static inline enum mcomp_status place_submit(struct mcomp_queue *queue, struct mcomp_region *region,
                                                        bool write, uint64_t address, void *bytes, size_t length,
                                                        uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                        struct mcomp_error *error)
{
    if (!region)
        return write ? mcomp_queue_write(queue, address, bytes, length, timeout_ms, callback, arg, error)
                     : mcomp_queue_read(queue, address, bytes, length, timeout_ms, callback, arg, error);
    uint64_t offset = place_offset(region, address);
    return write ? mcomp_queue_region_write(queue, region, offset, bytes, length, timeout_ms, callback, arg, error)
                 : mcomp_queue_region_read(queue, region, offset, bytes, length, timeout_ms, callback, arg, error);
}

/** Takes NAME+OFFSET for one name if the directory has such a region, and none called NAME. With `whole_structure`, a
 *  structure cannot have an offset, so it does not matter whether NAME exists. */
void place_disambiguate(const struct region_directory *directory, bool whole_structure, struct arg_place *place);

/** Like place_disambiguate(). Does nothing if the snapshot's directory is unreadable. */
void place_disambiguate_in_snapshot(struct snapshot_reader *reader, bool whole_structure, struct arg_place *place);

/** Like place_resolve(), but uses the regions in a snapshot. */
MUST_CHECK enum cli_exit place_resolve_in_snapshot(const struct cli *cli, struct snapshot_reader *reader,
                                                   struct arg_place *place, uint64_t *length);

/** Reads the region directory of a snapshot. Owns and errors: as region_directory_read(). */
MUST_CHECK enum mcomp_status place_read_snapshot_directory(struct snapshot_reader *reader,
                                                           struct region_directory *directory, struct err *err);

/** Looks up a region in a snapshot. Errors: NOT_FOUND; those of reading the snapshot. */
MUST_CHECK enum mcomp_status place_find_snapshot_region(struct snapshot_reader *reader, const char *name,
                                                        struct mcomp_region_info *info, struct err *err);

#endif
