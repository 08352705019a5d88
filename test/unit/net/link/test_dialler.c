/* SPDX-License-Identifier: Apache-2.0 */
/** Tests the dialler with names whose addresses change, and with names that have some bad addresses. */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include <netinet/in.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "net/link/dialler.h"
#include "net/wire/wire.h"

#define LIMIT 4096u
#define PEERS 3u
#define SECOND_PORT 2u
#define LONG_TIMEOUT_S 240. /* does not expire even on a stalled machine */

/** A fake peer. It sends its number in the handshake and in reply to every frame. */
struct fake_peer {
    struct ev_loop *loop;
    int fd;
    uint16_t port;
    uint8_t number;
    bool silent;
    ev_io accepting;
    struct stream stream; /* the most recently accepted connection */
    uint32_t frames;
};

struct fixture {
    struct ev_loop *loop;
    struct config config;
    struct config_node node[1];
    struct dialler dialler;
    struct fake_peer peer[PEERS];
    uint32_t losses, logged_losses, replies;
    uint8_t last_reply; /* payload of the last reply */
    struct err err;
};

/** The peers that the name resolves to, in order. Read by the resolver thread. */
static _Atomic uint32_t name_peers;   /* one byte per peer, lowest first: peer number plus one */
static _Atomic uint32_t second_peers; /* the peers that the name of the node's second process resolves to */
static _Atomic uint32_t lookups;
static uint16_t ports[PEERS];

enum mcomp_status __wrap_resolver_recall(const struct config_endpoint *endpoint, int cancel_fd,
                                         struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                         struct err *err);
enum mcomp_status __wrap_resolver_recall(const struct config_endpoint *endpoint, int cancel_fd,
                                         struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                         struct err *err)
{
    (void)cancel_fd;
    lookups++;
    *count = 0;
    for (uint32_t peers = endpoint->port == SECOND_PORT ? second_peers : name_peers; peers && *count < max;
         peers >>= 8) {
        struct sockaddr_in address = {
            .sin_family = AF_INET, .sin_port = ports[(peers & 0xff) - 1], .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
        memset(&out[*count], 0, sizeof *out);
        memcpy(&out[*count], &address, sizeof address);
        out_len[(*count)++] = sizeof address;
    }
    return *count ? MCOMP_OK : err_set(err, MCOMP_UNAVAILABLE, "no address");
}

/* ---- fake peers ---- */

static struct outgoing *byte_frame(uint8_t byte)
{
    struct outgoing *out = outgoing_make(2);
    assert_non_null(out);
    out->memory[0] = 1;
    out->memory[1] = byte;
    outgoing_add(out, out->memory, 2);
    return out;
}

static void peer_on_frame(void *arg, const uint8_t *body, size_t bytes)
{
    struct fake_peer *peer = arg;
    (void)body;
    (void)bytes;
    peer->frames++;
    if (!peer->silent)
        stream_send(&peer->stream, byte_frame(peer->number));
}

static void peer_on_close(void *arg, const struct err *err)
{
    (void)arg;
    (void)err;
}

static const struct stream_calls peer_callbacks = {.frame = peer_on_frame, .ended = peer_on_close};

static void peer_accept(struct ev_loop *loop, ev_io *watcher, int events)
{
    struct fake_peer *peer = watcher->data;
    (void)events;
    int fd = accept4(peer->fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd < 0)
        return;
    stream_close(&peer->stream);
    const struct channel channel = channel_plain(fd);
    assert_true(stream_open(&peer->stream, &peer_callbacks, peer, loop, &channel, LIMIT));
}

static void peer_open(struct fake_peer *peer, struct ev_loop *loop, uint8_t number)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t bytes = sizeof address;
    *peer = (struct fake_peer){.loop = loop, .number = number, .stream.channel.fd = -1};
    peer->fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    assert_int_equal(bind(peer->fd, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(getsockname(peer->fd, (struct sockaddr *)&address, &bytes), 0);
    ports[number] = address.sin_port;
    assert_int_equal(listen(peer->fd, 8), 0);
    ev_io_init(&peer->accepting, peer_accept, peer->fd, EV_READ);
    peer->accepting.data = peer;
    ev_io_start(loop, &peer->accepting);
}

static void peer_close(struct fake_peer *peer)
{
    if (peer->fd < 0)
        return;
    ev_io_stop(peer->loop, &peer->accepting);
    close(peer->fd);
    peer->fd = -1;
    stream_close(&peer->stream);
}

/* ---- the dialler under test, which expects peer 1 ---- */

static struct outgoing *build_handshake(void *arg, uint32_t node)
{
    (void)arg;
    return byte_frame((uint8_t)node);
}

static void on_frame(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct fixture *fixture = arg;
    struct err err;
    assert_int_equal(bytes, 1);
    if (!dialler_is_greeting(&fixture->dialler, node)) {
        fixture->replies++;
        fixture->last_reply = body[0];
    } else if (body[0] == 1) {
        dialler_accept(&fixture->dialler, node);
    } else {
        err_set(&err, MCOMP_UNAVAILABLE, "peer %u answers", body[0]);
        dialler_refuse(&fixture->dialler, node, &err);
    }
}

static void on_lost(void *arg, uint32_t node, const struct err *err)
{
    struct fixture *fixture = arg;
    assert_int_equal(dialler_state(&fixture->dialler, node), DIAL_CLOSED);
    fixture->losses++;
    fixture->logged_losses += dialler_should_log(&fixture->dialler, node, err);
    fixture->err = *err;
}

static int set_up(void **state)
{
    struct fixture *fixture = calloc(1, sizeof *fixture);
    const struct dialler_callbacks calls = {
        .build_greeting = build_handshake, .frame = on_frame, .lost = on_lost, .arg = fixture};
    struct err err;
    fixture->loop = ev_loop_new(0);
    fixture->config = (struct config){.nodes = 1, .node = fixture->node};
    for (uint8_t i = 0; i < PEERS; i++)
        peer_open(&fixture->peer[i], fixture->loop, i);
    lookups = 0;
    assert_int_equal(
        dialler_open(&fixture->dialler, &fixture->config, LOOKUP_SERVERS, fixture->loop, LIMIT, &calls, &err),
        MCOMP_OK);
    fixture->dialler.address_timeout_s = LONG_TIMEOUT_S;
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    dialler_close(&fixture->dialler);
    for (uint8_t i = 0; i < PEERS; i++)
        peer_close(&fixture->peer[i]);
    ev_loop_destroy(fixture->loop);
    free(fixture);
    return 0;
}

static void run_until(struct fixture *fixture, const uint32_t *count, uint32_t reached)
{
    while (*count < reached)
        ev_run(fixture->loop, EVRUN_ONCE);
}

static void name_is_looked_up_for_each_connection(void **state)
{
    struct fixture *fixture = *state;
    name_peers = 2; /* peer 1 */
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 2);
    assert_int_equal(lookups, 1);
    /* Two peers swap addresses, as restarted containers do. A different node now answers at the old address. */
    stream_close(&fixture->peer[1].stream);
    fixture->peer[1].number = 2;
    fixture->peer[2].number = 1;
    name_peers = 3;
    run_until(fixture, &fixture->losses, 1);
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 3);
    assert_int_equal(lookups, 2);
    assert_int_equal(fixture->last_reply, 1);
    assert_int_equal(fixture->losses, 1);
}

