/* SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/signals.h"
#include "base/text.h"
#include "cli/snapshot/serve/internal.h"
#include "net/daemon/daemon.h"

#define THREADS_MAX 8u
#define DESCRIPTORS_BESIDES 64u /* the file, standard streams, loops */

/* ---- the configuration that clients need ---- */

static enum mcomp_status write_config(FILE *out, const char *name, const Mcomp__Snapshot__V1__Header *header, const struct config_endpoint *first)
{
    char quoted[TEXT_QUOTE_BYTES];
    bool is_ipv6 = first->host[0] != '/' && strchr(first->host, ':');
    fprintf(out, "# Read-only grid with the data of snapshot %s, round %08" PRIx32 ".\n", text_quote(name, quoted), header->round);
    fprintf(out, "grid         = \"%s\"\n", header->grid);
    fprintf(out, "segment_size = \"%" PRIu64 "KiB\"\n", header->segment_size / 1024);
    fprintf(out, "nodes        = %" PRIu32 "\n\n", snapshot_initial_nodes(header));
    for (uint32_t i = 0; i < header->nodes; i++)
        fprintf(out, "%s %" PRIu32 " { address = \"%s%s%s:%" PRIu32 "\" }\n", i < snapshot_initial_nodes(header) ? "node" : "added_node", i,
                is_ipv6 ? "[" : "", first->host, is_ipv6 ? "]" : "", first->port + i);
    return ferror(out) ? MCOMP_RESOURCE_EXHAUSTED : MCOMP_OK;
}

static enum mcomp_status make_config(struct serve *serve, const char *name, const Mcomp__Snapshot__V1__Header *header,
                                     const struct config_endpoint *first, struct err *err)
{
    if (first->port + header->nodes - 1 > UINT16_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%" PRIu32 " nodes need as many ports, but from %u on there are only %u: choose a lower one",
                       header->nodes, first->port, UINT16_MAX + 1u - first->port);
    size_t bytes = 0;
    FILE *out = open_memstream(&serve->text, &bytes);
    if (!out)
        return err_sys(err, errno, "cannot write a configuration");
    enum mcomp_status code = write_config(out, name, header, first);
    if (fclose(out) != 0 || code != MCOMP_OK)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a configuration");
    code = config_parse_client(&serve->config, name, serve->text, bytes, err); /* only the client parser accepts addresses of the form DIRECTORY:PORT */
    if (code == MCOMP_OK)
        config_raise_node_count(&serve->config, header->nodes);
    return code;
}

/* ---- opening ---- */

static unsigned threads_for(uint32_t nodes)
{
    long processors = sysconf(_SC_NPROCESSORS_ONLN);
    unsigned threads = processors < 1 ? 1 : processors > (long)THREADS_MAX ? THREADS_MAX : (unsigned)processors;
    return threads < nodes ? threads : nodes;
}

static void stop_cb(struct ev_loop *loop, ev_async *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

static void tick_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    serve_conns_tick(watcher->data);
}

static enum mcomp_status open_thread(struct serve *serve, struct serve_thread *thread, const char *path, struct err *err)
{
    thread->serve = serve;
    arena_init(&thread->arena);
    thread->loop = ev_loop_new(EVFLAG_NOENV);
    if (!thread->loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot make an event loop");
    ev_async_init(&thread->stop, stop_cb);
    ev_async_start(thread->loop, &thread->stop);
    ev_timer_init(&thread->tick, tick_cb, 1., 1.);
    thread->tick.data = thread;
    ev_timer_start(thread->loop, &thread->tick);
    enum mcomp_status code = snapshot_reader_open(&thread->reader, path, err);
    if (code != MCOMP_OK)
        return code;
    uint64_t identity = snapshot_reader_identity(thread->reader);
    if (thread != serve->thread && identity != serve->identity)
        return err_set(err, MCOMP_UNAVAILABLE, "%s was replaced by another file just now: try again", path);
    serve->identity = identity;
    return MCOMP_OK;
}

/** In a folder, a process that was killed leaves its sockets behind, and their names taken. Remove one that no process listens on. */
static void sweep(const struct config_endpoint *endpoint)
{
    struct sockaddr_storage address;
    socklen_t bytes;
    size_t count;
    int fd = endpoint->host[0] == '/' ? socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0) : -1;
    if (fd >= 0 && config_resolve(endpoint, true, &address, &bytes, 1, &count, NULL) == MCOMP_OK &&
        connect(fd, (const struct sockaddr *)&address, bytes) != 0 && errno == ECONNREFUSED)
        (void)unlink(((const struct sockaddr_un *)&address)->sun_path);
    if (fd >= 0)
        close(fd);
}

