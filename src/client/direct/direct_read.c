/* SPDX-License-Identifier: Apache-2.0 */
#include "client/direct/direct_read.h"

#include <stdlib.h>
#include <string.h>

#include "mcomp_look.h"

#define SHORT_TRIES 200              /* beside a writer; all of them in vain take a tenth of the time of a request */
#define LONG_TRIES 2
#define SHORT_BYTES 8192u            /* longer copies would too often be in vain beside writers */

struct kept {
    struct reader reader; /* first */
    uint64_t id;          /* of the memory */
    struct kept *next;
};

/* ---- opening and closing ---- */

enum mcomp_status local_is_wanted(const char *variable, bool otherwise, bool *wanted, struct mcomp_error *error)
{
    const char *value = getenv(variable);
    bool says_no = value && strcmp(value, "no") == 0, says_yes = value && strcmp(value, "yes") == 0;
    *wanted = says_yes || (otherwise && !says_no);
    if (says_no || says_yes || !value || !*value)
        return MCOMP_OK;
    return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the environment variable %s must be yes or no", variable);
}

enum mcomp_status local_open(struct mcomp *grid, bool remote_only, struct mcomp_error *error)
{
    bool wanted;
    atomic_store(&grid->only_reader, &reader_none);
    for (uint32_t node = 0; node <= GRID_NODES_MAX; node++)
        atomic_store_explicit(&grid->reader[node], &reader_none, memory_order_relaxed);
    enum mcomp_status status = local_is_wanted("MCOMP_LOCAL", true, &wanted, error);
    if (status != MCOMP_OK || !wanted || remote_only)
        return status;
    struct local *made = calloc(1, sizeof *made);
    if (!made)
        return error_memory(error);
    pthread_mutex_init(&made->lock, NULL);
    grid->local = made;
    return MCOMP_OK;
}

void local_close(struct local *local)
{
    if (!local)
        return;
    for (struct kept *kept = local->kept, *next; kept; kept = next) {
        next = kept->next;
        reader_close(&kept->reader);
        free(kept);
    }
    pthread_mutex_destroy(&local->lock);
    free(local);
}

/* ---- which nodes are local ---- */

/** Map the memory that the node has told of. NULL: it is not here, or not for us. */
static struct kept *map_node(const struct mcomp *grid, uint32_t node, uint64_t id, uint64_t allowed)
{
    struct kept *made = calloc(1, sizeof *made);
    if (!made)
        return NULL;
    made->id = id;
    if (reader_open(&made->reader, grid->config.grid, node, id, !grid->config.security.on) && reader_accept(&made->reader, allowed))
        return made;
    reader_close(&made->reader);
    free(made);
    return NULL;
}

static struct kept *kept_of(struct mcomp *grid, uint32_t node)
{
    struct reader *reader = atomic_load(&grid->reader[node]);
    return reader == &reader_none ? NULL : (struct kept *)(void *)reader;
}

static void set_reader(struct mcomp *grid, uint32_t node, struct reader *reader)
{
    struct reader *only = &reader_none;
    uint32_t readers = 0;
    atomic_store(&grid->reader[node], reader);
    for (uint32_t i = 0; i < grid->config.nodes; i++) {
        struct reader *other = atomic_load(&grid->reader[i]);
        if (other != &reader_none) {
            only = other;
            readers++;
        }
    }
    atomic_store(&grid->only_reader, readers == 1 ? only : &reader_none);
}

/* Other threads may be reading. */
static void forget(struct mcomp *grid, uint32_t node, struct kept *kept)
{
    set_reader(grid, node, &reader_none);
    reader_release(&kept->reader);
}

void local_offer(struct mcomp *grid, uint32_t node, uint64_t id, uint64_t allowed)
{
    struct local *local = grid->local;
    if (!local)
        return;
    LOCK_GUARD(&local->lock);
    struct kept *kept = kept_of(grid, node);
    if (kept && (kept->id != id || allowed == 0)) {
        forget(grid, node, kept);
        kept = NULL;
    }
    if (kept) {
        (void)reader_accept(&kept->reader, allowed); /* unless another server has come meanwhile, whose answer is on its way to us */
    } else if (allowed != 0 && (kept = map_node(grid, node, id, allowed))) {
        kept->next = local->kept;
        local->kept = kept;
        set_reader(grid, node, &kept->reader);
    }
}

void local_look_again(struct mcomp *grid, uint32_t node)
{
    if (reader_follow(atomic_load(&grid->reader[node])))
        return;
    struct local *local = grid->local;
    LOCK_GUARD(&local->lock);
    struct kept *kept = kept_of(grid, node);
    if (kept && !reader_follow(&kept->reader) && reader_is_deleted(grid->config.grid, node, kept->id))
        forget(grid, node, kept);
}

int mcomp_node_is_local(struct mcomp *grid, uint32_t node)
{
    return node < grid->config.nodes && reader_follow(atomic_load(&grid->reader[node]));
}

int mcomp_node_uses_unix(struct mcomp *grid, uint32_t node)
{
    return node < grid->config.nodes && atomic_load_explicit(&grid->by_unix[node], memory_order_relaxed);
}

/* ---- reading ---- */

static bool read_at_once(struct reader *reader, uint64_t offset, void *buffer, uint64_t length)
{
    for (int tries = length <= SHORT_BYTES ? SHORT_TRIES : LONG_TRIES; tries > 0; tries--) {
        enum reader_outcome outcome = reader_read_long(reader, offset, length, buffer);
        if (outcome == READER_DONE)
            return true;
        if (outcome == READER_LOCKED || (outcome == READER_CHANGED && !reader_follow(reader)))
            return false;
    }
    return false;
}

bool local_read_slowly(struct mcomp *grid, uint64_t address, void *buffer, uint64_t length)
{
    uint64_t offset, most = grid->config.server.max_message; /* what is longer need not be of one instant */
    if (!grid->local || length == 0 || !split_in_grid(grid->bytes, address, length))
        return false;
    uint32_t node = (uint32_t)split_place(&grid->segment, address, &offset);
    struct reader *reader = atomic_load(&grid->reader[node]);
    if (reader == &reader_none || length > grid->segment.bytes - offset)
        return false;
    for (uint64_t done = 0, part; done < length; done += part) {
        part = length - done < most ? length - done : most;
        if (!read_at_once(reader, offset + done, (uint8_t *)buffer + done, part)) {
            local_look_again(grid, node);
            return false;
        }
    }
    return true;
}
