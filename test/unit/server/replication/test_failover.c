/* SPDX-License-Identifier: Apache-2.0 */
/** A process of a node with copies = 2, whose council is this test: it is told hundreds of times that it serves the node, or does not. */
#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <netinet/in.h>
#include <pthread.h>
#include <sched.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/clock.h"
#include "base/log.h"
#include "mcomp.pb-c.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/segment.h"
#include "server/replication/failover.h"
#include "server/council/member.h"
#include "server/server.h"
#include "net/wire/wire.h"

#define CHANGES 300 /* times MCOMP_TEST_SCALE: each maps the memory anew */
#define SETTLED 20 /* changes after which the process has all that it needs */
#define PASSING 16 /* threads and files that may be there for a moment: to map memory, or to ask other machines. Leaks are more after so many changes */
#define PATIENCE_NS UINT64_C(60000000000)

/* ---- the council ---- */

struct council_member {
    pthread_mutex_t lock; /* guards what follows */
    struct council_member_options options;
    struct council_row row;
    uint32_t starts;
};

static struct council_member council_member = {.lock = PTHREAD_MUTEX_INITIALIZER};

enum mcomp_status council_member_open(struct council_member **out, const struct council_member_options *options, struct err *err)
{
    (void)err;
    pthread_mutex_lock(&council_member.lock);
    council_member.options = *options;
    council_member.starts++;
    pthread_mutex_unlock(&council_member.lock);
    *out = &council_member;
    return MCOMP_OK;
}

void council_member_start_again(struct council_member *self, bool has_copy)
{
    (void)has_copy;
    pthread_mutex_lock(&self->lock);
    self->starts++;
    pthread_mutex_unlock(&self->lock);
}

bool council_member_row(struct council_member *self, struct council_row *row, char text[ERR_TEXT_BYTES])
{
    pthread_mutex_lock(&self->lock);
    *row = self->row;
    pthread_mutex_unlock(&self->lock);
    snprintf(text, ERR_TEXT_BYTES, "the test has not begun");
    return row->entry > 0;
}

void council_member_wish(struct council_member *self, enum council_kind wish, uint64_t seen)
{
    (void)self;
    (void)wish;
    (void)seen;
}

void council_member_take(struct council_member *self, struct channel *channel, const uint8_t *bytes, size_t count)
{
    (void)self;
    (void)bytes;
    (void)count;
    channel_close(channel);
}

void council_member_close(struct council_member *self)
{
    (void)self;
}

/** An entry: this process serves the node, alone, or the other one does. */
static void decide(bool serves)
{
    pthread_mutex_lock(&council_member.lock);
    council_member.row.entry++;
    council_member.row.reign += 1000;
    const struct council_member_options options = council_member.options;
    council_member.row.side = serves ? options.side : 1 - options.side;
    pthread_mutex_unlock(&council_member.lock);
    options.changed(options.arg);
}

/* ---- a client ---- */

static int port;

static int reach(void)
{
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_port = htons((uint16_t)port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(fd, (struct sockaddr *)&at, sizeof at) == 0)
        return fd;
    close(fd);
    return -1;
}

/** Say Hello. Returns the status; 0: nobody has answered. *fd: the connection, if the answer was OK. */
static uint32_t greet(int *fd)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__Hello hello = MCOMP__V1__HELLO__INIT;
    uint8_t bytes[2048];
    size_t header;
    uint64_t body;
    uint32_t status = 0;
    hello.protocol_version = 1;
    request.id = 7;
    request.op_case = MCOMP__V1__REQUEST__OP_HELLO;
    request.hello = &hello;
    *fd = reach();
    ssize_t n = *fd < 0 ? -1 : send(*fd, bytes, (size_t)(wire_put_message(bytes, &request.base) - bytes), MSG_NOSIGNAL);
    n = n > 0 ? recv(*fd, bytes, sizeof bytes, 0) : n;
    if (n > 0 && wire_frame_peek(bytes, (size_t)n, sizeof bytes, &header, &body) == WIRE_FRAME_WHOLE) {
        Mcomp__V1__Response *response = mcomp__v1__response__unpack(NULL, body, bytes + header);
        status = response ? response->status : 0;
        mcomp__v1__response__free_unpacked(response, NULL);
    }
    if (*fd >= 0 && status != MCOMP__V1__STATUS__STATUS_OK) {
        close(*fd);
        *fd = -1;
    }
    return status;
}

