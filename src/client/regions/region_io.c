/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/region_io.h"

#include "client/call.h"
#include "client/direct/direct_read.h"
#include "client/op.h"
#include "client/submit.h"
#include "client/txn/txn.h"
#include "mcomp_region.h"

/* ---- epochs ---- */

/** What readers of the node's memory have to find in its header. */
static uint64_t local_epoch(const struct mcomp *grid, uint32_t node)
{
    const struct reader *reader = atomic_load(&grid->reader[node]);
    return reader == &reader_none ? 0 : atomic_load(&reader->header->reading.allowed);
}

void region_io_get_epoch(struct mcomp *grid, uint32_t node, struct region_epoch *epoch)
{
    atomic_store(&epoch->remote, atomic_load(&grid->region_epochs[node]));
    atomic_store(&epoch->local, local_epoch(grid, node));
}

bool region_io_is_current(const struct mcomp *grid, uint32_t node, const struct region_epoch *epoch)
{
    uint64_t known = atomic_load(&epoch->remote);
    return known != 0 && known == atomic_load(&grid->region_epochs[node]);
}

static bool take_epoch(const struct query *query, const Mcomp__V1__Response *response)
{
    atomic_store((_Atomic uint64_t *)query->arg, response->new_region_epoch->region_epoch);
    return true;
}

enum mcomp_status region_io_ask_epoch(struct mcomp *grid, uint32_t node, bool renew, uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__NewRegionEpoch wanted = MCOMP__V1__NEW_REGION_EPOCH__INIT;
    if (!renew) /* Hello has told it */
        return node_status_ask(grid, node, NULL, NULL, timeout_ms, error);
    enum mcomp_status status = call_node(grid, WIRE_OP_NEW_REGION_EPOCH, node, &wanted, take_epoch, &grid->region_epochs[node], timeout_ms, error);
    return status == MCOMP_UNIMPLEMENTED ? MCOMP_OK : status; /* the node is older */
}

enum mcomp_status mcomp_region_doubt(struct mcomp *grid, uint32_t node, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error own;
    return region_io_ask_epoch(grid, node, true, timeout_ms, error ? error : &own);
}

/* ---- time ---- */

uint64_t region_io_end_ns(const struct mcomp *grid, uint32_t timeout_ms)
{
    uint64_t ms = timeout_ms == MCOMP_TIMEOUT_DEFAULT ? grid->timeout_ms : timeout_ms;
    return ms == MCOMP_NO_TIMEOUT ? NEVER : clock_mono_ns() + ms * 1000000u;
}

uint32_t region_io_left_ms(uint64_t end_ns)
{
    uint64_t now_ns = clock_mono_ns();
    if (end_ns == NEVER)
        return MCOMP_NO_TIMEOUT;
    return end_ns > now_ns ? (uint32_t)((end_ns - now_ns + 999999u) / 1000000u) : 1;
}

/* ---- bytes ---- */

bool region_io_read_here(struct mcomp *grid, uint64_t address, void *buffer, uint64_t length, const struct region_epoch *epoch)
{
    uint64_t allowed = atomic_load_explicit(&epoch->local, memory_order_relaxed);
    if (allowed == 0 || !(length == sizeof(uint64_t) ? local_read(grid, address, buffer, sizeof(uint64_t)) : local_read_slowly(grid, address, buffer, length)))
        return false;
    const struct reader *reader = atomic_load(&grid->reader[split_node(&grid->segment, address)]);
    return atomic_load(&reader->header->reading.allowed) == allowed; /* it never comes back, so it was the same during the read */
}

static struct submission submission_of(bool write, uint64_t address, void *data, uint64_t length, const struct region_epoch *epochs)
{
    return (struct submission){.kind = (enum wire_op)(write ? OP_REGION_WRITE : OP_REGION_READ), .address = address, .length = length, .data = data,
                               .epochs = epochs};
}

enum mcomp_status region_io_move(struct mcomp *grid, bool write, uint64_t address, void *data, uint64_t length, const struct region_epoch *epochs,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission wanted = submission_of(write, address, data, length, epochs);
    return call_now(grid, &wanted, timeout_ms, NULL, error);
}

enum mcomp_status region_io_move_later(struct mcomp_queue *queue, bool write, uint64_t address, void *data, uint64_t length,
                                       const struct region_epoch *epochs, uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct submission wanted = submission_of(write, address, data, length, epochs);
    return submit_later(queue, &wanted, timeout_ms, callback, arg, error);
}

/* ---- steps of the two operations ---- */

bool region_plan(struct op *op, const struct submission *wanted)
{
    struct piece *piece;
    if (!plan_range(op, wanted))
        return false;
    TAILQ_FOREACH(piece, &op->pieces, of_op)
        piece->range.region_epoch = atomic_load(&wanted->epochs[piece->conn->node].remote);
    return true;
}

/** An unknown epoch is refused. */
static uint64_t to_send(uint64_t epoch)
{
    return epoch == REGION_EPOCH_NONE ? 0 : epoch ? epoch : UINT64_MAX;
}

uint64_t region_io_request_epoch(const struct region_epoch *epoch)
{
    return to_send(atomic_load(&epoch->remote));
}

void region_io_guard(struct mcomp_txn *txn, const struct region_epoch *epochs)
{
    txn->epochs = epochs;
}

/* ---- transactions whose items have offsets ---- */

void region_io_bind(struct mcomp_txn *txn, const struct region_items *items)
{
    txn->region = items;
}

static bool lies_on(const struct region_items *region, uint32_t node)
{
    return node >= region->first && node <= region->last;
}

uint64_t region_io_epoch_to_send(const struct mcomp_txn *txn, uint32_t node)
{
    const struct region_epoch *epochs = txn->region && lies_on(txn->region, node) ? txn->region->epochs : txn->epochs;
    return epochs ? region_io_request_epoch(&epochs[node]) : 0;
}

static enum mcomp_status confirm(const struct mcomp_txn *txn, uint64_t end_ns, struct mcomp_error *error)
{
    const struct region_items *region = txn->region;
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < txn->share_count && status == MCOMP_OK; i++) {
        uint32_t node = txn->shares[i].node;
        if (lies_on(region, node) && !region_io_is_current(txn->grid, node, &region->epochs[node]))
            status = region->confirm(region->region, node, region_io_left_ms(end_ns), error);
    }
    uint64_t address; /* it may have become shorter */
    return status == MCOMP_OK ? region->address(region->region, 0, txn->region_bytes, &address, error) : status;
}

enum mcomp_status region_io_commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission wanted = {.kind = WIRE_OP_EXECUTE, .txn = txn};
    uint64_t end_ns = region_io_end_ns(txn->grid, timeout_ms);
    enum mcomp_status status;
    do { /* again if a node has another epoch by now */
        txn_forget(txn);
        status = confirm(txn, end_ns, error);
        if (status != MCOMP_OK)
            return status;
        status = call_now(txn->grid, &wanted, region_io_left_ms(end_ns), NULL, error);
    } while (status == MCOMP_ABORTED && txn->result.outcome == MCOMP_TXN_NOT_DONE);
    return status;
}

/* ---- plain reads and writes ---- */

uint8_t *region_encode_read(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    return wire_put_region_read(out, piece->id, timeout_ms, to_send(piece->range.region_epoch), piece->range.address, piece->length);
}

uint8_t *region_encode_write(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    return piece_put_data(wire_put_region_write_header(out, piece->id, timeout_ms, to_send(piece->range.region_epoch), piece->range.address, piece->length),
                          piece);
}
