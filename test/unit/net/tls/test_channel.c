/* SPDX-License-Identifier: Apache-2.0 */
/* Tests TLS channels by running both ends in one thread, over sockets with small buffers. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>
#include <openssl/ssl.h>

#include "client/conn/socket.h"
#include "lib/certificates.h"
#include "net/tls/channel.h"
#include "net/tls/internal.h"

#define BYTES (3u << 20)

/* Our record layer supports the first two; the last falls back to OpenSSL. */
static const char *const suites[] = {"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384",
                                     "TLS_CHACHA20_POLY1305_SHA256"};
#define SUITES (sizeof suites / sizeof *suites)

static char directory[] = "/tmp/mcomp-secure-XXXXXX";
static struct authority *authority, *foreign_authority;

struct pair {
    struct channel server, client;
    enum channel_step server_step, client_step;
    struct err server_err, client_err;
};

static struct tls_context *create_grid_context(const char *grid, const char *name, const char *uri,
                                               const struct certificate_defects *defects)
{
    struct tls_context_files files;
    struct tls_context *context;
    struct err err;
    authority_issue(authority, directory, name, uri, defects, &files);
    if (tls_context_open(&context, &files, grid, &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    return context;
}

static struct tls_context *create_context(const char *name, const char *uri, const struct certificate_defects *defects)
{
    return create_grid_context("main", name, uri, defects);
}

/** Sets how many bytes may be in flight. */
static void set_buffers(struct pair *pair, int bytes)
{
    assert_int_equal(setsockopt(pair->server.fd, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes), 0);
    assert_int_equal(setsockopt(pair->client.fd, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof bytes), 0);
}

static void open_pair(struct pair *pair)
{
    int fds[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, fds), 0);
    *pair = (struct pair){.server = channel_plain(fds[0]), .client = channel_plain(fds[1])};
    set_buffers(pair, 4096);
}

static bool is_finished(enum channel_step step)
{
    return step != CHANNEL_WANTS_READ && step != CHANNEL_WANTS_WRITE;
}

static void run_handshake(struct pair *pair, struct tls_context *server, struct tls_context *client, uint32_t node)
{
    open_pair(pair);
    assert_true(channel_accept(&pair->server, server));
    assert_true(channel_connect(&pair->client, client, node));
    pair->server_step = pair->client_step = CHANNEL_WANTS_READ;
    while (!is_finished(pair->server_step) || !is_finished(pair->client_step)) {
        if (!is_finished(pair->client_step))
            pair->client_step = channel_handshake(&pair->client, &pair->client_err);
        if (!is_finished(pair->server_step))
            pair->server_step = channel_handshake(&pair->server, &pair->server_err);
    }
}

static void close_pair(struct pair *pair)
{
    channel_close(&pair->server);
    channel_close(&pair->client);
}

/* ---- data transfer ---- */

/** Sends and receives in random chunks until all data has arrived. Unaccepted bytes are resent from a different
 *  address. */
static void transfer(struct channel *from, struct channel *to, const uint8_t *data, uint8_t *arrived, unsigned seed)
{
    size_t sent = 0, got = 0;
    while (got < BYTES) {
        size_t piece = 1 + (size_t)rand_r(&seed) % 200000, first = (size_t)rand_r(&seed) % 300;
        piece = piece < BYTES - sent ? piece : BYTES - sent;
        first = first < piece ? first : piece;
        if (piece) {
            uint8_t *copy = malloc(piece);
            memcpy(copy, data + sent, piece);
            const struct iovec parts[] = {{copy, 0}, {copy, first}, {copy + piece, 0}, {copy + first, piece - first}};
            ssize_t n = channel_send(from, parts, 4);
            assert_true(n > 0 || errno == EAGAIN);
            sent += n > 0 ? (size_t)n : 0;
            free(copy);
        }
        do {
            size_t capacity = 1 + (size_t)rand_r(&seed) % 40000;
            ssize_t n = channel_recv(to, arrived + got, capacity < BYTES - got ? capacity : BYTES - got);
            assert_true(n > 0 || (n < 0 && errno == EAGAIN));
            got += n > 0 ? (size_t)n : 0;
        } while (channel_has_buffered_input(to) && got < BYTES && rand_r(&seed) % 4);
        channel_trim(rand_r(&seed) % 2 ? to : from); /* trims buffers, even in the middle of a partly read record */
    }
    assert_int_equal(sent, BYTES);
    assert_memory_equal(data, arrived, BYTES);
}

static void transfer_both_ways(struct pair *pair)
{
    uint8_t *data = malloc(BYTES), *arrived = malloc(BYTES);
    for (size_t i = 0; i < BYTES; i++)
        data[i] = (uint8_t)(i * 2654435761u >> 13);
    for (unsigned seed = 0; seed < 4; seed++) {
        set_buffers(pair, seed % 2 ? 200000 : 4096);
        transfer(&pair->server, &pair->client, data, arrived, seed);
        transfer(&pair->client, &pair->server, data, arrived, seed + 10);
    }
    set_buffers(pair, 4096);
    free(data);
    free(arrived);
}

/** An idle connection may hold the unread remainder of a record. */
static void check_trim_keeps_unread_data(struct pair *pair)
{
    char message[] = "half of this is read later", received[sizeof message];
    const struct iovec part = {message, sizeof message};
    assert_int_equal(channel_send(&pair->server, &part, 1), sizeof message);
    assert_int_equal(channel_recv(&pair->client, received, 10), 10);
    channel_trim(&pair->client);
    assert_int_equal(channel_recv(&pair->client, received + 10, sizeof received), sizeof received - 10);
    assert_string_equal(received, message);
}

/** Receiving must not flush a byte that was reported as not accepted: callers rely on nodes never executing a partial
 *  frame. */
static void check_receive_does_not_flush(struct pair *pair)
{
    char message[16000] = {1}, received[sizeof message];
    const struct iovec all = {message, sizeof message}, last = {message + sizeof message - 1, 1};
    assert_int_equal(channel_send(&pair->client, &all, 1), sizeof message - 1);
    for (unsigned i = 0; i < 9; i++) {
        assert_int_equal(channel_recv(&pair->server, received, sizeof received), -1);
        assert_int_equal(channel_recv(&pair->client, received, sizeof received), -1);
    }
    ssize_t got = -1;
    while (got < 0) {
        (void)!channel_send(&pair->client, &last, 1);
        got = channel_recv(&pair->server, received, sizeof received);
    }
    assert_int_equal(got, sizeof message);
}

static void check_half_close(struct pair *pair)
{
    char byte;
    char x = 'x';
    const struct iovec last = {&x, 1};
    assert_int_equal(channel_shutdown(&pair->client), 0);
    assert_int_equal(channel_recv(&pair->server, &byte, 1), 0);
    assert_int_equal(channel_send(&pair->server, &last, 1), 1); /* a half-closed connection still carries data */
    assert_int_equal(channel_recv(&pair->client, &byte, 1), 1);
    assert_int_equal(byte, 'x');
    assert_int_equal(channel_recv(&pair->client, &byte, 1), -1);
    assert_int_equal(errno, EAGAIN);
    channel_close(&pair->server); /* closes without close_notify */
    assert_int_equal(channel_recv(&pair->client, &byte, 1), 0);
    assert_int_equal(channel_recv(&pair->client, &byte, 1), 0);
}

static void restrict_cipher_suite(struct tls_context *context, const char *suite)
{
    struct identity self;
    SSL *session = tls_context_new_session(context, &self);
    assert_int_equal(SSL_CTX_set_ciphersuites(SSL_get_SSL_CTX(session), suite), 1);
    SSL_free(session);
}

static void check_transfer(const char *suite)
{
    struct pair pair;
    struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL),
                       *client = create_context("ana", "mcomp://main/user/ana", NULL);
    restrict_cipher_suite(server, suite);
    run_handshake(&pair, server, client, 1);
    if (pair.server_step != CHANNEL_READY || pair.client_step != CHANNEL_READY)
        fail_msg("%s | %s", pair.server_err.text, pair.client_err.text);
    const struct identity *peer = channel_peer(&pair.server);
    assert_int_equal(peer->role, IDENTITY_USER);
    assert_string_equal(peer->name, "ana");
    assert_string_equal(peer->serial, "a1b");
    assert_int_equal(channel_peer(&pair.client)->node, 1);
    tls_context_close(server); /* connections outlive their context */
    tls_context_close(client);
    transfer_both_ways(&pair);
    check_trim_keeps_unread_data(&pair);
    check_receive_does_not_flush(&pair);
    check_half_close(&pair);
    close_pair(&pair);
}

