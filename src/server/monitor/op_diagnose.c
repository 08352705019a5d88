/* SPDX-License-Identifier: Apache-2.0 */
/** The Diagnose request: checks for common problems, such as unreachable nodes, from this node's point of view. */
#include "server/monitor/op_diagnose.h"

#include <mntent.h>
#include <stdio.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/statvfs.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/text.h"
#include "config/addresses.h"
#include "core/regions/place.h"
#include "net/link/dialler.h"
#include "server/names/local_directory.h"
#include "server/request/execute.h"
#include "server/txn/txn_peers.h"
#include "storage/segment/prefault.h"

#define PEER_TEXT_BYTES 160u
#define HELLO_REPLY_BYTES 1024u
/* default time for probing all nodes; a request with a timeout gets half of its timeout */
#define PROBE_DEFAULT_MS 2000u
#define PROBE_MAX_MS 10000u /* upper limit, since the probe blocks a worker */
#define SHARED_MEMORY "/dev/shm"

/** The result of probing one node. */
struct peer_result {
    Mcomp__V1__PeerState state;
    char problem[PEER_TEXT_BYTES];
    bool is_selected, is_done;
};

/** Sends Hello to all selected nodes at once, on a private event loop. */
struct probe {
    uint32_t nodes;
    struct dialler dialler;
    struct arena *arena;
    struct peer_result *peers; /* indexed by node */
    uint32_t pending;          /* number of peers without a result yet */
};

uint64_t diagnose_reply_size(const struct wire_request *request)
{
    if (request->full->diagnose->layout)
        return REPLY_SMALL_BYTES + (uint64_t)GRID_NODES_MAX * (2 * CONFIG_HOST_BYTES + 32u);
    return REPLY_SMALL_BYTES + (uint64_t)GRID_NODES_MAX * (PEER_TEXT_BYTES + 32u);
}

/* ---- probing the other nodes ---- */

/** Records the first result for a node. `problem` is NULL if the node accepted the Hello. */
static void finish_peer(struct probe *probe, uint32_t node, const char *problem)
{
    struct peer_result *peer = &probe->peers[node];
    if (peer->is_done)
        return;
    peer->is_done = true;
    if (problem) {
        size_t fits = strnlen(problem, sizeof peer->problem - 1);
        snprintf(peer->problem, sizeof peer->problem, "%.*s", (int)(problem[fits] ? text_whole(problem, fits) : fits),
                 problem);
        peer->state.problem = peer->problem;
    } else {
        peer->state.round_trip_ns = dialler_connect_ns(&probe->dialler, node);
    }
    if (--probe->pending == 0)
        ev_break(probe->dialler.loop, EVBREAK_ALL);
}

static struct outgoing *hello_cb(void *arg, uint32_t node)
{
    const struct probe *probe = arg;
    return txn_peers_build_hello(probe->dialler.config, node);
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct probe *probe = arg;
    struct wire_response response;
    struct err err;
    if (!wire_response_decode(&response, body, bytes, probe->arena)) {
        err_set(&err, MCOMP_INTERNAL, "another program answers there");
        dialler_refuse(&probe->dialler, node, &err);
    } else if (response.status != MCOMP_OK) { /* the dialler goes on to the node's other process */
        err_set(&err, MCOMP_UNAVAILABLE, "%.*s", (int)response.message_bytes, response.message ? response.message : "");
        dialler_refuse(&probe->dialler, node, &err);
    } else if (dialler_is_greeting(&probe->dialler, node)) {
        dialler_accept(&probe->dialler, node);
        finish_peer(probe, node, NULL);
    }
}

static void lost_cb(void *arg, uint32_t node, const struct err *err)
{
    finish_peer(arg, node, err->text);
}

