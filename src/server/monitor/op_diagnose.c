/* SPDX-License-Identifier: Apache-2.0 */
/** Diagnose: what usually goes wrong, as this node sees it. */
#include "server/request/execute.h"

#include <errno.h>
#include <mntent.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/text.h"
#include "net/tls/channel.h"
#include "server/txn/txn_peers.h"
#include "storage/segment/prefault.h"

#define PEER_TEXT_BYTES 160u
#define ANSWER_BYTES 1024u /* to Hello */
#define PREFIX_BYTES 8u    /* of a frame that is not longer, at most */
#define NO_MEMORY_TEXT "out of memory"
#define PATIENCE_MS 2000u       /* for all nodes together, names apart; half of the request's own time if it has any, … */
#define PATIENCE_MAX_MS 10000u /* … but a worker waits with it */
#define SHARED_MEMORY "/dev/shm"
#define HUGE_PAGES_BYTES 32u

/** An attempt to connect to one node, at one of its addresses after the other. */
struct attempt {
    Mcomp__V1__PeerState state;
    char problem[PEER_TEXT_BYTES];
    struct resolved at;
    size_t next; /* of its addresses */
    uint64_t began_ns;
    const struct config *config; /* borrowed */
    struct channel channel;      /* closed: it is over */
    enum { CONNECTING, SHAKING_HANDS, LISTENING } step;
    short events;                /* that the next step waits for */
    uint8_t answer[ANSWER_BYTES];
    size_t got;                  /* of it */
};

uint64_t size_diagnose_reply(const struct wire_request *request UNUSED)
{
    return REPLY_SMALL_BYTES + (uint64_t)GRID_NODES_MAX * (PEER_TEXT_BYTES + 32u);
}

/* ---- the other nodes ---- */

/** why: NULL: the node answers as it should. */
static void conclude(struct attempt *attempt, const char *why)
{
    channel_close(&attempt->channel);
    attempt->state.problem = why ? attempt->problem : (char *)protobuf_c_empty_string;
    if (!why)
        return;
    size_t fits = strnlen(why, sizeof attempt->problem - 1);
    snprintf(attempt->problem, sizeof attempt->problem, "%.*s", (int)(why[fits] ? text_whole(why, fits) : fits), why);
    attempt->state.round_trip_ns = 0;
}