static void data_is_transferred_with_each_suite(void **state)
{
    (void)state;
    struct pair pair;
    for (size_t i = 0; i < SUITES; i++)
        check_transfer(suites[i]);
    open_pair(&pair);
    transfer_both_ways(&pair);
    check_half_close(&pair);
    assert_null(channel_peer(&pair.client));
    close_pair(&pair);
}

static int last_recv_flags; /* the flags of the last recv() */

ssize_t __real_recv(int fd, void *to, size_t capacity, int flags); /* NOLINT: names required by the linker */
ssize_t __wrap_recv(int fd, void *to, size_t capacity, int flags); /* NOLINT */

ssize_t __wrap_recv(int fd, void *to, size_t capacity, int flags) /* NOLINT */
{
    last_recv_flags = flags;
    return __real_recv(fd, to, capacity, flags);
}

/** With our record layer, the receive call itself can block for the next bytes. */
static void receive_can_block(void **state)
{
    (void)state;
    char received[8];
    for (size_t i = 0; i < SUITES; i++) {
        struct pair pair;
        struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL),
                           *client = create_context("ana", "mcomp://main/user/ana", NULL);
        restrict_cipher_suite(server, suites[i]);
        run_handshake(&pair, server, client, 1);
        bool waits = channel_tls_allow_blocking(&pair.client);
        assert_int_equal(waits, i + 1 < SUITES);
        assert_int_equal(channel_recv(&pair.client, received, sizeof received), -1);
        assert_int_equal(errno, EAGAIN);
        assert_int_equal(last_recv_flags, waits ? 0 : MSG_DONTWAIT);
        assert_int_equal(channel_recv(&pair.client, received, sizeof received), -1);
        assert_int_equal(last_recv_flags, MSG_DONTWAIT); /* blocking applies to one call only */
        close_pair(&pair);
        tls_context_close(server);
        tls_context_close(client);
    }
}

