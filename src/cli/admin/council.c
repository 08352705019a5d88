/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/council.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/text.h"
#include "base/time_units.h"
#include "client/handle.h"
#include "copies.pb-c.h"
#include "net/link/blocking.h"
#include "net/link/lookup.h"
#include "net/link/resolver.h"

#define MEMBERS_MAX 5u
#define MEMBERS_MIN 3u
#define RESPONSE_BYTES_MAX 4096u

typedef Mcomp__Copies__V1__Response Response;

static struct blocking_limit deadline_after(uint32_t ms)
{
    return (struct blocking_limit){clock_mono_ns() + ms * NS_PER_MS, -1};
}

static enum mcomp_status connect_member(struct channel *channel, const struct mcomp *grid, uint32_t node,
                                        uint32_t timeout_ms, struct err *err)
{
    struct sockaddr_storage address[LOOKUP_ADDRESSES_MAX];
    socklen_t bytes[LOOKUP_ADDRESSES_MAX];
    size_t count = 0;
    *channel = channel_plain(-1);
    enum mcomp_status code = resolver_wait(&grid->config.node[node].address, deadline_after(timeout_ms), address, bytes,
                                           LOOKUP_ADDRESSES_MAX, &count, err);
    for (size_t i = 0; i < count && channel->fd < 0; i++) {
        code = connector_start(channel, &address[i], bytes[i], err);
        if (code == MCOMP_OK)
            code = blocking_finish_connect(channel, grid->security, node, deadline_after(timeout_ms), err);
        if (code != MCOMP_OK)
            channel_close(channel);
    }
    return code;
}

/** Sends a command to a member. Returns its response, which has an AskResult and which the caller frees, or NULL. */
static Response *send_command(const struct mcomp *grid, uint32_t node, Mcomp__Copies__V1__Ask__Command command,
                              uint32_t timeout_ms, struct err *err)
{
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__Ask ask = MCOMP__COPIES__V1__ASK__INIT;
    struct blocking_input input = {0};
    struct channel channel;
    ProtobufCMessage *message = NULL;
    ask.command = command;
    ask.grid = (char *)grid->config.grid;
    request.id = 1;
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_ASK;
    request.ask = &ask;
    enum mcomp_status code = connect_member(&channel, grid, node, timeout_ms, err);
    if (code == MCOMP_OK)
        code = blocking_send(&channel, &request.base, deadline_after(timeout_ms), err);
    if (code == MCOMP_OK)
        code = blocking_receive(&channel, &input, &mcomp__copies__v1__response__descriptor, RESPONSE_BYTES_MAX,
                                deadline_after(timeout_ms), &message, err);
    free(input.bytes);
    channel_close(&channel);
    Response *response = (Response *)message;
    if (response && response->result_case == MCOMP__COPIES__V1__RESPONSE__RESULT_ASK)
        return response;
    if (code == MCOMP_OK)
        err_set(err, MCOMP_FAILED_PRECONDITION, "the response is malformed");
    if (response && response->message[0])
        text_show(err->text, sizeof err->text, response->message, strlen(response->message));
    mcomp__copies__v1__response__free_unpacked(response, NULL);
    return NULL;
}

static void query_missing(const struct mcomp *grid, uint32_t leader, uint32_t timeout_ms, char text[ERR_TEXT_BYTES])
{
    struct err ignored;
    Response *response =
        send_command(grid, leader, MCOMP__COPIES__V1__ASK__COMMAND__COMMAND_QUERY, timeout_ms, &ignored);
    if (response)
        text_show(text, ERR_TEXT_BYTES, response->ask->missing, strlen(response->ask->missing));
    mcomp__copies__v1__response__free_unpacked(response, NULL);
}

void council_query(const struct mcomp *grid, uint32_t timeout_ms, struct council_report *report)
{
    const struct config *config = &grid->config;
    uint32_t members = config->nodes < MEMBERS_MIN   ? config->nodes
                       : config->nodes < MEMBERS_MAX ? MEMBERS_MIN
                                                     : MEMBERS_MAX;
    uint32_t votes[MEMBERS_MAX] = {0}, leader_plus_one = 0;
    *report = (struct council_report){.is_working = config->node[0].second_address.port == 0};
    for (uint32_t node = 0; !report->is_working && !report->can_recover && node < members; node++) {
        struct err ignored; /* the other members name those that are missing */
        Response *response =
            send_command(grid, node, MCOMP__COPIES__V1__ASK__COMMAND__COMMAND_QUERY, timeout_ms, &ignored);
        if (!response)
            continue;
        const Mcomp__Copies__V1__AskResult *result = response->ask;
        if (result->leader && result->leader <= members) {
            leader_plus_one = result->leader;
            report->is_working = ++votes[result->leader - 1] > members / 2;
        }
        if (result->can_recover || !report->problem[0])
            text_show(report->problem, sizeof report->problem, result->waits, strlen(result->waits));
        report->can_recover = result->can_recover;
        report->survivor = node;
        mcomp__copies__v1__response__free_unpacked(response, NULL);
    }
    if (!leader_plus_one || report->can_recover)
        return;
    report->is_uncertain = !report->is_working;
    snprintf(report->problem, sizeof report->problem, "%s",
             report->is_working ? "" : "most of its members do not respond, or know of none");
    if (report->is_working)
        query_missing(grid, leader_plus_one - 1, timeout_ms, report->missing);
}

enum mcomp_status council_recover(const struct mcomp *grid, uint32_t survivor, uint32_t timeout_ms, struct err *err)
{
    Response *response =
        send_command(grid, survivor, MCOMP__COPIES__V1__ASK__COMMAND__COMMAND_RECOVER, timeout_ms, err);
    if (!response)
        return err_wrap(err, err->code, "node %u cannot recover the council", survivor);
    bool has_started = response->ask->can_recover;
    mcomp__copies__v1__response__free_unpacked(response, NULL);
    return has_started ? MCOMP_OK
                       : err_set(err, MCOMP_FAILED_PRECONDITION,
                                 "the council's members have changed meanwhile: run this command again");
}
