/* SPDX-License-Identifier: Apache-2.0 */
/** The engine of the client: structs only. Their functions are in these files, each of which calls only files below it. Only the three of transactions, and
 *  submit and window, also call each other; window extends the deadlines of runs. scripts/tidy checks that no larger circle comes into being.
 *
 *      call lock txn_call restore map …     calls of the user
 *      pool  queue  lock_session            queues, and what belongs to one
 *      run                                  the loop that drives a queue
 *      single_step_role                     transactions of one step, as long as nothing unusual happens
 *      txn_run txn_attempt txn_execute      transactions
 *      sessions txn_throttle                what they wait for
 *      failover_probe  receive              responses
 *      submit window  plan multi query      how operations begin or wait for that, and are split by node
 *      op                                   how they end
 *      connect                              how connections begin and end
 *      hello send  conn  piece  socket …    requests and connections
 *
 *  An operation (struct op) is one call of the user. It consists of pieces (struct piece). Each is one request to one node, or, while it waits to be sent, all
 *  bytes of the operation on that node. The files that change the state of a piece:
 *
 *      plan.c -> WAITING -- send.c ---------------------> SENT -- receive.c -> its role is told -> FREE
 *      submit.c   ^   \                                   |  |
 *                 |    \-- op.c: not wanted -> FREE       |  \-- op.c: the operation ends first -> GHOST -- receive.c -> FREE
 *                 \---- connect.c: lost, may repeat; -----/
 *                       receive.c: "try again later"
 *
 *  A ghost keeps its id until the response has come. So a late response is never taken for another one, and never written to memory that the caller uses again.
 *
 *  Lower layers call higher ones through two tables: operations[] has the functions that check, plan, encode and take an operation, and an operation's role
 *  those that are called when a piece ends.
 *
 *  Only mcomp_queue_run(), queue_run_until() and mcomp_queue_close() call back. What must end at another time (no memory while flushing, an operation without
 *  bytes) gets a deadline in the past, which the next run finds. Connections, too, are only closed by runs, except idle ones.
 *
 *  Everything belongs to the thread that uses the queue. */
#ifndef CLIENT_ENGINE_H
#define CLIENT_ENGINE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>
#include <sys/random.h>

#include "base/clock.h"
#include "base/err.h"
#include "base/limits.h"
#include "client/block_cache.h"
#include "client/conn/route.h"
#include "client/conn/socket.h"
#include "client/handle.h"
#include "client/span.h"
#include "client/split.h"
#include "net/wire/wire.h"

/* ---- bounds ---- */

#define CACHE_LINE 64u
#define NEVER UINT64_MAX /* a time, in nanoseconds of the monotonic clock */

#define RECEIVE_BYTES (256u * 1024) /* one recv takes the answers to hundreds of short requests */
#define BATCH_BYTES (64u * 1024)    /* headers and short data of one send */
#define INLINE_BYTES 1024u          /* shorter data is copied behind its header: cheaper than another iovec */
#define HELD_BYTES 16384u           /* beginning of a frame that is kept by copying; longer frames get memory of their own */
#define JOINED_MAX 24u              /* pieces in the request of another */
#define REST_BYTES (WIRE_HEADER_BYTES + INLINE_BYTES) /* of a request, what stands in the batch */

/* ---- pieces ---- */

enum piece_state { PIECE_FREE, PIECE_WAITING, PIECE_SENT, PIECE_GHOST };

