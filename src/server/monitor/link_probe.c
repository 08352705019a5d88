/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/link_probe.h"

#include <poll.h>
#include <stdatomic.h>
#include <strings.h>

#include "base/lock_guard.h"
#include "config/addresses.h"
#include "net/link/resolver.h"
#include "server/monitor/link_exchange.h"
#include "server/monitor/periodic.h"

/* Time is counted in ticks, so that a pause of this process does not make a link look broken. */
#define TICK_NS UINT64_C(1000000000)
#define INTERVAL_TICKS 10u /* Between the tests of a peer that works. Others are tested at each tick. */
#define FAILURES_MAX 10u   /* Consecutive failures after which a peer is reported. */
#define TESTS_PER_TICK 16u
#define ADDRESSES_MAX 4u
#define STEP_NS (TICK_NS / 20)     /* Between the steps of exchanges in progress. */
#define EXCHANGE_INTERVAL_TICKS 8u /* Between the exchanges with peers that work. Others are repeated at once. */
#define EXCHANGE_TIMEOUT_TICKS 5u
#define EXCHANGE_FAILED_TICKS 15u /* Total duration of consecutive failed exchanges after which a peer is reported. */
#define EXCHANGES_MAX 8u
#define PEERS_MAX (2 * GRID_NODES_MAX)