/** A peer with a valid certificate that drives OpenSSL directly. */
static SSL *connect_with_openssl(struct pair *pair, struct tls_context *server, const char *suite)
{
    struct tls_context_files files;
    authority_issue(authority, directory, "eve", "mcomp://main/user/eve", NULL, &files);
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    assert_int_equal(SSL_CTX_use_certificate_file(context, files.cert, SSL_FILETYPE_PEM), 1);
    assert_int_equal(SSL_CTX_use_PrivateKey_file(context, files.key, SSL_FILETYPE_PEM), 1);
    assert_int_equal(SSL_CTX_set_ciphersuites(context, suite), 1);
    SSL *eve = SSL_new(context);
    SSL_CTX_free(context);
    open_pair(pair);
    assert_true(channel_accept(&pair->server, server));
    SSL_set_fd(eve, pair->client.fd);
    while (SSL_connect(eve) != 1)
        (void)!channel_handshake(&pair->server, &pair->server_err);
    while ((pair->server_step = channel_handshake(&pair->server, &pair->server_err)) == CHANNEL_WANTS_READ)
        continue;
    assert_int_equal(pair->server_step, CHANNEL_READY);
    return eve;
}

/** Requests key updates repeatedly. Returns false once the server rejects them. */
static bool request_key_updates(struct pair *pair, SSL *eve, unsigned times)
{
    char byte;
    for (unsigned i = 0; i < times; i++) {
        assert_int_equal(SSL_key_update(eve, SSL_KEY_UPDATE_REQUESTED), 1);
        while (SSL_do_handshake(eve) != 1) {
            assert_int_equal(channel_recv(&pair->server, &byte, 1), -1);
            if (errno != EAGAIN)
                return false;
        }
    }
    return true;
}

