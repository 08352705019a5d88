/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp.cfg as one validated struct. */
#ifndef CONFIG_CONFIG_H
#define CONFIG_CONFIG_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/socket.h>

#include "base/err.h"
#include "base/limits.h"

#define CONFIG_HOST_BYTES 256u
#define CONFIG_PATH_BYTES 4096u /* the final NUL included */

/** "host:port": IPv4, [IPv6] or a host name, normalised, so that equal ones have equal texts. Names are resolved when used, never here. */
struct config_endpoint {
    char host[CONFIG_HOST_BYTES]; /* without brackets */
    uint16_t port;                /* 1 … 65535 */
    char text[CONFIG_HOST_BYTES + 8]; /* host:port, brackets round IPv6 */
};

struct config_node {
    struct config_endpoint address;          /* memory server */
    struct config_endpoint snapshot_address; /* snapshot process; host empty when the file gives none */
    /* With copies = 2, else host empty: */
    struct config_endpoint second_address;          /* second process of the node */
    struct config_endpoint second_snapshot_address; /* snapshot process beside that; may be missing, too */
};

/** Addresses of the grid, [from, to). */
struct config_range {
    uint64_t from, to;
};

/** In ascending order; none is empty, and none overlaps or touches another. */
struct config_ranges {
    struct config_range *item; /* owned */
    size_t count;
};

/** A region's name without its structure prefix, or the start of such names. Colons are not escaped. */
struct config_pattern {
    char text[65]; /* without the `*` */
    bool is_prefix;
};

struct config_patterns {
    struct config_pattern *item; /* owned */
    size_t count;
};

#define CONFIG_QUOTA_ALL UINT64_MAX /* quota = "all" */

#define CONFIG_REVOKED_BYTES 4096u /* of revoked serial numbers: 64 of the longest, over 100 of usual ones */
#define CONFIG_SERIAL_BYTES 65u /* the final NUL included */

/** What a person or program with a certificate of that name may do. */
struct config_user {
    char name[GRID_NAME_BYTES_MAX + 1];
    uint32_t line;                    /* of its section, 1 … */
    struct config_ranges read, write; /* neither includes the other */
    struct config_patterns names;      /* regions that the user may create, read, write, grow and drop */
    struct config_patterns read_names; /* further regions that the user may read */
    uint64_t quota;                   /* bytes of all regions that match `names`, or CONFIG_QUOTA_ALL */
    uint32_t max_names;               /* directory entries of those regions */
    bool snapshots;                   /* may take and list them; with all of read fetch, with all of write restore them */
    bool monitor;                     /* may see statistics, diagnosis and who is connected; who may read all may anyway */
    char serial[CONFIG_SERIAL_BYTES]; /* small hexadecimal digits without zeros in front; only the certificate with this number counts. Empty: any */
};

/** What becomes of a node that lost its memory while others have theirs. */
enum config_on_loss {
    CONFIG_ON_LOSS_ASK,      /* a person decides */
    CONFIG_ON_LOSS_SNAPSHOT, /* it gets its bytes of the newest snapshot */
    CONFIG_ON_LOSS_EMPTY,    /* it begins with zeros at once, also if all nodes lost theirs */
    CONFIG_ON_LOSS_JOURNAL   /* it gets all that its journal has */
};

/** What the servers may do with dictionaries, queues and logs. */
enum config_migration {
    CONFIG_MIGRATION_OFF, /* nothing */
    CONFIG_MIGRATION_FULL /* move, shrink and split them, and use added nodes */
};

/** When changes are on the disk. */
enum config_journal {
    CONFIG_JOURNAL_OFF,    /* never */
    CONFIG_JOURNAL_ALWAYS, /* before anyone is told of them */
    CONFIG_JOURNAL_1S      /* within a second; for a grid of one node */
};

/** What encrypts the data of a connection after the handshake: src/net/tls/records.c, or OpenSSL as it is. */
enum config_records { CONFIG_RECORDS_MCOMP, CONFIG_RECORDS_OPENSSL };

enum config_compression { CONFIG_COMPRESSION_NONE, CONFIG_COMPRESSION_ZSTD };

/** The node counts, which can rise while a program runs. Use config_listed_nodes() and config_node_count(). */
struct config_growth {
    _Atomic uint32_t listed, joined;
};