/** Two cache lines. An answer to a read or a write touches only the first. */
struct piece {
    uint64_t id;        /* on the wire: index << ID_GENERATION_BITS | generation */
    struct op *op;      /* NULL: ghost or free */
    struct conn *conn;
    struct piece *next; /* FREE: next free. In the request of another piece: next there */
    uint64_t length;    /* bytes of the grid */
    uint8_t state;      /* enum piece_state */
    uint8_t kind;       /* enum wire_op, or OP_… */
    bool unanswerable;  /* no response has its id yet: it is in the request of another piece, or was sent only in part */
    bool owned;
    bool changes; /* MULTI, RECOVER: as last sent, it changes something at the node */
    bool has_crc;
    bool was_lost; /* an earlier attempt was sent and not answered, so the node may have executed it */
    union {
        struct {
            uint64_t address;
            uint8_t *data;  /* caller's */
            union {
                uint64_t zeros;        /* RESTORE_DATA: behind the data */
                uint64_t region_epoch; /* OP_REGION_… */
            };
        } range;
        struct {
            uint64_t skip; /* with first and length a slice of the operation's parts */
            uint32_t first;
        } multi;
        struct {
            struct piece *joined; /* DECIDE, as last sent: others in the same request, chained by next; or NULL */
            uint32_t part;        /* index of the participant */
            bool commit;          /* DECIDE */
        } txn;
    };
    TAILQ_ENTRY(piece) line;  /* WAITING: among those of its connection */
    TAILQ_ENTRY(piece) of_op; /* among those of its operation */
    const uint8_t *behind; /* while it is being sent: what comes behind that which stands in the batch; the caller's, or `owned` */
    uint32_t behind_bytes;
    uint32_t batch_at, batch_bytes; /* place in queue->batch */
    uint32_t crc32c;                /* RESTORE_DATA, if has_crc */
};
TAILQ_HEAD(pieces, piece);

_Static_assert(sizeof(struct piece) <= 2 * CACHE_LINE, "two cache lines");

union slot {
    struct piece piece;
    _Alignas(CACHE_LINE) uint8_t bytes[2 * CACHE_LINE];
};

/** An array that grows without moving what is in it. */
struct chunks {
    void **at; /* owned, as what they point to */
    uint32_t count, capacity;
};

/** All pieces of a queue, found by id in two steps. */
struct slots {
    struct chunks chunks;
    struct piece *free;
};

/* ---- windows; see window.h ---- */

#define WINDOW_CALLS 1024u /* calls of one window that may be in progress */

/** Calls of different classes never wait for each other. */
enum call_class {
    CALL_ORDINARY,
    CALL_RENEWAL, /* extends a job's lease */
    CALL_RELEASE, /* finishes or returns a job */
    CALL_WAITING, /* may wait at its node; this window has no limit */
    CALL_CLASSES
};

/** All zero is an empty window. */
struct window {
    uint32_t calls;          /* in progress or in the backlog */
    uint32_t deferred_calls; /* in the backlog */
    uint64_t progress_ns;    /* when one of the calls last succeeded */
    uint64_t nodes_hash;     /* identifies the nodes of a multi-node window */
    bool is_backlogged;      /* the window is in queue->backlogged_windows, and `backlog` is initialized */
    TAILQ_HEAD(, deferred_call) backlog;
    LIST_ENTRY(window) backlogged_link;
    SLIST_ENTRY(window) multi_node_link;
};

/* ---- operations ---- */

/** Kinds besides those of the protocol. To nodes they are READ and WRITE with a region_epoch. */
enum { OP_REGION_READ = WIRE_OP_COUNT, OP_REGION_WRITE, OP_COUNT };

/** What a caller wants. */
struct submission {
    enum wire_op kind;
    uint32_t node; /* of what is about a node and no range */
    uint64_t address, length;
    const struct region_epoch *epochs; /* OP_REGION_…: by node */
    union {
        void *data;
        struct query *query;
        const struct mcomp_range *ranges; /* MULTI; `operand` of them */
        struct mcomp_txn *txn;            /* EXECUTE */
        struct dict_request *dict;        /* DICT_GET, EXECUTE_STEPS */
        struct batch_group *batch;        /* DICT_…_MANY */
    };
    uint64_t operand, desired; /* FETCH_ADD: delta; COMPARE_AND_SWAP: expected and desired; RESTORE_DATA: its id, and zeros */
    uint32_t timeout_ms;       /* for messages */
    bool has_default_timeout;  /* the deadline moves while the call waits behind others that succeed */
    bool is_resumed;           /* the call has waited before, so it goes ahead of its window's backlog */
    uint64_t deadline_ns;      /* NEVER: none */
    struct window *window;     /* set by window_submit(); NULL if the call counts in none */
    mcomp_callback callback;
    void *arg;
};

/** Ranges of a multi call. */
struct multi {
    size_t range_count;
    struct span_range *ranges; /* as the call gave them */
    struct split_part *parts;  /* node by node */
};

struct query;