/** TLS replies to each key update automatically. A peer that never reads the replies must not exhaust our memory. */
static void check_key_update_limit(const char *suite)
{
    struct pair pair;
    char message[] = "with new keys", received[sizeof message];
    const struct iovec part = {message, sizeof message};
    struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL);
    SSL *eve = connect_with_openssl(&pair, server, suite);
    assert_true(request_key_updates(&pair, eve, 3));
    assert_int_equal(SSL_write(eve, message, sizeof message), sizeof message);
    assert_int_equal(channel_recv(&pair.server, received, sizeof received), sizeof received);
    assert_string_equal(received, message);
    /* consumes the replies, which arrived without data */
    assert_int_equal(SSL_read(eve, received, sizeof received), -1);
    assert_int_equal(channel_send(&pair.server, &part, 1), sizeof message);
    assert_int_equal(SSL_read(eve, received, sizeof received), sizeof received);
    assert_false(request_key_updates(&pair, eve, 20000));
    assert_in_range(channel_unsent_bytes(&pair.server), 0, 256u << 10);
    SSL_free(eve);
    close_pair(&pair);
    tls_context_close(server);
}

static void key_updates_are_limited(void **state)
{
    (void)state;
    for (size_t i = 0; i < SUITES; i++)
        check_key_update_limit(suites[i]);
}

/** Releases buffers while only the header or a part of a record has arrived. */
static void check_fragmented_records(const char *suite)
{
    struct pair pair;
    char message[] = "in parts", received[sizeof message], *record;
    struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL);
    SSL *eve = connect_with_openssl(&pair, server, suite);
    BIO *out = BIO_new(BIO_s_mem());
    SSL_set0_wbio(eve, out);
    for (long first = 5; first < 8; first++) {
        assert_int_equal(SSL_write(eve, message, sizeof message), sizeof message);
        long bytes = BIO_get_mem_data(out, &record);
        assert_false(channel_has_partial_record(&pair.server));
        assert_int_equal(write(pair.client.fd, record, (size_t)first), first);
        assert_int_equal(channel_recv(&pair.server, received, sizeof received), -1);
        assert_int_equal(errno, EAGAIN);
        assert_true(channel_has_partial_record(&pair.server));
        channel_trim(&pair.server);
        assert_int_equal(write(pair.client.fd, record + first, (size_t)(bytes - first)), bytes - first);
        assert_int_equal(channel_recv(&pair.server, received, sizeof received), sizeof received);
        assert_string_equal(received, message);
        assert_false(channel_has_partial_record(&pair.server));
        (void)BIO_reset(out);
    }
    SSL_free(eve);
    close_pair(&pair);
    tls_context_close(server);
}

static void fragmented_records_are_reassembled(void **state)
{
    (void)state;
    for (size_t i = 0; i < SUITES; i++)
        check_fragmented_records(suites[i]);
}

/** A client receives into several buffers. An error that follows the data must be returned by the next call, even if
 *  the socket stays idle. */
static void errors_after_data_are_reported(void **state)
{
    (void)state;
    struct pair pair;
    char message[] = "and then nonsense", received[sizeof message], rest[64];
    const uint8_t garbage[5 + 32] = {0x17, 3, 3, 0, 32};
    const struct iovec part = {message, sizeof message}, buffers[] = {{received, sizeof received}, {rest, sizeof rest}};
    struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL),
                       *client = create_context("ana", "mcomp://main/user/ana", NULL);
    run_handshake(&pair, server, client, 1);
    assert_int_equal(channel_send(&pair.server, &part, 1), sizeof message);
    assert_int_equal(write(pair.server.fd, garbage, sizeof garbage), sizeof garbage);
    assert_int_equal(socket_receive(&pair.client, buffers, 2), sizeof message);
    assert_string_equal(received, message);
    assert_true(channel_has_buffered_input(&pair.client));
    assert_int_equal(socket_receive(&pair.client, buffers, 2), -1);
    assert_int_equal(errno, EPROTO);
    close_pair(&pair);
    tls_context_close(server);
    tls_context_close(client);
}

