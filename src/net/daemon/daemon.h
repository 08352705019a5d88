/* SPDX-License-Identifier: Apache-2.0 */
/** What the daemons have in common between main() and their own work: options, configuration, log, signals. */
#ifndef NET_DAEMON_DAEMON_H
#define NET_DAEMON_DAEMON_H

#include <ev.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/log.h"
#include "config/addresses.h"

enum { DAEMON_EXIT_OK = 0, DAEMON_EXIT_FAILED = 1, DAEMON_EXIT_USAGE = 2 };

#define DAEMON_GO_ON (-1) /* of functions that return an exit code when the program is to end */

/* `mcomp dev` sets this environment variable for daemons that must serve only root and their own user. It is no key of mcomp.cfg, because 0.9 could not
 * read the file of a stored grid then. */
#define DAEMON_PRIVATE_VARIABLE "MCOMP_DEV_PRIVATE"

struct daemon_option {
    const char *name;
    const char *value; /* "=FILE", "" when it takes none */
    char letter;       /* none of c, n, a, l, v, h, V */
    const char *help; /* NULL: nobody is told of it */
};

/** One daemon, as its users see it. All text is borrowed, as a rule literals. */
struct daemon_program {
    const char *name;  /* "mcompd" */
    const char *about; /* one line of --help */
    const char *notes; /* its last lines */
    const struct daemon_option *options; /* those that it has besides the common ones */
    size_t option_count;
    /** Take one of them. Returns DAEMON_GO_ON, or the exit code. NULL: there are none. */
    int (*take)(void *arg, char letter, const char *value);
    void *arg;
};

struct daemon_options {
    const char *config_path; /* NULL: the default path */
    bool has_node;
    uint32_t node;
    struct config_endpoint listen; /* host empty: the node's own address */
    const char *log_path; /* NULL: standard error */
    enum log_level log_level;
};

/** Read the command line; obeys --help and --version. Returns DAEMON_GO_ON, or the exit code. */
int daemon_parse(const struct daemon_program *program, int argc, char **argv, struct daemon_options *options);

/** Say what is wrong with the command line. Returns DAEMON_EXIT_USAGE. */
int daemon_usage_error(const struct daemon_program *program, const char *format, ...) PRINTF_LIKE(2, 3);

/** Open the log, load the configuration (all that is wrong with it goes to standard error), find the node's number. On OK the caller frees config;
 *  a failure is logged already. */
MUST_CHECK enum mcomp_status daemon_configure(const struct daemon_program *program, const struct daemon_options *options, struct config *config,
                                              uint32_t *node);

/** If the grid has a section security: read the node's certificate, so that all connections of the process use it from now on, those of the client library in
 *  it included. Before there are other threads. The config is borrowed for as long as the process lives. A failure is logged already. */
MUST_CHECK enum mcomp_status daemon_secure(const struct config *config, uint32_t node);

struct listener;

/** Like listener_bind(), and also binds this process's outside port, if it has one. Call it once, after daemon_secure().
 *  Errors: also FAILED_PRECONDITION if other machines could connect, and the file allows that neither by TLS nor by trusted_network. */
MUST_CHECK enum mcomp_status daemon_bind(struct listener *listener, enum config_process process, const struct config_endpoint *listen_at, struct err *err);

/** Where to listen: what the command line says, else own, the address that mcomp.cfg gives the node. Borrowed from either. */
const struct config_endpoint *daemon_listen_at(const struct daemon_options *options, const struct config_endpoint *own);

/** Let the process open so many descriptors, or log that it cannot, and what to do about it. */
void daemon_need_descriptors(uint32_t wanted, const char *remedy);

/** Threads that are started from now on take no signals: they are the main loop's. */
void daemon_block_signals(void);

/** Signals of the main loop. Owner: main(). */
struct daemon_signals {
    void (*stop)(void *arg);   /* SIGTERM or SIGINT came, once or again, or SIGHUP has revoked trusted_network; logged already */
    void (*reopen)(void *arg); /* SIGHUP came; the log is reopened already, and the certificates are read again. May be NULL */
    void (*recheck)(void *arg); /* The rights or the CAs have changed: closes the connections that are no longer accepted. */
    void *arg;
    ev_io watcher;             /* Reads the signalfd, which stays open until the process exits. */
};

/** Handles SIGTERM, SIGINT and SIGHUP on this loop from now on, and unblocks all other signals in the calling thread. Also reloads the
 *  certificate when its files change. Call it once. */
void daemon_signals_start(struct daemon_signals *signals, struct ev_loop *loop);

#endif
