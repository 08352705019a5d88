/* SPDX-License-Identifier: Apache-2.0 */
/** A council member without memory or clients, for test_council.py: `council_steps CONFIG NODE home|second whole|lost
 *  LISTEN_AT`.
 *
 *  Prints "row ENTRY REIGN home|second backup|alone" for each row that it receives, and "none" when it no longer has
 *  one. Each input line is a proposal for the last row: "backup", "switch", "out" or "nothing". The line "why" prints
 *  "why TEXT", the reason that there is no row. */
#include <ev.h>
#include <inttypes.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "config/endpoint.h"
#include "net/daemon/daemon.h"
#include "net/daemon/listener.h"
#include "server/council/member.h"
#include "net/wire/wire.h"

#define BUFFER_BYTES 8192u

/** An accepted connection, and the thread that waits for its first frame. */
struct pending {
    struct pending *next;
    pthread_t thread;
    struct channel channel;
    size_t used;
    uint8_t bytes[BUFFER_BYTES];
};

static struct council_member *member;
static struct pending *connections; /* all connections accepted so far */
static _Atomic bool stopping;
static struct council_row row;
static bool has_row;
static ev_async changed;

/* ---- connections ---- */

/** Waits for the first frame. This must not run on the event loop, which would keep watching the descriptor after
 *  another thread takes it over. */
static void *pending_main(void *arg)
{
    struct pending *pending = arg;
    struct pollfd readable = {.fd = pending->channel.fd, .events = POLLIN};
    enum wire_frame kind = WIRE_FRAME_PART;
    size_t header = 0;
    uint64_t body = 0;
    while (kind == WIRE_FRAME_PART && !stopping) {
        if (!channel_has_buffered_input(&pending->channel) && poll(&readable, 1, 100) == 0)
            continue;
        ssize_t n = channel_recv(&pending->channel, pending->bytes + pending->used, BUFFER_BYTES - pending->used);
        if (n < 0 && errno == EAGAIN)
            continue;
        pending->used += n > 0 ? (size_t)n : 0;
        kind = n > 0 ? wire_frame_peek(pending->bytes, pending->used, BUFFER_BYTES, &header, &body) : WIRE_FRAME_BAD;
    }
    if (kind == WIRE_FRAME_WHOLE)
        council_member_accept(member, &pending->channel, pending->bytes, pending->used);
    else
        channel_close(&pending->channel);
    return NULL;
}

static const struct listener_refusal *serve(void *arg, struct channel *channel)
{
    struct pending *pending = calloc(1, sizeof *pending);
    (void)arg;
    if (!pending)
        return &listener_no_memory;
    pending->channel = *channel;
    if (pthread_create(&pending->thread, NULL, pending_main, pending) != 0) {
        free(pending);
        return &listener_no_memory;
    }
    pending->next = connections;
    connections = pending;
    return NULL;
}

static void join_connections(void)
{
    stopping = true;
    while (connections) {
        struct pending *pending = connections;
        connections = pending->next;
        pthread_join(pending->thread, NULL);
        free(pending);
    }
}

static void refuse(void *arg, struct channel *channel, enum mcomp_status code, const char *reason)
{
    (void)arg;
    (void)channel;
    (void)code;
    (void)reason;
}

/* ---- rows and proposals ---- */

static void wake(void *arg)
{
    ev_async_send(arg, &changed);
}

static void changed_cb(struct ev_loop *loop, ev_async *watcher, int events)
{
    (void)loop;
    (void)watcher;
    (void)events;
    char text[ERR_TEXT_BYTES];
    struct council_row now;
    bool has_row_now = council_member_row(member, &now, text);
    if (has_row_now)
        printf("row %" PRIu64 " %016" PRIx64 " %s %s\n", now.entry, now.primary_epoch,
               now.side == COUNCIL_HOME ? "home" : "second", now.has_backup ? "backup" : "alone");
    else if (has_row)
        printf("none\n");
    has_row = has_row_now;
    row = now;
}

static void input_cb(struct ev_loop *loop, ev_io *watcher, int events)
{
    (void)events;
    static const char *const words[] = {"nothing", "out", "start", "backup", "switch"};
    char line[64], text[ERR_TEXT_BYTES];
    struct council_row now;
    ssize_t n = read(watcher->fd, line, sizeof line - 1);
    if (n <= 0) {
        ev_break(loop, EVBREAK_ALL);
        return;
    }
    line[n - 1] = '\0';
    for (unsigned i = 0; i < sizeof words / sizeof *words; i++)
        if (strcmp(line, words[i]) == 0)
            council_member_propose(member, (enum council_kind)i, row.entry);
    if (strcmp(line, "why") == 0) {
        (void)council_member_row(member, &now, text);
        printf("why %s\n", text);
    }
}

/* ---- main ---- */

static enum mcomp_status run(const struct config *config, uint32_t node, bool second, bool whole, const char *listen_at,
                             struct err *err)
{
    struct ev_loop *loop = ev_default_loop(0);
    struct listener listener;
    ev_io input;
    /* the same callbacks as in a server */
    const struct listener_calls calls = {.serve = serve, .refuse = refuse, .urgent = true, .arg = loop};
    const struct council_member_options options = {.config = config,
                                                   .node = node,
                                                   .side = second ? COUNCIL_SECOND : COUNCIL_HOME,
                                                   .copy = {.exists = whole},
                                                   .changed = wake,
                                                   .arg = loop};
    struct config_endpoint at;
    ev_async_init(&changed, changed_cb);
    ev_async_start(loop, &changed);
    ev_io_init(&input, input_cb, STDIN_FILENO, EV_READ);
    ev_io_start(loop, &input);
    enum mcomp_status code = endpoint_parse(&at, listen_at, err);
    if (code == MCOMP_OK)
        code = listener_bind(&listener, &at, err);
    if (code != MCOMP_OK)
        return code;
    code = council_member_open(&member, &options, err);
    if (code == MCOMP_OK)
        code = listener_start(&listener, &calls, loop, err);
    if (code == MCOMP_OK)
        ev_run(loop, 0);
    listener_close(&listener);
    join_connections();
    council_member_close(member);
    return code;
}

int main(int argc, char **argv)
{
    struct config config;
    struct err err;
    if (argc != 6)
        return 2;
    uint32_t node = (uint32_t)strtoul(argv[2], NULL, 10);
    setvbuf(stdout, NULL, _IOLBF, 0);
    signal(SIGPIPE, SIG_IGN);
    enum mcomp_status code = config_load(&config, argv[1], stderr, &err);
    if (code == MCOMP_OK && daemon_secure(&config, node) == MCOMP_OK)
        code = run(&config, node, strcmp(argv[3], "second") == 0, strcmp(argv[4], "whole") == 0, argv[5], &err);
    if (code != MCOMP_OK)
        fprintf(stderr, "%s\n", err.text);
    config_free(&config);
    return code != MCOMP_OK;
}
