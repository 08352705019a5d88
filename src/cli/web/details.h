/* SPDX-License-Identifier: Apache-2.0 */
/** One region at two moments, side by side: its bytes, or the entries of a dictionary. */
#ifndef CLI_WEB_DETAILS_H
#define CLI_WEB_DETAILS_H

#include <stdint.h>

#include <jansson.h>

#include "cli/web/changes.h"

#define DETAILS_MAX 200u /* in one answer: what a person looks through */

struct two_moments {
    const struct moment *from, *to; /* borrowed */
    const struct changes *changes;  /* borrowed; between them */
};

/** The first places in [address, address + length) whose bytes differ: {"places": [{"address_str": N, "length": N, "before": HEX, "after": HEX}], "is_cut": B}.
 *  Each is within a page, and tells of 16 bytes at most. The caller gives *json back. Errors: those of mcomp_read(); OUT_OF_RANGE. */
MUST_CHECK enum mcomp_status details_places(const struct two_moments *moments, uint64_t address, uint64_t length, json_t **json, struct err *err);

/** Entries of a dictionary that differ: {"entries": [{"id": HEX, "key": TEXT, "before": TEXT or null, "after": TEXT or null}], "changed": N, "new": N,
 *  "gone": N, "same": N}, with the first of each kind. Values are cut. Errors: those of mcomp_dict_open() and mcomp_dict_scan(). */
MUST_CHECK enum mcomp_status details_keys(const struct two_moments *moments, const char *name, json_t **json, struct err *err);

#endif
