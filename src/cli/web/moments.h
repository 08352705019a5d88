/* SPDX-License-Identifier: Apache-2.0 */
/** Access to past states of the grid. A past state (a "moment" in the page) is a snapshot, or a point in time that the
 *  journals cover.
 *
 *  Each is served by its own `mcomp serve` process, so it can be read like a live grid. The process listens on sockets
 *  in a private directory. */
#ifndef CLI_WEB_MOMENTS_H
#define CLI_WEB_MOMENTS_H

#include <limits.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "cli/web/cache.h"
#include "cli/web/command.h"
#include "mcomp.h"

#define PAST_STATE_NAME_BYTES 256u
/* idle timeout; each open state costs a process and a snapshot file */
#define PAST_STATE_IDLE_NS UINT64_C(300000000000)

struct past_state {
    char config[128];                 /* path of the mcomp.cfg for connecting to the serving process */
    char path[PATH_MAX];              /* snapshot file; valid while the state is open */
    char file[PAST_STATE_NAME_BYTES]; /* file name for downloads */
    uint64_t time_ms;                 /* Unix time of the data; may be earlier than the requested time */
    struct command command;
    struct mcomp *grid;
};

/** Cache of open past states. Owned by struct web; thread-safe. */
struct past_state_cache {
    const char *program, *const *grid_args; /* borrowed; path of mcomp, and the arguments that select the grid */
    char directory[64];
    atomic_uint count; /* number of states opened so far */
    struct object_cache cache;
};

MUST_CHECK enum mcomp_status past_state_cache_open(struct past_state_cache *moments, const char *program,
                                                   const char *const *grid_args, struct err *err);
void past_state_cache_close(struct past_state_cache *moments);

/** Validates the name of a past state from a request. Rejects file paths. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status past_state_check_name(const char *name, struct err *err);

/** Opens a past state by snapshot name or by time, such as "@1797957850.5". Blocks if its data must be fetched from a
 *  node. On success, the caller must call past_state_release(). Errors: INVALID_ARGUMENT; UNAVAILABLE with the message
 *  of `mcomp serve`; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status past_state_acquire(struct past_state_cache *moments, const char *name,
                                                struct past_state **moment, struct err *err);
void past_state_release(struct past_state_cache *moments, const struct past_state *moment);

#endif
