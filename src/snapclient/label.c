/* SPDX-License-Identifier: Apache-2.0 */
#include "snapclient/label.h"

#include <stdio.h>

/** Sets *is_final if the process has answered for the grid, so that asking another is pointless. */
static enum mcomp_status ask_node(const struct label_request *request, uint32_t node, char file[SNAPSHOT_NAME_BYTES],
                                  bool *is_final, struct err *err)
{
    Mcomp__Snapshot__V1__Label label = MCOMP__SNAPSHOT__V1__LABEL__INIT;
    label.name = (char *)request->label;
    exchange_request message = exchange_request_of(request->deletes ? MCOMP__SNAPSHOT__V1__REQUEST__OP_DELETE_LABEL
                                                                    : MCOMP__SNAPSHOT__V1__REQUEST__OP_RESOLVE_LABEL,
                                                   &label);
    struct exchange exchange;
    exchange_response *response = NULL;
    enum mcomp_status status =
        exchange_open(&exchange, request->config, request->proxy, node, exchange_deadline(request->timeout_ns), err);
    if (status == MCOMP_OK)
        status = exchange_ask(&exchange, &message, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LABEL,
                              exchange_deadline(request->timeout_ns), &response, err);
    exchange_close(&exchange);
    if (status == MCOMP_OK && !snapshot_is_name(response->label->file, request->config->grid))
        status = err_set(err, MCOMP_DATA_LOSS, "the label %s does not name a snapshot of this grid", request->label);
    if (status == MCOMP_OK)
        snprintf(file, SNAPSHOT_NAME_BYTES, "%s", response->label->file);
    if (status == MCOMP_UNIMPLEMENTED)
        err_append(err, ": " LABELS_UPGRADE_TEXT);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    *is_final = status != MCOMP_UNAVAILABLE && status != MCOMP_DEADLINE_EXCEEDED;
    return status;
}

enum mcomp_status label_request_run(const struct label_request *request, char file[SNAPSHOT_NAME_BYTES],
                                    struct err *err)
{
    bool is_final;
    enum mcomp_status status = ask_node(request, 0, file, &is_final, err);
    for (uint32_t node = 1; !is_final && node < config_node_count(request->config); node++) {
        struct err next;
        enum mcomp_status next_status = ask_node(request, node, file, &is_final, &next);
        status = is_final ? next_status : status;
        if (is_final && status != MCOMP_OK)
            *err = next;
    }
    return status;
}
