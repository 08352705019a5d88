/* SPDX-License-Identifier: Apache-2.0 */
/** Keys and values as text for the page. Numbers are sent as text too, because JavaScript would round them. */
#ifndef CLI_WEB_VALUES_H
#define CLI_WEB_VALUES_H

#include <stddef.h>

#include <jansson.h>

#include "mcomp_dict.h"

#define VALUES_PREVIEW_BYTES 300u /* bytes of a key or value shown in a list */

/** Returns at most `limit` bytes as a JSON string, with an ellipsis if there are more. Bytes that are not UTF-8 become
 *  \xNN. */
json_t *values_to_json_text(const void *data, size_t bytes, size_t limit);

/** Returns a value of any type as a JSON string, shortened as by values_to_json_text(). */
json_t *values_format(const struct mcomp_value *value, size_t limit);

/** Returns the name of a value's type as a JSON string. */
json_t *values_format_type(const struct mcomp_value *value);

/** Returns a key in hexadecimal, the form in which the page passes it back. */
json_t *values_to_json_hex(const void *data, size_t bytes);

/** Opens an existing dictionary or cache. Errors: those of mcomp_dict_open(). */
enum mcomp_status values_open_dict(struct mcomp *grid, const char *name, struct mcomp_dict **dict, uint32_t timeout_ms,
                                   struct mcomp_error *error);

#endif