/** An alert or a close must not flush the unaccepted last byte either. */
static void closing_does_not_flush_last_byte(void **state)
{
    (void)state;
    const uint8_t garbage[5 + 32] = {0x17, 3, 3, 0, 32};
    char message[16000] = {1}, received[sizeof message];
    const struct iovec all = {message, sizeof message};
    struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL),
                       *client = create_context("ana", "mcomp://main/user/ana", NULL);
    for (size_t i = 0; i < SUITES; i++) {
        struct pair pair;
        restrict_cipher_suite(server, suites[i]);
        run_handshake(&pair, server, client, 1);
        assert_int_equal(channel_send(&pair.client, &all, 1), sizeof message - 1);
        assert_int_equal(write(pair.server.fd, garbage, sizeof garbage), sizeof garbage);
        for (unsigned turn = 0; turn < 9; turn++) {
            assert_int_equal(channel_recv(&pair.client, received, sizeof received), -1);
            assert_int_equal(errno, EPROTO);
            assert_int_equal(channel_recv(&pair.server, received, sizeof received), -1);
        }
        assert_int_equal(channel_shutdown(&pair.client), 0);
        assert_true(channel_recv(&pair.server, received, sizeof received) <= 0);
        close_pair(&pair);
    }
    tls_context_close(server);
    tls_context_close(client);
}

static int sends_left = -1; /* number of send(2) calls that will still succeed, or -1 for all */

ssize_t __real_send(int fd, const void *bytes, size_t count, int flags);
ssize_t __wrap_send(int fd, const void *bytes, size_t count, int flags);

ssize_t __wrap_send(int fd, const void *bytes, size_t count, int flags)
{
    if (sends_left == 0) {
        errno = ECONNRESET;
        return -1;
    }
    sends_left -= sends_left > 0;
    return __real_send(fd, bytes, count, flags);
}

static size_t receive_all(struct pair *pair, char *received, size_t capacity)
{
    size_t got = 0;
    for (ssize_t n; (n = channel_recv(&pair->server, received, capacity)) > 0;)
        got += (size_t)n;
    return got;
}

/** Clients resend unaccepted bytes, so all that the peer may have read must count as accepted, even if the connection
 *  breaks in the same call. */
static void sent_bytes_count_as_accepted(void **state)
{
    (void)state;
    const size_t total = 600000, first = 16000;
    char *message = calloc(1, total), *received = malloc(total);
    struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL),
                       *client = create_context("ana", "mcomp://main/user/ana", NULL);
    for (int round = 0; round < 8; round++) {
        struct pair pair;
        const struct iovec before = {message, first}, all = {message, total};
        restrict_cipher_suite(server, suites[round % 2 ? 0 : SUITES - 1]);
        run_handshake(&pair, server, client, 1);
        ssize_t accepted = round < 4 ? 0 : channel_send(&pair.client, &before, 1); /* the last byte is sent again */
        size_t got = receive_all(&pair, received, total);
        assert_int_equal(accepted, round < 4 ? 0 : first - 1);
        set_buffers(&pair, 400000);
        sends_left = 1 + round / 2 % 2;
        ssize_t n = channel_send(&pair.client, &all, 1);
        accepted += n > 0 ? n : 0;
        got += receive_all(&pair, received, total);
        assert_in_range(got, first, accepted);
        assert_int_equal(channel_send(&pair.client, &all, 1), -1);
        assert_int_equal(errno, ECONNRESET);
        assert_int_equal(receive_all(&pair, received, total), 0);
        sends_left = -1;
        close_pair(&pair);
    }
    tls_context_close(server);
    tls_context_close(client);
    free(message);
    free(received);
}

/* ---- rejected peers, and the errors on both sides ---- */

static void expect_words(const struct err *err, const char *words)
{
    char copy[256], *rest = copy;
    snprintf(copy, sizeof copy, "%s", words);
    for (char *word; (word = strsep(&rest, "|"));)
        if (!strstr(err->text, word))
            fail_msg("\"%s\" is not in: %s", word, err->text);
}

