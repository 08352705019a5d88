/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/jobs/job_watch.h"

#include <search.h>
#include <stdlib.h>
#include <string.h>

#include "client/structures/dict_operation.h"
#include "client/structures/wait.h"
#include "client/submit.h"

#define WAIT_MS 20000u

struct watch_key {
    struct mcomp_queue *calls;
    struct wire_part part; /* for a probe, only the address is set, to the node's number */
};

/** One JobWait in flight. A request cannot be taken back from a node, so the watch stays until it is answered, even
 *  without sleepers. Calls that come and go thus reuse it, instead of each leaving a request behind. */
struct job_watch {
    struct watch_key key; /* first member, for compare_keys() */
    TAILQ_HEAD(, job_sleeper) sleepers;
    bool has_job;
    Mcomp__V1__Part part;
    Mcomp__V1__JobWait wait;
    struct query query;
};

static _Thread_local void *watches; /* a tree of all watches, for tsearch() */

static int compare_keys(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct watch_key));
}
_Static_assert(sizeof(struct watch_key) == sizeof(void *) + 3 * sizeof(uint64_t), "a key has no padding");

void job_watch_remove(struct job_sleeper *sleeper)
{
    if (sleeper->watch)
        TAILQ_REMOVE(&sleeper->watch->sleepers, sleeper, link);
    sleeper->watch = NULL;
}

static void wake_first(struct job_watch *watch, const struct mcomp_error *error)
{
    struct job_sleeper *sleeper = TAILQ_FIRST(&watch->sleepers);
    job_watch_remove(sleeper);
    sleeper->wake(sleeper->arg, error);
}

/** Wakes all sleepers, and frees the watch. */
static void close_watch(struct job_watch *watch, const struct mcomp_error *error)
{
    (void)tdelete(watch, &watches, compare_keys);
    while (!TAILQ_EMPTY(&watch->sleepers))
        wake_first(watch, error);
    free(watch);
}

static bool store_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct job_watch *watch = query->arg;
    watch->has_job = response->job_wait->ready;
    return true;
}

static void on_wait_done(void *arg, const struct mcomp_completion *completion);

static enum mcomp_status send_wait(struct job_watch *watch, struct mcomp_error *error)
{
    const struct mcomp *grid = watch->key.calls->grid;
    uint32_t timeout_ms =
        watch->wait.wait_ms ? long_wait_extend_timeout(grid, MCOMP_TIMEOUT_DEFAULT, WAIT_MS) : MCOMP_NO_TIMEOUT;
    struct submission submission = {
        .kind = WIRE_OP_JOB_WAIT, .node = split_node(&grid->segment, watch->part.address), .query = &watch->query};
    return submit_async(watch->key.calls, &submission, timeout_ms, on_wait_done, watch, error);
}

static void on_wait_done(void *arg, const struct mcomp_completion *completion)
{
    struct job_watch *watch = arg;
    struct mcomp_error error;
    if (completion->status != MCOMP_OK) {
        close_watch(watch, completion->status == MCOMP_NOT_FOUND ? NULL : completion->error);
        return;
    }
    if (watch->has_job && !TAILQ_EMPTY(&watch->sleepers))
        wake_first(watch, NULL);
    if (TAILQ_EMPTY(&watch->sleepers))
        close_watch(watch, NULL);
    else if (send_wait(watch, &error) != MCOMP_OK)
        close_watch(watch, &error);
}

/** `wait_ms` is 0 for a probe, which has no timeout. Returns NULL on an error. */
static struct job_watch *open_watch(const struct watch_key *key, const struct wire_part *part, uint32_t wait_ms,
                                    struct mcomp_error *error)
{
    struct job_watch *watch = malloc(sizeof *watch);
    if (watch)
        *watch = (struct job_watch){.key = *key, .part = dict_part_to_message(part), .wait = MCOMP__V1__JOB_WAIT__INIT};
    if (!watch || !tsearch(watch, &watches, compare_keys)) {
        free(watch);
        (void)error_memory(error);
        return NULL;
    }
    TAILQ_INIT(&watch->sleepers);
    watch->wait.part = &watch->part;
    watch->wait.wait_ms = wait_ms;
    watch->wait.tolerates_drop = true;
    watch->query = query_create(WIRE_OP_JOB_WAIT, &watch->wait, store_result, watch);
    if (send_wait(watch, error) == MCOMP_OK)
        return watch;
    close_watch(watch, error);
    return NULL;
}

enum mcomp_status job_watch_add(struct job_sleeper *sleeper, struct mcomp_queue *calls, const struct wire_part *part,
                                struct mcomp_error *error)
{
    const struct watch_key key = {calls, *part};
    struct job_watch **found = tfind(&key, &watches, compare_keys);
    sleeper->watch = found ? *found : open_watch(&key, part, WAIT_MS, error);
    if (!sleeper->watch)
        return error->status;
    TAILQ_INSERT_TAIL(&sleeper->watch->sleepers, sleeper, link);
    return MCOMP_OK;
}

static struct watch_key probe_key(struct mcomp_queue *calls, const struct wire_part *part)
{
    return (struct watch_key){calls, {.address = split_node(&calls->grid->segment, part->address)}};
}

bool job_watch_is_probing(struct mcomp_queue *calls, const struct wire_part *part)
{
    const struct watch_key key = probe_key(calls, part);
    return tfind(&key, &watches, compare_keys) != NULL;
}

void job_watch_probe(struct mcomp_queue *calls, const struct wire_part *part)
{
    const struct watch_key key = probe_key(calls, part);
    struct mcomp_error error;
    if (!job_watch_is_probing(calls, part))
        (void)open_watch(&key, part, 0, &error);
}

static void wake_sleepers(const void *tree_node, VISIT visit, int depth UNUSED)
{
    struct job_watch *watch = *(struct job_watch *const *)tree_node;
    while ((visit == postorder || visit == leaf) && !TAILQ_EMPTY(&watch->sleepers))
        wake_first(watch, NULL);
}

void job_watch_wake_all(void)
{
    /* The tree stays as it is: a woken call sleeps again only after a node has answered its take. */
    twalk(watches, wake_sleepers);
}