/** Everything that mcomp.cfg says, checked. All sizes in bytes, all times in nanoseconds. */
struct config {
    char path[CONFIG_PATH_BYTES]; /* file it came from */
    char grid[GRID_NAME_BYTES_MAX + 1];
    uint64_t segment_size; /* k; a multiple of PAGE_BYTES */
    uint32_t nodes;        /* the initial node count, without added nodes; 1 … GRID_NODES_MAX */
    struct config_node *node; /* owned; config_listed_nodes() elements, whose segments together fit 63 bits */
    struct config_growth *growth; /* owned, and shared by shallow copies. NULL in a struct that was not parsed: it has no added nodes */
    struct config_address_table *address_table; /* one reference, shared by shallow copies; see addresses.h. NULL in a struct that was not parsed */
    uint32_t outside_port_offset; /* from a process's port to its outside port; 0 = that is the port of its outside address (default) */
    char state[CONFIG_PATH_BYTES];      /* folder for what a node must remember across a reboot; absolute; need not exist. Default: config_parse() */
    bool trusted_network;        /* serve other machines without TLS; not in the hashes; default false */
    enum config_on_loss on_loss; /* default ask */
    enum config_migration migration; /* default full */
    bool read_lease;             /* with two copies: a primary answers reads under a lease from its backup; default false */
    uint32_t max_regions;        /* slots to which the region directory is enlarged; default 1008 */
    uint32_t copies;             /* of each byte, 1 … 2; default 1 */
    struct {
        enum config_journal mode;          /* default off */
        char directory[CONFIG_PATH_BYTES]; /* absolute; default: config_parse() */
        uint64_t bytes;                    /* of a node's file: at least config_journal_bytes_min(), which is the default */
        bool reserve;                      /* allocate the whole file in advance; default true */
    } journal;
    struct {
        uint32_t io_threads;        /* 1 … 64, or 0 for "auto" (see config/io_threads.h); default 1 */
        uint32_t workers;           /* 1 … 64, default 2 */
        uint32_t max_connections;   /* 1 … 1048576, default 4096 */
        uint64_t max_message;       /* MESSAGE_BYTES_MIN … MESSAGE_BYTES_MAX; default 4 MiB; a larger one than segment_size is cut to that */
        uint64_t inline_max;        /* copies up to this run on the I/O thread, longer ones on a worker; 0 … MESSAGE_BYTES_MAX, default 64 KiB */
        uint64_t idle_timeout_ns;   /* close a connection without traffic; 0 = never (default) */
        uint64_t shrink_after_ns;   /* a part shrinks once it has been sparse for this long; 0 = only on demand; default 1 min */
        uint64_t stall_timeout_ns;  /* close a connection that holds half a frame, or untaken answers while buffers are short; never 0, default 30 s */
        uint64_t max_buffers;       /* bytes of incomplete frames and untaken answers of all connections; at least max_message +
                                       FRAME_OVERHEAD_BYTES, default 256 MiB */
        uint32_t metrics_port;      /* of http://…/metrics, at the node's address; 0 = none (default) */
        uint32_t second_metrics_port; /* the same of second processes, at second_address */
        bool grpc;                  /* serve the gRPC API; default true */
    } server;
    struct {
        uint64_t interval_ns; /* 0 = only on request; default 60 s */
        uint64_t full_interval_ns; /* time between full files, with differentials in between; 0 = no differentials (default) */
        char directory[CONFIG_PATH_BYTES]; /* a relative one has the folder of the file put before it, so it can be opened as it is. Default: config_parse() */
        bool shared;          /* all machines mount the same storage as `directory`; default false */
        uint32_t keep;        /* 1 … 1000000, default 5 */
        uint32_t keep_hourly; /* besides: the last one of so many hours; 0 … 10000, default 0 */
        uint32_t keep_daily;  /* the same for days */
        uint32_t copies;      /* nodes that have each file, the one that wrote it included; 1 … GRID_NODES_MAX, default 2 */
        uint64_t preserve_limit; /* bytes of preserved pages on each node, whole pages: at least CONFIG_PRESERVE_PAGES_MIN, or segment_size where that is
                                    less; at most segment_size. Default half of segment_size */
        bool pace_writers;       /* slow writers down if a snapshot would otherwise exceed preserve_limit; not in the hashes; default true */
        uint64_t rate_limit;     /* bytes of its segment that each node captures in a second; 0 = as fast as it can (default) */
        enum config_compression compression; /* default none */
        uint64_t takeover_ns;    /* silence of the leader after which the next node leads; 100 ms … , default 10 s */
    } snapshot;
    struct {
        char file[CONFIG_PATH_BYTES]; /* empty = no operation log (default); the folder of the file put before it as above */
        bool reads;      /* log reads too; default false */
    } oplog;
    struct {
        bool on;                      /* the file has the section: every connection has TLS, and certificates on both sides */
        char ca[CONFIG_PATH_BYTES];   /* absolute, like the others; default tls/ca.crt beside the file */
        char cert[CONFIG_PATH_BYTES]; /* of the nodes: config_security_file() */
        char key[CONFIG_PATH_BYTES];
        char revoked[CONFIG_REVOKED_BYTES]; /* serial numbers as in struct config_user, each with a space behind it: certificates that are refused */
        enum config_records records;
    } security;
    struct config_user *user; /* owned; by name. Clients have none */
    size_t users;
    /* Bit i: the path of schema key i begins with ~ or $, and means a file of that name. config_advice() tells. */
    uint64_t literal_paths[2];
    uint32_t retired; /* Bit i: the file has retired_settings[i]. config_advice() reports these. */
    /* CRC-32C of all settings: the same where they are, whatever folder the file is in. Paths count as they are written. */
    uint32_t hash;
    uint32_t hash_start; /* like `hash`, without the settings that a running server reloads: security, users, addresses and added nodes */
};

