/* SPDX-License-Identifier: Apache-2.0 */
/** The method Scan.
 *
 *  A page token is a list of tokens, separated by dots. The first identifies the scan, and has the lowest hash that
 *  remains. Each of the others has the end and the cursor of one hash range that is partly done, in ascending order.
 *  There is more than one of these only if a part was split during the scan. The scan has not reached the hashes after
 *  the last range. */
#include <stdlib.h>
#include <string.h>

#include "api.pb-c.h"
#include "base/crc32c.h"
#include "client/structures/dict_scan.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/values.h"
#include "server/gateway/resources.h"
#include "server/gateway/token.h"

#define TOKEN_SEPARATOR '.'
#define EMPTY_PAGES_MAX 16u /* empty pages that one call skips; with a prefix, a node may find nothing in a page */
#define BAD_TOKEN_TEXT \
    "page_token is not from a Scan with this dictionary and prefix: pass next_page_token unchanged, or leave it empty to start over"

enum { HEADER_SEED, HEADER_PREFIX, HEADER_FIRST_HASH }; /* numbers of the first token */
enum { RANGE_LAST_HASH, RANGE_CURSOR };                 /* numbers of the others */

struct scan_call {
    struct rpc *rpc;
    const Mcomp__Api__V1__ScanRequest *request;
    struct resource *resource;
    bool has_seed;
    uint32_t seed; /* low bits of the dictionary's hash seed, which distinguish it from others that had the same name */
    uint32_t empty_pages;
    struct dict_scan scan;
};

/* ---- page tokens ---- */

static uint32_t prefix_checksum(const struct dict_scan *scan)
{
    return scan->prefix.bytes ? crc32c(0, scan->prefix.data, scan->prefix.bytes) : 0;
}

/** Formats the position of an incomplete scan. Returns false if there is no memory. */
static bool format_page_token(struct scan_call *call, ProtobufCBinaryData *field)
{
    const struct dict_scan *scan = &call->scan;
    struct token header = {.kind = TOKEN_DICTIONARY_PAGE};
    char *text = rpc_alloc_buffer(call->rpc, (scan->count + 1) * (size_t)TOKEN_TEXT_BYTES);
    if (!text)
        return false;
    /* It has been opened, so it is short enough. */
    memcpy(header.name, call->request->dictionary.data, call->request->dictionary.len);
    header.numbers[HEADER_SEED] = call->seed;
    header.numbers[HEADER_PREFIX] = prefix_checksum(scan);
    header.numbers[HEADER_FIRST_HASH] = scan->ranges[scan->count - 1].range.first;
    size_t length = token_format(&header, text).len;
    /* Cursors descend, so all ranges after one with cursor 0 have that, too. */
    for (uint32_t i = scan->count; i-- > 0 && scan->ranges[i].from != 0;) {
        const struct token range = {
            .kind = TOKEN_DICTIONARY_PAGE,
            .numbers = {[RANGE_LAST_HASH] = scan->ranges[i].range.last, [RANGE_CURSOR] = scan->ranges[i].from}};
        text[length++] = TOKEN_SEPARATOR;
        length += token_format(&range, text + length).len;
    }
    *field = (ProtobufCBinaryData){length, (uint8_t *)text};
    return true;
}

/** Parses the first token of *rest, and removes it with its separator. After the last one, rest->data is NULL. Returns
 *  false if it is malformed. */
static bool parse_next_token(struct token *token, ProtobufCBinaryData *rest)
{
    uint8_t *separator = memchr(rest->data, TOKEN_SEPARATOR, rest->len);
    const ProtobufCBinaryData text = {separator ? (size_t)(separator - rest->data) : rest->len, rest->data};
    *rest = separator ? (ProtobufCBinaryData){rest->len - text.len - 1, separator + 1} : (ProtobufCBinaryData){0};
    return token_parse(token, TOKEN_DICTIONARY_PAGE, text);
}

static void reverse_ranges(struct dict_scan *scan)
{
    for (uint32_t low = 0, high = scan->count - 1; low < high; low++, high--) {
        const struct scan_range swapped = scan->ranges[low];
        scan->ranges[low] = scan->ranges[high];
        scan->ranges[high] = swapped;
    }
}

/** Moves the scan to the position in the request's page token. Returns false if the token is malformed, or belongs to
 *  another scan. */
static bool parse_page_token(struct scan_call *call)
{
    ProtobufCBinaryData rest = call->request->page_token, name = call->request->dictionary;
    struct dict_scan *scan = &call->scan;
    struct token token;
    if (!parse_next_token(&token, &rest) || name.len == 0 ||
        !resource_names_are_equal(RESOURCE_DICTIONARY, (ProtobufCBinaryData){strlen(token.name), (uint8_t *)token.name},
                                  name))
        return false;
    uint64_t first = token.numbers[HEADER_FIRST_HASH];
    if (token.numbers[HEADER_PREFIX] != prefix_checksum(scan) || first > UINT32_MAX)
        return false;
    call->has_seed = true;
    call->seed = (uint32_t)token.numbers[HEADER_SEED];
    for (scan->count = 0; rest.data; first = token.numbers[RANGE_LAST_HASH] + 1) {
        if (scan->count == SCAN_RANGES_MAX - 1 || !parse_next_token(&token, &rest))
            return false;
        if (token.numbers[RANGE_LAST_HASH] < first || token.numbers[RANGE_LAST_HASH] > UINT32_MAX)
            return false;
        scan->ranges[scan->count++] = (struct scan_range){{(uint32_t)first, (uint32_t)token.numbers[RANGE_LAST_HASH]},
                                                          token.numbers[RANGE_CURSOR]};
    }
    if (first <= UINT32_MAX)
        scan->ranges[scan->count++] = (struct scan_range){.range = {(uint32_t)first, UINT32_MAX}};
    reverse_ranges(scan);
    return true;
}

