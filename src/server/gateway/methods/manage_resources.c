/* SPDX-License-Identifier: Apache-2.0 */
/** CreateResource, DescribeResource and DropResource. They are rare, so they bypass the cache of resources, and make
 *  blocking calls on a worker thread. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "api.pb-c.h"
#include "base/log.h"
#include "base/log_limit.h"
#include "base/name.h"
#include "client/handle.h"
#include "client/regions/remote.h"
#include "client/regions/strict_names.h"
#include "client/structures/open.h"
#include "config/config.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/resources.h"

#define ATTEMPTS_MAX 10000

struct operation_state {
    struct rpc *rpc;
    enum resource_kind kind;
    char name[RESOURCE_NAME_BYTES];
    char region_name[MCOMP_REGION_NAME_BYTES]; /* name of the region that holds the resource, or its first part */
    const Mcomp__Api__V1__CreateResourceRequest *create;

    /* Set by the worker thread. */
    enum mcomp_status status;
    enum mcomp_outcome outcome;
    struct mcomp_error error;
    struct mcomp_region_info region;
    struct open_part_args structure;
    uint64_t bytes;
    char warning[384]; /* names the settings that an existing resource does not have, or is empty */
};

static const struct {
    const char *noun, *prefix;
    enum location_kind location;
} kinds[] = {
    [RESOURCE_REGION] = {"region", "", 0},
    [RESOURCE_DICTIONARY] = {"dictionary", REGION_DICT_PREFIX, LOCATION_DICT},
    [RESOURCE_QUEUE] = {"queue", REGION_JOBS_PREFIX, LOCATION_JOBS},
    [RESOURCE_LOG] = {"log", REGION_LOG_PREFIX, LOCATION_LOG},
};

/** Returns NULL if it has failed the call. `field` is the position of the kind in its oneof, from 1; all three methods
 *  list the kinds in the same order. */
static struct operation_state *begin_operation(struct rpc *rpc, int field, ProtobufCBinaryData name)
{
    struct operation_state *state = rpc_alloc(rpc, sizeof *state);
    struct err err;
    if (!state) {
        rpc_fail_no_memory(rpc);
        return NULL;
    }
    if (field < 1) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT,
                 "the kind of resource is required: set one of region, dictionary, queue and log");
        return NULL;
    }
    state->rpc = rpc;
    state->kind = (enum resource_kind)(field - 1);
    state->outcome = MCOMP_NOT_DONE;
    if (resource_check_name(state->kind, name, state->name, &err) != MCOMP_OK) {
        rpc_fail(rpc, err.code, "%s", err.text);
        return NULL;
    }
    char full_name[MCOMP_FULL_NAME_BYTES];
    memcpy(stpcpy(full_name, kinds[state->kind].prefix), state->name, strlen(state->name) + 1);
    (void)name_encode(full_name, state->region_name);
    return state;
}

static void fail_operation(struct operation_state *state)
{
    state->error.status = state->status;
    rpc_fail_with(state->rpc, &state->error, state->outcome);
}

/* ---- on a worker thread ---- */

static enum mcomp_status find_region(const struct operation_state *state, struct mcomp_region_info *info,
                                     struct mcomp_error *error)
{
    struct mcomp_region *region;
    enum mcomp_status status =
        mcomp_region_open(rpc_grid(state->rpc), state->region_name, &region, rpc_time_left_ms(state->rpc), error);
    *info = (struct mcomp_region_info){0};
    if (status == MCOMP_OK) {
        *info = *mcomp_region_info(region);
        mcomp_region_close(region);
    }
    return status;
}

/** Returns the outcome of a change that has failed, given the region as it was before. Creating and dropping take
 *  several steps, and libmcomp reports the outcome only of the last. */
