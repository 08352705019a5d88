/* SPDX-License-Identifier: Apache-2.0 */
#include "net/wire/check.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/text.h"

enum mcomp_status wire_refuse_range(const struct config *config, uint32_t node, uint64_t address, uint64_t length, struct err *err)
{
    uint64_t grid_bytes = config_total_bytes(config), size = config->segment_size, base = node * size;
    if (address > grid_bytes || length > grid_bytes - address)
        return err_set(err, MCOMP_OUT_OF_RANGE,
                       "range 0x%" PRIx64 " + %" PRIu64 " leaves the grid, which ends at 0x%" PRIx64, address, length, grid_bytes);
    if (length == 0)
        return MCOMP_OK;
    if (address < base || address >= base + size)
        return err_set(err, MCOMP_WRONG_NODE, "address 0x%" PRIx64 " belongs to node %" PRIu64 ", this is node %" PRIu32, address, address / size,
                       node);
    if (length > base + size - address)
        return err_set(err, MCOMP_WRONG_NODE, "range 0x%" PRIx64 " + %" PRIu64 " continues on node %" PRIu32 ": split it at 0x%" PRIx64, address,
                       length, node + 1, base + size);
    return MCOMP_OK;
}

enum mcomp_status wire_check_hello(const struct config *config, uint32_t node, const Mcomp__V1__Hello *hello, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    if (hello->protocol_version == 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "protocol version 0: state the highest version you speak, 1 or more");
    if (hello->grid && hello->grid[0] && strcmp(hello->grid, config->grid) != 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "grid: yours is %s, this node's is \"%s\": your settings are for another grid, or this one was "
                       "replaced. Check MCOMP_URL and mcomp.cfg, and open the grid again", text_quote(hello->grid, quoted), config->grid);
    if (hello->segment_size && hello->segment_size != config->segment_size)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "segment_size: yours is %" PRIu64 ", this node's is %" PRIu64, hello->segment_size,
                       config->segment_size);
    if (hello->nodes && hello->nodes != config->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "nodes: yours is %" PRIu32 ", this node's is %" PRIu32, hello->nodes, config->nodes);
    if (hello->node_plus_one && hello->node_plus_one - 1 != node)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "you mean to reach node %" PRIu32 ", this is node %" PRIu32, hello->node_plus_one - 1, node);
    if (!hello->supports_growth)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "this client does not set Hello.supports_growth, so it would misread split dictionaries and "
                       "regions on added nodes: upgrade its mcomp library, or see docs/reference/writing-a-client.md");
    return MCOMP_OK;
}

static int compare_addresses(const void *left, const void *right)
{
    const struct txn_item *a = left, *b = right;
    return a->address < b->address ? -1 : a->address > b->address;
}

/** The first item that does not begin behind the changes before it in the list; NULL: there is none. */
static const struct txn_item *find_overlap(const struct txn_item *items, uint32_t count)
{
    uint64_t end = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (!txn_item_changes(&items[i]) || items[i].length == 0)
            continue;
        if (items[i].address < end)
            return &items[i];
        end = items[i].address + items[i].length;
    }
    return NULL;
}

enum mcomp_status wire_check_changes(const struct txn_item *items, uint32_t count, struct err *err)
{
    if (!find_overlap(items, count)) /* they are in ascending order, as most are */
        return MCOMP_OK;
    struct txn_item *sorted = calloc(count, sizeof *sorted);
    if (!sorted)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the order of %" PRIu32 " ranges", count);
    memcpy(sorted, items, count * sizeof *sorted);
    qsort(sorted, count, sizeof *sorted, compare_addresses);
    const struct txn_item *found = find_overlap(sorted, count);
    uint64_t address = found ? found->address : 0;
    free(sorted);
    return found ? err_set(err, MCOMP_INVALID_ARGUMENT, "two writes or adds of one request overlap at 0x%" PRIx64, address) : MCOMP_OK;
}
