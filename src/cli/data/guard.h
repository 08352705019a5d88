/* SPDX-License-Identifier: Apache-2.0 */
/** Work in a process of its own, so that what it starts never outlives it, whatever signal ends or stops which process.
 *
 *      front    what users, terminals and shells see. It passes signals on, and ends as the worker does. It may be stopped and continued at will
 *      worker   does everything else. Nothing but SIGKILL ends or stops it from outside: then the front kills all that it has started, as the worker does when
 *               the front is gone */
#ifndef CLI_DATA_GUARD_H
#define CLI_DATA_GUARD_H

#include <signal.h>
#include <stdbool.h>
#include <sys/types.h>

struct guard {
    pid_t front;
    int front_fd;  /* readable: the front is gone */
    int signal_fd; /* for guard_take_signal() */
};

/** Split this process, which has one thread. True: this is the worker. False: this is the front, and all is over; *code is for exit(). If there can be no
 *  second process, the worker is all there is, with front_fd -1; -1 for signal_fd means the same. */
bool guard_split(struct guard *guard, int *code);

/** The next signal that somebody has sent to the front, or SIGCHLD; 0: none. *by_terminal: it was sent to all processes there. */
int guard_take_signal(const struct guard *guard, bool *by_terminal);

/** Start a program with the usual signals. It is killed when this process dies. Returns 0 or an errno. */
int guard_start(char **line, pid_t *child);

/** Kill whatever this process has started, and what that has started, and wait for its end. */
void guard_kill_all(void);

void guard_end(struct guard *guard);

#endif
