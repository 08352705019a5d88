/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/admission.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/text.h"
#include "config/addresses.h"
#include "core/council/incarnation.h"
#include "net/link/dialler.h"
#include "net/wire/wire.h"
#include "server/council/internal.h"

#define ADDRESS_BYTES sizeof((struct config_endpoint){0}.text)

struct address_query {
    const char *listed;          /* borrowed; the address that was last queried, or NULL */
    char answer[ADDRESS_BYTES];  /* The address that the process at `listed` reports, or empty. */
    char refused[ADDRESS_BYTES]; /* The sender's address in the last log line. */
};

/** Queries either the home processes or the second processes. */
struct address_verifier {
    const struct council_admission *admission; /* borrowed */
    bool second;
    struct dialler dialler;
    struct address_query query[GRID_NODES_MAX];
};

/** Dialler callback: builds a JoinNode query, which every process answers with its Sender. */
static struct outgoing *build_query(void *arg, uint32_t node UNUSED)
{
    const struct council_admission *admission = ((struct address_verifier *)arg)->admission;
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__JoinNode join = MCOMP__COPIES__V1__JOIN_NODE__INIT;
    Mcomp__Copies__V1__Sender sender = MCOMP__COPIES__V1__SENDER__INIT;
    sender.grid = (char *)admission->config->grid;
    sender.node = admission->node;
    sender.nodes = admission->config->nodes;
    sender.segment_size = admission->config->segment_size;
    join.sender = &sender;
    join.step = MCOMP__COPIES__V1__JOIN_NODE__STEP__STEP_QUERY;
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_JOIN_NODE;
    request.join_node = &join;
    return outgoing_message(&request.base);
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct address_verifier *verifier = arg;
    struct err err;
    Mcomp__Copies__V1__Response *response = mcomp__copies__v1__response__unpack(NULL, bytes, body);
    const Mcomp__Copies__V1__Sender *peer =
        response && response->result_case == MCOMP__COPIES__V1__RESPONSE__RESULT_JOIN_NODE ? response->join_node->sender
                                                                                           : NULL;
    if (peer && strcmp(peer->grid, verifier->admission->config->grid) == 0 && peer->node == node &&
        (bool)peer->second == verifier->second)
        snprintf(verifier->query[node].answer, ADDRESS_BYTES, "%s", peer->address);
    mcomp__copies__v1__response__free_unpacked(response, NULL);
    /* Closing the connection as a failure makes the dialler back off, which paces further queries. */
    err_set(&err, MCOMP_UNAVAILABLE, "the query is complete");
    dialler_refuse(&verifier->dialler, node, &err);
}

/** Nothing to do: the sender's next attempt repeats the query. */
static void lost_cb(void *arg UNUSED, uint32_t node UNUSED, const struct err *err UNUSED)
{
}

static enum mcomp_status open_verifier(struct council_admission *admission, bool second, struct err *err)
{
    struct address_verifier *verifier = calloc(1, sizeof *verifier);
    if (!verifier)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for checking an address");
    verifier->admission = admission;
    verifier->second = second;
    const struct dialler_callbacks calls = {
        .build_greeting = build_query, .frame = frame_cb, .lost = lost_cb, .arg = verifier};
    enum mcomp_status code =
        dialler_open(&verifier->dialler, admission->config, second ? LOOKUP_SECOND_PROCESSES : LOOKUP_HOME_PROCESSES,
                     admission->loop, FRAME_OVERHEAD_BYTES, &calls, err);
    if (code == MCOMP_OK)
        admission->side[second] = verifier;
    else
        free(verifier);
    return code;
}

/** Returns true if the process at `listed` is known to report `reported`. Otherwise queries it, unless that was done
 *  recently. */
static bool verify_address(struct address_verifier *verifier, uint32_t node, const char *listed, const char *reported)
{
    struct address_query *query = &verifier->query[node];
    if (query->listed && strcmp(query->listed, listed) == 0 && strcmp(query->answer, reported) == 0)
        return true;
    if (dialler_state(&verifier->dialler, node) == DIAL_CLOSED &&
        !dialler_is_backing_off(&verifier->dialler, node, clock_mono_ns())) {
        query->listed = listed;
        query->answer[0] = '\0';
        dialler_connect(&verifier->dialler, node);
    }
    return false;
}

static bool is_grid_process(const struct config *config, const struct identity *identity,
                            const Mcomp__Copies__V1__Sender *sender)
{
    return strcmp(sender->grid, config->grid) == 0 && sender->node < config_node_count(config) &&
           (!identity || (identity->role == IDENTITY_NODE && identity->node == sender->node));
}

enum mcomp_status council_admission_check(struct council_admission *admission, const struct identity *identity,
                                          const Mcomp__Copies__V1__Sender *sender, struct err *err)
{
    if (!sender || !sender->address[0] || !is_grid_process(admission->config, identity, sender))
        return MCOMP_OK;
    const bool second = sender->second;
    const char *listed = config_server_address(config_addresses(admission->config, sender->node), second);
    if (strcmp(sender->address, listed) == 0)
        return MCOMP_OK;
    if (!admission->side[second] && open_verifier(admission, second, err) != MCOMP_OK)
        return err->code;
    if (verify_address(admission->side[second], sender->node, listed, sender->address))
        return MCOMP_OK;

    char shown[ADDRESS_BYTES], *refused = admission->side[second]->query[sender->node].refused;
    text_show(shown, sizeof shown, sender->address, strlen(sender->address));
    err_set(err, MCOMP_FAILED_PRECONDITION,
            "node %" PRIu32 "'s %s process belongs at %s, not at %s: if that machine was replaced, stop it; otherwise "
            "give all machines the same mcomp.cfg, and reload",
            sender->node, second ? "second" : "home", listed, shown);
    if (strcmp(refused, shown) != 0)
        log_err(LOG_WARN, "council", "admit", "", err);
    memcpy(refused, shown, sizeof shown);
    return err->code;
}

bool council_admission_is_superseded(const struct council_admission *admission, struct council_voter *voter,
                                     const struct identity *identity, const Mcomp__Copies__V1__Ask *ask)
{
    if (!ask->sender || !is_grid_process(admission->config, identity, ask->sender))
        return false;
    const struct council_row row = council_voter_row(voter, ask->sender->node);
    return incarnation_is_superseded(ask->start, row.start_id[ask->sender->second ? COUNCIL_SECOND : COUNCIL_HOME]);
}

void council_admission_close(struct council_admission *admission)
{
    for (size_t i = 0; i < 2; i++) {
        if (admission->side[i])
            dialler_close(&admission->side[i]->dialler);
        free(admission->side[i]);
        admission->side[i] = NULL;
    }
}
