/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/backups.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "config/keepers.h"
#include "snapclient/listing.h"

#define POLL_MS 50

/** The snapshot processes' responses to List. The second processes follow the home processes. */
struct survey {
    const struct machine_plan *plan;
    uint64_t timeout_ns, deadline_ns;
    uint32_t nodes;
    struct node_query process[SERVERS_MAX];
};

static struct survey *open_survey(const struct machine_plan *plan, uint64_t timeout_ns)
{
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    const exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    struct survey *self = calloc(1, sizeof *self);
    if (!self)
        return NULL;
    self->plan = plan;
    self->timeout_ns = timeout_ns;
    self->nodes = plan->before.nodes;
    config_raise_node_count(plan->config, self->nodes);
    for (uint32_t i = 0; i < 2 * self->nodes; i++)
        self->process[i] = (struct node_query){.is_pinned = true, .second = i >= self->nodes};
    for (size_t second = 0; second <= (plan->config->node[0].second_snapshot_address.port != 0); second++)
        query_all_nodes(&self->process[second * self->nodes], plan->config, NULL, &request,
                        MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, timeout_ns);
    return self;
}

static void close_survey(struct survey *self)
{
    if (self)
        node_query_close(self->process, 2 * self->nodes);
    free(self);
}

static uint32_t machine_of(const struct survey *self, uint32_t process)
{
    return self->plan->before.of[process % self->nodes][process / self->nodes];
}

void backups_find_lost_past(const struct machine_plan *plan, uint64_t timeout_ns, uint64_t *from_ns, uint64_t *until_ns)
{
    struct survey *self = open_survey(plan, timeout_ns);
    *from_ns = *until_ns = 0;
    for (uint32_t node = 0; self && node < self->nodes; node++) {
        uint64_t before_ns = UINT64_MAX, after_ns = UINT64_MAX;
        bool is_unknown = false;
        for (uint32_t second = 0; second < 2; second++) {
            const exchange_response *response = self->process[second * self->nodes + node].response;
            uint64_t since_ns = response && response->list->past_since_ns ? response->list->past_since_ns : UINT64_MAX;
            is_unknown |= !response && plan_moves(plan, 2 * node + second);
            before_ns = MIN(since_ns, before_ns);
            after_ns = since_ns < after_ns && !plan_moves(plan, 2 * node + second) ? since_ns : after_ns;
        }
        if (before_ns == UINT64_MAX) /* the node has not joined, or its past is unknown */
            continue;
        before_ns = is_unknown ? 0 : before_ns;
        *from_ns = MAX(before_ns, *from_ns);
        *until_ns = MAX(after_ns, *until_ns);
    }
    close_survey(self);
    if (*until_ns - *from_ns < NS_PER_S)
        *until_ns = *from_ns;
}

/** Connects to a process, which must act for its node, since only those exchange files. */
static enum mcomp_status open_acting(const struct survey *self, uint32_t process, struct exchange *exchange,
                                     struct err *err)
{
    exchange_response *round = NULL;
    uint64_t deadline_ns = exchange_deadline(self->timeout_ns);
    enum mcomp_status code = exchange_open_process(exchange, self->plan->config, NULL, process % self->nodes,
                                                   process >= self->nodes, deadline_ns, err);
    if (code == MCOMP_OK)
        code = exchange_ask_round(exchange, false, deadline_ns, &round, err);
    mcomp__snapshot__v1__response__free_unpacked(round, NULL);
    if (code != MCOMP_OK)
        exchange_close(exchange);
    return code;
}

/** Has one process offer a file to another, and waits for the outcome. */
static enum mcomp_status offer_file(const struct survey *self, const struct file_copy *source, uint32_t target,
                                    bool *is_kept, struct err *err)
{
    Mcomp__Snapshot__V1__Offer offer = MCOMP__SNAPSHOT__V1__OFFER__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_OFFER, &offer);
    struct exchange exchange;
    offer.name = source->file->name;
    offer.node = target % self->nodes;
    enum mcomp_status code = open_acting(self, target, &exchange, err);
    exchange_close(&exchange);
    if (code == MCOMP_OK)
        code = open_acting(self, source->node, &exchange, err);
    for (bool is_copying = true; code == MCOMP_OK && is_copying;) {
        exchange_response *response = NULL;
        code = exchange_ask(&exchange, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_COPY, self->deadline_ns,
                            &response, err);
        is_copying =
            code == MCOMP_OK && response->copy->outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_COPYING;
        *is_kept =
            code == MCOMP_OK && response->copy->outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_KEPT;
        mcomp__snapshot__v1__response__free_unpacked(response, NULL);
        if (is_copying)
            (void)exchange_pause(NULL, POLL_MS);
    }
    exchange_close(&exchange);
    return code;
}

