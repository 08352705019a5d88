/* SPDX-License-Identifier: Apache-2.0 */
/** Checks the transactions with which clients change the region directory themselves. Part of directory_guard.h. */
#ifndef SERVER_NAMES_DIRECTORY_CHANGE_H
#define SERVER_NAMES_DIRECTORY_CHANGE_H

#include "server/names/directory_guard.h"

/** Checks an Execute or Prepare that changes bytes of the directory. May set view->is_outdated. Returns like
 *  directory_guard_check(). */
MUST_CHECK enum segment_outcome directory_change_check(const struct executor *executor,
                                                       const struct wire_request *request, struct directory_view *view,
                                                       struct err *err);

/** Reports that the user may not change the directory in this way. Returns SEGMENT_UNDONE. */
enum segment_outcome directory_change_deny(const struct directory_view *view, struct err *err);

/** Returns true if one of the ranges contains all of [from, to). */
static inline bool directory_ranges_cover(const struct config_ranges *ranges, uint64_t from, uint64_t to)
{
    for (size_t i = 0; i < ranges->count && ranges->item[i].from <= from; i++)
        if (to <= ranges->item[i].to)
            return true;
    return false;
}

#endif
