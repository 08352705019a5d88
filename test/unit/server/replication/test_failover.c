/* SPDX-License-Identifier: Apache-2.0 */
/** A process of a node with copies = 2 changes roles hundreds of times, directed by a mock council. Read leases delay
 *  its first takeovers. */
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
#include "copies.pb-c.h"
#include "lease_clock.h"
#include "lib/run_id.h"
#include "mcomp.pb-c.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/segment.h"
#include "net/daemon/daemon.h"
#include "server/replication/failover.h"
#include "server/council/member.h"
#include "server/join/joiner.h"
#include "server/join/membership.h"
#include "server/server.h"
#include "net/wire/wire.h"

#define CHANGES 300       /* scaled by MCOMP_TEST_SCALE, because each role change remaps the segment */
#define WARMUP_CHANGES 20 /* role changes until resource usage is stable */
/* allowance for short-lived threads and descriptors (prefaulting, queries to other nodes); a leak would exceed it */
#define SLACK 16
#define TIMEOUT_NS UINT64_C(60000000000)

/* ---- mock council ---- */

struct council_member {
    pthread_mutex_t lock; /* protects the fields below */
    struct council_member_options options;
    struct council_row row;
    uint32_t starts;
};

static struct council_member council_member = {.lock = PTHREAD_MUTEX_INITIALIZER};

enum mcomp_status council_member_open(struct council_member **out, const struct council_member_options *options,
                                      struct err *err)
{
    (void)err;
    pthread_mutex_lock(&council_member.lock);
    council_member.options = *options;
    council_member.starts++;
    pthread_mutex_unlock(&council_member.lock);
    *out = &council_member;
    return MCOMP_OK;
}

