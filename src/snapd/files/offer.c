/* SPDX-License-Identifier: Apache-2.0 */
/** The sending side of snapshot copies: sends the Copy requests that storage/snapshot/copies.h schedules, and
 *  those that a client requests. */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/file_permissions.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "snapd/files/copying.h"
#include "snapd/labels/store.h"

/* The pauses between polls of a copy's progress double within these bounds, since most differentials are small. */
#define FIRST_POLL_NS 20000000u
#define POLL_NS 500000000u
#define OUTCOME_VALID_NS UINT64_C(5000000000) /* how long the outcome of a requested offer is kept */
#define RECHECK_NS UINT64_C(10000000000)      /* lets a peer restart before its files go to another node */

typedef Mcomp__Snapshot__V1__CopyResult CopyResult;

static const char *offered_name(const struct files *files)
{
    if (files->offer.is_of_base)
        return files->offer.base;
    return files->requested.state == REQUEST_RUNNING ? files->requested.name
                                                     : files->copies.file[files->offer.file].name;
}

static void log_outcome(struct files *files, enum copies_outcome outcome, const struct err *err)
{
    struct copy_offer *offer = &files->offer;
    char keys[64];
    snprintf(keys, sizeof keys, "node=%" PRIu32, offer->node);
    if (outcome == COPIES_STORED) {
        log_line(offer->failed ? LOG_INFO : LOG_DEBUG, "copy", "done", keys, "%s is on that node, too",
                 offered_name(files));
        offer->failed = false;
        /* NOT_FOUND is normal if retention has deleted the file */
    } else if (outcome == COPIES_FAILED || (outcome == COPIES_SOURCE_MISSING && err->code != MCOMP_NOT_FOUND)) {
        bool is_routine = files->copies.is_follower && files->requested.state != REQUEST_RUNNING;
        log_line(offer->failed || is_routine ? LOG_DEBUG : LOG_WARN, "copy", "failed", keys, "no copy of %s: %s",
                 offered_name(files), err->text);
        offer->failed = !is_routine;
    }
}

/** Ends the offer with the given outcome. `err` is required for failures, and otherwise NULL. */
static void finish_offer(struct files *files, enum copies_outcome outcome, const struct err *err, uint64_t now_ns)
{
    struct copy_offer *offer = &files->offer;
    log_outcome(files, outcome, err);
    offer->in_progress = false;
    offer->id = 0;
    bool is_final = !offer->is_of_base || outcome != COPIES_STORED; /* after its base, the differential is still due */
    offer->is_of_base = false;
    if (files->requested.state == REQUEST_RUNNING) {
        files->requested.state = is_final ? REQUEST_FINISHED : REQUEST_DUE;
        files->requested.outcome = outcome;
        files->requested.finished_ns = now_ns;
        files->requested.err = err ? *err : (struct err){.code = MCOMP_OK};
        return;
    }
    if (is_final)
        copy_scheduler_on_result(&files->copies, offer->file, offer->node, outcome, now_ns);
    if (files->copies.is_follower)
        return;
    /* A node that declines the file must not hide why another could not store it. */
    uint32_t missing = copy_scheduler_count_missing(&files->copies);
    const char *problem = err ? err->text : missing ? NULL : "";
    board_post_copies(&files->snapd->board, missing, offer->failed ? problem : "");
}

/** Starts an offer by reading the file's metadata. Errors: NOT_FOUND if the file was deleted, and those of stat(2). */
static enum mcomp_status start_offer(struct files *files, uint64_t now_ns, struct err *err)
{
    struct copy_offer *offer = &files->offer;
    struct stat st;
    char *path = files_path(files, offered_name(files));
    if (!path)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status code = snapshot_stat(path, &st) ? MCOMP_OK : err_path(err, errno, path, "%s", path);
    free(path);
    if (code != MCOMP_OK)
        return code;
    offer->in_progress = true;
    offer->started_ns = now_ns;
    offer->bytes = (uint64_t)st.st_size;
    offer->inode = st.st_ino;
    offer->changed_ns = (uint64_t)st.st_mtim.tv_sec * NS_PER_S + (uint64_t)st.st_mtim.tv_nsec;
    return MCOMP_OK;
}

/** Sends the Copy request, which starts the copy or polls its progress. The file stays open even if retention deletes
 *  it. */
