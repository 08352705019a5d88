/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/sync_record.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/lock_guard.h"
#include "base/system_time.h"
#include "base/time_units.h"
#include "storage/journal/filesystem.h"

#define PAUSE_NS UINT64_C(10000000) /* Minimum interval between writes of the recorder's thread. */
/* Minimum interval between writes of the journal's thread, which take about 10 us. Syncs in between are not recorded.
 */
#define DIRECT_INTERVAL_NS UINT64_C(1000000)
/* A disk that ignores syncs may have stored a change of the journal this much later than a block that it has lost. */
#define DISK_CACHE_NS UINT64_C(5000000000)

/** The content of the file, little-endian. */
struct sync_record {
    struct journal_sync_point point;
    uint64_t boot_id;
    uint64_t time_ns;  /* Wall-clock time of the sync. */
    uint64_t checksum; /* CRC-32C of the fields above. */
};

/** The journal's thread writes the record itself if both files are on one file system, which is cheaper than waking
 *  another thread. Otherwise the recorder's thread writes it, because clients must not wait for the state's disk. */
struct sync_recorder {
    char path[STATE_PATH_BYTES];
    dev_t journal_device;
    struct sync_record record; /* The newest record. Used only by the journal's thread. */
    uint64_t next_direct_ns;   /* When the journal's thread may write again; monotonic. */
    int fd;                 /* Owned by the recorder's thread until `is_direct` is set; -1 if the file is not open. */
    _Atomic bool is_direct; /* The journal's thread writes the file, and the recorder's thread has finished. */
    pthread_t thread;
    pthread_mutex_t lock; /* Guards the fields below. */
    pthread_cond_t changed;
    struct sync_record pending;
    bool has_pending, is_idle, stopping;
};

static uint64_t compute_checksum(const struct sync_record *record)
{
    return crc32c(0, record, offsetof(struct sync_record, checksum));
}

/** Returns true if the state directory has a valid record of this journal, whose block the journal lacks. */
static bool read_lost_record(const struct persistent_state *state, const struct journal *journal,
                             struct sync_record *record)
{
    char path[STATE_PATH_BYTES];
    int fd = open(state_file_synced_path(path, state->config->state, state->config->grid, state->node),
                  O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0)
        return false;
    bool is_valid =
        read(fd, record, sizeof *record) == (ssize_t)sizeof *record && record->checksum == compute_checksum(record);
    close(fd);
    return is_valid && journal_lacks_sync_point(journal, &record->point);
}

bool sync_record_shows_overwrite(const struct persistent_state *state, const struct journal *journal)
{
    struct sync_record record;
    struct stat file;
    /* The record only refines the state file, so deleting that file gives up both. */
    if (state->file_status == STATE_FILE_NONE && !state->served)
        return false;
    if (!read_lost_record(state, journal, &record) || !journal_stat(journal, &file))
        return false;
    /* A disk that ignores syncs can lose the block in a power cut, and such a journal must still start. So after a
     * reboot, the file must also have changed since. A wrong clock or a chown only decides whether the loss is
     * reported. */
    uint64_t changed_ns = (uint64_t)file.st_ctim.tv_sec * NS_PER_S + (uint64_t)file.st_ctim.tv_nsec;
    return record.boot_id == system_boot_id() || changed_ns > record.time_ns + DISK_CACHE_NS;
}

static void write_record(int fd, const struct sync_record *record)
{
    (void)!pwrite(fd, record, sizeof *record, 0);
}

/** Opens the file unless it is open; the state directory may not exist yet. Returns true if the file is on the
 *  journal's file system. */
static bool open_record(struct sync_recorder *recorder)
{
    struct stat file;
    if (recorder->fd >= 0)
        return false;
    recorder->fd = open(recorder->path, O_WRONLY | O_CREAT | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC, 0600);
    return recorder->fd >= 0 && fstat(recorder->fd, &file) == 0 && file.st_dev == recorder->journal_device;
}

