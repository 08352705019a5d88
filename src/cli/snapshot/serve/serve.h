/* SPDX-License-Identifier: Apache-2.0 */
/** A snapshot file, served as a grid that can only be read: k and N as the file has them, one listening port for each node, the protocol of
 *  mcomp.proto. So every client and every tool works on the past.
 *
 *  A few threads, each with a loop, a reader of the file and a share of the nodes. What is read is checked against the file's checksums. */
#ifndef CLI_SNAPSHOT_SERVE_SERVE_H
#define CLI_SNAPSHOT_SERVE_SERVE_H

#include <stdint.h>

#include "base/err.h"
#include "config/config.h"
#include "storage/snapshot/file.h"

#define SERVE_CONNECTIONS_MAX 1024u /* to each node */

struct serve;

/** Sums over all threads. */
struct serve_counts {
    uint64_t connections, requests, errors; /* accepted; answered; of these, with another status than OK */
    uint64_t bytes;                         /* of data sent */
};

/** Open the file and bind the ports: node i gets first->port + i at first->host, which may be a folder (endpoint_parse_served()). No client is served yet.
 *  `name` is the snapshot's name in the generated configuration. Blocks on file I/O and DNS lookups.
 *  Owns: on OK the caller calls serve_close().
 *  Errors: as of snapshot_reader_open and listener_bind; INVALID_ARGUMENT there are not so many ports. */
MUST_CHECK enum mcomp_status serve_open(struct serve **serve, const char *path, const char *name, const struct config_endpoint *first, struct err *err);

/** What clients need to know, as they would read it from serve_config_text(). Borrowed. */
const struct config *serve_config(const struct serve *serve);
/** An mcomp.cfg by which clients find the nodes. Borrowed. */
const char *serve_config_text(const struct serve *serve);
const Mcomp__Snapshot__V1__Header *serve_header(const struct serve *serve);

/** Serve from now on, on threads that take no signals. At most once. Unless `is_public` is set, only this user's clients on this machine are served.
 *  Errors: those of pthread_create(3); RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status serve_start(struct serve *serve, bool is_public, struct err *err);

/** Close all connections at once, end the threads, close the file. counts may be NULL. NULL is allowed. */
void serve_close(struct serve *serve, struct serve_counts *counts);

#endif
