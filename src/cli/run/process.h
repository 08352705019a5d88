/* SPDX-License-Identifier: Apache-2.0 */
/** Starts servers and snapshot processes as children, for `mcomp run` and `mcomp dev`. */
#ifndef CLI_RUN_PROCESS_H
#define CLI_RUN_PROCESS_H

#include <limits.h>
#include <sys/types.h>

#include "config/config.h"

#define DAEMON_NAME_BYTES 40u
#define DAEMONS_PER_NODE 4u
#define DAEMONS_MAX (DAEMONS_PER_NODE * GRID_NODES_MAX)

/** Identifies a server or a snapshot process of a grid. */
struct daemon_id {
    uint32_t node;
    bool is_second, is_snapd;
};

/** Absolute paths of the executables. */
struct daemon_programs {
    char server[PATH_MAX], snapd[PATH_MAX];
};

/** Returns the daemon with an index below DAEMONS_MAX. Adding nodes changes no index. */
static inline struct daemon_id process_get_daemon(uint32_t index)
{
    return (struct daemon_id){.node = index / DAEMONS_PER_NODE, .is_second = index & 2u, .is_snapd = index & 1u};
}

/** Returns the daemon's address, or NULL if the configuration has no such daemon. */
const struct config_endpoint *process_get_address(const struct config *config, struct daemon_id daemon);

/** Formats a name such as "mcompd-0" or "mcomp-snapd-2-second". Returns `name`. */
const char *process_format_daemon(struct daemon_id daemon, char name[DAEMON_NAME_BYTES]);

/** Finds mcompd and mcomp-snapd: next to this executable, in its build tree, or in $PATH. Errors: NOT_FOUND. */
MUST_CHECK enum mcomp_status process_find_programs(struct daemon_programs *programs, struct err *err);

/** Like fork(2), but the child is killed if the caller dies. It has no blocked signals but SIGHUP, and none of the
 *  environment variables of clients and service managers. The caller must be single-threaded. */
pid_t process_fork(void);

/** Replaces the calling process with the daemon. `listen` is the value of its --listen, or NULL, and `metrics_port`
 *  that of --metrics-port, or 0. On failure, reports the error and exits. */
_Noreturn void process_exec_daemon(const struct daemon_programs *programs, const char *config_path,
                                   struct daemon_id daemon, const char *listen, uint32_t metrics_port);

/** Describes in `err` how a child has exited. `status` is from waitpid(2). */
void process_describe_exit(const char *name, int status, struct err *err);

#endif
