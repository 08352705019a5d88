/* SPDX-License-Identifier: Apache-2.0 */
/* A single thread reads a window of the file, queues its pages, and reads a window for the next node while they are in flight. A slot holds a window's pages
 * until the node has stored them. Each node has a few slots in flight.
 *
 * A node is complete only if one server process has stored all of its pages. If the server restarts or fails over before that, the node's transfer starts
 * over. */
#include "restore/restore.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

#include "base/clock.h"
#include "restore/image.h"

#define SLOTS_PER_NODE 6u          /* windows in flight per node, enough to overlap reading, sending and storing */
#define SLOTS_MAX 96u             /* total for all nodes: 24 MiB */
#define ZEROS_MAX (UINT64_C(16) << 20) /* zero bytes per message */
#define STARTS_MAX 32u            /* attempts per node */
#define KEEPALIVE_NS UINT64_C(10000000000) /* keepalive interval; a node treats the restore as abandoned after 60 s of silence */

/** A buffer for one window in flight to a node. */
struct slot {
    struct restore *restore;
    uint32_t node;
    uint32_t pending; /* outstanding requests; 0 if the slot is free */
    uint64_t bytes;
    uint8_t *buffer;    /* owned, SNAPSHOT_ROOM_BYTES */
};

enum lane_phase {
    LANE_SENDING,
    LANE_STALE,   /* the server process changed; restart once nothing is in flight */
    LANE_RESTARTING, /* a new RestoreBegin is in flight */
    LANE_COMPLETE
};

/** The state of the transfer to one node. */
struct lane {
    struct restore *restore;
    enum lane_phase phase;
    uint64_t begin, at, end; /* the node's address range; `at` is the next address to read */
    uint64_t done;           /* bytes acknowledged */
    uint64_t previous_id;      /* id of the node's previous restore */
    uint64_t last_reply_ns;       /* monotonic time of the last response */
    uint32_t in_flight;      /* slots and control requests in flight */
    uint32_t starts;
};

struct restore {
    const struct restore_plan *plan;
    struct restore_result *result;
    struct mcomp_queue *queue; /* owned */
    struct image image;
    uint64_t id;
    uint32_t nodes, timeout_ms;
    uint32_t waiting;          /* outstanding control requests */
    uint32_t ok_replies;
    bool failed;               /* the error is in result->error */
    struct lane *lanes;        /* owned */
    struct slot *slots;        /* owned */
    uint32_t slot_count, free_slots;
};

/* ---- failures ---- */

/** Fails the restore. Only the first error is kept. */
static void fail(struct restore *restore, const struct mcomp_error *error)
{
    if (!restore->failed)
        restore->result->error = *error;
    restore->result->error.span_count = 0; /* per-range outcomes are useless while nothing is served */
    restore->failed = true;
}

static void fail_err(struct restore *restore, const struct err *err)
{
    struct mcomp_error error = {.status = err->code, .sys_errno = err->sys_errno, .node = MCOMP_NO_NODE};
    snprintf(error.text, sizeof error.text, "%s", err->text);
    fail(restore, &error);
}

static void fail_completion(struct restore *restore, const struct mcomp_completion *completion)
{
    struct mcomp_error error = {.status = completion->status, .node = MCOMP_NO_NODE};
    fail(restore, completion->error ? completion->error : &error);
}

/* ---- waiting ---- */

/** Flushes the queue, waits for an event and runs completions. Returns false on failure or interruption. */
static bool run_once(struct restore *restore)
{
    const struct restore_plan *plan = restore->plan;
    struct pollfd fds[] = {{.fd = mcomp_queue_fd(restore->queue), .events = POLLIN}, {.fd = plan->stop_fd, .events = POLLIN}};
    struct err err;
    mcomp_queue_flush(restore->queue);
    if (poll(fds, sizeof fds / sizeof *fds, -1) < 0 && errno != EINTR)
        fail_err(restore, (err_sys(&err, errno, "wait for the grid"), &err));
    if (plan->stopped(plan->arg))
        fail_err(restore, (err_set(&err, MCOMP_CANCELLED, "interrupted"), &err));
    if (!restore->failed)
        (void)mcomp_queue_run(restore->queue, 0);
    return !restore->failed;
}

/** Returns true if the node is being restored. */
static bool is_selected(const struct restore *restore, uint32_t node)
{
    return !restore->plan->only || restore->plan->only[node];
}

