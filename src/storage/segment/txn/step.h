/* SPDX-License-Identifier: Apache-2.0 */
/** A step is a change that is computed while its data is locked, such as a dictionary operation. It runs as a
 *  transaction (struct segment_items). */
#ifndef STORAGE_SEGMENT_TXN_STEP_H
#define STORAGE_SEGMENT_TXN_STEP_H

#include <stdbool.h>
#include <stdint.h>

#define STEP_SPANS_MAX 4u
#define STEP_STORES_MAX 5u

/** Flag in lane_view.failed_compare: the other bits are a step's refusal code instead of a compare index. */
#define STEP_REFUSAL (UINT32_C(1) << 31)

enum step_result {
    STEP_DONE, /* perform the stores and save the reply */
    /* store nothing, and abort with `refusal` ^ STEP_REFUSAL; a value that already has the flag thus becomes a compare
     * index */
    STEP_REFUSED,
    STEP_NOTHING, /* change nothing and save no outcome; the caller must do something else first */
    STEP_SEALED,  /* like STEP_NOTHING, but the outcome is SEGMENT_MIGRATING */
    STEP_BUSY     /* segment_prepare() only: abort because of a conflict with another transaction */
};

/** A step and its results. Offsets are relative to the start of the segment. */
struct segment_step {
    struct step_span {
        uint64_t offset, length; /* length is nonzero */
        bool write;              /* the step may store to any part of this span */
    } span[STEP_SPANS_MAX];      /* everything that run() reads; the spans must not overlap */
    uint32_t span_count;
    uint32_t answer_bytes; /* size of the reply buffer (segment_items.answer), all of which is saved */
    uint64_t store_bytes;  /* upper bound on the bytes that run() stores */
    /** Reads the segment's data and fills in the output fields. Must not block or start another operation. */
    enum step_result (*run)(struct segment_step *step, const uint8_t *bytes);
    void *arg; /* caller's context */
    /* Outputs of run(). */
    struct step_store {
        uint64_t offset, length;
        const void *data;     /* borrowed until the transaction is done */
    } store[STEP_STORES_MAX]; /* must not overlap */
    uint32_t store_count;
    uint32_t kept_count; /* segment_prepare only: number of spans in step_wide.kept */
    uint32_t refusal;
};

/** External arrays for a step that has more spans or stores than struct segment_step can hold. The counts stay in that
 *  struct. */
struct step_arrays {
    const struct step_span *span; /* up to MULTI_RANGES_MAX; write spans must not overlap each other */
    struct step_store *store;     /* filled by run(); up to MULTI_RANGES_MAX, each inside a write span */
    /* segment_prepare only, filled by run(): up to MULTI_RANGES_MAX subranges that stay locked until the decision.
     * Write spans are locked exclusively and contain all stores; the others only exclude writers. */
    const struct step_span *kept;
};

#endif
