/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/probe.h"

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/clock.h"
#include "config/addresses.h"
#include "net/link/connector.h"
#include "net/link/lookup.h"
#include "net/link/resolver.h"

#define ROUND_PAUSE_MS 1000
#define CONNECT_TIMEOUT_MS 1200               /* Allows for one retransmission. */
#define OPEN_INTERVAL_NS UINT64_C(3000000000) /* Time between probes of an open port. */
#define FAILURES_MAX 3u                       /* Consecutive failures after which a port counts as closed. */

struct target {
    _Atomic bool is_requested; /* port_probe_is_closed() was called since the last round. */
    _Atomic uint32_t failures;
    uint64_t due_ns;
};

struct port_probe {
    const struct config *config; /* borrowed */
    int stop_fd;
    pthread_t thread;
    struct target target[GRID_NODES_MAX][2];
};

/** Returns true if all addresses refuse or ignore a connection. A name without any address proves nothing. */
static bool is_closed(const struct config_endpoint *endpoint, int stop_fd)
{
    struct sockaddr_storage address[LOOKUP_ADDRESSES_MAX];
    socklen_t bytes[LOOKUP_ADDRESSES_MAX];
    size_t count = 0;
    struct err err;
    bool closed = resolver_recall(endpoint, stop_fd, address, bytes, LOOKUP_ADDRESSES_MAX, &count, &err) == MCOMP_OK;
    for (size_t i = 0; closed && i < count; i++) {
        struct channel channel;
        if (connector_start(&channel, &address[i], bytes[i], &err) != MCOMP_OK) {
            closed = err.sys_errno == ECONNREFUSED || err.sys_errno == ENETUNREACH || err.sys_errno == EHOSTUNREACH;
            continue;
        }
        struct pollfd fds[] = {{.fd = channel.fd, .events = POLLOUT}, {.fd = stop_fd, .events = POLLIN}};
        closed = poll(fds, 2, CONNECT_TIMEOUT_MS) == 0 || (fds[0].revents & POLLERR);
        channel_close(&channel);
    }
    return closed;
}

static void probe_target(struct port_probe *probe, uint32_t node, enum council_side side)
{
    struct target *target = &probe->target[node][side];
    const struct config_node *addresses = config_addresses(probe->config, node);
    if (!atomic_exchange(&target->is_requested, false) || clock_mono_ns() < target->due_ns) {
        target->failures = 0;
    } else if (is_closed(side == COUNCIL_SECOND ? &addresses->second_address : &addresses->address, probe->stop_fd)) {
        target->failures++;
    } else {
        target->failures = 0;
        target->due_ns = clock_mono_ns() + OPEN_INTERVAL_NS;
    }
}

static void *probe_main(void *arg)
{
    struct port_probe *probe = arg;
    (void)pthread_setname_np(pthread_self(), "probe");
    while (poll(&(struct pollfd){.fd = probe->stop_fd, .events = POLLIN}, 1, ROUND_PAUSE_MS) <= 0) {
        for (uint32_t node = 0; node < config_node_count(probe->config); node++) {
            probe_target(probe, node, COUNCIL_HOME);
            probe_target(probe, node, COUNCIL_SECOND);
        }
    }
    return NULL;
}

bool port_probe_is_closed(struct port_probe *probe, uint32_t node, enum council_side side)
{
    probe->target[node][side].is_requested = true;
    return probe->target[node][side].failures >= FAILURES_MAX;
}

enum mcomp_status port_probe_start(struct port_probe **out, const struct config *config, struct err *err)
{
    struct port_probe *probe = calloc(1, sizeof *probe);
    if (!probe)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for probing ports");
    probe->config = config;
    probe->stop_fd = eventfd(0, EFD_CLOEXEC);
    int rc = probe->stop_fd < 0 ? errno : pthread_create(&probe->thread, NULL, probe_main, probe);
    if (rc == 0) {
        *out = probe;
        return MCOMP_OK;
    }
    if (probe->stop_fd >= 0)
        close(probe->stop_fd);
    free(probe);
    return err_thread(err, rc, "start the thread that probes ports");
}

void port_probe_stop(struct port_probe *probe)
{
    if (!probe)
        return;
    (void)eventfd_write(probe->stop_fd, 1);
    pthread_join(probe->thread, NULL);
    close(probe->stop_fd);
    free(probe);
}
