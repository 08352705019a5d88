/* SPDX-License-Identifier: Apache-2.0 */
/** Compares the options that a program has given with the structure that it has opened. Growth is not a difference. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "client/structures/open.h"

#define SIZE_TOLERANCE ((uint64_t)1 << 20) /* per part, since the size of a new part is rounded up */

static void record_option(struct mcomp_dict *dict, const char *option, uint64_t given, uint64_t actual)
{
    size_t length = strlen(dict->ignored_options);
    snprintf(dict->ignored_options + length, sizeof dict->ignored_options - length,
             "%s exists with %s %" PRIu64 ", so %s %" PRIu64 " is ignored", length ? "; it" : dict->region, option,
             actual, option, given);
}

void structure_compare_options(struct mcomp_dict *dict)
{
    const struct structure_location *location = &dict->location;
    uint64_t parts = location->later_count + 1, bytes = location->first.part.length;
    for (uint32_t i = 0; i < location->later_count; i++)
        bytes += location->later[i].part.length;
    bool is_fixed = dict->cache || location->kind == LOCATION_LOG;
    if (dict->nodes > parts || (dict->nodes && dict->nodes < parts && !dict->location.first.is_ranged))
        record_option(dict, "nodes", dict->nodes, parts);
    if (dict->bytes >= bytes + parts || (dict->bytes && is_fixed && bytes >= dict->bytes + parts * SIZE_TOLERANCE))
        record_option(dict, "size", dict->bytes, bytes);
    size_t length = strlen(dict->ignored_options);
    if (length > 0)
        snprintf(dict->ignored_options + length, sizeof dict->ignored_options - length,
                 ": give the same options wherever it may be created");
}

const char *mcomp_dict_ignored_options(const struct mcomp_dict *dict)
{
    return dict->ignored_options[0] ? dict->ignored_options : NULL;
}
