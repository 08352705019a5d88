/* SPDX-License-Identifier: Apache-2.0 */
/** What the parts of mcomp make of frames and snapshot files, for test_parts.py. Each line of standard input is answered by one on standard output:
 *
 *      request LIMIT FRAME      ok GENERATED OWN: encoded anew by generated code, and by our own encoders, or -; or truncated, malformed, too_long
 *      response LIMIT FRAME     the same
 *      config PATH              what a client reads: ok GRID SEGMENT_SIZE MAX_MESSAGE CA, and for each node ADDRESS SNAPSHOT_ADDRESS, or -
 *      url TEXT                 ok TIMEOUT_MS CONNECT_TIMEOUT_MS GRID CLIENT_NAME CA CERT KEY ADDRESS...; all but numbers and addresses as bytes, - for none
 *      open PATH                ok CHUNKS HEADER, the header's message
 *      read ADDRESS LENGTH      of the file opened last: ok BYTES
 *      verify PATH              ok CHUNKS
 *      regions K N TAIL         of a grid that ends with these bytes: ok, the tail encoded anew from what was read, and each region as
 *                               NAME:TYPE:IN_PLACE:ONE_NODE:ADDRESS:LENGTH:ID:ALIGNMENT:CREATED:SHAPE,...
 *      place K N PLACES LENGTH ALIGNMENT ADDED NODE ADDRESS:LENGTH,...  ok ADDRESS, or ok none; NODE and the list of what is taken may be -
 *      name NAME                ok SHOWN STORED, or INVALID_ARGUMENT
 *      type TYPE                ok BYTES
 *      typename NAME            ok TYPE; or nothing behind ok: there is none
 *
 *  Bytes are hexadecimal. What goes wrong is told as the name of a status and a text. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "config/config.h"
#include "config/endpoint.h"
#include "config/url.h"
#include "lib/wire_compare.h"
#include "core/regions/place.h"
#include "storage/snapshot/file.h"

struct buffer {
    uint8_t *bytes; /* owned */
    size_t count;
};

static struct snapshot_reader *reader;

static void *allocate(size_t bytes)
{
    void *made = malloc(bytes + 1);
    if (!made)
        abort();
    return made;
}

static struct buffer from_hex(const char *digits)
{
    struct buffer made = {allocate(strlen(digits) / 2), strlen(digits) / 2};
    for (size_t i = 0; i < made.count; i++) {
        const char pair[3] = {digits[2 * i], digits[2 * i + 1], 0};
        made.bytes[i] = (uint8_t)strtoul(pair, NULL, 16);
    }
    return made;
}

static void put_hex(const uint8_t *bytes, size_t count)
{
    putchar(' ');
    if (count == 0)
        putchar('-');
    for (size_t i = 0; i < count; i++)
        printf("%02x", bytes[i]);
}

/* ---- frames ---- */

/** By generated code. */
static void put_again(const ProtobufCMessage *message)
{
    uint8_t *frame = allocate(wire_message_frame_bytes(message));
    put_hex(frame, (size_t)(wire_put_message(frame, message) - frame));
    free(frame);
}

/** A frame's beginning, and the data behind it. */
static void put_own(uint8_t *frame, uint8_t *end, const uint8_t *data, uint64_t data_bytes)
{
    if (data_bytes)
        memcpy(end, data, data_bytes);
    put_hex(frame, (size_t)(end - frame) + data_bytes);
    free(frame);
}