/** Take an answer that is OK and of the same kind. false: it does not fit the request. */
typedef bool query_taker(const struct query *query, const Mcomp__V1__Response *response);

/** A request to one node in the form of generated code: whatever need not be fast. */
struct query {
    Mcomp__V1__Request request; /* but for id and timeout_ms; what it points to lives as long as the operation */
    query_taker *take;          /* NULL: the answer says nothing more */
    void *arg;
    uint64_t sent_ns;
    uint64_t begun_ns;   /* with waited_us */
    uint64_t *waited_us; /* a field of the message that says how long ago that was, whenever it is sent. NULL: there is none */
    uint32_t sends;      /* how often it has been sent */
    bool changes; /* something at the node, so it is never repeated */
};

/** Two cache lines. A read or a write that succeeds is dealt with in the first. */
struct op {
    _Alignas(CACHE_LINE) union {
        mcomp_callback callback;     /* NULL: it is our own, and has no caller */
        struct op *next_free;        /* unless `used` */
    };
    void *arg;
    uint64_t deadline_ns; /* NEVER: none */
    struct pieces pieces; /* live ones, in the order of the call */
    struct mcomp_queue *queue;
    const struct role *role;
    uint32_t timeout_ms; /* for messages */
    uint8_t kind;        /* enum wire_op */
    uint8_t status;      /* enum mcomp_status of the first failure */
    bool used;
    bool has_default_timeout; /* as in struct submission */
    struct span_range range;
    uint64_t value;          /* of the completion */
    struct failure *failure; /* owned, of op.c; NULL while all is well, or when memory was short */
    struct multi *multi;     /* owned; MULTI only */
    union {
        struct txn_run *run;         /* owned */
        struct txn_attempt *attempt; /* owned */
        struct session *session;     /* its connection's */
        struct query *query;         /* caller's */
        struct dict_request *dict; /* the same */
        struct batch_group *batch; /* the same */
        uint64_t restore_id;
    };
    struct lane *lane;  /* role_step only */
    union {
        uint64_t margin_ns;   /* role_step only: the caller's deadline is this much later than deadline_ns */
        uint64_t timer_index; /* other roles: see op_is_timer() */
    };
};

/** What events mean for an operation: a plain call (op.c), a transaction (txn_execute.c), one attempt of it (txn_attempt.c), the opening of a session
 *  (sessions.c), or requests for locks (lock_session.c). */
struct role {
    /** A piece was answered, and the answer taken. */
    void (*done)(struct piece *piece);
    /** A piece failed for good. outcome: of what it would have changed. */
    void (*failed)(struct piece *piece, enum mcomp_outcome outcome, const struct err *why);
    /** The connection was lost with the piece in flight; unbegun: the node cannot have executed it. NULL: it is sent again, or has failed. */
    void (*lost)(struct piece *piece, bool unbegun, const struct err *why);
    /** May a piece that the node refused for now wait and be sent again? NULL: yes. */
    bool (*may_wait)(const struct piece *piece);
    /** By when the node is to have done it, NEVER for no bound. NULL: by the operation's deadline. */
    uint64_t (*end_ns)(const struct piece *piece);
    /** There was no memory to send a piece, which waits. Let the next run deal with it. NULL: the next flush tries again. */
    void (*out_of_memory)(struct op *op);
    /** The deadline has passed, or (cancelled) the operation is not wanted any more. */
    void (*on_time)(struct op *op, bool cancelled);
};