static void send_offer(struct files *files, uint64_t now_ns)
{
    struct copy_offer *offer = &files->offer;
    struct open_file *file;
    struct err err;
    enum mcomp_status code = offer->in_progress ? MCOMP_OK : start_offer(files, now_ns, &err);
    if (code == MCOMP_OK)
        code = files_open_snapshot(files, offered_name(files), &file, &err);
    if (code != MCOMP_OK) {
        finish_offer(files, code == MCOMP_RESOURCE_EXHAUSTED ? COPIES_FAILED : COPIES_SOURCE_MISSING, &err, now_ns);
        return;
    }
    Mcomp__Snapshot__V1__Header header = *snapshot_reader_header(file->reader);
    header.padding = (ProtobufCBinaryData){0};
    Mcomp__Snapshot__V1__Copy copy = MCOMP__SNAPSHOT__V1__COPY__INIT;
    copy.node = files->snapd->node;
    copy.name = (char *)offered_name(files);
    copy.bytes = offer->bytes;
    copy.header = &header;
    copy.differential = (Mcomp__Snapshot__V1__Differential *)snapshot_reader_differential(file->reader);
    copy.is_base = offer->is_of_base;
    if (!offer->is_of_base)
        snprintf(offer->base, sizeof offer->base, "%s", copy.differential ? copy.differential->base_name : "");
    copy.labels_digest = label_store_digest(files->snapd->labels);
    copy.inode = offer->inode;
    copy.changed_ns = offer->changed_ns;
    Mcomp__Snapshot__V1__Request request = MCOMP__SNAPSHOT__V1__REQUEST__INIT;
    request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_COPY;
    request.copy = &copy;
    offer->id = files_send_request(files, offer->node, &request);
    offer->due_ns = now_ns + (offer->id ? COPYING_TIMEOUT_NS : POLL_NS);
}

/** Replaces the offer of a differential with one of its base. */
static void offer_base(struct files *files, uint64_t now_ns)
{
    files->offer.in_progress = false;
    files->offer.is_of_base = true;
    send_offer(files, now_ns);
}

/** Ends the offer of a differential whose base is damaged on the other node. That file stays for the operator, so the
 *  node can get further copies only on a new base. */
static void request_new_base(struct files *files, uint64_t now_ns)
{
    struct err err;
    err_set(&err, MCOMP_FAILED_PRECONDITION, "its copy of the base %s is damaged", files->offer.base);
    verify_spoil_base(files->snapd, files->offer.base);
    log_outcome(files, COPIES_FAILED, &err);
    finish_offer(files, COPIES_UNWANTED, &err, now_ns);
}

static void scan_directory(struct files *files, uint64_t now_ns)
{
    struct snapshot_entry *entries = NULL;
    size_t count = 0;
    struct err err;
    if (snapshot_list(files->config->snapshot.directory, files->config->grid, &entries, &count, &err) != MCOMP_OK)
        log_err(LOG_WARN, "copy", "list", "", &err);
    copy_scheduler_set_files(&files->copies, entries, count, now_ns);
    free(entries);
}

/** Updates the scheduler's files after a round, a change of role or a lost connection. No offer may be in progress. */
static void update_schedule(struct files *files, uint64_t now_ns)
{
    struct copy_scheduler *copies = &files->copies;
    bool needs_scan = atomic_exchange(&files->rescan, false), is_leader = atomic_load(&files->is_leader);
    bool is_due = files->recheck_ns && now_ns >= files->recheck_ns;
    if (is_leader == copies->is_follower || !(is_leader || snapd_acts(files->snapd))) {
        copy_scheduler_reset(copies, !is_leader);
        files->recheck_ns = is_leader ? 0 : now_ns + RECHECK_NS;
        is_due = is_leader;
    } else if (is_due) {
        copy_scheduler_reset(copies, !is_leader);
        files->recheck_ns = 0;
    }
    if ((is_due || (needs_scan && is_leader)) && copies->target > 0)
        scan_directory(files, now_ns);
    if (needs_scan)
        board_post_copies(&files->snapd->board, is_leader ? copy_scheduler_count_missing(copies) : 0,
                          is_leader ? NULL : "");
}