/** A journal has the data when it was last complete, all changes since, and room for the same once more; and for many messages on their way to it. */
static inline uint64_t config_journal_bytes_min(uint64_t segment_size, uint64_t max_message)
{
    uint64_t least = UINT64_C(512) << 20, messages = 32 * max_message > least ? 32 * max_message : least;
    return segment_size > (uint64_t)INT64_MAX / 6 ? (uint64_t)INT64_MAX : 5 * segment_size + messages;
}

#define CONFIG_PRESERVE_PAGES_MIN 64u /* some writers at once, each with a page or two */
#define CONFIG_FILE_BYTES_MAX (1u << 20) /* 256 nodes need 30 KiB; what is larger is something else */

/** An environment variable for tests: with "1", copies = 2 needs no three nodes. */
#define CONFIG_FEW_NODES "MCOMP_FEW_NODES"

/** Read and check a file, as servers do; path NULL: config_default_path(). On failure *config is all zero, all that is wrong goes line by line into problems
 *  (may be NULL; "FILE:LINE: what is wrong: what would be right"), and err holds the first of them. Blocks on file I/O; any thread.
 *  Owns: on OK the caller calls config_free().
 *  Errors: those of open(2) and read(2); INVALID_ARGUMENT for what the file says; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status config_load(struct config *config, const char *path, FILE *problems, struct err *err);

/** Like config_load(), for a running process, which must not block on a pipe. Errors: also FAILED_PRECONDITION. */
MUST_CHECK enum mcomp_status config_load_again(struct config *config, const char *path, struct err *err);

/** The same for the author of the file, who can correct it: a path that begins with ~ or $ is a problem, too. */
MUST_CHECK enum mcomp_status config_load_strictly(struct config *config, const char *path, FILE *problems, struct err *err);

/** The same as clients do: keys and sections that concern servers only may be wrong or unknown. Where they are, *config has defaults. No hashes. */
MUST_CHECK enum mcomp_status config_load_client(struct config *config, const char *path, struct err *err);

/** From now on, what is no ordinary file is read once only, and later calls for the same path have its text: a pipe gives it once. For programs that read
 *  their configuration in several places, the first time with one thread. */
void config_read_pipes_once(void);

/** From now on, whoever loads this path gets this text; no file is looked at. For programs that learnt their configuration elsewhere, in place of
 *  config_read_pipes_once(), and as long as there is one thread. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status config_keep(const char *path, const char *text, struct err *err);

/** As config_load() for text in memory; name stands in messages and for the path to which relative paths in the text belong: to its folder, or to the working
 *  directory where the name is that of a pipe or device, below /dev or /proc.
 *  Defaults of folders depend on it, too. They are /var/lib/mcomp and /var/lib/mcomp/snapshots for a file below /etc (but its own folder's "snapshots" if
 *  that exists), else "state" and "snapshots" beside the file. The journal is in a folder "journal" in the same place. */
MUST_CHECK enum mcomp_status config_parse(struct config *config, const char *name, const char *text, size_t bytes, FILE *problems,
                                          struct err *err);
MUST_CHECK enum mcomp_status config_parse_client(struct config *config, const char *name, const char *text, size_t bytes, struct err *err);

/** Makes a copy for a client in the same process: it has the nodes that have joined, follows their moves, and has no users. Thread-safe.
 *  Owns: the caller calls config_free() in either case. Returns false if out of memory. */
MUST_CHECK bool config_copy_for_client(struct config *to, const struct config *from);

/** Release what config owns and make it all zero. Safe on a zeroed struct, and twice. */
void config_free(struct config *config);

