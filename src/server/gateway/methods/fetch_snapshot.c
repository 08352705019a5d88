/* SPDX-License-Identifier: Apache-2.0 */
/** FetchSnapshot.
 *
 *  A fetch alternates between two threads. A step on a fetch thread pulls about one response's worth of the file into a
 *  buffer. The loop then sends that, and starts the next step, which overlaps with the transmission. No further step
 *  starts until the connection has taken the response. So a caller that stops reading holds a few MiB, and no
 *  thread. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/snapshot_call.h"
#include "snapclient/download.h"
#include "snapclient/listing.h"

#define FETCHES_PER_USER 8u
#define RESPONSE_DATA_BYTES (1u << 20)
#define FETCH_MEMORY_BYTES (3u << 20) /* the buffer, and a connection's last batch of chunks */
/* a step starts no further request after this time, so that the stream is never silent for long */
#define STEP_NS UINT64_C(1000000000)
#define RETRY_NS UINT64_C(5000000000) /* how long to keep looking for a copy after all have failed */
#define RETRY_PAUSE_MS 200

struct fetch {
    struct snapshot_call call;
    bool is_pulling, is_sending; /* a step is queued or running; a response is in flight */
    bool has_responded;

    /* The fields below belong to the step while is_pulling is set, and otherwise to the loop. */
    struct download download;
    struct snapshot_ranges whole_grid;
    Mcomp__Api__V1__Snapshot snapshot;
    uint64_t offset;  /* from the request */
    uint64_t to_skip; /* bytes of the file that the caller has, and the writer has yet to produce */
    uint8_t *buffer;  /* owned; the next bytes to send */
    size_t used, capacity;
    uint64_t give_up_ns; /* while no copy can be read: when to stop looking for one. Otherwise 0 */
    bool is_complete;    /* the writer has produced the whole file */
    enum mcomp_status status;
    struct err err;
};

/* ---- steps, on a fetch thread ---- */

static void log_warning(const void *arg UNUSED, const char *text)
{
    log_line(LOG_WARN, "grpc", "fetch", "", "%s", text);
}

/** Receives the writer's output. */
static enum mcomp_status buffer_output(void *arg, const void *data, size_t bytes, struct err *err)
{
    struct fetch *fetch = arg;
    size_t skipped = (size_t)MIN(fetch->to_skip, bytes);
    fetch->to_skip -= skipped;
    bytes -= skipped;
    if (bytes == 0)
        return MCOMP_OK;
    if (bytes > fetch->capacity - fetch->used) {
        size_t capacity = fetch->used + bytes + RESPONSE_DATA_BYTES / 4;
        uint8_t *grown = realloc(fetch->buffer, capacity);
        if (!grown)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory: resume at another node");
        fetch->buffer = grown;
        fetch->capacity = capacity;
    }
    memcpy(fetch->buffer + fetch->used, (const uint8_t *)data + skipped, bytes);
    fetch->used += bytes;
    return MCOMP_OK;
}

/** Finds the snapshot, and produces its header. */
static enum mcomp_status start_file(struct fetch *fetch, struct err *err)
{
    struct download *download = &fetch->download;
    enum mcomp_status status = download_open(download, err);
    if (status != MCOMP_OK)
        return status;
    status = download->name[0] ? download_resolve_label(download, err) : download_find_newest(download, err);
    if (status == MCOMP_OK)
        status = download_find_copies(download, err);
    if (status != MCOMP_OK) {
        snapshot_call_prefer_refusal(&fetch->call, download->node, err);
        return err->code;
    }
    if (download_check_age(download, err) != MCOMP_OK)
        return err->code;
    /* The copy on this node, if there is one, need not cross the network twice. */
    download->source = rpc_node(fetch->call.rpc) % fetch->call.config.nodes;
    while (!download_node_header(download, download->source))
        download->source = (download->source + 1) % fetch->call.config.nodes;
    const Mcomp__Snapshot__V1__Header *header = download_node_header(download, download->source);
    uint64_t bytes =
        listing_file_bytes(&download->node[download->source].exchange, download->name, download->timeout_ns);
    fetch->snapshot = snapshot_to_message(download->name, header, bytes);
    fetch->snapshot.abandoned = download->is_abandoned;
    return snapshot_writer_open_stream(&download->writer, header, buffer_output, fetch, err);
}

