/* SPDX-License-Identifier: Apache-2.0 */
/** Sends the load to Redis or Valkey on 127.0.0.1. With $MCOMP_CERT and $MCOMP_KEY, it uses TLS. It is not a
 *  client library: it does the least that the protocol needs, so that it does not limit the servers. A job is LPUSH,
 *  LMOVE to a list of taken jobs, and LREM. */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "load.h"

/* holds the requests or replies of all callers of a connection */
#define BUFFER_BYTES ((size_t)DEPTH_MAX * (VALUE_BYTES_MAX + 256))
#define SENT_MAX (2 * DEPTH_MAX)

struct connection {
    int fd;
    SSL *tls;
    char *output, *input; /* owned, BUFFER_BYTES each */
    size_t output_bytes, input_bytes;
    struct caller *sent[SENT_MAX]; /* a ring of the callers that await replies; NULL stands for WAIT */
    unsigned first_sent, sent_count;
    struct caller *unconfirmed; /* callers whose writes have a reply, but complete only with that of WAIT */
    bool has_new_writes;        /* `output` has writes that no WAIT follows yet */
    bool is_waiting;            /* WAIT is unanswered */
    size_t sendable_bytes;      /* while it is: the bytes of `output` up to its end */
};

static struct connection connections[CONNECTIONS_MAX];
static unsigned connection_count;
static SSL_CTX *tls_context;
static bool has_replica; /* WAIT follows each batch that has writes */
/* by caller: the start of its job, which makes the job unique */
static char taken_job[CONNECTIONS_MAX * DEPTH_MAX][KEY_BYTES];

/* ---- connections ---- */

