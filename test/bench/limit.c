/* SPDX-License-Identifier: Apache-2.0 */
/* usage: limit read|write SIZE CONNECTIONS DEPTH THREADS NODES SECONDS [SPAN]
 *
 * Measures the request rate that this machine's sockets can carry. Frames the size of a read or write of SIZE bytes are
 * exchanged over TCP without being parsed, DEPTH in flight per connection. The options match `mcomp bench`: CONNECTIONS
 * to each of NODES processes, and THREADS in the client and in each node. A thread with one connection blocks in recv;
 * others use epoll, which is faster on two cores than more threads. Prints one JSON object.
 *
 * With SPAN, each node has that many bytes of memory, and moves the data of each request from or to a random place in
 * it. */
#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "net/wire/wire.h"

#define BATCH_BYTES (256u * 1024) /* maximum size of one send or receive, as in mcompd */
#define WARM_UP_S 0.2
#define EVENTS 64
#define THREADS_MAX 64u
#define HUGE_PAGE_BYTES (2u << 20)
#define CACHE_LINE_BYTES 64u
#define PREFETCHED 32u /* requests whose memory is on its way */
/* From this size on, the kernel moves data straight between socket and memory. Below it, a copy is cheaper than an
 * iovec. */
#define DIRECT_BYTES 1024u
#define VECTORS 128u

/** One end of a connection. It sends `out` bytes for every `in` bytes received. */
struct connection {
    int fd;
    size_t got;
};

/** A node's memory. */
struct memory {
    char *bytes;     /* NULL without SPAN, and in the client */
    uint64_t places; /* for the data of one request */
    size_t size;     /* of that data */
    bool write;
};

struct worker {
    struct memory memory;
    uint64_t random;
    struct connection *line; /* owned */
    unsigned lines;
    size_t in, out;
    _Atomic uint64_t done;
    pthread_t thread;
};

struct load {
    bool write;
    unsigned size, connections, depth, threads, nodes;
    double seconds;
    uint64_t span;
    size_t request, answer; /* frame sizes in bytes */
};

static const char payload[BATCH_BYTES];

static _Noreturn void fail(const char *what)
{
    fprintf(stderr, "limit: %s: %s\n", what, strerror(errno));
    _Exit(1);
}

/** Returns false if the peer has closed the connection. */
static bool send_all(int fd, size_t bytes)
{
    while (bytes > 0) {
        ssize_t n = send(fd, payload, bytes < sizeof payload ? bytes : sizeof payload, MSG_NOSIGNAL);
        if (n < 0 && errno != EINTR)
            return false;
        bytes -= n > 0 ? (size_t)n : 0;
    }
    return true;
}

static char *draw_place(struct worker *end)
{
    end->random = end->random * 6364136223846793005u + 1442695040888963407u;
    return end->memory.bytes + end->memory.size * ((end->random >> 32) * end->memory.places >> 32);
}

/** Copies the data of `frames` requests between the start of `buffer` and random places. */
static void copy_data(struct worker *end, char *buffer, size_t frames)
{
    const size_t size = end->memory.size;
    char *places[PREFETCHED];
    for (size_t count; frames > 0; frames -= count) {
        count = frames < PREFETCHED ? frames : PREFETCHED;
        for (size_t i = 0; i < count; i++) {
            places[i] = draw_place(end);
            for (size_t at = 0; at < size; at += CACHE_LINE_BYTES)
                __builtin_prefetch(places[i] + at);
        }
        for (size_t i = 0; i < count; i++)
            memcpy(end->memory.write ? places[i] : buffer + i * size, end->memory.write ? buffer + i * size : places[i],
                   size);
    }
}

/** Sends or receives up to `bytes` of a stream of frames, starting at `offset` in a frame. The headers are in `buffer`,
 *  and the data at random places. */
static ssize_t transfer_directly(struct worker *end, int fd, char *buffer, size_t offset, size_t bytes)
{
    const size_t frame = end->memory.write ? end->in : end->out, header = frame - end->memory.size;
    struct iovec vectors[VECTORS];
    struct msghdr message = {.msg_iov = vectors};
    while (bytes > 0 && message.msg_iovlen < VECTORS) {
        size_t length = (offset < header ? header : frame) - offset;
        length = length < bytes ? length : bytes;
        vectors[message.msg_iovlen++] =
            (struct iovec){offset < header ? buffer : draw_place(end) + (offset - header), length};
        offset = (offset + length) % frame;
        bytes -= length;
    }
    return end->memory.write ? recvmsg(fd, &message, 0) : sendmsg(fd, &message, MSG_NOSIGNAL);
}