/** Pulls the next chunks. After a failure, it first looks for copies again: a process may have restarted, or a node may
 *  have received a copy since. */
static enum mcomp_status pull_chunks(struct fetch *fetch, struct err *err)
{
    struct download *download = &fetch->download;
    enum mcomp_status status = MCOMP_OK;
    if (fetch->give_up_ns) {
        node_query_close(download->node, fetch->call.config.nodes);
        status = download_find_copies(download, err);
    }
    return status == MCOMP_OK ? download_from_any_copy(download, &fetch->is_complete, err) : status;
}

/** Returns true, possibly after a pause, if the next step should try again. Any error gets one more attempt, and
 *  transient ones get RETRY_NS. */
static bool prepare_retry(struct fetch *fetch, enum mcomp_status status)
{
    if (fetch->download.failed || status == MCOMP_CANCELLED)
        return false;
    fetch->is_complete = false;
    if (!fetch->give_up_ns) {
        fetch->give_up_ns = clock_mono_ns() + RETRY_NS;
        return true;
    }
    bool is_transient =
        status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED || status == MCOMP_RESOURCE_EXHAUSTED;
    return is_transient && clock_mono_ns() < fetch->give_up_ns && exchange_pause(&fetch->call.proxy, RETRY_PAUSE_MS);
}

static enum mcomp_status end_file(struct fetch *fetch, struct err *err)
{
    enum mcomp_status status = snapshot_writer_end_stream(fetch->download.writer, err);
    if (status != MCOMP_OK || fetch->to_skip == 0)
        return status;
    return err_set(err, MCOMP_OUT_OF_RANGE,
                   "offset is %" PRIu64 ", but %s has only %" PRIu64
                   " bytes: pass the number of bytes already received",
                   fetch->offset, fetch->download.name, snapshot_writer_bytes(fetch->download.writer));
}

/** Produces enough bytes to fill a response. Skipped bytes count, so that a resumed fetch sends an empty response for
 *  each MiB. */
static enum mcomp_status continue_file(struct fetch *fetch, struct err *err)
{
    const struct snapshot_writer *writer = fetch->download.writer;
    uint64_t end = snapshot_writer_bytes(writer) + RESPONSE_DATA_BYTES - fetch->used,
             end_ns = clock_mono_ns() + STEP_NS;
    do {
        enum mcomp_status status = pull_chunks(fetch, err);
        if (status != MCOMP_OK)
            return prepare_retry(fetch, status) ? MCOMP_OK : status;
        fetch->give_up_ns = 0;
    } while (!fetch->is_complete && snapshot_writer_bytes(writer) < end && clock_mono_ns() < end_ns);
    return fetch->is_complete ? end_file(fetch, err) : MCOMP_OK;
}

static void run_step(void *arg)
{
    struct fetch *fetch = arg;
    fetch->status = (fetch->download.writer ? continue_file : start_file)(fetch, &fetch->err);
}

/* ---- the stream, on the loop ---- */

static void advance(void *arg);

static void on_step_done(void *arg)
{
    struct fetch *fetch = arg;
    fetch->is_pulling = false;
    advance(fetch);
}

static void on_sent(void *arg)
{
    struct fetch *fetch = arg;
    fetch->is_sending = false;
    advance(fetch);
}

static void start_step(struct fetch *fetch)
{
    fetch->is_pulling = true;
    rpc_run_fetch(fetch->call.rpc, run_step, on_step_done, fetch);
}

/** Fails the call, in the API's terms. */
static void fail_fetch(struct fetch *fetch)
{
    struct err *err = &fetch->err;
    const char *name = fetch->download.name;
    if (err->code == MCOMP_NOT_FOUND && fetch->has_responded)
        err_set(err, err->code,
                "%s was deleted during the fetch: fetch a newer snapshot, or raise snapshot.keep in mcomp.cfg", name);
    else if (err->code == MCOMP_NOT_FOUND && name[0])
        err_set(err, err->code, "no node has the snapshot %s: ListSnapshots shows those that exist", name);
    else if (err->code == MCOMP_NOT_FOUND)
        err_set(err, err->code, "no node has a snapshot: take one with TakeSnapshot");
    else if (err->code == MCOMP_INVALID_ARGUMENT) /* the writer has refused what a node sent */
        err_wrap(err, err->code = MCOMP_DATA_LOSS, "%s is damaged", name);
    snapshot_call_fail(&fetch->call, err);
}

