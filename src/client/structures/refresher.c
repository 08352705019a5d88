/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/refresher.h"

#include <signal.h>
#include <stdlib.h>

#include "client/op.h"
#include "client/regions/region_io.h"
#include "client/structures/wait.h"
#include "client/window.h"

#define POLL_NS 2000000u
#define REFRESH_MS_MAX 10000u /* limits how long closing a handle waits for its thread */

/** Guarded by the location's lock. */
struct refresher {
    pthread_t thread;
    bool is_joinable, is_running;
    uint32_t timeout_ms;      /* timeout of the lookup; constant while the thread runs */
    uint64_t finished;        /* number of refreshes that have ended */
    struct mcomp_error error; /* result of the last one; its status may be OK */
};

struct parked_call {
    TAILQ_ENTRY(parked_call) link;
    struct stale_call call;
    uint64_t finished; /* refresher.finished when the call was parked */
};

/** A queue's parked calls, oldest first. Exists only while there are any. */
TAILQ_HEAD(parked_calls, parked_call);

/* ---- the thread ---- */

static void *refresher_main(void *arg)
{
    struct structure_location *location = arg;
    struct refresher *refresher = location->refresher;
    struct mcomp_error error = {0};
    error.status = location->refresh(location, refresher->timeout_ms, &error);
    LOCK_GUARD(&location->lock);
    refresher->error = error;
    refresher->finished++;
    refresher->is_running = false;
    return NULL;
}

static enum mcomp_status start_thread_locked(const struct stale_call *call, struct mcomp_error *error)
{
    struct refresher *refresher = call->location->refresher;
    uint32_t left_ms = region_io_remaining_ms(call->deadline_ns);
    sigset_t all, previous;
    struct err err;
    if (refresher->is_joinable)
        pthread_join(refresher->thread, NULL);
    /* End before the call does, so that its error can give the reason. */
    refresher->timeout_ms = (uint32_t)earlier(left_ms - left_ms / 8, REFRESH_MS_MAX);
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    int rc = pthread_create(&refresher->thread, NULL, refresher_main, call->location);
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
    refresher->is_joinable = refresher->is_running = rc == 0;
    if (rc == 0)
        return MCOMP_OK;
    err_thread(&err, rc, "start a thread that looks up a dictionary, queue or log");
    return error_from(error, MCOMP_NO_NODE, &err);
}

void refresher_close(struct structure_location *location)
{
    if (location->refresher && location->refresher->is_joinable)
        pthread_join(location->refresher->thread, NULL);
    free(location->refresher);
    location->refresher = NULL;
}

/* ---- parked calls ---- */

enum verdict { KEEP_WAITING, RESUBMIT, FAIL };

/** Decides what happens to a parked call, and starts a refresh if it needs one. Sets *error for FAIL. */
static enum verdict check_call(const struct parked_call *parked, uint64_t now_ns, struct mcomp_error *error)
{
    const struct stale_call *call = &parked->call;
    LOCK_GUARD(&call->location->lock);
    const struct refresher *refresher = call->location->refresher;
    bool has_result = refresher->finished != parked->finished, is_late = now_ns >= call->deadline_ns;
    enum mcomp_status status = has_result ? refresher->error.status : MCOMP_OK;
    bool may_retry = long_wait_is_outage(status) || (status == MCOMP_RESOURCE_EXHAUSTED && !call->needs_space);
    if (status != MCOMP_OK && (is_late || !may_retry)) {
        *error = refresher->error;
        error->span_count = 0; /* they describe requests to the region directory */
        return FAIL;
    }
    if (is_late && region_io_check_retry(call->deadline_ns, STRUCTURE_KEPT_MOVING, error) != MCOMP_OK)
        return FAIL;
    if ((has_result && status == MCOMP_OK) || call->location->stale_count == call->location->resolved_count)
        return RESUBMIT;
    return refresher->is_running || start_thread_locked(call, error) == MCOMP_OK ? KEEP_WAITING : FAIL;
}

/** Ends the wait of a parked call if it is due. May run the user's callback. */
static void poll_call(struct mcomp_queue *queue, struct parked_call *parked, bool cancelled)
{
    const struct stale_call call = parked->call;
    struct mcomp_error error;
    if (cancelled)
        error_set(&error, MCOMP_CANCELLED, 0, MCOMP_NO_NODE, "the call was cancelled; nothing was done");
    enum verdict verdict = cancelled ? FAIL : check_call(parked, queue->now_ns, &error);
    if (verdict == KEEP_WAITING)
        return;
    TAILQ_REMOVE(queue->parked, parked, link);
    free(parked);
    queue->pending--;
    if (verdict == RESUBMIT && call.resubmit(call.arg, &error) == MCOMP_OK)
        return;
    queue->called_back++;
    call.fail(call.arg, &(struct mcomp_completion){.status = error.status, .error = &error});
}

static void poll_calls(struct op *op, bool cancelled)
{
    struct mcomp_queue *queue = op->queue;
    for (struct parked_call *parked = TAILQ_FIRST(queue->parked), *next; parked; parked = next) {
        next = TAILQ_NEXT(parked, link);
        poll_call(queue, parked, cancelled);
    }
    if (!TAILQ_EMPTY(queue->parked)) {
        op_set_timer(op, queue->now_ns + POLL_NS);
        return;
    }
    free(queue->parked);
    queue->parked = NULL;
    op_end_internal(op);
}

const struct role role_parked = {.on_time = poll_calls};

/** Creates the queue's list and the operation that polls it. Returns false if out of memory. */
static bool start_polling(struct mcomp_queue *queue)
{
    struct parked_calls *calls = malloc(sizeof *calls);
    struct op *op = calls ? op_internal(queue, &role_parked) : NULL;
    if (!op) {
        free(calls);
        return false;
    }
    TAILQ_INIT(calls);
    queue->parked = calls;
    op_set_deadline(op, 0);
    windows_pause(queue); /* the calls in the backlogs would be refused, too */
    return true;
}

bool refresher_park(struct mcomp_queue *queue, const struct stale_call *call)
{
    struct structure_location *location = call->location;
    if (queue->closing || (!queue->parked && !start_polling(queue)))
        return false;
    LOCK_GUARD(&location->lock);
    if (!location->refresher)
        location->refresher = calloc(1, sizeof *location->refresher);
    struct parked_call *parked = location->refresher ? malloc(sizeof *parked) : NULL;
    if (!parked)
        return false;
    *parked = (struct parked_call){.call = *call, .finished = location->refresher->finished};
    TAILQ_INSERT_TAIL(queue->parked, parked, link);
    queue->pending++;
    return true;
}
