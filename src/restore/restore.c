/* SPDX-License-Identifier: Apache-2.0 */
/* A single thread reads a window of the file, queues its pages, and reads a window for the next node while they are in
 * flight. A slot holds a window's pages until the node has stored them. Each node has a few slots in flight.
 *
 * A node is complete only if one server process has stored all of its pages. If the server restarts or fails over
 * before that, the node's transfer starts over. */
#include "restore/restore.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "restore/image.h"
#include "restore/live_grid.h"

#define SLOTS_PER_NODE 6u /* snapshot windows in flight per node; enough to overlap reading, sending and storing */
#define SLOTS_MAX 96u     /* limit on the windows in flight to all nodes, which take 24 MiB */
#define ZEROS_MAX (UINT64_C(16) << 20) /* zero bytes per message */
#define ATTEMPTS_MAX 32u               /* maximum transfer attempts per node */
/* keepalive interval; a node treats the restore as abandoned after 60 s of silence */
#define KEEPALIVE_NS UINT64_C(10000000000)

/** A buffer for one window (chunk) of the snapshot while it is in flight to a node. */
struct window_slot {
    struct restore *restore;
    uint32_t node;
    uint32_t pending; /* outstanding requests; 0 if the slot is free */
    uint64_t bytes;
    uint8_t *buffer; /* owned, SNAPSHOT_ROOM_BYTES */
};

enum transfer_phase {
    TRANSFER_SENDING,
    TRANSFER_STALE,      /* the server process changed; restart once nothing is in flight */
    TRANSFER_RESTARTING, /* a new RestoreBegin is in flight */
    TRANSFER_COMPLETE
};

/** The state of the transfer to one node. */
struct node_transfer {
    struct restore *restore;
    enum transfer_phase phase;
    uint64_t begin, next_address, end; /* the node's address range, and the next address to read */
    uint64_t done;                     /* bytes acknowledged */
    uint64_t previous_id;              /* id of the node's previous restore */
    uint64_t last_reply_ns;            /* monotonic time of the last response */
    uint32_t in_flight;                /* slots and control requests in flight */
    uint32_t attempts;
};

struct restore {
    const struct restore_plan *plan;
    struct restore_result *result;
    struct mcomp_queue *queue; /* owned */
    struct image image;
    uint64_t id;
    uint32_t nodes, timeout_ms;
    uint32_t waiting; /* outstanding control requests */
    uint32_t ok_replies;
    bool failed;                 /* the error is in result->error */
    struct node_transfer *lanes; /* owned */
    struct window_slot *slots;   /* owned */
    uint32_t slot_count, free_slots;
};

/* ---- failures ---- */

/** Fails the restore. Only the first error is recorded. */
static void fail(struct restore *restore, const struct mcomp_error *error)
{
    if (!restore->failed)
        restore->result->error = *error;
    restore->result->error.span_count = 0; /* drop the per-range outcomes, which are useless while nothing is served */
    restore->failed = true;
}

static void fail_with_err(struct restore *restore, const struct err *err)
{
    struct mcomp_error error = {.status = err->code, .sys_errno = err->sys_errno, .node = MCOMP_NO_NODE};
    snprintf(error.text, sizeof error.text, "%s", err->text);
    fail(restore, &error);
}

static void fail_with_completion(struct restore *restore, const struct mcomp_completion *completion)
{
    struct mcomp_error error = {.status = completion->status, .node = MCOMP_NO_NODE};
    fail(restore, completion->error ? completion->error : &error);
}

/* ---- waiting ---- */

