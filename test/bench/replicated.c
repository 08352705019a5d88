/* SPDX-License-Identifier: Apache-2.0 */
/* usage: replicated PORT CONNECTIONS DEPTH SECONDS [waitaof]
 *
 * Measures replicated writes to Redis. Each connection pipelines DEPTH SETs of 64 bytes and one WAIT 1, and sends the
 * next batch once all replies have arrived. After a warm-up of 0.2 s, counts the writes acknowledged within SECONDS,
 * and prints one JSON object with the median latency of a batch. With `waitaof`, it sends WAITAOF 1 1 instead, which
 * also waits for both disks. It does so after the replies to the SETs: in the same packet, the replica is asked before
 * it has synced, and answers again only up to a second later. */
#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/histogram.h"

#define WARM_UP_NS UINT64_C(200000000)
#define CONNECTIONS_MAX 64u
#define DEPTH_MAX 256u

/* All writes go to one key, as those of redis-benchmark do. */
#define EIGHT "01234567"
#define WRITE \
    "*3\r\n$3\r\nSET\r\n$16\r\nkey:__rand_int__\r\n$64\r\n" EIGHT EIGHT EIGHT EIGHT EIGHT EIGHT EIGHT EIGHT "\r\n"
#define WRITTEN "+OK\r\n"
#define WAIT "*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"
#define WAITED ":1\r\n"
#define WAIT_AOF "*4\r\n$7\r\nWAITAOF\r\n$1\r\n1\r\n$1\r\n1\r\n$1\r\n0\r\n"
#define WAITED_AOF "*2\r\n:1\r\n:1\r\n"

struct connection {
    int fd;
    size_t got;       /* reply bytes of the current batch */
    uint64_t sent_ns; /* when it was sent */
};

static struct connection connections[CONNECTIONS_MAX];
static char requests[DEPTH_MAX * sizeof WRITE + sizeof WAIT_AOF],
    replies[DEPTH_MAX * sizeof WRITTEN + sizeof WAITED_AOF];
static struct histogram latency;
static size_t requests_bytes, replies_bytes;
/* length of the WAITAOF at the end of `requests`, and of its reply; 0 with WAIT */
static size_t late_request_bytes, late_reply_bytes;

static _Noreturn void fail(const char *what, const char *reason)
{
    fprintf(stderr, "replicated: %s: %s\n", what, reason);
    _Exit(1);
}

/** Copies the text to `to`, which must have enough space. Returns its length. */
static size_t append_text(char *to, const char *text)
{
    size_t length = strlen(text);
    memcpy(to, text, length);
    return length;
}

static void build_batch(uint64_t depth, bool waits_for_disks)
{
    for (uint64_t i = 0; i < depth; i++) {
        requests_bytes += append_text(requests + requests_bytes, WRITE);
        replies_bytes += append_text(replies + replies_bytes, WRITTEN);
    }
    requests_bytes += append_text(requests + requests_bytes, waits_for_disks ? WAIT_AOF : WAIT);
    replies_bytes += append_text(replies + replies_bytes, waits_for_disks ? WAITED_AOF : WAITED);
    late_request_bytes = waits_for_disks ? sizeof WAIT_AOF - 1 : 0;
    late_reply_bytes = waits_for_disks ? sizeof WAITED_AOF - 1 : 0;
}

static int connect_to(uint16_t port)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (const struct sockaddr *)&address, sizeof address) != 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) != 0)
        fail("connect", strerror(errno));
    return fd;
}

static void send_requests(const struct connection *connection, size_t from, size_t to)
{
    for (size_t at = from; at < to;) {
        ssize_t n = send(connection->fd, requests + at, to - at, MSG_NOSIGNAL);
        if (n < 0 && errno != EINTR)
            fail("send", strerror(errno));
        at += n > 0 ? (size_t)n : 0;
    }
}

static void send_all(struct connection *connection)
{
    connection->sent_ns = clock_mono_ns();
    send_requests(connection, 0, requests_bytes - late_request_bytes);
}

/** Receives replies, and sends the next batch once all have arrived. Returns the number of completed writes. */
static uint64_t handle_replies(struct connection *connection, uint64_t depth)
{
    char in[sizeof replies];
    ssize_t n = recv(connection->fd, in, replies_bytes - connection->got, 0);
    if (n < 0 && errno == EINTR)
        return 0;
    if (n <= 0)
        fail("receive", n < 0 ? strerror(errno) : "the server closed the connection");
    if (memcmp(in, replies + connection->got, (size_t)n) != 0)
        fail("an answer", "it is not what was expected: has the server one replica?");
    connection->got += (size_t)n;
    if (connection->got == replies_bytes - late_reply_bytes)
        send_requests(connection, requests_bytes - late_request_bytes, requests_bytes);
    if (connection->got < replies_bytes)
        return 0;
    connection->got = 0;
    histogram_record(&latency, clock_mono_ns() - connection->sent_ns);
    send_all(connection);
    return depth;
}

static uint64_t run(int epoll_fd, uint64_t depth, uint64_t until_ns)
{
    struct epoll_event events[CONNECTIONS_MAX];
    uint64_t done = 0;
    while (clock_mono_ns() < until_ns) {
        int n = epoll_wait(epoll_fd, events, CONNECTIONS_MAX, -1);
        if (n < 0 && errno != EINTR)
            fail("epoll_wait", strerror(errno));
        for (int i = 0; i < n; i++)
            done += handle_replies(events[i].data.ptr, depth);
    }
    return done;
}

/** Parses a number between 1 and max. Returns 0 if it is invalid. */
static uint64_t number(const char *text, uint64_t max)
{
    char *end;
    uint64_t value = strtoull(text, &end, 10);
    return *end == '\0' && value <= max ? value : 0;
}

int main(int argc, char **argv)
{
    bool waits_for_disks = argc == 6 && strcmp(argv[5], "waitaof") == 0;
    argc -= waits_for_disks;
    uint64_t port = argc == 5 ? number(argv[1], UINT16_MAX) : 0,
             count = argc == 5 ? number(argv[2], CONNECTIONS_MAX) : 0;
    uint64_t depth = argc == 5 ? number(argv[3], DEPTH_MAX) : 0;
    double seconds = argc == 5 ? strtod(argv[4], NULL) : 0;
    if (!port || !count || !depth || !(seconds > 0 && seconds < 3600)) {
        fprintf(stderr, "usage: replicated PORT CONNECTIONS DEPTH SECONDS [waitaof]\n");
        return 2;
    }
    build_batch(depth, waits_for_disks);
    int epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    for (uint64_t i = 0; i < count; i++) {
        struct epoll_event event = {.events = EPOLLIN, .data.ptr = &connections[i]};
        connections[i].fd = connect_to((uint16_t)port);
        if (epoll_ctl(epoll_fd, EPOLL_CTL_ADD, connections[i].fd, &event) != 0)
            fail("epoll_ctl", strerror(errno));
        send_all(&connections[i]);
    }
    (void)run(epoll_fd, depth, clock_mono_ns() + WARM_UP_NS);
    uint64_t begin_ns = clock_mono_ns(), done = run(epoll_fd, depth, begin_ns + (uint64_t)(seconds * 1e9));
    printf("{\"operations\": %" PRIu64 ", \"operations_per_second\": %.1f, \"p50_ns\": %" PRIu64 "}\n", done,
           (double)done / ((double)(clock_mono_ns() - begin_ns) / 1e9), histogram_percentile(&latency, 50));
    return 0;
}