/** All that the engine asks about an operation: to add one is to add a row, and its functions. */
struct operation {
    const char *name;
    const struct role *role; /* NULL: the user cannot ask for it */
    /** Nothing is sent of what fails this. The error is complete, spans included. */
    enum mcomp_status (*check)(const struct mcomp *grid, struct submission *wanted, struct mcomp_error *error);
    /** It is not accepted: set the error's spans, which say that nothing of it is done. NULL: those of its range. */
    void (*refuse)(const struct submission *wanted, struct mcomp_error *error);
    /** Updates a call that has waited in a backlog to the current location of its structures. May be NULL. */
    enum mcomp_status (*relocate)(struct submission *submission, struct mcomp_error *error);
    /** Make the pieces, or whatever else will lead to the end of the operation. false: no memory. */
    bool (*plan)(struct op *op, const struct submission *wanted);
    /* Reads and writes have none of the following three: send.c and receive.c do this in place. */
    /** Encode a piece at out, where there are REST_BYTES, and what is longer in piece->behind. Returns the end of what stands at out; NULL: no memory. */
    uint8_t *(*encode)(uint8_t *out, struct piece *piece, uint32_t timeout_ms);
    /** May the second piece go in the request of the first? NULL: never. */
    bool (*joins)(const struct piece *first, const struct piece *second);
    /** Take an answer that is OK. false: it does not fit the request. NULL: it says nothing more. */
    bool (*take)(struct piece *piece, const struct wire_response *response);
    /** Takes the result of a wire_usual_response, after which the operation succeeds. Returns false, having done nothing, to have `take` called instead. */
    bool (*take_usual)(struct piece *piece, const uint8_t *result, const uint8_t *end);
    uint8_t answer;   /* enum wire_op: whose result is the answer */
    uint8_t op_case;  /* queries: of Mcomp__V1__Request */
    uint16_t unit;    /* what is too long for one request is cut at multiples of so many bytes; 0: never */
    bool changes;     /* bytes of the grid: nobody knows them when the end is unknown */
    bool may_repeat;  /* though it may have been obeyed, unless piece->changes: the second time changes nothing */
    bool exhaustion_is_final; /* RESOURCE_EXHAUSTED means no space or quota, and not a busy node, so the request is not repeated */
};

extern const struct operation operations[OP_COUNT]; /* operations.c */

extern const struct role role_plain, role_step, role_run, role_attempt, role_parked, role_backlog;

/* ---- connections ---- */

/** conn.c: DOWN -- connect.c, when something waits --> CONNECTING --> HELLO -- hello.c --> READY -- conn.c, when it is lost --> DOWN */
enum conn_state { CONN_DOWN, CONN_CONNECTING, CONN_SHAKING, CONN_HELLO, CONN_READY }; /* SHAKING: the TLS handshake */

/* Parts of a connection are used only by the files they are named after, and by conn.c, which makes and clears connections. scripts/tidy checks this. */

/** The rest of the one frame that the socket took in part: first rest[], then the tail. */
struct sending {
    uint8_t rest[REST_BYTES];
    size_t rest_at, rest_end;
    const uint8_t *tail_data; /* the caller's, or the same as tail_owned */
    size_t tail_bytes;
    uint8_t *tail_owned;
    struct piece *partly; /* whose frame it is; NULL: Hello, or there is none */
};

struct receiving {
    /* The beginning of a response: at most one of these three. */
    uint8_t *held; /* owned, HELD_BYTES */
    size_t held_bytes;
    struct piece *direct; /* its data is being received into its place */
    uint64_t direct_left; /* bytes of that */
    uint8_t *frame; /* owned; a long frame that is no usual response to a read */
    size_t frame_at, frame_bytes;

    bool may_wait; /* socket_enable_blocking() was successful */
    bool waits;    /* the next system call waits for what it receives */
    bool lumps;    /* the kernel wakes this thread for lumps of a response, not for each packet */
};

struct connecting {
    struct route route;
    uint64_t retry_ns;     /* DOWN: no attempt before */
    uint64_t started_ns;   /* when the current address was first tried */
    uint64_t refusal_ns;   /* in this attempt, how long a process took for the TLS handshake and for refusing Hello; or 0 */
    uint64_t unix_offer, unix_key; /* READY: the node's Unix socket, which is still to be tried, and what to say there; 0: there is none */
    uint64_t unix_tried;   /* the last one, unless Hello was answered there: not to be tried again */
    uint32_t attempts;     /* since the last success */
    uint32_t lookup_polls; /* consecutive checks that found the name lookup still running */
    uint8_t process;       /* enum process: the one that is, or was last, tried */
    bool moving;           /* HELLO: on the node's Unix socket */
    bool impersonating;    /* HELLO: Hello has been answered, and Impersonate is in flight */
    bool expects_switch;   /* the other process has just closed a TLS connection with a shutdown notice; see failover_probe.h */
    bool reached;          /* in this attempt, a process has answered, if only that it does not serve the node */
    struct err last_error; /* of the last attempt; code OK: none yet */
};