/** Flushes the queue, waits for an event and runs completions. Returns false on failure or interruption. */
static bool process_events(struct restore *restore)
{
    const struct restore_plan *plan = restore->plan;
    struct pollfd fds[] = {{.fd = mcomp_queue_fd(restore->queue), .events = POLLIN},
                           {.fd = plan->stop_fd, .events = POLLIN}};
    struct err err;
    mcomp_queue_flush(restore->queue);
    if (poll(fds, sizeof fds / sizeof *fds, -1) < 0 && errno != EINTR)
        fail_with_err(restore, (err_sys(&err, errno, "wait for the grid"), &err));
    if (plan->stopped(plan->arg))
        fail_with_err(restore, (err_set(&err, MCOMP_CANCELLED, "interrupted"), &err));
    if (!restore->failed)
        (void)mcomp_queue_run(restore->queue, 0);
    return !restore->failed;
}

/** Returns true if the node is being restored. */
static bool is_selected(const struct restore *restore, uint32_t node)
{
    return !restore->plan->only || restore->plan->only[node];
}

static uint32_t node_of(const struct node_transfer *transfer)
{
    return (uint32_t)(transfer - transfer->restore->lanes);
}

static void on_control_reply(void *arg, const struct mcomp_completion *completion)
{
    struct node_transfer *transfer = arg;
    struct restore *restore = transfer->restore;
    restore->waiting--;
    transfer->last_reply_ns = clock_mono_ns();
    if (completion->status == MCOMP_OK)
        restore->ok_replies++;
    else
        fail_with_completion(restore, completion);
}

/** Calls `submit_request` for each selected node in [first, end) and waits for all responses. Its callback must
 *  decrement restore->waiting. */
static bool call_nodes(struct restore *restore, uint32_t first, uint32_t end,
                       enum mcomp_status (*submit_request)(struct node_transfer *transfer, struct mcomp_error *error))
{
    struct mcomp_error error;
    restore->ok_replies = 0;
    for (uint32_t node = first; node < end && !restore->failed; node++) {
        if (!is_selected(restore, node))
            continue;
        if (submit_request(&restore->lanes[node], &error) == MCOMP_OK)
            restore->waiting++;
        else
            fail(restore, &error);
    }
    while (!restore->failed && restore->waiting > 0)
        (void)process_events(restore);
    return !restore->failed;
}

/* ---- control requests ---- */

static enum mcomp_status submit_begin(struct node_transfer *transfer, mcomp_callback callback,
                                      struct mcomp_error *error)
{
    const struct restore *restore = transfer->restore;
    struct snapshot_reader *reader = restore->plan->reader;
    struct mcomp_restore params = {.id = restore->id};
    if (reader) {
        params.file = snapshot_reader_identity(reader);
        params.round = snapshot_reader_header(reader)->round;
    }
    return mcomp_queue_restore_nodes(restore->queue, node_of(transfer), &params, restore->nodes, restore->plan->lost,
                                     restore->timeout_ms, callback, transfer, error);
}

static enum mcomp_status send_begin(struct node_transfer *transfer, struct mcomp_error *error)
{
    transfer->attempts++;
    return submit_begin(transfer, on_control_reply, error);
}

static void on_complete_reply(void *arg, const struct mcomp_completion *completion)
{
    struct node_transfer *transfer = arg;
    if (completion->status != MCOMP_FAILED_PRECONDITION) {
        transfer->phase = completion->status == MCOMP_OK ? TRANSFER_COMPLETE : transfer->phase;
        on_control_reply(arg, completion);
        return;
    }
    transfer->phase = TRANSFER_STALE;
    transfer->restore->waiting--;
}

static enum mcomp_status send_complete(struct node_transfer *transfer, struct mcomp_error *error)
{
    const struct restore *restore = transfer->restore;
    return mcomp_queue_restore_end(restore->queue, node_of(transfer), restore->id, MCOMP_RESTORE_COMPLETE,
                                   restore->timeout_ms, on_complete_reply, transfer, error);
}

static enum mcomp_status send_start_serving(struct node_transfer *transfer, struct mcomp_error *error)
{
    const struct restore *restore = transfer->restore;
    return mcomp_queue_restore_end(restore->queue, node_of(transfer), restore->id, MCOMP_RESTORE_SERVE,
                                   restore->timeout_ms, on_control_reply, transfer, error);
}

/* ---- server restarts and failover ---- */