static uint32_t node_of(const struct lane *lane)
{
    return (uint32_t)(lane - lane->restore->lanes);
}

static void on_control_reply(void *arg, const struct mcomp_completion *completion)
{
    struct lane *lane = arg;
    struct restore *restore = lane->restore;
    restore->waiting--;
    lane->last_reply_ns = clock_mono_ns();
    if (completion->status == MCOMP_OK)
        restore->ok_replies++;
    else
        fail_completion(restore, completion);
}

/** Calls `submit_request` for each selected node in [first, end) and waits for all responses. Its callback must decrement restore->waiting. */
static bool call_nodes(struct restore *restore, uint32_t first, uint32_t end, enum mcomp_status (*submit_request)(struct lane *lane, struct mcomp_error *error))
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
        (void)run_once(restore);
    return !restore->failed;
}

/* ---- control requests ---- */

static enum mcomp_status submit_begin(struct lane *lane, mcomp_callback callback, struct mcomp_error *error)
{
    const struct restore *restore = lane->restore;
    struct snapshot_reader *reader = restore->plan->reader;
    struct mcomp_restore params = {.id = restore->id};
    if (reader) {
        params.file = snapshot_reader_identity(reader);
        params.round = snapshot_reader_header(reader)->round;
    }
    if (restore->plan->lost)
        return mcomp_queue_restore_lost(restore->queue, node_of(lane), &params, restore->timeout_ms, callback, lane, error);
    return mcomp_queue_restore_begin(restore->queue, node_of(lane), &params, restore->timeout_ms, callback, lane, error);
}

static enum mcomp_status send_begin(struct lane *lane, struct mcomp_error *error)
{
    lane->starts++;
    return submit_begin(lane, on_control_reply, error);
}

static void on_complete_reply(void *arg, const struct mcomp_completion *completion)
{
    struct lane *lane = arg;
    if (completion->status != MCOMP_FAILED_PRECONDITION) {
        lane->phase = completion->status == MCOMP_OK ? LANE_COMPLETE : lane->phase;
        on_control_reply(arg, completion);
        return;
    }
    lane->phase = LANE_STALE;
    lane->restore->waiting--;
}

static enum mcomp_status send_complete(struct lane *lane, struct mcomp_error *error)
{
    const struct restore *restore = lane->restore;
    return mcomp_queue_restore_end(restore->queue, node_of(lane), restore->id, MCOMP_RESTORE_COMPLETE, restore->timeout_ms, on_complete_reply, lane, error);
}

static enum mcomp_status send_serve(struct lane *lane, struct mcomp_error *error)
{
    const struct restore *restore = lane->restore;
    return mcomp_queue_restore_end(restore->queue, node_of(lane), restore->id, MCOMP_RESTORE_SERVE, restore->timeout_ms, on_control_reply, lane, error);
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
    struct lane *lane = arg;
    lane->in_flight--;
    lane->phase = LANE_SENDING;
    lane->at = lane->begin;
    lane->done = 0;
    lane->last_reply_ns = clock_mono_ns();
    if (completion->status != MCOMP_OK)
        fail_completion(lane->restore, completion);
}

/** Restarts the node's transfer, unless another restore has replaced ours in the meantime. */
static void restart_transfer(struct lane *lane)
{
    struct restore *restore = lane->restore;
    struct mcomp_node_status status;
    struct mcomp_error error;
    struct err err;
    uint32_t node = node_of(lane);
    if (mcomp_node_status(restore->plan->grid, node, &status, restore->timeout_ms, &error) != MCOMP_OK) {
        fail(restore, &error);
        return;
    }
    bool is_ours = status.restore_id == restore->id && status.restore_state != MCOMP_RESTORE_STATE_NONE;
    bool lost = status.restore_id == 0 && status.restore_state == MCOMP_RESTORE_STATE_LOST;
    if (!is_ours && !lost && status.restore_id != lane->previous_id)
        fail_err(restore, (err_set(&err, MCOMP_FAILED_PRECONDITION, "node %" PRIu32 " has been restored from another snapshot meanwhile", node), &err));
    else if (lane->starts == STARTS_MAX)
        fail_err(restore, (err_set(&err, MCOMP_UNAVAILABLE, "the server of node %" PRIu32 " was restarted again and again", node), &err));
    if (restore->failed)
        return;
    lane->phase = LANE_RESTARTING;
    lane->starts++;
    lane->in_flight++;
    if (submit_begin(lane, on_restart_reply, &error) != MCOMP_OK) {
        lane->in_flight--;
        fail(restore, &error);
    }
}

