/* SPDX-License-Identifier: Apache-2.0 */
/** The sockets of a local grid. They are bound before its processes start, and each process inherits its own. So no
 *  other program can take a port between its choice and its use, or while a process restarts.
 *
 *  The daemons call listen(2) themselves. New servers query each other before they accept connections, and would
 *  otherwise wait for a timeout. */
#ifndef CLI_DEV_PORTS_H
#define CLI_DEV_PORTS_H

#include "cli/dev/plan.h"

#define PORTS_DEFAULT_FIRST 7100u

struct ports_request {
    const char *host;   /* name or address to listen on; may be a wildcard address */
    uint32_t first;     /* first of consecutive ports. 0: PORTS_DEFAULT_FIRST, or the next free range after it */
    bool kernel_picks;  /* use any free ports, and ignore `first` */
    bool may_be_public; /* allow a host that is not a loopback address */
};

struct ports {
    int fd[PLAN_PROCESSES_MAX]; /* owned; indexed like plan_get_process() */
    uint32_t count;
    bool is_shifted; /* a port of the default range was in use */
};

/** Opens a socket for each process of the plan, and sets the plan's host and ports. On success, the caller must call
 *  ports_close().
 *  Errors: INVALID_ARGUMENT for a malformed host, a public one that is not allowed, or a range beyond port 65535;
 *  those of the resolver and of bind(2). */
MUST_CHECK enum mcomp_status ports_open(struct ports *ports, const struct ports_request *request, struct plan *plan,
                                        struct err *err);

/** Closes all sockets. May be called twice. */
void ports_close(struct ports *ports);

#endif
