/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/local_directory.h"

static enum mcomp_status read_segment(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct node *node = self;
    if (segment_read(node->segment, address - node->base, length, bytes, true) != SEGMENT_DONE)
        return err_set(err, MCOMP_UNAVAILABLE, "a transaction is changing the region directory: try again");
    return MCOMP_OK;
}

enum mcomp_status local_directory_read(struct region_directory *directory, const struct node *node, struct err *err)
{
    const struct region_source source = {.grid_bytes = config_grid_bytes(node->config),
                                         .segment_bytes = node->size,
                                         .atomic_bytes = node->max_message,
                                         .read = read_segment,
                                         .self = (void *)(uintptr_t)node};
    MC_ASSERT(node_holds_directory(node));
    return region_directory_read(directory, &source, err);
}

enum execute_result local_directory_redirect(const struct node *node, const struct wire_request *request,
                                             struct reply *reply)
{
    struct wire_request for_header = *request;
    for_header.address = region_header_address(config_grid_bytes(node->config));
    for_header.length = REGION_HEADER_BYTES;
    return reply_fail(node, &for_header, reply, MCOMP_WRONG_NODE,
                      "this request is for the node that holds the region directory");
}