/** A TLS connection whose Hello was redirected. The next attempt repeats Hello on it, which saves a handshake. */
struct parked_socket {
    struct channel socket; /* owned; not polled, and closed if there is none */
    uint64_t expires_ns;
};

/** Where the node has two processes; see failover_probe.h. */
struct probe {
    bool unguarded;     /* the next flush plans when to look whether the connection is silent */
    uint64_t check_ns;   /* then; NEVER: there is nothing to look at */
    uint64_t asked_ns;  /* when the node was last asked whether it is there */
    struct conn *other; /* the queue's other connection to the node, the scout; NULL: it was never needed */
    struct parked_socket parked[2]; /* by enum process; the probe connection uses those of its main connection */
};

struct sessions {
    struct session *first;  /* owned; of this queue at this node */
    struct session *next;   /* of these, the one that conn_has_free_lane() has found for lane_acquire() */
    struct session *recent; /* the one most likely to have a free lane, or NULL */
    uint64_t retry_ns;      /* ask for no other one before */
    uint32_t failures;      /* to open one, in a row */
    struct err error;       /* of the last of these; code OK: none failed */
};

struct conn {
    struct mcomp_queue *queue;
    struct conn *next_dirty;
    uint32_t node;
    struct channel socket; /* none when DOWN */
    uint8_t state;        /* enum conn_state */
    bool dirty;    /* in queue->dirty: there may be something to send */
    bool near;     /* READY: on the node's Unix socket */
    bool blocked;  /* the socket takes no more for now */
    bool broken;   /* sending failed; fault says why; the next run takes what was still received, and tears it down */
    bool answered; /* something other than Hello was answered on this connection */
    bool in_receive; /* conn_receive_responses() is running */
    bool farewell; /* the node stops, and has begun nothing that it has not answered */
    uint32_t epoch; /* counts disconnections */

    struct pieces line;       /* WAITING */
    struct piece *decide;     /* the last DECIDE that was appended; it may be something else by now */
    uint32_t under_way;       /* SENT and GHOST */
    uint64_t under_way_bytes; /* their lengths */
    uint64_t max_message;     /* READY: smaller of ours and the node's */
    uint64_t max_response;    /* READY: the node's max_message; a stored value may be longer than ours */

    uint64_t timer_ns;   /* the next thing to do by the clock; NEVER: none */
    uint64_t resume_ns;  /* READY: send nothing before */
    uint64_t touched_ns; /* last answer, or when something was sent though nothing was under way */
    uint64_t extended_ns; /* when the deadlines in the line were last extended, or a request last failed */
    uint32_t refusals;   /* "try again later" in a row */
    struct err refusal;    /* valid while refusals > 0 */
    struct err fault;      /* why the connection is of no use any more */
    uint32_t watched;      /* events that epoll watches for; 0: not there */

    struct sending sending;
    struct receiving receiving;
    struct sessions sessions;
    struct window windows[CALL_CLASSES];
    uint32_t waiting_runs; /* runs in queue->waiting that use this node */
    struct connecting connecting;
    struct probe probe;
    struct conn *main;  /* of a scout: whose */
};

/* ---- the queue ---- */

