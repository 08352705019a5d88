/* SPDX-License-Identifier: Apache-2.0 */
/** The requests' side of a seal, which keeps a part unchanged during the end of its migration. */
#ifndef SERVER_MIGRATION_SEAL_H
#define SERVER_MIGRATION_SEAL_H

#include "server/structures/dictionary.h"

/** Call this after SEGMENT_MIGRATING. Removes the part's seal if it has expired or is not the running thread's, so that
 *  a stalled thread, a takeover or a restored snapshot blocks nobody. Lowers *retry_ns to the time at which the request
 *  should try again. Returns DONE, or why the seal cannot be removed now. */
MUST_CHECK enum segment_outcome seal_remove_if_stale(const struct executor *executor,
                                                     const struct structure_ref *structure, uint64_t *retry_ns);

#endif