static void clients_are_refused(void **state)
{
    (void)state;
    const struct {
        struct certificate_defects defects;
        const char *words;
    } table[] = {
        {{.from_days = -9, .to_days = -2}, "user ana| expired at |the clock of node 1 says|mcomp cert user ana"},
        {{.from_days = 2, .to_days = 9}, "user ana|not valid before|the clock of node 1 says|set the clock"},
        {{.issuer = foreign_authority},
         "user ana|not issued by the authority of grid \"main\"|same ca.crt|mcomp cert user ana"},
    };
    struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL);
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        struct pair pair;
        struct tls_context *client = create_context("ana", "mcomp://main/user/ana", &table[i].defects);
        run_handshake(&pair, server, client, 1);
        assert_int_equal(pair.server_step, CHANNEL_REFUSED);
        assert_int_equal(pair.server_err.code, MCOMP_UNAUTHENTICATED);
        expect_words(&pair.server_err, table[i].words);
        assert_int_equal(channel_peer(&pair.server)->role, IDENTITY_NONE);
        const struct iovec error_text = {pair.server_err.text, 20};
        char text[20];
        assert_int_equal(channel_send(&pair.server, &error_text, 1), 20);
        assert_int_equal(channel_recv(&pair.client, text, sizeof text), 20);
        close_pair(&pair);
        tls_context_close(client);
    }
    tls_context_close(server);
}

/** Creates a context for the given identity, with a revocation list and a choice of record layer. */
static struct tls_context *create_custom_context(const char *uri, const char *revoked, enum config_records records)
{
    struct tls_context_files files;
    struct tls_context *context;
    struct err err;
    authority_issue(authority, directory, strrchr(uri, '/') + 1, uri, NULL, &files);
    snprintf(files.revoked, sizeof files.revoked, "%s", revoked);
    files.records = records;
    if (tls_context_open(&context, &files, "main", &err) != MCOMP_OK)
        fail_msg("%s", err.text);
    return context;
}

/* Each side rejects the other's certificate by serial number. All certificates here share one number. */
static void revoked_certificates_are_refused(void **state)
{
    (void)state;
    struct pair pair;
    struct tls_context *server = create_custom_context("mcomp://main/node/1", "1b a1b ", CONFIG_RECORDS_MCOMP);
    struct tls_context *client =
        create_custom_context("mcomp://main/admin/root", "a1 a1b0 0a1b ", CONFIG_RECORDS_MCOMP);
    run_handshake(&pair, server, client, 1);
    assert_int_equal(pair.client_step, CHANNEL_READY);
    assert_int_equal(pair.server_step, CHANNEL_REFUSED);
    expect_words(&pair.server_err, "the certificate a1b of admin root was revoked");
    close_pair(&pair);
    tls_context_close(server);
    tls_context_close(client);
    server = create_custom_context("mcomp://main/node/1", "", CONFIG_RECORDS_MCOMP);
    client = create_custom_context("mcomp://main/admin/root", "a1b ", CONFIG_RECORDS_MCOMP);
    run_handshake(&pair, server, client, 1);
    assert_int_not_equal(pair.client_step, CHANNEL_READY);
    expect_words(&pair.client_err, "the certificate a1b of node 1 was revoked");
    close_pair(&pair);
    tls_context_close(server);
    tls_context_close(client);
}

/* The two sides interoperate when only one has records = "openssl". */
static void interoperates_with_openssl_records(void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++) {
        struct pair pair;
        struct tls_context *server =
            create_custom_context("mcomp://main/node/1", "", i == 1 ? CONFIG_RECORDS_MCOMP : CONFIG_RECORDS_OPENSSL);
        struct tls_context *client =
            create_custom_context("mcomp://main/user/ana", "", i == 2 ? CONFIG_RECORDS_MCOMP : CONFIG_RECORDS_OPENSSL);
        run_handshake(&pair, server, client, 1);
        assert_int_equal(pair.server_step, CHANNEL_READY);
        assert_int_equal(channel_has_own_records(&pair.server), i == 1);
        assert_int_equal(channel_has_own_records(&pair.client), i == 2);
        transfer_both_ways(&pair);
        check_half_close(&pair);
        close_pair(&pair);
        tls_context_close(server);
        tls_context_close(client);
    }
}

