/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/files/files.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "snapd/files/copying.h"
#include "snapd/files/outdated.h"
#include "snapd/labels/store.h"
#include "snapd/labels/sync.h"

/* ---- retention ---- */

struct retention files_retention_policy(const struct snapd *snapd, struct label_table *labels)
{
    const struct config *config = snapd->config;
    struct retention retention = {
        .keep = config->snapshot.keep, .hourly = config->snapshot.keep_hourly, .daily = config->snapshot.keep_daily};
    label_store_protect(snapd->labels, &retention, labels);
    return retention;
}

/** `restored` is as in struct retention. */
static enum mcomp_status retain(const struct snapd *snapd, uint64_t restored, struct err *err)
{
    struct label_table labels;
    struct retention retention = files_retention_policy(snapd, &labels);
    retention.restored = restored;
    enum mcomp_status code = snapshot_retain(snapd->config->snapshot.directory, snapd->config->grid, &retention, err);
    label_table_free(&labels);
    return code;
}

enum mcomp_status files_apply_retention(const struct snapd *snapd, struct err *err)
{
    return retain(snapd, 0, err);
}

static size_t count_files(const struct config *config, uint32_t *newest_round)
{
    struct snapshot_entry *entries;
    size_t count;
    struct err ignored; /* the list is then empty */
    (void)!snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &ignored);
    *newest_round = 0;
    for (size_t i = 0; i < count && !*newest_round; i++)
        *newest_round = snapshot_entry_is_intact(&entries[i]) ? entries[i].round : 0;
    free(entries);
    return count;
}

bool files_free_space(const struct snapd *snapd)
{
    const struct config *config = snapd->config;
    struct segment_found found;
    struct err err;
    uint32_t newest_round;
    /* While the node lacks its data, the operator may still want any of the files. */
    if (segment_find(config->grid, snapd_memory(snapd), &found, &err) != MCOMP_OK || !found.whole)
        return false;
    size_t count = count_files(config, &newest_round);
    /* Until there is a later snapshot, a recovery would skip all files but the restored one. */
    if (retain(snapd, newest_round <= found.back_round ? found.back_file : 0, &err) != MCOMP_OK)
        log_err(LOG_WARN, "round", "retain", "", &err);
    return count_files(config, &newest_round) < count;
}

/* ---- requests ---- */

/** Advances *address to the next window that has a chunk and overlaps the ranges, or to UINT64_MAX. Reads only the
 *  index. */
static enum mcomp_status find_requested_window(struct snapshot_reader *reader, const struct snapshot_ranges *ranges,
                                               uint64_t *address, struct err *err)
{
    for (;;) {
        uint64_t start = snapshot_ranges_next(ranges, *address);
        enum mcomp_status code = snapshot_reader_next(reader, start, address, err);
        if (code != MCOMP_OK || *address <= start || *address == UINT64_MAX)
            return code;
    }
}

/** Appends the next chunks to `reply`, stopping before a damaged one. Fails, like snapshot_reader_chunk(), only if the
 *  first chunk is damaged. */
static enum mcomp_status put_chunks(struct snapshot_reader *reader, const struct snapshot_ranges *ranges, bool unmerged,
                                    struct outgoing *reply, struct exchange_pull *pull, struct err *err)
{
    uint64_t segment_size = snapshot_reader_header(reader)->segment_size;
    enum mcomp_status code = MCOMP_OK;
    bool found = true;
    for (uint32_t i = 0; i < EXCHANGE_PULL_CHUNKS; i++) {
        Mcomp__Snapshot__V1__Chunk chunk;
        uint64_t window = pull->next_offset;
        if (unmerged)
            code = snapshot_reader_unmerged_chunk(reader, window, &chunk, &found, err);
        else if ((code = find_requested_window(reader, ranges, &window, err)) == MCOMP_OK)
            code = snapshot_reader_chunk(reader, window, &chunk, &found, err);
        if (code != MCOMP_OK && i == 0)
            return code;
        if (code != MCOMP_OK || !found)
            break;
        memcpy(exchange_pull_room(reply), chunk.data.data, chunk.data.len);
        chunk.data.data = exchange_pull_room(reply);
        exchange_pull_add(reply, &chunk);
        pull->next_offset = chunk.address + chunk_window_bytes(segment_size, chunk.address);
    }
    pull->complete = code == MCOMP_OK && !found;
    return MCOMP_OK;
}

/** Builds a reply with the file's full header. A client needs it to write an identical file; listings contain only part
 *  of it. */
