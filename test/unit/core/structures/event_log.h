/* SPDX-License-Identifier: Apache-2.0 */
/** An event log in plain memory, which appends and reads the way a node does. */
#ifndef TEST_STRUCTURES_EVENT_LOG_H
#define TEST_STRUCTURES_EVENT_LOG_H

#include <stdlib.h>
#include <string.h>

#include "core/structures/event_log.h"

struct event_log {
    uint8_t *bytes;            /* Owned. */
    uint64_t length, capacity; /* Current length of the region, and the length to which it can grow. */
    struct dict dict;
    uint64_t number;         /* Number of the last appended entry. */
    uint32_t block_switches; /* How often the log has advanced to another block. */
};

/** Parses the log's header again. Returns false if it is damaged. */
static inline bool event_log_reload(struct event_log *log)
{
    struct err err;
    return dict_parse_header(log->bytes, log->length, &log->dict, &err) == MCOMP_OK && log->dict.is_log;
}

static inline void event_log_open(struct event_log *log, uint64_t length, uint64_t capacity)
{
    *log = (struct event_log){.bytes = calloc(1, capacity), .length = length, .capacity = capacity};
    MC_ASSERT(log->bytes && dict_init_log_header(log->bytes, length, 0, 7) && event_log_reload(log));
}

static inline uint8_t *event_log_block(const struct event_log *log, uint32_t block)
{
    MC_ASSERT(block < log->dict.blocks && dict_block_offset(&log->dict, block) + DICT_BLOCK_BYTES <= log->length);
    return log->bytes + dict_block_offset(&log->dict, block);
}

static inline enum dict_status event_log_next_block(struct event_log *log)
{
    struct events_block_header closed, opened;
    const struct events_ring ring = events_next_block(&log->dict);
    enum dict_status status = events_advance(event_log_block(log, log->dict.current), &closed, &opened);
    if (status != DICT_DONE)
        return status;
    memcpy(event_log_block(log, log->dict.current), &closed, sizeof closed);
    memcpy(event_log_block(log, ring.current), &opened, sizeof opened);
    memcpy(log->bytes + EVENTS_RING_AT, &ring, sizeof ring);
    log->block_switches++;
    return event_log_reload(log) ? DICT_DONE : DICT_DAMAGED;
}

/** Appends a value. Returns DICT_REFUSED or DICT_DAMAGED if the log is damaged. */
static inline enum dict_status event_log_append(struct event_log *log, const struct dict_value *value, uint64_t now_ms)
{
    struct events_change change;
    uint8_t *block = event_log_block(log, log->dict.current);
    enum dict_status status = events_append(block, value, now_ms, &change);
    if (status == DICT_NO_SPACE) {
        status = event_log_next_block(log);
        return status == DICT_DONE ? event_log_append(log, value, now_ms) : status;
    }
    for (uint32_t i = 0; status == DICT_DONE && i < EVENTS_STORES; i++) {
        MC_ASSERT(change.store[i].at <= DICT_BLOCK_BYTES &&
                  change.store[i].bytes <= DICT_BLOCK_BYTES - change.store[i].at);
        if (change.store[i].bytes > 0)
            memcpy(block + change.store[i].at, change.store[i].data, change.store[i].bytes);
    }
    log->number = status == DICT_DONE ? change.number : log->number;
    return status;
}

static inline bool event_log_read_header(void *arg, uint32_t block, uint8_t header[DICT_BLOCK_HEADER_BYTES])
{
    memcpy(header, event_log_block(arg, block), DICT_BLOCK_HEADER_BYTES);
    return true;
}

#endif
