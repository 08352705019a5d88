/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/machine_status.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/text.h"
#include "server/monitor/disk_probe.h"
#include "server/monitor/file_probe.h"
#include "server/monitor/link_probe.h"
#include "server/monitor/periodic.h"
#include "server/monitor/upgrade_probe.h"

#define DIRECTORIES 3u
#define INTERVAL_NS UINT64_C(2000000000)
#define MAX_AGE_NS UINT64_C(30000000000)

struct disk_space {
    uint64_t bytes, free_bytes, measured_ns;
    size_t directory;
};

static char runner[16];
static char paths[DIRECTORIES][CONFIG_PATH_BYTES], printable_paths[DIRECTORIES][256];
static bool has_probes;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* Guards `fullest`. */
static struct disk_space fullest;

static uint64_t measure(void)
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
    LOCK_GUARD(&lock);
    fullest = least;
    return INTERVAL_NS;
}

static struct periodic task = {.name = "disk-space", .run = measure};

void machine_status_start(const struct config *config, uint32_t node, bool second, bool has_listen_option)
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
    upgrade_probe_init(config, node, second);
    has_probes = disk_probe_start(config, node, second);
    has_probes &= periodic_start(&task);
    has_probes &= file_probe_start(config, node, second, has_listen_option);
    has_probes &= config->copies < 2 || link_probe_start(config, node, second);
}

void machine_status_stop(void)
{
    periodic_stop(&task);
    disk_probe_stop();
    link_probe_stop();
    upgrade_probe_stop();
    file_probe_stop();
}

void machine_status_fill(Mcomp__V1__StatusResult *status)
{
    file_probe_fill(status);
    status->runner = runner;
    status->has_probes = has_probes;
    disk_probe_fill(status);
    link_probe_fill(status);
    LOCK_GUARD(&lock);
    if (!fullest.bytes || clock_mono_ns() - fullest.measured_ns > MAX_AGE_NS)
        return;
    status->disk_bytes = fullest.bytes;
    status->disk_free_bytes = fullest.free_bytes;
    status->disk_directory = printable_paths[fullest.directory];
}