/** Wait until the process answers as its role says. Returns a connection to the server, which is to be closed; -1: it serves nobody. */
static int wait_until_it(bool serves)
{
    uint32_t wanted = serves ? MCOMP__V1__STATUS__STATUS_OK : MCOMP__V1__STATUS__STATUS_UNAVAILABLE;
    uint64_t end_ns = clock_mono_ns() + PATIENCE_NS;
    int fd;
    while (greet(&fd) != wanted) {
        assert_true(clock_mono_ns() < end_ns);
        if (fd >= 0)
            close(fd);
        sched_yield();
    }
    return fd;
}

/* ---- the test ---- */

static unsigned count_of(const char *folder)
{
    DIR *open = opendir(folder);
    unsigned count = 0;
    assert_non_null(open);
    while (readdir(open))
        count++;
    closedir(open);
    return count;
}

/** How many times it changes: always some more than it needs to settle. */
static int changes(void)
{
    const char *scale = getenv("MCOMP_TEST_SCALE");
    double wanted = CHANGES * (scale && *scale ? strtod(scale, NULL) : 1);
    return wanted < 2 * SETTLED ? 2 * SETTLED : (int)wanted;
}

static void *drive(void *unused)
{
    unsigned files = 0, threads = 0;
    int last = changes();
    (void)unused;
    while (reach() < 0) /* the listener is the last that it opens; the connection stays, as that of a client who says nothing */
        sched_yield();
    decide(false);
    assert_int_equal(wait_until_it(false), -1); /* so --restore is not for it, also when it serves later */
    for (int i = 0; i < last; i++) {
        bool serves = i % 3 != 2; /* also from one reign to the next */
        decide(serves);
        int fd = wait_until_it(serves);
        if (i == SETTLED) {
            files = count_of("/proc/self/fd");
            threads = count_of("/proc/self/task");
        }
        if (i > SETTLED && i % 3 == SETTLED % 3) {
            assert_in_range(count_of("/proc/self/fd"), 0, files + PASSING);
            assert_in_range(count_of("/proc/self/task"), 0, threads + PASSING);
        }
        if (fd < 0)
            continue;
        char byte;
        decide(serves); /* another reign: who is connected is cut off */
        assert_true(recv(fd, &byte, 1, 0) <= 0);
        close(fd);
    }
    kill(getpid(), SIGTERM);
    return NULL;
}

/** Memory that another process may have newer bytes of, so that the council decides who serves. */
static void make_marked_memory(const struct config *config)
{
    const struct segment_options options = server_segment_options(config, 0, COUNCIL_HOME);
    struct segment *segment;
    struct err err;
    if (segment_open(&segment, &options, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    segment_mark(segment);
    segment_close(segment);
}

static void a_process_changes_its_role_again_and_again(void **state)
{
    char text[1024], folder[] = "/tmp/mcomp-role-XXXXXX", grid[64];
    struct config config;
    struct err err;
    pthread_t driver;
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t bytes = sizeof at;
    int held = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), on = 1;
    (void)state;
    assert_non_null(mkdtemp(folder));
    assert_int_equal(setsockopt(held, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on), 0);
    assert_int_equal(bind(held, (struct sockaddr *)&at, sizeof at), 0);
    assert_int_equal(getsockname(held, (struct sockaddr *)&at, &bytes), 0);
    port = ntohs(at.sin_port);
    snprintf(grid, sizeof grid, "role-%d", getpid());
    int n = snprintf(text, sizeof text, "grid = \"%s\" segment_size = \"1MiB\" nodes = 1 copies = 2 state = \"%s\"\n"
                     "node 0 { address = \"127.0.0.1:%d\" second_address = \"127.0.0.1:1\" }\n", grid, folder, port);
    assert_int_equal(setenv(CONFIG_FEW_NODES, "1", 1), 0);
    if (config_parse(&config, "test.cfg", text, (size_t)n, stderr, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    make_marked_memory(&config);
    const struct failover_options options = {.config = &config, .node = 0, .side = COUNCIL_HOME, .listen_at = &config.node[0].address,
                                         .restore_path = "/nonexistent/snapshot"};
    assert_int_equal(pthread_create(&driver, NULL, drive, NULL), 0);
    if (failover_run(&options, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    pthread_join(driver, NULL);
    assert_int_equal(council_member.starts, 1);
    assert_int_equal(segment_remove(grid, 0, &err), MCOMP_OK);
    config_free(&config);
    close(held);
    snprintf(text, sizeof text, "rm -r %s", folder);
    assert_int_equal(system(text), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_process_changes_its_role_again_and_again)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
