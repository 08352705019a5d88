/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/loader.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"

#define RETRY_NS UINT64_C(5000000000) /* pause after an error, such as a disk that is not mounted yet */

/** Publishes the outcome of an attempt. `err` is NULL after a success. */
static void report(struct journal_loader *loader, const struct node_journal *result, const struct err *err)
{
    pthread_mutex_lock(&loader->lock);
    if (err && strcmp(err->text, loader->problem.text) != 0)
        log_err(LOG_ERROR, "journal", "open", "", err);
    loader->problem = err ? *err : (struct err){.code = MCOMP_OK};
    loader->result = *result;
    loader->is_done = !err;
    pthread_mutex_unlock(&loader->lock);
    loader->changed(loader->arg);
}

/** Waits until the next attempt is due. Returns false if the loader was stopped. */
static bool wait_for_retry(struct journal_loader *loader)
{
    uint64_t until_ns = clock_mono_ns() + RETRY_NS;
    LOCK_GUARD(&loader->lock);
    while (!atomic_load(&loader->progress.is_cancelled) && clock_cond_wait(&loader->cancelled, &loader->lock, until_ns))
        continue;
    return !atomic_load(&loader->progress.is_cancelled);
}

static void *loader_main(void *arg)
{
    struct journal_loader *loader = arg;
    bool was_replayed = false;
    (void)pthread_setname_np(pthread_self(), "loader");
    for (;;) {
        struct node_journal journal = {.replay = &loader->progress, .was_replayed = was_replayed};
        struct err err;
        enum mcomp_status code = node_journal_load(&journal, loader->config, &loader->options, loader->state, &err);
        was_replayed = journal.was_replayed;
        if (code == MCOMP_ABORTED)
            return NULL;
        report(loader, &journal, code == MCOMP_OK ? NULL : &err);
        if (code == MCOMP_OK || code == MCOMP_DATA_LOSS || !wait_for_retry(loader))
            return NULL;
    }
}

enum mcomp_status journal_loader_start(struct journal_loader *loader, struct err *err)
{
    pthread_mutex_init(&loader->lock, NULL);
    clock_cond_init(&loader->cancelled);
    int rc = pthread_create(&loader->thread, NULL, loader_main, loader);
    loader->started = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread that loads the journal");
}

bool journal_loader_is_done(struct journal_loader *loader, bool *has_failed, struct err *status)
{
    LOCK_GUARD(&loader->lock);
    *has_failed = loader->problem.code != MCOMP_OK;
    /* with the cause, clients would cut off the remedy */
    if (loader->problem.code == MCOMP_DATA_LOSS && loader->config->copies > 1)
        (void)err_with_reason(status, REASON_NEEDS_SALVAGE,
                              err_set(status, MCOMP_DATA_LOSS,
                                      "its journal is damaged or old (see its log). If the other process serves the "
                                      "node within a minute, 'mcomp copies' has the remedy. Otherwise see "
                                      "docs/run/recovery.md"));
    else if (*has_failed)
        *status = loader->problem;
    else
        err_set(status, MCOMP_UNAVAILABLE, "this process of node %" PRIu32 " is reading its journal: try again",
                loader->options.node);
    return loader->is_done;
}

void journal_loader_stop(struct journal_loader *loader)
{
    if (!loader->started)
        return;
    pthread_mutex_lock(&loader->lock);
    atomic_store(&loader->progress.is_cancelled, true);
    pthread_cond_signal(&loader->cancelled);
    pthread_mutex_unlock(&loader->lock);
    pthread_join(loader->thread, NULL);
    loader->started = false;
    pthread_cond_destroy(&loader->cancelled);
    pthread_mutex_destroy(&loader->lock);
}