/** Like send_all(), for the responses to `frames` reads. */
static bool send_directly(struct worker *end, int fd, char *buffer, size_t frames)
{
    for (size_t sent = 0, total = frames * end->out; sent < total;) {
        ssize_t n = transfer_directly(end, fd, buffer, sent % end->out, total - sent);
        if (n < 0 && errno != EINTR)
            return false;
        sent += n > 0 ? (size_t)n : 0;
    }
    return true;
}

/** Receives the available bytes and replies. Returns false if the peer has closed the connection. */
static bool serve(struct worker *end, struct connection *line)
{
    static _Thread_local char buffer[BATCH_BYTES];
    const bool is_direct = end->memory.bytes && end->memory.size >= DIRECT_BYTES;
    ssize_t n = is_direct && end->memory.write ? transfer_directly(end, line->fd, buffer, line->got, sizeof buffer)
                                               : recv(line->fd, buffer, sizeof buffer, 0);
    if (n <= 0)
        return n < 0 && errno == EINTR;
    line->got += (size_t)n;
    size_t frames = line->got / end->in;
    line->got %= end->in;
    atomic_fetch_add_explicit(&end->done, frames, memory_order_relaxed);
    if (is_direct && !end->memory.write)
        return send_directly(end, line->fd, buffer, frames);
    if (end->memory.bytes && !is_direct)
        copy_data(end, buffer, frames);
    return send_all(line->fd, frames * end->out);
}

static void *run(void *arg)
{
    struct worker *end = arg;
    if (end->lines == 1) {
        while (serve(end, end->line))
            ;
        return NULL;
    }
    int loop = epoll_create1(EPOLL_CLOEXEC);
    for (unsigned i = 0; i < end->lines; i++)
        if (epoll_ctl(loop, EPOLL_CTL_ADD, end->line[i].fd,
                      &(struct epoll_event){.events = EPOLLIN, .data.ptr = &end->line[i]}) != 0)
            fail("epoll_ctl");
    for (unsigned open = end->lines; open > 0;) {
        struct epoll_event events[EVENTS];
        int count = epoll_wait(loop, events, EVENTS, -1);
        for (int i = 0; i < count; i++) {
            struct connection *line = events[i].data.ptr;
            if (serve(end, line))
                continue;
            epoll_ctl(loop, EPOLL_CTL_DEL, line->fd, NULL);
            open--;
        }
    }
    close(loop);
    return NULL;
}

/** Assigns the connections to threads round-robin, and starts the threads. */
static void start_workers(const struct load *load, struct worker *workers, const int *fds, unsigned count, size_t in,
                          size_t out, struct memory memory)
{
    for (unsigned t = 0; t < load->threads; t++) {
        workers[t] = (struct worker){.memory = memory,
                                     .random = t,
                                     .line = calloc((size_t)count + 1, sizeof *workers[t].line),
                                     .in = in,
                                     .out = out};
        if (!workers[t].line)
            fail("calloc");
        for (unsigned i = t; i < count; i += load->threads)
            workers[t].line[workers[t].lines++].fd = fds[i];
        errno = pthread_create(&workers[t].thread, NULL, run, &workers[t]);
        if (errno != 0)
            fail("pthread_create");
    }
}

static void join_workers(const struct load *load, struct worker *workers)
{
    for (unsigned t = 0; t < load->threads; t++) {
        pthread_join(workers[t].thread, NULL);
        free(workers[t].line);
    }
}

static void set_no_delay(int fd)
{
    if (fd < 0 || setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) != 0)
        fail("connection");
}

/** Allocates a node's memory, in huge pages if the kernel has them, as mcompd does. */
static struct memory allocate_memory(const struct load *load)
{
    struct memory memory = {.places = load->span / load->size, .size = load->size, .write = load->write};
    if (load->span == 0)
        return memory;
    size_t bytes = (load->span + HUGE_PAGE_BYTES - 1) / HUGE_PAGE_BYTES * HUGE_PAGE_BYTES;
    memory.bytes = aligned_alloc(HUGE_PAGE_BYTES, bytes);
    if (!memory.bytes)
        fail("aligned_alloc");
    (void)madvise(memory.bytes, bytes, MADV_HUGEPAGE);
    memset(memory.bytes, 1, bytes);
    return memory;
}

/** Starts a node in a child process. Returns its port. */
static in_port_t start_node(const struct load *load)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t address_bytes = sizeof address;
    int listening = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (listening < 0 || bind(listening, (struct sockaddr *)&address, sizeof address) != 0 ||
        listen(listening, (int)load->connections) != 0 ||
        getsockname(listening, (struct sockaddr *)&address, &address_bytes) != 0)
        fail("listen");
    int ready[2]; /* the child closes it when it has its memory */
    pid_t pid = pipe(ready) == 0 ? fork() : -1;
    if (pid < 0)
        fail("fork");
    if (pid > 0) {
        close(ready[1]);
        (void)poll(&(struct pollfd){.fd = ready[0]}, 1, -1);
        close(ready[0]);
        close(listening);
        return address.sin_port;
    }
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    struct memory memory = allocate_memory(load);
    close(ready[1]);
    static struct worker workers[THREADS_MAX];
    int *fds = calloc(load->connections + 1, sizeof *fds);
    if (!fds)
        fail("calloc");
    for (unsigned i = 0; i < load->connections; i++)
        set_no_delay(fds[i] = accept4(listening, NULL, NULL, SOCK_CLOEXEC));
    start_workers(load, workers, fds, load->connections, load->request, load->answer, memory);
    join_workers(load, workers);
    _Exit(0);
}

