/* SPDX-License-Identifier: Apache-2.0 */
/** Splits the process in two, so that the programs it starts never outlive it, whichever process is killed or stopped.
 *
 *  The supervisor is the process that users, terminals and shells see. It forwards signals and exits with the worker's
 *  status. It may be stopped and continued freely.
 *
 *  The worker does everything else. Only SIGKILL can terminate it from outside. If either process dies, the other kills
 *  all descendants. */
#ifndef CLI_DATA_GUARD_H
#define CLI_DATA_GUARD_H

#include <signal.h>
#include <stdbool.h>
#include <sys/types.h>

struct guard {
    pid_t supervisor;
    int supervisor_fd; /* Becomes readable when the supervisor exits. */
    int signal_fd;     /* Read by guard_read_signal(). */
};

/** Forks the worker. The process must be single-threaded. Returns true in the worker. Returns false in the supervisor
 *  once the worker has exited, with the exit code in *code. If the fork fails, the calling process becomes the worker
 *  and `supervisor_fd` is -1. `signal_fd` is likewise -1 if it cannot be created. */
bool guard_fork_worker(struct guard *guard, int *code);

/** Returns the next signal sent to the supervisor, SIGCHLD, or 0 if none is pending. Sets *by_terminal if the terminal
 *  sent it to the whole process group. */
int guard_read_signal(const struct guard *guard, bool *by_terminal);

/** Starts a program with no signals blocked. It is killed if this process dies. Returns 0 or an errno value. */
int guard_spawn(const struct guard *guard, char **line, pid_t *child);

/** Kills all descendants of this process and waits for them to exit. */
void guard_kill_descendants(void);

void guard_close(struct guard *guard);

#endif