static enum mcomp_outcome find_outcome(const struct operation_state *state)
{
    struct mcomp_region_info now;
    if (state->status == MCOMP_DEADLINE_EXCEEDED || state->status == MCOMP_UNAVAILABLE)
        return MCOMP_MAYBE;
    for (uint32_t i = 0; i < state->error.span_count; i++)
        if (state->error.spans[i].outcome == MCOMP_MAYBE)
            return MCOMP_MAYBE;
    /* at most the first parts of a dictionary remain, and repeating the call completes it */
    if (state->create && state->status == MCOMP_RESOURCE_EXHAUSTED)
        return MCOMP_NOT_DONE;
    enum mcomp_status status = find_region(state, &now, NULL);
    return (status == MCOMP_OK || status == MCOMP_NOT_FOUND) && now.id == state->region.id ? MCOMP_NOT_DONE
                                                                                           : MCOMP_MAYBE;
}

static enum mcomp_status count_structure(struct operation_state *state, struct mcomp_dict *handle)
{
    uint32_t count;
    state->structure.count = true;
    enum mcomp_status status = structure_locate(handle, &state->structure, rpc_time_left_ms(state->rpc), &state->error);
    if (status != MCOMP_OK)
        return status;
    struct part_location *parts = location_copy_parts(&handle->location, &count);
    if (!parts)
        return error_memory(&state->error);
    for (uint32_t i = 0; i < count; i++)
        state->bytes += parts[i].part.length;
    free(parts);
    return MCOMP_OK;
}

/** Opens a dictionary, queue or log with the options in *handle, and closes it again. DescribeResource reads its counts
 *  in between. */
static enum mcomp_status visit_structure(struct operation_state *state, struct mcomp_dict *handle)
{
    handle->grid = rpc_grid(state->rpc);
    handle->location.kind = kinds[state->kind].location;
    /* Programs may rely on the empty dictionaries that they create to give way. */
    handle->keep = state->create && state->kind != RESOURCE_DICTIONARY;
    enum mcomp_status status = structure_handle_open(handle, state->name, rpc_time_left_ms(state->rpc), &state->error);
    if (status == MCOMP_OK && !state->create)
        status = count_structure(state, handle);
    structure_handle_close(handle);
    return status;
}

/* ---- CreateResource ---- */

static void compare_node(struct operation_state *state, const struct mcomp_region_info *region, uint32_t requested)
{
    uint64_t node = region->address / mcomp_segment_size(rpc_grid(state->rpc));
    if (node != requested)
        snprintf(state->warning, sizeof state->warning,
                 "%s exists on node %" PRIu64 ", so node %" PRIu32 " is ignored: omit it, or drop the region first",
                 region->name, node, requested);
}

static enum mcomp_status create_region(struct operation_state *state)
{
    const Mcomp__Api__V1__RegionOptions *request = state->create->region;
    struct mcomp_region_info existing;
    char type[MCOMP_REGION_TYPE_BYTES] = "";
    if (request->element_type.len)
        memcpy(type, request->element_type.data, request->element_type.len);
    const struct mcomp_region_options options = {.or_open = 1,
                                                 .on_node = request->placement_case ==
                                                            MCOMP__API__V1__REGION_OPTIONS__PLACEMENT_NODE,
                                                 .node = (uint32_t)request->node,
                                                 .type = type[0] ? type : NULL,
                                                 .shape = (const uint64_t *)request->shape,
                                                 .dimensions = (uint32_t)request->n_shape};
    enum mcomp_status status =
        mcomp_region_create(rpc_grid(state->rpc), state->name, (uint64_t)state->create->size_bytes, &options, NULL,
                            rpc_time_left_ms(state->rpc), &state->error);
    if (status == MCOMP_OK && options.on_node && find_region(state, &existing, NULL) == MCOMP_OK)
        compare_node(state, &existing, options.node);
    return status == MCOMP_FAILED_PRECONDITION && find_region(state, &existing, NULL) == MCOMP_OK ? MCOMP_ALREADY_EXISTS
                                                                                                  : status;
}

