/* SPDX-License-Identifier: Apache-2.0 */
/** What somebody may do: by his certificate, and by the sections `user` of mcomp.cfg. Worked out once for each connection, and again when the file changed.
 *
 *  Without a section security there are no rights and nothing to check: where a connection has NULL for its rights, everything is allowed. */
#ifndef NET_DAEMON_RIGHTS_H
#define NET_DAEMON_RIGHTS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "net/tls/identity.h"

#define RIGHTS_ENDED_S 60 /* after the end of its certificate a client is cut off, whatever it is doing */

enum rights_may {
    MAY_MONITOR = 1 << 0,   /* see what others do: counters, latencies, diagnosis, who is connected */
    MAY_SNAPSHOT = 1 << 1,  /* take and list snapshots */
    MAY_FETCH = 1 << 2,     /* read whole snapshot files */
    MAY_RESTORE = 1 << 3,   /* replace all bytes */
    MAY_BE_NODE = 1 << 4    /* say what only nodes say to each other */
};

/** Belongs to one connection. */
struct rights {
    struct identity who;
    unsigned may;                     /* enum rights_may */
    struct config_ranges read, write; /* owned */
    uint64_t owner;                   /* tells his sessions from those of others; never 0 */
    uint32_t version;                 /* of mcomp.cfg when they were worked out */
};

/** Before there are other threads. The config is borrowed for as long as the process lives. */
void rights_start(const struct config *config);

/** Read the sections `user` again. When the file has errors all stays as it was; the log says so. Blocks on file I/O. Returns whether there are new rights. */
bool rights_reload(void);

/** The same, if the file has changed since it was last read, which costs one stat(2). For a process with few requests: a right that was taken away is gone
 *  there, too, though only the servers were sent SIGHUP. Any thread. */
void rights_follow(void);

/** Those of somebody with a good certificate. Owns: on OK the caller calls rights_free(). Any thread.
 *  Errors: UNAUTHENTICATED: he has none at all, and err says what mcomp.cfg lacks; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status rights_make(struct rights **rights, const struct identity *who, struct err *err);
void rights_free(struct rights *rights); /* NULL is allowed */

/** For struct listener_calls: may he come in? */
bool rights_admit(void *unused, const struct identity *who, struct err *err);
/** The same where only statistics are served. */
bool rights_admit_monitor(void *unused, const struct identity *who, struct err *err);

extern _Atomic uint32_t rights_version;

/** Whether mcomp.cfg was read again since they were worked out. */
static inline bool rights_are_old(const struct rights *rights)
{
    return rights->version != atomic_load_explicit(&rights_version, memory_order_relaxed);
}

/** May he read or write all of [from, to)? Errors: PERMISSION_DENIED; the text names him, the range and the line that would allow it. */
MUST_CHECK enum mcomp_status rights_check(const struct rights *rights, bool write, uint64_t from, uint64_t to, struct err *err);

/** Whether they allow all that others do. */
bool rights_include(const struct rights *rights, const struct rights *others);

/** One of enum rights_may. Errors: the same. doing: "list snapshots". */
MUST_CHECK enum mcomp_status rights_check_may(const struct rights *rights, enum rights_may may, const char *doing, struct err *err);

/** CRC-32C of the settings in effect, as `mcomp config check` prints them. */
uint32_t rights_config_hash(const struct config *config);

#endif
