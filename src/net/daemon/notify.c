/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/notify.h"

#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static void send_state(const char *state, int flags)
{
    const char *connected = getenv(NOTIFY_FD_VARIABLE);
    if (connected) {
        (void)!send((int)strtol(connected, NULL, 10), state, strlen(state), MSG_NOSIGNAL | flags);
        return;
    }
    const char *path = getenv("NOTIFY_SOCKET");
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    if (!path || (path[0] != '/' && path[0] != '@') || strlen(path) >= sizeof address.sun_path)
        return;
    memcpy(address.sun_path, path, strlen(path));
    if (path[0] == '@')
        address.sun_path[0] = '\0'; /* the abstract namespace */
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return;
    socklen_t bytes = (socklen_t)(offsetof(struct sockaddr_un, sun_path) + strlen(path));
    (void)!sendto(fd, state, strlen(state), MSG_NOSIGNAL | flags, (const struct sockaddr *)&address, bytes);
    close(fd);
}

double notify_watchdog_s(void)
{
    const char *pid = getenv("WATCHDOG_PID"), *usec = getenv("WATCHDOG_USEC");
    if (!usec || (pid && strtol(pid, NULL, 10) != (long)getpid()))
        return 0.;
    return (double)strtoull(usec, NULL, 10) / 1e6;
}

void notify_long_work(bool begins)
{
    const char *usec = getenv("WATCHDOG_USEC");
    char state[64];
    if (notify_watchdog_s() <= 0)
        return;
    snprintf(state, sizeof state, "WATCHDOG=1\nWATCHDOG_USEC=%s", begins ? "86400000000" : usec); /* a day, or as it was */
    notify_send(state);
}

void notify_ready(void)
{
    static bool was_sent;
    if (!was_sent)
        send_state("READY=1", 0);
    was_sent = true;
}

void notify_send(const char *state)
{
    send_state(state, MSG_DONTWAIT);
}

int notify_listen_fds(void)
{
    const char *pid = getenv("LISTEN_PID"), *fds = getenv("LISTEN_FDS");
    long count = 0;
    if (pid && fds && strtol(pid, NULL, 10) == (long)getpid())
        count = strtol(fds, NULL, 10);
    unsetenv("LISTEN_PID");
    unsetenv("LISTEN_FDS");
    unsetenv("LISTEN_FDNAMES");
    return count > 0 && count <= 64 ? (int)count : 0;
}