static void timeout_cb(struct ev_loop *loop, ev_timer *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

static void run_probe(struct probe *probe, double timeout_s)
{
    struct dialler *dialler = &probe->dialler;
    ev_timer timeout;
    /* split the timeout, so that there is time to try the node's other process */
    dialler->address_timeout_s = 0.9 * timeout_s / dialler->config->copies;
    for (uint32_t node = 0; node < probe->nodes; node++)
        if (probe->peers[node].is_selected)
            dialler_connect(dialler, node);
    ev_timer_init(&timeout, timeout_cb, timeout_s, 0.);
    ev_timer_start(dialler->loop, &timeout);
    ev_run(dialler->loop, 0);
    ev_timer_stop(dialler->loop, &timeout);
    for (uint32_t node = 0; node < probe->nodes; node++)
        if (probe->peers[node].is_selected)
            finish_peer(probe, node,
                        dialler_state(dialler, node) == DIAL_LOOKING_UP ? "its name was not resolved in time"
                                                                        : "it does not answer");
}

/** Initializes `peers`, which has an element for each node, and selects those that the request asks for. */
static void select_peers(const Mcomp__V1__Diagnose *request, uint32_t self, struct peer_result *peers, uint32_t nodes)
{
    for (uint32_t node = 0; node < nodes; node++) {
        peers[node] = (struct peer_result){.state = MCOMP__V1__PEER_STATE__INIT,
                                           .is_selected = request->n_peers == 0 && node != self};
        peers[node].state.node = node;
    }
    for (size_t i = 0; i < request->n_peers; i++)
        if (request->peers[i] < nodes && request->peers[i] != self)
            peers[request->peers[i]].is_selected = true;
}

/** Probes the selected peers. Returns false if resources are short. */
static bool probe_peers(const struct node *self, struct peer_result *peers, uint32_t nodes, uint32_t request_timeout_ms,
                        struct arena *arena)
{
    struct probe probe = {.arena = arena, .peers = peers, .nodes = nodes};
    const struct dialler_callbacks calls = {
        .build_greeting = hello_cb, .frame = frame_cb, .lost = lost_cb, .arg = &probe};
    uint32_t timeout_ms = request_timeout_ms ? request_timeout_ms / 2 + 1 : PROBE_DEFAULT_MS;
    struct err ignored;
    for (uint32_t node = 0; node < nodes; node++)
        probe.pending += peers[node].is_selected;
    if (probe.pending == 0)
        return true;
    struct ev_loop *loop = ev_loop_new(EVFLAG_AUTO);
    bool is_open = loop && dialler_open(&probe.dialler, self->config, LOOKUP_SERVERS, loop, HELLO_REPLY_BYTES, &calls,
                                        &ignored) == MCOMP_OK;
    if (is_open)
        run_probe(&probe, MIN(timeout_ms, PROBE_MAX_MS) / 1000.);
    dialler_close(&probe.dialler);
    if (loop)
        ev_loop_destroy(loop);
    return is_open;
}

/* ---- checking this node ---- */

/** Reads the selected option of a sysfs file, such as "advise" from "always within_size [advise] never". */
static void read_selected_option(const char *path, char text[HUGE_PAGES_BYTES])
{
    char line[256] = "";
    FILE *file = fopen(path, "re");
    text[0] = 0;
    if (!file)
        return;
    if (fgets(line, sizeof line, file) && sscanf(line, "%*[^[][%31[^]]", text) != 1)
        text[0] = 0;
    fclose(file);
}

/** Reads the huge= option of the last mount that contains SHARED_MEMORY. The default is "never". */
static void read_mount_huge_option(char text[HUGE_PAGES_BYTES])
{
    char line[4096];
    struct mntent mount;
    size_t best = 0;
    FILE *file = setmntent("/proc/self/mounts", "re");
    text[0] = 0;
    while (file && getmntent_r(file, &mount, line, sizeof line)) {
        size_t bytes = strcmp(mount.mnt_dir, "/") == 0 ? 0 : strlen(mount.mnt_dir);
        if (strncmp(SHARED_MEMORY, mount.mnt_dir, bytes) != 0 ||
            (SHARED_MEMORY[bytes] != '/' && SHARED_MEMORY[bytes] != 0) || bytes < best)
            continue;
        const char *option = hasmntopt(&mount, "huge");
        best = bytes;
        if (!option || sscanf(option, "huge=%31[a-z_]", text) != 1)
            snprintf(text, HUGE_PAGES_BYTES, "never");
    }
    if (file)
        endmntent(file);
}

/** Determines the huge page policy that applies to SHARED_MEMORY. The kernel's global setting is for shared memory
 *  outside mounts, but two of its values override all mounts. New segments request huge pages, which newer kernels
 *  grant regardless of the mount option. */
static void read_huge_page_policy(char text[HUGE_PAGES_BYTES])
{
    read_selected_option("/sys/kernel/mm/transparent_hugepage/shmem_enabled", text);
    if (strcmp(text, "deny") == 0 || strcmp(text, "force") == 0 || !text[0])
        return;
    read_mount_huge_option(text);
    if (strcmp(text, "never") == 0 && prefault_supports_collapse())
        snprintf(text, HUGE_PAGES_BYTES, "advise");
}

void diagnose_fill_local(const struct config *config, Mcomp__V1__DiagnoseResult *result,
                         char huge_pages[HUGE_PAGES_BYTES])
{
    struct statvfs shm;
    struct rlimit files;
    if (statvfs(SHARED_MEMORY, &shm) == 0) {
        result->shared_memory_bytes = shm.f_blocks * shm.f_frsize;
        result->shared_memory_free_bytes = shm.f_bavail * shm.f_frsize;
    }
    if (getrlimit(RLIMIT_NOFILE, &files) == 0)
        result->files_max = files.rlim_cur;
    read_huge_page_policy(huge_pages);
    result->huge_pages = huge_pages;
    result->config_hash = rights_config_hash(config);
    result->time_ns = clock_utc_ns();
}

/** Computes the memory outside regions for each node. Returns the number of nodes, or 0 if this one cannot know. */
static uint32_t measure_free_memory(const struct node *node, uint64_t free_bytes[GRID_NODES_MAX])
{
    const uint32_t nodes = config_node_count(node->config);
    struct region_directory directory;
    struct err ignored;
    if (!node_holds_directory(node) || segment_lost_s(node->segment))
        return 0;
    enum mcomp_status status = local_directory_read(&directory, node, &ignored);
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
        return 0;
    directory.added_nodes = nodes - node->config->nodes;
    for (uint32_t i = 0; i < nodes; i++)
        free_bytes[i] = status == MCOMP_OK ? region_free_bytes(&directory, i) : node->size;
    if (status == MCOMP_OK)
        region_directory_free(&directory);
    return nodes;
}

static enum execute_result reply_layout(const struct node *node, const struct wire_request *request,
                                        struct reply *reply)
{
    Mcomp__V1__DiagnoseResult result = MCOMP__V1__DIAGNOSE_RESULT__INIT;
    char *hosts[2 * GRID_NODES_MAX];
    uint64_t free_bytes[GRID_NODES_MAX];
    for (uint32_t i = 0; i < config_listed_nodes(node->config); i++) {
        const struct config_node *addresses = config_addresses(node->config, i);
        hosts[result.n_hosts++] = (char *)addresses->address.host;
        hosts[result.n_hosts++] = (char *)addresses->second_address.host;
    }
    result.hosts = hosts;
    result.free_bytes = free_bytes;
    result.n_free_bytes = measure_free_memory(node, free_bytes);
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_DIAGNOSE, &result);
}

enum execute_result run_diagnose(const struct executor *executor, const struct wire_request *request,
                                 struct reply *reply)
{
    const struct node *node = executor->node;
    if (request->full->diagnose->layout)
        return reply_layout(node, request, reply);
    uint32_t nodes = config_node_count(node->config);
    struct peer_result *probed = arena_alloc(executor->arena, nodes * sizeof *probed);
    Mcomp__V1__PeerState *peers[GRID_NODES_MAX];
    Mcomp__V1__DiagnoseResult result = MCOMP__V1__DIAGNOSE_RESULT__INIT;
    char huge_pages[HUGE_PAGES_BYTES];
    if (probed)
        select_peers(request->full->diagnose, node->number, probed, nodes);
    if (!probed || !probe_peers(node, probed, nodes, request->timeout_ms, executor->arena))
        return reply_fail_memory(node, request, reply);
    for (uint32_t peer = 0; peer < nodes; peer++)
        if (probed[peer].is_selected)
            peers[result.n_peers++] = &probed[peer].state;
    result.peers = peers;
    diagnose_fill_local(node->config, &result, huge_pages);
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_DIAGNOSE, &result);
}