/* ---- responses ---- */

struct entry_message {
    Mcomp__Api__V1__Entry entry;
    Mcomp__Api__V1__Value value;
};

/** Converts the entries of a page, borrowing their keys and values. Returns false if there is no memory. */
static bool build_entries(struct rpc *rpc, const struct dict_page *page, Mcomp__Api__V1__ScanResponse *response)
{
    struct entry_message *messages = rpc_alloc_buffer(rpc, page->count * sizeof *messages);
    response->entries = rpc_alloc_buffer(rpc, page->count * sizeof(void *));
    if (!messages || !response->entries)
        return false;
    for (size_t i = 0; i < page->count; i++) {
        const struct mcomp_dict_entry *from = &page->entries[i].entry;
        Mcomp__Api__V1__Entry *entry = &messages[i].entry;
        *entry = (Mcomp__Api__V1__Entry)MCOMP__API__V1__ENTRY__INIT;
        key_to_fields(&entry->key, &entry->binary_key, from->key, from->key_bytes);
        entry->value = value_to_message(&messages[i].value, &from->value);
        entry->version = (int64_t)page->entries[i].version;
        entry->ttl_ms = (int64_t)from->left_ms;
        response->entries[response->n_entries++] = entry;
    }
    return true;
}

/** Responds with a page, or with NULL as a dictionary without keys. */
static void respond(struct scan_call *call, const struct dict_page *page)
{
    Mcomp__Api__V1__ScanResponse response = MCOMP__API__V1__SCAN_RESPONSE__INIT;
    bool has_entries = page && page->count > 0, has_more = page && call->scan.count > 0;
    if ((has_entries && !build_entries(call->rpc, page, &response)) ||
        (has_more && !format_page_token(call, &response.next_page_token)))
        rpc_fail_no_memory(call->rpc);
    else
        rpc_respond(call->rpc, &response.base);
}

/* ---- requests ---- */

static void request_page(void *arg, struct resource *resource);

/** Returns true if the part that has just answered belongs to the dictionary with which the scan began. Before it has
 *  answered, its cached location may be outdated, and proves nothing. */
static bool is_same_dictionary(struct scan_call *call)
{
    uint32_t seed = (uint32_t)dict_scan_seed(&call->scan);
    call->seed = call->has_seed ? call->seed : seed;
    call->has_seed = true;
    return call->seed == seed;
}

static void on_page(void *arg, const struct mcomp_completion *completion)
{
    struct scan_call *call = arg;
    enum mcomp_status status = completion->status;
    struct dict_page *page = dict_scan_take_page(call->resource->dict, &call->scan, status);
    if (status == MCOMP_NOT_FOUND)
        resource_refresh(call->rpc, call->resource, false, request_page, call);
    else if (status != MCOMP_OK && status != MCOMP_INVALID_ARGUMENT)
        rpc_fail_with(call->rpc, completion->error, MCOMP_NOT_DONE);
    else if (!is_same_dictionary(call))
        rpc_fail(
            call->rpc, MCOMP_ABORTED,
            "the dictionary was replaced by another of the same name during the scan: start over with an empty page_token");
    else if (status == MCOMP_INVALID_ARGUMENT) /* The node has refused the cursor. */
        rpc_fail(call->rpc, MCOMP_INVALID_ARGUMENT, BAD_TOKEN_TEXT);
    else if (!page)
        rpc_fail_no_memory(call->rpc);
    else if (page->count == 0 && call->scan.count > 0 && ++call->empty_pages < EMPTY_PAGES_MAX)
        request_page(call, call->resource);
    else
        respond(call, page);
    free(page);
}

static void request_page(void *arg, struct resource *resource)
{
    struct scan_call *call = arg;
    struct mcomp_error error;
    call->resource = resource;
    if (!resource && call->has_seed)
        rpc_fail(call->rpc, MCOMP_ABORTED,
                 "the dictionary was dropped during the scan: start over with an empty page_token");
    else if (!resource || call->scan.count == 0)
        respond(call, NULL);
    else if (dict_scan_submit(rpc_queue(call->rpc), resource->dict, &call->scan, rpc_time_left_ms(call->rpc), on_page,
                              call, &error) != MCOMP_OK)
        rpc_fail_with(call->rpc, &error, MCOMP_NOT_DONE);
}

void handle_scan(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__ScanRequest *request = (const void *)message;
    struct scan_call *call = rpc_alloc(rpc, sizeof *call);
    ProtobufCBinaryData prefix;
    struct err err;
    if (!call) {
        rpc_fail_no_memory(rpc);
        return;
    }
    if (key_from_fields(&prefix, "prefix", request->prefix, request->binary_prefix, &err) != MCOMP_OK) {
        rpc_fail(rpc, err.code, "%s", err.text);
        return;
    }
    call->rpc = rpc;
    call->request = request;
    dict_scan_init(&call->scan, (struct mcomp_key){prefix.data, prefix.len}, request->omit_value);
    if (request->page_token.len > 0 && !parse_page_token(call))
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, BAD_TOKEN_TEXT);
    else
        resource_open(rpc, RESOURCE_DICTIONARY, request->dictionary, false, request_page, call);
}