void council_member_restart(struct council_member *self, struct council_copy copy)
{
    (void)copy;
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

bool council_member_is_evicted(struct council_member *self UNUSED)
{
    return false;
}

enum mcomp_status council_member_check_incarnation(struct council_member *self UNUSED, struct err *err UNUSED)
{
    return MCOMP_OK;
}

void council_member_propose(struct council_member *self, enum council_kind wish, uint64_t seen)
{
    (void)self;
    (void)wish;
    (void)seen;
}

void council_member_announce_stop(struct council_member *self)
{
    (void)self;
}

bool council_member_partner_is_stopping(struct council_member *self)
{
    (void)self;
    return false;
}

void council_member_accept(struct council_member *self, struct channel *channel, const uint8_t *bytes, size_t count)
{
    (void)self;
    (void)bytes;
    (void)count;
    channel_close(channel);
}

void council_member_report_journal(struct council_member *member UNUSED, uint64_t history UNUSED, uint64_t lsn UNUSED)
{
}

void council_member_close(struct council_member *self)
{
    (void)self;
}

/** Publishes a council entry that makes this process the primary, without a backup, if `serves` is true, and otherwise
 *  the other process. */
static void assign_role(bool serves)
{
    pthread_mutex_lock(&council_member.lock);
    council_member.row.entry++;
    council_member.row.had_backup = true;
    council_member.row.primary_epoch += 1000;
    const struct council_member_options options = council_member.options;
    council_member.row.side = serves ? options.side : 1 - options.side;
    pthread_mutex_unlock(&council_member.lock);
    options.changed(options.arg);
}

/* ---- a client ---- */

static int port;
static bool is_takeover_delayed; /* according to the last response to Hello */

static int connect_to_server(void)
{
    struct sockaddr_in at = {
        .sin_family = AF_INET, .sin_port = htons((uint16_t)port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (connect(fd, (struct sockaddr *)&at, sizeof at) == 0)
        return fd;
    close(fd);
    return -1;
}

/** Connects and sends Hello. Returns the response's status, or 0 if there is none. Sets *fd to the connection if the
 *  status is OK, else to -1. */
static uint32_t send_hello(int *fd)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__Hello hello = MCOMP__V1__HELLO__INIT;
    uint8_t bytes[2048];
    size_t header;
    uint64_t body;
    uint32_t status = 0;
    hello.protocol_version = 1;
    hello.supports_growth = true;
    request.id = 7;
    request.op_case = MCOMP__V1__REQUEST__OP_HELLO;
    request.hello = &hello;
    *fd = connect_to_server();
    ssize_t n = *fd < 0 ? -1 : send(*fd, bytes, (size_t)(wire_put_message(bytes, &request.base) - bytes), MSG_NOSIGNAL);
    n = n > 0 ? recv(*fd, bytes, sizeof bytes, 0) : n;
    if (n > 0 && wire_frame_peek(bytes, (size_t)n, sizeof bytes, &header, &body) == WIRE_FRAME_WHOLE) {
        Mcomp__V1__Response *response = mcomp__v1__response__unpack(NULL, body, bytes + header);
        status = response ? response->status : 0;
        is_takeover_delayed = response && strstr(response->message, "takes over the node");
        mcomp__v1__response__free_unpacked(response, NULL);
    }
    if (*fd >= 0 && status != MCOMP__V1__STATUS__STATUS_OK) {
        close(*fd);
        *fd = -1;
    }
    return status;
}

/** Waits until the process responds according to its role. Returns a connection for the caller to close, or -1 if the
 *  process is not serving. */
static int wait_for_role(bool serves)
{
    uint32_t target = serves ? MCOMP__V1__STATUS__STATUS_OK : MCOMP__V1__STATUS__STATUS_UNAVAILABLE;
    uint64_t end_ns = clock_mono_ns() + TIMEOUT_NS;
    int fd;
    while (send_hello(&fd) != target) {
        assert_true(clock_mono_ns() < end_ns);
        if (fd >= 0)
            close(fd);
        sched_yield();
    }
    return fd;
}

/* ---- read leases ---- */

/** Sends the handshake of the current primary. Returns true if the process has granted a lease. */
static bool request_lease(void)
{
    const struct config *config = council_member.options.config;
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__Records records = MCOMP__COPIES__V1__RECORDS__INIT;
    Mcomp__Copies__V1__Sender sender = MCOMP__COPIES__V1__SENDER__INIT;
    uint8_t bytes[2048];
    size_t header;
    uint64_t body;
    sender.grid = (char *)config->grid;
    sender.nodes = config->nodes;
    sender.segment_size = config->segment_size;
    sender.second = true;
    records.sender = &sender;
    records.reign = council_member.row.primary_epoch;
    records.wants_lease = true;
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_RECORDS;
    request.records = &records;
    int fd = connect_to_server();
    if (fd < 0)
        return false;
    ssize_t n = send(fd, bytes, (size_t)(wire_put_message(bytes, &request.base) - bytes), MSG_NOSIGNAL);
    n = n > 0 ? recv(fd, bytes, sizeof bytes, 0) : n;
    close(fd);
    if (n <= 0 || wire_frame_peek(bytes, (size_t)n, sizeof bytes, &header, &body) != WIRE_FRAME_WHOLE)
        return false;
    Mcomp__Copies__V1__Response *response = mcomp__copies__v1__response__unpack(NULL, body, bytes + header);
    bool is_granted = response && response->records && response->records->grants_lease;
    mcomp__copies__v1__response__free_unpacked(response, NULL);
    return is_granted;
}

/** Checks that a process that has just granted a lease, or may have, waits for longer than the lease before it takes
 * over. */
static void check_delayed_takeover(void)
{
    uint64_t end_ns = clock_mono_ns() + TIMEOUT_NS;
    int fd;
    lease_clock_ns += READ_LEASE_NS;
    assign_role(true);
    do {
        assert_int_not_equal(send_hello(&fd), MCOMP__V1__STATUS__STATUS_OK);
        assert_true(clock_mono_ns() < end_ns);
    } while (!is_takeover_delayed);
    lease_clock_ns += READ_LEASE_WAIT_NS - READ_LEASE_NS;
    close(wait_for_role(true));
}

static void check_read_leases(void)
{
    check_delayed_takeover(); /* the start counts as a grant */
    assign_role(false);
    assert_int_equal(wait_for_role(false), -1);
    for (uint64_t end_ns = clock_mono_ns() + TIMEOUT_NS; !request_lease();)
        assert_true(clock_mono_ns() < end_ns);
    check_delayed_takeover();
}

/* ---- the test ---- */

static unsigned count_entries(const char *directory)
{
    DIR *open = opendir(directory);
    unsigned count = 0;
    assert_non_null(open);
    while (readdir(open))
        count++;
    closedir(open);
    return count;
}

/** Returns the number of role changes to run, which is at least twice WARMUP_CHANGES. */
static int role_change_count(void)
{
    const char *scale = getenv("MCOMP_TEST_SCALE");
    double target = CHANGES * (scale && *scale ? strtod(scale, NULL) : 1);
    return target < 2 * WARMUP_CHANGES ? 2 * WARMUP_CHANGES : (int)target;
}

static void *driver_main(void *unused)
{
    unsigned files = 0, threads = 0;
    int last = role_change_count();
    (void)unused;
    while (connect_to_server() < 0) /* the listener opens last; this connection stays open as an idle client */
        sched_yield();
    assign_role(false);
    assert_int_equal(wait_for_role(false), -1); /* having started as a backup, the process must ignore --restore */
    check_read_leases();
    for (int i = 0; i < last; i++) {
        bool serves = i % 3 != 2; /* includes changes from one epoch as primary to the next */
        assign_role(serves);
        int fd = wait_for_role(serves);
        if (i == WARMUP_CHANGES) {
            files = count_entries("/proc/self/fd");
            threads = count_entries("/proc/self/task");
        }
        if (i > WARMUP_CHANGES && i % 3 == WARMUP_CHANGES % 3) {
            assert_in_range(count_entries("/proc/self/fd"), 0, files + SLACK);
            assert_in_range(count_entries("/proc/self/task"), 0, threads + SLACK);
        }
        if (fd < 0)
            continue;
        char byte;
        assign_role(serves); /* a new epoch disconnects all clients */
        assert_true(recv(fd, &byte, 1, 0) <= 0);
        close(fd);
    }
    kill(getpid(), SIGTERM);
    return NULL;
}

/** Creates a segment marked as replicated, so that the council must decide which process serves. */
static void create_marked_segment(const struct config *config)
{
    const struct segment_options options = server_segment_options(config, 0, COUNCIL_HOME);
    struct segment *segment;
    struct err err;
    if (segment_open(&segment, &options, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    segment_mark_replicated(segment);
    segment_close(segment);
}

static void repeated_role_changes_leak_nothing(void **state)
{
    char text[1024], directory[] = "/tmp/mcomp-role-XXXXXX", grid[64];
    struct config config;
    struct err err;
    pthread_t driver;
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t bytes = sizeof at;
    int held = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), on = 1;
    (void)state;
    assert_non_null(mkdtemp(directory));
    assert_int_equal(setsockopt(held, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on), 0);
    assert_int_equal(bind(held, (struct sockaddr *)&at, sizeof at), 0);
    assert_int_equal(getsockname(held, (struct sockaddr *)&at, &bytes), 0);
    port = ntohs(at.sin_port);
    snprintf(grid, sizeof grid, "role-%u", test_run_id());
    int n = snprintf(text, sizeof text,
                     "grid = \"%s\" segment_size = \"1MiB\" nodes = 1 copies = 2 state = \"%s\"\n"
                     "node 0 { address = \"127.0.0.1:%d\" second_address = \"127.0.0.1:1\" }\n",
                     grid, directory, port);
    assert_int_equal(setenv(CONFIG_FEW_NODES, "1", 1), 0);
    if (config_parse(&config, "test.cfg", text, (size_t)n, stderr, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    create_marked_segment(&config);
    const struct failover_options options = {.config = &config,
                                             .node = 0,
                                             .side = COUNCIL_HOME,
                                             .listen_at = &config.node[0].address,
                                             .restore_path = "/nonexistent/snapshot"};
    daemon_block_signals(); /* as main() does, so that no thread dies from the SIGTERM that the signalfd must receive */
    assert_int_equal(pthread_create(&driver, NULL, driver_main, NULL), 0);
    if (membership_open(&(struct member){.config = &config, .second = options.side == COUNCIL_SECOND}, &err) !=
            MCOMP_OK ||
        failover_run(&options, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    joiner_stop();
    pthread_join(driver, NULL);
    assert_int_equal(council_member.starts, 1);
    assert_int_equal(segment_remove(grid, 0, &err), MCOMP_OK);
    config_free(&config);
    close(held);
    snprintf(text, sizeof text, "rm -r %s", directory);
    assert_int_equal(system(text), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(repeated_role_changes_leak_nothing)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