static void put_own_request(const struct wire_request *r)
{
    if (r->txn && r->op != WIRE_OP_MULTI && r->op != WIRE_OP_UPDATE && !r->full) { /* clients leave Multi, Update and several steps to generated code */
        struct wire_txn txn = *r->txn;
        txn.region_epoch = r->region_epoch;
        uint8_t *whole = allocate(wire_txn_bytes_most(&txn));
        put_own(whole, wire_put_txn(whole, r->id, r->timeout_ms, r->op, &txn), NULL, 0);
        return;
    }
    const struct wire_restore_data restore = {r->operand, r->address, r->desired, r->crc32c};
    uint64_t data_bytes = r->data ? r->length : 0;
    uint8_t *frame = allocate(WIRE_HEADER_BYTES + data_bytes), *end = frame;
    if (r->op == WIRE_OP_READ)
        end = wire_put_region_read(frame, r->id, r->timeout_ms, r->region_epoch, r->address, r->length);
    else if (r->op == WIRE_OP_WRITE)
        end = wire_put_region_write_header(frame, r->id, r->timeout_ms, r->region_epoch, r->address, data_bytes);
    else if (r->op == WIRE_OP_FETCH_ADD)
        end = wire_put_fetch_add(frame, r->id, r->timeout_ms, r->address, r->operand);
    else if (r->op == WIRE_OP_COMPARE_AND_SWAP)
        end = wire_put_compare_and_swap(frame, r->id, r->timeout_ms, r->address, r->operand, r->desired);
    else if (r->op == WIRE_OP_RESTORE_DATA)
        end = wire_put_restore_data_header(frame, r->id, r->timeout_ms, &restore, data_bytes);
    put_own(frame, end, r->data, data_bytes);
}

static void put_own_get_many(const struct wire_response *response, const Mcomp__V1__DictGetManyResult *result)
{
    uint8_t *frame = allocate(2 * WIRE_HEADER_BYTES + response->data_bytes), *end = wire_begin_get_many(frame, response->id);
    for (size_t i = 0; i < result->n_entries; i++) {
        const Mcomp__V1__DictEntry *entry = result->entries[i];
        struct wire_dict_entry found = {.version = entry->version, .left_ms = entry->left_ms};
        if (entry->value) {
            found.type = (enum wire_value_type)entry->value->value_case;
            bool has_bytes = found.type == WIRE_VALUE_DATA || found.type == WIRE_VALUE_TEXT || found.type == WIRE_VALUE_JSON;
            found.bytes = (uint32_t)(has_bytes ? entry->value->data.len : sizeof entry->value->integer);
            found.data = has_bytes ? entry->value->data.data : (const uint8_t *)&entry->value->integer;
        }
        end = wire_put_batch_entry(end, entry->value ? &found : NULL);
    }
    put_own(frame, wire_end_get_many(frame, response->id, end), NULL, 0);
}

static void put_own_response(const struct wire_response *r, const Mcomp__V1__Response *message)
{
    if (r->txn && r->txn->step.data && message->transaction->n_steps == 1) {
        uint8_t *whole = allocate(WIRE_HEADER_BYTES + r->txn->step.bytes);
        put_own(whole, wire_put_step_result(whole, r->id, r->txn->outcome, r->txn->step.data, r->txn->step.bytes), NULL, 0);
        return;
    }
    if (r->result == WIRE_OP_DICT_GET_MANY) {
        put_own_get_many(r, message->dict_get_many);
        return;
    }
    if (r->result == WIRE_OP_DICT_GET) {
        uint8_t *whole = allocate(WIRE_HEADER_BYTES + r->data_bytes);
        put_own(whole, wire_put_dict_get_result(whole, r->id, message->dict_get->entry), NULL, 0);
        return;
    }
    if (r->txn && !r->txn->refusal && message->transaction->n_steps == 0) { /* nodes leave a refusal and several steps to generated code */
        uint8_t *whole = allocate(wire_txn_result_frame_bytes(r->id, r->txn));
        put_own(whole, wire_put_txn_result_header(whole, r->id, r->txn), r->txn->answer.data, r->txn->answer.bytes);
        return;
    }
    uint8_t *frame = allocate(WIRE_HEADER_BYTES + r->data_bytes), *end = frame;
    if (r->status != MCOMP_OK || r->message_bytes)
        end = frame;
    else if (r->result == WIRE_OP_READ)
        end = wire_put_read_result_header(frame, r->id, r->data_bytes);
    else if (r->result == WIRE_OP_WRITE)
        end = wire_put_write_result(frame, r->id);
    else if (r->result == WIRE_OP_FETCH_ADD)
        end = wire_put_fetch_add_result(frame, r->id, r->value);
    else if (r->result == WIRE_OP_COMPARE_AND_SWAP)
        end = wire_put_compare_and_swap_result(frame, r->id, r->swapped, r->value);
    put_own(frame, end, r->data, r->data_bytes);
}

