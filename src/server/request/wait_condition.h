/* SPDX-License-Identifier: Apache-2.0 */
/** What a request waits for. An operation that returns EXECUTED_WAIT describes it in reply->wait. Times are monotonic.
 */
#ifndef SERVER_REQUEST_WAIT_CONDITION_H
#define SERVER_REQUEST_WAIT_CONDITION_H

#include <stdbool.h>
#include <stdint.h>

enum wait_kind {
    WAIT_NONE,      /* The request has not waited. */
    WAIT_THAW,      /* A snapshot has frozen the segment. This wait is short, so it counts as in flight. */
    WAIT_LINE,      /* A prepared transaction has locked a line (64 bytes) that the request needs. */
    WAIT_PAGE,      /* The request waits for the contents of a page to change. */
    WAIT_LOCK,      /* A lock is held. The lock service orders these requests and answers them. */
    WAIT_JOB,       /* A job queue has no available job. Waiters for the same queue are served in order. */
    WAIT_MIGRATION, /* A structure is sealed, or waits for more space. */
    WAIT_DROPS,     /* The node may have missed the drop of a structure, and is fetching the list of drops. */
    /* The request waits for a fetch of the name table. Its I/O thread keeps it, and it counts as in flight. */
    WAIT_NAMES,
    WAIT_SLOTS, /* A snapshot cannot afford the request's changes yet. It waits in the FIFO of pacing.h instead. */
    WAIT_KINDS
};

struct line_wait {
    uint64_t number; /* The segment offset, divided by the size of a line. */
    bool writes;     /* The request writes, so shared locks block it too. */
};

struct page_wait {
    uint64_t offset;       /* An offset in the segment. */
    uint64_t page_writes;  /* The result of segment_page_writes() from before the bytes were read. */
    uint64_t region_epoch; /* If nonzero, the request is also woken when the node's region epoch differs. */
    /* If nonzero, the request is woken only when this many bytes at `offset`, all in one page, equal `expected`. */
    uint8_t bytes;
    uint8_t expected[8];
};

struct job_wait {
    uint64_t location;    /* The offset of a byte that changes when an earlier job arrives, or WAIT_QUEUE_SET. */
    uint64_t page_writes; /* The result of segment_page_writes() from before the queue was read. */
    uint64_t due_ns;      /* When the next known job becomes available, or 0. */
    bool is_offer;        /* The request has completed by telling its client to come for a job. */
};

/** The location of a job waiter that has a queue_set. Its page_writes is the sum over the queues. */
#define WAIT_QUEUE_SET UINT64_MAX

struct migration_wait {
    uint64_t notifications; /* The result of waiting_migration_notifications() from before the attempt. */
    uint64_t retry_ns;      /* When to try again without a notification. */
    uint64_t demanded_ns;   /* When an OpenPart first demanded space, or 0. */
};

struct drops_wait {
    uint64_t notifications; /* The result of waiting_drop_notifications() from before the attempt. */
    uint64_t retry_ns;      /* When to try again without a notification. */
};

struct wait_condition {
    enum wait_kind kind; /* Selects the member of the union. */
    /* The end of the time that the client allows for a wait for a page or a job, or 0 if none has started. It lasts
     * through waits of other kinds. The final attempt is made then. */
    uint64_t until_ns;
    union {
        struct line_wait line;
        struct page_wait page;
        struct job_wait job;
        struct migration_wait migration;
        struct drops_wait drops;
        uint64_t fetch; /* WAIT_NAMES: the number of the fetch. */
        uint32_t slots; /* WAIT_SLOTS: how many slots for preserved pages the request needs. */
    };
};

static inline void wait_for_migration(struct wait_condition *wait, uint64_t notifications, uint64_t retry_ns)
{
    wait->kind = WAIT_MIGRATION;
    wait->migration = (struct migration_wait){.notifications = notifications, .retry_ns = retry_ns};
}

static inline bool wait_kind_polls_pages(enum wait_kind kind)
{
    return kind == WAIT_PAGE || kind == WAIT_JOB;
}

#endif
