/* SPDX-License-Identifier: Apache-2.0 */
/** Internals of the files thread. files.c runs the loop and reads files, offer.c asks other nodes to copy this node's
 *  files, fetch.c copies theirs, and verify.c checks the newest one. */
#ifndef SNAPD_FILES_COPYING_H
#define SNAPD_FILES_COPYING_H

#include <ev.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "net/link/dialler.h"
#include "snapd/exchange.h"
#include "snapd/files/files.h"
#include "snapd/files/verify.h"
#include "snapd/past/pull.h"
#include "snapd/snapd.h"
#include "storage/snapshot/copies.h"
#include "storage/snapshot/file.h"

/* response timeout; generous, since the peer may have a slow disk or a busy CPU */
#define COPYING_TIMEOUT_NS 60000000000ull

#define OPEN_FILES_MAX 8u

/** A file that is open for other nodes and clients. It stays readable even if retention deletes it. */
struct open_file {
    struct snapshot_reader *reader; /* owned; NULL if no file is open */
    char name[SNAPSHOT_NAME_BYTES];
    uint64_t inode; /* under that name, just before the file was opened */
    uint64_t used_ns;
    bool is_in_transfer; /* a reader has some of its chunks, and will ask for more */
};

/** This node's request that another node copy a file. */
struct copy_offer {
    bool in_progress;
    uint32_t file, node;
    char base[SNAPSHOT_NAME_BYTES];    /* the file's base, if it is a differential */
    bool is_of_base;                   /* the base is being offered instead, because the node lacks it */
    uint64_t bytes, inode, changed_ns; /* the file's size, inode and mtime, as sent in the Copy request */
    uint64_t id;                       /* id of the outstanding request, or 0 */
    uint64_t started_ns;
    uint64_t due_ns; /* time of the next poll, or the response deadline */
    bool failed;     /* the last offer failed, and the failure was logged */
};

/** An offer that a client has requested. It goes before the scheduled ones. */
struct requested_offer {
    enum { REQUEST_NONE, REQUEST_DUE, REQUEST_RUNNING, REQUEST_FINISHED } state;
    char name[SNAPSHOT_NAME_BYTES];
    uint32_t node;
    enum copies_outcome outcome; /* once finished */
    uint64_t finished_ns;
    struct err err;
};

/** A file that this node is copying from another node. */
struct fetch {
    Mcomp__Snapshot__V1__Request *request; /* owned; the Copy request that started the fetch, or NULL if idle */
    struct snapshot_writer *writer;        /* owned; NULL after a failure */
    uint64_t address;                      /* next address to request */
    uint64_t id;                           /* id of the outstanding PullFile, or 0 */
    uint64_t sent_ns;                      /* when that PullFile was sent */
    uint64_t requested_ns;                 /* when the leader last requested this copy */
    struct err err;                        /* error not yet reported to the leader; code MCOMP_OK if none */
};

/** The periodic check of the newest snapshot's data. */
struct verifier {
    struct snapshot_reader *reader; /* owned; NULL between checks */
    char name[SNAPSHOT_NAME_BYTES];
    uint64_t address; /* next address to check */
    uint64_t due_ns;  /* time of the next step or check */
};

/** State of the files thread. Other threads may only use the inbox and the atomic fields. */
struct files {
    struct snapd *snapd;         /* borrowed */
    const struct config *config; /* borrowed */
    pthread_t thread;
    struct inbox inbox;
    _Atomic bool is_leader, rescan; /* set by other threads: this node is the leader; the directory needs a rescan */
    _Atomic bool needs_retention;   /* see files_request_retention() */
    struct ev_loop *loop;           /* owned */
    ev_timer due;
    struct dialler dialler;
    uint64_t last_id;
    struct open_file open_file[OPEN_FILES_MAX];
    struct verifier verifier;
    struct copy_offer offer;
    struct requested_offer requested;
    struct fetch fetch;
    struct copy_scheduler copies;
    uint64_t recheck_ns;           /* when to offer all files again, or 0 */
    struct past_cache *past_cache; /* owned */
};

/* ---- open_files.c ---- */

/** Opens a snapshot file, or reuses the open one. *file is borrowed until the next call. Errors: NOT_FOUND, and those
 *  of snapshot_reader_open(). */
MUST_CHECK enum mcomp_status files_open_snapshot(struct files *files, const char *name, struct open_file **file,
                                                 struct err *err);

void files_close_snapshot(struct open_file *file);

/** Closes the files that have been idle for a minute. Returns when to call it again, or UINT64_MAX. */
uint64_t files_close_idle(struct files *files, uint64_t now_ns);

/** Returns DIRECTORY/NAME, which the caller must free, or NULL if out of memory. */
char *files_path(const struct files *files, const char *name);

/* ---- files.c ---- */

/** Sends a request to another node. Returns its newly assigned id, or 0 if out of memory. */
uint64_t files_send_request(struct files *files, uint32_t node, Mcomp__Snapshot__V1__Request *request);

/** Sets the reply to a Copy or Offer request. */
void files_answer_copy(struct task *task, Mcomp__Snapshot__V1__CopyResult__Outcome outcome);

/* ---- verify.c ---- */

void verify_init(struct files *files, uint64_t now_ns);
void verify_on_timer(struct files *files, uint64_t now_ns);

/* ---- offer.c ---- */

/** Handles an Offer request and sets the task's reply. */
void offer_on_request(struct files *files, struct task *task, uint64_t now_ns);
void offer_on_timer(struct files *files, uint64_t now_ns);
uint64_t offer_next_ns(const struct files *files, uint64_t now_ns);
void offer_on_response(struct files *files, const struct exchange_response *response, uint64_t now_ns);
/** Handles the loss of the connection to any node. */
void offer_on_disconnect(struct files *files, uint32_t node, const struct err *err, uint64_t now_ns);

/* ---- fetch.c ---- */

/** Handles a Copy request and sets the task's reply. */
void fetch_on_copy(struct files *files, struct task *task, uint64_t now_ns);
void fetch_on_response(struct files *files, const struct exchange_response *response, uint64_t now_ns);
void fetch_on_disconnect(struct files *files, const struct err *err);
void fetch_on_timer(struct files *files, uint64_t now_ns);
uint64_t fetch_next_ns(const struct files *files);
/** Discards any partial copy and resets the fetch. */
void fetch_reset(struct fetch *fetch);

#endif
