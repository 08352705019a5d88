/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/progress.h"

#include <pthread.h>
#include <stdlib.h>

#include "base/clock.h"
#include "server/journal/downgrade.h"
#include "server/journal/replicated.h"
#include "storage/journal/scrub.h"

#define INTERVAL_NS UINT64_C(1000000000)
#define SCRUB_BYTES (UINT64_C(2) << 20) /* journal bytes verified per interval */

struct journal_progress {
    struct journal_writer *writer;
    const struct config *config;
    char name[JOURNAL_NAME_BYTES];
    struct journal_scrub scrub;
    struct persistent_state *state;
    pthread_t thread;
    pthread_mutex_t lock; /* guards `stopping` */
    pthread_cond_t changed;
    bool stopping;
};

/** Waits for one interval. Returns false if the thread is to stop. */
static bool wait_interval(struct journal_progress *progress)
{
    uint64_t until_ns = clock_mono_ns() + INTERVAL_NS;
    LOCK_GUARD(&progress->lock);
    while (!progress->stopping && clock_cond_wait(&progress->changed, &progress->lock, until_ns))
        continue;
    return !progress->stopping;
}

static void scrub_journal(struct journal_progress *progress)
{
    uint64_t bad_offset =
        journal_scrub_step(&progress->scrub, progress->config->journal.directory, progress->name, SCRUB_BYTES);
    if (bad_offset)
        journal_writer_report_damage(progress->writer, progress->scrub.base_position, bad_offset);
}

static void *progress_main(void *arg)
{
    struct journal_progress *progress = arg;
    (void)pthread_setname_np(pthread_self(), "progress");
    for (bool running = true; running;) {
        running = wait_interval(progress);
        node_state_set_journal_position(progress->state, journal_writer_recorded_position(progress->writer));
        if (running && config_node_count(progress->config) > progress->config->nodes)
            (void)journal_writer_set_flag(progress->writer, JOURNAL_FLAG_GROWN, true);
        downgrade_check_file(progress->config);
        if (running)
            scrub_journal(progress);
    }
    return NULL;
}

static void free_progress(struct journal_progress *progress)
{
    pthread_cond_destroy(&progress->changed);
    pthread_mutex_destroy(&progress->lock);
    free(progress);
}

enum mcomp_status journal_progress_start(struct journal_progress **out, struct journal_writer *writer,
                                         const struct config *config, uint32_t node, struct persistent_state *state,
                                         struct err *err)
{
    struct journal_progress *progress = malloc(sizeof *progress);
    if (!progress)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the journal");
    *progress = (struct journal_progress){.writer = writer, .config = config, .state = state};
    downgrade_check_file(config);
    journal_name(progress->name, config->grid, node);
    pthread_mutex_init(&progress->lock, NULL);
    clock_cond_init(&progress->changed);
    int rc = pthread_create(&progress->thread, NULL, progress_main, progress);
    if (rc != 0) {
        free_progress(progress);
        return err_thread(err, rc, "start the thread that records the journal's progress");
    }
    *out = progress;
    return MCOMP_OK;
}

void journal_progress_stop(struct journal_progress *progress)
{
    if (!progress)
        return;
    pthread_mutex_lock(&progress->lock);
    progress->stopping = true;
    pthread_cond_signal(&progress->changed);
    pthread_mutex_unlock(&progress->lock);
    pthread_join(progress->thread, NULL);
    free_progress(progress);
}
