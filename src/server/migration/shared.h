/* SPDX-License-Identifier: Apache-2.0 */
/** The state that the migration thread shares with the threads that execute requests: demands for space, the current
 *  seal, and progress. Thread-safe. */
#ifndef SERVER_MIGRATION_SHARED_H
#define SERVER_MIGRATION_SHARED_H

#include "base/err.h"
#include "core/regions/place.h"
#include "mcomp.pb-c.h"
#include "server/request/node.h"

#define MIGRATION_PROBLEM_BYTES 400u

struct migration_shared;

/** Returns NULL if memory runs out. `node` is borrowed. */
struct migration_shared *migration_shared_open(const struct node *node);
void migration_shared_close(struct migration_shared *shared); /* Accepts NULL. */

/* ---- demands for space ---- */

/** Why a part needs space. */
enum space_need {
    SPACE_SHORT,     /* a block is full, and less than a quarter of the blocks are unused */
    SPACE_FULL,      /* a step does not fit */
    SPACE_REQUESTED, /* a client asks for a length */
    SPACE_UNEVEN,    /* a block of a grown cache is full (redistribute.h). No step waits for the verdict */
    SPACE_CLAIMED    /* a step needs a block beyond the stored length (bounds.h); CHANGED means that it may take it */
};

struct space_demand {
    uint64_t id, offset, length; /* the part, as the client knows it */
    enum space_need need;
    uint64_t min_bytes;   /* SPACE_REQUESTED, and any need of a log: the length */
    uint64_t shortenings; /* SPACE_CLAIMED: as in struct shrink_record. A verdict is void once that has changed */
    bool ignores_quotas;  /* SPACE_REQUESTED: the client is an administrator */
};

/** Returns true if the demand is that of an append to a log, which overwrites entries after a refusal. */
static inline bool space_demand_is_for_append(const struct space_demand *demand)
{
    return demand->need == SPACE_FULL && demand->min_bytes;
}

enum space_verdict {
    SPACE_PENDING, /* the thread has not decided yet, or will try again */
    SPACE_CHANGED, /* the part is longer or elsewhere, so the client must look it up again */
    SPACE_REFUSED
};

/** Returns the thread's verdict on a demand, if it started on it after `since_ns`. Otherwise queues the demand and
 *  returns PENDING; waiters of the kind WAIT_MIGRATION are woken once there is a verdict. With REFUSED, *err has the
 *  reason unless it is NULL. Always refuses if `shared` is NULL. If migration is off, refuses all but SPACE_CLAIMED. */
enum space_verdict migration_demand_space(struct migration_shared *shared, const struct space_demand *demand,
                                          uint64_t since_ns, struct err *err);

/** Like migration_demand_space(), but accepts a verdict from up to a second before the request arrived, so that a full
 *  part does not keep the thread busy. A request that is slow to retry thus still finds the verdict that it waited for.
 *  A `received_ns` of 0 means now. */
enum space_verdict migration_demand_space_cached(struct migration_shared *shared, const struct space_demand *demand,
                                                 uint64_t received_ns);

#define MIGRATION_SHORTAGE_TEXT                                                                                      \
    "the grid is nearly full, and other structures did not make way within the timeout: add a node, drop a region, " \
    "or try again. Nothing stored is lost"

/** Records that the thread starts or stops shrinking and moving structures because the grid lacks memory. Calls may
 *  nest. */
void migration_report_shortage(struct migration_shared *shared, bool is_short);

/** Returns true if a request whose demand is pending must be refused instead of timing out: `give_up_ns` has passed,
 *  and the grid has lacked memory since the request arrived. A `give_up_ns` of 0 means never. */
bool migration_has_no_space_in_time(const struct migration_shared *shared, uint64_t received_ns, uint64_t give_up_ns);

/** Returns true if the verdict on this demand in the last second was CHANGED. Queues nothing. Accepts NULL. */
bool migration_has_grown(struct migration_shared *shared, const struct space_demand *demand);

