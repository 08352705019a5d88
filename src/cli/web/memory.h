/* SPDX-License-Identifier: Apache-2.0 */
/** What pages ask about memory: the colours of the map, and bytes. */
#ifndef CLI_WEB_MEMORY_H
#define CLI_WEB_MEMORY_H

#include "base/err.h"
#include "cli/web/changes.h"
#include "cli/web/responses.h"
#include "cli/web/tiles.h"

#define MEMORY_PAGES_MAX 256u /* in one question */

/** As the page asks; each may be NULL. */
struct memory_squares {
    const char *cell;  /* bytes of a square */
    const char *tiles; /* "NODE:FIRST-LAST,NODE:FIRST", by node and number */
    const char *by;    /* "time", "writes" or "changed" */
    const char *since; /* a snapshot's round */
    const char *after; /* with "time": show only writes from then on; seconds since 1970 */
    const struct changes *changes; /* colour by these instead */
};

/** The answer is owned by the caller. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status memory_map(struct tiles *tiles, const struct memory_squares *asked, struct answer *answer, struct err *err);

/** pages: "FIRST-LAST,FIRST", pages of 4096 bytes from the beginning of the grid on. For each the answer has a byte, 1 if the page could be read, and its
 *  bytes. */
MUST_CHECK enum mcomp_status memory_bytes(struct mcomp *grid, const char *pages, struct answer *answer, struct err *err);

#endif
