/* SPDX-License-Identifier: Apache-2.0 */
/** TCP keepalive settings, for detecting an unresponsive peer. */
#ifndef BASE_KEEP_ALIVE_H
#define BASE_KEEP_ALIVE_H

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stddef.h>
#include <sys/socket.h>

#ifndef TCP_RTO_MAX_MS
#define TCP_RTO_MAX_MS 44 /* since Linux 6.15 */
#endif
#define RESEND_MS 1000 /* shortest retransmission interval that the kernel allows */

/** Makes the connection fail once the peer has acknowledged neither data nor keepalive probes for `seconds` (at least
 *  6). Until then, data is retransmitted every second, so the connection resumes as soon as the network is back; by
 *  default the interval would double up to 2 minutes. Returns false and sets errno on failure.
 *
 *  TCP_USER_TIMEOUT overrides TCP_KEEPCNT for idle connections (tcp(7)): once it has expired, one unanswered probe
 *  closes the connection.
 *  Probes therefore start at half the timeout, so that several may be lost. The timeout also fires if data is pending
 *  and the peer does not read for that long. */
static inline bool enable_tcp_keepalive(int fd, int seconds)
{
    const struct {
        int level, name, value;
    } options[] = {
        {SOL_SOCKET, SO_KEEPALIVE, 1},
        {IPPROTO_TCP, TCP_KEEPIDLE, seconds / 2},
        {IPPROTO_TCP, TCP_KEEPINTVL, seconds / 6},
        {IPPROTO_TCP, TCP_USER_TIMEOUT, seconds * 1000},
    };
    const int resend_ms = RESEND_MS;
    for (size_t i = 0; i < sizeof options / sizeof options[0]; i++) {
        if (setsockopt(fd, options[i].level, options[i].name, &options[i].value, sizeof options[i].value) != 0)
            return false;
    }
    /* older kernels do not support this option */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_RTO_MAX_MS, &resend_ms, sizeof resend_ms);
    return true;
}

#endif