/** Records each node's last restore id, so that we can later detect a competing restore. */
static bool save_previous_ids(struct restore *restore)
{
    struct mcomp_node_status status;
    struct mcomp_error error;
    for (uint32_t node = 0; node < restore->nodes && !restore->failed; node++) {
        if (!is_selected(restore, node))
            continue;
        if (mcomp_node_status(restore->plan->grid, node, &status, restore->timeout_ms, &error) == MCOMP_OK)
            restore->lanes[node].previous_id = status.restore_id;
        else
            fail(restore, &error);
    }
    return !restore->failed;
}

static void on_restart_reply(void *arg, const struct mcomp_completion *completion)
{
    struct node_transfer *transfer = arg;
    transfer->in_flight--;
    transfer->phase = TRANSFER_SENDING;
    transfer->next_address = transfer->begin;
    transfer->done = 0;
    transfer->last_reply_ns = clock_mono_ns();
    if (completion->status != MCOMP_OK)
        fail_with_completion(transfer->restore, completion);
}

/** Restarts the node's transfer, unless another restore has replaced ours in the meantime. */
static void restart_transfer(struct node_transfer *transfer)
{
    struct restore *restore = transfer->restore;
    struct mcomp_node_status status;
    struct mcomp_error error;
    struct err err;
    uint32_t node = node_of(transfer);
    if (mcomp_node_status(restore->plan->grid, node, &status, restore->timeout_ms, &error) != MCOMP_OK) {
        fail(restore, &error);
        return;
    }
    bool is_ours = status.restore_id == restore->id && status.restore_state != MCOMP_RESTORE_STATE_NONE;
    bool lost = status.restore_id == 0 && status.restore_state == MCOMP_RESTORE_STATE_LOST;
    if (!is_ours && !lost && status.restore_id != transfer->previous_id)
        fail_with_err(restore, (err_set(&err, MCOMP_FAILED_PRECONDITION,
                                        "node %" PRIu32 " has been restored from another snapshot meanwhile", node),
                                &err));
    else if (transfer->attempts == ATTEMPTS_MAX)
        fail_with_err(restore, (err_set(&err, MCOMP_UNAVAILABLE,
                                        "the server of node %" PRIu32 " was restarted again and again", node),
                                &err));
    if (restore->failed)
        return;
    transfer->phase = TRANSFER_RESTARTING;
    transfer->attempts++;
    transfer->in_flight++;
    if (submit_begin(transfer, on_restart_reply, &error) != MCOMP_OK) {
        transfer->in_flight--;
        fail(restore, &error);
    }
}

static void on_keepalive(void *arg, const struct mcomp_completion *completion)
{
    struct node_transfer *transfer = arg;
    transfer->in_flight--;
    transfer->last_reply_ns = clock_mono_ns();
    if (completion->status == MCOMP_FAILED_PRECONDITION)
        transfer->phase = TRANSFER_STALE;
    else if (completion->status != MCOMP_OK)
        fail_with_completion(transfer->restore, completion);
}

/** Sends a keepalive, if one is due, to a node that has all its data while others are still receiving. */
static void send_keepalive_if_due(struct node_transfer *transfer)
{
    struct restore *restore = transfer->restore;
    struct mcomp_error error;
    if (transfer->in_flight > 0 || clock_mono_ns() < transfer->last_reply_ns + KEEPALIVE_NS)
        return;
    transfer->in_flight++;
    enum mcomp_status status =
        transfer->phase == TRANSFER_COMPLETE
            ? mcomp_queue_restore_end(restore->queue, node_of(transfer), restore->id, MCOMP_RESTORE_COMPLETE,
                                      restore->timeout_ms, on_keepalive, transfer, &error)
            : mcomp_queue_restore_data(restore->queue, restore->id, transfer->begin, NULL, 0, 0, restore->timeout_ms,
                                       on_keepalive, transfer, &error);
    if (status == MCOMP_OK)
        return;
    transfer->in_flight--;
    fail(restore, &error);
}