static void *recorder_main(void *arg)
{
    struct sync_recorder *recorder = arg;
    (void)pthread_setname_np(pthread_self(), "sync-record");
    bool is_local = open_record(recorder);
    LOCK_GUARD(&recorder->lock);
    for (;;) {
        recorder->is_idle = true;
        while (!is_local && !recorder->has_pending && !recorder->stopping)
            pthread_cond_wait(&recorder->changed, &recorder->lock);
        recorder->is_idle = false;
        if (!recorder->has_pending)
            break;
        const struct sync_record record = recorder->pending;
        recorder->has_pending = false;
        pthread_mutex_unlock(&recorder->lock);
        is_local |= open_record(recorder);
        write_record(recorder->fd, &record);
        pthread_mutex_lock(&recorder->lock);
        uint64_t until_ns = clock_mono_ns() + PAUSE_NS;
        while (!is_local && !recorder->stopping && clock_cond_wait(&recorder->changed, &recorder->lock, until_ns))
            continue;
    }
    atomic_store(&recorder->is_direct, is_local);
    return NULL;
}

/** Passes the newest record to the recorder's thread. Returns false if that has finished. */
static bool queue_record(struct sync_recorder *recorder)
{
    LOCK_GUARD(&recorder->lock);
    if (atomic_load(&recorder->is_direct))
        return false;
    recorder->pending = recorder->record;
    recorder->has_pending = true;
    if (recorder->is_idle)
        pthread_cond_signal(&recorder->changed);
    return true;
}

void sync_recorder_update(struct sync_recorder *recorder, const struct journal *journal)
{
    struct journal_sync_point point;
    if (!recorder || !journal_get_sync_point(journal, &point))
        return;
    struct sync_record *record = &recorder->record;
    const uint64_t now_ns = clock_mono_ns();
    if (now_ns < recorder->next_direct_ns || (point.id == record->point.id && point.position == record->point.position))
        return;
    record->point = point;
    record->time_ns = clock_utc_ns();
    record->checksum = compute_checksum(record);
    if (!atomic_load(&recorder->is_direct) && queue_record(recorder))
        return;
    write_record(recorder->fd, record);
    recorder->next_direct_ns = now_ns + DIRECT_INTERVAL_NS;
}

static void free_recorder(struct sync_recorder *recorder)
{
    if (recorder->fd >= 0)
        close(recorder->fd);
    pthread_cond_destroy(&recorder->changed);
    pthread_mutex_destroy(&recorder->lock);
    free(recorder);
}

enum mcomp_status sync_recorder_start(struct sync_recorder **out, const struct persistent_state *state,
                                      const struct journal *journal, struct err *err)
{
    struct sync_record lost;
    struct stat file;
    struct sync_recorder *recorder = malloc(sizeof *recorder);
    if (!recorder)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the journal");
    *recorder = (struct sync_recorder){
        .journal_device = journal_stat(journal, &file) ? file.st_dev : 0,
        .record = {.point = {.id = journal_get_info(journal)->id, .position = journal_next_location(journal)->position},
                   .boot_id = system_boot_id()},
        .fd = -1};
    state_file_synced_path(recorder->path, state->config->state, state->config->grid, state->node);
    /* The deletion is synced, or a power cut could bring back the refusal of a journal that was accepted. */
    if (read_lost_record(state, journal, &lost) && unlink(recorder->path) == 0)
        (void)!durable_file_sync_directory(state->config->state);
    pthread_mutex_init(&recorder->lock, NULL);
    clock_cond_init(&recorder->changed);
    int rc = pthread_create(&recorder->thread, NULL, recorder_main, recorder);
    if (rc != 0) {
        free_recorder(recorder);
        return err_thread(err, rc, "start the thread that records the journal's syncs");
    }
    *out = recorder;
    return MCOMP_OK;
}

void sync_recorder_stop(struct sync_recorder *recorder)
{
    if (!recorder)
        return;
    pthread_mutex_lock(&recorder->lock);
    recorder->stopping = true;
    pthread_cond_signal(&recorder->changed);
    pthread_mutex_unlock(&recorder->lock);
    pthread_join(recorder->thread, NULL);
    free_recorder(recorder);
}
