/* SPDX-License-Identifier: Apache-2.0 */
#include "snapclient/exchange.h"

#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "config/addresses.h"
#include "net/link/resolver.h"
#include "net/tls/files.h"
#include "net/wire/wire.h"

#define ADDRESSES_MAX 8u
#define CHANGING_NS UINT64_C(4000000000) /* for a node to have one of its two processes serve it again */
#define PROBE_NS UINT64_C(250000000)     /* for a machine to accept the TCP connection of a probe */
#define PAUSE_MS 50 /* between two looks at them */

uint64_t exchange_deadline(uint64_t timeout_ns)
{
    uint64_t now_ns = clock_mono_ns();
    return timeout_ns == 0 || timeout_ns > EXCHANGE_NO_DEADLINE - now_ns ? EXCHANGE_NO_DEADLINE : now_ns + timeout_ns;
}

/** Put "node 1 at HOST:PORT: " before the text. */
static enum mcomp_status wrap(const struct exchange *exchange, struct err *err)
{
    const struct config_node *node = config_addresses(exchange->config, exchange->node);
    return err_wrap(err, err->code, "snapshot process of node %" PRIu32 " at %s", exchange->node,
                    exchange->second ? node->second_snapshot_address.text : node->snapshot_address.text);
}

static struct pollfd poll_for_cancel(const struct exchange_proxy *proxy)
{
    return (struct pollfd){.fd = proxy ? proxy->cancel_fd : -1, .events = POLLIN};
}

bool exchange_pause(const struct exchange_proxy *proxy, int pause_ms)
{
    struct pollfd cancel = poll_for_cancel(proxy);
    return poll(&cancel, 1, pause_ms) <= 0;
}

static struct blocking_limit limit_of(const struct exchange *exchange, uint64_t deadline_ns)
{
    return (struct blocking_limit){deadline_ns, poll_for_cancel(exchange->proxy).fd};
}

/* ---- connecting ---- */

/** Connects to one address, including the TLS handshake. On failure the channel is closed. */
static enum mcomp_status connect_to(struct exchange *exchange, const struct sockaddr_storage *address, socklen_t length, struct tls_context *context,
                                    uint64_t deadline_ns, struct err *err)
{
    struct channel *channel = &exchange->channel;
    enum mcomp_status status = connector_start(channel, address, length, err);
    if (status == MCOMP_OK && exchange->is_probe)
        status = blocking_wait(channel, POLLOUT, limit_of(exchange, MIN(deadline_ns, exchange_deadline(PROBE_NS))), err);
    if (status == MCOMP_OK)
        status = blocking_finish_connect(channel, context, exchange->node, limit_of(exchange, deadline_ns), err);
    if (status != MCOMP_OK)
        channel_close(channel);
    return status;
}

/** Gives a new connection the rights of the proxy's user. On failure the channel is closed, since it still has the node's rights. */
static enum mcomp_status impersonate(struct exchange *exchange, uint64_t deadline_ns, struct err *err)
{
    Mcomp__Snapshot__V1__Impersonate user = exchange->proxy->user;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_IMPERSONATE, &user);
    exchange_response *response = NULL;
    enum mcomp_status status = exchange_ask(exchange, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT__NOT_SET, deadline_ns, &response, err);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    if (status == MCOMP_OK)
        return MCOMP_OK;
    channel_close(&exchange->channel);
    exchange->input.used = 0;
    return status;
}

/** Connect to one of the node's snapshot processes. On failure the channel is closed. */
static enum mcomp_status open_one(struct exchange *exchange, struct tls_context *context, uint64_t deadline_ns, struct err *err)
{
    struct sockaddr_storage address[ADDRESSES_MAX];
    socklen_t length[ADDRESSES_MAX];
    size_t count = 0;
    const struct config_node *node = config_addresses(exchange->config, exchange->node);
    const struct config_endpoint *at = exchange->second ? &node->second_snapshot_address : &node->snapshot_address;
    enum mcomp_status status = resolver_wait(at, limit_of(exchange, deadline_ns), address, length, ADDRESSES_MAX, &count, err);
    count = status == MCOMP_OK ? count : 0;
    for (size_t i = 0; i < count && exchange->channel.fd < 0; i++) {
        uint64_t now_ns = clock_mono_ns(), until_ns = deadline_ns; /* an address that does not answer leaves time for those behind it */
        if (deadline_ns != EXCHANGE_NO_DEADLINE && now_ns < deadline_ns)
            until_ns = now_ns + (deadline_ns - now_ns) / (count - i);
        status = connect_to(exchange, &address[i], length[i], context, until_ns, err);
    }
    if (status != MCOMP_OK)
        return wrap(exchange, err);
    return exchange->proxy && exchange->proxy->user.identity ? impersonate(exchange, deadline_ns, err) : MCOMP_OK;
}

