/* SPDX-License-Identifier: Apache-2.0 */
/** Prints a user's name patterns and quota as text or JSON. */
#ifndef CLI_DATA_QUOTA_OUTPUT_H
#define CLI_DATA_QUOTA_OUTPUT_H

#include <jansson.h>

#include "client/admin/quotas.h"

#define QUOTA_TEXT_BYTES 160u

/** Formats the use of both limits, such as "12 MiB of 2 GiB and 3 of 100 names". Returns `text`. */
const char *quota_format_use(const struct user_quota *quota, char text[QUOTA_TEXT_BYTES]);

/** Returns "read-write" or "read-only", or NULL if none of the user's patterns matches the region. */
const char *quota_get_access(const struct user_quota *quota, const char *region_name);

/** Prints one line for each setting that the user has. */
void quota_print(const struct user_quota *quota);

json_t *quota_json(const struct user_quota *quota);

#endif
