/* SPDX-License-Identifier: Apache-2.0 */
/** Looking at memory: which of it was written to, when and how often, and what changes now. Nodes count the writes to each page of 4096 bytes
 *  anyway, so looking never slows a writer. */
#ifndef MCOMP_LOOK_H
#define MCOMP_LOOK_H

#include "mcomp.h"

#ifdef __cplusplus
extern "C" {
#endif

#define MCOMP_PAGE_BYTES 4096u

/* ---- what was written ---- */

#define MCOMP_MAP_CELLS_MAX 65536u /* of one call */

/** A part of the grid. The numbers outlive the servers, as the bytes do. */
struct mcomp_map_cell {
    uint64_t writes;        /* that touched a page of it; one that touched several counts for each */
    uint32_t last_write_s;  /* the last of them, in seconds since 1970 by the node's clock; 0: never */
    uint32_t pages_written; /* pages that were ever written to */
    uint32_t pages_changed; /* pages that were written to since the snapshot of since_round */
};

/** Fill cells[0 …], one for each cell_bytes bytes from address on; the last may be shorter. address, length and cell_bytes are multiples of
 *  MCOMP_PAGE_BYTES, the last two not 0; the range lies on one node; there are at most MCOMP_MAP_CELLS_MAX cells. since_round: of a snapshot; 0: ever.
 *  *now_s (may be NULL) is the node's clock. Errors: INVALID_ARGUMENT, OUT_OF_RANGE, those of the connection. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_map(mcomp_t *grid, uint64_t address, uint64_t length, uint64_t cell_bytes, uint32_t since_round,
                                                       struct mcomp_map_cell *cells, uint32_t *now_s, uint32_t timeout_ms, struct mcomp_error *error);

/* ---- how long requests take ---- */

#define MCOMP_OPERATIONS_MAX 32u
#define MCOMP_LATENCY_BUCKETS_MAX 512u

/** A histogram of latencies: count[i] requests took less than below_ns[i] and not less than the bound before it. below_ns grows; there are no empty buckets. */
struct mcomp_latency {
    uint64_t sum_ns;
    uint32_t buckets;
    uint64_t below_ns[MCOMP_LATENCY_BUCKETS_MAX], count[MCOMP_LATENCY_BUCKETS_MAX];
};

/** What a node's server has done since it started. */
struct mcomp_operation_stats {
    char operation[32]; /* "read", "write", "add", "cas", "execute" … as in the operation log */
    struct mcomp_operation_count count;
    struct mcomp_latency latency; /* from request to response, with waits for disk and backup, but not for jobs, locks or events */
};

/** Ask one node. Fills list[0 …] (room for `capacity`) and *count. Errors: as mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_stats(mcomp_t *grid, uint32_t node, struct mcomp_operation_stats *list, size_t capacity,
                                                              size_t *count, uint32_t timeout_ms, struct mcomp_error *error);

/** Add the requests of `from`, of another node or another operation. Any thread. */
MCOMP_API void mcomp_latency_add(struct mcomp_latency *into, const struct mcomp_latency *from);

/** Take away those of `before`, the same histogram as it was earlier: what is left came since. If the server was started anew meanwhile, all of it did. */
MCOMP_API void mcomp_latency_since(struct mcomp_latency *now, const struct mcomp_latency *before);

/** Nanoseconds within which `percent` of the requests were done, at most an eighth more than the truth; 0 if there were none. */
MCOMP_API uint64_t mcomp_latency_percentile(const struct mcomp_latency *latency, double percent);

/* ---- what usually goes wrong ---- */

struct mcomp_peer_state {
    uint32_t node;
    uint64_t round_trip_ns; /* of connecting; 0: it was not reached */
    char problem[160];      /* why not */
};

/** What a node says of itself; fields as in message DiagnoseResult of mcomp.proto. */
struct mcomp_diagnosis {
    uint32_t config_hash;
    uint64_t time_ns, shared_memory_bytes, shared_memory_free_bytes, files_max;
    char huge_pages[64];
    uint32_t peer_count;
    struct mcomp_peer_state peers[256];
};

/** Ask one node, which tries to reach all others and needs a second for that if one is away. Errors: as mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_diagnose(mcomp_t *grid, uint32_t node, struct mcomp_diagnosis *diagnosis, uint32_t timeout_ms,
                                                                 struct mcomp_error *error);

/** *delay_ns: the longest time, in the last ten seconds, for which a thread of the server that had something to do did not get the processor. Latencies do not
 *  show it, since they begin when the server receives a request. Errors: as mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_delay(mcomp_t *grid, uint32_t node, uint64_t *delay_ns, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/* ---- how safe a node is, and who uses it ---- */

#define MCOMP_USERS_MAX 256u

/** One connection. */
struct mcomp_user {
    char name[80];    /* "user ana", "admin bo", "node 2" */
    char address[64]; /* "192.0.2.7:51234" */
};

/** What a node says of itself; fields as in message StatusResult of mcomp.proto. */
struct mcomp_security {
    int secure;                 /* every connection has TLS, and certificates on both sides */
    int exposed;                /* none has, and other machines can connect: whoever does may do everything */
    int partial;                /* this program may not see what others do: users are left out, and counters of mcomp_node_status() are 0 */
    uint64_t certificate_end_s; /* when the node's certificate ends, seconds since 1970; 0: it has none */
    uint32_t user_count;
    struct mcomp_user users[MCOMP_USERS_MAX]; /* the latest connections first */
};

/** Ask one node. Errors: as mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_security(mcomp_t *grid, uint32_t node, struct mcomp_security *security, uint32_t timeout_ms,
                                                                 struct mcomp_error *error);

/* ---- who reads and writes how much ---- */

/** Requests that were answered, and the bytes of those answered OK; fields as in message Traffic of mcomp.proto. */
struct mcomp_traffic {
    uint64_t reads, read_bytes, writes, written_bytes, others;
};

/** One connection of a client to a node; fields as in message ConnectedClient of mcomp.proto. */
struct mcomp_client {
    uint64_t connection;
    char user[80];    /* "user ana"; "": the node has no TLS */
    char address[64]; /* "192.0.2.7:51234", or "unix:4711" with the process on the node's machine */
    char program[72], library[72]; /* as the client says; "": it does not */
    uint64_t process_id;           /* 0: it does not say */
    uint64_t connected_ms;
    uint32_t requests;             /* that wait or are being worked on */
    struct mcomp_traffic total, rate; /* since it connected; per second, over the last 5 to 10 seconds */
};

/** Ask one node. Fills list[0 …] (room for `capacity`) and *count with connections whose number is above `after`, in the order of their numbers: begin
 *  with 0, and go on from the last one's number until *count is 0. Errors: as mcomp_node_status(); PERMISSION_DENIED. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_clients(mcomp_t *grid, uint32_t node, uint64_t after, struct mcomp_client *list, size_t capacity,
                                                                size_t *count, uint32_t timeout_ms, struct mcomp_error *error);

/** Close the connections of a user ("user ana"), from an address ("192.0.2.7:51234", or "192.0.2.7" for all ports), or both; NULL: any. *ended: how many. The
 *  one that asks stays. Clients connect again as after any loss, unless the user's rights were taken away before. Errors: the same; INVALID_ARGUMENT both are
 *  NULL or empty. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_end_clients(mcomp_t *grid, uint32_t node, const char *user, const char *address, uint32_t *ended,
                                                                    uint32_t timeout_ms, struct mcomp_error *error);

/* ---- two copies of each byte ---- */

/** What a server process is for its node. */
enum mcomp_copy_role {
    MCOMP_COPY_ROLE_NONE,    /* the grid keeps one copy of each byte */
    MCOMP_COPY_ROLE_WAITING, /* it does not know yet, or has no bytes: it serves nobody */
    MCOMP_COPY_ROLE_PRIMARY, /* it serves the node */
    MCOMP_COPY_ROLE_BACKUP,  /* it has every acknowledged byte, and takes over when the primary fails */
    MCOMP_COPY_ROLE_FILLING  /* it is getting the bytes from the primary */
};

/** What a server process says of itself; fields as in message StatusResult of mcomp.proto. */
struct mcomp_copy_state {
    enum mcomp_copy_role role;
    int second;           /* 1: it is the node's second process. 0: its home process */
    uint32_t copies;      /* that have every acknowledged byte, as far as it knows: 1 or 2; 0: it does not know */
    uint64_t filled;      /* bytes that are equal in the other copy while that is being filled */
    char text[256];       /* why there are not two copies, or what it waits for; for people */
};

/** Ask the process that serves the node; with a handle of mcomp_open_processes() that process. Errors: as mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_copy(mcomp_t *grid, uint32_t node, struct mcomp_copy_state *state, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** As mcomp_open(), but to look at the server processes one by one, where nodes have two: each node stands for its home process, or with second = 1 for its
 *  second one, whether that serves the node or not. They answer mcomp_node_status(), mcomp_node_copy() and mcomp_node_security(), and the one that serves also
 *  mcomp_node_stats(); nothing else. mcomp_node_address() has their addresses.
 *  Errors: as mcomp_open(); NOT_FOUND the configuration has no second processes. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_open_processes(mcomp_t **grid, const char *config_path, int second,
                                                                  const struct mcomp_options *options, struct mcomp_error *error);

/** Switch off the second copy of a node, as `mcomp copies 1` does: the home process gets the node, then the second process is left out, and home's memory is
 *  that of a node with one copy. Takes one step and returns at once: call it again and again until *done is 1. waits: what it waits for meanwhile, for people.
 *  Errors: as mcomp_node_status(); FAILED_PRECONDITION the node has lost its memory. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_end_copies(mcomp_t *grid, uint32_t node, int *done, char waits[256], uint32_t timeout_ms,
                                                                   struct mcomp_error *error);

/* ---- the journal on disk ---- */

enum mcomp_journal_state {
    MCOMP_JOURNAL_STATE_NONE,  /* there is none */
    MCOMP_JOURNAL_STATE_FIRST, /* it is getting the node's data, and protects nothing yet */
    MCOMP_JOURNAL_STATE_WHOLE, /* it has every acknowledged byte */
    MCOMP_JOURNAL_STATE_FAILS  /* the disk takes no changes, so the node takes none, either */
};

/** Fields as in message StatusResult of mcomp.proto. */
struct mcomp_journal {
    enum mcomp_journal_state state;
    uint64_t used;        /* bytes, which the node reads if it loses its memory */
    uint64_t syncs, slow_syncs;
    uint64_t unmarked_ms; /* since all nodes last noted a moment in their journals: they could go back there. 0: the grid has one node */
    char text[256];       /* why it does not protect the node yet, or why the node takes no changes; for people */
};

/** Errors: as mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_journal(mcomp_t *grid, uint32_t node, struct mcomp_journal *journal, uint32_t timeout_ms,
                                                                struct mcomp_error *error);

/** Copies the node's warning about the file system of its journal to `text`, or an empty string if it has none. Errors: as mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_journal_warning(mcomp_t *grid, uint32_t node, char text[256], uint32_t timeout_ms,
                                                                        struct mcomp_error *error);

/** How many disks protect a node with two copies and a journal. In other grids, and from a process that does not serve, only `sync_ns` is set. */
struct mcomp_disks {
    uint32_t count;          /* journals that have every acknowledged byte: 0, 1 or 2 */
    uint32_t recent_resyncs; /* resyncs that the serving process has started in the last hour */
    uint64_t sync_ns;        /* total time of mcomp_journal.syncs */
    char text[256];          /* human-readable reason why `count` is not 2 */
};

/** Errors: as mcomp_node_status(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_node_disks(mcomp_t *grid, uint32_t node, struct mcomp_disks *disks, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/** 1: reads take the bytes of this node from the memory of this machine, without asking its server (docs/reference/guarantees.md). 0: they ask; also as long as
 *  this handle has not reached the node. Sends nothing. */
MCOMP_API int mcomp_node_is_local(mcomp_t *grid, uint32_t node);

/** 1: what this handle asks the node goes through a Unix socket, since the node is on this machine. 0: over TCP; also as long as this handle has not reached
 *  the node. Sends nothing. */
MCOMP_API int mcomp_node_uses_unix(mcomp_t *grid, uint32_t node);

/* ---- what changes ---- */

#define MCOMP_WATCH_BYTES_MAX (UINT64_C(16) << 20)

/** A range that is being watched, with a copy of its bytes. Belongs to one thread at a time. Has connections of its own. */
struct mcomp_watch;

enum mcomp_change_kind {
    MCOMP_CHANGE_BEGIN, /* the bytes of a part of the range have come; from now on its changes are told */
    MCOMP_CHANGE_BYTES, /* bytes are others than before */
    MCOMP_CHANGE_LOST,  /* the part's node does not answer. What changes meanwhile is told when it does, the last state of it */
    MCOMP_CHANGE_BACK   /* it answers again */
};

/** Something to tell. All that it points to is the watch's, until its next call. */
struct mcomp_change {
    enum mcomp_change_kind kind;
    uint32_t node;
    uint64_t address, length;        /* BYTES: where before and after differ, and at most 8 equal bytes in between. Else the part */
    const uint8_t *before, *after;   /* BYTES */
    uint64_t writes;                 /* BYTES: how many there were to the page since the last look, 0: not known. More than 1: states in between were not
                                        seen, or the writes were elsewhere in the page */
    const struct mcomp_error *error; /* LOST: why */
};

/** Begin to watch. Sends nothing yet. Owns: on OK the caller gives *watch back with mcomp_watch_close(), before mcomp_close().
 *  Errors: OUT_OF_RANGE, INVALID_ARGUMENT (no bytes, or more than MCOMP_WATCH_BYTES_MAX), RESOURCE_EXHAUSTED. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_watch_open(mcomp_t *grid, uint64_t address, uint64_t length, struct mcomp_watch **watch,
                                                              struct mcomp_error *error);

/** The next thing to tell. Waits up to wait_ms milliseconds (0: not at all, -1: without bound). DEADLINE_EXCEEDED: nothing has changed within that time,
 *  or a signal was handled. Changes that are closer together than 200 ms may be told as one; a change that is undone within that time may not
 *  be told. RESOURCE_EXHAUSTED: memory is short; nothing is lost, try again. All other errors, such as PERMISSION_DENIED, do not pass by themselves: the
 *  watch is over, and each further call returns the same. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_watch_next(struct mcomp_watch *watch, int wait_ms, struct mcomp_change *change, struct mcomp_error *error);

/** A descriptor that is readable when mcomp_watch_next() may have something to tell. Belongs to the watch; only poll it. */
MCOMP_API int mcomp_watch_fd(const struct mcomp_watch *watch);

/** The bytes of the whole range as they are known; zeros where they have not come yet. The watch's; changed by mcomp_watch_next() only. */
MCOMP_API const uint8_t *mcomp_watch_bytes(const struct mcomp_watch *watch);

/** NULL is allowed. */
MCOMP_API void mcomp_watch_close(struct mcomp_watch *watch);

#ifdef __cplusplus
}
#endif

#endif
