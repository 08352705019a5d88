/* SPDX-License-Identifier: Apache-2.0 */
/** Sends single Reduce requests with axes, for callers that divide an array themselves. */
#ifndef CLIENT_REGIONS_ARITHMETIC_H
#define CLIENT_REGIONS_ARITHMETIC_H

#include "base/err.h"
#include "base/numeric.h"
#include "mcomp_region.h"

/** A Reduce as in mcomp.proto, of elements that are on one node. */
struct region_reduction {
    enum reduce_op op;
    enum number_type type;
    uint64_t offset;             /* The first element's offset in the region, in bytes. */
    uint64_t axes[2 * AXES_MAX]; /* pairs of a count and a stride */
    uint32_t axis_count, kept_axes;
    const double *operands;
    size_t operand_count;
    uint64_t *results;
    size_t result_count;
};

/** Appends an axis, unless it has only one index. At least one axis must have more. */
static inline void region_reduction_add_axis(struct region_reduction *reduction, uint64_t count, uint64_t stride,
                                             bool is_kept)
{
    if (count == 1)
        return;
    reduction->axes[2 * reduction->axis_count] = count;
    reduction->axes[2 * reduction->axis_count + 1] = stride;
    reduction->kept_axes |= (uint32_t)is_kept << reduction->axis_count++;
}

/** Returns the most bytes that the elements of one request may have. */
uint64_t region_reduce_bytes_max(const struct mcomp_region *region);

/** Blocks until the node has computed the results. Errors: those of mcomp_region_read(); UNIMPLEMENTED or
 *  INVALID_ARGUMENT from a server that does not know axes. */
MUST_CHECK enum mcomp_status region_reduce_axes(struct mcomp_region *region, const struct region_reduction *reduction,
                                                uint32_t timeout_ms, struct mcomp_error *error);

#endif
