/* SPDX-License-Identifier: Apache-2.0 */
/** API endpoints for the memory: the map's colours, and raw bytes. */
#ifndef CLI_WEB_MEMORY_H
#define CLI_WEB_MEMORY_H

#include "base/err.h"
#include "cli/web/changes.h"
#include "cli/web/responses.h"
#include "cli/web/tiles.h"

#define MEMORY_PAGES_MAX 256u /* maximum pages per request */

/** Query parameters of /api/map. Each is NULL if absent. */
struct map_params {
    const char *cell;              /* cell size in bytes */
    const char *tiles;             /* "NODE:FIRST-LAST,NODE:FIRST", sorted by node and tile number */
    const char *by;                /* "time", "writes" or "changed" */
    const char *since;             /* snapshot round that "changed" compares with */
    const char *after;             /* for "time": ignore writes before this Unix time, in seconds */
    const struct changes *changes; /* if set, colour by these differences and ignore `by` */
};

/** Returns one shade byte per cell of the requested tiles. The caller frees the response's text. Errors:
 *  INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status memory_get_map(struct tile_cache *tiles, const struct map_params *params,
                                            struct web_response *response, struct err *err);

enum page_status {
    PAGE_UNKNOWN = 0,
    PAGE_READ = 1,
    PAGE_REGIONS_READ = 2 /* only the bytes inside regions that the user may see were read */
};

/** Reads the 4096-byte pages whose numbers are listed in `pages` as "FIRST-LAST,FIRST". For each page, the response has
 *  an enum page_status in one byte, followed by the page's contents. Bytes that could not be read are zero. */
MUST_CHECK enum mcomp_status memory_get_bytes(struct mcomp *grid, const char *pages, struct web_response *response,
                                              struct err *err);

#endif
