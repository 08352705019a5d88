/* SPDX-License-Identifier: Apache-2.0 */
/** A per-user cache of open regions, dictionaries, queues and logs.
 *
 *  libmcomp opens and refreshes these only with blocking calls, so the gateway runs them on worker threads. Calls that
 *  need the same name share one. A name that does not exist is never cached. Blocking calls on a cached handle never
 *  recreate a dropped resource: they fail with NOT_FOUND.
 *  For the gateway's thread only. */
#ifndef SERVER_GATEWAY_RESOURCES_H
#define SERVER_GATEWAY_RESOURCES_H

#include "mcomp_jobs.h"
#include "mcomp_log.h"
#include "mcomp_region.h"
#include "mcomp_table.h"
#include "server/gateway/rpc.h"

#define RESOURCE_NAME_BYTES MCOMP_FULL_NAME_BYTES

enum resource_kind { RESOURCE_REGION, RESOURCE_DICTIONARY, RESOURCE_QUEUE, RESOURCE_LOG, RESOURCE_TABLE };

/** An open resource. It stays open until all calls that obtained it have finished. */
struct resource {
    enum resource_kind kind;
    const char *name;
    union {
        struct mcomp_region *region;
        struct mcomp_dict *dict; /* a dictionary or a cache */
        struct mcomp_jobs *jobs;
        struct mcomp_log *log;
        struct mcomp_table *table;
    };
};

/** Receives the resource, or NULL if it does not exist and was not to be created. */
typedef void resource_callback(void *arg, struct resource *resource);

/** Obtains a resource, and with `create` creates it with the default settings if needed. Calls `ready`, possibly before
 *  it returns. On an error, such as an invalid name, it fails the call as rpc_fail() does instead, so the call must
 *  have nothing else in flight. */
void resource_open(struct rpc *rpc, enum resource_kind kind, ProtobufCBinaryData name, bool create,
                   resource_callback *ready, void *arg);

/** Handles an operation that was refused, and did nothing, because its resource is full, has grown, has moved or was
 *  dropped. Grows or reopens the resource, and continues like resource_open(), so that `ready` can resubmit. It may get
 *  another resource than before. Repeated refusals are paced, and fail the call at its deadline. */
void resource_refresh(struct rpc *rpc, struct resource *resource, bool create, resource_callback *ready, void *arg);

/** Makes the call's later lookups yield NULL, instead of failing it, if there is no space for the resource. */
void resource_tolerate_no_space(struct rpc *rpc);

/** Sets whether the call's later lookups yield NULL, instead of waiting until its deadline, if the resource's node has
 *  not responded for some time. */
void resource_tolerate_outage(struct rpc *rpc, bool tolerates);

/** Returns true if the resource was looked up after the call began. Otherwise it may have been dropped or resized
 *  before. */
bool resource_is_fresh(const struct rpc *rpc, const struct resource *resource);

/** Returns true if the two are spellings of the same name. */
bool resource_names_are_equal(enum resource_kind kind, ProtobufCBinaryData a, ProtobufCBinaryData b);

/** Checks a name, and copies it as a C string. A plain name gets a colon for each ".-". Errors: INVALID_ARGUMENT,
 *  also if the name of a structure is a stored spelling. */
MUST_CHECK enum mcomp_status resource_check_name(enum resource_kind kind, ProtobufCBinaryData name,
                                                 char text[RESOURCE_NAME_BYTES], struct err *err);

/** Checks that a region or lock would not take the name of a structure's region, which would make that structure
 *  unusable. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status resource_check_unreserved(const char *name, struct err *err);

/** Opens a dictionary or a cache, whichever has this name, bypassing the gateway's cache. Blocks, so it is for worker
 *  threads. */
MUST_CHECK enum mcomp_status resource_open_dictionary(struct mcomp *grid, const char *name, bool create,
                                                      struct mcomp_dict **dict, uint32_t timeout_ms,
                                                      struct mcomp_error *error);

#endif