/** Begin with the next address; when there is none, the last one's error stands. */
static void try_next(struct attempt *attempt)
{
    while (attempt->channel.fd < 0 && attempt->next < attempt->at.count) {
        const struct sockaddr_storage *address = &attempt->at.address[attempt->next];
        attempt->began_ns = clock_mono_ns();
        attempt->step = CONNECTING;
        attempt->events = POLLOUT;
        attempt->channel = channel_plain(socket(address->ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
        if (attempt->channel.fd < 0 ||
            (connect(attempt->channel.fd, (const struct sockaddr *)address, attempt->at.bytes[attempt->next]) < 0 && errno != EINPROGRESS))
            conclude(attempt, strerror(errno));
        attempt->next++;
    }
}

static void begin(struct attempt *attempt, const struct config *config, uint32_t node)
{
    attempt->state = (Mcomp__V1__PeerState)MCOMP__V1__PEER_STATE__INIT;
    attempt->state.node = node;
    attempt->config = config;
    attempt->channel = channel_plain(-1);
    attempt->next = attempt->got = 0;
    lookup_server(&config->node[node], &attempt->at);
    if (attempt->at.code == MCOMP_OK)
        try_next(attempt);
    else
        conclude(attempt, attempt->at.err.text);
}

/** Whether the other node lets us in shows only in its answer to this. */
static void greet(struct attempt *attempt)
{
    struct outgoing *hello = txn_peers_hello(attempt->config, attempt->state.node);
    attempt->step = LISTENING;
    attempt->events = POLLIN;
    if (!hello)
        conclude(attempt, NO_MEMORY_TEXT);
    else if (channel_send(&attempt->channel, hello->part, hello->parts) != (ssize_t)hello->bytes) /* a new socket has room for it */
        conclude(attempt, "it closed the connection");
    free(hello);
}

static void connected(struct attempt *attempt)
{
    int error = 0;
    socklen_t bytes = sizeof error;
    if (getsockopt(attempt->channel.fd, SOL_SOCKET, SO_ERROR, &error, &bytes) < 0)
        error = errno;
    if (error) {
        conclude(attempt, strerror(error));
        try_next(attempt);
        return;
    }
    attempt->state.round_trip_ns = clock_mono_ns() - attempt->began_ns;
    attempt->step = SHAKING_HANDS;
    if (!context_own())
        greet(attempt);
    else if (!channel_connect(&attempt->channel, context_own(), attempt->state.node))
        conclude(attempt, NO_MEMORY_TEXT);
}

static void shake_hands(struct attempt *attempt)
{
    struct err err;
    enum channel_step step = channel_handshake(&attempt->channel, &err);
    if (step == CHANNEL_READY)
        greet(attempt);
    else if (step == CHANNEL_WANTS_READ || step == CHANNEL_WANTS_WRITE)
        attempt->events = step == CHANNEL_WANTS_READ ? POLLIN : POLLOUT;
    else
        conclude(attempt, err.text);
}

static void listen_to(struct attempt *attempt, struct arena *arena)
{
    struct wire_response response;
    struct err err;
    size_t header;
    uint64_t body;
    char text[PEER_TEXT_BYTES];
    ssize_t n = channel_recv(&attempt->channel, attempt->answer + attempt->got, sizeof attempt->answer - attempt->got);
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK))
        return;
    if (n <= 0) {
        channel_explain(&attempt->channel, n < 0 ? errno : ECONNRESET, "it closed the connection", &err);
        conclude(attempt, err.text);
        return;
    }
    attempt->got += (size_t)n;
    enum wire_frame kind = wire_frame_peek(attempt->answer, attempt->got, ANSWER_BYTES - PREFIX_BYTES, &header, &body);
    if (kind == WIRE_FRAME_PART)
        return;
    if (kind == WIRE_FRAME_BAD || !wire_response_decode(&response, attempt->answer + header, body, arena)) {
        conclude(attempt, "another program answers there");
        return;
    }
    snprintf(text, sizeof text, "%.*s", (int)response.message_bytes, response.message ? response.message : "");
    conclude(attempt, response.status == MCOMP_OK ? NULL : text);
    if (response.status == MCOMP_UNAVAILABLE) { /* the node's other process may serve it */
        attempt->got = 0;
        try_next(attempt);
    }
}

/** Its socket is ready. */
static void go_on(struct attempt *attempt, struct arena *arena)
{
    if (attempt->step == CONNECTING)
        connected(attempt);
    if (attempt->channel.fd >= 0 && attempt->step == SHAKING_HANDS)
        shake_hands(attempt);
    if (attempt->channel.fd >= 0 && attempt->step == LISTENING)
        listen_to(attempt, arena);
}

/** Wait for all at once. */
static void await(struct attempt *attempts, size_t count, uint64_t patience_ns, struct arena *arena)
{
    uint64_t end_ns = clock_mono_ns() + patience_ns;
    for (;;) {
        struct pollfd fds[GRID_NODES_MAX];
        size_t left = 0;
        for (size_t i = 0; i < count; i++) {
            fds[i] = (struct pollfd){.fd = attempts[i].channel.fd, .events = attempts[i].events};
            left += attempts[i].channel.fd >= 0;
        }
        uint64_t now_ns = clock_mono_ns();
        if (left == 0)
            return;
        int ready = now_ns < end_ns ? poll(fds, count, (int)((end_ns - now_ns) / 1000000u) + 1) : 0;
        for (size_t i = 0; i < count; i++) {
            if (attempts[i].channel.fd < 0 || (ready > 0 && !fds[i].revents) || (ready < 0 && errno == EINTR))
                continue;
            if (ready > 0)
                go_on(&attempts[i], arena);
            else
                conclude(&attempts[i], attempts[i].step == CONNECTING ? strerror(ETIMEDOUT) : "it accepts connections, but does not answer");
        }
    }
}