static enum mcomp_status create_structure(struct operation_state *state)
{
    const Mcomp__Api__V1__CreateResourceRequest *request = state->create;
    bool is_dictionary = state->kind == RESOURCE_DICTIONARY, is_cache = is_dictionary && request->dictionary->cache;
    struct mcomp_dict handle = {.bytes = (uint64_t)request->size_bytes,
                                .cache = is_cache,
                                .nodes = is_dictionary ? (uint32_t)request->dictionary->node_count : 0,
                                .attempts = state->kind == RESOURCE_QUEUE ? (uint32_t)request->queue->max_attempts : 0};
    enum mcomp_status status = visit_structure(state, &handle);
    snprintf(state->warning, sizeof state->warning, "%s", handle.ignored_options);
    if (status != MCOMP_FAILED_PRECONDITION || !(is_dictionary || handle.attempts))
        return status;
    const struct mcomp_error first_error = state->error;
    bool exists = visit_structure(
                      state, &(struct mcomp_dict){.cache = is_dictionary && !is_cache, .must_exist = true}) == MCOMP_OK;
    if (exists && is_dictionary)
        return error_set(&state->error, MCOMP_ALREADY_EXISTS, 0, MCOMP_NO_NODE,
                         "%s exists, and is %s: drop it first, or choose another name", state->name,
                         is_cache ? "not a cache" : "a cache");
    state->error = first_error;
    return exists ? MCOMP_ALREADY_EXISTS : status;
}

static void create_resource(void *arg)
{
    struct operation_state *state = arg;
    state->status = find_region(state, &state->region, &state->error);
    if (state->status != MCOMP_OK && state->status != MCOMP_NOT_FOUND)
        return;
    state->status = state->kind == RESOURCE_REGION ? create_region(state) : create_structure(state);
    if (state->status != MCOMP_OK && state->status != MCOMP_ALREADY_EXISTS && state->status != MCOMP_INVALID_ARGUMENT)
        state->outcome = find_outcome(state);
}

static void on_created(void *arg)
{
    struct operation_state *state = arg;
    Mcomp__Api__V1__CreateResourceResponse response = MCOMP__API__V1__CREATE_RESOURCE_RESPONSE__INIT;
    ProtobufCBinaryData warning = {strlen(state->warning), (uint8_t *)state->warning};
    static struct log_limit log_limit;
    response.warnings = &warning;
    response.n_warnings = warning.len > 0;
    if (warning.len > 0 && log_limit_allow(&log_limit, "gateway"))
        log_line(LOG_WARN, "gateway", "create", "", "%s", state->warning);
    if (state->status == MCOMP_OK)
        rpc_respond(state->rpc, &response.base);
    else
        fail_operation(state);
}

static enum mcomp_status check_region_options(const Mcomp__Api__V1__RegionOptions *options, struct err *err)
{
    ProtobufCBinaryData type = options->element_type;
    if (type.len >= MCOMP_REGION_TYPE_BYTES || (type.len && memchr(type.data, 0, type.len)))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "element_type is not a type in NumPy's notation, such as <f8");
    if (!type.len != !options->n_shape)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "an array needs both element_type and shape: set both, or neither");
    if (options->n_shape > MCOMP_REGION_DIMENSIONS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "shape has %zu dimensions: use at most %u", options->n_shape,
                       MCOMP_REGION_DIMENSIONS_MAX);
    return MCOMP_OK;
}

/** Checks the name as the caller has spelled it. begin_operation() has checked its length. */
static enum mcomp_status check_new_region_name(const struct operation_state *state, struct err *err)
{
    const ProtobufCBinaryData name = state->create->name;
    char text[RESOURCE_NAME_BYTES];
    *(char *)mempcpy(text, name.data, name.len) = 0;
    const char *refusal = strict_names_find_refusal(text, NAME_OF_NEW_REGION);
    return refusal ? err_set(err, MCOMP_INVALID_ARGUMENT, "%s", refusal) : resource_check_unreserved(text, err);
}

