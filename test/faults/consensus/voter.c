/* SPDX-License-Identifier: Apache-2.0 */
/** A standalone council voter, without a server.
 *
 *      voter CONFIG NODE FOLDER PORT
 *
 *  Listens on 127.0.0.1:PORT, with TLS if CONFIG has a security section. Log entries are strings. Reads one command per
 *  line from standard input:
 *      request TEXT   answered "requested" or "refused"
 *      list           answered "list TEXT TEXT …": all entries so far
 *      recover        answered "recovering" or "refused"
 *      disk           answered "old" if it was rolled back, or "current"
 *      waits          answered "formed", or "waits TEXT"
 *  Prints "leader N" or "leader none" when the leader changes. At the end of its input it shuts down and prints
 *  "closed". */
#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/log.h"
#include "server/council/raft/consensus.h"
#include "copies.pb-c.h"
#include "net/wire/wire.h"

#define FRAME_MAX 4096u
#define FIRST_MESSAGE_TIMEOUT_MS 120000 /* the test may be stalled between connecting and sending */

static struct {
    pthread_mutex_t lock; /* guards list */
    char *list;           /* the entries, each preceded by a space */
    size_t bytes;
    int listener;
    uint32_t pending; /* connections still waiting for their first message; also guarded by the lock */
    pthread_cond_t finished;
    struct consensus *consensus;
} voter = {.lock = PTHREAD_MUTEX_INITIALIZER, .finished = PTHREAD_COND_INITIALIZER};

static void print_line(const char *text)
{
    flockfile(stdout);
    fputs(text, stdout);
    fputc('\n', stdout);
    fflush(stdout);
    funlockfile(stdout);
}

/* ---- council callbacks ---- */

static void append_bytes(const void *bytes, size_t count)
{
    voter.list = realloc(voter.list, voter.bytes + count + 1);
    if (!voter.list)
        abort();
    if (count)
        memcpy(voter.list + voter.bytes, bytes, count);
    voter.bytes += count;
    voter.list[voter.bytes] = '\0';
}

static void on_entry(void *arg, const void *bytes, size_t count)
{
    (void)arg;
    pthread_mutex_lock(&voter.lock);
    append_bytes(" ", 1);
    append_bytes(bytes, count);
    pthread_mutex_unlock(&voter.lock);
}

static bool save_state(void *arg, void **bytes, size_t *count)
{
    (void)arg;
    pthread_mutex_lock(&voter.lock);
    *count = voter.bytes;
    *bytes = malloc(voter.bytes + 1);
    if (*bytes && voter.bytes)
        memcpy(*bytes, voter.list, voter.bytes);
    pthread_mutex_unlock(&voter.lock);
    return *bytes != NULL;
}

static bool load_state(void *arg, const void *bytes, size_t count)
{
    (void)arg;
    pthread_mutex_lock(&voter.lock);
    voter.bytes = 0;
    append_bytes(bytes, count);
    pthread_mutex_unlock(&voter.lock);
    return true;
}

static void on_leader(void *arg, uint32_t node)
{
    char text[32] = "leader none";
    (void)arg;
    if (node != UINT32_MAX)
        snprintf(text, sizeof text, "leader %" PRIu32, node);
    print_line(text);
}

/* ---- connections ---- */

static bool wait_for(int fd, short events)
{
    struct pollfd one = {.fd = fd, .events = events};
    return poll(&one, 1, FIRST_MESSAGE_TIMEOUT_MS) > 0;
}

static bool run_handshake(struct channel *channel)
{
    /* ThreadSanitizer cannot see OpenSSL's internal synchronization */
    static pthread_mutex_t one_at_a_time = PTHREAD_MUTEX_INITIALIZER;
    struct err err;
    if (!tls_context_get_default())
        return true;
    if (!channel_accept(channel, tls_context_get_default()))
        return false;
    for (;;) {
        pthread_mutex_lock(&one_at_a_time);
        enum channel_step step = channel_handshake(channel, &err);
        pthread_mutex_unlock(&one_at_a_time);
        if (step == CHANNEL_READY)
            return true;
        if (step != CHANNEL_WANTS_READ && step != CHANNEL_WANTS_WRITE)
            return false;
        if (!wait_for(channel->fd, step == CHANNEL_WANTS_READ ? POLLIN : POLLOUT))
            return false;
    }
}

/** Hands a connection to the council once its first message has arrived. */
static void serve(int fd)
{
    struct channel channel = channel_plain(fd);
    uint8_t bytes[FRAME_MAX];
    size_t used = 0, header = 0;
    uint64_t body = 0;
    bool ok = run_handshake(&channel);
    while (ok && wire_frame_peek(bytes, used, FRAME_MAX, &header, &body) != WIRE_FRAME_WHOLE) {
        ssize_t n = channel_recv(&channel, bytes + used, sizeof bytes - used);
        if (n < 0 && errno == EAGAIN)
            ok = wait_for(fd, POLLIN);
        else
            ok = n > 0;
        used += n > 0 ? (size_t)n : 0;
    }
    Mcomp__Copies__V1__Request *request = ok ? mcomp__copies__v1__request__unpack(NULL, body, bytes + header) : NULL;
    if (request && request->op_case == MCOMP__COPIES__V1__REQUEST__OP_JOIN) {
        uint8_t join[FRAME_MAX];
        consensus_accept(voter.consensus, &channel, join, mcomp__copies__v1__join__pack(request->join, join));
    } else {
        channel_close(&channel);
    }
    if (request)
        mcomp__copies__v1__request__free_unpacked(request, NULL);
}

