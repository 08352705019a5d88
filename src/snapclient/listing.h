/* SPDX-License-Identifier: Apache-2.0 */
/** The nodes' lists of snapshot files. */
#ifndef SNAPCLIENT_LISTING_H
#define SNAPCLIENT_LISTING_H

#include "snapclient/ask_all_nodes.h"

typedef Mcomp__Snapshot__V1__ListResult__File ListedFile;

/** One node's copy of a file. */
struct file_copy {
    const ListedFile *file; /* borrowed from the node's response; it has no header if it is damaged */
    uint32_t node;
};

/** Returns all files in the responses to List, newest first. The copies of a file are adjacent: first the intact ones,
 *  and then by node. The caller frees the array. Returns NULL if there is no memory. */
struct file_copy *listing_merge(const struct node_query *listed, uint32_t nodes, size_t *count);

/** Like listing_merge(), for the responses of each node's two processes. Those from query_other_processes() follow the
 *  others. A second process's files count for the node that is at home on its machine, since they share a disk. */
struct file_copy *listing_merge_processes(const struct node_query *listed, const struct config *config, size_t *count);

/** Returns the first of the files that has this name, or NULL. */
const ListedFile *listing_find(ListedFile *const *files, size_t count, const char *name);

#define LISTING_LOST_TEXT "no node that responded has this file"

/** A label without an intact copy. The strings are borrowed from a response. */
struct lost_label {
    char *label, *file;
    bool is_damaged; /* some process has a damaged copy; otherwise none has the file */
};

/** Returns the labels for which none of the responses to List has an intact file, each once. The caller frees the
 *  array. Returns NULL if there is no memory. */
struct lost_label *listing_find_lost_labels(const struct node_query *listed, uint32_t processes, size_t *count);

/** Returns the number of machines among these nodes' homes, or 1 if all share a directory. */
uint32_t listing_count_machines(const struct config *config, const uint32_t *nodes, size_t count);

/** Asks a process for the size of one of its files. Returns 0 if that fails. Blocks. */
uint64_t listing_file_bytes(struct exchange *exchange, const char *name, uint64_t timeout_ns);

#endif
