/* SPDX-License-Identifier: Apache-2.0 */
/** CreateRegion, GrowRegion, DropRegion and CheckName: validates and authorizes them, and passes the changes to the
 *  region service. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "server/conn/conn.h"
#include "server/names/drop_check.h"
#include "server/names/local_directory.h"
#include "server/names/region_service.h"
#include "server/request/execute.h"

/* ---- parsing ---- */

static enum mcomp_status parse_key(struct region_key *key, const Mcomp__V1__RegionKey *message, struct err *err)
{
    if (!message)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the request names no region");
    key->id = message->id;
    key->created_ns = message->created_ns;
    return region_parse_name(message->name, key->name, err);
}

static enum mcomp_status check_structure(const struct region_request *request, struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    if (request->first_part.name[0] &&
        (!region_parse_part_name(request->key.name, base_name) || strcmp(base_name, request->first_part.name) != 0))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is not a further part of %s", request->key.name,
                       request->first_part.name);
    if (request->is_structure && !region_is_structure_name(request->key.name))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is not the name of a structure, which starts with dict/, dict-K/, jobs/ or log/",
                       request->key.name);
    if (request->is_structure &&
        (request->alignment || request->node_plus_one || request->in_place || request->type[0]))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the node places a structure: leave out alignment, node_plus_one, in_place and type");
    if (request->parts > REGION_DICT_PARTS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "parts is %" PRIu32 ": a dictionary has at most %u", request->parts,
                       REGION_DICT_PARTS_MAX);
    return MCOMP_OK;
}

static enum mcomp_status parse_create(struct region_request *request, const Mcomp__V1__CreateRegion *message,
                                      struct err *err)
{
    *request = (struct region_request){.op = WIRE_OP_CREATE_REGION,
                                       .key.created_ns = message->created_ns,
                                       .length = message->length,
                                       .alignment = message->alignment,
                                       .address = message->in_place ? message->address : 0,
                                       .node_plus_one = message->node_plus_one,
                                       .in_place = message->in_place,
                                       .is_structure = message->structure,
                                       .may_start_small = message->may_start_small,
                                       .for_write = message->for_write,
                                       .parts = message->parts};
    if (region_parse_name(message->name, request->key.name, err) != MCOMP_OK ||
        (message->first_part && parse_key(&request->first_part, message->first_part, err) != MCOMP_OK))
        return err->code;
    if (message->created_ns == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "created_ns is missing: the time since 1970, which identifies a repeated request");
    if (message->alignment & (message->alignment - 1))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the alignment of %" PRIu64 " is not a power of 2",
                       message->alignment);
    if (message->n_shape > MCOMP_REGION_DIMENSIONS_MAX || strlen(message->type) >= sizeof request->type)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "an array has at most %u dimensions, and its type at most %zu characters",
                       MCOMP_REGION_DIMENSIONS_MAX, sizeof request->type - 1);
    snprintf(request->type, sizeof request->type, "%s", message->type);
    for (; request->dimensions < message->n_shape; request->dimensions++)
        request->shape[request->dimensions] = message->shape[request->dimensions];
    return check_structure(request, err);
}

static enum mcomp_status parse_drop(struct region_request *request, const Mcomp__V1__DropRegion *message,
                                    struct err *err)
{
    *request = (struct region_request){.op = WIRE_OP_DROP_REGION};
    if ((message->region != NULL) + (message->cache != NULL) + (message->limiter != NULL) + (message->table != NULL) >
        1)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "region, cache, limiter and table: set only one of them");
    request->is_table = message->table != NULL;
    if (message->region || message->table)
        return parse_key(&request->key, message->region ? message->region : message->table, err);
    request->drop_check = message->cache ? drop_check_cache : drop_check_limiter;
    return parse_key(&request->key, message->cache ? message->cache : message->limiter, err);
}

