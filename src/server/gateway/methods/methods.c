/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/methods.h"

#include <string.h>

#include "api.pb-c.h"
#include "health.pb-c.h"
#include "reflection.pb-c.h"

#define GRID(Name, name, flags) \
    {"/mcomp.api.v1.GridService/" #Name, &mcomp__api__v1__##name##_request__descriptor, handle_##name, flags}
#define HEALTH (METHOD_READ_ONLY | METHOD_NO_CLIENT | METHOD_FOR_NODES)
#define REFLECTION(version)                                                           \
    {"/grpc.reflection." version ".ServerReflection/ServerReflectionInfo",            \
     &grpc__reflection__v1__server_reflection_request__descriptor, handle_reflection, \
     METHOD_READ_ONLY | METHOD_NO_CLIENT | METHOD_REQUEST_STREAM | METHOD_NO_DEFAULT_DEADLINE}

static const struct method methods[] = {
    GRID(Read, read, METHOD_READ_ONLY),
    GRID(Write, write, 0),
    GRID(GetGrid, get_grid, METHOD_READ_ONLY),

    GRID(TakeSnapshot, take_snapshot, METHOD_NO_DEFAULT_DEADLINE),
    GRID(TakeLabeledSnapshot, take_labeled_snapshot, METHOD_NO_DEFAULT_DEADLINE),
    GRID(DeleteLabel, delete_label, 0),
    GRID(ListSnapshots, list_snapshots, METHOD_READ_ONLY),
    GRID(RestoreSnapshot, restore_snapshot, METHOD_NO_DEFAULT_DEADLINE),
    GRID(FetchSnapshot, fetch_snapshot, METHOD_NO_DEFAULT_DEADLINE | METHOD_READ_ONLY),

    GRID(Get, get, METHOD_READ_ONLY),
    GRID(Put, put, 0),
    GRID(Delete, delete, 0),
    GRID(Increment, increment, 0),
    GRID(SetTtl, set_ttl, 0),
    GRID(Scan, scan, METHOD_READ_ONLY),
    GRID(Clear, clear, 0),
    GRID(RateLimit, rate_limit, 0),

    GRID(PutJob, put_job, 0),
    GRID(TakeJob, take_job, 0),
    GRID(RenewJob, renew_job, 0),
    GRID(FinishJob, finish_job, 0),
    GRID(RetryJob, retry_job, 0),
    GRID(GetJob, get_job, METHOD_READ_ONLY),
    GRID(CancelJob, cancel_job, 0),
    GRID(ListJobs, list_jobs, METHOD_READ_ONLY),
    GRID(RetryFailedJobs, retry_failed_jobs, METHOD_NO_DEFAULT_DEADLINE),
    GRID(DeleteFailedJobs, delete_failed_jobs, METHOD_NO_DEFAULT_DEADLINE),

    GRID(AppendLog, append_log, 0),
    GRID(ReadLog, read_log, METHOD_READ_ONLY),
    GRID(GetRows, get_rows, METHOD_READ_ONLY),
    GRID(SearchRows, search_rows, METHOD_READ_ONLY),

    GRID(Transact, transact, 0),
    GRID(Batch, batch, 0),

    {"/grpc.health.v1.Health/Check", &grpc__health__v1__health_check_request__descriptor, handle_health_check, HEALTH},
    {"/grpc.health.v1.Health/List", &grpc__health__v1__health_list_request__descriptor, handle_health_list, HEALTH},
    {"/grpc.health.v1.Health/Watch", &grpc__health__v1__health_check_request__descriptor, handle_health_watch,
     HEALTH | METHOD_NO_DEFAULT_DEADLINE},
    REFLECTION("v1"),
    REFLECTION("v1alpha"),

    GRID(AcquireLock, acquire_lock, 0),
    GRID(RenewLock, renew_lock, 0),
    GRID(ReleaseLock, release_lock, 0),
    GRID(WatchLock, watch_lock, 0),

    GRID(CreateResource, create_resource, 0),
    GRID(DescribeResource, describe_resource, METHOD_READ_ONLY),
    GRID(DropResource, drop_resource, 0),
};

const struct method *method_find(const char *path)
{
    for (const struct method *method = methods; method < methods + sizeof methods / sizeof *methods; method++)
        if (strcmp(method->path, path) == 0)
            return method;
    return NULL;
}

const struct method *method_list(size_t *count)
{
    _Static_assert(sizeof methods / sizeof *methods <= METHODS_MAX, "each method has its counters");
    *count = sizeof methods / sizeof *methods;
    return methods;
}
