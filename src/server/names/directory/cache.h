/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps the region directory decoded and indexed on its node. The segment's page counters show which entries must be
 *  decoded again, even after a write that bypassed the generation. Thread-safe. */
#ifndef SERVER_NAMES_DIRECTORY_CACHE_H
#define SERVER_NAMES_DIRECTORY_CACHE_H

#include <stdatomic.h>

#include "core/regions/directory.h"
#include "server/request/node.h"
#include "storage/segment/segment.h"

/** The directory at one moment. Reference-counted, and immutable while anyone but the cache has it. */
struct directory_image {
    struct region_directory directory; /* The undamaged entries. The header is all zero unless it is valid. */
    uint8_t header[REGION_HEADER_BYTES];
    struct err damage; /* The error that region_directory_read() would return, or OK. */
    _Atomic uint32_t references;
    uint32_t pages;    /* Pages with used slots. */
    uint64_t writes[]; /* For each of these, segment_page_writes() before it was read. */
};

/** Returns NULL if out of memory. */
struct directory_cache *directory_cache_create(void);
void directory_cache_free(struct directory_cache *cache); /* Accepts NULL. */

/** Gets the current image, which the caller releases. Returns UNDONE if out of memory, or the reason why the segment
 *  cannot be read now. With `may_sleep`, that is never BUSY. */
MUST_CHECK enum segment_outcome directory_cache_acquire(const struct node *node, bool may_sleep,
                                                        struct directory_image **image);
void directory_image_release(struct directory_image *image); /* Accepts NULL. */

/** Lends the entries of an image, and takes over the caller's reference. Errors: the image's damage. */
MUST_CHECK enum mcomp_status directory_image_lend(struct directory_image *image, struct region_directory *directory,
                                                  struct err *err);

/** Implements region_cache.lend, with the node as `arg`. Blocks. */
bool directory_cache_lend(const void *arg, const uint8_t header[REGION_HEADER_BYTES],
                          struct region_directory *directory);

#endif