static enum mcomp_status parse_request(struct region_request *request, const struct wire_request *message,
                                       struct err *err)
{
    if (message->op == WIRE_OP_CREATE_REGION) { /* the requests that create tables have the same message */
        enum mcomp_status status = parse_create(request, message->full->create_region, err);
        request->tracks_idle = message->full->op_case == MCOMP__V1__REQUEST__OP_CREATE_TRACKING_TABLE;
        return status;
    }
    if (message->op == WIRE_OP_DROP_REGION)
        return parse_drop(request, message->full->drop_region, err);
    *request = (struct region_request){.op = message->op, .length = message->full->grow_region->length};
    return parse_key(&request->key, message->full->grow_region->region, err);
}

enum mcomp_status check_change_region(const struct node *node UNUSED, const struct wire_request *request,
                                      struct err *err)
{
    struct region_request parsed;
    return parse_request(&parsed, request, err);
}

enum mcomp_status check_check_name(const struct node *node UNUSED, const struct wire_request *request, struct err *err)
{
    char name[MCOMP_REGION_NAME_BYTES];
    return region_parse_name(request->full->check_name->name, name, err);
}

/* ---- running ---- */

static enum mcomp_status submit(const struct node *node, const struct caller *caller,
                                const struct wire_request *request, const struct region_request *parsed,
                                struct err *err)
{
    const struct request args = {.message = *request};
    struct retained_request *retained = request_retain(caller->conn, &args, NULL, false);
    if (!retained)
        return err_set(err, MCOMP_UNAVAILABLE, REPLY_NO_MEMORY_TEXT);
    enum mcomp_status status = region_service_submit(node->regions, retained, parsed, err);
    if (status != MCOMP_OK)
        request_free(retained);
    return status;
}

enum execute_result run_change_region(const struct executor *executor, const struct wire_request *request,
                                      struct reply *reply)
{
    const struct node *node = executor->node;
    const struct caller *caller = reply->caller;
    struct region_request parsed;
    struct region_grant grant;
    struct err err;
    enum mcomp_status status = parse_request(&parsed, request, &err);
    if (status == MCOMP_OK && caller->held_rights)
        status = region_change_authorize(&grant, node->config, caller->held_rights, &parsed, &err);
    if (status == MCOMP_OK && !node->regions)
        return local_directory_redirect(node, request, reply);
    if (status == MCOMP_OK)
        status = submit(node, caller, request, &parsed, &err);
    if (status == MCOMP_OK)
        return EXECUTED_RETAINED;
    if (node->oplog)
        oplog_record_region(node->oplog, &caller->client, request->op, parsed.key.name, 0, parsed.length, status);
    return reply_fail(node, request, reply, status, err.text);
}

enum execute_result run_check_name(const struct executor *executor, const struct wire_request *request,
                                   struct reply *reply)
{
    const struct node *node = executor->node;
    const struct rights *rights = reply->caller->held_rights;
    Mcomp__V1__CheckNameResult result = MCOMP__V1__CHECK_NAME_RESULT__INIT;
    char name[MCOMP_REGION_NAME_BYTES];
    struct err err;
    if (region_parse_name(request->full->check_name->name, name, &err) != MCOMP_OK)
        return reply_fail(node, request, reply, err.code, err.text);
    /* Only patterns hide entries. Any other user who can read the header has seen all of them, or has been refused. */
    uint64_t grid_bytes = config_grid_bytes(node->config);
    uint64_t needed_bytes = rights_have_patterns(rights)
                                ? region_directory_bytes(region_configured_slots(node->size, node->config->max_regions))
                                : REGION_PAGE_BYTES;
    bool sees_all =
        !rights || rights_check_range(rights, false, grid_bytes - needed_bytes, grid_bytes, &err) == MCOMP_OK;
    if (sees_all || rights_match_name(rights, false, name))
        return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_CHECK_NAME, &result);
    (void)rights_deny_name(rights, false, "use", name, &err);
    return reply_fail(node, request, reply, err.code, err.text);
}
