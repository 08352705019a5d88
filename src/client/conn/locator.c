/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/locator.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "base/clock.h"
#include "client/conn/identify.h"
#include "client/conn/route.h"
#include "config/endpoint.h"
#include "config/file_status.h"

#define FIRST_SEARCH_NS UINT64_C(1000000000) /* from the first failure to the first search */
#define SEARCH_PAUSE_NS UINT64_C(2000000000)
#define PROCESSES_PER_SEARCH 3u

enum mismatch { MISMATCH_NONE, MISMATCH_SUSPECTED, MISMATCH_CONFIRMED };

struct node_state {
    uint64_t due_ns;        /* earliest time of the next search; 0 while the node works */
    const char *moved_from; /* borrowed from the configuration; the previous address, until the node is reached again */
    enum mismatch mismatch;
    bool was_reached;
};

/** One search for a node. Only its thread uses it. */
struct search {
    struct identify_query query;
    bool after_mismatch;
    bool has_report;   /* a process has reported addresses that are valid in this network */
    bool is_in_tunnel; /* a process has reported addresses for another network */
};

struct locator {
    struct mcomp *grid;
    char *seeds;                 /* owned; the address list, or NULL if the handle has a file */
    char *path;                  /* owned; absolute path of the file, or NULL if it cannot be reread */
    _Atomic uint32_t first_hash; /* the first HelloResult.addresses_hash other than 0 */
    _Atomic bool is_closing;
    uint32_t rotation; /* selects the next process to query */
    struct search search;
    pthread_mutex_t lock; /* guards the fields below */
    pthread_t thread;
    bool has_thread, is_searching;
    int cancel_fd; /* owned; valid while is_searching */
    struct node_state node[GRID_NODES_MAX];
};

/* ---- searching ---- */

static bool leads_to(const struct locator *locator, const struct config_endpoint *address, enum config_process process)
{
    struct identified_process found;
    return !locator->is_closing && identify_process(&locator->search.query, address, &found) &&
           found.node == locator->search.query.node && found.process == process;
}

/** Gives a process a new address if it responds there, unless its current one works. Returns true if it did. */
static bool try_address(struct locator *locator, enum config_process process, const struct config_endpoint *address)
{
    uint32_t node = locator->search.query.node;
    const struct config_endpoint *current = config_endpoint_of(config_addresses(&locator->grid->config, node), process);
    if (strcmp(address->text, current->text) == 0 || !leads_to(locator, address, process) ||
        (!locator->search.after_mismatch && leads_to(locator, current, process)) ||
        !route_set_address(locator->grid, node, process, address))
        return false;
    LOCK_GUARD(&locator->lock);
    if (current->port && locator->node[node].due_ns)
        locator->node[node].moved_from = current->text;
    return true;
}

static bool try_addresses(struct locator *locator, const struct config_node *addresses)
{
    bool has_home_moved = try_address(locator, CONFIG_HOME, &addresses->address);
    return try_address(locator, CONFIG_SECOND, &addresses->second_address) || has_home_moved;
}

static bool try_file(struct locator *locator)
{
    struct config file;
    struct stat info;
    struct err err;
    uint32_t node = locator->search.query.node;
    if (!locator->path || !config_stat(locator->path, &info) || !S_ISREG(info.st_mode) ||
        config_load_client(&file, locator->path, &err) != MCOMP_OK)
        return false;
    bool has_moved = node < config_listed_nodes(&file) && try_addresses(locator, &file.node[node]);
    config_free(&file);
    return has_moved;
}

/** Tries the addresses that a process has reported. A file overrides them until the grid's addresses change. */
static bool try_report(struct locator *locator, const struct config_endpoint *address,
                       const struct identified_process *source)
{
    struct search *search = &locator->search;
    if (!source->addresses_hash || search->is_in_tunnel ||
        (!locator->seeds && source->addresses_hash == locator->first_hash))
        return false;
    search->has_report = identify_compare(&search->query, address, source, &source->own_address) == IDENTIFY_SAME;
    search->is_in_tunnel = !search->has_report;
    return search->has_report && try_addresses(locator, &source->reported);
}

