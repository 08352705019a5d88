/* SPDX-License-Identifier: Apache-2.0 */
/** What the user told nbdkit about the disk: the KEY=VALUE words of its command line. Knows neither nbdkit nor the grid. */
#ifndef NBDKIT_SETTINGS_H
#define NBDKIT_SETTINGS_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "mcomp_region.h"

/** Initialise with = {0}. */
struct settings {
    bool has_offset, has_size, has_region, has_timeout, has_trusted_network, has_trusted_users;
    bool trusted_network; /* Serve other machines without authentication. */
    bool trusted_users;   /* Serve all users of this machine without authentication. */
    char region[MCOMP_REGION_NAME_BYTES]; /* name; empty: the disk is chosen by its address */
    uint64_t offset;     /* grid address of the first byte */
    uint64_t size;       /* bytes; 0: to the end of the grid, until settings_fit() */
    uint32_t timeout_ms; /* as in mcomp.h; if has_timeout */
};

/** Take one word of the command line; all but config, which is the caller's. Errors: INVALID_ARGUMENT with what is wrong and what would be right. */
MUST_CHECK enum mcomp_status settings_take(struct settings *settings, const char *key, const char *value, struct err *err);

/** After all words. Errors: INVALID_ARGUMENT: they contradict each other. */
MUST_CHECK enum mcomp_status settings_check(const struct settings *settings, struct err *err);

/** Hold offset and size against a grid of so many bytes. The size is set afterwards. Errors: OUT_OF_RANGE. */
MUST_CHECK enum mcomp_status settings_fit(struct settings *settings, const char *grid_name, uint64_t grid_bytes, struct err *err);

#endif
