/* SPDX-License-Identifier: Apache-2.0 */
/** API endpoints that parse the parameter `text` as the commands do, so that the page needs no parsers of its own.
 *
 *  The response is {"value": N}, or {"problem": TEXT} if the text is invalid. The caller releases *json. `grid` is not
 *  used. Errors: INVALID_ARGUMENT if a parameter is missing. */
#ifndef CLI_WEB_INPUT_H
#define CLI_WEB_INPUT_H

#include <jansson.h>

#include "cli/web/query.h"
#include "mcomp.h"

/** Parses an address or an offset, such as "4096", "0x1000" or "64MiB". */
MUST_CHECK enum mcomp_status input_parse_bytes(struct mcomp *grid, const struct web_query *query, json_t **json,
                                               struct err *err);

/** Parses a past time, and gives milliseconds since 1970. A time without a zone is in the parameter `zone`, which is
 * the browser's offset from UTC, such as "+01:00". */
MUST_CHECK enum mcomp_status input_parse_time(struct mcomp *grid, const struct web_query *query, json_t **json,
                                              struct err *err);

#endif
