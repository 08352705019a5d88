/* SPDX-License-Identifier: Apache-2.0 */
/* Hides epoll_ctl() from ThreadSanitizer. Every program of that build has this file.
 *
 * libev removes a stopped watcher's descriptor from epoll only at its next event. The thread that has taken over the
 * connection may close it meanwhile, and libev handles the resulting error. A suppression is not enough: if a call such
 * as shm_open() reuses the number unnoticed, the runtime of clang 14 crashes while it describes the race. */
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <unistd.h>

__attribute__((visibility("default"))) int epoll_ctl(int epfd, int op, int fd, struct epoll_event *event)
{
    return (int)syscall(SYS_epoll_ctl, epfd, op, fd, event);
}