struct peer {
    _Atomic uint32_t connect_failures, lookup_failures;
    uint64_t due_tick;
    size_t attempts; /* Number of connections that the last tick has started. */
    struct channel attempt[ADDRESSES_MAX];
    bool needs_exchange, has_exchange;
    struct link_exchange exchange;
    uint64_t exchange_tick; /* When that started. */
    _Atomic uint32_t failed_ticks;
    _Atomic bool is_untrusted; /* The last exchange failed in authentication. */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* Held during a step, which never blocks for long. */
static const struct config *grid;                        /* NULL once stopped. */
static struct peer peers[PEERS_MAX];                     /* Indexed by 2 * node + side, as are the next two. */
static uint32_t self, cursor;
static struct peer snapshot_peers[PEERS_MAX]; /* The snapshot process of each peer. It gets no exchanges. */
static uint32_t exchanges;                    /* Number in progress. */
static uint32_t exchange_turn;                /* Counts through all home processes, and then all second ones. */
static uint64_t tick, until_tick_ns;

static const struct config_endpoint *get_endpoint(uint32_t index)
{
    return config_endpoint_of(config_addresses(grid, index / 2), index % 2 ? CONFIG_SECOND : CONFIG_HOME);
}

static bool is_local(uint32_t index)
{
    return strcasecmp(get_endpoint(index)->host, get_endpoint(self)->host) == 0;
}

static void start_test(struct peer *peer, const struct config_endpoint *endpoint)
{
    struct sockaddr_storage address[ADDRESSES_MAX];
    socklen_t bytes[ADDRESSES_MAX];
    size_t count = 0;
    bool is_stale = false, is_rejected = false;
    struct err err;
    if (resolver_find(endpoint, true, address, bytes, ADDRESSES_MAX, &count, &is_stale, &err) != MCOMP_OK || is_stale) {
        peer->lookup_failures++;
        return;
    }
    peer->lookup_failures = 0;
    for (size_t i = 0; i < count; i++) {
        enum mcomp_status code = connector_start(&peer->attempt[peer->attempts], &address[i], bytes[i], &err);
        peer->attempts += code == MCOMP_OK;
        is_rejected |= code == MCOMP_UNAVAILABLE;
    }
    peer->connect_failures += peer->attempts > 0 || is_rejected; /* until check_test() finds a connection */
}

/** Closes the peer's attempts if one has connected, or if their time is up. Keeps one for an exchange that is due. */
static void check_test(struct peer *peer, bool is_time_up)
{
    bool is_connected = false;
    for (size_t i = 0; i < peer->attempts; i++) {
        struct pollfd attempt = {.fd = peer->attempt[i].fd, .events = POLLOUT};
        if (poll(&attempt, 1, 0) != 1 || attempt.revents != POLLOUT)
            continue;
        is_connected = true;
        if (peer->needs_exchange && !peer->has_exchange && exchanges < EXCHANGES_MAX) {
            peer->exchange = (struct link_exchange){.channel = peer->attempt[i]};
            peer->attempt[i] = channel_plain(-1);
            peer->exchange_tick = tick;
            peer->has_exchange = true;
            exchanges++;
        }
    }
    while (peer->attempts > 0 && (is_connected || is_time_up))
        channel_close(&peer->attempt[--peer->attempts]);
    if (is_connected) {
        peer->connect_failures = 0;
        peer->due_tick = tick + INTERVAL_TICKS;
    }
}

/** Makes the next test of one peer an exchange. Successive turns go to different machines. */
static void schedule_exchange(uint32_t nodes)
{
    for (uint32_t i = 0; i < 2 * nodes; i++) {
        exchange_turn = (exchange_turn + 1) % (2 * nodes);
        const uint32_t index = 2 * (exchange_turn % nodes) + exchange_turn / nodes;
        if (!is_local(index)) {
            peers[index].needs_exchange = true;
            peers[index].due_tick = tick;
            return;
        }
    }
}

static void advance_exchange(struct peer *peer, uint32_t node)
{
    const enum link_result result = link_exchange_step(&peer->exchange, grid->grid, node);
    const uint32_t ticks = (uint32_t)(tick - peer->exchange_tick);
    if (result == LINK_PENDING && ticks < EXCHANGE_TIMEOUT_TICKS)
        return;
    link_exchange_close(&peer->exchange);
    peer->has_exchange = false;
    exchanges--;
    peer->needs_exchange = result != LINK_PASSED;
    peer->is_untrusted = result == LINK_UNTRUSTED;
    peer->failed_ticks = result == LINK_PASSED ? 0 : peer->failed_ticks + (ticks ? ticks : 1);
    if (peer->needs_exchange)
        peer->due_tick = tick;
}

static void run_tick(uint32_t count)
{
    uint32_t tests = 0, retries = 0;
    if (++tick % EXCHANGE_INTERVAL_TICKS == 0)
        schedule_exchange(count / 2);
    for (uint32_t i = 0, first = cursor; i < count; i++) {
        const uint32_t index = (first + i) % count;
        struct peer *peer = &peers[index];
        check_test(peer, true);
        /* Retries have a budget of their own, so that they stay prompt in a large grid. */
        uint32_t *used = peer->connect_failures || peer->lookup_failures || peer->failed_ticks ? &retries : &tests;
        if (is_local(index)) {
            peer->connect_failures = peer->lookup_failures = peer->failed_ticks = 0;
        } else if (tick >= peer->due_tick && *used < TESTS_PER_TICK) {
            start_test(peer, get_endpoint(index));
            check_test(peer, false);
            if (++*used == TESTS_PER_TICK && cursor == first)
                cursor = index + 1;
        }
    }
}

static void test_snapshot_peers(uint32_t count)
{
    for (uint32_t index = 0, tests = 0; index < count; index++) {
        struct peer *peer = &snapshot_peers[index];
        const struct config_endpoint *endpoint = config_endpoint_of(
            config_addresses(grid, index / 2), index % 2 ? CONFIG_SECOND_SNAPSHOT : CONFIG_HOME_SNAPSHOT);
        check_test(peer, true);
        /* A machine that is down tells nothing about its snapshot ports. */
        if (is_local(index) || !endpoint->host[0] || peers[index].connect_failures > 1) {
            peer->connect_failures = 0;
        } else if (tick >= peer->due_tick && tests++ < TESTS_PER_TICK) {
            start_test(peer, endpoint);
            check_test(peer, false);
        }
    }
}

static uint64_t run_step(void)
{
    LOCK_GUARD(&lock);
    const uint32_t count = grid ? 2 * config_node_count(grid) : 0;
    if (until_tick_ns == 0) {
        until_tick_ns = TICK_NS;
        run_tick(count);
        test_snapshot_peers(count);
    }
    for (uint32_t i = 0; i < count; i++)
        if (peers[i].has_exchange)
            advance_exchange(&peers[i], i / 2);
    const uint64_t pause_ns = exchanges ? STEP_NS : until_tick_ns;
    until_tick_ns -= pause_ns;
    return pause_ns;
}

static struct periodic task = {.name = "link-probe", .run = run_step};

bool link_probe_start(const struct config *config, uint32_t node, bool second)
{
    grid = config;
    cursor = self = 2 * node + second;
    exchange_turn = node + second * config_node_count(config);
    return periodic_start(&task);
}

void link_probe_stop(void)
{
    periodic_stop(&task);
    LOCK_GUARD(&lock);
    grid = NULL;
}

void link_probe_fill(Mcomp__V1__StatusResult *status)
{
    static _Thread_local uint32_t unreachable[PEERS_MAX], unresolved[PEERS_MAX], stalled[PEERS_MAX],
        untrusted[PEERS_MAX], snapshots[PEERS_MAX];
    status->unreachable_snapshot_peers = snapshots;
    status->stalled_peers = stalled;
    status->untrusted_peers = untrusted;
    status->unreachable_peers = unreachable;
    status->unresolved_peers = unresolved;
    for (uint32_t i = 0; i < PEERS_MAX; i++) {
        if (snapshot_peers[i].connect_failures >= FAILURES_MAX)
            snapshots[status->n_unreachable_snapshot_peers++] = i;
        if (peers[i].lookup_failures >= FAILURES_MAX)
            unresolved[status->n_unresolved_peers++] = i;
        else if (peers[i].connect_failures >= FAILURES_MAX)
            unreachable[status->n_unreachable_peers++] = i;
        else if (peers[i].failed_ticks >= EXCHANGE_FAILED_TICKS && peers[i].is_untrusted)
            untrusted[status->n_untrusted_peers++] = i;
        else if (peers[i].failed_ticks >= EXCHANGE_FAILED_TICKS)
            stalled[status->n_stalled_peers++] = i;
    }
}