/** Both decoders agree, or wire_compare.h ends the process. */
static void take_request(const uint8_t *body, size_t bytes, struct arena *arena)
{
    struct wire_request request;
    wire_compare_request(body, bytes, arena);
    Mcomp__V1__Request *message = mcomp__v1__request__unpack(NULL, bytes, body);
    bool decoded = wire_request_decode(&request, body, bytes, arena);
    printf(decoded && message ? "ok" : "malformed");
    if (decoded && message) {
        put_again(&message->base);
        put_own_request(&request);
    }
    mcomp__v1__request__free_unpacked(message, NULL);
}

static void take_response(const uint8_t *body, size_t bytes, struct arena *arena)
{
    struct wire_response response;
    wire_compare_response(body, bytes, arena);
    Mcomp__V1__Response *message = mcomp__v1__response__unpack(NULL, bytes, body);
    bool decoded = wire_response_decode(&response, body, bytes, arena);
    printf(decoded && message ? "ok" : "malformed");
    if (decoded && message) {
        put_again(&message->base);
        put_own_response(&response, message);
    }
    mcomp__v1__response__free_unpacked(message, NULL);
}

static void take_frame(bool is_request, char *arguments)
{
    uint64_t limit = strtoull(strsep(&arguments, " "), NULL, 10), body;
    struct buffer frame = from_hex(arguments);
    struct arena arena;
    size_t header;
    arena_init(&arena);
    enum wire_frame is = wire_frame_peek(frame.bytes, frame.count, limit, &header, &body);
    if (is == WIRE_FRAME_PART)
        printf("truncated");
    else if (is == WIRE_FRAME_BAD)
        printf(body ? "too_long" : "malformed");
    else if (is_request)
        take_request(frame.bytes + header, body, &arena);
    else
        take_response(frame.bytes + header, body, &arena);
    arena_close(&arena);
    free(frame.bytes);
}

/* ---- files ---- */

static bool failed(enum mcomp_status status, const struct err *err)
{
    if (status != MCOMP_OK)
        printf("%s %s", status_name(status), err->text);
    return status != MCOMP_OK;
}

static void find_type(const char *name)
{
    char type[MCOMP_REGION_TYPE_BYTES];
    printf("ok %s", region_type_find(name, type) ? type : "");
}

static void read_url(const char *digits)
{
    struct err err;
    struct url url;
    struct buffer text = from_hex(digits);
    text.bytes[text.count] = 0;
    if (!failed(url_parse(&url, (const char *)text.bytes, "url", &err), &err)) {
        const char *words[] = {url.grid, url.client_name, url.ca, url.cert, url.key};
        printf("ok %" PRIu32 " %" PRIu32, url.timeout_ms, url.connect_timeout_ms);
        for (size_t i = 0; i < sizeof words / sizeof *words; i++)
            put_hex((const uint8_t *)words[i], words[i] ? strlen(words[i]) : 0);
        char *addresses = (char *)url.addresses; /* url.text is ours */
        while (addresses) {
            struct config_endpoint endpoint;
            printf(" %s", endpoint_parse(&endpoint, strsep(&addresses, ","), &err) == MCOMP_OK ? endpoint.text : err.text);
        }
        url_free(&url);
    }
    free(text.bytes);
}

