/* SPDX-License-Identifier: Apache-2.0 */
/** Traces each step of the client's state machines, for tests that set queue->trace. Costs one pointer check when
 *  disabled. */
#ifndef CLIENT_TRACE_H
#define CLIENT_TRACE_H

#include "client/engine.h"

#define TRACE(queue, ...)                                \
    do {                                                 \
        if (__builtin_expect((queue)->trace != NULL, 0)) \
            trace_line((queue), __VA_ARGS__);            \
    } while (0)

/** Traces an event of a piece, as in "read 1 to node 0: waits". The number is the piece's slot index; the lowest free
 *  one is reused. */
#define TRACE_PIECE(piece, what)                                                        \
    TRACE((piece)->conn->queue, "%s %u to node %u: %s", operations[(piece)->kind].name, \
          (unsigned)((piece)->id >> ID_GENERATION_BITS), (unsigned)(piece)->conn->node, (what))

void trace_line(const struct mcomp_queue *queue, const char *format, ...) PRINTF_LIKE(2, 3);

#endif