/** Connect to one of two, and see whether it acts for the node: that is the one beside the server which serves it. *answered: it is there. */
static enum mcomp_status open_acting(struct exchange *exchange, struct tls_context *context, uint64_t deadline_ns, bool *answered, struct err *err)
{
    exchange_response *round = NULL;
    enum mcomp_status status = open_one(exchange, context, deadline_ns, err);
    *answered = status == MCOMP_OK;
    if (status != MCOMP_OK)
        return status;
    status = exchange_ask_round(exchange, false, deadline_ns, &round, err);
    mcomp__snapshot__v1__response__free_unpacked(round, NULL);
    if (status == MCOMP_OK || status == MCOMP_PERMISSION_DENIED) /* who may only fetch files may take them from any */
        return MCOMP_OK;
    channel_close(&exchange->channel);
    exchange->input.used = 0;
    return status;
}

/** Look for the one that acts, for a while also if none does: the node's servers may be changing places. If there is none: connect to any. */
static enum mcomp_status open_either(struct exchange *exchange, struct tls_context *context, uint64_t deadline_ns, struct err *err)
{
    uint64_t begin_ns = clock_mono_ns(), left_ns = deadline_ns > begin_ns ? deadline_ns - begin_ns : 0;
    uint64_t patience_ns = left_ns / 2 < CHANGING_NS ? left_ns / 2 : CHANGING_NS, each_ns = patience_ns / 2;
    bool answered[2], was_probe;
    exchange->is_probe = true; /* so that a machine that is off does not delay the connection to the other one */
    do {
        for (int second = 0; second < 2; second++) {
            exchange->second = second;
            if (open_acting(exchange, context, clock_mono_ns() + each_ns, &answered[second], err) == MCOMP_OK)
                return MCOMP_OK;
        }
        was_probe = exchange->is_probe;
        exchange->is_probe = false;
    } while ((answered[0] || answered[1] || was_probe) && exchange_pause(exchange->proxy, PAUSE_MS) && clock_mono_ns() < begin_ns + patience_ns);
    exchange->second = answered[1] && !answered[0];
    return open_one(exchange, context, deadline_ns, err);
}

/** Connects to the process in exchange->second, or with `finds_acting` to the one that acts for the node. */
static enum mcomp_status open_exchange(struct exchange *exchange, bool finds_acting, uint64_t deadline_ns, struct err *err)
{
    const struct config *config = exchange->config;
    struct tls_context *context = NULL;
    uint32_t node = exchange->node;
    if (!config->node[node].snapshot_address.host[0])
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s: node %" PRIu32 " has no snapshot_address: give each node one, as in node %" PRIu32
                       " { address = \"HOST:PORT\" snapshot_address = \"HOST:PORT\" }",
                       config->path, node, node);
    if (exchange->proxy)
        return (finds_acting ? open_either : open_one)(exchange, exchange->proxy->tls, deadline_ns, err);
    enum mcomp_status status = tls_files_open_client(&context, config, NULL, err);
    if (status != MCOMP_OK)
        return wrap(exchange, err);
    status = (finds_acting ? open_either : open_one)(exchange, context, deadline_ns, err);
    tls_context_close(context);
    return status;
}

enum mcomp_status exchange_open(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy, uint32_t node, uint64_t deadline_ns,
                                struct err *err)
{
    *exchange = (struct exchange){.config = config, .proxy = proxy, .node = node, .channel.fd = -1};
    return open_exchange(exchange, config->node[node].second_snapshot_address.host[0] != 0, deadline_ns, err);
}

enum mcomp_status exchange_open_process(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy, uint32_t node, bool second,
                                        uint64_t deadline_ns, struct err *err)
{
    *exchange = (struct exchange){.config = config, .proxy = proxy, .node = node, .second = second, .channel.fd = -1};
    return open_exchange(exchange, false, deadline_ns, err);
}

enum mcomp_status exchange_probe_process(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy, uint32_t node, bool second,
                                         uint64_t deadline_ns, struct err *err)
{
    *exchange = (struct exchange){.config = config, .proxy = proxy, .node = node, .second = second, .is_probe = true, .channel.fd = -1};
    return open_exchange(exchange, false, deadline_ns, err);
}

void exchange_close(struct exchange *exchange)
{
    if (exchange->config)
        channel_close(&exchange->channel);
    free(exchange->input.bytes);
    *exchange = (struct exchange){.channel.fd = -1};
}

/* ---- a request and its answer ---- */

enum mcomp_status exchange_send(struct exchange *exchange, exchange_request *request, uint64_t deadline_ns, struct err *err)
{
    request->id = ++exchange->id;
    request->grid = (char *)exchange->config->grid;
    enum mcomp_status status = blocking_send(&exchange->channel, &request->base, limit_of(exchange, deadline_ns), err);
    return status == MCOMP_OK ? MCOMP_OK : wrap(exchange, err);
}