/** Queries known processes in rotation, until one responds. */
static bool try_processes(struct locator *locator)
{
    const struct config *config = &locator->grid->config;
    uint32_t count = config_node_count(config);
    for (uint32_t i = 0; i < PROCESSES_PER_SEARCH && i < count && !locator->is_closing; i++) {
        uint32_t turn = locator->rotation++;
        const struct config_node *other = config_addresses(config, (locator->search.query.node + 1 + turn) % count);
        const struct config_endpoint *address =
            turn / count % 2 && other->second_address.port ? &other->second_address : &other->address;
        struct identified_process source;
        if (identify_process(&locator->search.query, address, &source))
            return try_report(locator, address, &source);
    }
    return false;
}

static bool is_in_use(const struct config *config, const struct config_endpoint *address)
{
    for (uint32_t node = 0; node < config_listed_nodes(config); node++) {
        const struct config_node *addresses = config_addresses(config, node);
        if (strcmp(addresses->address.text, address->text) == 0 ||
            strcmp(addresses->second_address.text, address->text) == 0)
            return true;
    }
    return false;
}

static bool try_seeds(struct locator *locator)
{
    const struct search *search = &locator->search;
    for (const char *at = locator->seeds; at && *at && !locator->is_closing; at += strspn(at, ADDRESS_SEPARATORS)) {
        struct config_endpoint seed;
        struct identified_process found;
        char text[sizeof seed.text];
        size_t bytes = strcspn(at, ADDRESS_SEPARATORS);
        snprintf(text, sizeof text, "%.*s", (int)bytes, at);
        at += bytes;
        if (endpoint_parse(&seed, text, NULL) != MCOMP_OK ||
            (search->has_report && is_in_use(&locator->grid->config, &seed)) ||
            !identify_process(&search->query, &seed, &found))
            continue;
        if ((!search->has_report && try_report(locator, &seed, &found)) ||
            (found.node == search->query.node && try_address(locator, found.process, &seed)))
            return true;
    }
    return false;
}

/** Returns true if exactly one of a node's two addresses is right. That process may be about to take over. */
static bool may_fail_over(const struct locator *locator)
{
    const struct config_node *addresses = config_addresses(&locator->grid->config, locator->search.query.node);
    return addresses->second_address.port && leads_to(locator, &addresses->address, CONFIG_HOME) !=
                                                 leads_to(locator, &addresses->second_address, CONFIG_SECOND);
}

static bool may_query_grid(const struct locator *locator)
{
    return locator->seeds || locator->first_hash;
}

static void *search_main(void *arg)
{
    struct locator *locator = arg;
    struct node_state *state = &locator->node[locator->search.query.node];
    bool has_moved = !locator->grid->follows_server &&
                     (try_file(locator) || (may_query_grid(locator) && (try_processes(locator) || try_seeds(locator))));
    bool is_confirmed = !has_moved && locator->search.after_mismatch && !may_fail_over(locator);
    LOCK_GUARD(&locator->lock);
    if (has_moved)
        state->mismatch = MISMATCH_NONE;
    else if (is_confirmed && state->mismatch == MISMATCH_SUSPECTED)
        state->mismatch = MISMATCH_CONFIRMED;
    if (state->due_ns)
        state->due_ns = clock_mono_ns() + SEARCH_PAUSE_NS;
    close(locator->cancel_fd);
    locator->is_searching = false;
    return NULL;
}

/** Starts a search if one is due. If resources are short, the next failure tries again. */
static void start_search_locked(struct locator *locator, uint32_t node)
{
    sigset_t all, before;
    if (locator->is_searching || clock_mono_ns() < locator->node[node].due_ns)
        return;
    locator->cancel_fd = eventfd(0, EFD_CLOEXEC);
    if (locator->cancel_fd < 0)
        return;
    if (locator->has_thread)
        pthread_join(locator->thread, NULL);
    locator->search = (struct search){.query = {.grid = locator->grid, .node = node, .cancel_fd = locator->cancel_fd},
                                      .after_mismatch = locator->node[node].mismatch != MISMATCH_NONE};
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    locator->has_thread = locator->is_searching = pthread_create(&locator->thread, NULL, search_main, locator) == 0;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (!locator->is_searching)
        close(locator->cancel_fd);
}

/* ---- reports from connections ---- */

/** Returns false for handles that are meant for fixed addresses, or that follow a server and resolve names anyway. */
static bool is_enabled(const struct mcomp *grid)
{
    return !grid->discovery && !grid->targets_processes && !grid->impersonation &&
           (!grid->follows_server || grid->address_cache);
}