static void read_config(const char *path)
{
    struct err err;
    struct config config;
    if (failed(config_load_client(&config, path, &err), &err))
        return;
    printf("ok %s %" PRIu64 " %" PRIu64, config.grid, config.segment_size, config.server.max_message);
    put_hex((const uint8_t *)config.security.ca, config.security.on ? strlen(config.security.ca) : 0);
    for (uint32_t i = 0; i < config_listed_nodes(&config); i++) {
        const struct config_node *node = &config.node[i];
        const struct config_endpoint *endpoint[] = {&node->address, &node->snapshot_address, &node->second_address, &node->second_snapshot_address};
        for (size_t k = 0; k < sizeof endpoint / sizeof *endpoint; k++)
            printf(" %s", endpoint[k]->host[0] ? endpoint[k]->text : "-");
    }
    config_free(&config);
}

static void open_file(const char *path)
{
    struct err err;
    uint64_t chunks = 0, window = 0;
    snapshot_reader_close(reader);
    if (failed(snapshot_reader_open(&reader, path, &err), &err))
        return;
    enum mcomp_status status = snapshot_reader_next(reader, 0, &window, &err);
    while (status == MCOMP_OK && window != UINT64_MAX) {
        chunks++;
        status = snapshot_reader_next(reader, window + chunk_window_bytes(snapshot_reader_header(reader)->segment_size, window), &window, &err);
    }
    const ProtobufCMessage *header = &snapshot_reader_header(reader)->base;
    struct buffer packed = {allocate(protobuf_c_message_get_packed_size(header)), protobuf_c_message_get_packed_size(header)};
    protobuf_c_message_pack(header, packed.bytes);
    printf("ok %" PRIu64, chunks);
    put_hex(packed.bytes, packed.count);
    free(packed.bytes);
}

static void read_file(char *arguments)
{
    struct err err;
    uint64_t address = strtoull(strsep(&arguments, " "), NULL, 10), length = strtoull(arguments, NULL, 10);
    uint8_t *bytes = allocate(length < SNAPSHOT_CHUNK_BYTES * 2 ? length : 0); /* longer ones are out of range */
    if (!failed(snapshot_reader_read(reader, address, length, bytes, &err), &err)) {
        printf("ok");
        put_hex(bytes, length);
    }
    free(bytes);
}

static void ignore(void *arg, const struct snapshot_problem *problem)
{
    (void)arg;
    (void)problem;
}

static void verify_file(const char *path)
{
    struct err err;
    uint64_t chunks;
    if (!failed(snapshot_verify(path, ignore, NULL, NULL, &chunks, &err), &err))
        printf("ok %" PRIu64, chunks);
}

/* ---- regions ---- */

struct tail {
    struct buffer buffer;
    uint64_t grid_bytes;
};

static enum mcomp_status read_tail(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct tail *tail = self;
    uint64_t begin = tail->grid_bytes - tail->buffer.count;
    if (address < begin)
        return err_set(err, MCOMP_INTERNAL, "nothing is known of 0x%" PRIx64, address);
    memcpy(bytes, tail->buffer.bytes + (address - begin), length);
    return MCOMP_OK;
}

/** The tail again, from what was read of it; places of dropped regions included. */
static void put_directory(const struct region_directory *directory, size_t tail_bytes)
{
    uint8_t *again = allocate(tail_bytes);
    uint64_t begin = directory->grid_bytes - tail_bytes;
    memset(again, 0, tail_bytes);
    region_header_encode(&directory->header, again + (region_header_address(directory->grid_bytes) - begin));
    for (size_t i = 0; i < directory->count; i++)
        region_entry_encode(&directory->entries[i], again + (region_entry_address(directory->grid_bytes, directory->entries[i].slot) - begin));
    put_hex(again, tail_bytes);
    free(again);
}