static enum mcomp_status check_options(const struct operation_state *state, struct err *err)
{
    const Mcomp__Api__V1__CreateResourceRequest *request = state->create;
    if (state->kind == RESOURCE_REGION && check_new_region_name(state, err) != MCOMP_OK)
        return err->code;
    if (state->kind == RESOURCE_REGION && request->size_bytes == 0 && !request->region->element_type.len &&
        !request->region->n_shape)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "size_bytes is required for a region that is not an array");
    if (state->kind == RESOURCE_QUEUE && request->queue->max_attempts > ATTEMPTS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "max_attempts is %" PRId32 ": use at most %d",
                       request->queue->max_attempts, ATTEMPTS_MAX);
    return state->kind == RESOURCE_REGION ? check_region_options(request->region, err) : MCOMP_OK;
}

void handle_create_resource(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__CreateResourceRequest *request = (const Mcomp__Api__V1__CreateResourceRequest *)message;
    struct operation_state *state = begin_operation(
        rpc, (int)request->kind_case - MCOMP__API__V1__CREATE_RESOURCE_REQUEST__KIND_REGION + 1, request->name);
    struct err err;
    if (!state)
        return;
    state->create = request;
    if (check_options(state, &err) == MCOMP_OK)
        rpc_run_blocking(rpc, create_resource, on_created, state);
    else
        rpc_fail(rpc, err.code, "%s", err.text);
}

/* ---- DescribeResource ---- */

static void describe_resource(void *arg)
{
    struct operation_state *state = arg;
    if (state->kind == RESOURCE_REGION) {
        state->status = find_region(state, &state->region, &state->error);
        state->bytes = state->region.bytes;
        return;
    }
    state->status = visit_structure(state, &(struct mcomp_dict){.must_exist = true});
    if (state->status == MCOMP_FAILED_PRECONDITION && state->kind == RESOURCE_DICTIONARY)
        state->status = visit_structure(state, &(struct mcomp_dict){.must_exist = true, .cache = true});
}

static void respond_with_description(struct operation_state *state)
{
    Mcomp__Api__V1__DescribeResourceResponse response = MCOMP__API__V1__DESCRIBE_RESOURCE_RESPONSE__INIT;
    Mcomp__Api__V1__RegionInfo region = MCOMP__API__V1__REGION_INFO__INIT;
    Mcomp__Api__V1__DictionaryInfo dictionary = MCOMP__API__V1__DICTIONARY_INFO__INIT;
    Mcomp__Api__V1__QueueInfo queue = MCOMP__API__V1__QUEUE_INFO__INIT;
    Mcomp__Api__V1__LogInfo log = MCOMP__API__V1__LOG_INFO__INIT;
    const struct open_part_args *found = &state->structure;
    response.size_bytes = (int64_t)state->bytes;
    if (state->kind == RESOURCE_REGION) {
        response.kind_case = MCOMP__API__V1__DESCRIBE_RESOURCE_RESPONSE__KIND_REGION;
        response.region = &region;
        region.address = (int64_t)state->region.address;
        region.element_type = (ProtobufCBinaryData){strlen(state->region.type), (uint8_t *)state->region.type};
        region.n_shape = state->region.dimensions;
        region.shape = (int64_t *)state->region.shape;
    } else if (state->kind == RESOURCE_DICTIONARY) {
        response.kind_case = MCOMP__API__V1__DESCRIBE_RESOURCE_RESPONSE__KIND_DICTIONARY;
        response.dictionary = &dictionary;
        dictionary.cache = found->state.cache;
        dictionary.entry_count = (int64_t)found->state.entries;
        dictionary.evicted_count = (int64_t)found->state.dropped;
        dictionary.used_bytes = (int64_t)found->state.used_bytes;
    } else if (state->kind == RESOURCE_QUEUE) {
        response.kind_case = MCOMP__API__V1__DESCRIBE_RESOURCE_RESPONSE__KIND_QUEUE;
        response.queue = &queue;
        queue.max_attempts = (int32_t)found->found_attempts;
        queue.ready_count = (int64_t)found->jobs.waiting;
        queue.delayed_count = (int64_t)found->jobs.delayed;
        queue.leased_count = (int64_t)found->jobs.taken;
        queue.failed_count = (int64_t)found->jobs.failed;
    } else {
        response.kind_case = MCOMP__API__V1__DESCRIBE_RESOURCE_RESPONSE__KIND_LOG;
        response.log = &log;
        log.first_number = (int64_t)found->log.first;
        log.next_number = (int64_t)(found->log.last + 1);
        log.used_bytes = (int64_t)found->log.used_bytes;
    }
    rpc_respond(state->rpc, &response.base);
}