static void *connection_main(void *arg)
{
    serve((int)(intptr_t)arg);
    pthread_mutex_lock(&voter.lock);
    voter.pending--;
    pthread_cond_signal(&voter.finished);
    pthread_mutex_unlock(&voter.lock);
    return NULL;
}

/** Uses one thread per connection, so that a stalled connection does not block the others. */
static void *listen_main(void *arg)
{
    pthread_t thread;
    int fd;
    (void)arg;
    while ((fd = accept4(voter.listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC)) >= 0) {
        pthread_mutex_lock(&voter.lock);
        voter.pending++;
        pthread_mutex_unlock(&voter.lock);
        if (pthread_create(&thread, NULL, connection_main, (void *)(intptr_t)fd) != 0)
            abort();
        pthread_detach(thread);
    }
    pthread_mutex_lock(&voter.lock);
    while (voter.pending > 0)
        pthread_cond_wait(&voter.finished, &voter.lock);
    pthread_mutex_unlock(&voter.lock);
    return NULL;
}

static bool open_listener(const char *port)
{
    struct sockaddr_in address = {.sin_family = AF_INET,
                                  .sin_port = htons((uint16_t)strtoul(port, NULL, 10)),
                                  .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int on = 1;
    voter.listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    return voter.listener >= 0 && setsockopt(voter.listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
           bind(voter.listener, (struct sockaddr *)&address, sizeof address) == 0 && listen(voter.listener, 16) == 0;
}

/* ---- the program ---- */

static void run_command(char *line)
{
    char text[ERR_TEXT_BYTES], answer[ERR_TEXT_BYTES + 8];
    line[strcspn(line, "\n")] = '\0';
    if (strncmp(line, "request ", 8) == 0) {
        print_line(consensus_propose(voter.consensus, line + 8, strlen(line + 8)) ? "requested" : "refused");
    } else if (strcmp(line, "list") == 0) {
        pthread_mutex_lock(&voter.lock);
        printf("list%s\n", voter.list ? voter.list : "");
        fflush(stdout);
        pthread_mutex_unlock(&voter.lock);
    } else if (strcmp(line, "recover") == 0) {
        bool can_recover = consensus_can_recover(voter.consensus);
        if (can_recover)
            consensus_recover(voter.consensus);
        print_line(can_recover ? "recovering" : "refused");
    } else if (strcmp(line, "disk") == 0) {
        print_line(consensus_was_rolled_back(voter.consensus) ? "old" : "current");
    } else if (consensus_is_formed(voter.consensus, text, NULL)) {
        print_line("formed");
    } else {
        snprintf(answer, sizeof answer, "waits %s", text);
        print_line(answer);
    }
}

static enum mcomp_status open_tls(const struct config *config, uint32_t node, struct err *err)
{
    struct tls_context_files files = {0};
    struct tls_context *context;
    if (!config->security.on)
        return MCOMP_OK;
    memcpy(files.ca, config->security.ca, sizeof files.ca);
    if (!config_security_file(config->security.cert, node, files.cert) ||
        !config_security_file(config->security.key, node, files.key))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the path is too long");
    enum mcomp_status code = tls_context_open(&context, &files, config->grid, err);
    if (code == MCOMP_OK)
        tls_context_set_default(context);
    return code;
}

/** Processes commands until the end of standard input. */
static bool run(const struct config *config, uint32_t node, char **arguments, struct err *err)
{
    const struct consensus_options options = {.config = config,
                                              .self = node,
                                              .directory = arguments[0],
                                              .entry = on_entry,
                                              .save = save_state,
                                              .load = load_state,
                                              .leader = on_leader};
    pthread_t thread;
    char *line = NULL;
    size_t capacity = 0;
    err_set(err, MCOMP_UNAVAILABLE, "cannot listen");
    if (!open_listener(arguments[1]) || consensus_open(&voter.consensus, &options, err) != MCOMP_OK)
        return false;
    memset(arguments[0], '-', strlen(arguments[0])); /* checks that consensus_open() has copied the path */
    int rc = pthread_create(&thread, NULL, listen_main, NULL);
    while (rc == 0 && getline(&line, &capacity, stdin) > 0)
        run_command(line);
    shutdown(voter.listener, SHUT_RDWR);
    if (rc == 0)
        pthread_join(thread, NULL);
    consensus_close(voter.consensus);
    free(line);
    print_line("closed");
    return rc == 0;
}

int main(int argc, char **argv)
{
    struct config config = {0};
    struct err err;
    if (argc != 5) {
        fputs("usage: voter CONFIG NODE FOLDER PORT\n", stderr);
        return 2;
    }
    uint32_t node = (uint32_t)strtoul(argv[2], NULL, 10);
    bool ok = config_load(&config, argv[1], stderr, &err) == MCOMP_OK && open_tls(&config, node, &err) == MCOMP_OK &&
              run(&config, node, argv + 3, &err);
    if (!ok)
        fprintf(stderr, "voter: %s\n", err.text);
    tls_context_close(tls_context_get_default());
    config_free(&config);
    free(voter.list);
    return ok ? 0 : 1;
}
