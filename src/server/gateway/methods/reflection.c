/* SPDX-License-Identifier: Apache-2.0 */
/** The standard reflection service. Its versions v1 and v1alpha have the same messages. */
#include <string.h>

#include "base/varint.h"
#include "reflection.pb-c.h"
#include "server/gateway/methods/methods.h"

#define GRPC_INVALID_ARGUMENT 3
#define GRPC_NOT_FOUND 5
#define REQUEST(name) GRPC__REFLECTION__V1__SERVER_REFLECTION_REQUEST__MESSAGE_REQUEST_##name
#define RESPONSE(name) GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__MESSAGE_RESPONSE_##name##_RESPONSE

/* Each is a FileDescriptorSet with one file, which has one service and imports nothing. */
static const uint8_t api_descriptors[] = {
#embed "api.descriptor"
};
static const uint8_t health_descriptors[] = {
#embed "health.descriptor"
};
static const uint8_t reflection_descriptors[] = {
#embed "reflection.descriptor"
};

static const struct {
    const char *name;
    const uint8_t *descriptors;
    size_t bytes;
} services[] = {
    {"grpc.health.v1.Health", health_descriptors, sizeof health_descriptors},
    {"grpc.reflection.v1.ServerReflection", reflection_descriptors, sizeof reflection_descriptors},
    {"mcomp.api.v1.GridService", api_descriptors, sizeof api_descriptors},
};
#define SERVICE_COUNT (sizeof services / sizeof *services)

/* ---- descriptors ---- */

/** Field numbers of descriptor.proto. */
enum { FIELD_FILE = 1, FIELD_NAME = 1, FIELD_PACKAGE = 2 };

enum element_kind { NO_SYMBOL, ELEMENT_FILE, ELEMENT_MESSAGE, ELEMENT_ENUM, ELEMENT_SERVICE, ELEMENT_LEAF };

/** The kind of element in each field of a descriptor. */
static const enum element_kind children[ELEMENT_LEAF + 1][9] = {
    [ELEMENT_FILE] = {[4] = ELEMENT_MESSAGE, [5] = ELEMENT_ENUM, [6] = ELEMENT_SERVICE},
    [ELEMENT_MESSAGE] = {[2] = ELEMENT_LEAF /* field */,
                         [3] = ELEMENT_MESSAGE,
                         [4] = ELEMENT_ENUM,
                         [8] = ELEMENT_LEAF /* oneof */},
    [ELEMENT_ENUM] = {[2] = ELEMENT_LEAF /* value */},
    [ELEMENT_SERVICE] = {[2] = ELEMENT_LEAF /* method */},
};

/** Reads the next length-delimited field of a descriptor, whose other fields are all varints. Returns its number, or 0
 *  at the end. */
static uint64_t next_field(struct varint_cursor *in, ProtobufCBinaryData *contents)
{
    uint64_t tag, value;
    while (varint_take(in, &tag) && varint_take(in, &value)) {
        if ((tag & 7) != PROTOBUF_C_WIRE_TYPE_LENGTH_PREFIXED)
            continue;
        *contents = (ProtobufCBinaryData){value, (uint8_t *)in->at};
        in->at += value;
        return tag >> 3;
    }
    return 0;
}

static ProtobufCBinaryData find_field(ProtobufCBinaryData descriptor, uint64_t wanted)
{
    struct varint_cursor in = {descriptor.data, descriptor.data + descriptor.len};
    ProtobufCBinaryData contents;
    for (uint64_t number; (number = next_field(&in, &contents));)
        if (number == wanted)
            return contents;
    return (ProtobufCBinaryData){0};
}