/* ---- data ---- */

static void on_data_reply(void *arg, const struct mcomp_completion *completion)
{
    struct window_slot *slot = arg;
    struct restore *restore = slot->restore;
    struct node_transfer *transfer = &restore->lanes[slot->node];
    if (completion->status == MCOMP_FAILED_PRECONDITION)
        transfer->phase = TRANSFER_STALE;
    else if (completion->status != MCOMP_OK)
        fail_with_completion(restore, completion);
    if (--slot->pending > 0)
        return;
    transfer->done += slot->bytes;
    transfer->last_reply_ns = clock_mono_ns();
    transfer->in_flight--;
    restore->free_slots++;
}

static void submit(struct restore *restore, struct window_slot *slot, uint64_t address, const uint8_t *data,
                   uint64_t bytes, uint64_t zeros)
{
    struct mcomp_error error;
    slot->pending++;
    restore->result->stored_bytes += bytes;
    restore->result->zeroed_bytes += zeros;
    if (mcomp_queue_restore_data(restore->queue, restore->id, address, data, bytes, zeros, restore->timeout_ms,
                                 on_data_reply, slot, &error) == MCOMP_OK)
        return;
    slot->pending--;
    fail(restore, &error);
}

/** Sends pages [from, end) of a window, one request per run of stored pages and the zeros after it. `data` holds all
 *  stored pages of the window. */
static void submit_pages(struct restore *restore, struct window_slot *slot, uint64_t window, uint32_t from,
                         uint32_t end, uint64_t pages, const uint8_t *data)
{
    data += (size_t)__builtin_popcountll(pages & ((UINT64_C(1) << from) - 1)) * SNAPSHOT_PAGE_BYTES;
    for (uint32_t page = from; page < end && !restore->failed;) {
        uint32_t begin = page, stored;
        while (page < end && pages >> page & 1)
            page++;
        stored = page - begin;
        while (page < end && !(pages >> page & 1))
            page++;
        submit(restore, slot, window + (uint64_t)begin * SNAPSHOT_PAGE_BYTES, data,
               (uint64_t)stored * SNAPSHOT_PAGE_BYTES, (uint64_t)(page - begin - stored) * SNAPSHOT_PAGE_BYTES);
        data += (size_t)stored * SNAPSHOT_PAGE_BYTES;
    }
}

static struct window_slot *find_free_slot(struct restore *restore)
{
    for (uint32_t i = 0; i < restore->slot_count; i++)
        if (restore->slots[i].pending == 0)
            return &restore->slots[i];
    return NULL;
}

/** Sends one window of the file, or zeros up to the next window, stopping at *end. Sets *end to the address after the
 *  sent range. */
static enum mcomp_status send_window(struct restore *restore, const struct node_transfer *transfer,
                                     struct window_slot *slot, uint64_t *end, struct err *err)
{
    struct snapshot_reader *reader = restore->plan->reader;
    uint64_t window = UINT64_MAX, pages = 0;
    const uint8_t *data;
    enum mcomp_status status = reader ? snapshot_reader_next(reader, transfer->next_address, &window, err) : MCOMP_OK;
    if (status != MCOMP_OK)
        return status;
    if (window > transfer->next_address) {
        *end = MIN(MIN(*end, window), transfer->next_address + ZEROS_MAX);
        submit(restore, slot, transfer->next_address, NULL, 0, *end - transfer->next_address);
        return MCOMP_OK;
    }
    *end = MIN(*end, window + chunk_window_bytes(snapshot_reader_header(reader)->segment_size, window));
    status = snapshot_reader_pages(reader, window, slot->buffer, &pages, &data, err);
    if (status == MCOMP_OK)
        submit_pages(restore, slot, window, (uint32_t)((transfer->next_address - window) / SNAPSHOT_PAGE_BYTES),
                     (uint32_t)((*end - window) / SNAPSHOT_PAGE_BYTES), pages, data);
    return status;
}