static void nodes_are_refused(void **state)
{
    (void)state;
    const struct {
        const char *uri;
        struct certificate_defects defects;
        const char *client, *server;
    } table[] = {
        {"mcomp://main/node/1",
         {.from_days = -9, .to_days = -2},
         "node 1| expired at |this machine says|mcomp cert node 1",
         "certificate has expired"},
        {"mcomp://main/node/1", {.issuer = foreign_authority}, "node 1|not issued by the authority", "ca.crt"},
        {"mcomp://main/node/2", {0}, "node 2 answers there, not node 1", "does not accept our certificate"},
        {"mcomp://main/user/eve", {0}, "user eve answers there, not that of node 1", "does not accept our certificate"},
    };
    struct tls_context *client = create_context("ana", "mcomp://main/user/ana", NULL);
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        struct pair pair;
        struct tls_context *server = create_context("node-1", table[i].uri, &table[i].defects);
        run_handshake(&pair, server, client, 1);
        assert_int_equal(pair.client_step, CHANNEL_FAILED);
        assert_int_equal(pair.client_err.code, MCOMP_UNAUTHENTICATED);
        expect_words(&pair.client_err, table[i].client);
        assert_int_equal(pair.server_step, CHANNEL_FAILED);
        expect_words(&pair.server_err, table[i].server);
        close_pair(&pair);
        tls_context_close(server);
    }
    tls_context_close(client);
}

static void error_names_the_other_grid(void **state)
{
    (void)state;
    struct pair pair;
    struct tls_context *client = create_grid_context("other", "ana", "mcomp://other/user/ana", NULL);
    struct tls_context *server = create_context("node-1", "mcomp://main/node/1", NULL);
    run_handshake(&pair, server, client, 1);
    assert_int_equal(pair.client_step, CHANNEL_FAILED);
    expect_words(&pair.client_err,
                 "node 1 of grid \"main\" answers there|this is grid \"other\"|compare the addresses");
    close_pair(&pair);
    tls_context_close(client);
    tls_context_close(server);
}

static void plaintext_peers_are_detected(void **state)
{
    (void)state;
    struct pair pair;
    struct tls_context *client = create_context("ana", "mcomp://main/user/ana", NULL);
    open_pair(&pair);
    assert_true(channel_connect(&pair.client, client, 1));
    assert_int_equal(channel_handshake(&pair.client, &pair.client_err), CHANNEL_WANTS_READ);
    char text[] = "\x70 this is no TLS";
    const struct iovec words = {text, 15};
    assert_int_equal(channel_send(&pair.server, &words, 1), 15);
    assert_int_equal(channel_handshake(&pair.client, &pair.client_err), CHANNEL_FAILED);
    expect_words(&pair.client_err, "answers without TLS|section security");
    close_pair(&pair);
    tls_context_close(client);
}

/* ---- files ---- */

static void invalid_files_are_rejected(void **state)
{
    (void)state;
    struct tls_context_files fine, other, files;
    struct tls_context *context;
    struct err err;
    authority_issue(authority, directory, "one", "mcomp://main/node/1", NULL, &fine);
    authority_issue(authority, directory, "two", "mcomp://main/node/2", NULL, &other);
    files = fine;
    memcpy(files.key, other.key, sizeof files.key);
    assert_int_equal(tls_context_open(&context, &files, "main", &err), MCOMP_INVALID_ARGUMENT);
    expect_words(&err, "two.key|belongs to another certificate");
    memcpy(files.key, fine.cert, sizeof files.key);
    assert_int_equal(tls_context_open(&context, &files, "main", &err), MCOMP_INVALID_ARGUMENT);
    expect_words(&err, "one.crt|no private key");
    files = fine;
    memcpy(files.cert + strlen(files.cert), ".not", 5);
    assert_int_equal(tls_context_open(&context, &files, "main", &err), MCOMP_NOT_FOUND);
    expect_words(&err, "one.crt.not|No such file|mcomp cert");
    assert_int_equal(tls_context_open(&context, &fine, "other", &err), MCOMP_INVALID_ARGUMENT);
    expect_words(&err, "one.crt|for grid \"main\", and this is grid \"other\"");
    const struct certificate_defects no_identity = {.uri = ""},
                                     two = {.uri = "mcomp://main/user/a,URI:mcomp://main/user/b"};
    const struct certificate_defects wrong = {.uri = "mcomp://main/boss/a"};
    authority_issue(authority, directory, "odd", "", &no_identity, &files);
    assert_int_equal(tls_context_open(&context, &files, "main", &err), MCOMP_INVALID_ARGUMENT);
    expect_words(&err, "odd.crt|does not say who it is for");
    authority_issue(authority, directory, "odd", "", &two, &files);
    assert_int_equal(tls_context_open(&context, &files, "main", &err), MCOMP_INVALID_ARGUMENT);
    expect_words(&err, "odd.crt|several names");
    authority_issue(authority, directory, "odd", "", &wrong, &files);
    assert_int_equal(tls_context_open(&context, &files, "main", &err), MCOMP_INVALID_ARGUMENT);
    expect_words(&err, "odd.crt|mcomp://main/boss/a|must be");
}