static bool is_equal(ProtobufCBinaryData a, ProtobufCBinaryData b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

static bool has_member(ProtobufCBinaryData descriptor, enum element_kind kind, ProtobufCBinaryData symbol);

/** Returns true if the symbol, which is relative to the element's scope, names the element or something in it. */
static bool defines(ProtobufCBinaryData descriptor, enum element_kind kind, ProtobufCBinaryData symbol)
{
    ProtobufCBinaryData name = find_field(descriptor, kind == ELEMENT_FILE ? FIELD_PACKAGE : FIELD_NAME);
    if (kind != ELEMENT_FILE && is_equal(name, symbol))
        return true;
    if (kind == ELEMENT_ENUM)
        return has_member(descriptor, kind, symbol); /* values are siblings of their enum */
    return symbol.len > name.len && symbol.data[name.len] == '.' &&
           is_equal(name, (ProtobufCBinaryData){name.len, symbol.data}) &&
           has_member(descriptor, kind, (ProtobufCBinaryData){symbol.len - name.len - 1, symbol.data + name.len + 1});
}

static bool has_member(ProtobufCBinaryData descriptor, enum element_kind kind, ProtobufCBinaryData symbol)
{
    struct varint_cursor in = {descriptor.data, descriptor.data + descriptor.len};
    ProtobufCBinaryData child;
    for (uint64_t number; (number = next_field(&in, &child));)
        if (number < sizeof *children / sizeof **children && children[kind][number] != NO_SYMBOL &&
            defines(child, children[kind][number], symbol))
            return true;
    return false;
}

/** Returns the FileDescriptorProto of the file that has this name or defines this symbol. It is empty if there is
 *  none. */
static ProtobufCBinaryData find_file(ProtobufCBinaryData name, bool is_symbol)
{
    for (size_t i = 0; i < SERVICE_COUNT; i++) {
        ProtobufCBinaryData file =
            find_field((ProtobufCBinaryData){services[i].bytes, (uint8_t *)services[i].descriptors}, FIELD_FILE);
        if (is_symbol ? defines(file, ELEMENT_FILE, name) : is_equal(find_field(file, FIELD_NAME), name))
            return file;
    }
    return (ProtobufCBinaryData){0};
}

/* ---- responses ---- */

/** A response, and the messages that it may refer to. */
struct reply {
    Grpc__Reflection__V1__ServerReflectionResponse response;
    Grpc__Reflection__V1__FileDescriptorResponse files;
    Grpc__Reflection__V1__ExtensionNumberResponse extensions;
    Grpc__Reflection__V1__ListServiceResponse list;
    Grpc__Reflection__V1__ErrorResponse error;
    Grpc__Reflection__V1__ServiceResponse services[SERVICE_COUNT], *service_pointers[SERVICE_COUNT];
    ProtobufCBinaryData file;
};

static ProtobufCBinaryData string_field(const char *text)
{
    return (ProtobufCBinaryData){strlen(text), (uint8_t *)text};
}

static void reply_error(struct reply *reply, int32_t code, const char *message)
{
    grpc__reflection__v1__error_response__init(&reply->error);
    reply->error.error_code = code;
    reply->error.error_message = string_field(message);
    reply->response.message_response_case = RESPONSE(ERROR);
    reply->response.error_response = &reply->error;
}

static void reply_file(struct reply *reply, ProtobufCBinaryData name, bool is_symbol)
{
    reply->file = find_file(name, is_symbol);
    if (reply->file.len == 0) {
        reply_error(reply, GRPC_NOT_FOUND,
                    is_symbol ? "there is no such symbol: use a full name, such as mcomp.api.v1.GridService"
                              : "there is no such file");
        return;
    }
    grpc__reflection__v1__file_descriptor_response__init(&reply->files);
    reply->files.n_file_descriptor_proto = 1;
    reply->files.file_descriptor_proto = &reply->file;
    reply->response.message_response_case = RESPONSE(FILE_DESCRIPTOR);
    reply->response.file_descriptor_response = &reply->files;
}

static void reply_no_extensions(struct reply *reply, ProtobufCBinaryData type)
{
    if (find_file(type, true).len == 0) {
        reply_error(reply, GRPC_NOT_FOUND, "there is no such type");
        return;
    }
    grpc__reflection__v1__extension_number_response__init(&reply->extensions);
    reply->extensions.base_type_name = type;
    reply->response.message_response_case = RESPONSE(ALL_EXTENSION_NUMBERS);
    reply->response.all_extension_numbers_response = &reply->extensions;
}

static void reply_services(struct reply *reply)
{
    for (size_t i = 0; i < SERVICE_COUNT; i++) {
        grpc__reflection__v1__service_response__init(&reply->services[i]);
        reply->services[i].name = string_field(services[i].name);
        reply->service_pointers[i] = &reply->services[i];
    }
    grpc__reflection__v1__list_service_response__init(&reply->list);
    reply->list.n_service = SERVICE_COUNT;
    reply->list.service = reply->service_pointers;
    reply->response.message_response_case = RESPONSE(LIST_SERVICES);
    reply->response.list_services_response = &reply->list;
}

/* ---- the stream ---- */

static void on_request(void *rpc, const ProtobufCMessage *message)
{
    const Grpc__Reflection__V1__ServerReflectionRequest *request =
        (const Grpc__Reflection__V1__ServerReflectionRequest *)message;
    struct reply reply = {.response = GRPC__REFLECTION__V1__SERVER_REFLECTION_RESPONSE__INIT};
    if (!request) {
        rpc_end_stream(rpc);
        return;
    }
    reply.response.valid_host = request->host;
    reply.response.original_request = (Grpc__Reflection__V1__ServerReflectionRequest *)request;
    switch (request->message_request_case) {
    case REQUEST(FILE_BY_FILENAME):
        reply_file(&reply, request->file_by_filename, false);
        break;
    case REQUEST(FILE_CONTAINING_SYMBOL):
        reply_file(&reply, request->file_containing_symbol, true);
        break;
    case REQUEST(FILE_CONTAINING_EXTENSION):
        reply_error(&reply, GRPC_NOT_FOUND, "there are no extensions");
        break;
    case REQUEST(ALL_EXTENSION_NUMBERS_OF_TYPE):
        reply_no_extensions(&reply, request->all_extension_numbers_of_type);
        break;
    case REQUEST(LIST_SERVICES):
        reply_services(&reply);
        break;
    default:
        reply_error(&reply, GRPC_INVALID_ARGUMENT, "the request is empty: set one field of message_request");
    }
    if (!rpc_send(rpc, &reply.response.base, NULL, NULL))
        rpc_fail_no_memory(rpc);
}

static void on_interrupt(void *rpc)
{
    rpc_fail(rpc, MCOMP_UNAVAILABLE, "the node is shutting down: call another one");
}

void handle_reflection(struct rpc *rpc, const ProtobufCMessage *request)
{
    if (rpc_is_interrupted(rpc)) {
        on_interrupt(rpc);
        return;
    }
    rpc_on_receive(rpc, on_request, rpc);
    rpc_on_interrupt(rpc, on_interrupt, rpc);
    on_request(rpc, request);
}