/** Sends the pages in the slot's buffer. Zero pages at its end are sent as a count. */
static void submit_buffer(struct restore *restore, struct window_slot *slot, uint64_t address, uint64_t bytes)
{
    static const uint8_t zeros[SNAPSHOT_PAGE_BYTES];
    uint64_t stored = bytes;
    while (stored > 0 && memcmp(slot->buffer + stored - sizeof zeros, zeros, sizeof zeros) == 0)
        stored -= sizeof zeros;
    submit(restore, slot, address, slot->buffer, stored, bytes - stored);
}

/** Sends the next range of a node's data. */
static void send_next(struct restore *restore, struct node_transfer *transfer, struct window_slot *slot)
{
    uint64_t end = transfer->end, changed_end,
             changed = image_next_changed_range(&restore->image, transfer->next_address, &changed_end);
    enum mcomp_status status;
    struct err err;
    if (changed == transfer->next_address) {
        end = MIN(MIN(end, changed_end), transfer->next_address + SNAPSHOT_CHUNK_BYTES);
        status = image_read(&restore->image, transfer->next_address, end - transfer->next_address, slot->buffer, &err);
        if (status == MCOMP_OK)
            submit_buffer(restore, slot, transfer->next_address, end - transfer->next_address);
    } else {
        end = MIN(end, changed);
        status = send_window(restore, transfer, slot, &end, &err);
    }
    if (status != MCOMP_OK) {
        restore->result->file_bad = !restore->failed && status != MCOMP_RESOURCE_EXHAUSTED;
        fail_with_err(restore, &err);
    }
    slot->bytes = end - transfer->next_address;
    transfer->next_address = end;
}

/** Restarts the transfer or sends a keepalive if needed. Returns true if the node can accept more data. */
static bool prepare_to_send(struct node_transfer *transfer)
{
    if (transfer->phase == TRANSFER_STALE && transfer->in_flight == 0)
        restart_transfer(transfer);
    if (transfer->phase == TRANSFER_COMPLETE ||
        (transfer->phase == TRANSFER_SENDING && transfer->next_address == transfer->end &&
         transfer->begin < transfer->end))
        send_keepalive_if_due(transfer);
    return transfer->phase == TRANSFER_SENDING && transfer->next_address < transfer->end &&
           transfer->in_flight < SLOTS_PER_NODE;
}

/** Fills the free slots, serving the nodes round-robin. Returns false once all data has been read. */
static bool fill_slots(struct restore *restore)
{
    bool more = true, any = false;
    while (more && restore->free_slots > 0 && !restore->failed) {
        more = false;
        for (uint32_t node = 0; node < restore->nodes && restore->free_slots > 0 && !restore->failed; node++) {
            struct node_transfer *transfer = &restore->lanes[node];
            if (!prepare_to_send(transfer) || restore->failed)
                continue;
            struct window_slot *slot = find_free_slot(restore);
            slot->node = node;
            send_next(restore, transfer, slot);
            if (slot->pending > 0) {
                restore->free_slots--;
                transfer->in_flight++;
            }
            mcomp_queue_flush(restore->queue);
            more = true;
        }
    }
    for (uint32_t node = 0; node < restore->nodes; node++)
        any |= restore->lanes[node].phase != TRANSFER_COMPLETE &&
               (restore->lanes[node].phase != TRANSFER_SENDING ||
                restore->lanes[node].next_address < restore->lanes[node].end);
    return any;
}

static void show_progress(const struct restore *restore)
{
    uint64_t done = 0;
    for (uint32_t node = 0; node < restore->nodes; node++)
        done += restore->lanes[node].done;
    if (restore->plan->progress)
        restore->plan->progress(restore->plan->arg, done);
}

static bool send_all(struct restore *restore)
{
    while (!restore->failed && (fill_slots(restore) || restore->free_slots < restore->slot_count)) {
        show_progress(restore);
        (void)process_events(restore);
    }
    return !restore->failed;
}

/* ---- driver ---- */