/** Returns true if the last verdict on this demand, however old, was REFUSED. Queues nothing. */
bool migration_has_refused(struct migration_shared *shared, const struct space_demand *demand);

/** Voids all verdicts, including one that the thread is working on. A restore can bring a part back to the address and
 *  length that a verdict refers to. Accepts NULL. */
void migration_forget_verdicts(struct migration_shared *shared);

/** Voids the queued demands of the part with this id, and the verdicts on it. Its waiting steps try again. */
void migration_forget_demands(struct migration_shared *shared, uint64_t id);

/** Waits until `until_ns` for a demand, and takes the most urgent. Returns false if there is none, or if the thread
 *  must stop. */
bool migration_take_demand(struct migration_shared *shared, uint64_t until_ns, struct space_demand *demand);

/** Answers the demand that was taken last. With PENDING, it is taken again after a pause if clients repeat it. `reason`
 *  is for clients, and with `sets_status` also becomes the problem in the status, which an empty one clears. Returns
 *  true if it is a new problem. */
bool migration_answer_demand(struct migration_shared *shared, enum space_verdict verdict, enum reason code,
                             const char *reason, bool sets_status);

/** Answers the SPACE_CLAIMED demands that are due, while the thread is working on another. */
void migration_answer_claims(struct migration_shared *shared,
                             enum space_verdict (*verify)(void *arg, const struct space_demand *demand), void *arg);

/** Removes the problem from the status. */
void migration_clear_problem(struct migration_shared *shared);

/** Returns true if a step is waiting for space in this part, or if a client has just had it lengthened. */
bool migration_is_awaited(struct migration_shared *shared, uint64_t id, uint64_t offset);

/* ---- requests to reclaim memory ---- */

/** A Reclaim request. */
struct reclaim_request {
    uint64_t ticket;
    bool is_tight, drops_unwritten, drops_awaited;
    uint64_t gap_bytes;
    char user[GRID_NAME_BYTES_MAX + 1];
    struct region_span vacate;
};

/** Queues a request unless an equal one is waiting, and returns its ticket. migration_take_demand() then returns early.
 *  If the queue is full, returns the last ticket instead. */
uint64_t migration_request_reclaim(struct migration_shared *shared, struct reclaim_request request);

/** Returns true if the request is queued or running. */
bool migration_is_reclaiming(struct migration_shared *shared, uint64_t ticket);

/** Takes the oldest request. Returns false if there is none, or if the previous one is unfinished. */
bool migration_take_reclaim(struct migration_shared *shared, struct reclaim_request *request);
void migration_finish_reclaim(struct migration_shared *shared);

/** Reports that a client waits for a job or an entry of this part, in a request that lasts `wait_ms` and ends at
 *  `until_ns`. The wait list cannot tell, since a client is not in it between two attempts or requests. Set
 *  `tolerates_drop` if the client outlives a drop of the part even in a full grid. Lock-free. Accepts NULL. */
void migration_report_wait(struct migration_shared *shared, const Mcomp__V1__Part *part, uint64_t until_ns,
                           uint32_t wait_ms, bool tolerates_drop);

/** Returns true if a client of this kind waits for the part, or is about to repeat its request. */
bool migration_has_waiter(const struct migration_shared *shared, uint64_t offset, bool tolerates_drop);

/** Forgets the waiters of an earlier part at this offset. Accepts NULL. */
void migration_forget_waiters(struct migration_shared *shared, uint64_t offset);

/** Keeps workers from creating their dropped queues again for a while, so that a write gets the memory first. */
void migration_pause_queues(struct migration_shared *shared);
bool migration_are_queues_paused(const struct migration_shared *shared); /* Accepts NULL. */

/** Remembers that an unwritten structure is dropped. Only the most recent ones are kept. */
void migration_record_drop(struct migration_shared *shared, uint64_t id, const char *region);

