/* SPDX-License-Identifier: Apache-2.0 */
/** Finds a snapshot on the nodes, and pulls its chunks into a writer, in address order.
 *
 *  Copies on disk differ in the order of their chunks, but the writer gets the same sequence from each. So a download
 *  can change to another copy at any point. All functions that take `err` block. One thread at a time. */
#ifndef SNAPCLIENT_DOWNLOAD_H
#define SNAPCLIENT_DOWNLOAD_H

#include "snapclient/ask_all_nodes.h"
#include "storage/snapshot/file.h"

/** A PullFile request for one node, and the storage that it points to. */
struct pull_request {
    Mcomp__Snapshot__V1__PullFile pull_file;
    exchange_request request;
    struct snapshot_ranges ranges;
};

struct download {
    /* Set by the caller. Pointers are borrowed. */
    const struct config *config;                     /* Its node count must not change. */
    const struct exchange_proxy *proxy;              /* May be NULL. */
    uint64_t timeout_ns;                             /* Timeout for each request, or 0 for none. */
    const struct snapshot_ranges *ranges;            /* Addresses to fetch. */
    void (*warn)(const void *arg, const char *text); /* Reports a problem that does not stop the download. */
    const void *arg;
    char name[SNAPSHOT_NAME_BYTES]; /* Name under which the nodes know the data. */
    bool is_time;                   /* Fetching a point in time, of which each node has only its own segment. */
    bool is_relative;               /* The requested time is relative to now. */
    bool wants_summary;             /* Headers should come with the size of the file. */
    uint64_t max_age_ns;            /* Refuse a snapshot that is older than this, or abandoned. 0 for no limit. */
    struct snapshot_writer *writer; /* Verifies and stores the chunks. */

    struct node_query *node;   /* Per node. A node with a response has the data, and the response holds the header. */
    struct pull_request *pull; /* Per node. */
    uint64_t address;          /* Next address to fetch. */
    uint32_t source;           /* Node that download_from_any_copy() tries first. */
    bool is_abandoned;         /* This and `warning` are from the nodes' PullResult, after download_find_copies(). */
    char warning[ERR_TEXT_BYTES];
    bool failed; /* The writer has failed and cannot be used any more. */
};

/** Allocates the per-node state. Call download_close() even if it fails. */
MUST_CHECK enum mcomp_status download_open(struct download *download, struct err *err);
void download_close(struct download *download);

/** Returns a timeout for requests that must not wait long for a dead node. */
uint64_t download_probe_timeout_ns(const struct download *download);

/** Sets download->name to the newest snapshot on the nodes that respond.
 *  Errors: NOT_FOUND; DATA_LOSS if a newer one is unreadable; the error of a node, if no other has a snapshot. */
MUST_CHECK enum mcomp_status download_find_newest(struct download *download, struct err *err);

/** If download->name is a label, replaces it with the name of its file. Errors: those of label_request_run(). */
MUST_CHECK enum mcomp_status download_resolve_label(struct download *download, struct err *err);

/** Gets the header from every node that has the file. Errors: NOT_FOUND if all nodes say so; otherwise the error of a
 *  node that may have it. */
MUST_CHECK enum mcomp_status download_find_copies(struct download *download, struct err *err);

/** Applies max_age_ns, once a node has sent the header. Errors: FAILED_PRECONDITION. */
MUST_CHECK enum mcomp_status download_check_age(const struct download *download, struct err *err);

/** Returns the header that a node has sent, or NULL. */
Mcomp__Snapshot__V1__Header *download_node_header(const struct download *download, uint32_t node);

/** Returns the header from the lowest-numbered node that sent one. At least one node must have. */
Mcomp__Snapshot__V1__Header *download_first_header(const struct download *download);

bool download_is_whole_grid(const struct download *download);

/** Prepares a request for a node's header, or for its chunks starting at download->address. Returns NULL if nothing is
 *  needed from the node. */
exchange_request *download_prepare_request(struct download *download, uint32_t node, bool header);

/** Advances download->address to the next requested address. Returns false if there is none before `end`. */
bool download_skip_to_range(struct download *download, uint64_t end);

/** Fetches the next chunks, about 1 MiB, from a node. download->address must be within the requested ranges. Sets
 *  *complete if the node has no more. */
MUST_CHECK enum mcomp_status download_from_node(struct download *download, uint32_t node, bool *complete,
                                                struct err *err);

/** Like download_from_node(), but tries each node that has the file, whose copy may be intact, and then looks for
 *  copies that a change of roles has hidden. Returns the error of the last. At least one must have it. */
MUST_CHECK enum mcomp_status download_from_any_copy(struct download *download, bool *complete, struct err *err);

#endif