/** Where a node has two processes, one that is silent takes half of the time, and then it is the other one's turn. */
static void reach_all(struct attempt *attempts, size_t count, uint32_t timeout_ms, struct arena *arena)
{
    uint32_t patience_ms = timeout_ms ? timeout_ms / 2 : PATIENCE_MS;
    uint64_t patience_ns = UINT64_C(1000000) * (patience_ms < PATIENCE_MAX_MS ? patience_ms : PATIENCE_MAX_MS);
    bool twofold = count > 0 && attempts[0].at.twofold;
    await(attempts, count, twofold ? patience_ns / 2 : patience_ns, arena);
    if (!twofold)
        return;
    for (size_t i = 0; i < count; i++) {
        attempts[i].got = 0;
        if (attempts[i].state.problem[0])
            try_next(&attempts[i]);
    }
    await(attempts, count, patience_ns / 2, arena);
}

/* ---- this one ---- */

/** "advise" of "always within_size [advise] never". */
static void read_choice(const char *path, char text[HUGE_PAGES_BYTES])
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

/** The option huge= of the mount that SHARED_MEMORY is or lies in; the last that covers it counts. Without the option it is "never". */
static void read_mount(char text[HUGE_PAGES_BYTES])
{
    char line[4096];
    struct mntent mount;
    size_t best = 0;
    FILE *file = setmntent("/proc/self/mounts", "re");
    text[0] = 0;
    while (file && getmntent_r(file, &mount, line, sizeof line)) {
        size_t bytes = strcmp(mount.mnt_dir, "/") == 0 ? 0 : strlen(mount.mnt_dir);
        if (strncmp(SHARED_MEMORY, mount.mnt_dir, bytes) != 0 || (SHARED_MEMORY[bytes] != '/' && SHARED_MEMORY[bytes] != 0) || bytes < best)
            continue;
        const char *option = hasmntopt(&mount, "huge");
        best = bytes;
        if (!option || sscanf(option, "huge=%31[a-z_]", text) != 1)
            snprintf(text, HUGE_PAGES_BYTES, "never");
    }
    if (file)
        endmntent(file);
}

/** What the kernel gives to SHARED_MEMORY. Its own setting is about memory without a mount, but two of its values are about all. New segments ask for huge
 *  pages, which newer kernels then give in spite of the mount. */
static void read_huge_pages(char text[HUGE_PAGES_BYTES])
{
    read_choice("/sys/kernel/mm/transparent_hugepage/shmem_enabled", text);
    if (strcmp(text, "deny") == 0 || strcmp(text, "force") == 0 || !text[0])
        return;
    read_mount(text);
    if (strcmp(text, "never") == 0 && prefault_may_ask_for_huge_pages())
        snprintf(text, HUGE_PAGES_BYTES, "advise");
}

enum executed run_diagnose(const struct executor *with, const struct wire_request *request, struct reply *reply)
{
    const struct node *node = with->node;
    struct attempt *attempts = arena_alloc(with->arena, node->config->nodes * sizeof *attempts);
    Mcomp__V1__PeerState *peers[GRID_NODES_MAX];
    Mcomp__V1__DiagnoseResult result = MCOMP__V1__DIAGNOSE_RESULT__INIT;
    struct statvfs shm;
    struct rlimit files;
    char huge_pages[HUGE_PAGES_BYTES];
    if (!attempts)
        return reply_fail_memory(node, request, reply);
    for (uint32_t peer = 0; peer < node->config->nodes; peer++) {
        if (peer == node->number)
            continue;
        begin(&attempts[result.n_peers], node->config, peer);
        peers[result.n_peers] = &attempts[result.n_peers].state;
        result.n_peers++;
    }
    reach_all(attempts, result.n_peers, request->timeout_ms, with->arena);
    result.peers = peers;
    if (statvfs(SHARED_MEMORY, &shm) == 0) {
        result.shared_memory_bytes = shm.f_blocks * shm.f_frsize;
        result.shared_memory_free_bytes = shm.f_bavail * shm.f_frsize;
    }
    if (getrlimit(RLIMIT_NOFILE, &files) == 0)
        result.files_max = files.rlim_cur;
    read_huge_pages(huge_pages);
    result.huge_pages = huge_pages;
    result.config_hash = rights_config_hash(node->config);
    result.time_ns = clock_utc_ns();
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_DIAGNOSE, &result);
}
