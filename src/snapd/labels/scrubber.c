/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/labels/scrubber.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "net/tls/context.h"
#include "snapd/files/files.h"
#include "snapd/files/verify.h"
#include "snapd/labels/repair.h"
#include "snapd/labels/store.h"
#include "storage/snapshot/damage.h"

/* After reading a file, or failing to copy one, the thread idles for this many times as long. So it keeps the disk busy
 * for at most a tenth of the time, however many labels there are. */
#define IDLE_FACTOR 9u

struct scrubber {
    struct snapd *snapd; /* borrowed */
    pthread_t thread;
    struct exchange_proxy proxy; /* its cancel_fd stops the thread */
    int directory_fd;            /* holds the lock of claim_directory(), or is -1 */
    struct repair repair;
    uint64_t repair_ns; /* when to check for damaged and missing copies */

    /* A pass reads each labeled file once. */
    struct label_table pass; /* the labels when the pass started */
    size_t first, done;      /* index of the pass's first label, and the number of labels that it has finished */
    uint64_t pass_start_ns;
    uint64_t verify_ns; /* when to read the next file */
};

/** Returns true if no process with a lower number uses this directory. Each process marks its number with a byte-range
 *  lock. If the file system lacks those, all processes work, which costs only I/O. */
static bool claim_directory(struct scrubber *scrubber)
{
    const struct snapd *snapd = scrubber->snapd;
    const off_t number = snapd->node + (snapd->second ? GRID_NODES_MAX : 0);
    struct flock own = {.l_type = F_RDLCK, .l_start = number, .l_len = 1}, lower = {.l_type = F_WRLCK, .l_len = number};
    if (snapd->config->snapshot.shared) /* locks on a directory do not reach other machines */
        return snapd->node == 0 && !snapd->second;
    int fd = open(snapd->config->snapshot.directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC); /* it may be a new one */
    bool is_locked = fd >= 0 && fcntl(fd, F_OFD_SETLK, &own) == 0;
    if (scrubber->directory_fd >= 0)
        close(scrubber->directory_fd);
    scrubber->directory_fd = fd;
    return !is_locked || number == 0 || fcntl(fd, F_OFD_GETLK, &lower) != 0 || lower.l_type == F_UNLCK;
}

/** Gets the labels whose files this process has to look after. The caller frees the table. */
static void read_labels(struct scrubber *scrubber, struct label_table *labels)
{
    struct err ignored; /* the store logs it, and still has the labels that it knew */
    (void)!label_store_read(scrubber->snapd->labels, labels, &ignored);
    if (labels->count > 0 && !claim_directory(scrubber)) {
        label_table_free(labels);
        *labels = (struct label_table){0};
    }
}

static void run_repair(struct scrubber *scrubber)
{
    struct label_table labels;
    read_labels(scrubber, &labels);
    uint64_t idle_ns = IDLE_FACTOR * repair_run(&scrubber->repair, &labels);
    uint64_t period_ns = verify_short_period_ns(scrubber->snapd->config);
    scrubber->repair_ns = clock_mono_ns() + MAX(idle_ns, period_ns);
    label_table_free(&labels);
}

/** Reads all data of a file, and records any damage. Returns true if that is new. Leaves a file that cannot be opened
 *  to the next repair. */
static bool verify_file(struct scrubber *scrubber, const char *name)
{
    char path[FILES_PATH_BYTES], problem[ERR_TEXT_BYTES];
    struct snapshot_reader *reader;
    struct err err;
    snprintf(path, sizeof path, "%s/%s", scrubber->snapd->config->snapshot.directory, name);
    if (snapshot_reader_open(&reader, path, &err) != MCOMP_OK)
        return false;
    enum mcomp_status status = MCOMP_OK;
    uint64_t address = damage_find(reader, problem) ? UINT64_MAX : 0;
    while (status == MCOMP_OK && address != UINT64_MAX && exchange_pause(&scrubber->proxy, VERIFY_PAUSE_MS))
        status = verify_step(reader, &address, &err);
    if (status != MCOMP_OK)
        verify_report_failure(scrubber->snapd, reader, &err);
    snapshot_reader_close(reader);
    return status != MCOMP_OK;
}