static enum mcomp_status open_transfers(struct restore *restore, struct err *err)
{
    uint64_t k = mcomp_segment_size(restore->plan->grid);
    restore->slot_count = restore->free_slots = (uint32_t)MIN((uint64_t)restore->nodes * SLOTS_PER_NODE, SLOTS_MAX);
    restore->lanes = calloc(restore->nodes, sizeof *restore->lanes);
    restore->slots = calloc(restore->slot_count, sizeof *restore->slots);
    bool ok = restore->lanes && restore->slots;
    for (uint32_t i = 0; ok && i < restore->slot_count; i++) {
        restore->slots[i].restore = restore;
        restore->slots[i].buffer = malloc(SNAPSHOT_ROOM_BYTES);
        ok = restore->slots[i].buffer != NULL;
    }
    for (uint32_t i = 0; ok && i < restore->nodes; i++)
        restore->lanes[i] = (struct node_transfer){.restore = restore,
                                                   .begin = i * k,
                                                   .next_address = i * k,
                                                   .end = is_selected(restore, i) ? (i + 1) * k : i * k};
    while (ok && restore->id == 0)
        ok = getrandom(&restore->id, sizeof restore->id, 0) == (ssize_t)sizeof restore->id;
    return ok ? MCOMP_OK
              : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory, or no random number, for the restore");
}

static void open_resources(struct restore *restore)
{
    struct mcomp *grid = restore->plan->grid;
    struct mcomp_error error;
    struct err err;
    enum mcomp_status status = open_transfers(restore, &err);
    if (status == MCOMP_OK) {
        status = image_open(&restore->image, restore->plan->reader, mcomp_segment_size(grid), mcomp_nodes(grid),
                            restore->nodes, &err);
        restore->result->file_bad = status != MCOMP_OK && status != MCOMP_RESOURCE_EXHAUSTED;
    }
    if (status == MCOMP_OK && restore->plan->needs_all_regions && restore->image.lacks_space)
        status = err_set(&err, MCOMP_FAILED_PRECONDITION,
                         "the snapshot needs larger nodes, such as its own with segment_size = %" PRIu64
                         ". In this grid, %.300s",
                         snapshot_reader_header(restore->plan->reader)->segment_size, restore->image.problem);
    if (status == MCOMP_OK && restore->plan->names)
        status = image_set_directory(&restore->image, restore->plan->names, &err);
    if (status != MCOMP_OK)
        fail_with_err(restore, &err);
    else if (mcomp_queue_open(grid, &restore->queue, &error) != MCOMP_OK)
        fail(restore, &error);
}

static void close_resources(struct restore *restore)
{
    mcomp_queue_close(restore->queue); /* runs the callbacks of requests in flight */
    image_close(&restore->image);
    for (uint32_t i = 0; restore->slots && i < restore->slot_count; i++)
        free(restore->slots[i].buffer);
    free(restore->slots);
    free(restore->lanes);
}

static bool needs_restart(const struct restore *restore)
{
    uint32_t node = 0;
    while (node < restore->nodes && restore->lanes[node].phase != TRANSFER_STALE)
        node++;
    return node < restore->nodes;
}

static bool confirm_change(struct restore *restore)
{
    const struct restore_plan *plan = restore->plan;
    struct err err;
    if (plan->may_change && !plan->may_change(plan->arg, &err))
        fail_with_err(restore, &err);
    return !restore->failed;
}

/** Adjusts the image to where the structures are now. The restore must have begun, so that the other nodes can resolve
 *  a cutover that is in doubt. */
static bool adjust_placement(struct restore *restore)
{
    struct err err;
    if (restore->plan->follows_migrations && live_grid_adjust_image(restore->plan, &restore->image, &err) != MCOMP_OK) {
        restore->result->file_bad = restore->image.file_is_damaged;
        fail_with_err(restore, &err);
    }
    return !restore->failed;
}

/** Transfers data until all nodes are complete. The first node is contacted alone, so that the loser of two concurrent
 *  restores is refused there before it closes any other node. */