void locator_record_success(struct locator *locator, uint32_t node, const Mcomp__V1__HelloResult *hello)
{
    const struct config_node *known = config_addresses(&locator->grid->config, node);
    struct config_endpoint second;
    atomic_compare_exchange_strong(&locator->first_hash, &(uint32_t){0}, hello->addresses_hash);
    if (hello->addresses_hash && !locator->grid->follows_server && !known->second_address.port &&
        hello->second_address[0] && strcmp(hello->address, known->address.text) == 0 &&
        endpoint_parse(&second, hello->second_address, NULL) == MCOMP_OK)
        (void)route_set_address(locator->grid, node, CONFIG_SECOND, &second);
    LOCK_GUARD(&locator->lock);
    locator->node[node] = (struct node_state){.was_reached = true};
}

void locator_record_failure(struct locator *locator, uint32_t node)
{
    if (!is_enabled(locator->grid))
        return;
    LOCK_GUARD(&locator->lock);
    bool may_be_outdated = locator->seeds && !locator->node[node].was_reached &&
                           !config_addresses(&locator->grid->config, node)->second_address.port;
    if (!locator->node[node].due_ns)
        locator->node[node].due_ns = clock_mono_ns() + (may_be_outdated ? 0 : FIRST_SEARCH_NS);
    start_search_locked(locator, node);
}

bool locator_record_mismatch(struct locator *locator, uint32_t node)
{
    struct node_state *state = &locator->node[node];
    if (!is_enabled(locator->grid) ||
        !(may_query_grid(locator) || config_addresses(&locator->grid->config, node)->second_address.port))
        return false;
    LOCK_GUARD(&locator->lock);
    if (state->mismatch == MISMATCH_NONE) {
        state->mismatch = MISMATCH_SUSPECTED;
        state->due_ns = clock_mono_ns();
    }
    start_search_locked(locator, node);
    return state->mismatch == MISMATCH_SUSPECTED;
}

void locator_append_remedy(struct locator *locator, uint32_t node, struct err *err)
{
    LOCK_GUARD(&locator->lock);
    if (locator->node[node].moved_from) {
        err_append(err, "; attempts failed at ");
        err_append(err, locator->node[node].moved_from);
        err_append(err, ", from which the node has moved");
        return;
    }
    if (locator->node[node].was_reached || locator->grid->follows_server || !may_query_grid(locator))
        return;
    err_append(err, "; if the node is running, ");
    err_append(err, locator->seeds
                        ? "check its address; a client in another network needs its outside_address"
                        : "check its address in this client's mcomp.cfg, or set MCOMP_URL to an outside address");
}

/* ---- opening and closing ---- */

/** Returns an absolute copy of the path, or NULL. Symbolic links stay, since a new file may replace their target. */
static char *make_absolute(const char *path)
{
    char directory[CONFIG_PATH_BYTES], *result;
    if (path[0] == '/')
        return strdup(path);
    return getcwd(directory, sizeof directory) && asprintf(&result, "%s/%s", directory, path) >= 0 ? result : NULL;
}

struct locator *locator_open(struct mcomp *grid)
{
    const char *path = grid->config.path;
    bool is_descriptor = strncmp(path, "/dev/fd/", 8) == 0 || strncmp(path, "/proc/", 6) == 0;
    struct locator *locator = calloc(1, sizeof *locator);
    if (!locator)
        return NULL;
    locator->grid = grid;
    locator->path = is_descriptor ? NULL : make_absolute(path);
    pthread_mutex_init(&locator->lock, NULL);
    return locator;
}

bool locator_set_seeds(struct locator *locator, const char *addresses)
{
    free(locator->path);
    locator->path = NULL;
    locator->seeds = strdup(addresses);
    return locator->seeds != NULL;
}

void locator_close(struct locator *locator)
{
    if (!locator)
        return;
    locator->is_closing = true;
    pthread_mutex_lock(&locator->lock);
    if (locator->is_searching)
        (void)eventfd_write(locator->cancel_fd, 1);
    pthread_mutex_unlock(&locator->lock);
    if (locator->has_thread)
        pthread_join(locator->thread, NULL);
    pthread_mutex_destroy(&locator->lock);
    free(locator->seeds);
    free(locator->path);
    free(locator);
}
