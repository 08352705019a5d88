/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/grid_check.h"

#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/lock_guard.h"
#include "client/conn/identify.h"

/** A process that has accepted Hello. */
struct member {
    uint32_t node;
    uint64_t segment_id;
    const struct config_endpoint *address; /* borrowed from the configuration */
};

struct grid_check {
    const struct mcomp *grid;
    pthread_mutex_t lock;                   /* guards the fields below */
    uint32_t hash;                          /* addresses_hash of the node that was admitted last */
    struct member admitted[GRID_NODES_MAX]; /* the address is NULL if the node was not admitted */
    uint64_t refused[GRID_NODES_MAX];       /* segment ID of another grid's node, or 0 */
    pthread_t thread;
    bool has_thread, is_running;
    int cancel_fd;             /* owned; this and the next field are constant while is_running */
    struct member compared[2]; /* the new process, and an admitted one */
};

/** Returns true if either process expects the other one at an address where a third plays the same role. */
static bool are_two_grids(const struct grid_check *check)
{
    struct identify_query query = {.grid = check->grid, .cancel_fd = check->cancel_fd};
    struct identified_process found[2];
    for (int i = 0; i < 2; i++) {
        query.node = check->compared[!i].node;
        if (!identify_process(&query, check->compared[i].address, &found[i]))
            return false;
    }
    for (int i = 0; i < 2 && found[0].addresses_hash != found[1].addresses_hash; i++) {
        const struct config_endpoint *reported = config_endpoint_of(&found[!i].reported, found[i].process);
        if (identify_compare(&query, check->compared[i].address, &found[i], reported) == IDENTIFY_OTHER_GRID)
            return true;
    }
    return false;
}

static void *compare_main(void *arg)
{
    struct grid_check *check = arg;
    const struct member *candidate = &check->compared[0];
    bool is_foreign = are_two_grids(check);
    LOCK_GUARD(&check->lock);
    check->refused[candidate->node] = is_foreign ? candidate->segment_id : 0;
    if (!is_foreign)
        check->admitted[candidate->node] = *candidate;
    close(check->cancel_fd);
    check->is_running = false;
    return NULL;
}

/** Does nothing if a comparison is running, or resources are short: the next attempt to connect tries again. */
static void start_comparison_locked(struct grid_check *check, struct member candidate, struct member reference)
{
    sigset_t all, before;
    if (check->is_running)
        return;
    check->cancel_fd = eventfd(0, EFD_CLOEXEC);
    if (check->cancel_fd < 0)
        return;
    if (check->has_thread)
        pthread_join(check->thread, NULL);
    check->compared[0] = candidate;
    check->compared[1] = reference;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    check->has_thread = check->is_running = pthread_create(&check->thread, NULL, compare_main, check) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (!check->is_running)
        close(check->cancel_fd);
}

/** Returns an admitted node with which the new one must be compared, or NULL. */
static const struct member *find_reference_locked(const struct grid_check *check, const Mcomp__V1__HelloResult *hello)
{
    if (hello->addresses_hash == check->hash || hello->segment_id == check->admitted[hello->node].segment_id)
        return NULL;
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        if (node != hello->node && check->admitted[node].address)
            return &check->admitted[node];
    return NULL;
}

enum mcomp_status grid_check_admit(struct grid_check *check, const Mcomp__V1__HelloResult *hello,
                                   bool is_second_process, struct err *err)
{
    const struct config_node *addresses = config_addresses(&check->grid->config, hello->node);
    const struct member candidate = {hello->node, hello->segment_id,
                                     is_second_process ? &addresses->second_address : &addresses->address};
    if (!hello->addresses_hash || check->grid->follows_server || check->grid->impersonation)
        return MCOMP_OK;
    LOCK_GUARD(&check->lock);
    const struct member *reference = find_reference_locked(check, hello);
    if (!reference) {
        check->hash = hello->addresses_hash;
        check->admitted[hello->node] = candidate;
        return MCOMP_OK;
    }
    start_comparison_locked(check, candidate, *reference); /* also after a refusal, whose cause may be gone */
    if (check->refused[hello->node] != hello->segment_id)
        return err_set(err, MCOMP_UNAVAILABLE, "still checking that it belongs to the grid of node %" PRIu32,
                       reference->node);
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "it is not in the same grid as node %" PRIu32
                   " (%s): correct the addresses in the connection string or in mcomp.cfg",
                   reference->node, reference->address->text);
}

struct grid_check *grid_check_open(const struct mcomp *grid)
{
    struct grid_check *check = calloc(1, sizeof *check);
    if (!check)
        return NULL;
    check->grid = grid;
    pthread_mutex_init(&check->lock, NULL);
    return check;
}

void grid_check_close(struct grid_check *check)
{
    if (!check)
        return;
    pthread_mutex_lock(&check->lock);
    if (check->is_running)
        (void)eventfd_write(check->cancel_fd, 1);
    pthread_mutex_unlock(&check->lock);
    if (check->has_thread)
        pthread_join(check->thread, NULL);
    pthread_mutex_destroy(&check->lock);
    free(check);
}
