/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/machine_status.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/signals.h"
#include "base/text.h"

#define DIRECTORIES 3u
#define INTERVAL_NS UINT64_C(2000000000)
#define MAX_AGE_NS UINT64_C(30000000000)

struct disk_space {
    uint64_t bytes, free_bytes, measured_ns;
    size_t directory;
};

static char runner[16];
static char paths[DIRECTORIES][CONFIG_PATH_BYTES], printable_paths[DIRECTORIES][256];
static pthread_t thread;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* Guards the variables below. */
static pthread_cond_t stopped;
static bool is_running, is_idle;
static struct disk_space fullest;

static struct disk_space measure(void)
{
    struct disk_space least = {.measured_ns = clock_mono_ns()};
    for (size_t i = 0; i < DIRECTORIES; i++) {
        struct statvfs disk;
        if (statvfs(paths[i], &disk) != 0 || disk.f_blocks == 0 || (disk.f_flag & ST_RDONLY))
            continue;
        uint64_t free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
        if (!least.bytes || free_bytes < least.free_bytes)
            least = (struct disk_space){(uint64_t)disk.f_blocks * disk.f_frsize, free_bytes, least.measured_ns, i};
    }
    return least;
}

static void *measure_main(void *arg)
{
    pthread_setname_np(pthread_self(), "disk-space");
    for (;;) {
        const struct disk_space space = measure();
        LOCK_GUARD(&lock);
        fullest = space;
        is_idle = true;
        if (is_running)
            (void)clock_cond_wait(&stopped, &lock, clock_mono_ns() + INTERVAL_NS);
        if (!is_running)
            return arg;
        is_idle = false;
    }
}

void machine_status_start(const struct config *config)
{
    const char *const directories[DIRECTORIES] = {
        config->state, config->journal.mode == CONFIG_JOURNAL_OFF ? "" : config->journal.directory,
        config->snapshot.directory};
    const char *name = getenv("MCOMP_RUNNER");
    if (name && strcmp(name, "container") == 0 && getenv("KUBERNETES_SERVICE_HOST"))
        name = "kubernetes";
    if (name)
        text_show(runner, sizeof runner, name, strlen(name));
    for (size_t i = 0; i < DIRECTORIES; i++) {
        snprintf(paths[i], sizeof paths[i], "%s", directories[i]);
        text_show(printable_paths[i], sizeof printable_paths[i], paths[i], strlen(paths[i]));
    }
    sigset_t before;
    clock_cond_init(&stopped);
    LOCK_GUARD(&lock);
    signals_block(&before);
    is_running = pthread_create(&thread, NULL, measure_main, NULL) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
}

void machine_status_stop(void)
{
    pthread_mutex_lock(&lock);
    const bool has_thread = is_running, may_hang = !is_idle;
    is_running = false;
    if (has_thread)
        pthread_cond_signal(&stopped);
    pthread_mutex_unlock(&lock);
    if (has_thread && may_hang)
        pthread_detach(thread);
    else if (has_thread)
        pthread_join(thread, NULL);
}

void machine_status_fill(Mcomp__V1__StatusResult *status)
{
    status->runner = runner;
    LOCK_GUARD(&lock);
    if (!fullest.bytes || clock_mono_ns() - fullest.measured_ns > MAX_AGE_NS)
        return;
    status->disk_bytes = fullest.bytes;
    status->disk_free_bytes = fullest.free_bytes;
    status->disk_directory = printable_paths[fullest.directory];
}
