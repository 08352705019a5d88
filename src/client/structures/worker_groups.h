/* SPDX-License-Identifier: Apache-2.0 */
/** Lets a worker ask a node about all of its job queues at once. See "Workers" in docs/internals/client-library.md. */
#ifndef CLIENT_STRUCTURES_WORKER_GROUPS_H
#define CLIENT_STRUCTURES_WORKER_GROUPS_H

#include "client/structures/worker.h"

/** A JobSelect of a group. It may stay in flight between the worker's calls. */
struct group_request {
    struct job_group *group;
    bool is_in_flight;
    uint64_t sent_ns;
    Mcomp__V1__JobSelect message;
    struct query query;
};

struct group_member {
    struct job_source *source;
    Mcomp__V1__Part part;
};

/** The job queues of one node. */
struct job_group {
    struct job_group *next;
    struct mcomp_worker *worker;
    uint32_t node;
    bool is_retired;                 /* the group has been replaced, and is freed once it has no request in flight */
    bool is_down;                    /* the last request met an outage; the group is skipped until its node responds */
    uint64_t retry_ns;               /* after an outage, send nothing before this time */
    struct job_source *first;        /* the first job queue that has a job, or NULL */
    bool has_more;                   /* there may be jobs besides that one */
    uint64_t checked_ns;             /* both fields are from this time, or later */
    struct group_request poll, wait; /* the node answers `poll` at once */
    size_t count;
    Mcomp__V1__Part *parts[WIRE_SELECT_PARTS_MAX];
    struct group_member member[WIRE_SELECT_PARTS_MAX]; /* in order of priority */
};

/** Updates the group of each source. Groups that have not changed keep their state. If memory runs out, some sources
 *  get none. */
void worker_groups_update(struct mcomp_worker *worker);

/** Sends the request, unless it is in flight or its group is pausing. */
void worker_groups_send(struct group_request *request, uint32_t timeout_ms);

/** Frees all groups. The worker's call queue must be closed. */
void worker_groups_free(struct mcomp_worker *worker);

#endif