static bool transfer_all(struct restore *restore)
{
    uint32_t first = 0;
    while (first + 1 < restore->nodes && !is_selected(restore, first))
        first++;
    if (!save_previous_ids(restore) || !call_nodes(restore, 0, first + 1, send_begin) ||
        !call_nodes(restore, first + 1, restore->nodes, send_begin) || !confirm_change(restore) ||
        !adjust_placement(restore))
        return false;
    restore->result->effect = RESTORE_PARTIAL;
    do {
        if (!send_all(restore) || !call_nodes(restore, 0, restore->nodes, send_complete))
            return false;
    } while (needs_restart(restore));
    return true;
}

void restore_run(const struct restore_plan *plan, enum restore_mode mode, uint64_t id, struct restore_result *result)
{
    struct restore restore = {.plan = plan,
                              .result = result,
                              .id = mode == RESTORE_FINISH ? id : 0,
                              .nodes = plan->nodes,
                              .timeout_ms = plan->timeout_ms};
    uint64_t begin_ns = clock_mono_ns();
    *result = (struct restore_result){.effect = mode == RESTORE_FINISH ? RESTORE_PARTIAL : RESTORE_UNTOUCHED};
    open_resources(&restore);
    if (!restore.failed && (mode == RESTORE_FINISH || transfer_all(&restore))) {
        if (call_nodes(&restore, 0, restore.nodes, send_start_serving))
            result->effect = RESTORE_DONE;
        result->serving = restore.ok_replies;
    }
    snprintf(result->regions_problem, sizeof result->regions_problem, "%s", restore.image.problem);
    close_resources(&restore);
    result->elapsed_ns = clock_mono_ns() - begin_ns;
}

/* ---- preflight checks ---- */

enum mcomp_status restore_verify(const struct restore_plan *plan, struct err *err)
{
    struct snapshot_reader *reader = plan->reader;
    uint64_t segment_size = snapshot_reader_header(reader)->segment_size, window = 0, pages;
    const uint8_t *data;
    uint8_t *buffer = malloc(SNAPSHOT_ROOM_BYTES);
    if (!buffer)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "not enough memory to verify a snapshot");
    enum mcomp_status status = snapshot_reader_next(reader, 0, &window, err);
    while (status == MCOMP_OK && window != UINT64_MAX) {
        status = snapshot_reader_pages(reader, window, buffer, &pages, &data, err);
        if (status == MCOMP_OK && plan->stopped(plan->arg))
            status = err_set(err, MCOMP_CANCELLED, "interrupted");
        if (status == MCOMP_OK)
            status = snapshot_reader_next(reader, window + chunk_window_bytes(segment_size, window), &window, err);
    }
    free(buffer);
    return status;
}

enum mcomp_status restore_probe(const struct restore_plan *plan, enum restore_mode *mode, uint64_t *id,
                                struct mcomp_error *error)
{
    struct mcomp_node_status node;
    uint64_t identity = snapshot_reader_identity(plan->reader);
    uint32_t complete = 0;
    bool same = true;
    *id = 0;
    for (uint32_t i = 0; i < plan->nodes; i++) {
        enum mcomp_status status = mcomp_node_status(plan->grid, i, &node, plan->timeout_ms, error);
        if (status != MCOMP_OK)
            return status;
        bool is_complete =
            node.restore_state == MCOMP_RESTORE_STATE_COMPLETE || node.restore_state == MCOMP_RESTORE_STATE_NONE;
        *id = i == 0 ? node.restore_id : *id;
        same = same && is_complete && node.restore_id != 0 && node.restore_id == *id && node.restore_file == identity;
        complete += node.restore_state == MCOMP_RESTORE_STATE_COMPLETE;
    }
    /* Nodes are told to serve only after all have the data. So if each node is either complete or serving, the transfer
     * has finished on all of them. */
    *mode = same && complete > 0 ? RESTORE_FINISH : RESTORE_FULL;
    return MCOMP_OK;
}
