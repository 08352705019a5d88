/* SPDX-License-Identifier: Apache-2.0 */
/** The receiving side of snapshot copies. It pulls a file chunk by chunk into the regular snapshot writer. So the file
 *  has a temporary name until it is complete, every chunk is verified, and anything left by a crash is cleaned up. */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "base/log.h"
#include "base/time_units.h"
#include "base/units.h"
#include "config/addresses.h"
#include "config/keepers.h"
#include "snapd/files/copying.h"
#include "snapd/labels/store.h"
#include "storage/snapshot/retention.h"

typedef Mcomp__Snapshot__V1__Copy Copy;
typedef Mcomp__Snapshot__V1__CopyResult__Outcome Outcome;

#define COPYING MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_COPYING
#define KEPT MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_KEPT
#define SHARED MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_SHARED
#define NEEDS_BASE MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_NEEDS_BASE
#define BASE_DAMAGED MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_BASE_DAMAGED
#define UNWANTED MCOMP__SNAPSHOT__V1__COPY_RESULT__OUTCOME__OUTCOME_UNWANTED

/* A sender polls twice a second. After this much silence, its partial copy gives way to another file. */
#define ABANDONED_NS UINT64_C(5000000000)

void fetch_reset(struct fetch *fetch)
{
    snapshot_writer_discard(fetch->writer);
    mcomp__snapshot__v1__request__free_unpacked(fetch->request, NULL);
    *fetch = (struct fetch){0};
}

/** Discards the partial copy, and saves the error for the leader's next request. */
static void fail_fetch(struct fetch *fetch, const struct err *err)
{
    snapshot_writer_discard(fetch->writer);
    fetch->writer = NULL;
    fetch->err = *err;
}

/* ---- admission ---- */

/** Adds the offered file to *list and runs retention. Sets *outcome to COPYING if the file would be kept, else to
 *  UNWANTED. */
static enum mcomp_status check_retention(const struct snapd *snapd, struct snapshot_entry **list, size_t count,
                                         const Copy *copy, Outcome *outcome, struct err *err)
{
    struct snapshot_entry *entries = realloc(*list, (count + 1) * sizeof *entries);
    uint8_t *reasons = malloc(count + 1);
    size_t at = 0;
    *list = entries ? entries : *list;
    if (!entries || !reasons) {
        free(reasons);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    while (at < count && entries[at].round > copy->header->round)
        at++;
    memmove(&entries[at + 1], &entries[at], (count - at) * sizeof *entries);
    entries[at] =
        (struct snapshot_entry){.sound = true, .round = copy->header->round, .cut_utc_ns = copy->header->cut_utc_ns};
    snprintf(entries[at].name, sizeof entries[at].name, "%s", copy->name);
    snprintf(entries[at].user, sizeof entries[at].user, "%s", copy->header->taken_for);
    if (copy->differential)
        snprintf(entries[at].base, sizeof entries[at].base, "%s", copy->differential->base_name);
    for (size_t i = 0; i < copy->header->n_lost_before; i++)
        losses_add(&entries[at].losses, copy->header->lost_before[i]);
    if (copy->labels_digest) /* the sender may know of a label for the file */
        label_store_compare(snapd->labels, copy->labels_digest);
    struct label_table labels;
    struct retention retention = files_retention_policy(snapd, &labels);
    retention_choose(&retention, entries, count + 1, reasons);
    *outcome = reasons[at] ? COPYING : UNWANTED;
    label_table_free(&labels);
    free(reasons);
    return MCOMP_OK;
}

/** Returns true if this node's file of that name is the offered one itself, so that both nodes share a directory. */
static bool is_same_file(const struct files *files, const Copy *copy)
{
    struct stat st = {0};
    char *path = files_path(files, copy->name);
    bool same = path && snapshot_stat(path, &st) && st.st_ino == copy->inode &&
                (uint64_t)st.st_mtim.tv_sec * NS_PER_S + (uint64_t)st.st_mtim.tv_nsec == copy->changed_ns;
    free(path);
    return same;
}

/** Only the receiver can tell: the leader does not know which of a node's machines answers. */
static bool is_keeper(const struct files *files)
{
    const struct config_node *node = config_addresses(files->config, files->snapd->node);
    return config_keeps_snapshots(files->config, files->snapd->second ? node->second_address.host : node->address.host);
}

/** Sets *outcome according to whether this node already has or wants the file. COPYING means that it should be
 *  fetched. */
static enum mcomp_status classify_offer(const struct files *files, const Copy *copy, Outcome *outcome, struct err *err)
{
    struct snapshot_entry *entries;
    size_t count;
    enum mcomp_status code =
        snapshot_list(files->config->snapshot.directory, files->config->grid, &entries, &count, err);
    *outcome = COPYING;
    const struct snapshot_entry *own = snapshot_find_entry(entries, count, copy->name);
    const struct snapshot_entry *base =
        copy->differential ? snapshot_find_entry(entries, count, copy->differential->base_name) : NULL;
    bool lacks_base = copy->differential && !(base && snapshot_entry_is_intact(base));
    Outcome base_problem = base ? BASE_DAMAGED : NEEDS_BASE;
    if (own && is_same_file(files, copy))
        *outcome = SHARED;
    else if (own && snapshot_entry_is_intact(own))
        *outcome = KEPT;
    else if (!is_keeper(files))
        *outcome = UNWANTED;
    else if (own && !(own->is_orphan && lacks_base))
        code = err_set(err, MCOMP_FAILED_PRECONDITION, "a damaged file has its name: %s", own->problem);
    else if (code == MCOMP_OK && !own && !copy->is_base)
        code = check_retention(files->snapd, &entries, count, copy, outcome, err);
    if (*outcome == COPYING && lacks_base)
        *outcome = base_problem;
    free(entries);
    return code;
}

enum mcomp_status files_check_free_space(const struct config *config, uint64_t file_bytes, struct err *err)
{
    struct statvfs disk;
    char bytes[UNITS_TEXT_BYTES], left[UNITS_TEXT_BYTES];
    const char *directory = config->snapshot.directory;
    if (statvfs(directory, &disk) != 0)
        return err_sys(err, errno, "%s", directory);
    uint64_t free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
    if (free_bytes / 2 >= file_bytes)
        return MCOMP_OK;
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                   "the disk of %s has %s left: a copy of %s needs twice the size of the file", directory,
                   units_format_bytes(free_bytes, left), units_format_bytes(file_bytes, bytes));
}

