/* SPDX-License-Identifier: Apache-2.0 */
/* usage: etcd_puts PORT CONNECTIONS DEPTH SECONDS
 *
 * Measures puts of 64 bytes to etcd, with DEPTH gRPC calls in flight on each connection. Debian does not package etcd's
 * own load generator, and this one takes less CPU time away from the servers. It speaks just enough HTTP/2 for that.
 * After a warm-up of 0.2 s, counts the puts acknowledged within SECONDS, and prints one JSON object. The median latency
 * is meaningful only with DEPTH 1. */
#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "base/clock.h"
#include "base/histogram.h"

#define WARM_UP_NS UINT64_C(200000000)
#define CONNECTIONS_MAX 64u
#define DEPTH_MAX 128u /* keeps the calls in flight within the server's flow control window */
#define KEYS 100000u
#define KEY_BYTES 16u
#define VALUE_BYTES 64u
#define FRAME_HEADER_BYTES 9u
#define BUFFER_BYTES 65536u

enum frame_type { DATA = 0, HEADERS = 1, RST_STREAM = 3, SETTINGS = 4, PING = 6, GOAWAY = 7, WINDOW_UPDATE = 8 };
enum frame_flags { END_STREAM = 1, ACK = 1, END_HEADERS = 4 };

/* HPACK: POST, http, the path, and the content type. */
static const char request_headers[] = "\x83\x86\x04\x14/etcdserverpb.KV/Put\x0f\x10\x10"
                                      "application/grpc";

struct connection {
    int fd;
    uint32_t next_stream;
    uint64_t results, ended; /* calls that returned a message, and calls that ended; a failed call has no message */
    uint64_t sent_ns;        /* when the last call was sent */
    size_t in_bytes, out_bytes;
    uint8_t in[BUFFER_BYTES], out[BUFFER_BYTES];
};

static struct connection connections[CONNECTIONS_MAX];
static struct histogram latency;
static uint32_t next_key;

static _Noreturn void fail(const char *what, const char *reason)
{
    fprintf(stderr, "etcd_puts: %s: %s\n", what, reason);
    _Exit(1);
}

static void put_bytes(struct connection *connection, const void *bytes, size_t count)
{
    if (count > BUFFER_BYTES - connection->out_bytes)
        fail("send", "too many frames at once");
    memcpy(connection->out + connection->out_bytes, bytes, count);
    connection->out_bytes += count;
}

static void put_frame(struct connection *connection, uint8_t type, uint8_t flags, uint32_t stream, const void *payload,
                      size_t bytes)
{
    uint8_t header[FRAME_HEADER_BYTES] = {0, (uint8_t)(bytes >> 8), (uint8_t)bytes, type, flags};
    const uint32_t id = htonl(stream);
    memcpy(header + 5, &id, sizeof id);
    put_bytes(connection, header, sizeof header);
    put_bytes(connection, payload, bytes);
}

/** Queues a call: gRPC's length prefix, and a PutRequest with the fields key and value. */
static void put_call(struct connection *connection)
{
    uint8_t message[5 + 2 + KEY_BYTES + 2 + VALUE_BYTES] = {0,    0,        0, 0, 2 + KEY_BYTES + 2 + VALUE_BYTES,
                                                            0x0a, KEY_BYTES};
    snprintf((char *)message + 7, KEY_BYTES + 1, "key:%012" PRIu32, next_key++ % KEYS);
    message[7 + KEY_BYTES] = 0x12;
    message[8 + KEY_BYTES] = VALUE_BYTES;
    put_frame(connection, HEADERS, END_HEADERS, connection->next_stream, request_headers, sizeof request_headers - 1);
    put_frame(connection, DATA, END_STREAM, connection->next_stream, message, sizeof message);
    connection->next_stream += 2;
    connection->sent_ns = clock_mono_ns();
}

static void flush(struct connection *connection)
{
    for (size_t at = 0; at < connection->out_bytes;) {
        ssize_t n = send(connection->fd, connection->out + at, connection->out_bytes - at, MSG_NOSIGNAL);
        if (n < 0 && errno != EINTR)
            fail("send", strerror(errno));
        at += n > 0 ? (size_t)n : 0;
    }
    connection->out_bytes = 0;
}

