/* SPDX-License-Identifier: Apache-2.0 */
/** Guards the region directory while mcomp.cfg has name patterns: users see only their own entries, and cannot forge
 *  those from which rights are derived. See "Guarding the directory" in docs/internals/names.md. Thread-safe. */
#ifndef SERVER_NAMES_DIRECTORY_GUARD_H
#define SERVER_NAMES_DIRECTORY_GUARD_H

#include "base/limits.h"
#include "server/names/directory/extent.h"
#include "server/request/execute.h"
#include "storage/segment/txn/transaction.h"

/** What one request may see of the directory. */
struct directory_view {
    struct segment_filter filter; /* `from` is the directory's start */
    const struct rights *rights;  /* borrowed */
    uint64_t header;              /* address of the directory's header */
    bool is_needed;               /* the request must run with `filter` */
    /* the request was not checked, because it expects another header. Its compare must fail even if that header
     * appears. */
    bool is_outdated;
};

/** Returns true if a range that ends at `end` may reach into the directory. Cheap enough for the fast paths. */
static inline bool directory_guard_is_near(const struct node *node, uint64_t end)
{
    return __builtin_expect(end + directory_extent_max_bytes() > node->base + node->size, 0) &&
           node->number == node->config->nodes - 1;
}

/** Returns true if this caller's requests must pass directory_guard_check(). Its own patterns count even if a reload
 *  has just removed all patterns. */
static inline bool directory_guard_applies(const struct node *node, const struct caller *caller)
{
    return caller->held_rights && node->number == node->config->nodes - 1 &&
           (rights_use_patterns() || rights_have_patterns(caller->held_rights));
}

/** Returns true if [from, to) is inside the directory, and the user's patterns allow a filtered read or compare of
 *  it. */
bool directory_guard_allows_read(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to);

/** Checks an authorized request, inside the restore gate. Returns SEGMENT_DONE and fills *view if it may run,
 *  SEGMENT_UNDONE and fills *err if it is denied, and otherwise the reason why the directory cannot be read now. */
MUST_CHECK enum segment_outcome directory_guard_check(const struct executor *executor, const struct caller *caller,
                                                      const struct wire_request *request, struct directory_view *view,
                                                      struct err *err);

#endif