/** Offers a file to a machine, trying each of its processes and each intact copy. */
static enum mcomp_status offer_to_machine(const struct survey *self, const struct file_copy *copies, size_t count,
                                          uint32_t machine, bool *is_kept, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    for (uint32_t target = 0; target < 2 * self->nodes; target++) {
        if (machine_of(self, target) != machine || !self->process[target].response)
            continue;
        for (size_t i = 0; i < count && copies[i].file->header; i++) {
            struct err reason;
            if (offer_file(self, &copies[i], target, is_kept, &reason) == MCOMP_OK)
                return MCOMP_OK;
            if (code == MCOMP_OK ||
                reason.code != MCOMP_UNAVAILABLE) /* which is also how a backup's process responds */
                code = err_set(err, reason.code, "cannot copy %s to %s: %s", copies->file->name,
                               self->plan->before.host[machine], reason.text);
        }
    }
    return code;
}

/** Replicates one file. `copies` are its entries from listing_merge(). */
static enum mcomp_status replicate_file(const struct survey *self, const struct file_copy *copies, size_t count,
                                        struct err *err)
{
    const struct machine_plan *plan = self->plan;
    bool has_file[MACHINES_MAX] = {0};
    uint32_t holders = 0, target = plan->config->snapshot.copies;
    enum mcomp_status code = MCOMP_OK;
    for (size_t i = 0; i < count; i++) { /* A damaged copy does not count, but stays for the operator. */
        uint32_t machine = machine_of(self, copies[i].node);
        holders += !has_file[machine] && copies[i].file->header && machine != plan->departing;
        has_file[machine] = true;
    }
    for (uint32_t machine = 0; copies->file->header && machine < plan->before.count && holders < target; machine++) {
        bool is_kept = false;
        if (has_file[machine] || machine == plan->departing ||
            !config_keeps_snapshots(plan->config, plan->before.host[machine]))
            continue;
        if (offer_to_machine(self, copies, count, machine, &is_kept, err) != MCOMP_OK)
            code = err->code;
        holders += is_kept;
    }
    /* While a machine departs, a copy on another is enough, since the new machine may be the only one with space. */
    return holders >= (plan->departing == NO_MACHINE ? target : 1) ? MCOMP_OK : code;
}

/** Checks that each machine whose servers run has also listed its files. */
static enum mcomp_status check_listed(const struct survey *self, const struct preflight *state, struct err *err)
{
    bool is_listed[MACHINES_MAX] = {0};
    for (uint32_t i = 0; i < 2 * self->nodes; i++)
        if (self->process[i].response)
            is_listed[machine_of(self, i)] = true;
    for (uint32_t node = 0; node < self->nodes; node++)
        if (!is_listed[machine_of(self, node)] && state->server[(size_t)2 * node].responds)
            return err_set(err, self->process[node].err.code, "cannot list the snapshots: %s",
                           self->process[node].err.text);
    return MCOMP_OK;
}

enum mcomp_status backups_replicate(const struct machine_plan *plan, const struct preflight *state, uint64_t timeout_ns,
                                    uint64_t deadline_ns, struct err *err)
{
    size_t count = 0;
    if (plan->config->snapshot.shared || !plan->config->node[0].snapshot_address.port)
        return MCOMP_OK;
    struct survey *self = open_survey(plan, timeout_ns);
    struct file_copy *copies = self ? listing_merge(self->process, 2 * self->nodes, &count) : NULL;
    if (!copies) {
        close_survey(self);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    self->deadline_ns = deadline_ns;
    enum mcomp_status code = check_listed(self, state, err);
    for (size_t first = 0, end = 0; code == MCOMP_OK && first < count; first = end) {
        while (end < count && strcmp(copies[end].file->name, copies[first].file->name) == 0)
            end++;
        code = replicate_file(self, copies + first, end - first, err);
    }
    free(copies);
    close_survey(self);
    return code;
}
