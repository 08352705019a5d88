/* SPDX-License-Identifier: Apache-2.0 */
/** One example of each way in which a server changes a segment, with a model of its result. */
#ifndef TEST_SEGMENT_CHANGE_KINDS_H
#define TEST_SEGMENT_CHANGE_KINDS_H

#include "txn.h"

/* All changes stay inside these two ranges. The first crosses the boundary of a stripe. */
#define CHANGE_NEAR (STRIPE_BYTES - 512)
#define CHANGE_NEAR_BYTES 1104u
#define CHANGE_FAR (3u * STRIPE_BYTES + 3000)
#define CHANGE_FAR_BYTES 16u

/** The segment to change, and the writer and lane to use. */
struct change_target {
    struct segment *segment;
    uint32_t writer;
    struct lane_id id;
};

struct change_kind {
    const char *name;
    void (*begin)(
        const struct change_target *target); /* Precedes the change, and leaves the data alone. May be NULL. */
    void (*act)(const struct change_target *target);
    void (*model)(uint8_t *data); /* Applies the change to a copy of the data, as if it were committed. */
    bool has_lane;                /* The lane records whether the change took effect. */
    bool only_prepares;           /* act() leaves a prepared transaction. */
};

extern const struct change_kind change_kinds[];
extern const size_t change_kind_count;

#endif