static void on_described(void *arg)
{
    struct operation_state *state = arg;
    if (state->status == MCOMP_OK)
        respond_with_description(state);
    else if (state->status == MCOMP_NOT_FOUND)
        rpc_fail(state->rpc, MCOMP_NOT_FOUND, "there is no %s %s: check the name, or create it with CreateResource",
                 kinds[state->kind].noun, state->name);
    else
        fail_operation(state);
}

void handle_describe_resource(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__DescribeResourceRequest *request = (const Mcomp__Api__V1__DescribeResourceRequest *)message;
    /* all members of the oneof have the same type */
    struct operation_state *state = begin_operation(rpc, (int)request->name_case, request->region);
    if (state)
        rpc_run_blocking(rpc, describe_resource, on_described, state);
}

/* ---- DropResource ---- */

/** Completes an earlier drop of this name that was interrupted. Until then, other gateways may go on using the resource
 *  that they have cached. Returns NOT_FOUND on success, as the name did not exist. */
static enum mcomp_status complete_earlier_drop(struct operation_state *state)
{
    const struct region_call call = {
        .grid = rpc_grid(state->rpc), .timeout_ms = rpc_time_left_ms(state->rpc), .error = &state->error};
    struct region_directory directory;
    char base_name[MCOMP_REGION_NAME_BYTES];
    enum mcomp_status status = region_load_directory(&call, &directory);
    if (status != MCOMP_OK)
        return status;
    for (size_t i = 0; i < directory.count && status == MCOMP_OK; i++) {
        const struct mcomp_region_info *info = &directory.entries[i].info;
        const char *name = region_parse_part_name(info->name, base_name) ? base_name : info->name;
        if (directory.entries[i].state != REGION_DROPPED || strcmp(name, state->region_name) != 0)
            continue;
        status = region_remote_drop(&call, info, info->bytes, REGION_DROP_ANY);
        if (status != MCOMP_PERMISSION_DENIED)
            state->outcome = MCOMP_MAYBE;
    }
    region_directory_free(&directory);
    return status == MCOMP_OK ? MCOMP_NOT_FOUND : status;
}

static void drop_resource(void *arg)
{
    struct operation_state *state = arg;
    state->status = find_region(state, &state->region, &state->error);
    /* without its first part, a dictionary may still have others */
    if (state->status != MCOMP_OK && state->status != MCOMP_NOT_FOUND)
        return;
    state->status =
        mcomp_region_drop(rpc_grid(state->rpc), state->region_name, rpc_time_left_ms(state->rpc), &state->error);
    if (state->status == MCOMP_NOT_FOUND)
        state->status = complete_earlier_drop(state);
    else if (state->status != MCOMP_OK)
        state->outcome = find_outcome(state);
}

static void on_dropped(void *arg)
{
    struct operation_state *state = arg;
    Mcomp__Api__V1__DropResourceResponse response = MCOMP__API__V1__DROP_RESOURCE_RESPONSE__INIT;
    response.dropped = state->status == MCOMP_OK;
    if (state->status == MCOMP_OK || state->status == MCOMP_NOT_FOUND)
        rpc_respond(state->rpc, &response.base);
    else
        fail_operation(state);
}

void handle_drop_resource(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__DropResourceRequest *request = (const Mcomp__Api__V1__DropResourceRequest *)message;
    struct operation_state *state = begin_operation(rpc, (int)request->name_case, request->region);
    if (state)
        rpc_run_blocking(rpc, drop_resource, on_dropped, state);
}
