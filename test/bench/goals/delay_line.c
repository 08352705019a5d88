/* SPDX-License-Identifier: Apache-2.0 */
/* usage: delay_line DEVICE MICROSECONDS
 *
 * Returns each packet that is sent to a TUN device to the kernel after a fixed delay, in order. It stands in for netem,
 * which many kernels lack. Prints "ready" once it is attached, and runs until it is killed. */
#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <unistd.h>

#include "base/clock.h"

#define PACKETS_MAX 256u /* further packets wait in the device's queue */

static struct packet {
    uint64_t due_ns;
    size_t length;
    char bytes[1 << 16];
} ring[PACKETS_MAX];

/** Forwards packets. Returns only after an error, which is in errno. */
static void forward_packets(int fd, uint64_t delay_ns)
{
    for (uint64_t received = 0, sent = 0;;) {
        const struct packet *oldest = sent < received ? &ring[sent % PACKETS_MAX] : NULL;
        uint64_t now_ns = clock_mono_ns();
        if (oldest && oldest->due_ns <= now_ns) {
            if (write(fd, oldest->bytes, oldest->length) < 0)
                return;
            sent++;
            continue;
        }
        struct pollfd device = {.fd = fd, .events = received - sent < PACKETS_MAX ? POLLIN : 0};
        struct timespec timeout = clock_timespec(oldest ? oldest->due_ns - now_ns : 0);
        if (ppoll(&device, 1, oldest ? &timeout : NULL, NULL) < 0 && errno != EINTR)
            return;
        if (device.revents) {
            struct packet *packet = &ring[received++ % PACKETS_MAX];
            ssize_t length = read(fd, packet->bytes, sizeof packet->bytes);
            if (length < 0)
                return;
            packet->length = (size_t)length;
            packet->due_ns = clock_mono_ns() + delay_ns;
        }
    }
}

int main(int argc, char **argv)
{
    if (argc != 3) {
        fputs("usage: delay_line DEVICE MICROSECONDS\n", stderr);
        return 2;
    }
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", argv[1]);
    int fd = open("/dev/net/tun", O_RDWR | O_CLOEXEC);
    if (fd >= 0 && ioctl(fd, TUNSETIFF, &request) == 0) {
        (void)prctl(PR_SET_TIMERSLACK, 1UL); /* the default would add up to 50 us */
        puts("ready");
        fflush(stdout);
        forward_packets(fd, strtoull(argv[2], NULL, 10) * 1000);
    }
    perror("delay_line: /dev/net/tun");
    return 1;
}
