/* SPDX-License-Identifier: Apache-2.0 */
/** A change that is worked out while the bytes stand still, such as a step on a dictionary. It is executed as a transaction (struct segment_items). */
#ifndef STORAGE_SEGMENT_TXN_STEP_H
#define STORAGE_SEGMENT_TXN_STEP_H

#include <stdbool.h>
#include <stdint.h>

#define STEP_SPANS_MAX 4u
#define STEP_STORES_MAX 5u

/** In lane_view.failed_compare: the rest is the refusal of a step, and not the number of a compare. */
#define STEP_REFUSAL (UINT32_C(1) << 31)

enum step_says {
    STEP_DONE,    /* store what there is to be stored, and record the answer */
    STEP_REFUSED, /* store nothing, and record `refusal` with STEP_REFUSAL; if it has that bit already, without: then it is the number of a compare */
    STEP_NOTHING, /* neither store nor record anything: the caller has to do something else first */
    STEP_BUSY     /* only for segment_prepare: another transaction is in the way. Record that */
};

/** Offsets count from the segment's first byte. */
struct segment_step {
    struct step_span {
        uint64_t offset, length; /* not empty */
        bool write;              /* stores may lie in it. They need not fill it */
    } span[STEP_SPANS_MAX];      /* all that run() looks at. They do not overlap */
    uint32_t span_count;
    uint32_t answer_bytes;       /* room for segment_items.answer, all of which is recorded */
    uint64_t store_bytes;        /* the most that run() wants to have stored */
    /** Look at the bytes of the segment, and fill in the rest. Must not wait, nor begin another operation. */
    enum step_says (*run)(struct segment_step *step, const uint8_t *bytes);
    void *arg;                   /* the caller's own */
    /* out */
    struct step_store {
        uint64_t offset, length;
        const void *data;        /* borrowed until the transaction is done */
    } store[STEP_STORES_MAX];    /* none overlaps another */
    uint32_t store_count;
    uint32_t kept_count;         /* only for segment_prepare: spans in step_wide.kept */
    uint32_t refusal;
};

/** Room for the spans and stores of a step with many. Their numbers are in the step. */
struct step_wide {
    const struct step_span *span; /* up to MULTI_RANGES_MAX. Those with `write` overlap nothing of each other */
    struct step_store *store;     /* filled by run(): up to MULTI_RANGES_MAX, each in a span with `write` */
    const struct step_span *kept; /* only for segment_prepare, filled by run(): up to MULTI_RANGES_MAX, parts of the spans. They stay locked until the decision:
                                     with `write` against all others, and all stores lie in these; else against changes */
};

#endif