struct mcomp_queue {
    struct mcomp *grid;
    struct conn **conns;  /* owned; by node, NULL: not used yet. Behind them, where nodes have two processes, as many scouts */
    uint32_t *used_nodes; /* owned; which of conns there are, in the order of first use */
    uint32_t used_count;
    struct conn *dirty;
    struct slots slots;
    struct op *free_ops;
    struct chunks op_chunks;
    uint64_t deadline_ns;   /* no operation has an earlier deadline; see run_deadlines() */
    uint64_t scan_ns;       /* like deadline_ns, for calls that are not in `timers`; never less than deadline_ns */
    struct op **timers;     /* owned, or NULL; see op_set_timer() */
    uint32_t timer_count;
    uint64_t conn_timer_ns; /* no connection has an earlier timer */
    struct lock_session *lock_session;  /* owned; NULL: it has never taken a lock */
    struct op *alarm;       /* the keeper's: due when a connection is lost */
    uint64_t now_ns;        /* of the current run or flush */
    uint64_t shared_ns;     /* not 0: from submit_share_clock() */
    uint64_t random;
    size_t pending, called_back;
    size_t internal; /* operations without a caller; */
    size_t orphans;  /* of these, attempts whose transaction's caller has been told */
    TAILQ_HEAD(runs, txn_run) waiting; /* for lanes */
    /** Lanes of a node came free, because a session was opened, or none can be opened for now. */
    void (*on_session)(struct conn *conn, bool opened);
    struct txn_run *free_runs;         /* owned */
    size_t spare_runs;                 /* number of free runs that no step has reserved (single_step.h) */
    struct block_cache requests;       /* memory for struct dict_request */
    struct txn_attempt *free_attempts; /* owned */
    struct parked_calls *parked;       /* owned; calls that wait for a structure's location (refresher.h), or NULL */
    bool follows_structures;           /* such calls are parked, instead of failing with ABORTED */
    bool running, closing;
    struct op *backlog_timer; /* expires the calls in backlogs; NULL if there are none */
    uint64_t pause_end_ns;    /* see windows_pause() */
    LIST_HEAD(, window) backlogged_windows;
    SLIST_HEAD(, window) multi_node_windows; /* owned */

    int epoll_fd, timer_fd; /* -1 in a pooled queue, which polls its sockets directly */
    int wake_fd;            /* -1: nothing has ever waited for another queue of the handle */
    uint64_t armed_ns;      /* what timer_fd is set to */
    struct pollfd *polls;   /* pooled: owned, room for all of conns, and wake_fd */
    uint32_t *polled;       /* pooled: owned, whose they are: indices of conns */
    struct mcomp_queue *next_idle; /* pooled */
    struct pool_budget *budget;    /* pooled: the budget of the call that has borrowed the queue */

    uint8_t *received; /* RECEIVE_BYTES: own_received, or, while something is received, that of the processor */
    uint8_t *own_received; /* owned */
    uint8_t *batch;    /* owned, BATCH_BYTES */
    struct arena receive_arena, send_arena;
    void (*trace)(void *arg, const char *line); /* NULL: nobody wants to know what happens; see trace.h */
    void *trace_arg;
    struct mcomp_error error; /* of the callback under way */
};

/** 0 … 2^64-1; for back-off only. */
static inline uint64_t queue_random(struct mcomp_queue *queue)
{
    uint64_t z = queue->random += 0x9e3779b97f4a7c15u; /* splitmix64, Steele, Lea and Flood 2014 */
    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9u;
    z = (z ^ (z >> 27)) * 0x94d049bb133111ebu;
    return z ^ (z >> 31);
}

#define QUEUE_NAME_BYTES 16u

/** A name under which a node knows something of the queue, and which no other client has. */
static inline void queue_choose_name(struct mcomp_queue *queue, uint8_t name[QUEUE_NAME_BYTES])
{
    if (getrandom(name, QUEUE_NAME_BYTES, GRND_NONBLOCK) == (ssize_t)QUEUE_NAME_BYTES)
        return;
    for (unsigned i = 0; i < QUEUE_NAME_BYTES; i++)
        name[i] = (uint8_t)(queue_random(queue) >> 24);
}

static inline uint64_t earlier(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/** Returns the default timeout. */
static inline uint64_t queue_timeout_ns(const struct mcomp_queue *queue)
{
    return queue->grid->timeout_ms * UINT64_C(1000000);
}

/** Returns the later of `deadline_ns` and the end of a default timeout that starts at `progress_ns`. */
static inline uint64_t queue_extended_ns(const struct mcomp_queue *queue, uint64_t deadline_ns, uint64_t progress_ns)
{
    uint64_t restarted_ns = progress_ns + queue_timeout_ns(queue);
    return restarted_ns > deadline_ns ? restarted_ns : deadline_ns;
}

/** Set when the operation's role is to be told, at the latest. */
static inline void op_set_deadline(struct op *op, uint64_t at_ns)
{
    op->deadline_ns = at_ns;
    if (at_ns < op->queue->scan_ns) {
        op->queue->scan_ns = at_ns;
        op->queue->deadline_ns = earlier(op->queue->deadline_ns, at_ns);
    }
}

#endif