static bool send_response(struct fetch *fetch)
{
    Mcomp__Api__V1__FetchSnapshotResponse response = MCOMP__API__V1__FETCH_SNAPSHOT_RESPONSE__INIT;
    size_t bytes = MIN(fetch->used, RESPONSE_DATA_BYTES);
    response.snapshot = fetch->has_responded ? NULL : &fetch->snapshot;
    if (!fetch->has_responded)
        response.warning = (ProtobufCBinaryData){strlen(fetch->download.warning), (uint8_t *)fetch->download.warning};
    response.data = (ProtobufCBinaryData){bytes, fetch->buffer};
    if (!rpc_send(fetch->call.rpc, &response.base, on_sent, fetch))
        return false;
    fetch->is_sending = fetch->has_responded = true;
    fetch->used -= bytes;
    if (fetch->used)
        memmove(fetch->buffer, fetch->buffer + bytes, fetch->used);
    return true;
}

/** Decides what happens next. Called after each event of the call. */
static void advance(void *arg)
{
    struct fetch *fetch = arg;
    if (fetch->is_pulling || (fetch->is_sending && !fetch->call.is_stopped))
        return;
    if (fetch->status == MCOMP_OK && fetch->is_complete && fetch->used == 0)
        rpc_end_stream(fetch->call.rpc);
    else if (fetch->status != MCOMP_OK || fetch->call.is_stopped)
        fail_fetch(fetch);
    else if (!send_response(fetch))
        rpc_fail_no_memory(fetch->call.rpc);
    else if (!fetch->is_complete && fetch->used < RESPONSE_DATA_BYTES)
        start_step(fetch);
}

static void free_fetch(void *arg)
{
    struct fetch *fetch = arg;
    snapshot_writer_discard(fetch->download.writer);
    download_close(&fetch->download);
    free(fetch->buffer);
}

void handle_fetch_snapshot(struct rpc *rpc, const ProtobufCMessage *message)
{
    static const struct snapshot_method method = {
        .name = "FetchSnapshot", .calls_per_user = FETCHES_PER_USER, .stop = advance, .cleanup = free_fetch};
    const Mcomp__Api__V1__FetchSnapshotRequest *request = (const void *)message;
    char name[SNAPSHOT_NAME_BYTES];
    if (!snapshot_copy_name(name, request->name) ||
        (name[0] && !snapshot_is_name(name, rpc_config(rpc)->grid) && !label_is_key(name))) {
        rpc_fail(
            rpc, MCOMP_INVALID_ARGUMENT,
            "name is not that of a snapshot of the grid %s: pass a name or label from ListSnapshots, or none for the newest",
            rpc_config(rpc)->grid);
        return;
    }
    if (request->offset && (!name[0] || label_is_key(name))) {
        rpc_fail(
            rpc, MCOMP_INVALID_ARGUMENT,
            "offset requires name, because a label or the newest snapshot can change: pass the name from the first response");
        return;
    }
    struct fetch *fetch = snapshot_call_create(rpc, &method, sizeof *fetch);
    if (!fetch)
        return;
    if (!rpc_charge(rpc, FETCH_MEMORY_BYTES)) {
        rpc_fail_no_memory(rpc);
        return;
    }
    snapshot_ranges_add(&fetch->whole_grid, 0, UINT64_MAX);
    fetch->download = (struct download){.config = &fetch->call.config,
                                        .proxy = &fetch->call.proxy,
                                        .timeout_ns = SNAPSHOT_CALL_TIMEOUT_NS,
                                        .ranges = &fetch->whole_grid,
                                        .warn = log_warning};
    memcpy(fetch->download.name, name, strlen(name) + 1);
    if (__builtin_mul_overflow(request->max_age_ms, NS_PER_MS, &fetch->download.max_age_ns))
        fetch->download.max_age_ns = UINT64_MAX;
    fetch->offset = fetch->to_skip = (uint64_t)request->offset;
    start_step(fetch);
}