static uint64_t count_completed(const struct load *load, const struct worker *workers)
{
    uint64_t sum = 0;
    for (unsigned t = 0; t < load->threads; t++)
        sum += atomic_load_explicit(&workers[t].done, memory_order_relaxed);
    return sum;
}

/** Sleeps while the worker threads run. */
static void sleep_seconds(double seconds)
{
    (void)poll(NULL, 0, (int)(seconds * 1e3));
}

/** Returns operations per second. */
static double measure(const struct load *load)
{
    static struct worker workers[THREADS_MAX];
    unsigned count = load->connections * load->nodes;
    int *fds = calloc(count, sizeof *fds);
    if (!fds)
        fail("calloc");
    for (unsigned i = 0; i < count; i += load->connections) {
        struct sockaddr_in address = {
            .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK), .sin_port = start_node(load)};
        for (unsigned j = i; j < i + load->connections; j++) {
            set_no_delay(fds[j] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
            if (connect(fds[j], (const struct sockaddr *)&address, sizeof address) != 0)
                fail("connect");
        }
    }
    start_workers(load, workers, fds, count, load->answer, load->request, (struct memory){0});
    for (unsigned i = 0; i < count; i++)
        if (!send_all(fds[i], load->depth * load->request))
            fail("send");
    sleep_seconds(WARM_UP_S);
    uint64_t begin_ns = clock_mono_ns(), before = count_completed(load, workers);
    sleep_seconds(load->seconds);
    double rate = (double)(count_completed(load, workers) - before) * 1e9 / (double)(clock_mono_ns() - begin_ns);
    for (unsigned i = 0; i < count; i++)
        shutdown(fds[i], SHUT_RDWR);
    join_workers(load, workers);
    free(fds);
    return rate;
}

static void compute_frame_sizes(struct load *load)
{
    const uint64_t id = 1000000, address = 4096;
    const uint32_t timeout_ms = 10000;
    uint8_t frame[WIRE_HEADER_BYTES];
    const uint8_t *request = load->write ? wire_put_write_header(frame, id, timeout_ms, address, load->size)
                                         : wire_put_read(frame, id, timeout_ms, address, load->size);
    load->request = (size_t)(request - frame) + (load->write ? load->size : 0);
    const uint8_t *answer =
        load->write ? wire_put_write_result(frame, id) : wire_put_read_result_header(frame, id, load->size);
    load->answer = (size_t)(answer - frame) + (load->write ? 0 : load->size);
}

int main(int argc, char **argv)
{
    struct load load = {.write = argc >= 8 && strcmp(argv[1], "write") == 0};
    unsigned *const numbers[] = {&load.size, &load.connections, &load.depth, &load.threads, &load.nodes};
    bool known = (argc == 8 || argc == 9) && (load.write || strcmp(argv[1], "read") == 0);
    for (int i = 0; known && i < 5; i++) {
        char *end;
        unsigned long number = strtoul(argv[i + 2], &end, 10);
        known = *end == '\0' && number >= 1 && number <= 1u << 20;
        *numbers[i] = (unsigned)number;
    }
    if (known)
        load.seconds = strtod(argv[7], NULL);
    if (known && argc == 9) {
        load.span = strtoull(argv[8], NULL, 10);
        known = load.span >= load.size && load.span / load.size <= UINT32_MAX;
    }
    if (!known || !(load.seconds > 0) || load.threads > THREADS_MAX || load.threads > load.connections) {
        fprintf(stderr,
                "usage: limit read|write SIZE CONNECTIONS DEPTH THREADS NODES SECONDS [SPAN]\n"
                "at most %u threads, and not more than connections\n",
                THREADS_MAX);
        return 2;
    }
    compute_frame_sizes(&load);
    double rate = measure(&load);
    printf("{\"request_bytes\": %zu, \"answer_bytes\": %zu, \"operations_per_second\": %.0f}\n", load.request,
           load.answer, rate);
    for (unsigned i = 0; i < load.nodes; i++) {
        int status;
        if (wait(&status) < 0 || !WIFEXITED(status) || WEXITSTATUS(status) != 0)
            return 1;
    }
    return 0;
}