static struct outgoing *build_header_reply(struct files *files, struct snapshot_reader *reader,
                                           const Mcomp__Snapshot__V1__PullFile *params, uint64_t id)
{
    char warning[ERR_TEXT_BYTES];
    Mcomp__Snapshot__V1__Header header = *snapshot_reader_header(reader);
    Mcomp__Snapshot__V1__PullResult pull = MCOMP__SNAPSHOT__V1__PULL_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    struct err ignored; /* without a summary, the client fetches the file, which reports the damage */
    if (params->summary && snapshot_reader_count_chunks(reader, &pull.file_chunks, &ignored) == MCOMP_OK)
        pull.file_bytes = snapshot_reader_file_bytes(reader);
    header.padding = (ProtobufCBinaryData){0};
    pull.header = &header;
    pull.abandoned = outdated_check_file(files->snapd, params->name, warning);
    pull.warning = warning;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL;
    response.pull = &pull;
    return exchange_result(id, &response);
}

static void handle_pull(struct files *files, struct task *task)
{
    const Mcomp__Snapshot__V1__PullFile *params = task->request->pull_file;
    struct exchange_pull pull = {.next_offset = params->address};
    struct open_file *file;
    struct snapshot_ranges ranges;
    struct err err;
    /* cannot fail: the ranges were validated when the request arrived */
    (void)snapshot_ranges_from_request(params, &ranges);
    if (files_open_snapshot(files, params->name, &file, &err) != MCOMP_OK) {
        task_answer(task, err.code, err.text);
        return;
    }
    if (params->header) {
        task->reply = build_header_reply(files, file->reader, params, task->id);
        return;
    }
    struct outgoing *reply = exchange_pull_begin(EXCHANGE_PULL_CHUNKS);
    enum mcomp_status code = reply ? put_chunks(file->reader, &ranges, params->unmerged, reply, &pull, &err)
                                   : err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a part of a file");
    file->is_in_transfer = !pull.complete;
    if (code != MCOMP_OK) {
        verify_report_failure(files->snapd, file->reader, &err);
        files_close_snapshot(file); /* a damaged file may be replaced by an intact copy before the next request */
        free(reply);
        task_answer(task, code, err.text);
        return;
    }
    exchange_pull_end(reply, task->id, &pull);
    task->reply = reply;
}

static void handle_newest_query(struct files *files, struct task *task)
{
    struct snapshot_entry *entries = NULL;
    size_t count = 0;
    struct err err;
    if (snapshot_list(files->config->snapshot.directory, files->config->grid, &entries, &count, &err) != MCOMP_OK)
        count = 0; /* the reply reports the error in directory_problem */
    task->reply = board_answer(&files->snapd->board, task->id, entries, count);
    free(entries);
}

void files_answer_copy(struct task *task, Mcomp__Snapshot__V1__CopyResult__Outcome outcome)
{
    Mcomp__Snapshot__V1__CopyResult result = MCOMP__SNAPSHOT__V1__COPY_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    result.outcome = outcome;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_COPY;
    response.copy = &result;
    task->reply = exchange_result(task->id, &response);
}

/* ---- peer connections ---- */

uint64_t files_send_request(struct files *files, uint32_t node, Mcomp__Snapshot__V1__Request *request)
{
    request->id = files->last_id + 1;
    request->grid = (char *)files->config->grid;
    struct outgoing *out = outgoing_message(&request->base);
    if (!out)
        return 0;
    dialler_send(&files->dialler, node, out);
    return ++files->last_id;
}

static void schedule_work(struct files *files)
{
    ev_feed_event(files->loop, &files->due, EV_TIMER);
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct files *files = arg;
    struct exchange_response response;
    struct err err;
    uint64_t now_ns = clock_mono_ns();
    bool valid = exchange_response_decode(&response, body, bytes);
    if (valid && dialler_is_greeting(&files->dialler, node)) {
        if (exchange_check_greeting(node, &response, &err) == MCOMP_OK)
            dialler_accept(&files->dialler, node);
        else
            dialler_refuse(&files->dialler, node, &err);
    } else if (valid && response.id != 0 && response.id == files->offer.id) {
        offer_on_response(files, &response, now_ns);
    } else if (valid && response.id != 0 && response.id == files->fetch.id) {
        fetch_on_response(files, &response, now_ns);
    } else {
        err_set(&err, MCOMP_INTERNAL, "unexpected response");
        dialler_refuse(&files->dialler, node, &err);
    }
    schedule_work(files);
}

static void lost_cb(void *arg, uint32_t node, const struct err *err)
{
    struct files *files = arg;
    offer_on_disconnect(files, node, err, clock_mono_ns());
    if (files->fetch.id && files->fetch.request->copy->node == node)
        fetch_on_disconnect(files, err);
    schedule_work(files);
}

static struct outgoing *build_hello(void *arg, uint32_t node UNUSED)
{
    return exchange_greeting(((const struct files *)arg)->config->grid);
}

/* ---- the loop ---- */

