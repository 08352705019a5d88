/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/probe.h"

#include <inttypes.h>
#include <poll.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "cli/reasons.h"
#include "cli/run/health.h"
#include "client/call.h"
#include "snapclient/exchange.h"

#define READY_WAIT_NS UINT64_C(600000000000) /* allows time to replay large journals */
#define CALL_TIMEOUT_MS 2000u
#define RETRY_MS 10

static enum mcomp_status check_snapd(const struct config *config, uint32_t node, struct err *err)
{
    struct exchange exchange = {0};
    exchange_response *round = NULL;
    uint64_t deadline_ns = exchange_deadline(CALL_TIMEOUT_MS * NS_PER_MS);
    enum mcomp_status code = exchange_open(&exchange, config, NULL, node, deadline_ns, err);
    if (code == MCOMP_OK)
        code = exchange_ask_round(&exchange, false, deadline_ns, &round, err);
    mcomp__snapshot__v1__response__free_unpacked(round, NULL);
    exchange_close(&exchange);
    return code;
}

static bool handle_recovery(const struct query *query, const Mcomp__V1__Response *response)
{
    const Mcomp__V1__RecoverResult *result = response->recover;
    *(bool *)query->arg = result->lost_ns && (enum reason)result->reason == REASON_NEEDS_RECOVER;
    return true;
}

/** Returns true if the node cannot serve until the user runs `mcomp recover`. */
static bool awaits_user(struct mcomp *grid, uint32_t node)
{
    Mcomp__V1__Recover request = MCOMP__V1__RECOVER__INIT;
    struct mcomp_error error;
    bool awaits = false;
    if (call_node(grid, WIRE_OP_RECOVER, node, &request, handle_recovery, &awaits, CALL_TIMEOUT_MS, &error) != MCOMP_OK)
        return reason_of_error(grid, node, &error) == REASON_JOURNALS_DIFFER;
    return awaits;
}

static enum mcomp_status wait_for_nodes(struct mcomp *grid, const struct config *config, bool stop_for_recovery,
                                        struct err *err)
{
    uint64_t deadline_ns = clock_mono_ns() + READY_WAIT_NS;
    for (uint32_t node = 0; node < config->nodes;) {
        if (health_check_server(grid, config, node, CALL_TIMEOUT_MS, err) == MCOMP_OK &&
            check_snapd(config, node, err) == MCOMP_OK)
            node++;
        else if (stop_for_recovery && awaits_user(grid, node))
            return err_set(err, MCOMP_DATA_LOSS, "node %" PRIu32 " waits for 'mcomp recover'", node);
        /* A private grid refuses even this probe if the kernel does not report the users of sockets. */
        else if (clock_mono_ns() < deadline_ns && err->code != MCOMP_PERMISSION_DENIED)
            (void)poll(NULL, 0, RETRY_MS);
        else
            return err->code;
    }
    return MCOMP_OK;
}

enum mcomp_status probe_wait_until_ready(const char *config_path, bool stop_for_recovery, struct err *err)
{
    struct mcomp_error error = {0};
    struct config config;
    struct mcomp *grid;
    enum mcomp_status code = config_load(&config, config_path, NULL, err);
    if (code != MCOMP_OK)
        return code;
    if (mcomp_open(&grid, config_path, &(struct mcomp_options){.client_name = "mcomp dev", .remote_only = 1}, &error) ==
        MCOMP_OK) {
        code = wait_for_nodes(grid, &config, stop_for_recovery, err);
        mcomp_close(grid);
    } else {
        code = err_set(err, error.status, "%s", error.text);
    }
    config_free(&config);
    return code;
}