static void wrong_node_receives_only_the_handshake(void **state)
{
    struct fixture *fixture = *state;
    name_peers = 3; /* DNS has not been updated yet */
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->losses, 1);
    assert_string_equal(fixture->err.text, "peer 2 answers");
    assert_int_equal(fixture->peer[2].frames, 1);
    assert_true(dialler_is_backing_off(&fixture->dialler, 0, 0));
    name_peers = 2;
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 1);
    assert_int_equal(lookups, 2);
}

static void every_address_of_a_name_is_tried(void **state)
{
    struct fixture *fixture = *state;
    peer_close(&fixture->peer[0]);     /* refuses connections */
    name_peers = 1 | 3 << 8 | 2 << 16; /* peer 0, then 2, which is another node, then 1 */
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 1);
    assert_int_equal(fixture->last_reply, 1);
    assert_int_equal(fixture->losses, 0);
    assert_int_equal(lookups, 1);
}

static void unresponsive_address_does_not_delay_the_next(void **state)
{
    struct fixture *fixture = *state;
    fixture->peer[0].silent = true;
    name_peers = 1 | 2 << 8;
    fixture->dialler.address_timeout_s = 0; /* the default timeout, for the first address only */
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    while (dialler_state(&fixture->dialler, 0) == DIAL_LOOKING_UP)
        ev_run(fixture->loop, EVRUN_ONCE);
    fixture->dialler.address_timeout_s = LONG_TIMEOUT_S;
    run_until(fixture, &fixture->replies, 1);
    assert_int_equal(fixture->last_reply, 1);
    assert_int_equal(fixture->losses, 0);
}