/** Runs all work that is due and rearms the timer. Every event triggers this callback. */
static void timer_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct files *files = watcher->data;
    uint64_t now_ns = clock_mono_ns();
    if (atomic_exchange(&files->needs_retention, false))
        (void)files_free_space(files->snapd);
    verify_on_timer(files, now_ns);
    fetch_on_timer(files, now_ns);
    offer_on_timer(files, now_ns);
    past_cache_on_timer(files->past_cache, now_ns);
    uint64_t next_ns =
        MIN(MIN(offer_next_ns(files, now_ns), fetch_next_ns(files)), past_cache_next_ns(files->past_cache));
    next_ns = MIN(next_ns, MIN(files->verifier.due_ns, files_close_idle(files, now_ns)));
    ev_now_update(loop);
    watcher->repeat = next_ns > now_ns ? (double)(next_ns - now_ns) / 1e9 : 1e-3;
    ev_timer_again(loop, watcher);
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct files *files = watcher->data;
    bool stop;
    struct task_list list = inbox_take(&files->inbox, &stop);
    for (struct task *task; (task = task_list_take(&list));) {
        uint64_t time_ns;
        if (task->op == TASK_PULL_FILE && snapshot_is_time(task->request->pull_file->name, &time_ns)) {
            past_cache_handle_pull(files->past_cache, task, clock_mono_ns());
            continue;
        }
        if (task->op == TASK_COPY)
            fetch_on_copy(files, task, clock_mono_ns());
        else if (task->op == TASK_OFFER)
            offer_on_request(files, task, clock_mono_ns());
        else if (task->op == TASK_PULL_FILE)
            handle_pull(files, task);
        else if (task->op == TASK_SYNC_LABELS)
            label_sync_answer(files->snapd, task);
        else
            handle_newest_query(files, task);
        snapd_return(files->snapd, task);
    }
    if (stop)
        ev_break(loop, EVBREAK_ALL);
    schedule_work(files);
}

static void *files_main(void *arg)
{
    struct files *files = arg;
    verify_lower_priority();
    schedule_work(files);
    ev_run(files->loop, 0);
    return NULL;
}

/* ---- called by other threads ---- */

void files_submit_task(struct files *files, struct task *task)
{
    inbox_put(&files->inbox, task);
}

void files_rescan(struct files *files, bool is_leader)
{
    atomic_store(&files->is_leader, is_leader);
    atomic_store(&files->rescan, true);
    inbox_wake(&files->inbox);
}

void files_request_retention(struct files *files)
{
    atomic_store(&files->needs_retention, true);
    inbox_wake(&files->inbox);
}

/* ---- lifecycle ---- */

static void destroy_files(struct files *files)
{
    past_cache_free(files->past_cache);
    fetch_reset(&files->fetch);
    (void)files_close_idle(files, UINT64_MAX);
    snapshot_reader_close(files->verifier.reader);
    dialler_close(&files->dialler);
    inbox_close(&files->inbox);
    ev_loop_destroy(files->loop);
    free(files);
}

enum mcomp_status files_start(struct files **out, struct snapd *snapd, struct err *err)
{
    const struct config *config = snapd->config;
    struct files *files = calloc(1, sizeof *files);
    struct ev_loop *loop = ev_loop_new(EVFLAG_AUTO);
    if (!files || !loop) {
        free(files);
        if (loop)
            ev_loop_destroy(loop);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create the event loop for files");
    }
    files->snapd = snapd;
    files->config = config;
    files->loop = loop;
    inbox_open(&files->inbox, loop, wake_cb, files);
    ev_init(&files->due, timer_cb);
    files->due.data = files;
    verify_init(files, clock_mono_ns());
    files->past_cache = past_cache_create(snapd, &files->inbox);
    copy_scheduler_init(&files->copies, snapd->node, snapd->node < config->nodes ? config->nodes : snapd->node + 1,
                        config->snapshot.copies);
    struct dialler_callbacks calls = {.build_greeting = build_hello, .frame = frame_cb, .lost = lost_cb, .arg = files};
    enum mcomp_status code =
        dialler_open(&files->dialler, config, LOOKUP_SNAPSHOT_PROCESSES, loop, EXCHANGE_FRAME_BYTES_MAX, &calls, err);
    if (code == MCOMP_OK && !files->past_cache)
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    if (code == MCOMP_OK) {
        int rc = pthread_create(&files->thread, NULL, files_main, files);
        if (rc != 0)
            code = err_sys(err, rc, "start the thread for files");
    }
    if (code != MCOMP_OK) {
        destroy_files(files);
        return code;
    }
    *out = files;
    return MCOMP_OK;
}

void files_stop(struct files *files)
{
    if (!files)
        return;
    inbox_stop(&files->inbox);
    pthread_join(files->thread, NULL);
    destroy_files(files);
}
