/* SPDX-License-Identifier: Apache-2.0 */
/** Moments of the past: snapshots, and times that the journals have. Each is served by `mcomp serve` as a grid of its own, so that lists and bytes come as from
 *  the grid itself. It listens in a folder that only this user may enter. */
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
#define MOMENTS_IDLE_NS UINT64_C(300000000000) /* each is a process, and a file of the size of the snapshot */

struct moment {
    char config[128];    /* path of its mcomp.cfg */
    char path[PATH_MAX]; /* of its file, as long as the moment is there */
    char file[MOMENT_NAME_BYTES]; /* what a copy of the file is called */
    uint64_t time_ms;             /* of its data, since 1970; may be earlier than the time that was requested */
    struct command command;
    struct mcomp *grid;
};

/** Owner: struct web. Any thread. */
struct moments {
    const char *program, *const *where; /* borrowed; as in struct web_options */
    char folder[64];
    atomic_uint count;                  /* of moments so far */
    struct shelf shelf;
};

MUST_CHECK enum mcomp_status moments_open(struct moments *moments, const char *program, const char *const *where, struct err *err);
void moments_close(struct moments *moments);

/** May a page ask for this name? It must not be the path of a file. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status moment_check_name(const char *name, struct err *err);

/** The moment with the name of a snapshot, or of a time such as "@1797957850.5". It may have to be fetched from a node first. Owns: on OK the caller gives it
 *  back with moments_leave(). Errors: INVALID_ARGUMENT; UNAVAILABLE with what `mcomp serve` says; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status moments_enter(struct moments *moments, const char *name, struct moment **moment, struct err *err);
void moments_leave(struct moments *moments, const struct moment *moment);

#endif
