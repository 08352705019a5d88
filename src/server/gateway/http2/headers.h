/* SPDX-License-Identifier: Apache-2.0 */
/** The formats of gRPC's header values. */
#ifndef SERVER_GATEWAY_HTTP2_HEADERS_H
#define SERVER_GATEWAY_HTTP2_HEADERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define GRPC_STATUS_TEXT_BYTES 2048u /* Stock clients accept 8 KiB of trailers. */
#define GRPC_TIMEOUT_MS_MAX INT32_MAX

/** Parses grpc-timeout, such as "250m". Rounds up, and returns at most GRPC_TIMEOUT_MS_MAX. Returns false if the value
 *  is malformed. */
MUST_CHECK bool grpc_parse_timeout(const uint8_t *value, size_t bytes, uint32_t *timeout_ms);

/** Returns true if content-type names gRPC with protobuf messages. */
bool grpc_is_content_type(const uint8_t *value, size_t bytes);

/** Percent-encodes text for grpc-message, and truncates it between characters. Bytes that are not UTF-8 become '?'.
 *  Returns the length, without the NUL. */
size_t grpc_encode_status_text(char out[GRPC_STATUS_TEXT_BYTES], const char *text);

#endif