/* ---- transfer ---- */

static void request_chunks(struct files *files, uint64_t now_ns)
{
    struct fetch *fetch = &files->fetch;
    Mcomp__Snapshot__V1__PullFile params = MCOMP__SNAPSHOT__V1__PULL_FILE__INIT;
    Mcomp__Snapshot__V1__Request request = MCOMP__SNAPSHOT__V1__REQUEST__INIT;
    params.name = fetch->request->copy->name;
    params.address = fetch->address;
    params.unmerged = fetch->request->copy->differential != NULL;
    request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL_FILE;
    request.pull_file = &params;
    fetch->sent_ns = now_ns;
    fetch->id = files_send_request(files, fetch->request->copy->node, &request);
    if (!fetch->id)
        err_set(&fetch->err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

static void apply_retention(const struct files *files)
{
    struct err err;
    if (files_apply_retention(files->snapd, &err) != MCOMP_OK)
        log_err(LOG_WARN, "copy", "retain", "", &err);
}

/** Starts fetching the file. Takes ownership of the task's request. */
static enum mcomp_status start_fetch(struct files *files, struct task *task, uint64_t now_ns, struct err *err)
{
    struct fetch *fetch = &files->fetch;
    const Copy *copy = task->request->copy;
    fetch_reset(fetch);
    fetch->request = task->request;
    fetch->requested_ns = now_ns;
    task->request = NULL;
    if (copy->is_base) /* earlier bases may have arrived without their differentials */
        apply_retention(files);
    enum mcomp_status code = snapshot_writer_open(&fetch->writer, files->config->snapshot.directory, copy->name,
                                                  copy->header->segment_size, copy->header->nodes, err);
    if (code == MCOMP_OK)
        code = files_check_free_space(files->config, copy->bytes, err);
    if (code == MCOMP_RESOURCE_EXHAUSTED && files_free_space(files->snapd) && fetch->writer)
        code = files_check_free_space(files->config, copy->bytes, err);
    if (code != MCOMP_OK)
        return code;
    if (copy->differential)
        snapshot_writer_set_base(fetch->writer, copy->differential->base_name, copy->differential->base_header_crc32c);
    request_chunks(files, now_ns);
    return MCOMP_OK;
}

/** Starts or continues the fetch for a Copy request, and determines the response. */
static enum mcomp_status handle_copy(struct files *files, struct task *task, uint64_t now_ns, Outcome *outcome,
                                     struct err *err)
{
    struct fetch *fetch = &files->fetch;
    const Copy *copy = task->request->copy, *current = fetch->request ? fetch->request->copy : NULL;
    enum mcomp_status code;
    *outcome = COPYING;
    if (!current || current->node != copy->node || strcmp(current->name, copy->name) != 0) {
        if (fetch->writer && now_ns < fetch->requested_ns + ABANDONED_NS)
            return err_set(err, MCOMP_ABORTED, "it is making a copy of %s", current->name);
        if (current && fetch->id) { /* the response to its last PullFile must not arrive later */
            err_set(err, MCOMP_ABORTED, "it has stopped asking for the copy");
            dialler_drop(&files->dialler, current->node, err);
        }
        code = classify_offer(files, copy, outcome, err);
        if (code == MCOMP_OK && *outcome == COPYING)
            code = start_fetch(files, task, now_ns, err);
        if (code != MCOMP_OK)
            fetch_reset(fetch);
        return code;
    }
    fetch->requested_ns = now_ns;
    code = fetch->err.code;
    if (code != MCOMP_OK) { /* report the error only once; the next request resumes the partial copy, if there is one */
        *err = fetch->err;
        fetch->err.code = MCOMP_OK;
        if (!fetch->writer)
            fetch_reset(fetch);
    } else if (!fetch->id) {
        request_chunks(files, now_ns);
    }
    return code;
}

void fetch_on_copy(struct files *files, struct task *task, uint64_t now_ns)
{
    struct err err;
    Outcome outcome;
    if (handle_copy(files, task, now_ns, &outcome, &err) == MCOMP_OK)
        files_answer_copy(task, outcome);
    else
        task_answer(task, err.code, err.text);
}

/** Commits the copy after the last chunk has arrived, and applies retention. */
static enum mcomp_status commit_copy(struct files *files, struct err *err)
{
    struct fetch *fetch = &files->fetch;
    const Copy *copy = fetch->request->copy;
    uint64_t bytes, pages = copy->differential ? copy->differential->pages : copy->header->pages_stored;
    bool is_base = copy->is_base; /* retention would not know yet that a differential needs the file */
    if (snapshot_writer_pages(fetch->writer) != pages)
        return err_set(err, MCOMP_DATA_LOSS, "%" PRIu64 " pages of %s arrived, but it has %" PRIu64,
                       snapshot_writer_pages(fetch->writer), copy->name, pages);
    enum mcomp_status code = snapshot_writer_commit(fetch->writer, copy->header, &bytes, err);
    if (code != MCOMP_OK)
        return code;
    fetch->writer = NULL;
    log_line(LOG_INFO, "copy", "kept", "", "%s is a copy of the file that node %" PRIu32 " has", copy->name,
             copy->node);
    fetch_reset(fetch);
    if (!is_base)
        apply_retention(files);
    return MCOMP_OK;
}

void fetch_on_response(struct files *files, const struct exchange_response *response, uint64_t now_ns)
{
    struct fetch *fetch = &files->fetch;
    struct exchange_pull part;
    struct err err;
    enum mcomp_status code = response->status;
    fetch->id = 0;
    if (code != MCOMP_OK)
        err_set(&err, code, "%.*s", (int)response->text_bytes, response->text);
    else if (response->result != MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL ||
             !exchange_pull_decode(&part, response->data, response->bytes) ||
             (part.next_offset <= fetch->address && !part.complete))
        code = err_set(&err, MCOMP_INTERNAL, "the answer of the node that has the file does not match the request");
    for (uint32_t i = 0; code == MCOMP_OK && i < part.chunks; i++)
        code = snapshot_writer_put(fetch->writer, &part.chunk[i], &err);
    if (code == MCOMP_OK && part.complete)
        code = commit_copy(files, &err);
    else if (code == MCOMP_OK) {
        fetch->address = part.next_offset;
        request_chunks(files, now_ns);
    }
    if (code != MCOMP_OK)
        fail_fetch(fetch, &err);
}

void fetch_on_disconnect(struct files *files, const struct err *err)
{
    files->fetch.id = 0;
    files->fetch.err = *err; /* keep the partial copy, since the leader will retry */
}

/* ---- timeouts ---- */

void fetch_on_timer(struct files *files, uint64_t now_ns)
{
    struct fetch *fetch = &files->fetch;
    struct err err;
    if (fetch->id && now_ns >= fetch->sent_ns + COPYING_TIMEOUT_NS) {
        err_set(&err, MCOMP_DEADLINE_EXCEEDED, "it does not answer");
        dialler_drop(&files->dialler, fetch->request->copy->node, &err); /* this calls fetch_on_disconnect() */
    }
    if (fetch->request && !fetch->id && now_ns >= fetch->requested_ns + COPYING_TIMEOUT_NS)
        fetch_reset(fetch);
}

uint64_t fetch_next_ns(const struct files *files)
{
    const struct fetch *fetch = &files->fetch;
    if (!fetch->request)
        return UINT64_MAX;
    return (fetch->id ? fetch->sent_ns : fetch->requested_ns) + COPYING_TIMEOUT_NS;
}