static void on_keepalive(void *arg, const struct mcomp_completion *completion)
{
    struct lane *lane = arg;
    lane->in_flight--;
    lane->last_reply_ns = clock_mono_ns();
    if (completion->status == MCOMP_FAILED_PRECONDITION)
        lane->phase = LANE_STALE;
    else if (completion->status != MCOMP_OK)
        fail_completion(lane->restore, completion);
}

/** Sends a keepalive, if one is due, to a node that has all its data while others are still receiving. */
static void keep_alive(struct lane *lane)
{
    struct restore *restore = lane->restore;
    struct mcomp_error error;
    if (lane->in_flight > 0 || clock_mono_ns() < lane->last_reply_ns + KEEPALIVE_NS)
        return;
    lane->in_flight++;
    enum mcomp_status status = lane->phase == LANE_COMPLETE
        ? mcomp_queue_restore_end(restore->queue, node_of(lane), restore->id, MCOMP_RESTORE_COMPLETE, restore->timeout_ms, on_keepalive, lane, &error)
        : mcomp_queue_restore_data(restore->queue, restore->id, lane->begin, NULL, 0, 0, restore->timeout_ms, on_keepalive, lane, &error);
    if (status == MCOMP_OK)
        return;
    lane->in_flight--;
    fail(restore, &error);
}

/* ---- data ---- */

static void on_data_reply(void *arg, const struct mcomp_completion *completion)
{
    struct slot *slot = arg;
    struct restore *restore = slot->restore;
    struct lane *lane = &restore->lanes[slot->node];
    if (completion->status == MCOMP_FAILED_PRECONDITION)
        lane->phase = LANE_STALE;
    else if (completion->status != MCOMP_OK)
        fail_completion(restore, completion);
    if (--slot->pending > 0)
        return;
    lane->done += slot->bytes;
    lane->last_reply_ns = clock_mono_ns();
    lane->in_flight--;
    restore->free_slots++;
}

static void submit(struct restore *restore, struct slot *slot, uint64_t address, const uint8_t *data, uint64_t bytes, uint64_t zeros)
{
    struct mcomp_error error;
    slot->pending++;
    restore->result->stored_bytes += bytes;
    restore->result->zeroed_bytes += zeros;
    if (mcomp_queue_restore_data(restore->queue, restore->id, address, data, bytes, zeros, restore->timeout_ms, on_data_reply, slot, &error) == MCOMP_OK)
        return;
    slot->pending--;
    fail(restore, &error);
}

/** Sends pages [from, end) of a window, one request per run of stored pages and the zeros after it. `data` holds all stored pages of the window. */
static void submit_pages(struct restore *restore, struct slot *slot, uint64_t window, uint32_t from, uint32_t end, uint64_t pages, const uint8_t *data)
{
    data += (size_t)__builtin_popcountll(pages & ((UINT64_C(1) << from) - 1)) * SNAPSHOT_PAGE_BYTES;
    for (uint32_t page = from; page < end && !restore->failed;) {
        uint32_t begin = page, stored;
        while (page < end && pages >> page & 1)
            page++;
        stored = page - begin;
        while (page < end && !(pages >> page & 1))
            page++;
        submit(restore, slot, window + (uint64_t)begin * SNAPSHOT_PAGE_BYTES, data, (uint64_t)stored * SNAPSHOT_PAGE_BYTES,
               (uint64_t)(page - begin - stored) * SNAPSHOT_PAGE_BYTES);
        data += (size_t)stored * SNAPSHOT_PAGE_BYTES;
    }
}

static struct slot *find_free_slot(struct restore *restore)
{
    for (uint32_t i = 0; i < restore->slot_count; i++)
        if (restore->slots[i].pending == 0)
            return &restore->slots[i];
    return NULL;
}

