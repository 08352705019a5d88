/* SPDX-License-Identifier: Apache-2.0 */
/** A server process as the council sees it, without memory and clients, for test_council.py:
 *  `council_steps CONFIG NODE home|second whole|lost LISTEN_AT`.
 *
 *  It writes a line for each row that it reads, "row ENTRY REIGN home|second backup|alone", and "none" when it has none any more. Each line of its input is a
 *  wish about the last of them: "backup", "switch", "out" or "nothing"; "why" is answered with "why TEXT". */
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

#define ROOM 8192u

/** A connection whose first frame has not come yet, and the thread that waits for it. */
struct fresh {
    struct fresh *next;
    pthread_t thread;
    struct channel channel;
    size_t used;
    uint8_t bytes[ROOM];
};

static struct council_member *seat;
static struct fresh *all; /* that there have been */
static _Atomic bool ending;
static struct council_row row;
static bool has_row;
static ev_async changed;

/* ---- connections ---- */

/** Waits for the first frame. Not on the loop, which would remember the descriptor when it is another thread's. */
static void *fresh_main(void *arg)
{
    struct fresh *fresh = arg;
    struct pollfd readable = {.fd = fresh->channel.fd, .events = POLLIN};
    enum wire_frame kind = WIRE_FRAME_PART;
    size_t header = 0;
    uint64_t body = 0;
    while (kind == WIRE_FRAME_PART && !ending) {
        if (!channel_has_more(&fresh->channel) && poll(&readable, 1, 100) == 0)
            continue;
        ssize_t n = channel_recv(&fresh->channel, fresh->bytes + fresh->used, ROOM - fresh->used);
        if (n < 0 && errno == EAGAIN)
            continue;
        fresh->used += n > 0 ? (size_t)n : 0;
        kind = n > 0 ? wire_frame_peek(fresh->bytes, fresh->used, ROOM, &header, &body) : WIRE_FRAME_BAD;
    }
    if (kind == WIRE_FRAME_WHOLE)
        council_member_take(seat, &fresh->channel, fresh->bytes, fresh->used);
    else
        channel_close(&fresh->channel);
    return NULL;
}

static const struct listener_refusal *serve(void *arg, struct channel *channel)
{
    struct fresh *fresh = calloc(1, sizeof *fresh);
    (void)arg;
    if (!fresh)
        return &listener_no_memory;
    fresh->channel = *channel;
    if (pthread_create(&fresh->thread, NULL, fresh_main, fresh) != 0) {
        free(fresh);
        return &listener_no_memory;
    }
    fresh->next = all;
    all = fresh;
    return NULL;
}

static void end_all(void)
{
    ending = true;
    while (all) {
        struct fresh *fresh = all;
        all = fresh->next;
        pthread_join(fresh->thread, NULL);
        free(fresh);
    }
}

static void refuse(void *arg, struct channel *channel, enum mcomp_status code, const char *why)
{
    (void)arg;
    (void)channel;
    (void)code;
    (void)why;
}

/* ---- rows and wishes ---- */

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
    bool is_there = council_member_row(seat, &now, text);
    if (is_there)
        printf("row %" PRIu64 " %016" PRIx64 " %s %s\n", now.entry, now.reign, now.side == COUNCIL_HOME ? "home" : "second",
               now.has_backup ? "backup" : "alone");
    else if (has_row)
        printf("none\n");
    has_row = is_there;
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
            council_member_wish(seat, (enum council_kind)i, row.entry);
    if (strcmp(line, "why") == 0) {
        (void)council_member_row(seat, &now, text);
        printf("why %s\n", text);
    }
}

/* ---- life ---- */

static enum mcomp_status run(const struct config *config, uint32_t node, bool second, bool whole, const char *listen_at, struct err *err)
{
    struct ev_loop *loop = ev_default_loop(0);
    struct listener listener;
    ev_io input;
    const struct listener_calls calls = {.serve = serve, .refuse = refuse, .urgent = true, .arg = loop}; /* as a server */
    const struct council_member_options options = {.config = config, .node = node, .side = second ? COUNCIL_SECOND : COUNCIL_HOME, .has_copy = whole,
                                         .changed = wake, .arg = loop};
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
    code = council_member_open(&seat, &options, err);
    if (code == MCOMP_OK)
        code = listener_start(&listener, &calls, loop, err);
    if (code == MCOMP_OK)
        ev_run(loop, 0);
    listener_close(&listener);
    end_all();
    council_member_close(seat);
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
