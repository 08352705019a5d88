/* SPDX-License-Identifier: Apache-2.0 */
/** The buffer that a client on a Unix socket may share with the server, to save the kernel's two copies of a long
 *  write. It holds only the data of a Write, or of an Execute with a single item.
 *
 *  The client can change the data at any time, so what the server reads there may differ from what it stores. Rights
 *  must never depend on it. Two checks do parse it, and both only guard against mistakes: the structure guard, which
 *  clients can turn off, and check_drop(), to which a plain Write is not subject. directory_change_check() does grant
 *  rights by what is written, and is safe because it demands two items. */
#ifndef SERVER_CONN_SHARED_BUFFER_H
#define SERVER_CONN_SHARED_BUFFER_H

#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "net/wire/wire.h"

#define SHARED_BUFFER_BYTES (4u << 20)

/** Like recv() without blocking. If a suitable file arrives with the bytes and *buffer is NULL, maps it there. */
ssize_t shared_buffer_receive(const uint8_t **buffer, int socket, void *to, size_t space);

/** Unmaps a buffer, which may be NULL. */
void shared_buffer_close(const uint8_t *buffer);

/** Turns a decoded WriteShared into a Write or an Execute, if its data is inside the buffer, which may be NULL.
 *  Otherwise it stays without an operation, and is refused. */
static inline void shared_buffer_resolve(const uint8_t *buffer, struct wire_request *request)
{
    if (__builtin_expect(!request->is_shared_write, 1))
        return;
    if (!buffer || request->operand >= SHARED_BUFFER_BYTES ||
        request->length > SHARED_BUFFER_BYTES - request->operand) {
        request->txn = NULL;
    } else if (request->txn) {
        request->op = WIRE_OP_EXECUTE;
        request->txn->items->data = buffer + request->operand;
    } else {
        request->op = WIRE_OP_WRITE;
        request->data = buffer + request->operand;
    }
}

/** Decodes the request in [body, end), and resolves it. Returns false if it is invalid, or if out of memory. */
static inline bool shared_buffer_decode(const uint8_t *buffer, struct wire_request *request, const uint8_t *body,
                                        const uint8_t *end, struct arena *arena)
{
    bool is_decoded = wire_request_decode(request, body, (size_t)(end - body), arena);
    shared_buffer_resolve(buffer, request);
    return is_decoded;
}

#endif
