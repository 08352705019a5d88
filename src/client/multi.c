/* SPDX-License-Identifier: Apache-2.0 */
/** Several ranges in one call. */

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "client/op.h"

/* ---- checking ---- */

/** Two written ranges overlap; no memory counts as RESOURCE_EXHAUSTED. */
static enum mcomp_status check_overlap(const struct mcomp_range *ranges, size_t count, struct mcomp_error *error)
{
    struct span_range *writes = count ? calloc(count, sizeof *writes) : NULL;
    size_t n = 0;
    enum mcomp_status status = MCOMP_OK;
    if (count && !writes)
        return error_memory(error);
    for (size_t i = 0; i < count; i++) {
        if (ranges[i].kind == MCOMP_RANGE_WRITE && ranges[i].length > 0)
            writes[n++] = (struct span_range){ranges[i].address, ranges[i].length};
    }
    if (n > 1)
        qsort(writes, n, sizeof *writes, span_compare);
    for (size_t i = 1; i < n && status == MCOMP_OK; i++) {
        if (writes[i].address - writes[i - 1].address < writes[i - 1].length)
            status = error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "written ranges overlap at 0x%" PRIx64,
                               writes[i].address);
    }
    free(writes);
    return status;
}

static enum mcomp_status check_ranges(const struct mcomp *grid, const struct submission *wanted, uint64_t *total, struct mcomp_error *error)
{
    const struct mcomp_range *ranges = wanted->ranges;
    size_t parts = 0;
    for (size_t i = 0; i < wanted->operand; i++) {
        uint64_t address = ranges[i].address, length = ranges[i].length;
        if (ranges[i].kind != MCOMP_RANGE_READ && ranges[i].kind != MCOMP_RANGE_WRITE)
            return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "range %zu is neither a read nor a write: kind %d", i,
                             (int)ranges[i].kind);
        if (!split_in_grid(grid->bytes, address, length))
            return error_set(error, MCOMP_OUT_OF_RANGE, 0, MCOMP_NO_NODE,
                             "range %zu (%" PRIu64 " bytes at 0x%" PRIx64 ") does not fit in the grid of %" PRIu64 " bytes", i,
                             length, address, grid->bytes);
        if (__builtin_add_overflow(*total, length, total))
            return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the total length of the ranges exceeds 2^64 bytes");
        parts += split_nodes(&grid->segment, address, length);
    }
    if (parts > UINT32_MAX)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "too many parts for one call: %zu", parts);
    return check_overlap(ranges, wanted->operand, error);
}

enum mcomp_status multi_check(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error)
{
    wanted->length = 0;
    enum mcomp_status status = check_ranges(grid, wanted, &wanted->length, error);
    return status == MCOMP_OK ? status : plan_mark_not_done(wanted, status, error);
}

void multi_refuse(const struct submission *wanted, struct mcomp_error *error)
{
    for (size_t i = 0; i < wanted->operand; i++)
        span_append(error, wanted->ranges[i].address, wanted->ranges[i].length, MCOMP_NOT_DONE);
}

/* ---- planning ---- */

/** The part of a range that begins `done` bytes behind its first one. */
static struct split_part part_of(const struct mcomp *grid, const struct mcomp_range *range, uint64_t done)
{
    return (struct split_part){.address = range->address + done,
                               .length = split_on_node(&grid->segment, range->address + done, range->length - done),
                               .buffer = (uint8_t *)range->buffer + done,
                               .write = range->kind == MCOMP_RANGE_WRITE};
}

/** Count the parts on each node, and their bytes. Returns how many there are. */
static size_t measure(const struct mcomp *grid, const struct submission *wanted, struct split_slice *of_node)
{
    size_t count = 0;
    for (size_t i = 0; i < wanted->operand; i++) {
        struct split_part part;
        for (uint64_t done = 0; done < wanted->ranges[i].length; done += part.length, count++) {
            part = part_of(grid, &wanted->ranges[i], done);
            of_node[split_node(&grid->segment, part.address)].first++;
            of_node[split_node(&grid->segment, part.address)].length += part.length;
        }
    }
    return count;
}

/** Put the parts of each node where its slice begins, which comes to stand behind them. */
static void fill(struct multi *multi, const struct mcomp *grid, const struct submission *wanted, struct split_slice *of_node)
{
    uint64_t at = 0;
    for (size_t i = 0; i < wanted->operand; i++) {
        const struct mcomp_range *range = &wanted->ranges[i];
        struct split_part part;
        multi->ranges[i] = (struct span_range){range->address, range->length};
        for (uint64_t done = 0; done < range->length; done += part.length) {
            part = part_of(grid, range, done);
            part.at = at + done;
            multi->parts[of_node[split_node(&grid->segment, part.address)].first++] = part;
        }
        at += range->length;
    }
}

