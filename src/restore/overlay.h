/* SPDX-License-Identifier: Apache-2.0 */
/** A list of changes that are applied to a snapshot's bytes as they are read. No I/O, and not thread-safe. */
#ifndef RESTORE_OVERLAY_H
#define RESTORE_OVERLAY_H

#include "core/regions/directory.h"

/** Kinds of patches. Where patches overlap, the later kind in this list wins. */
enum patch_kind { PATCH_ZEROS, PATCH_COPY, PATCH_DATA };

struct patch {
    enum patch_kind kind;
    uint64_t address, bytes;
    uint64_t from; /* PATCH_COPY: source address in the unpatched bytes */
    uint8_t *data; /* PATCH_DATA: owned */
};

/** All zero is an empty overlay. */
struct overlay {
    struct patch *patches; /* owned */
    size_t count, capacity;
    bool out_of_memory; /* a patch could not be added */
};

/** These functions add a patch, unless it is empty. On failure they set out_of_memory. */
void overlay_add_zeros(struct overlay *overlay, uint64_t address, uint64_t bytes);
void overlay_add_copy(struct overlay *overlay, uint64_t address, uint64_t bytes, uint64_t from);
void overlay_add_data(struct overlay *overlay, uint64_t address, uint64_t bytes, const uint8_t *data);

void overlay_free(struct overlay *overlay);

/** Applies the patches to `bytes`, which holds [address, address + length) of `base`. Errors: those of `base`. */
MUST_CHECK enum mcomp_status overlay_apply(const struct overlay *overlay, const struct region_source *base,
                                           uint64_t address, uint64_t length, uint8_t *bytes, struct err *err);

/** Finds the first page-aligned range at or after `address` that a patch changes. Returns its start, or UINT64_MAX if
 *  there is none. */
uint64_t overlay_next_range(const struct overlay *overlay, uint64_t address, uint64_t *end);

#endif