enum mcomp_status exchange_receive(struct exchange *exchange, uint64_t deadline_ns, exchange_response **response, struct err *err)
{
    for (;;) {
        ProtobufCMessage *message;
        enum mcomp_status status = blocking_receive(&exchange->channel, &exchange->input, &mcomp__snapshot__v1__response__descriptor,
                                                    EXCHANGE_ANSWER_BYTES_MAX, limit_of(exchange, deadline_ns), &message, err);
        *response = (exchange_response *)message;
        if (status == MCOMP_DATA_LOSS)
            err_append(err, ": check snapshot_address");
        if (status != MCOMP_OK)
            return wrap(exchange, err);
        if (!*response) {
            (void)err_set(err, MCOMP_DATA_LOSS, "malformed response");
            return wrap(exchange, err);
        }
        /* One that refuses the connection has seen no request, and answers id 0. */
        if ((*response)->id == exchange->id || (*response)->id == 0)
            return MCOMP_OK;
        mcomp__snapshot__v1__response__free_unpacked(*response, NULL);
        *response = NULL;
    }
}

enum mcomp_status exchange_judge(const struct exchange *exchange, const exchange_response *response,
                                 Mcomp__Snapshot__V1__Response__ResultCase result, struct err *err)
{
    enum mcomp_status status = wire_status_get((uint64_t)response->status);
    if (status == MCOMP_OK && response->result_case == result)
        return MCOMP_OK;
    if (status == MCOMP_OK)
        (void)err_set(err, MCOMP_UNIMPLEMENTED, "unexpected response: both sides must run the same version");
    else
        (void)err_with_reason(err, (enum reason)response->reason, err_set(err, status, "%s", response->message[0] ? response->message : status_text(status)));
    return wrap(exchange, err);
}

enum mcomp_status exchange_ask(struct exchange *exchange, exchange_request *request, Mcomp__Snapshot__V1__Response__ResultCase result,
                               uint64_t deadline_ns, exchange_response **response, struct err *err)
{
    *response = NULL;
    enum mcomp_status status = exchange_send(exchange, request, deadline_ns, err);
    if (status == MCOMP_OK)
        status = exchange_receive(exchange, deadline_ns, response, err);
    if (status == MCOMP_OK)
        status = exchange_judge(exchange, *response, result, err);
    if (status != MCOMP_OK && *response) {
        mcomp__snapshot__v1__response__free_unpacked(*response, NULL);
        *response = NULL;
    }
    return status;
}

enum mcomp_status exchange_ask_round(struct exchange *exchange, bool newest, uint64_t deadline_ns, exchange_response **response, struct err *err)
{
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    query.newest = newest;
    return exchange_ask(exchange, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS, deadline_ns, response, err);
}

/* ---- the leader ---- */

/** Connect and ask for the round. On failure nothing is left open. */
static enum mcomp_status open_and_ask(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy, uint32_t node,
                                      uint64_t timeout_ns, exchange_response **round, struct err *err)
{
    uint64_t deadline_ns = exchange_deadline(timeout_ns);
    enum mcomp_status status = exchange_open(exchange, config, proxy, node, deadline_ns, err);
    if (status == MCOMP_OK)
        status = exchange_ask_round(exchange, false, deadline_ns, round, err);
    if (status != MCOMP_OK)
        exchange_close(exchange);
    return status;
}

static void drop(struct exchange *exchange, exchange_response **round)
{
    exchange_close(exchange);
    mcomp__snapshot__v1__response__free_unpacked(*round, NULL);
    *round = NULL;
}

enum mcomp_status exchange_open_leader(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy, uint64_t timeout_ns,
                                       exchange_response **round, struct err *err)
{
    bool silent[GRID_NODES_MAX] = {false}, answered = false;
    struct err first = {.code = MCOMP_OK}, *failure = &first, ignored;
    *round = NULL;
    for (uint32_t asked = 0; asked < config_node_count(config); asked++) {
        /* The node that was asked, and then the one that it names. */
        uint32_t node = asked;
        for (unsigned step = 0; step < 2 && !silent[node]; step++) {
            if (open_and_ask(exchange, config, proxy, node, timeout_ns, round, failure) != MCOMP_OK) {
                silent[node] = true;
                failure = &ignored;
                break;
            }
            answered = true;
            uint32_t leader = (*round)->round_status->leader;
            if (leader == node)
                return MCOMP_OK;
            drop(exchange, round);
            if (leader >= config_listed_nodes(config))
                break;
            node = leader;
        }
    }
    if (first.code == MCOMP_OK)
        return err_set(err, MCOMP_UNAVAILABLE, "no snapshot process is leading at the moment: try again");
    *err = first;
    return answered ? err_wrap(err, err->code, "the leader cannot be reached (another node takes over after a while)") : err->code;
}