static enum mcomp_status open_nodes(struct serve *serve, struct err *err)
{
    const struct config *config = &serve->config;
    serve->node = calloc(config_node_count(config), sizeof *serve->node);
    if (!serve->node)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status code = MCOMP_OK;
    for (uint32_t i = 0; i < config_node_count(config) && code == MCOMP_OK; i++) {
        serve->node[i] = (struct serve_node){.thread = &serve->thread[i % serve->threads], .number = i, .listener.spare_fd = -1};
        sweep(&config->node[i].address);
        code = listener_bind(&serve->node[i].listener, &config->node[i].address, err);
    }
    return code;
}

static enum mcomp_status open_all(struct serve *serve, const char *path, const char *name, const struct config_endpoint *first, struct err *err)
{
    serve->thread = calloc(THREADS_MAX, sizeof *serve->thread);
    if (!serve->thread)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    serve->threads = 1;
    enum mcomp_status code = open_thread(serve, &serve->thread[0], path, err);
    if (code != MCOMP_OK)
        return code;
    code = make_config(serve, name, serve_header(serve), first, err);
    for (unsigned threads = code == MCOMP_OK ? threads_for(config_node_count(&serve->config)) : 1; serve->threads < threads && code == MCOMP_OK;)
        code = open_thread(serve, &serve->thread[serve->threads++], path, err);
    return code == MCOMP_OK ? open_nodes(serve, err) : code;
}

enum mcomp_status serve_open(struct serve **serve, const char *path, const char *name, const struct config_endpoint *first, struct err *err)
{
    *serve = calloc(1, sizeof **serve);
    if (!*serve)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    (*serve)->start_ns = clock_mono_ns();
    enum mcomp_status code = open_all(*serve, path, name, first, err);
    if (code != MCOMP_OK) {
        serve_close(*serve, NULL);
        *serve = NULL;
    }
    return code;
}

const struct config *serve_config(const struct serve *serve)
{
    return &serve->config;
}

const char *serve_config_text(const struct serve *serve)
{
    return serve->text;
}

const Mcomp__Snapshot__V1__Header *serve_header(const struct serve *serve)
{
    return snapshot_reader_header(serve->thread[0].reader);
}

/* ---- running ---- */

static void *thread_main(void *arg)
{
    struct serve_thread *thread = arg;
    ev_run(thread->loop, 0);
    serve_conns_close(thread);
    return NULL;
}

static enum mcomp_status start_threads(struct serve *serve, struct err *err)
{
    sigset_t before;
    signals_block(&before);
    int sys_errno = 0;
    for (unsigned i = 0; i < serve->threads && sys_errno == 0; i++) {
        sys_errno = pthread_create(&serve->thread[i].thread, NULL, thread_main, &serve->thread[i]);
        serve->thread[i].running = sys_errno == 0;
    }
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return sys_errno ? err_thread(err, sys_errno, "cannot start a thread") : MCOMP_OK;
}

enum mcomp_status serve_start(struct serve *serve, bool is_public, struct err *err)
{
    serve->checks_user = !is_public && serve->config.node[0].address.host[0] != '/'; /* Unix sockets have mode 0600. */
    daemon_need_descriptors(config_node_count(&serve->config) * 2 + SERVE_CONNECTIONS_MAX + DESCRIPTORS_BESIDES,
                            "the limit of open files is low: some clients may be refused; raise it (ulimit -n)");
    for (uint32_t i = 0; i < config_node_count(&serve->config); i++) {
        struct serve_node *node = &serve->node[i];
        struct listener_calls calls = {.serve = serve_conn_open, .refuse = serve_conn_refuse, .arg = node};
        enum mcomp_status code = listener_start(&node->listener, &calls, node->thread->loop, err);
        if (code != MCOMP_OK)
            return code;
    }
    return start_threads(serve, err);
}

/* ---- ending ---- */

static void close_nodes(struct serve *serve, struct serve_counts *counts)
{
    for (uint32_t i = 0; serve->node && i < config_node_count(&serve->config); i++) {
        struct serve_node *node = &serve->node[i];
        if (node->thread) {
            listener_close(&node->listener);
            sweep(&serve->config.node[i].address);
        }
        if (!counts)
            continue;
        counts->connections += node->accepted;
        counts->requests += node->requests;
        counts->errors += node->errors;
        counts->bytes += node->bytes;
    }
    free(serve->node);
}

void serve_close(struct serve *serve, struct serve_counts *counts)
{
    if (!serve)
        return;
    for (unsigned i = 0; i < serve->threads; i++) {
        struct serve_thread *thread = &serve->thread[i];
        if (!thread->running)
            continue;
        ev_async_send(thread->loop, &thread->stop);
        pthread_join(thread->thread, NULL);
    }
    close_nodes(serve, counts);
    for (unsigned i = 0; i < serve->threads; i++) {
        struct serve_thread *thread = &serve->thread[i];
        if (thread->loop)
            ev_loop_destroy(thread->loop);
        snapshot_reader_close(thread->reader);
        arena_close(&thread->arena);
    }
    free(serve->thread);
    config_free(&serve->config);
    free(serve->text);
    free(serve);
}
