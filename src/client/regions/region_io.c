/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/region_io.h"

#include "base/time_units.h"
#include "client/call.h"
#include "client/direct/direct_read.h"
#include "client/op.h"
#include "client/submit.h"
#include "client/txn/txn.h"
#include "mcomp_region.h"

/* ---- epochs ---- */

/** Returns the epoch in the node's header, or 0 if the node is not local. It includes the segment's id, because the
 *  direct-read token starts again in new memory. */
static ALWAYS_INLINE uint64_t local_epoch(const struct mcomp *grid, uint32_t node)
{
    const struct layout_header *header = atomic_load(&grid->reader[node])->header;
    return header->fixed.id + atomic_load(&header->reading.allowed);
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

bool region_io_has_lost_direct_reads(const struct mcomp *grid, uint32_t node, const struct region_epoch *epoch)
{
    uint64_t verified = atomic_load_explicit(&epoch->local, memory_order_relaxed);
    return verified != 0 && verified != local_epoch(grid, node);
}

struct epoch_outputs {
    _Atomic uint64_t *epoch;
    bool *is_viewed;
};

static bool handle_new_epoch(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct epoch_outputs *outputs = query->arg;
    atomic_store(outputs->epoch, response->new_region_epoch->region_epoch);
    if (outputs->is_viewed && response->new_region_epoch->is_viewed)
        *outputs->is_viewed = true;
    return true;
}

enum mcomp_status region_io_fetch_epoch(struct mcomp *grid, uint32_t node, uint32_t timeout_ms,
                                        struct mcomp_error *error)
{
    return node_status_query(grid, node, NULL, NULL, timeout_ms, error); /* the Hello response carries the epoch */
}

enum mcomp_status region_io_renew_epoch(struct mcomp *grid, uint32_t node, uint64_t address, uint64_t bytes,
                                        bool *is_viewed, uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__NewRegionEpoch request = MCOMP__V1__NEW_REGION_EPOCH__INIT;
    request.address = address;
    request.length = bytes;
    return call_node(grid, WIRE_OP_NEW_REGION_EPOCH, node, &request, handle_new_epoch,
                     &(struct epoch_outputs){&grid->region_epochs[node], is_viewed}, timeout_ms, error);
}

enum mcomp_status mcomp_region_doubt(struct mcomp *grid, uint32_t node, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    return region_io_renew_epoch(grid, node, 0, 0, NULL, timeout_ms, error ? error : &local_error);
}

/* ---- deadlines ---- */

uint64_t region_io_deadline_ns(const struct mcomp *grid, uint32_t timeout_ms)
{
    uint64_t ms = timeout_ms == MCOMP_TIMEOUT_DEFAULT ? grid->timeout_ms : timeout_ms;
    return ms == MCOMP_NO_TIMEOUT ? NEVER : clock_mono_ns() + ms * NS_PER_MS;
}

uint32_t region_io_remaining_ms(uint64_t deadline_ns)
{
    uint64_t now_ns = clock_mono_ns();
    if (deadline_ns == NEVER)
        return MCOMP_NO_TIMEOUT;
    return deadline_ns > now_ns ? (uint32_t)((deadline_ns - now_ns + NS_PER_MS - 1) / NS_PER_MS) : 1;
}

enum mcomp_status region_io_check_retry(uint64_t deadline_ns, const char *reason, struct mcomp_error *error)
{
    if (clock_mono_ns() < deadline_ns)
        return MCOMP_OK;
    return error_set(error, MCOMP_DEADLINE_EXCEEDED, 0, MCOMP_NO_NODE,
                     "timed out while %s: try again, or allow more time", reason);
}

/* ---- transferring data ---- */

bool region_io_read_direct(struct mcomp *grid, uint64_t address, void *buffer, uint64_t length,
                           const struct region_epoch *epoch)
{
    uint64_t verified = atomic_load_explicit(&epoch->local, memory_order_relaxed);
    if (verified == 0 || !(length == sizeof(uint64_t) ? direct_read(grid, address, buffer, sizeof(uint64_t))
                                                      : direct_read_with_retries(grid, address, buffer, length)))
        return false;
    /* epochs are never reused, so an unchanged epoch was also valid during the read */
    return local_epoch(grid, split_node(&grid->segment, address)) == verified;
}

static struct submission build_submission(bool write, uint64_t address, void *data, uint64_t length,
                                          const struct region_epoch *epochs)
{
    return (struct submission){.kind = (enum wire_op)(write ? OP_REGION_WRITE : OP_REGION_READ),
                               .address = address,
                               .length = length,
                               .data = data,
                               .epochs = epochs};
}

enum mcomp_status region_io_transfer(struct mcomp *grid, bool write, uint64_t address, void *data, uint64_t length,
                                     const struct region_epoch *epochs, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission submission = build_submission(write, address, data, length, epochs);
    return call_sync(grid, &submission, timeout_ms, NULL, error);
}

bool region_io_retries_writes(const struct mcomp *grid)
{
    return grid->retry_writes;
}

enum mcomp_status region_io_transfer_async(struct mcomp_queue *queue, bool write, uint64_t address, void *data,
                                           uint64_t length, const struct region_epoch *epochs, uint32_t timeout_ms,
                                           mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct submission submission = build_submission(write, address, data, length, epochs);
    return submit_async(queue, &submission, timeout_ms, callback, arg, error);
}

/* ---- operation table entries ---- */

bool region_plan(struct op *op, const struct submission *submission)
{
    struct piece *piece;
    if (!plan_range(op, submission))
        return false;
    TAILQ_FOREACH (piece, &op->pieces, of_op)
        piece->range.region_epoch = atomic_load(&submission->epochs[piece->conn->node].remote);
    return true;
}

/** Converts an epoch for the wire. An unknown epoch becomes a value that the node rejects. */
static uint64_t wire_epoch(uint64_t epoch)
{
    return epoch == REGION_EPOCH_NONE ? 0 : epoch ? epoch : UINT64_MAX;
}

uint64_t region_io_request_epoch(const struct region_epoch *epoch)
{
    return wire_epoch(atomic_load(&epoch->remote));
}

void region_io_guard(struct mcomp_txn *txn, const struct region_epoch *epochs)
{
    txn->epochs = epochs;
}

/* ---- transactions that use offsets ---- */

void region_io_bind(struct mcomp_txn *txn, const struct region_txn_context *items)
{
    txn->region = items;
}

static bool spans_node(const struct region_txn_context *region, uint32_t node)
{
    return node >= region->first && node <= region->last;
}

uint64_t region_io_epoch_to_send(const struct mcomp_txn *txn, uint32_t node)
{
    const struct region_epoch *epochs =
        txn->region && spans_node(txn->region, node) ? txn->region->epochs : txn->epochs;
    return epochs ? region_io_request_epoch(&epochs[node]) : 0;
}

static enum mcomp_status verify_epochs(const struct mcomp_txn *txn, uint64_t deadline_ns, struct mcomp_error *error)
{
    const struct region_txn_context *region = txn->region;
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < txn->share_count && status == MCOMP_OK; i++) {
        uint32_t node = txn->shares[i].node;
        if (spans_node(region, node) && !region_io_is_current(txn->grid, node, &region->epochs[node]))
            status = region->confirm(region->region, node, region_io_remaining_ms(deadline_ns), error);
    }
    uint64_t address; /* recheck the size, since the region may have shrunk */
    return status == MCOMP_OK ? region->address(region->region, 0, txn->region_bytes, &address, error) : status;
}