/** Say what the file means: every value in effect, with its unit, and each node's addresses and shared-memory object. */
void config_print(const struct config *config, FILE *out);

/** What the file may say, but hardly means, such as both copies on one machine: index 0, 1, … until it returns false. */
bool config_advice(const struct config *config, size_t index, char text[ERR_TEXT_BYTES]);

/** A setting as it is in effect. */
struct config_value {
    const char *section, *name; /* section "" outside of sections */
    const char *text;           /* NULL: it is a number */
    uint64_t number;            /* bytes, nanoseconds, a count, 0 or 1 */
    bool is_time, is_flag;
};

/** The settings outside of nodes one by one: index 0, 1, … until it returns false. *value borrows from config. */
bool config_value(const struct config *config, size_t index, struct config_value *value);

/** Returns NULL if the text is a valid name for a grid, else a static text that states the rule it breaks. */
const char *config_check_grid_name(const char *name);

/** The path to use when none is given: $MCOMP_CONFIG if set and not empty, else the first that exists of ./mcomp.cfg and
 *  /etc/mcomp/mcomp.cfg, "mcomp.cfg" if neither does. Borrowed; never NULL. */
const char *config_default_path(void);

/** Returns true if $MCOMP_CONFIG is unset or empty, and neither default file exists. An unreadable file or a dangling link counts as existing. */
bool config_is_absent(void);

/** The node whose address is one of this machine's (loopback addresses are), when it is just one. Blocks on name look-ups. Any thread.
 *  Errors: NOT_FOUND when none is, FAILED_PRECONDITION when several are; the text says to give --node. */
MUST_CHECK enum mcomp_status config_find_self(const struct config *config, uint32_t *node, struct err *err);

/** The node that this process belongs to: the number in $MCOMP_NODE if that is set and not empty, else what config_find_self says.
 *  Errors: as there; INVALID_ARGUMENT the variable holds no number of a node of this grid. */
MUST_CHECK enum mcomp_status config_self(const struct config *config, uint32_t *node, struct err *err);

/** Resolve an endpoint (blocks on DNS). Fills up to max addresses in order of preference, at least 1 on OK. passive: for bind(2).
 *  Any thread. Errors: UNAVAILABLE with the resolver's text. */
MUST_CHECK enum mcomp_status config_resolve(const struct config_endpoint *endpoint, bool passive, struct sockaddr_storage *out,
                                            socklen_t *out_len, size_t max, size_t *count, struct err *err);

/** The file that security.cert or security.key means for a node, whose number stands in it as %n. Returns false if the path gets too long. */
MUST_CHECK bool config_security_file(const char *path, uint32_t node, char out[CONFIG_PATH_BYTES]);

/** The section of that name; NULL if there is none. Borrowed. */
const struct config_user *config_user_find(const struct config *config, const char *name);

/** "0..64MiB, 0x5000000..80MiB", "all" or "none": as it may stand in the file. */
void config_ranges_print(const struct config_ranges *ranges, uint64_t grid_bytes, FILE *out);

/** Returns the size of the initial nodes in bytes. The region directory ends at this address. */
static inline uint64_t config_grid_bytes(const struct config *config)
{
    return config->segment_size * config->nodes;
}

/* ---- added nodes ---- */

/** Returns the number of nodes whose addresses are known: the initial nodes, and the added nodes whether or not they have joined. Thread-safe. */
static inline uint32_t config_listed_nodes(const struct config *config)
{
    return config->growth ? atomic_load(&config->growth->listed) : config->nodes;
}

/** Returns the node count: the initial nodes, and the added nodes that this process knows to have joined. It starts at config->nodes, and may rise
 *  between two calls. The elements of config->node below it never change. Thread-safe. */
static inline uint32_t config_node_count(const struct config *config)
{
    return config->growth ? atomic_load(&config->growth->joined) : config->nodes;
}

/** Returns the size of config_node_count() nodes in bytes. Thread-safe. */
static inline uint64_t config_total_bytes(const struct config *config)
{
    return config->segment_size * config_node_count(config);
}

/** Sets the addresses of a node that has not joined: a listed one, or the next. Callers must serialize their calls. */
void config_set_added_node(const struct config *config, uint32_t node, const struct config_node *addresses);

/** Raises the node count to `count`, which must not exceed config_listed_nodes(). Does nothing if it is already that high. Thread-safe. */
void config_raise_node_count(const struct config *config, uint32_t count);

/** Gives `to` the node count of `from`, and the addresses that it lacks for that. Both must describe the same grid. */
void config_copy_added_nodes(const struct config *to, const struct config *from);

#endif
