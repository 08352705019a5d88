/* SPDX-License-Identifier: Apache-2.0 */
/** The methods that the gateway serves. */
#ifndef SERVER_GATEWAY_METHODS_METHODS_H
#define SERVER_GATEWAY_METHODS_METHODS_H

#include "server/gateway/rpc.h"

#define METHODS_MAX 64u

enum method_flags {
    METHOD_NO_DEFAULT_DEADLINE = 1, /* without grpc-timeout, the call may take any time */
    METHOD_READ_ONLY = 2,           /* a failed call has never been applied */
    /* needs no per-user client, so it must not use rpc_grid(), rpc_queue(), resources or worker threads */
    METHOD_NO_CLIENT = 4,
    METHOD_FOR_NODES = 8,       /* may be called with a node's certificate */
    METHOD_REQUEST_STREAM = 16, /* takes a stream of requests; see rpc_on_receive() */
};

struct method {
    const char *path;
    const ProtobufCMessageDescriptor *request;
    rpc_handler *handler;
    unsigned flags;
};

/** Returns the method with this path, or NULL. */
const struct method *method_find(const char *path);

/** Returns the methods, as an array of *count elements. */
const struct method *method_list(size_t *count);

/* bytes.c */
rpc_handler handle_read, handle_write, handle_get_grid;

/* snapshots.c, fetch_snapshot.c, restore_snapshot.c */
rpc_handler handle_take_snapshot, handle_take_labeled_snapshot, handle_delete_label, handle_list_snapshots,
    handle_fetch_snapshot, handle_restore_snapshot;

/* dictionaries.c, scan.c, clear.c, rate_limit.c */
rpc_handler handle_get, handle_put, handle_delete, handle_increment, handle_set_ttl, handle_scan, handle_clear,
    handle_rate_limit;

/* jobs/ */
rpc_handler handle_put_job, handle_take_job, handle_renew_job, handle_finish_job, handle_retry_job, handle_get_job,
    handle_cancel_job, handle_list_jobs, handle_retry_failed_jobs, handle_delete_failed_jobs;

/* logs.c */
rpc_handler handle_append_log, handle_read_log;

/* tables.c */
rpc_handler handle_get_rows, handle_search_rows;

/* transact.c, batch.c */
rpc_handler handle_transact, handle_batch;

/* locks/ */
rpc_handler handle_acquire_lock, handle_renew_lock, handle_release_lock, handle_watch_lock;

/* manage_resources.c */
rpc_handler handle_create_resource, handle_describe_resource, handle_drop_resource;

/* health.c, reflection.c */
rpc_handler handle_health_check, handle_health_list, handle_health_watch, handle_reflection;

#endif