bool multi_plan(struct op *op, const struct submission *wanted)
{
    const struct mcomp *grid = op->queue->grid;
    struct split_slice of_node[GRID_NODES_MAX];
    uint32_t nodes = config_listed_nodes(&grid->config);
    memset(of_node, 0, nodes * sizeof *of_node);
    size_t parts = measure(grid, wanted, of_node), ranges = wanted->operand;
    struct multi *multi = op->multi = malloc(sizeof *multi + ranges * sizeof *multi->ranges + parts * sizeof *multi->parts);
    if (!multi)
        return false;
    multi->range_count = ranges;
    multi->ranges = (struct span_range *)(multi + 1);
    multi->parts = (struct split_part *)(multi->ranges + ranges);
    for (uint32_t node = 0, first = 0; node < nodes; node++) {
        uint32_t count = of_node[node].first;
        of_node[node].first = first;
        first += count;
    }
    fill(multi, grid, wanted, of_node);
    for (uint32_t node = 0, first = 0; node < nodes; first = of_node[node++].first) {
        struct piece *piece = of_node[node].length > 0 ? plan_add_piece(op, node) : NULL;
        if (!piece && of_node[node].length > 0)
            return false;
        if (!piece)
            continue;
        piece->length = of_node[node].length;
        piece->multi.first = first;
        conn_append(piece->conn, piece);
    }
    if (wanted->length == 0)
        op_set_deadline(op, 0); /* nothing to do: the next run says so */
    return true;
}

/* ---- requests and answers ---- */

/** The messages of all parts of a piece. false: no memory. */
static bool build(Mcomp__V1__Multi *multi, const struct piece *piece, struct arena *arena)
{
    const struct split_part *parts = piece->op->multi->parts;
    struct split_slice slice = piece_slice(piece);
    struct split_part part;
    size_t kinds[2] = {0}; /* reads, writes */
    while (split_take_part(parts, &slice, &part))
        kinds[part.write]++;
    Mcomp__V1__Read *read = arena_alloc(arena, kinds[0] * sizeof *read);
    Mcomp__V1__Write *write = arena_alloc(arena, kinds[1] * sizeof *write);
    multi->reads = arena_alloc(arena, kinds[0] * sizeof(Mcomp__V1__Read *));
    multi->writes = arena_alloc(arena, kinds[1] * sizeof(Mcomp__V1__Write *));
    if (!read || !write || !multi->reads || !multi->writes)
        return false;
    slice = piece_slice(piece);
    while (split_take_part(parts, &slice, &part)) {
        if (part.write) {
            mcomp__v1__write__init(write);
            write->address = part.address;
            write->data = (ProtobufCBinaryData){part.length, part.buffer};
            multi->writes[multi->n_writes++] = write++;
        } else {
            mcomp__v1__read__init(read);
            read->address = part.address;
            read->length = part.length;
            multi->reads[multi->n_reads++] = read++;
        }
    }
    return true;
}

uint8_t *multi_encode(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    Mcomp__V1__Multi multi = MCOMP__V1__MULTI__INIT;
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    struct arena *arena = &piece->conn->queue->send_arena;
    request.op_case = MCOMP__V1__REQUEST__OP_MULTI;
    request.multi = &multi;
    uint8_t *end = build(&multi, piece, arena) ? piece_put_request(out, piece, timeout_ms, &request) : NULL;
    piece->changes = multi.n_writes > 0;
    arena_reset(arena);
    return end;
}

bool multi_handle_response(struct piece *piece, const struct wire_response *response)
{
    const Mcomp__V1__MultiResult *result = response->full->multi;
    for (int copy = 0; copy < 2; copy++) { /* once all has been seen to fit */
        struct split_slice slice = piece_slice(piece);
        struct split_part part;
        size_t n = 0;
        while (split_take_part(piece->op->multi->parts, &slice, &part)) {
            if (part.write)
                continue;
            if (n == result->n_data || result->data[n].len != part.length)
                return false;
            if (copy)
                memcpy(part.buffer, result->data[n].data, part.length);
            n++;
        }
        if (n != result->n_data)
            return false;
    }
    return true;
}