static void start_tls(struct connection *connection, const char *certificate, const char *key)
{
    if (!tls_context) {
        tls_context = SSL_CTX_new(TLS_client_method());
        if (!tls_context || SSL_CTX_use_certificate_chain_file(tls_context, certificate) != 1 ||
            SSL_CTX_use_PrivateKey_file(tls_context, key, SSL_FILETYPE_PEM) != 1)
            load_fail("cannot load %s and %s", certificate, key);
        SSL_CTX_set_mode(tls_context, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
        SSL_CTX_set_read_ahead(tls_context, 1);
    }
    connection->tls = SSL_new(tls_context);
    if (!connection->tls || SSL_set_fd(connection->tls, connection->fd) != 1 || SSL_connect(connection->tls) != 1)
        load_fail("the TLS handshake failed");
}

static void open_connections(enum workload workload, unsigned port, unsigned count, int *fds)
{
    const struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons((uint16_t)port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    const char *certificate = getenv("MCOMP_CERT"), *key = getenv("MCOMP_KEY");
    const int on = 1;
    (void)workload;
    for (connection_count = 0; connection_count < count; connection_count++) {
        struct connection *connection = &connections[connection_count];
        *connection = (struct connection){
            .fd = socket(AF_INET, SOCK_STREAM, 0), .output = malloc(BUFFER_BYTES), .input = malloc(BUFFER_BYTES)};
        if (connection->fd < 0 || !connection->output || !connection->input ||
            connect(connection->fd, (const struct sockaddr *)&address, sizeof address) != 0 ||
            setsockopt(connection->fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) != 0)
            load_fail("cannot connect to port %u: %s", port, strerror(errno));
        if (certificate && key)
            start_tls(connection, certificate, key);
        (void)fcntl(connection->fd, F_SETFL, O_NONBLOCK);
        fds[connection_count] = connection->fd;
    }
}

static void close_connections(void)
{
    for (struct connection *connection = connections; connection < connections + connection_count; connection++) {
        SSL_free(connection->tls);
        close(connection->fd);
        free(connection->output);
        free(connection->input);
    }
    SSL_CTX_free(tls_context);
}

/** Returns the number of bytes that a send or receive has moved, or 0 if it would block. */
static size_t check_transfer(const struct connection *connection, ssize_t result)
{
    if (result > 0)
        return (size_t)result;
    int cause = connection->tls ? SSL_get_error(connection->tls, (int)result) : 0;
    if (connection->tls ? cause != SSL_ERROR_WANT_READ && cause != SSL_ERROR_WANT_WRITE
                        : result == 0 || errno != EAGAIN)
        load_fail("the server closed the connection");
    return 0;
}

/* ---- requests ---- */

static void append(struct connection *connection, const char *data, size_t bytes)
{
    memcpy(connection->output + connection->output_bytes, data, bytes);
    connection->output_bytes += bytes;
}

static void append_text(struct connection *connection, const char *text)
{
    append(connection, text, strlen(text));
}

/** Appends a length, a value of that length that starts with `unique`, and a line end after each. */
static void append_value(struct connection *connection, const char unique[KEY_BYTES], size_t bytes)
{
    char digits[20];
    size_t first = sizeof digits;
    for (size_t rest = bytes; rest > 0; rest /= 10)
        digits[--first] = (char)('0' + rest % 10);
    append(connection, digits + first, sizeof digits - first);
    append_text(connection, "\r\n");
    append(connection, unique, KEY_BYTES);
    append(connection, load_value, bytes - KEY_BYTES);
    append_text(connection, "\r\n");
}

static void append_request(struct connection *connection, const struct caller *caller)
{
    _Static_assert(KEY_BYTES == 16, "the commands contain this length");
    static const char *const commands[] = {
        [CALL_GET] = "*2\r\n$3\r\nGET\r\n$16\r\n",
        [CALL_PUT] = "*3\r\n$3\r\nSET\r\n$16\r\n",
        [CALL_ADD] = "*2\r\n$4\r\nINCR\r\n$16\r\n",
        [CALL_PUT_JOB] = "*3\r\n$5\r\nLPUSH\r\n$4\r\njobs\r\n$",
        [CALL_TAKE_JOB] = "*5\r\n$5\r\nLMOVE\r\n$4\r\njobs\r\n$5\r\ntaken\r\n$5\r\nRIGHT\r\n$4\r\nLEFT\r\n",
        [CALL_FINISH_JOB] = "*4\r\n$4\r\nLREM\r\n$5\r\ntaken\r\n$2\r\n-1\r\n$"};
    append_text(connection, commands[caller->kind]);
    if (caller->kind == CALL_GET || caller->kind == CALL_PUT || caller->kind == CALL_ADD)
        append(connection, caller->key, KEY_BYTES);
    if (caller->kind == CALL_GET || caller->kind == CALL_ADD)
        append_text(connection, "\r\n");
    if (caller->kind == CALL_PUT)
        append_text(connection, "\r\n$");
    if (caller->kind == CALL_PUT || caller->kind == CALL_PUT_JOB || caller->kind == CALL_FINISH_JOB)
        append_value(connection, caller->kind == CALL_FINISH_JOB ? taken_job[caller->number] : caller->key,
                     caller->value_bytes);
}

static void expect_reply(struct connection *connection, struct caller *caller)
{
    connection->sent[(connection->first_sent + connection->sent_count++) % SENT_MAX] = caller;
}

static void submit(struct caller *caller)
{
    struct connection *connection = &connections[caller->connection];
    append_request(connection, caller);
    expect_reply(connection, caller);
    connection->has_new_writes |= caller->kind != CALL_GET;
}

/** The server executes nothing behind an unanswered WAIT, so later requests stay here, and then share one. */
static bool flush(unsigned number)
{
    struct connection *connection = &connections[number];
    if (has_replica && connection->has_new_writes && !connection->is_waiting) {
        append_text(connection, "*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n");
        expect_reply(connection, NULL);
        connection->has_new_writes = false;
        connection->is_waiting = true;
        connection->sendable_bytes = connection->output_bytes;
    }
    size_t limit = connection->is_waiting ? connection->sendable_bytes : connection->output_bytes, done = 0;
    for (size_t bytes = 1; done < limit && bytes > 0; done += bytes) {
        const char *data = connection->output + done;
        bytes = check_transfer(connection, connection->tls ? SSL_write(connection->tls, data, (int)(limit - done))
                                                           : send(connection->fd, data, limit - done, MSG_NOSIGNAL));
    }
    connection->output_bytes -= done;
    connection->sendable_bytes = limit - done;
    if (done > 0)
        memmove(connection->output, connection->output + done, connection->output_bytes);
    return done < limit;
}

/* ---- replies ---- */

struct reply {
    const char *value;
    size_t value_bytes;
};

/** Parses one reply. Returns its end, or NULL if it is incomplete. Fails on errors, misses, and a count of 0, which
 *  means a lost job or replica. */
static const char *parse_reply(const char *at, const char *end, struct reply *reply)
{
    const char *line_end = memchr(at, '\n', (size_t)(end - at));
    if (!line_end)
        return NULL;
    const char *next = line_end + 1;
    *reply = (struct reply){.value = next};
    if (at[0] == '$' && at[1] != '-') {
        reply->value_bytes = strtoul(at + 1, NULL, 10);
        return (size_t)(end - next) < reply->value_bytes + 2 ? NULL : next + reply->value_bytes + 2;
    }
    if (at[0] != '+' && !(at[0] == ':' && at[1] != '0'))
        load_fail("unexpected reply: %.*s", (int)(line_end - at), at);
    return next;
}

static void handle_reply(struct connection *connection, const struct reply *reply)
{
    struct caller *caller = connection->sent[connection->first_sent];
    connection->first_sent = (connection->first_sent + 1) % SENT_MAX;
    connection->sent_count--;
    if (!caller) {
        connection->is_waiting = false;
        for (struct caller *next; connection->unconfirmed; connection->unconfirmed = next) {
            next = connection->unconfirmed->next;
            load_complete(connection->unconfirmed, connection->unconfirmed->value_bytes);
        }
        return;
    }
    if (caller->kind == CALL_TAKE_JOB && reply->value_bytes >= KEY_BYTES)
        memcpy(taken_job[caller->number], reply->value, KEY_BYTES);
    if (!has_replica || caller->kind == CALL_GET) {
        load_complete(caller, reply->value_bytes);
        return;
    }
    caller->next = connection->unconfirmed;
    connection->unconfirmed = caller;
}

static void receive(unsigned number)
{
    struct connection *connection = &connections[number];
    size_t bytes;
    do {
        char *space = connection->input + connection->input_bytes;
        size_t room = BUFFER_BYTES - connection->input_bytes;
        bytes = check_transfer(connection, connection->tls ? SSL_read(connection->tls, space, (int)room)
                                                           : recv(connection->fd, space, room, 0));
        connection->input_bytes += bytes;
    } while (bytes > 0 && connection->tls && SSL_has_pending(connection->tls));
    const char *at = connection->input, *end = at + connection->input_bytes;
    struct reply reply;
    for (const char *next; (next = parse_reply(at, end, &reply)); at = next)
        handle_reply(connection, &reply);
    connection->input_bytes = (size_t)(end - at);
    memmove(connection->input, at, connection->input_bytes);
}

/* ---- the drivers ---- */

static void open_with_wait(enum workload workload, unsigned port, unsigned count, int *fds)
{
    has_replica = true;
    open_connections(workload, port, count, fds);
}

const struct driver redis_driver = {open_connections, submit, flush, receive, close_connections};
const struct driver redis_wait_driver = {open_with_wait, submit, flush, receive, close_connections};
