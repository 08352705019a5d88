/* SPDX-License-Identifier: Apache-2.0 */
/** Queries and controls the two copies of a node, and the processes that hold them. */
#include <string.h>

#include "base/text.h"
#include "client/admin/status.h"

#define WAITS_BYTES 256u

/** Converts a role from the wire. Unknown roles map to WAITING, which serves no requests. */
static enum mcomp_copy_role convert_role(Mcomp__V1__CopyRole role)
{
    _Static_assert(MCOMP_COPY_ROLE_FILLING == (int)MCOMP__V1__COPY_ROLE__COPY_ROLE_FILLING, "roles travel as they are");
    return (unsigned)role <= MCOMP_COPY_ROLE_FILLING ? (enum mcomp_copy_role)role : MCOMP_COPY_ROLE_WAITING;
}

void copy_state_from_wire(struct mcomp_copy_state *to, const Mcomp__V1__StatusResult *from)
{
    *to = (struct mcomp_copy_state){.role = convert_role(from->copy_role),
                                    .second = from->second_process,
                                    .copies = from->copies,
                                    .filled = from->copy_filled};
    text_show(to->text, sizeof to->text, from->copy_text, strlen(from->copy_text));
}

static bool handle_copy_status(const struct query *query, const Mcomp__V1__Response *response)
{
    copy_state_from_wire(query->arg, response->node_status);
    return true;
}

enum mcomp_status mcomp_node_copy(struct mcomp *grid, uint32_t node, struct mcomp_copy_state *state,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    return node_status_query(grid, node, handle_copy_status, state, timeout_ms, error);
}

struct end_copies_output {
    int *done;
    char *waits;
};

static bool handle_end_copies(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct end_copies_output *to = query->arg;
    *to->done = response->end_copies->done;
    text_show(to->waits, WAITS_BYTES, response->end_copies->waits, strlen(response->end_copies->waits));
    return true;
}

enum mcomp_status mcomp_node_end_copies(struct mcomp *grid, uint32_t node, int *done, char waits[WAITS_BYTES],
                                        uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__EndCopies request = MCOMP__V1__END_COPIES__INIT;
    struct end_copies_output output = {done, waits};
    return call_node(grid, WIRE_OP_END_COPIES, node, &request, handle_end_copies, &output, timeout_ms, error);
}

/** Restricts the handle to one process per node: the second if `second` is set, otherwise the home process. */
static void select_process(struct mcomp *grid, bool second)
{
    grid->targets_second = second;
    for (uint32_t i = 0; i < config_listed_nodes(&grid->config); i++)
        grid_select_process(grid, &grid->config.node[i]);
    address_cache_close(grid->address_cache);
    grid->address_cache = NULL;
    grid->targets_processes = true;
    grid->unix_sockets = false;
}

enum mcomp_status mcomp_open_processes(struct mcomp **grid, const char *config_path, int second,
                                       const struct mcomp_options *options, struct mcomp_error *error)
{
    struct mcomp_options effective = options ? *options : (struct mcomp_options){0};
    struct mcomp *handle;
    effective.remote_only = 1;
    effective.same_memory = 0;
    enum mcomp_status status = mcomp_open(&handle, config_path, &effective, error);
    if (status != MCOMP_OK)
        return status;
    if (second && !handle->address_cache) {
        mcomp_close(handle);
        return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE,
                         "nodes of this grid have one process each: none has a second_address");
    }
    select_process(handle, second != 0);
    *grid = handle;
    return MCOMP_OK;
}