/** Reloaded files apply from the next connection on. Invalid files change nothing. */
static void files_are_reloaded(void **state)
{
    (void)state;
    struct tls_context_files files;
    struct identity self;
    struct err err;
    struct tls_context *context = create_context("late", "mcomp://main/user/early", NULL);
    assert_int_equal(tls_context_refresh(context, &err), MCOMP_OK);
    authority_issue(authority, directory, "late", "mcomp://main/user/later", NULL, &files);
    tls_context_get_identity(context, &self);
    assert_string_equal(self.name, "early");
    assert_int_equal(tls_context_refresh(context, &err), MCOMP_OK);
    tls_context_get_identity(context, &self);
    assert_string_equal(self.name, "later");
    struct authority *foreign = authority_create();
    const struct certificate_defects unusable[] = {
        {.issuer = foreign}, {.from_days = -3, .to_days = -1}, {.from_days = 1, .to_days = 3}};
    for (size_t i = 0; i < sizeof unusable / sizeof *unusable; i++) {
        authority_issue(authority, directory, "late", "mcomp://main/user/quite-unusable", &unusable[i], &files);
        assert_int_equal(tls_context_refresh(context, &err), MCOMP_INVALID_ARGUMENT);
    }
    authority_free(foreign);
    assert_int_equal(unlink(files.key), 0);
    assert_int_equal(tls_context_refresh(context, &err), MCOMP_NOT_FOUND);
    assert_int_equal(tls_context_reload(context, &files, &err), MCOMP_NOT_FOUND);
    tls_context_get_identity(context, &self);
    assert_string_equal(self.name, "later");
    assert_int_equal(tls_context_check_dates(context, &err), MCOMP_OK);
    tls_context_close(context);
    const struct certificate_defects ended = {.from_days = -3, .to_days = -1};
    context = create_context("late", "mcomp://main/user/late", &ended);
    assert_int_equal(tls_context_check_dates(context, &err), MCOMP_UNAUTHENTICATED);
    expect_words(&err, "late.crt| expired at ");
    tls_context_close(context);
}

static int set_up(void **state)
{
    (void)state;
    authority = authority_create();
    foreign_authority = authority_create();
    return mkdtemp(directory) ? 0 : -1;
}

static int tear_down(void **state)
{
    (void)state;
    char command[64];
    authority_free(authority);
    authority_free(foreign_authority);
    snprintf(command, sizeof command, "rm -r %s", directory);
    return system(command);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(data_is_transferred_with_each_suite),
        cmocka_unit_test(clients_are_refused),
        cmocka_unit_test(nodes_are_refused),
        cmocka_unit_test(error_names_the_other_grid),
        cmocka_unit_test(plaintext_peers_are_detected),
        cmocka_unit_test(invalid_files_are_rejected),
        cmocka_unit_test(files_are_reloaded),
        cmocka_unit_test(key_updates_are_limited),
        cmocka_unit_test(fragmented_records_are_reassembled),
        cmocka_unit_test(revoked_certificates_are_refused),
        cmocka_unit_test(interoperates_with_openssl_records),
        cmocka_unit_test(errors_after_data_are_reported),
        cmocka_unit_test(closing_does_not_flush_last_byte),
        cmocka_unit_test(sent_bytes_count_as_accepted),
        cmocka_unit_test(receive_can_block),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
