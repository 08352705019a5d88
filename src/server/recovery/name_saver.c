/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/name_saver.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "server/names/directory/cache.h"
#include "server/recovery/saved_names.h"
#include "storage/segment/segment.h"

#define POLL_NS UINT64_C(250000000)
#define ENTRIES_PER_POLL 4096u /* A larger directory is saved less often, which limits the writes to 4 MiB/s. */

/** Identifies one state of the directory. */
struct directory_version {
    uint64_t segment_id, restore_id;
    uint8_t header[REGION_HEADER_BYTES];
};

struct name_saver {
    const struct node *node;
    struct directory_version saved;
    size_t entries;  /* in the directory when it was last read */
    bool has_failed; /* the last write has failed */
    pthread_t thread;
    pthread_mutex_t lock; /* guards `stopping` */
    pthread_cond_t changed;
    bool stopping;
};

/** Returns false if the node is not serving its data, or the directory is being changed. */
static bool read_version(struct name_saver *saver, struct directory_version *version)
{
    const struct node *node = saver->node;
    struct segment_restore restore;
    if (segment_restore_get(node->segment, &restore) != SEGMENT_RESTORE_NONE)
        return false;
    *version = (struct directory_version){.segment_id = segment_info(node->segment).id, .restore_id = restore.id};
    return segment_read(node->segment, region_header_address(node->size), sizeof version->header, version->header,
                        false) == SEGMENT_DONE;
}

static void save_if_changed(struct name_saver *saver)
{
    const struct node *node = saver->node;
    struct directory_version before, after;
    struct directory_image *image;
    struct err err;
    if (config_node_count(node->config) == 1 || !read_version(saver, &before) ||
        memcmp(&before, &saver->saved, sizeof before) == 0)
        return;
    if (directory_cache_acquire(node, false, &image) != SEGMENT_DONE)
        return;
    saver->entries = image->directory.count;
    if (image->damage.code != MCOMP_OK) {
        saved_names_remove(node->config);
        saver->saved = before;
    } else if (read_version(saver, &after) && after.restore_id == before.restore_id) {
        enum mcomp_status code = saved_names_write(node->config, before.segment_id, &image->directory, &err);
        if (code == MCOMP_OK)
            saver->saved = before;
        else if (!saver->has_failed)
            log_line(LOG_WARN, "memory", "names", "", "%s: 'mcomp recover empty' would lose the names of regions",
                     err.text);
        saver->has_failed = code != MCOMP_OK;
    }
    directory_image_release(image);
}

/** Waits for one interval. Returns false if the thread is to stop. */
static bool wait_interval(struct name_saver *saver)
{
    LOCK_GUARD(&saver->lock);
    if (!saver->stopping)
        (void)clock_cond_wait(&saver->changed, &saver->lock,
                              clock_mono_ns() + POLL_NS * (1 + saver->entries / ENTRIES_PER_POLL));
    return !saver->stopping;
}

static void *saver_main(void *arg)
{
    (void)pthread_setname_np(pthread_self(), "name-saver");
    for (bool running = true; running;) {
        running = wait_interval(arg);
        save_if_changed(arg);
    }
    return NULL;
}

enum mcomp_status name_saver_start(struct name_saver **out, const struct node *node, struct err *err)
{
    if (node->number != node->config->nodes - 1)
        return MCOMP_OK;
    if (node->config->copies > 1) {
        saved_names_remove(node->config);
        return MCOMP_OK;
    }
    struct name_saver *saver = malloc(sizeof *saver);
    if (!saver)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for saving the names of regions");
    *saver = (struct name_saver){.node = node, .lock = PTHREAD_MUTEX_INITIALIZER};
    clock_cond_init(&saver->changed);
    int rc = pthread_create(&saver->thread, NULL, saver_main, saver);
    if (rc != 0) {
        free(saver);
        return err_thread(err, rc, "start the thread that saves the names of regions");
    }
    *out = saver;
    return MCOMP_OK;
}

void name_saver_stop(struct name_saver *saver)
{
    if (!saver)
        return;
    pthread_mutex_lock(&saver->lock);
    saver->stopping = true;
    pthread_cond_signal(&saver->changed);
    pthread_mutex_unlock(&saver->lock);
    pthread_join(saver->thread, NULL);
    pthread_cond_destroy(&saver->changed);
    free(saver);
}