static void read_regions(char *arguments)
{
    struct err err;
    uint64_t segment = strtoull(strsep(&arguments, " "), NULL, 10), nodes = strtoull(strsep(&arguments, " "), NULL, 10);
    struct tail tail = {from_hex(arguments), segment * nodes};
    struct region_source source = {segment * nodes, segment, UINT64_MAX, read_tail, &tail, NULL};
    struct region_directory directory;
    if (!failed(region_directory_read(&directory, &source, &err), &err)) {
        printf("ok");
        put_directory(&directory, tail.buffer.count);
        for (size_t i = 0; i < directory.count; i++) {
            const struct mcomp_region_info *info = &directory.entries[i].info;
            if (directory.entries[i].state != REGION_IN_USE)
                continue;
            printf(" %s:%s:%d:%d:%" PRIu64 ":%" PRIu64 ":%" PRIu64 ":%" PRIu64 ":%" PRIu64 ":", info->name, info->type, info->in_place, info->one_node,
                   info->address, info->bytes, info->id, info->alignment, info->created_ns);
            for (uint32_t n = 0; n < info->dimensions; n++)
                printf("%s%" PRIu64, n ? "," : "", info->shape[n]);
        }
        region_directory_free(&directory);
    }
    free(tail.buffer.bytes);
}

static void place_region(char *arguments)
{
    uint64_t number[6], address;
    for (size_t i = 0; i < 6; i++)
        number[i] = strtoull(strsep(&arguments, " "), NULL, 10);
    const char *node = strsep(&arguments, " ");
    struct region_spec wish = {number[3], number[4], node[0] == '-' ? MCOMP_NO_NODE : (uint32_t)strtoul(node, NULL, 10)};
    struct region_entry entries[16];
    struct region_directory directory = {.grid_bytes = number[0] * number[1], .segment_bytes = number[0], .added_nodes = (uint32_t)number[5],
                                         .header = {.slots = (uint32_t)number[2]}, .entries = entries};
    while (arguments && *arguments != '-') {
        struct mcomp_region_info *info = &entries[directory.count++].info;
        info->address = strtoull(strsep(&arguments, ":"), NULL, 10);
        info->bytes = strtoull(strsep(&arguments, ","), NULL, 10);
    }
    if (region_choose_address(&directory, &wish, NULL, 0, &address))
        printf("ok %" PRIu64, address);
    else
        printf("ok none");
}

static void check_name(const char *name)
{
    struct err err;
    char shown[MCOMP_REGION_NAME_BYTES], stored[MCOMP_REGION_NAME_BYTES];
    if (!failed(region_parse_name(name, shown, &err), &err))
        printf("ok %s %s", shown, region_stored_name(name, stored));
}

int main(void)
{
    char *line = NULL;
    size_t room = 0;
    while (getline(&line, &room, stdin) > 0) {
        char *arguments = line;
        line[strcspn(line, "\n")] = 0;
        const char *what = strsep(&arguments, " ");
        if (!arguments)
            return 2;
        if (strcmp(what, "url") == 0)
            read_url(arguments);
        else if (strcmp(what, "config") == 0)
            read_config(arguments);
        else if (strcmp(what, "open") == 0)
            open_file(arguments);
        else if (strcmp(what, "read") == 0)
            read_file(arguments);
        else if (strcmp(what, "verify") == 0)
            verify_file(arguments);
        else if (strcmp(what, "regions") == 0)
            read_regions(arguments);
        else if (strcmp(what, "place") == 0)
            place_region(arguments);
        else if (strcmp(what, "name") == 0)
            check_name(arguments);
        else if (strcmp(what, "type") == 0)
            printf("ok %" PRIu64, region_type_bytes(arguments));
        else if (strcmp(what, "typename") == 0)
            find_type(arguments);
        else
            take_frame(strcmp(what, "request") == 0, arguments);
        putchar('\n');
        fflush(stdout);
    }
    free(line);
    snapshot_reader_close(reader);
    return 0;
}
