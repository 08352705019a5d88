/* SPDX-License-Identifier: Apache-2.0 */
#include "client/structures/worker_groups.h"

#include <stdlib.h>

#include "base/time_units.h"
#include "client/queue.h"
#include "client/structures/dict_operation.h"
#include "client/structures/wait.h"
#include "client/submit.h"

#define UNGROUPED_MAX 4u /* with so few queues, trying each costs no more than asking their nodes first */

/* ---- requests ---- */

static bool store_result(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct group_request *request = query->arg;
    const Mcomp__V1__JobSelectResult *result = response->job_select;
    struct job_group *group = request->group;
    uint64_t checked_ns = earlier(request->sent_ns + result->waited_us * NS_PER_US, clock_mono_ns());
    if (result->index >= group->count)
        return false;
    if (group->is_retired || checked_ns < group->checked_ns || (request->message.wait_ms && !result->ready))
        return true;
    group->first = result->ready ? group->member[result->index].source : NULL;
    group->has_more = result->more;
    group->checked_ns = checked_ns;
    group->worker->has_event |= result->ready;
    return true;
}

static void record_failure(struct job_group *group, enum mcomp_status status, const struct mcomp_error *error)
{
    struct job_source *first = group->member[0].source;
    group->worker->has_event |= !group->is_down || !long_wait_is_outage(status);
    group->is_down = long_wait_is_outage(status);
    if (status == MCOMP_NOT_FOUND || status == MCOMP_PERMISSION_DENIED) {
        for (size_t i = 0; i < group->count; i++)
            group->member[i].source->needs_take = true;
        return;
    }
    first->error = *error;
    if (group->is_down)
        group->retry_ns = clock_mono_ns() + WORKER_OUTAGE_PAUSE_MS * NS_PER_MS;
    else
        first->status = status;
}

static void on_done(void *arg, const struct mcomp_completion *completion)
{
    struct group_request *request = arg;
    struct job_group *group = request->group;
    request->is_in_flight = false;
    if (completion->status == MCOMP_OK)
        group->is_down = false;
    else if (!group->is_retired)
        record_failure(group, completion->status, completion->error);
}

void worker_groups_send(struct group_request *request, uint32_t timeout_ms)
{
    struct job_group *group = request->group;
    struct mcomp_error error;
    if (request->is_in_flight || clock_mono_ns() < group->retry_ns)
        return;
    request->sent_ns = clock_mono_ns();
    request->message = (Mcomp__V1__JobSelect)MCOMP__V1__JOB_SELECT__INIT;
    request->message.parts = group->parts;
    request->message.n_parts = group->count;
    request->message.wait_ms = request == &group->poll || group->is_down ? 0 : long_wait_next_request_ms(NEVER);
    request->query = query_create(WIRE_OP_JOB_SELECT, &request->message, store_result, request);
    struct submission submission = {.kind = WIRE_OP_JOB_SELECT, .node = group->node, .query = &request->query};
    timeout_ms = long_wait_extend_timeout(group->worker->grid, timeout_ms, request->message.wait_ms);
    enum mcomp_status status = submit_async(group->worker->queue, &submission, timeout_ms, on_done, request, &error);
    request->is_in_flight = status == MCOMP_OK;
    if (status != MCOMP_OK)
        record_failure(group, status, &error);
}

/* ---- grouping ---- */

static uint32_t node_of(const struct mcomp_worker *worker, const struct wire_part *part)
{
    return split_node(&worker->grid->segment, part->address);
}

/** Returns the job queue's location, or zeros if it must be tried by itself. */
static struct wire_part get_groupable_part(struct job_source *source)
{
    const struct wire_part part = dict_first_part(&source->jobs->structure);
    bool is_alone = source->is_down || source->is_taking || source->has_moved || source->needs_take;
    return is_alone ? (struct wire_part){0} : part;
}

static void retire_groups(struct mcomp_worker *worker, const struct wire_part *part)
{
    for (struct job_group *group = worker->groups; group && part->length; group = group->next)
        group->is_retired |= group->node == node_of(worker, part);
}

/** Appends the source to a group of its node that has sent nothing yet. Returns NULL if out of memory. */
static struct job_group *join_group(struct mcomp_worker *worker, struct job_source *source)
{
    uint32_t node = node_of(worker, &source->grouped_part);
    struct job_group *group = worker->groups;
    while (group && (group->is_retired || group->node != node || group->count == WIRE_SELECT_PARTS_MAX))
        group = group->next;
    if (!group) {
        if (!(group = calloc(1, sizeof *group)))
            return NULL;
        group->next = worker->groups;
        group->worker = worker;
        group->node = node;
        group->has_more = true;
        worker->groups = group->poll.group = group->wait.group = group;
    }
    struct group_member *member = &group->member[group->count];
    *member = (struct group_member){source, dict_part_to_message(&source->grouped_part)};
    group->parts[group->count++] = &member->part;
    return group;
}

static void free_groups(struct mcomp_worker *worker, bool all)
{
    for (struct job_group **link = &worker->groups, *group; (group = *link);) {
        if (all || (group->is_retired && !group->poll.is_in_flight && !group->wait.is_in_flight)) {
            *link = group->next;
            free(group);
        } else {
            link = &group->next;
        }
    }
}

void worker_groups_update(struct mcomp_worker *worker)
{
    struct job_source *end = worker->sources + worker->count;
    if (worker->count <= UNGROUPED_MAX)
        return;
    for (struct job_source *source = worker->sources; source < end; source++) {
        const struct wire_part part = get_groupable_part(source);
        if (source->group && memcmp(&part, &source->grouped_part, sizeof part) == 0)
            continue;
        retire_groups(worker, &source->grouped_part);
        retire_groups(worker, &part);
        source->grouped_part = part;
    }
    for (struct job_source *source = worker->sources; source < end; source++)
        if (!source->group || source->group->is_retired)
            source->group = source->grouped_part.length ? join_group(worker, source) : NULL;
    free_groups(worker, false);
}

void worker_groups_free(struct mcomp_worker *worker)
{
    free_groups(worker, true);
}
