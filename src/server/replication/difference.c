/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/difference.h"

#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/signals.h"

#define NAME_BYTES (GRID_NAME_BYTES_MAX + 32u)
#define PATH_BYTES (PATH_MAX + NAME_BYTES)
#define LINE_BYTES 80u /* The file has one line, with the three numbers of struct copy_difference. */

static struct {
    /* Set by difference_load(). Without it, the directory is empty and nothing is saved. */
    char directory[PATH_MAX], name[NAME_BYTES];
    uint32_t node;
    uint64_t base_address; /* Grid address of the node's first byte. */
    pthread_mutex_t lock;  /* Guards the fields below. */
    struct copy_difference record;
    _Atomic uint64_t version; /* May be read without the lock. */
    bool is_saving;           /* A thread is writing the file. */
} state = {.lock = PTHREAD_MUTEX_INITIALIZER, .version = 1};

/* ---- the file ---- */

static void format_name(const struct config *config, uint32_t node, bool second, char name[NAME_BYTES])
{
    snprintf(name, NAME_BYTES, "%s.%" PRIu32 "%s.difference", config->grid, node, second ? ".second" : "");
}

static enum mcomp_status remove_file(const char *directory, const char *name, struct err *err)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    if (access(path, F_OK) != 0 || (unlink(path) == 0 && durable_file_sync_directory(directory)))
        return MCOMP_OK;
    return err_sys(err, errno, "cannot delete %s", path);
}

enum mcomp_status difference_remove_file(const struct config *config, uint32_t node, bool second, struct err *err)
{
    char name[NAME_BYTES];
    format_name(config, node, second, name);
    return remove_file(config->state, name, err);
}

static void save(const struct copy_difference *record)
{
    char line[LINE_BYTES];
    struct err err;
    snprintf(line, sizeof line, "%" PRIu64 " %" PRIu64 " %" PRIu64 "\n", record->bytes, record->first_offset,
             record->found_ns);
    enum mcomp_status code = record->bytes ? durable_file_write(state.directory, state.name, line, strlen(line), &err)
                                           : remove_file(state.directory, state.name, &err);
    if (code != MCOMP_OK)
        log_err(LOG_WARN, "compare", "difference", "", &err);
}

static void *saver_main(void *arg UNUSED)
{
    pthread_mutex_lock(&state.lock);
    for (uint64_t saved = 0; saved != state.version;) {
        const struct copy_difference record = state.record;
        saved = state.version;
        pthread_mutex_unlock(&state.lock);
        save(&record);
        pthread_mutex_lock(&state.lock);
    }
    state.is_saving = false;
    pthread_mutex_unlock(&state.lock);
    return NULL;
}

/** Saves the record on another thread, because a disk that hangs must not stall replication. */
static void start_saving_locked(void)
{
    pthread_t thread;
    sigset_t before;
    struct err err;
    if (state.is_saving || !state.directory[0])
        return;
    signals_block(&before);
    int rc = pthread_create(&thread, NULL, saver_main, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    state.is_saving = rc == 0;
    if (rc == 0)
        pthread_detach(thread);
    else if (err_thread(&err, rc, "start the thread that saves the result of the comparison") != MCOMP_OK)
        log_err(LOG_WARN, "compare", "difference", "", &err);
}

void difference_load(const struct config *config, uint32_t node, bool second)
{
    char path[PATH_BYTES], line[LINE_BYTES] = "", *at = line;
    struct copy_difference record;
    LOCK_GUARD(&state.lock);
    snprintf(state.directory, sizeof state.directory, "%s", config->state);
    format_name(config, node, second, state.name);
    state.node = node;
    state.base_address = node * config->segment_size;
    snprintf(path, sizeof path, "%s/%s", state.directory, state.name);
    FILE *file = fopen(path, "re");
    if (!file)
        return;
    bool is_read = fgets(line, sizeof line, file) != NULL;
    (void)fclose(file);
    record.bytes = strtoull(at, &at, 10);
    record.first_offset = strtoull(at, &at, 10);
    record.found_ns = strtoull(at, &at, 10);
    if (is_read && *at == '\n')
        state.record = record;
    else
        log_line(LOG_WARN, "compare", "difference", "",
                 "%s is damaged, so only the node's other process may still know where the copies differed", path);
}

/* ---- the record ---- */

struct copy_difference difference_get(void)
{
    LOCK_GUARD(&state.lock);
    return state.record;
}

void difference_set(const struct copy_difference *difference)
{
    LOCK_GUARD(&state.lock);
    if (memcmp(difference, &state.record, sizeof *difference) == 0)
        return;
    if (difference->bytes && difference->found_ns != state.record.found_ns)
        log_line(LOG_ERROR, "compare", "difference", "",
                 "the two copies of node %" PRIu32 " differ, first in the stripe at address %" PRIu64
                 ". Nothing is repaired until you choose a copy: run 'mcomp doctor'",
                 state.node, state.base_address + difference->first_offset);
    state.record = *difference;
    state.version++;
    start_saving_locked();
}

uint64_t difference_version(void)
{
    return atomic_load(&state.version);
}

/* ---- messages ---- */

Mcomp__Copies__V1__Difference difference_to_wire(struct copy_difference difference)
{
    Mcomp__Copies__V1__Difference message = MCOMP__COPIES__V1__DIFFERENCE__INIT;
    message.bytes = difference.bytes;
    message.first_offset = difference.first_offset;
    message.found_ns = difference.found_ns;
    return message;
}

struct copy_difference difference_from_wire(const Mcomp__Copies__V1__Difference *message)
{
    if (!message || message->bytes == 0)
        return (struct copy_difference){0};
    return (struct copy_difference){message->bytes, message->first_offset, message->found_ns};
}

void difference_fill_status(Mcomp__V1__StatusResult *status)
{
    static _Thread_local Mcomp__V1__CopyComparison message;
    LOCK_GUARD(&state.lock);
    message = (Mcomp__V1__CopyComparison)MCOMP__V1__COPY_COMPARISON__INIT;
    message.differing_bytes = state.record.bytes;
    message.first_address = state.record.bytes ? state.base_address + state.record.first_offset : 0;
    message.found_ns = state.record.found_ns;
    status->comparison = &message;
}