static void open_connection(struct connection *connection, uint16_t port, uint64_t depth)
{
    static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    const struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    const uint32_t window = htonl(UINT32_C(1) << 30);
    connection->fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connection->fd < 0 || connect(connection->fd, (const struct sockaddr *)&address, sizeof address) != 0 ||
        setsockopt(connection->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) != 0)
        fail("connect", strerror(errno));
    connection->next_stream = 1;
    put_bytes(connection, preface, sizeof preface - 1);
    put_frame(connection, SETTINGS, 0, 0, "", 0);
    put_frame(connection, WINDOW_UPDATE, 0, 0, &window, sizeof window);
    for (uint64_t i = 0; i < depth; i++)
        put_call(connection);
    flush(connection);
}

/** Handles a frame from the server. Returns 1 if it completes a call, else 0. */
static uint64_t handle_frame(struct connection *connection, const uint8_t *frame, size_t bytes)
{
    uint8_t type = frame[3], flags = frame[4];
    if (type == GOAWAY || type == RST_STREAM)
        fail("receive", "the server has cancelled a call or the connection");
    if ((type == SETTINGS || type == PING) && !(flags & ACK))
        put_frame(connection, type, ACK, 0, frame + FRAME_HEADER_BYTES, type == PING ? bytes : 0);
    connection->results += type == DATA && bytes > 0;
    if (type != HEADERS || !(flags & END_STREAM))
        return 0;
    if (++connection->ended > connection->results)
        fail("a put", "the server has refused it");
    histogram_record(&latency, clock_mono_ns() - connection->sent_ns);
    put_call(connection);
    return 1;
}

/** Receives frames, and starts a new call for each completed one. Returns the number of completed calls. */
static uint64_t receive(struct connection *connection)
{
    uint64_t done = 0;
    size_t at = 0;
    ssize_t n = recv(connection->fd, connection->in + connection->in_bytes, BUFFER_BYTES - connection->in_bytes, 0);
    if (n == 0 || (n < 0 && errno != EINTR))
        fail("receive", n < 0 ? strerror(errno) : "the server closed the connection");
    connection->in_bytes += n > 0 ? (size_t)n : 0;
    while (connection->in_bytes - at >= FRAME_HEADER_BYTES) {
        const uint8_t *frame = connection->in + at;
        size_t bytes = (size_t)frame[0] << 16 | (size_t)frame[1] << 8 | frame[2];
        if (connection->in_bytes - at < FRAME_HEADER_BYTES + bytes)
            break;
        done += handle_frame(connection, frame, bytes);
        at += FRAME_HEADER_BYTES + bytes;
    }
    connection->in_bytes -= at;
    memmove(connection->in, connection->in + at, connection->in_bytes);
    flush(connection);
    return done;
}

static uint64_t run(uint64_t count, uint64_t until_ns)
{
    struct pollfd fds[CONNECTIONS_MAX];
    uint64_t done = 0;
    for (uint64_t i = 0; i < count; i++)
        fds[i] = (struct pollfd){.fd = connections[i].fd, .events = POLLIN};
    while (clock_mono_ns() < until_ns) {
        if (poll(fds, count, -1) < 0)
            fail("poll", strerror(errno));
        for (uint64_t i = 0; i < count; i++)
            done += fds[i].revents ? receive(&connections[i]) : 0;
    }
    return done;
}

/** Parses a number between 1 and max. Returns 0 if it is invalid. */
static uint64_t parse_number(const char *text, uint64_t max)
{
    char *end;
    uint64_t value = strtoull(text, &end, 10);
    return *end == '\0' && value <= max ? value : 0;
}

int main(int argc, char **argv)
{
    uint64_t port = argc == 5 ? parse_number(argv[1], UINT16_MAX) : 0,
             count = argc == 5 ? parse_number(argv[2], CONNECTIONS_MAX) : 0;
    uint64_t depth = argc == 5 ? parse_number(argv[3], DEPTH_MAX) : 0;
    double seconds = argc == 5 ? strtod(argv[4], NULL) : 0;
    if (!port || !count || !depth || !(seconds > 0 && seconds < 3600)) {
        fprintf(stderr, "usage: etcd_puts PORT CONNECTIONS DEPTH SECONDS\n");
        return 2;
    }
    for (uint64_t i = 0; i < count; i++)
        open_connection(&connections[i], (uint16_t)port, depth);
    (void)run(count, clock_mono_ns() + WARM_UP_NS);
    uint64_t begin_ns = clock_mono_ns(), done = run(count, begin_ns + (uint64_t)(seconds * 1e9));
    printf("{\"operations_per_second\": %.1f, \"p50_ns\": %" PRIu64 "}\n",
           (double)done / ((double)(clock_mono_ns() - begin_ns) / 1e9), histogram_percentile(&latency, 50));
    return 0;
}
