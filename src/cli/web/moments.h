/* SPDX-License-Identifier: Apache-2.0 */
/** Access to past states of the grid. A moment is a snapshot, or a point in time that the journals cover.
 *
 *  Each moment is served by its own `mcomp serve` process, so it can be read like a live grid. The process listens on sockets in a private directory. */
#ifndef CLI_WEB_MOMENTS_H
#define CLI_WEB_MOMENTS_H

#include <limits.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "cli/web/cache.h"
#include "cli/web/command.h"
#include "mcomp.h"

#define MOMENT_NAME_BYTES 256u
#define MOMENTS_IDLE_NS UINT64_C(300000000000) /* idle timeout; each moment costs a process and a snapshot file */

struct moment {
    char config[128];             /* path of the mcomp.cfg for connecting to the moment */
    char path[PATH_MAX];          /* snapshot file; valid while the moment exists */
    char file[MOMENT_NAME_BYTES]; /* file name for downloads */
    uint64_t time_ms;             /* Unix time of the data; may be earlier than the requested time */
    struct command command;
    struct mcomp *grid;
};

/** Cache of open moments. Owned by struct web; thread-safe. */
struct moments {
    const char *program, *const *where; /* borrowed; as in struct web_options */
    char directory[64];
    atomic_uint count;                  /* number of moments opened so far */
    struct object_cache cache;
};

MUST_CHECK enum mcomp_status moments_open(struct moments *moments, const char *program, const char *const *where, struct err *err);
void moments_close(struct moments *moments);

/** Validates a moment's name from a request. Rejects file paths. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status moment_check_name(const char *name, struct err *err);

/** Opens a moment by snapshot name or by time, such as "@1797957850.5". Blocks if its data must be fetched from a node. On success, the caller must call
 *  moments_release(). Errors: INVALID_ARGUMENT; UNAVAILABLE with the message of `mcomp serve`; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status moments_acquire(struct moments *moments, const char *name, struct moment **moment, struct err *err);
void moments_release(struct moments *moments, const struct moment *moment);

#endif
