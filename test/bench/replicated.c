/* SPDX-License-Identifier: Apache-2.0 */
/* usage: replicated PORT CONNECTIONS DEPTH SECONDS [waitaof]
 *
 * Measures replicated writes to Redis. Each connection pipelines DEPTH SETs of 64 bytes and one WAIT 1, and sends the
 * next batch once all replies have arrived. After a warm-up of 0.2 s, counts the writes acknowledged within SECONDS,
 * and prints one JSON object with the median latency of a batch. With `waitaof`, it sends WAITAOF 1 1 instead, which
 * also waits for both disks. It does so after the replies to the SETs: in the same packet, the replica is asked before
 * it has synced, and answers again only up to a second later. */
#include <errno.h>
#include <hiredis.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>

#include "base/clock.h"
#include "base/histogram.h"

#define WARM_UP_NS UINT64_C(200000000)
#define CONNECTIONS_MAX 64u
#define DEPTH_MAX 256u

struct connection {
    redisContext *redis;
    uint64_t replies; /* received for the current batch */
    uint64_t sent_ns; /* when that batch was sent */
};

static struct connection connections[CONNECTIONS_MAX];
static struct histogram latency;
static bool waits_for_disks;
static char *set_command; /* formatted once, to leave the CPUs to the servers */
static int set_command_bytes;

static _Noreturn void fail(const char *what, const char *reason)
{
    fprintf(stderr, "replicated: %s: %s\n", what, reason);
    _Exit(1);
}

static void check(const redisContext *redis)
{
    if (!redis || redis->err)
        fail("Redis", redis ? redis->errstr : "out of memory");
}

static void flush_commands(redisContext *redis)
{
    for (int done = 0; !done; check(redis))
        redisBufferWrite(redis, &done);
}

static void send_batch(struct connection *connection, uint64_t depth)
{
    for (uint64_t i = 0; i < depth; i++)
        redisAppendFormattedCommand(connection->redis, set_command, (size_t)set_command_bytes);
    if (!waits_for_disks)
        redisAppendCommand(connection->redis, "WAIT 1 0");
    connection->replies = 0;
    connection->sent_ns = clock_mono_ns();
    flush_commands(connection->redis);
}

/** Receives replies, and sends the next batch once all have arrived. Returns the number of completed writes. */
static uint64_t handle_replies(struct connection *connection, uint64_t depth)
{
    redisContext *redis = connection->redis;
    redisReply *reply;
    redisBufferRead(redis);
    while (redisGetReplyFromReader(redis, (void **)&reply) == REDIS_OK && reply) {
        if (reply->type == REDIS_REPLY_ERROR)
            fail("Redis", reply->str);
        freeReplyObject(reply);
        if (++connection->replies == depth && waits_for_disks) {
            redisAppendCommand(redis, "WAITAOF 1 1 0");
            flush_commands(redis);
        }
    }
    check(redis);
    if (connection->replies <= depth)
        return 0;
    histogram_record(&latency, clock_mono_ns() - connection->sent_ns);
    send_batch(connection, depth);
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
    waits_for_disks = argc == 6 && strcmp(argv[5], "waitaof") == 0;
    argc -= waits_for_disks;
    uint64_t port = argc == 5 ? number(argv[1], UINT16_MAX) : 0,
             count = argc == 5 ? number(argv[2], CONNECTIONS_MAX) : 0;
    uint64_t depth = argc == 5 ? number(argv[3], DEPTH_MAX) : 0;
    double seconds = argc == 5 ? strtod(argv[4], NULL) : 0;
    if (!port || !count || !depth || !(seconds > 0 && seconds < 3600)) {
        fprintf(stderr, "usage: replicated PORT CONNECTIONS DEPTH SECONDS [waitaof]\n");
        return 2;
    }
    /* All writes go to one key, as those of redis-benchmark do. */
    set_command_bytes = redisFormatCommand(&set_command, "SET key:__rand_int__ %064d", 0);
    if (set_command_bytes < 0)
        fail("Redis", "out of memory");
    int epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    for (uint64_t i = 0; i < count; i++) {
        struct epoll_event event = {.events = EPOLLIN, .data.ptr = &connections[i]};
        connections[i].redis = redisConnect("127.0.0.1", (int)port);
        check(connections[i].redis);
        if (epoll_ctl(epoll_fd, EPOLL_CTL_ADD, connections[i].redis->fd, &event) != 0)
            fail("epoll_ctl", strerror(errno));
        send_batch(&connections[i], depth);
    }
    (void)run(epoll_fd, depth, clock_mono_ns() + WARM_UP_NS);
    uint64_t begin_ns = clock_mono_ns(), done = run(epoll_fd, depth, begin_ns + (uint64_t)(seconds * 1e9));
    printf("{\"operations\": %" PRIu64 ", \"operations_per_second\": %.1f, \"p50_ns\": %" PRIu64 "}\n", done,
           (double)done / ((double)(clock_mono_ns() - begin_ns) / 1e9), histogram_percentile(&latency, 50));
    return 0;
}
