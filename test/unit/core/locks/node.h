/* SPDX-License-Identifier: Apache-2.0 */
/** Test fixture: a node's lock words and its lock owner table, without a server. */
#ifndef TEST_OWNER_NODE_H
#define TEST_OWNER_NODE_H

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "core/locks/lockmgr.h"

#define MS UINT64_C(1000000)
#define SECOND (1000 * MS)
#define WORDS 4u

/** The results delivered to a waiting request. */
struct reply {
    int count;
    enum lockmgr_result result;
    struct lockmgr_grant taken;
    struct lockmgr_lock_info view;
    struct lockmgr_holder holders[LOCKMGR_REPLY_MAX > 32 ? 32 : LOCKMGR_REPLY_MAX];
};

struct node {
    struct lockmgr *owners;
    uint64_t now_ns, word[WORDS], memory, numbers;
    bool frozen;   /* if true, lock words cannot be written */
    bool locked;   /* if true, lock words can be neither read nor written */
    bool replaced; /* the memory was replaced since the previous server ran */
    uint32_t changes;
    uint64_t bytes_max; /* memory limit of the server, or 0 for 1 MiB */
};

static inline bool node_read(void *arg, uint64_t address, uint64_t *found)
{
    struct node *node = arg;
    *found = node->word[address / 8];
    return !node->locked;
}

static inline bool node_swap(void *arg, uint64_t address, uint64_t *found, uint64_t desired)
{
    struct node *node = arg;
    uint64_t *word = &node->word[address / 8];
    if (node->frozen || node->locked)
        return false;
    if (*word == *found) {
        node->changes += *word != desired;
        *word = desired;
    } else {
        *found = *word;
    }
    return true;
}

/** Reserves fencing numbers. As in a segment, reservations survive a server restart. */
static inline uint64_t node_reserve(void *arg, uint64_t minimum, uint64_t count)
{
    struct node *node = arg;
    uint64_t first = minimum > node->numbers ? minimum : node->numbers + 1;
    node->numbers = first + count - 1;
    return first;
}

/** Starts or restarts the simulated server, keeping the node's memory. */
static inline void node_start(struct node *node, struct lockmgr_callbacks calls, uint64_t grace_ns)
{
    struct err err;
    calls.swap = node_swap;
    calls.read = node_read;
    calls.reserve = node_reserve;
    calls.arg = node;
    struct lockmgr_options options = {.callbacks = calls,
                                      .memory_id = node->memory,
                                      .utc_ns = 1800000000u * SECOND + node->now_ns,
                                      .grace_ns = grace_ns,
                                      .replaced = node->replaced,
                                      .bytes_max = node->bytes_max ? node->bytes_max : 1 << 20,
                                      .seed = 12345};
    lockmgr_close(node->owners);
    assert_int_equal(lockmgr_open(&node->owners, &options, node->now_ns, &err), MCOMP_OK);
}

/** Advances the clock by `ns`, calling lockmgr_tick() at each deadline. */
static inline void node_advance(struct node *node, uint64_t ns)
{
    uint64_t end_ns = node->now_ns + ns;
    while (lockmgr_next_due_ns(node->owners) <= end_ns) {
        if (lockmgr_next_due_ns(node->owners) > node->now_ns)
            node->now_ns = lockmgr_next_due_ns(node->owners);
        lockmgr_tick(node->owners, node->now_ns);
    }
    node->now_ns = end_ns;
}

#endif