static uint64_t min_u64(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/** Sends one window of the file, or zeros up to the next window, stopping at *end. Sets *end to the address after the sent range. */
static enum mcomp_status send_window(struct restore *restore, const struct lane *lane, struct slot *slot, uint64_t *end, struct err *err)
{
    struct snapshot_reader *reader = restore->plan->reader;
    uint64_t window = UINT64_MAX, pages = 0;
    const uint8_t *data;
    enum mcomp_status status = reader ? snapshot_reader_next(reader, lane->at, &window, err) : MCOMP_OK;
    if (status != MCOMP_OK)
        return status;
    if (window > lane->at) {
        *end = min_u64(min_u64(*end, window), lane->at + ZEROS_MAX);
        submit(restore, slot, lane->at, NULL, 0, *end - lane->at);
        return MCOMP_OK;
    }
    *end = min_u64(*end, window + chunk_window_bytes(snapshot_reader_header(reader)->segment_size, window));
    status = snapshot_reader_pages(reader, window, slot->buffer, &pages, &data, err);
    if (status == MCOMP_OK)
        submit_pages(restore, slot, window, (uint32_t)((lane->at - window) / SNAPSHOT_PAGE_BYTES), (uint32_t)((*end - window) / SNAPSHOT_PAGE_BYTES), pages,
                     data);
    return status;
}

/** Sends the next range of a node's data. */
static void send_next(struct restore *restore, struct lane *lane, struct slot *slot)
{
    uint64_t end = lane->end, changed_end, changed = region_move_next_range(&restore->image.move, lane->at, &changed_end);
    enum mcomp_status status;
    struct err err;
    if (changed == lane->at) {
        end = min_u64(min_u64(end, changed_end), lane->at + SNAPSHOT_CHUNK_BYTES);
        status = image_read(&restore->image, lane->at, end - lane->at, slot->buffer, &err);
        if (status == MCOMP_OK)
            submit(restore, slot, lane->at, slot->buffer, end - lane->at, 0);
    } else {
        end = min_u64(end, changed);
        status = send_window(restore, lane, slot, &end, &err);
    }
    if (status != MCOMP_OK) {
        restore->result->file_bad = !restore->failed && status != MCOMP_RESOURCE_EXHAUSTED;
        fail_err(restore, &err);
    }
    slot->bytes = end - lane->at;
    lane->at = end;
}

/** Restarts the transfer or sends a keepalive if needed. Returns true if the node can accept more data. */
static bool is_ready(struct lane *lane)
{
    if (lane->phase == LANE_STALE && lane->in_flight == 0)
        restart_transfer(lane);
    if (lane->phase == LANE_COMPLETE || (lane->phase == LANE_SENDING && lane->at == lane->end && lane->begin < lane->end))
        keep_alive(lane);
    return lane->phase == LANE_SENDING && lane->at < lane->end && lane->in_flight < SLOTS_PER_NODE;
}

/** Fills the free slots, serving the nodes round-robin. Returns false once all data has been read. */
static bool fill_slots(struct restore *restore)
{
    bool more = true, any = false;
    while (more && restore->free_slots > 0 && !restore->failed) {
        more = false;
        for (uint32_t node = 0; node < restore->nodes && restore->free_slots > 0 && !restore->failed; node++) {
            struct lane *lane = &restore->lanes[node];
            if (!is_ready(lane) || restore->failed)
                continue;
            struct slot *slot = find_free_slot(restore);
            slot->node = node;
            send_next(restore, lane, slot);
            if (slot->pending > 0) {
                restore->free_slots--;
                lane->in_flight++;
            }
            mcomp_queue_flush(restore->queue);
            more = true;
        }
    }
    for (uint32_t node = 0; node < restore->nodes; node++)
        any |= restore->lanes[node].phase != LANE_COMPLETE &&
               (restore->lanes[node].phase != LANE_SENDING || restore->lanes[node].at < restore->lanes[node].end);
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
        (void)run_once(restore);
    }
    return !restore->failed;
}

/* ---- driver ---- */

