/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/upgrade_probe.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/test_defects.h"
#include "base/time_units.h"
#include "config/addresses.h"
#include "net/link/resolver.h"
#include "net/wire/wire.h"
#include "server/journal/downgrade.h"
#include "server/monitor/periodic.h"

#define TIMEOUT_NS (2 * NS_PER_S)
#define RETRY_NS NS_PER_S         /* Between the rounds while a process has not passed. */
#define REPEAT_NS (10 * NS_PER_S) /* Between the queries of processes that have, in case one is downgraded. */
#define ADDRESSES_MAX 4u
#define RESPONSE_BYTES_MAX (1u << 20)

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* Guards `grid`. */
static const struct config *grid;                        /* NULL once stopped. */
static uint32_t self;                                    /* 2 * node + side, like all indexes here. */
static _Atomic bool is_started, has_passed;
static bool logs_updates[2 * GRID_NODES_MAX]; /* This and the next belong to the thread. */
static uint32_t turn;

static enum mcomp_status query_address(uint32_t index, const struct sockaddr_storage *address, socklen_t bytes)
{
    const struct blocking_limit limit = {.deadline_ns = clock_mono_ns() + TIMEOUT_NS, .cancel_fd = -1};
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__StatusQuery query = MCOMP__V1__STATUS_QUERY__INIT;
    ProtobufCMessage *message = NULL;
    struct blocking_input input = {0};
    struct channel channel;
    struct err err;
    request.id = 1;
    request.op_case = MCOMP__V1__REQUEST__OP_STATUS;
    request.status = &query;
    enum mcomp_status code = connector_start(&channel, address, bytes, &err);
    if (code != MCOMP_OK)
        return code;
    code = blocking_finish_connect(&channel, tls_context_get_default(), index / 2, limit, &err);
    if (code == MCOMP_OK)
        code = blocking_send(&channel, &request.base, limit, &err);
    if (code == MCOMP_OK)
        code = blocking_receive(&channel, &input, &mcomp__v1__response__descriptor, RESPONSE_BYTES_MAX, limit, &message,
                                &err);
    const Mcomp__V1__Response *response = (const Mcomp__V1__Response *)message;
    if (response && response->result_case == MCOMP__V1__RESPONSE__RESULT_NODE_STATUS)
        logs_updates[index] = response->node_status->logs_updates;
    protobuf_c_message_free_unpacked(message, NULL);
    channel_close(&channel);
    free(input.bytes);
    return code;
}

/** Copies the address of a process, which has no port if it does not exist. Returns false beyond the last node. */
static bool get_endpoint(uint32_t index, struct config_endpoint *endpoint)
{
    LOCK_GUARD(&lock);
    if (!grid || index / 2 >= config_node_count(grid))
        return false;
    *endpoint = *config_endpoint_of(config_addresses(grid, index / 2), index % 2 ? CONFIG_SECOND : CONFIG_HOME);
    if (index == self || index % 2 >= grid->copies)
        endpoint->port = 0;
    return true;
}

/** Updates logs_updates[index]. A process that does not respond keeps its last answer. */
static void query_process(uint32_t index, const struct config_endpoint *endpoint)
{
    const struct blocking_limit limit = {.deadline_ns = clock_mono_ns() + TIMEOUT_NS, .cancel_fd = -1};
    struct sockaddr_storage addresses[ADDRESSES_MAX];
    socklen_t bytes[ADDRESSES_MAX];
    size_t count = 0;
    struct err err;
    if (resolver_wait(endpoint, limit, addresses, bytes, ADDRESSES_MAX, &count, &err) != MCOMP_OK)
        return;
    for (size_t i = 0; i < count && query_address(index, &addresses[i], bytes[i]) != MCOMP_OK; i++)
        continue;
}

/** Asks the processes that have not passed, up to the first that still does not, and one of the others in turn. */
static uint64_t run_round(void)
{
    struct config_endpoint endpoint;
    bool passes = !downgrade_is_requested();
    uint32_t index = 0;
    for (; passes && get_endpoint(index, &endpoint); index++) {
        if (endpoint.port && (!logs_updates[index] || index == turn))
            query_process(index, &endpoint);
        passes = !endpoint.port || logs_updates[index];
    }
    turn = turn + 1 < index ? turn + 1 : 0;
    if (!passes) /* any of the others may be downgraded before the next pass */
        memset(logs_updates, 0, sizeof logs_updates);
    atomic_store(&has_passed, passes);
    return passes ? REPEAT_NS : RETRY_NS;
}

static struct periodic task = {.name = "upgrade-probe", .run = run_round};

void upgrade_probe_init(const struct config *config, uint32_t node, bool second)
{
    grid = config;
    self = 2 * node + second;
}

void upgrade_probe_stop(void)
{
    atomic_store(&is_started, true);
    periodic_stop(&task);
    LOCK_GUARD(&lock);
    grid = NULL;
}

bool upgrade_probe_has_passed(void)
{
    if (!atomic_load(&is_started) && !atomic_exchange(&is_started, true) && !periodic_start(&task))
        atomic_store(&is_started, false);
    return atomic_load(&has_passed) || DEFECT(LOGS_WHILE_HALF_UPGRADED);
}