static void discarded_frames_are_not_sent(void **state)
{
    struct fixture *fixture = *state;
    name_peers = 2;
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    dialler_discard_queued(&fixture->dialler, 0);
    while (dialler_state(&fixture->dialler, 0) != DIAL_OPEN)
        ev_run(fixture->loop, EVRUN_ONCE);
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 1);
    assert_int_equal(fixture->peer[1].frames, 2); /* the handshake and the last frame */
}

static void unresolvable_name_is_reported(void **state)
{
    struct fixture *fixture = *state;
    name_peers = 0;
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->losses, 1);
    assert_string_equal(fixture->err.text, "no address");
}

/** Peer 0 reports that it does not serve the node. Once both addresses are known, DNS is not needed. */
static void either_of_two_processes_may_serve(void **state)
{
    struct fixture *fixture = *state;
    fixture->node[0].second_address.port = SECOND_PORT;
    name_peers = 1;
    second_peers = 2;
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 1);
    assert_int_equal(lookups, 2);
    name_peers = second_peers = 0;
    stream_close(&fixture->peer[1].stream);
    run_until(fixture, &fixture->losses, 1);
    fixture->peer[1].number = 0; /* the peers swap roles */
    fixture->peer[0].number = 1;
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 2);
    assert_int_equal(fixture->losses, 1);
}

/** A process returns with another address, while its partner still responds. */
static void moved_process_is_found_beside_its_backup(void **state)
{
    struct fixture *fixture = *state;
    fixture->node[0].second_address.port = SECOND_PORT;
    name_peers = 1;
    second_peers = 2;
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 1);
    peer_close(&fixture->peer[1]);
    run_until(fixture, &fixture->losses, 1);
    fixture->peer[2].number = 1;
    second_peers = 3;
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    ev_timer_stop(fixture->loop, &fixture->dialler.dial[0].failure_timer); /* the lookup may take any time */
    run_until(fixture, &fixture->replies, 2);
    assert_int_equal(fixture->losses, 1);
}

static void each_kind_of_failure_is_reported_once(void **state)
{
    struct fixture *fixture = *state;
    struct err err;
    name_peers = 0;
    for (uint32_t i = 1; i <= 3; i++) {
        dialler_send(&fixture->dialler, 0, byte_frame(7));
        run_until(fixture, &fixture->losses, i);
        assert_int_equal(fixture->logged_losses, 1);
    }
    /* from here on, a dropped attempt leaves a lookup in flight, whose result the next attempt may get */
    name_peers = 2;
    for (uint32_t i = 0; i < 2; i++) {
        dialler_send(&fixture->dialler, 0, byte_frame(7));
        err_set(&err, MCOMP_UNAUTHENTICATED, "the certificate of another node answers there");
        dialler_drop(&fixture->dialler, 0, &err);
        assert_int_equal(fixture->logged_losses, 2);
    }
    dialler_send(&fixture->dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 1);
    stream_close(&fixture->peer[1].stream);
    run_until(fixture, &fixture->losses, 6);
    assert_int_equal(fixture->logged_losses, 3);
}

static void timeout_doubles_until_the_peer_responds(void **state)
{
    static const uint64_t limits[] = {100, 200, 400, 800, 800};
    struct fixture *fixture = *state;
    struct dialler *dialler = &fixture->dialler;
    name_peers = 2;
    for (size_t i = 0; i < sizeof limits / sizeof *limits; i++) {
        dialler_connect(dialler, 0);
        while (dialler_state(dialler, 0) != DIAL_OPEN)
            ev_run(fixture->loop, EVRUN_ONCE);
        dialler_drop_if_overdue(dialler, 0, limits[i] - 1, 100);
        assert_int_equal(fixture->losses, i);
        dialler_drop_if_overdue(dialler, 0, limits[i], 100);
        assert_int_equal(fixture->losses, i + 1);
    }
    dialler_send(dialler, 0, byte_frame(7));
    run_until(fixture, &fixture->replies, 1);
    dialler_drop_if_overdue(dialler, 0, 100, 100);
    assert_int_equal(dialler_state(dialler, 0), DIAL_CLOSED);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(name_is_looked_up_for_each_connection), TEST(wrong_node_receives_only_the_handshake),
        TEST(every_address_of_a_name_is_tried),      TEST(unresponsive_address_does_not_delay_the_next),
        TEST(discarded_frames_are_not_sent),         TEST(timeout_doubles_until_the_peer_responds),
        TEST(unresolvable_name_is_reported),         TEST(each_kind_of_failure_is_reported_once),
        TEST(either_of_two_processes_may_serve),     TEST(moved_process_is_found_beside_its_backup),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
