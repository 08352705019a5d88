/* SPDX-License-Identifier: Apache-2.0 */
/** Downgrades a segment for release 0.1 servers. The offsets are the same in both formats, so only the fixed header
 *  changes. */
#include <errno.h>
#include <inttypes.h>
#include <sys/mman.h>

#include "storage/segment/internal.h"

/* Returns true if a prepared or committing transaction has writes in the overflow area, which release 0.1 does not
 * support. */
static bool uses_overflow(const struct layout_header *header, uint8_t *base)
{
    const struct layout_section *section =
        layout_section(header->fixed.section, header->fixed.section_count, LAYOUT_TRANSACTIONS);
    struct layout_session *table = (void *)(base + section->offset);
    for (uint32_t session = 0; session < layout_sessions(section->bytes); session++)
        for (uint32_t lane = 0; lane < LANES && atomic_load(&table[session].generation) != 0; lane++)
            if (lane_get(&table[session].lane[lane]) & LANE_IN_ANNEX)
                return true;
    return false;
}

static enum mcomp_status downgrade(const struct object *object, const struct layout_header *peeked, struct err *err)
{
    uint64_t bytes = layout_section(peeked->fixed.section, peeked->fixed.section_count, LAYOUT_DATA)->offset;
    uint8_t *base = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, object->fd, 0);
    if (base == MAP_FAILED)
        return err_sys(err, errno, "map %" PRIu64 " bytes of shared memory %s", bytes, object->name);
    enum mcomp_status code = MCOMP_OK;
    struct layout_header *header = (void *)base;
    if (uses_overflow(header, base)) {
        code = err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "a long transaction is in progress in segment %s, which version 0.1 cannot finish: start the server again, wait until "
            "\"mcomp txn list\" shows none, and stop it",
            object->name);
    } else {
        layout_stop_reading(header);
        layout_downgrade(header);
    }
    munmap(base, bytes);
    return code;
}

enum mcomp_status segment_downgrade(const struct segment_options *options, struct err *err)
{
    struct segment_options plan = *options;
    struct layout_header peeked;
    struct object object;
    uint64_t object_bytes;
    plan.writers = 1; /* layout_check() ignores these two fields, so any valid value will do */
    plan.redo_bytes = PAGE_BYTES;
    enum mcomp_status code =
        object_open(&object, options->grid, options->node, false, offsetof(struct layout_header, owner_pid), err);
    if (code == MCOMP_NOT_FOUND)
        return err_set(err, code, "there is no segment of node %" PRIu32 " of grid \"%s\": any version can start",
                       options->node, options->grid);
    if (code != MCOMP_OK)
        return code;
    code = object_size(&object, &object_bytes, err);
    if (code == MCOMP_OK)
        code = object_peek(&object, &peeked, sizeof peeked, err);
    if (code == MCOMP_OK)
        code = layout_check(&peeked, &plan, object_bytes, object.name, err);
    if (code == MCOMP_OK && peeked.fixed.version != LAYOUT_VERSION_OLD)
        code = downgrade(&object, &peeked, err);
    object_close(&object);
    return code;
}