static void start_pass(struct scrubber *scrubber)
{
    label_table_free(&scrubber->pass);
    read_labels(scrubber, &scrubber->pass);
    scrubber->pass_start_ns = clock_mono_ns();
    scrubber->done = 0;
}

/** Verifies the next file of the pass, or starts a new pass. */
static void run_verification(struct scrubber *scrubber)
{
    const struct label_table *pass = &scrubber->pass;
    if (scrubber->done == pass->count)
        start_pass(scrubber);
    uint64_t start_ns = clock_mono_ns();
    if (scrubber->done < pass->count) {
        size_t i = (scrubber->first + scrubber->done++) % pass->count;
        if (label_table_is_first_for_file(pass, i) && verify_file(scrubber, pass->label[i].file))
            scrubber->repair_ns = 0;
    }
    uint64_t now_ns = clock_mono_ns();
    uint64_t next_pass_ns = scrubber->pass_start_ns + verify_period_ns(scrubber->snapd->config);
    scrubber->verify_ns = now_ns + IDLE_FACTOR * (now_ns - start_ns);
    if (scrubber->done == pass->count && scrubber->verify_ns < next_pass_ns)
        scrubber->verify_ns = next_pass_ns;
}

static void *scrubber_main(void *arg)
{
    struct scrubber *scrubber = arg;
    verify_lower_priority();
    for (;;) {
        uint64_t due_ns = MIN(scrubber->repair_ns, scrubber->verify_ns);
        uint64_t now_ns = clock_mono_ns();
        uint64_t wait_ms = due_ns > now_ns ? (due_ns - now_ns) / NS_PER_MS + 1 : 0;
        if (!exchange_pause(&scrubber->proxy, (int)MIN(wait_ms, INT_MAX)))
            return NULL;
        if (clock_mono_ns() < due_ns)
            continue;
        if (due_ns == scrubber->repair_ns)
            run_repair(scrubber);
        else
            run_verification(scrubber);
    }
}

static void destroy_scrubber(struct scrubber *scrubber)
{
    if (scrubber->proxy.cancel_fd >= 0)
        close(scrubber->proxy.cancel_fd);
    if (scrubber->directory_fd >= 0)
        close(scrubber->directory_fd);
    label_table_free(&scrubber->pass);
    free(scrubber);
}

enum mcomp_status scrubber_start(struct scrubber **out, struct snapd *snapd, struct err *err)
{
    struct scrubber *scrubber = calloc(1, sizeof *scrubber);
    if (!scrubber)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    scrubber->snapd = snapd;
    scrubber->directory_fd = -1;
    scrubber->repair = (struct repair){.snapd = snapd, .proxy = &scrubber->proxy};
    scrubber->repair_ns = scrubber->verify_ns = clock_mono_ns() + verify_short_period_ns(snapd->config);
    /* With a fixed order, a process that restarts often would never reach the last labels. */
    scrubber->first = clock_utc_ns() / NS_PER_MS % LABELS_MAX;
    scrubber->proxy.tls = tls_context_get_default();
    scrubber->proxy.cancel_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int rc = scrubber->proxy.cancel_fd < 0 ? errno : pthread_create(&scrubber->thread, NULL, scrubber_main, scrubber);
    if (rc != 0) {
        destroy_scrubber(scrubber);
        return err_thread(err, rc, "start the thread that verifies labeled snapshots");
    }
    *out = scrubber;
    return MCOMP_OK;
}

void scrubber_stop(struct scrubber *scrubber)
{
    if (!scrubber)
        return;
    (void)eventfd_write(scrubber->proxy.cancel_fd, 1);
    pthread_join(scrubber->thread, NULL);
    destroy_scrubber(scrubber);
}
