/* SPDX-License-Identifier: Apache-2.0 */
/** Decides when the writes that wait for a snapshot's budget run. See "Pacing" in docs/internals/snapshots.md.
 *
 *  This is a pure state machine: it has no clock, lock or I/O. The caller reports events, and then calls
 *  pace_release(). All times are monotonic. A zeroed struct pace is idle. */
#ifndef CORE_SNAPSHOT_PACE_H
#define CORE_SNAPSHOT_PACE_H

#include <stdbool.h>
#include <stdint.h>

#define PACE_WAIT_MAX_NS UINT64_C(2500000000) /* The longest wait of a request. */
#define PACE_TIMEOUT_DIVISOR 4u               /* A request, or a call, waits for at most a quarter of its timeout. */
#define PACE_LONG_REQUEST_BYTES (64u << 10)   /* Shorter requests are not taken for parts of a longer call. */
#define PACE_STALL_NS UINT64_C(1000000000)    /* A capture has stalled if it takes this long for PACE_STALL_WINDOWS. */
#define PACE_STALL_WINDOWS 16u                /* 4 MiB */
#define PACE_RECOUNT_NS UINT64_C(5000000)     /* The interval between two counts of a blocked request's slots. */
/* The migration is exempt once a call has waited for it this long, or for a third of its timeout. */
#define PACE_MIGRATION_WAIT_MAX_NS UINT64_C(3000000000)
#define PACE_MIGRATION_TIMEOUT_DIVISOR 3u
#define PACE_NO_SLOTS INT64_C(-1) /* A budget that affords no request. */

/** Why a request stops waiting. With all but the first two, it may exceed the budget of a live capture. */
enum pace_reason {
    PACE_AFFORDABLE, /* The budget has its slots. */
    PACE_ENDED,      /* The capture is over, or the server is stopping. */
    PACE_STALLED,    /* The capture does not advance. */
    PACE_DUE,        /* It has waited as long as it can afford. */
    PACE_OVERFLOW,   /* The waiting requests take too much memory. */
    PACE_MIGRATION,  /* It belongs to a migration for which a call has waited too long. */
    PACE_REASONS
};

/** A waiting request. The caller owns it, and sets all fields but the links and `reason`. */
struct pace_request {
    struct pace_request *prev, *next;
    uint64_t bytes;          /* The memory that it takes. */
    uint64_t due_ns;         /* The result of pace_find_due_time(). */
    uint32_t slots;          /* The slots that it needs. The caller may update this while it waits. */
    bool is_migration;       /* A server's migration thread has sent it. */
    enum pace_reason reason; /* Set when it is released. */
};

/** The call to which a connection's long requests belong. Clients split a long call into requests, and send each with
 *  the remaining time, so these share a deadline. Zero-initialize it. */
struct pace_call {
    uint64_t first_ns, last_ns; /* When its first and its latest request had to wait. */
    uint64_t deadline_ns;
};

struct pace {
    uint64_t bytes_max; /* The limit of `bytes`. Set by the caller. */
    uint32_t round;     /* The round whose capture is running, or 0. */
    bool has_stalled;
    bool exempts_migration;
    uint32_t progress;     /* The captured windows at progress_ns. */
    uint64_t progress_ns;  /* When the capture last advanced by PACE_STALL_WINDOWS. */
    uint64_t migration_ns; /* When the migration becomes exempt, or 0 if no call waits for it. */
    struct pace_request *first, *last;
    uint64_t bytes;        /* The memory of the waiting requests. */
    uint64_t first_due_ns; /* No waiting request is due earlier. */
    uint64_t recount_ns;   /* When the first request's slots may be counted again. */
    uint64_t delay_ns;     /* The time during which any request has waited in this round, up to delayed_ns. */
    uint64_t delayed_ns;
    unsigned reported; /* The warnings that were given in this round. */
};

/** What the caller has observed of the node. */
struct pace_observation {
    uint32_t live_round; /* The round whose capture is live, or 0. */
    uint32_t progress;   /* A wrapping count of captured windows. */
    bool has_migration_waiters;
};

struct pace_effects {
    struct pace_request *released; /* The requests to run, linked by `next`. They no longer wait. */
    uint64_t delay_ns;             /* The time since the last release during which any request waited. */
    unsigned warnings;             /* Bit `reason` is set the first time in a round that it overrides the budget. */
};

/** Returns the round for which new requests must check the budget, or 0. */
static inline uint32_t pace_get_round(const struct pace *pace)
{
    return pace->has_stalled ? 0 : pace->round;
}

/** Starts pacing for a capture that has just been cut. A `round` of 0 stops pacing. */
void pace_set_round(struct pace *pace, uint32_t round, uint32_t progress, uint64_t now_ns);

/** Suspends pacing while the capture has stalled, and stops it with the capture. The snapshot process has no say in
 *  this, so it cannot hold writers. */
void pace_observe(struct pace *pace, const struct pace_observation *observation, uint64_t now_ns);

/** Reports that a request waits for a migration, which pacing may be delaying. `deadline_ns` is 0 if it has none. */
void pace_report_migration_wait(struct pace *pace, uint64_t received_ns, uint64_t deadline_ns);

/** Returns the time at which a request that starts to wait now runs at the latest. `call` belongs to its connection,
 *  or is NULL for a request below PACE_LONG_REQUEST_BYTES. `deadline_ns` is 0 if it has none. */
uint64_t pace_find_due_time(struct pace_call *call, uint64_t deadline_ns, uint64_t wait_max_ns, uint64_t now_ns);

/** Appends a request to the FIFO. */
void pace_add(struct pace *pace, struct pace_request *request, uint64_t now_ns);

/** Removes the requests that may or must run now. `slots_left` is what the budget has for them. */
struct pace_effects pace_release(struct pace *pace, int64_t slots_left, uint64_t now_ns);

/** Returns the first request if the budget lacks its slots, and it is time to count them again, since it needs fewer as
 *  the capture advances. Otherwise returns NULL. */
struct pace_request *pace_choose_recount(struct pace *pace, int64_t slots_left, uint64_t now_ns);

#endif
