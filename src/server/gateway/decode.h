/* SPDX-License-Identifier: Apache-2.0 */
/** Decodes and validates a request in one pass, driven by protobuf-c's descriptors. Unlike protobuf-c's own decoder, it
 *  copies no bytes, stops at the first unknown field, and bounds the work and memory that a message can cause. */
#ifndef SERVER_GATEWAY_DECODE_H
#define SERVER_GATEWAY_DECODE_H

#include <protobuf-c/protobuf-c.h>

#include "base/err.h"

#define DECODE_FIELDS_MAX 50000u /* at all depths; each element of a packed field counts */
/* in the descriptor of a bytes field that is a string in the .proto; set by cmake/CompileService.cmake */
#define FIELD_FLAG_TEXT 0x10000u

/** Decodes a proto3 message whose types are among those that the gateway's services use. Its bytes fields point into
 *  `data`, and the rest comes from `allocator`, which must be an arena: nothing is freed.
 *  Errors: INTERNAL, which is gRPC's status for malformed messages; UNIMPLEMENTED for an unknown field or enum value;
 *  INVALID_ARGUMENT for a negative number, or a string that is not UTF-8; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status decode_request(ProtobufCMessage **request, const ProtobufCMessageDescriptor *descriptor,
                                            const uint8_t *data, size_t bytes, const ProtobufCAllocator *allocator,
                                            struct err *err);

#endif