/** Reports that a step did not find the part with this id. Accepts NULL. */
void migration_report_missed_part(struct migration_shared *shared, uint64_t id);

/** Returns true if a step has just missed a dropped dictionary of this name, and so is about to write its successor.
 *  If that were dropped too, a transaction on more dictionaries than fit would recreate them in turn for ever. */
bool migration_expects_write(struct migration_shared *shared, const char *region);

/** Reports that a part has got the tombstone of a drop that this node missed, and is still to be zeroed. */
void migration_report_fenced_part(struct migration_shared *shared);

/** Returns true if such a part was reported since the last call. */
bool migration_take_fenced_parts(struct migration_shared *shared);

/* ---- moving entries within a part ---- */

/** Keeps out the requests that read many blocks of a part without locks, and so could miss an entry that moves. Waits
 *  for those that are running. */
void migration_exclude_readers(struct migration_shared *shared, uint64_t offset);

/** Lets them in again. Returns true if any has waited. */
bool migration_admit_readers(struct migration_shared *shared);

/** Returns true if such a request must wait, with the kind WAIT_MIGRATION. Call it inside the restore gate. Accepts
 *  NULL. */
bool migration_excludes_reader(struct migration_shared *shared, uint64_t offset);

/** Keeps the steps of the part with this id from moving entries to other blocks; those that need to must wait. An id of
 *  0 ends that. */
void migration_hold_blocks(struct migration_shared *shared, uint64_t id);
bool migration_holds_blocks(const struct migration_shared *shared, uint64_t id); /* Accepts NULL. */

/* ---- the seal ---- */

/** Announces a seal before it is stored. Requests respect it until `expiry_ns`. */
void migration_begin_seal(struct migration_shared *shared, uint64_t token, uint64_t expiry_ns);

/** Lets requests remove the seal, and wakes those that wait for it. */
void migration_end_seal(struct migration_shared *shared);

/** Returns when this seal expires, or 0 if it is not the thread's. Accepts NULL. */
uint64_t migration_seal_expiry_ns(struct migration_shared *shared, uint64_t token);

/* ---- stopping ---- */

void migration_request_stop(struct migration_shared *shared);
bool migration_is_stopping(struct migration_shared *shared);

/** Blocks for this long, or until the thread must stop. */
void migration_pause(struct migration_shared *shared, uint64_t duration_ns);

/** Like migration_pause(), but returns early if the thread is working for a step that does not fit, or another demand
 *  is queued. Returns true if it paused at all. */
bool migration_pause_unless_urgent(struct migration_shared *shared, uint64_t duration_ns);

/* ---- status ---- */

void migration_report_start(struct migration_shared *shared, const char *region, uint32_t target_node, bool is_split);
void migration_report_progress(struct migration_shared *shared, uint64_t copied_bytes, uint64_t total_bytes);
void migration_report_reclaimed(struct migration_shared *shared, uint64_t offset, uint64_t bytes);
void migration_report_end(struct migration_shared *shared, bool completed);

/** A MigrationStatus with storage for its strings. */
struct migration_status {
    Mcomp__V1__MigrationStatus message;
    char region[MCOMP_REGION_NAME_BYTES], problem[MIGRATION_PROBLEM_BYTES];
    enum reason reason;      /* The code for `problem`. */
    uint64_t problem_offset; /* Offset in the segment of the part that has the problem. */
};

/** Fills in *status and returns its message. If `shared` is NULL, the message has only the mode. */
Mcomp__V1__MigrationStatus *migration_get_status(struct migration_shared *shared, const struct config *config,
                                                 struct migration_status *status);

static inline Mcomp__V1__MigrationMode migration_mode_to_wire(enum config_migration mode)
{
    return mode == CONFIG_MIGRATION_OFF ? MCOMP__V1__MIGRATION_MODE__MIGRATION_MODE_OFF
                                        : MCOMP__V1__MIGRATION_MODE__MIGRATION_MODE_FULL;
}

#endif