void offer_on_request(struct files *files, struct task *task, uint64_t now_ns)
{
    const Mcomp__Snapshot__V1__Offer *params = task->request->offer;
    struct requested_offer *requested = &files->requested;
    bool is_finished = requested->state == REQUEST_FINISHED;
    if (is_finished && now_ns < requested->finished_ns + OUTCOME_VALID_NS && requested->node == params->node &&
        strcmp(requested->name, params->name) == 0) {
        requested->state = REQUEST_NONE;
        if (requested->err.code != MCOMP_OK)
            task_answer(task, MCOMP_ABORTED, requested->err.text);
        else
            files_answer_copy(task, requested->outcome == COPIES_STORED
                                        ? MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_KEPT
                                        : MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_UNWANTED);
        return;
    }
    if (is_finished || requested->state == REQUEST_NONE) {
        *requested = (struct requested_offer){.state = REQUEST_DUE, .node = params->node};
        snprintf(requested->name, sizeof requested->name, "%s", params->name);
    }
    files_answer_copy(task, MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_COPYING);
}

void offer_on_timer(struct files *files, uint64_t now_ns)
{
    struct copy_offer *offer = &files->offer;
    if (config_node_count(files->config) > files->copies.nodes)
        copy_scheduler_set_nodes(&files->copies, config_node_count(files->config), files->config->snapshot.copies);
    struct err err;
    if (offer->in_progress && now_ns < offer->due_ns)
        return;
    if (offer->id) {
        err_set(&err, MCOMP_DEADLINE_EXCEEDED, "it does not answer");
        dialler_drop(&files->dialler, offer->node, &err); /* this calls offer_on_disconnect() */
        return;
    }
    if (!offer->in_progress && files->requested.state == REQUEST_DUE) {
        files->requested.state = REQUEST_RUNNING;
        offer->node = files->requested.node;
    } else if (!offer->in_progress) {
        update_schedule(files, now_ns);
        if (!copy_scheduler_pick(&files->copies, now_ns, &offer->file, &offer->node))
            return;
    }
    send_offer(files, now_ns);
}

uint64_t offer_next_ns(const struct files *files, uint64_t now_ns)
{
    if (files->offer.in_progress)
        return files->offer.due_ns;
    uint64_t due_ns = copy_scheduler_next_due_ns(&files->copies, now_ns);
    return files->recheck_ns && files->recheck_ns < due_ns ? files->recheck_ns : due_ns;
}

void offer_on_response(struct files *files, const struct exchange_response *response, uint64_t now_ns)
{
    struct err err;
    files->offer.id = 0;
    CopyResult *result = NULL;
    if (response->status == MCOMP_OK && response->result == MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_COPY)
        result = mcomp__snapshot__v1__copy_result__unpack(NULL, response->bytes, response->data);
    if (response->status != MCOMP_OK)
        err_set(&err, response->status, "%.*s", (int)response->text_bytes, response->text);
    else if (!result)
        err_set(&err, MCOMP_INTERNAL, "its answer does not match the request");
    if (!result) {
        finish_offer(files, response->status == MCOMP_DATA_LOSS ? COPIES_SOURCE_MISSING : COPIES_FAILED, &err, now_ns);
        return;
    }
    uint64_t pause_ns = now_ns - files->offer.started_ns + FIRST_POLL_NS;
    if (result->outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_COPYING)
        files->offer.due_ns = now_ns + MIN(pause_ns, POLL_NS);
    else if (result->outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_KEPT)
        finish_offer(files, COPIES_STORED, NULL, now_ns);
    else if (result->outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_SHARED)
        finish_offer(files, COPIES_SAME_DIRECTORY, NULL, now_ns);
    else if (result->outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_NEEDS_BASE &&
             !files->offer.is_of_base)
        offer_base(files, now_ns);
    else if (result->outcome == MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_BASE_DAMAGED)
        request_new_base(files, now_ns);
    else
        finish_offer(files, COPIES_UNWANTED, NULL, now_ns);
    mcomp__snapshot__v1__copy_result__free_unpacked(result, NULL);
}

void offer_on_disconnect(struct files *files, uint32_t node, const struct err *err, uint64_t now_ns)
{
    /* The node may return with an empty disk. Further failures to reach it change nothing. */
    if (!files->copies.node[node].backoff_ns && !files->recheck_ns)
        files->recheck_ns = now_ns + RECHECK_NS;
    if (files->offer.in_progress && files->offer.node == node)
        finish_offer(files, COPIES_FAILED, err, now_ns);
}
