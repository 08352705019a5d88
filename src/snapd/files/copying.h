/* SPDX-License-Identifier: Apache-2.0 */
/** The inside of the files thread: files.c has the loop and reads files, offer.c has other nodes copy them, fetch.c copies theirs. */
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
#include "snapd/past/pull.h"
#include "snapd/snapd.h"
#include "storage/snapshot/copies.h"
#include "storage/snapshot/file.h"

#define COPYING_SILENCE_NS 60000000000ull /* a node that says nothing for so long is given up; its disk may be slow, and its processor busy */

/** A file that is being read for others. It can be read to its end when retention has removed it meanwhile. */
struct reading {
    struct snapshot_reader *reader; /* owned; NULL: none */
    char name[SNAPSHOT_NAME_BYTES];
    uint64_t used_ns;
};

/** A copy that another node is to make. */
struct offer {
    bool under_way;
    uint32_t file, node;
    uint64_t bytes, inode, changed_ns; /* of the file, as message Copy has them */
    uint64_t id;     /* of the question without answer; 0: none */
    uint64_t due_ns; /* to ask again, or to wait no longer */
    bool failed;     /* the last one did, which was logged */
};

/** A copy that this node makes. */
struct fetch {
    Mcomp__Snapshot__V1__Request *request; /* owned; the Copy that asked for it; NULL: none */
    struct snapshot_writer *writer;        /* owned; NULL: it has failed */
    uint64_t address;                      /* to go on from */
    uint64_t id;                           /* of the PullFile without answer; 0: none */
    uint64_t heard_ns;                     /* when that was asked */
    uint64_t wanted_ns;                    /* when the leader last asked for it */
    struct err err;                        /* why it stands still, until that was told; code OK: it does not */
};

/** Owner: the thread, but for what other threads may touch. */
struct files {
    struct snapd *snapd;         /* borrowed */
    const struct config *config; /* borrowed */
    pthread_t thread;
    struct inbox inbox;
    _Atomic bool leads, look; /* set by others */
    struct ev_loop *loop;     /* owned */
    ev_timer due;
    struct dialler dialler;
    uint64_t last_id;
    struct reading reading;
    struct offer offer;
    struct fetch fetch;
    struct copies copies;
    struct past *past;        /* owned */
};

/** Have the file open for reading: *reader is borrowed until the next call. Errors: those of opening it; NOT_FOUND. */
MUST_CHECK enum mcomp_status files_open(struct files *files, const char *name, struct snapshot_reader **reader, struct err *err);

/** DIRECTORY/NAME, to be freed. NULL: out of memory. */
char *files_path(const struct files *files, const char *name);

/** Send a request to another node, with an id of its own that is returned; 0: out of memory. */
uint64_t files_ask(struct files *files, uint32_t node, Mcomp__Snapshot__V1__Request *request);

/* ---- offer.c ---- */

void offer_on_time(struct files *files, uint64_t now_ns);
uint64_t offer_next_ns(const struct files *files, uint64_t now_ns);
void offer_on_answer(struct files *files, const struct exchange_response *response, uint64_t now_ns);
/** The node that has been asked is lost. */
void offer_on_lost(struct files *files, const struct err *err, uint64_t now_ns);

/* ---- fetch.c ---- */

/** Answer a COPY. */
void fetch_on_copy(struct files *files, struct task *task, uint64_t now_ns);
void fetch_on_answer(struct files *files, const struct exchange_response *response, uint64_t now_ns);
void fetch_on_lost(struct files *files, const struct err *err);
void fetch_on_time(struct files *files, uint64_t now_ns);
uint64_t fetch_next_ns(const struct files *files);
/** Remove what there is of the copy. */
void fetch_end(struct fetch *fetch);

#endif