enum mcomp_status region_io_commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct submission submission = {.kind = WIRE_OP_EXECUTE, .txn = txn};
    uint64_t deadline_ns = region_io_deadline_ns(txn->grid, timeout_ms);
    enum mcomp_status status;
    do { /* retry if a node's epoch has changed */
        txn_forget(txn);
        status = verify_epochs(txn, deadline_ns, error);
        if (status != MCOMP_OK)
            return status;
        status = call_sync(txn->grid, &submission, region_io_remaining_ms(deadline_ns), NULL, error);
        if (status != MCOMP_ABORTED || txn->result.outcome != MCOMP_TXN_NOT_DONE)
            return status;
        status = region_io_check_retry(deadline_ns, REGIONS_KEPT_CHANGING, error);
    } while (status == MCOMP_OK);
    return status;
}

/* ---- plain reads and writes ---- */

uint8_t *region_encode_read(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    return wire_put_region_read(out, piece->id, timeout_ms, wire_epoch(piece->range.region_epoch), piece->range.address,
                                piece->length);
}

uint8_t *region_encode_write(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    return piece_put_data(wire_put_region_write_header(out, piece->id, timeout_ms,
                                                       wire_epoch(piece->range.region_epoch), piece->range.address,
                                                       piece->length),
                          piece);
}