static enum mcomp_status open_lanes(struct restore *restore, struct err *err)
{
    uint64_t k = mcomp_segment_size(restore->plan->grid);
    restore->slot_count = restore->free_slots = (uint32_t)min_u64((uint64_t)restore->nodes * SLOTS_PER_NODE, SLOTS_MAX);
    restore->lanes = calloc(restore->nodes, sizeof *restore->lanes);
    restore->slots = calloc(restore->slot_count, sizeof *restore->slots);
    bool ok = restore->lanes && restore->slots;
    for (uint32_t i = 0; ok && i < restore->slot_count; i++) {
        restore->slots[i].restore = restore;
        restore->slots[i].buffer = malloc(SNAPSHOT_ROOM_BYTES);
        ok = restore->slots[i].buffer != NULL;
    }
    for (uint32_t i = 0; ok && i < restore->nodes; i++)
        restore->lanes[i] = (struct lane){.restore = restore, .begin = i * k, .at = i * k, .end = is_selected(restore, i) ? (i + 1) * k : i * k};
    while (ok && restore->id == 0)
        ok = getrandom(&restore->id, sizeof restore->id, 0) == (ssize_t)sizeof restore->id;
    return ok ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory, or no random number, for the restore");
}

static void open_all(struct restore *restore)
{
    struct mcomp *grid = restore->plan->grid;
    struct mcomp_error error;
    struct err err;
    enum mcomp_status status = open_lanes(restore, &err);
    if (status == MCOMP_OK) {
        status = image_open(&restore->image, restore->plan->reader, mcomp_segment_size(grid), restore->nodes, &err);
        restore->result->file_bad = status != MCOMP_OK && status != MCOMP_RESOURCE_EXHAUSTED;
    }
    snprintf(restore->result->regions_problem, sizeof restore->result->regions_problem, "%s", restore->image.problem);
    if (status != MCOMP_OK)
        fail_err(restore, &err);
    else if (mcomp_queue_open(grid, &restore->queue, &error) != MCOMP_OK)
        fail(restore, &error);
}

static void close_all(struct restore *restore)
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
    while (node < restore->nodes && restore->lanes[node].phase != LANE_STALE)
        node++;
    return node < restore->nodes;
}

static bool may_change(struct restore *restore)
{
    const struct restore_plan *plan = restore->plan;
    struct err err;
    if (plan->may_change && !plan->may_change(plan->arg, &err))
        fail_err(restore, &err);
    return !restore->failed;
}

/** Transfers data until all nodes are complete. The first node is contacted alone, so that the loser of two concurrent restores is refused there before it
 *  closes any other node. */
static bool transfer_all(struct restore *restore)
{
    uint32_t first = 0;
    while (first + 1 < restore->nodes && !is_selected(restore, first))
        first++;
    if (!save_previous_ids(restore) || !call_nodes(restore, 0, first + 1, send_begin) || !call_nodes(restore, first + 1, restore->nodes, send_begin) ||
        !may_change(restore))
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
                              .nodes = mcomp_nodes(plan->grid),
                              .timeout_ms = plan->timeout_ms};
    uint64_t begin_ns = clock_mono_ns();
    *result = (struct restore_result){.effect = mode == RESTORE_FINISH ? RESTORE_PARTIAL : RESTORE_UNTOUCHED};
    open_all(&restore);
    if (!restore.failed && (mode == RESTORE_FINISH || transfer_all(&restore))) {
        if (call_nodes(&restore, 0, restore.nodes, send_serve))
            result->effect = RESTORE_DONE;
        result->serving = restore.ok_replies;
    }
    close_all(&restore);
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

enum mcomp_status restore_probe(const struct restore_plan *plan, enum restore_mode *mode, uint64_t *id, struct mcomp_error *error)
{
    struct mcomp_node_status node;
    uint64_t identity = snapshot_reader_identity(plan->reader);
    uint32_t complete = 0;
    bool same = true;
    *id = 0;
    for (uint32_t i = 0; i < mcomp_nodes(plan->grid); i++) {
        enum mcomp_status status = mcomp_node_status(plan->grid, i, &node, plan->timeout_ms, error);
        if (status != MCOMP_OK)
            return status;
        bool is_complete = node.restore_state == MCOMP_RESTORE_STATE_COMPLETE || node.restore_state == MCOMP_RESTORE_STATE_NONE;
        *id = i == 0 ? node.restore_id : *id;
        same = same && is_complete && node.restore_id != 0 && node.restore_id == *id && node.restore_file == identity;
        complete += node.restore_state == MCOMP_RESTORE_STATE_COMPLETE;
    }
    /* Nodes are told to serve only after all are complete. So if each node is complete or serving, all of them completed. */
    *mode = same && complete > 0 ? RESTORE_FINISH : RESTORE_FULL;
    return MCOMP_OK;
}
