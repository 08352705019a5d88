/* SPDX-License-Identifier: Apache-2.0 */
/** TLS over a non-blocking socket.
 *
 *  OpenSSL performs the handshake. Our own record layer (records.h) then takes over with its keys; if that is not
 *  possible, the OpenSSL session stays in use. OpenSSL reads directly from the socket. All output goes to the `out`
 *  buffer, which is flushed after each batch, so one system call sends many records. As a result a write never has to
 *  wait, and a read never has to write. The buffer is kept until the socket has taken all of it. */
#include "net/tls/channel.h"

#include <openssl/err.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/minmax.h"
#include "net/tls/internal.h"
#include "net/tls/records.h"

#define BATCH_BYTES 131072u /* bytes encrypted and sent at a time, while they are still in the CPU cache */
#define IN_BYTES (2u * (TLS_HEADER_BYTES + RECORD_SEALED_BYTES)) /* initial size of the receive buffer */
#define IN_LARGE_BYTES (4u * IN_BYTES) /* size of the receive buffer once a read has filled it */
#define SESSION_WRITE_BYTES 17408u     /* size of OpenSSL's write buffer */
#define OUT_RETAINED_BYTES 16384u      /* size of the output buffer that is kept between batches */
/* output limit: one batch plus TLS control messages. A peer that exceeds it by not reading is disconnected */
#define OUT_BYTES_MAX (BATCH_BYTES + 65536u)
#define READS_MAX 2u            /* consecutive reads without application data before we yield to other connections */
#define HANDSHAKE_READS_MAX 32u /* consecutive socket reads during the handshake; each record takes two */

struct channel_tls {
    SSL *session;                   /* owned; NULL once our record layer has taken over */
    struct record_layer *records;   /* owned; our record layer, or NULL while OpenSSL handles records */
    struct traffic_secrets secrets; /* traffic secrets, collected during the handshake */
    int fd;                         /* borrowed from the channel */
    bool accepting;
    bool offers_http2, is_http2; /* whether the client may choose HTTP/2 by ALPN, and whether it has */
    /* whether the first byte has arrived, and whether it showed that the peer does not speak TLS */
    bool read_any, not_tls;
    bool would_block;    /* the last socket read found no data, or was skipped because `reads` ran out */
    uint8_t reads;       /* socket reads that OpenSSL may still make before it must yield */
    bool full;           /* the last socket read filled the buffer */
    bool may_block;      /* the next read may block; used only with our own record layer */
    bool eof;            /* the peer closed the connection, or a read failed with `error` */
    bool buffers;        /* the OpenSSL session may have buffers allocated */
    bool last_byte_held; /* the last byte of the previous send is in `out`, but was not reported as accepted */
    int error;
    uint8_t *in; /* owned, or NULL; only with `records`. [in_at, in_end) is received ciphertext */
    size_t in_at, in_end, in_capacity;
    size_t data_at, data_end; /* range of `in`, before in_at, with decrypted data that has not been consumed */
    uint8_t *out;             /* owned; [out_at, out_end) is ciphertext that has not been sent */
    size_t out_at, out_end, out_capacity;
    int verify_error; /* first certificate verification error (X509_V_ERR_…), or 0 */
    struct peer_policy policy;
    struct identity peer;
    struct peer_chain chain;
    struct tls_context *context; /* holds a reference */
    struct err failure;          /* reason for the failure; its code is OK if only errno is known */
};

/* ---- the BIO between OpenSSL and the socket ---- */

static bool reserve_output(struct channel_tls *tls, size_t bytes)
{
    if (tls->out_capacity - tls->out_end >= bytes)
        return true;
    size_t capacity = tls->out_end + MAX(bytes, OUT_RETAINED_BYTES);
    uint8_t *larger = realloc(tls->out, capacity);
    if (!larger)
        return false;
    tls->out = larger;
    tls->out_capacity = capacity;
    return true;
}

static int bio_write(BIO *bio, const char *bytes, int count)
{
    struct channel_tls *tls = BIO_get_data(bio);
    BIO_clear_retry_flags(bio);
    if (tls->out_end >= OUT_BYTES_MAX) {
        errno = EPROTO;
        return -1;
    }
    if (count <= 0 || !reserve_output(tls, (size_t)count))
        return -1;
    memcpy(tls->out + tls->out_end, bytes, (size_t)count);
    tls->out_end += (size_t)count;
    return count;
}

static int bio_read(BIO *bio, char *to, int capacity)
{
    struct channel_tls *tls = BIO_get_data(bio);
    ssize_t n;
    BIO_clear_retry_flags(bio);
    if (tls->reads-- == 0) {
        tls->reads = 0;
        tls->would_block = true;
        BIO_set_retry_read(bio);
        return -1;
    }
    do
        n = recv(tls->fd, to, (size_t)MAX(capacity, 0), MSG_DONTWAIT);
    while (n < 0 && errno == EINTR);
    tls->would_block = n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK);
    tls->full = n == capacity;
    if (tls->would_block)
        BIO_set_retry_read(bio);
    if (n > 0 && !tls->read_any) {
        tls->read_any = true;
        tls->not_tls = to[0] < 0x14 || to[0] > 0x17; /* range of TLS content types */
    }
    return (int)n;
}

static long bio_control(BIO *bio UNUSED, int command, long number UNUSED, void *pointer UNUSED)
{
    return command == BIO_CTRL_FLUSH; /* the other commands apply to other BIO types */
}

static int bio_create(BIO *bio)
{
    BIO_set_init(bio, 1);
    return 1;
}

static BIO_METHOD *method;
static pthread_once_t method_once = PTHREAD_ONCE_INIT;

static void create_bio_method(void)
{
    BIO_METHOD *created = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "mcomp");
    if (created && BIO_meth_set_write(created, bio_write) && BIO_meth_set_read(created, bio_read) &&
        BIO_meth_set_ctrl(created, bio_control) && BIO_meth_set_create(created, bio_create))
        method = created;
    else
        BIO_meth_free(created);
}

/** Sends the buffered ciphertext. Set `more` if another batch follows immediately (MSG_MORE). Returns 0 if everything
 *  was sent, otherwise -1 and errno, which is EAGAIN if the socket is full. */
static int flush_batch(struct channel_tls *tls, bool more)
{
    while (tls->out_at < tls->out_end) {
        ssize_t n = send(tls->fd, tls->out + tls->out_at, tls->out_end - tls->out_at,
                         MSG_DONTWAIT | MSG_NOSIGNAL | (more ? MSG_MORE : 0));
        if (n < 0 && errno != EINTR)
            return -1;
        tls->out_at += (size_t)MAX(n, 0);
    }
    tls->out_at = tls->out_end = 0;
    return 0;
}

static int flush(struct channel_tls *tls)
{
    return flush_batch(tls, false);
}

/** Frees the output buffer if it is empty and larger than `retained` bytes. */
static void release_output(struct channel_tls *tls, size_t retained)
{
    if (tls->out_end > 0 || tls->out_capacity <= retained)
        return;
    free(tls->out);
    tls->out = NULL;
    tls->out_capacity = 0;
}

/* ---- peer verification ---- */

/** OpenSSL verify callback. A server accepts any certificate at this point, so that it can send the client a readable
 *  error; channel_handshake() rejects it afterwards. A client aborts the handshake here, which sends the server an
 *  alert. */
static int verify_cb(int ok, X509_STORE_CTX *store)
{
    const SSL *session = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct channel_tls *tls = SSL_get_app_data(session);
    const X509 *cert = X509_STORE_CTX_get_current_cert(store);
    if (!ok && !tls->verify_error) {
        tls->verify_error = X509_STORE_CTX_get_error(store);
        certificate_describe_error(&tls->policy, X509_STORE_CTX_get0_cert(store), cert, tls->verify_error,
                                   &tls->failure);
    }
    if (tls->accepting)
        return 1;
    if (!ok)
        return 0;
    if (X509_STORE_CTX_get_error_depth(store) > 0)
        return 1;
    struct identity identity;
    if (certificate_identity(&identity, cert, &tls->failure) == MCOMP_OK &&
        certificate_check_identity(&tls->policy, &identity, &tls->failure) == MCOMP_OK &&
        tls_context_check_revoked(tls->context, &identity, &tls->failure) == MCOMP_OK)
        return 1;
    X509_STORE_CTX_set_error(store, tls->verify_error = X509_V_ERR_HOSTNAME_MISMATCH);
    return 0;
}

/** Copies the peer's certificates, since the session is freed after the handshake. Returns false if out of memory. */
static bool save_chain(struct channel_tls *tls, const X509 *own)
{
    STACK_OF(X509) *sent = SSL_get_peer_cert_chain(tls->session); /* includes `own` only on the client side */
    for (int i = tls->accepting ? -1 : 0; i < 0 || i < sk_X509_num(sent); i++) {
        const X509 *cert = i < 0 ? own : sk_X509_value(sent, i);
        const int bytes = i2d_X509(cert, NULL);
        uint8_t *der = bytes > 0 ? realloc(tls->chain.der, tls->chain.bytes + (size_t)bytes) : NULL;
        if (!der)
            return false;
        tls->chain.der = der;
        der += tls->chain.bytes;
        if (i2d_X509(cert, &der) != bytes)
            return false;
        tls->chain.bytes += (size_t)bytes;
    }
    return true;
}

/** Verifies the peer's certificate after the handshake. Rejects the peer unless every check passes. */
static enum mcomp_status verify_peer(struct channel_tls *tls)
{
    const X509 *cert = SSL_get0_peer_certificate(tls->session);
    struct identity identity;
    if (!cert)
        return err_set(
            &tls->failure, MCOMP_UNAUTHENTICATED,
            "grid \"%s\" accepts only clients with a certificate: make one with 'mcomp cert user NAME', and give "
            "its two files to the client",
            tls->policy.self.grid);
    if (tls->verify_error)
        return MCOMP_UNAUTHENTICATED; /* verify_cb() has stored the reason */
    if (SSL_get_verify_result(tls->session) != X509_V_OK) {
        certificate_describe_error(&tls->policy, cert, cert, (int)SSL_get_verify_result(tls->session), &tls->failure);
        return MCOMP_UNAUTHENTICATED;
    }
    enum mcomp_status code = certificate_identity(&identity, cert, &tls->failure);
    if (code == MCOMP_OK)
        code = certificate_check_identity(&tls->policy, &identity, &tls->failure);
    if (code == MCOMP_OK)
        code = tls_context_check_revoked(tls->context, &identity, &tls->failure);
    if (code == MCOMP_OK && !save_chain(tls, cert))
        code = err_set(&tls->failure, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a handshake");
    if (code == MCOMP_OK)
        tls->peer = identity;
    return code;
}

/* ---- the handshake ---- */

void channel_keylog_cb(const SSL *session, const char *line)
{
    struct channel_tls *tls = SSL_get_app_data(session);
    keys_parse_keylog_line(&tls->secrets, line);
}

int channel_alpn_cb(SSL *session, const unsigned char **chosen, unsigned char *chosen_bytes, const unsigned char *list,
                    unsigned bytes, void *arg UNUSED)
{
    struct channel_tls *tls = SSL_get_app_data(session);
    for (unsigned at = 0; tls->offers_http2 && at + 3 <= bytes; at += 1u + list[at]) {
        if (memcmp(list + at, "\2h2", 3) == 0) {
            *chosen = list + at + 1;
            *chosen_bytes = 2;
            tls->is_http2 = true;
            return SSL_TLSEXT_ERR_OK;
        }
    }
    return SSL_TLSEXT_ERR_NOACK;
}

/** Switches to our record layer after the handshake, provided that OpenSSL has buffered no further input. */
static void switch_record_layer(struct channel_tls *tls)
{
    if (!SSL_has_pending(tls->session))
        tls->records = records_open(tls->session, &tls->secrets, tls->accepting);
    OPENSSL_cleanse(&tls->secrets, sizeof tls->secrets);
    if (tls->records) {
        SSL_free(tls->session);
        tls->session = NULL;
    } else {
        SSL_set_read_ahead(tls->session, 1);
    }
}

static bool start_tls(struct channel *channel, struct tls_context *context, bool accepting, uint32_t node)
{
    struct channel_tls *tls = calloc(1, sizeof *tls);
    pthread_once(&method_once, create_bio_method);
    BIO *bio = tls && method ? BIO_new(method) : NULL;
    if (!bio) {
        free(tls);
        return false;
    }
    tls->chain.ca_hash = tls_context_get_ca_hash(context); /* first, so that a concurrent reload causes a recheck */
    tls->session = tls_context_new_session(context, &tls->policy.self);
    if (!tls->session) {
        BIO_free(bio);
        free(tls);
        return false;
    }
    tls->context = tls_context_hold(context);
    tls->fd = channel->fd;
    tls->accepting = accepting;
    tls->buffers = true;
    tls->policy.node = node;
    BIO_set_data(bio, tls);
    SSL_set_bio(tls->session, bio, bio);
    SSL_set_app_data(tls->session, tls);
    SSL_set_read_ahead(tls->session, 0); /* see switch_record_layer() */
    SSL_set_verify(tls->session, SSL_VERIFY_PEER, verify_cb);
    if (accepting)
        SSL_set_accept_state(tls->session);
    else
        SSL_set_connect_state(tls->session);
    channel->tls = tls;
    return true;
}

bool channel_accept(struct channel *channel, struct tls_context *context)
{
    return start_tls(channel, context, true, CERTIFICATE_ANY_PEER);
}

/* An ALPN entry, with its length. No server selects it. */
static const unsigned char priority_protocol[] = "\012mcomp-peer";

void channel_request_priority(struct channel *channel)
{
    /* if out of memory, the handshake merely has no priority */
    (void)SSL_set_alpn_protos(channel->tls->session, priority_protocol, sizeof priority_protocol - 1);
}

bool channel_requests_priority(const struct channel *channel)
{
    uint8_t input[2048];
    ssize_t bytes = recv(channel->fd, input, sizeof input, MSG_PEEK | MSG_DONTWAIT);
    return bytes > 0 && memmem(input, (size_t)bytes, priority_protocol, sizeof priority_protocol - 1);
}

void channel_offer_http2(struct channel *channel)
{
    channel->tls->offers_http2 = true;
}

bool channel_is_http2(const struct channel *channel)
{
    uint8_t input[HTTP2_PREFACE_BYTES];
    if (channel->tls)
        return channel->tls->is_http2;
    return recv(channel->fd, input, sizeof input, MSG_PEEK | MSG_DONTWAIT) == (ssize_t)sizeof input &&
           is_http2_preface(input, sizeof input);
}

bool channel_connect(struct channel *channel, struct tls_context *context, uint32_t node)
{
    return start_tls(channel, context, false, node);
}

/** Returns an explanation for an OpenSSL reason code (a peer's alert or a local error), or NULL if there is no specific
 *  one. */
static const char *describe_ssl_reason(int reason)
{
    switch (reason) {
    case SSL_R_TLSV1_ALERT_UNKNOWN_CA:
    case SSL_R_TLSV1_ALERT_DECRYPT_ERROR: /* the peer trusts a different CA that has the same name */
        return "the other side does not know the authority that issued our certificate: check that both sides have the same ca.crt";
    case SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED:
        return "the other side says that our certificate has expired, or is not valid yet: make a new one with 'mcomp cert', or set the clock that is wrong";
    case SSL_R_SSLV3_ALERT_BAD_CERTIFICATE:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN:
    case SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE:
    case SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE:
        return "the other side does not accept our certificate as that of the node it wants: compare mcomp.cfg of both sides with the node's certificate";
    case SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED:
        return "the other side wants a certificate: 'mcomp cert' makes it";
    case SSL_R_TLSV1_ALERT_PROTOCOL_VERSION:
    case SSL_R_UNSUPPORTED_PROTOCOL:
    case SSL_R_NO_PROTOCOLS_AVAILABLE:
        return "the other side is too old for TLS 1.3";
    default:
        return NULL;
    }
}

/** Sets tls->failure for an OpenSSL reason code that describe_ssl_reason() knows. */
static void set_known_failure(struct channel_tls *tls, int ssl_reason)
{
    err_set(&tls->failure, MCOMP_UNAUTHENTICATED, "%s", describe_ssl_reason(ssl_reason));
    if (ssl_reason == SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED)
        tls->failure.reason = REASON_PEER_REPORTS_EXPIRY;
}

/** Stores the reason for a failure in tls->failure, unless one is already set. `kind` is the result of
 *  SSL_get_error(). */
static void explain_failure(struct channel_tls *tls, int kind, int error)
{
    unsigned long first = ERR_peek_error();
    if (tls->failure.code != MCOMP_OK)
        return;
    if (tls->not_tls)
        err_set(
            &tls->failure, MCOMP_UNAUTHENTICATED,
            "it answers without TLS: either its mcomp.cfg has no section security, or another program has this port");
    else if (kind == SSL_ERROR_SSL && describe_ssl_reason(ERR_GET_REASON(first)))
        set_known_failure(tls, ERR_GET_REASON(first));
    else if (kind == SSL_ERROR_SSL && first)
        err_set(&tls->failure, MCOMP_UNAUTHENTICATED, "TLS failed: %s",
                ERR_reason_error_string(first) ? ERR_reason_error_string(first) : "no reason given");
    else if (kind == SSL_ERROR_SYSCALL && error)
        err_sys(&tls->failure, error, "connection lost");
    else
        err_set(&tls->failure, MCOMP_UNAVAILABLE, "the other side closed the connection");
}

enum channel_step channel_handshake(struct channel *channel, struct err *err)
{
    struct channel_tls *tls = channel->tls;
    ERR_clear_error();
    errno = 0;
    tls->reads = HANDSHAKE_READS_MAX;
    int rc = SSL_do_handshake(tls->session), error = errno;
    int kind = rc == 1 ? SSL_ERROR_NONE : SSL_get_error(tls->session, rc);
    bool sent = flush(tls) == 0;
    if (kind != SSL_ERROR_NONE && kind != SSL_ERROR_WANT_READ) {
        explain_failure(tls, kind, error);
        ERR_clear_error();
        *err = tls->failure;
        return CHANNEL_FAILED;
    }
    if (!sent && errno != EAGAIN && errno != EWOULDBLOCK) {
        err_sys(err, errno, "connection lost");
        return CHANNEL_FAILED;
    }
    if (!sent)
        return CHANNEL_WANTS_WRITE;
    if (kind == SSL_ERROR_WANT_READ)
        return CHANNEL_WANTS_READ;
    bool ok = verify_peer(tls) == MCOMP_OK;
    switch_record_layer(tls);
    if (ok)
        return CHANNEL_READY;
    *err = tls->failure;
    return tls->accepting ? CHANNEL_REFUSED : CHANNEL_FAILED;
}

bool channel_has_own_records(const struct channel *channel)
{
    return channel->tls && channel->tls->records;
}

const struct identity *channel_peer(const struct channel *channel)
{
    return channel->tls ? &channel->tls->peer : NULL;
}

enum mcomp_status channel_recheck_peer(struct channel *channel, struct err *err)
{
    struct channel_tls *tls = channel->tls;
    return tls ? tls_context_recheck_peer(tls->context, &tls->peer, &tls->chain, err) : MCOMP_OK;
}

/* ---- receiving ---- */

/** Tries to send pending TLS control messages. Does nothing while the buffer holds data that was not reported as
 *  accepted, since the peer must not act on that data. */
static void flush_control_messages(struct channel_tls *tls)
{
    if (tls->out_at < tls->out_end && !tls->last_byte_held)
        (void)flush(tls);
}

static void queue_alert(struct channel_tls *tls, uint8_t alert)
{
    if (reserve_output(tls, RECORD_OVERHEAD_BYTES))
        tls->out_end += records_seal_alert(tls->records, alert, tls->out + tls->out_end);
}

/** Fails the connection after an invalid record or a fatal alert from the peer. */
static void fail_record_layer(struct channel_tls *tls)
{
    const struct record_layer *records = tls->records;
    tls->eof = true;
    tls->error = EPROTO;
    if (records->alerted && describe_ssl_reason(SSL_AD_REASON_OFFSET + records->alert))
        set_known_failure(tls, SSL_AD_REASON_OFFSET + records->alert);
    else
        err_set(&tls->failure, MCOMP_UNAUTHENTICATED, "TLS failed: %s%s",
                records->alerted ? "the other side reports: " : "", SSL_alert_desc_string_long(records->alert));
    if (!records->alerted)
        queue_alert(tls, records->alert);
}

/** Prepares the receive buffer: moves a partial record to the front, and enlarges the buffer if the last read filled
 *  it. Returns false if out of memory. */
static bool prepare_input(struct channel_tls *tls)
{
    size_t part = tls->in_end - tls->in_at, capacity = tls->in && tls->full ? IN_LARGE_BYTES : IN_BYTES;
    uint8_t *larger = tls->in_capacity < capacity ? malloc(capacity) : NULL;
    if (!tls->in && !larger)
        return false;
    if (part > 0)
        memmove(larger ? larger : tls->in, tls->in + tls->in_at, part);
    if (larger) {
        free(tls->in);
        tls->in = larger;
        tls->in_capacity = capacity;
    }
    tls->in_at = 0;
    tls->in_end = part;
    return true;
}

/** Reads more ciphertext from the socket. Returns false if none is available, or on EOF or error. */
static bool read_ciphertext(struct channel_tls *tls)
{
    ssize_t n;
    if (!prepare_input(tls)) {
        tls->eof = true;
        tls->error = ENOMEM;
        return false;
    }
    size_t capacity = tls->in_capacity - tls->in_end;
    do {
        n = recv(tls->fd, tls->in + tls->in_end, capacity, tls->may_block ? 0 : MSG_DONTWAIT);
        tls->may_block = false;
    } while (n < 0 && errno == EINTR);
    tls->full = n == (ssize_t)capacity;
    tls->in_end += (size_t)MAX(n, 0);
    tls->eof = n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK);
    tls->error = n < 0 && tls->eof ? errno : 0;
    return n > 0;
}

/** Decrypts the next complete record: into `to` if it fits, otherwise in place. Returns the number of bytes written to
 *  `to`. */
static size_t decrypt_record(struct channel_tls *tls, size_t bytes, uint8_t *to, size_t capacity)
{
    uint8_t *at = tls->in + tls->in_at, *data = at + TLS_HEADER_BYTES;
    bool direct = records_plaintext_size(bytes) <= capacity;
    size_t count;
    enum record_kind kind = records_unseal(tls->records, at, bytes, direct ? to : data, &count);
    if (kind == RECORD_FAILED) {
        fail_record_layer(tls);
        return 0;
    }
    tls->eof = kind == RECORD_END;
    tls->in_at += bytes;
    if (direct)
        return count;
    tls->data_at = (size_t)(data - tls->in);
    tls->data_end = tls->data_at + count;
    return 0;
}

static size_t consume_plaintext(struct channel_tls *tls, uint8_t *to, size_t capacity)
{
    size_t bytes = tls->data_end - tls->data_at;
    bytes = MIN(bytes, capacity);
    memcpy(to, tls->in + tls->data_at, bytes);
    tls->data_at += bytes;
    return bytes;
}

/** Receives through our record layer, and returns the number of bytes. Sets *more if further input is already
 *  buffered. */
static size_t receive_records(struct channel_tls *tls, uint8_t *to, size_t capacity, bool *more)
{
    size_t got = 0, bytes = 0;
    for (unsigned reads = 0; !tls->eof;) {
        bytes = !tls->in || tls->data_at < tls->data_end
                    ? 0
                    : records_peek_length(tls->in + tls->in_at, tls->in_end - tls->in_at);
        if (got == capacity)
            break;
        if (tls->data_at < tls->data_end)
            got += consume_plaintext(tls, to + got, capacity - got);
        else if (bytes > 0)
            got += decrypt_record(tls, bytes, to + got, capacity - got);
        else if ((got > 0 && !tls->full) || reads++ == READS_MAX || !read_ciphertext(tls))
            break;
    }
    *more = tls->data_at < tls->data_end || bytes > 0;
    return got;
}

/** Records EOF or a read error from the OpenSSL session. */
static void record_session_eof(struct channel_tls *tls, int kind, int error)
{
    tls->eof = true;
    if (kind == SSL_ERROR_ZERO_RETURN || (kind == SSL_ERROR_SYSCALL && error == 0))
        return;
    tls->error = kind == SSL_ERROR_SYSCALL ? error : EPROTO;
    explain_failure(tls, kind, error);
    ERR_clear_error();
}

static size_t receive_with_openssl(struct channel_tls *tls, uint8_t *to, size_t capacity, bool *more)
{
    size_t got = 0;
    tls->buffers = true;
    while (!tls->eof && got < capacity) {
        size_t n = 0;
        errno = 0;
        tls->reads = READS_MAX;
        if (SSL_read_ex(tls->session, to + got, capacity - got, &n) == 1) {
            got += n;
            if (!SSL_has_pending(tls->session) && !tls->full)
                break;
            continue;
        }
        /* SSL_get_error() is slower, and would see unrelated errors on this thread's queue */
        if (tls->would_block && SSL_want_read(tls->session))
            break;
        int error = errno;
        record_session_eof(tls, SSL_get_error(tls->session, 0), error);
    }
    *more = got == capacity && SSL_has_pending(tls->session);
    return got;
}

bool channel_tls_allow_blocking(struct channel *channel)
{
    return channel->tls->may_block = channel->tls->records != NULL;
}

ssize_t channel_tls_recv(struct channel *channel, void *to, size_t capacity)
{
    struct channel_tls *tls = channel->tls;
    bool more = false;
    size_t got =
        tls->records ? receive_records(tls, to, capacity, &more) : receive_with_openssl(tls, to, capacity, &more);
    tls->may_block = false;
    flush_control_messages(tls);
    channel->more = got > 0 && (more || tls->eof);
    if (got > 0)
        return (ssize_t)got;
    if (tls->eof && tls->error == 0)
        return 0;
    errno = tls->eof ? tls->error : EAGAIN;
    return -1;
}

/* ---- sending ---- */

/** Cursor over the buffers to be sent. */
struct send_cursor {
    const struct iovec *part;
    size_t at;   /* offset in *part */
    size_t left; /* bytes remaining in all parts */
};

/** Advances the cursor by `bytes`, copying them to `to` unless it is NULL. */
static void cursor_advance(struct send_cursor *cursor, uint8_t *to, size_t bytes)
{
    cursor->left -= bytes;
    while (bytes > 0) {
        size_t here = cursor->part->iov_len - cursor->at, now = MIN(here, bytes);
        if (to && now)
            memcpy(to, (const uint8_t *)cursor->part->iov_base + cursor->at, now);
        to = to ? to + now : NULL;
        bytes -= now;
        cursor->at += now;
        if (cursor->at == cursor->part->iov_len) {
            cursor->part++;
            cursor->at = 0;
        }
    }
}

/** Returns a pointer to the next `bytes` bytes if they are contiguous, otherwise NULL. */
static const uint8_t *cursor_peek(struct send_cursor *cursor, size_t bytes)
{
    while (cursor->at == cursor->part->iov_len) { /* parts may be empty */
        cursor->part++;
        cursor->at = 0;
    }
    return cursor->part->iov_len - cursor->at >= bytes ? (const uint8_t *)cursor->part->iov_base + cursor->at : NULL;
}

/** Encrypts one record into the output buffer, which must have space for it. Returns false if out of memory. */
static bool encrypt_record(struct channel_tls *tls, struct send_cursor *cursor)
{
    size_t bytes = MIN(cursor->left, RECORD_BYTES);
    if (records_need_key_update(tls->records)) {
        size_t more = records_update_key(tls->records, tls->out + tls->out_end);
        if (more == 0)
            return false;
        tls->out_end += more;
    }
    uint8_t *to = tls->out + tls->out_end, *payload = to + TLS_HEADER_BYTES;
    const uint8_t *from = cursor_peek(cursor, bytes);
    cursor_advance(cursor, from ? NULL : payload, bytes);
    size_t sealed = records_seal(tls->records, from ? from : payload, bytes, to);
    tls->out_end += sealed;
    return sealed > 0;
}

static bool encrypt_with_openssl(struct channel_tls *tls, struct send_cursor *cursor)
{
    uint8_t staging[RECORD_BYTES];
    size_t bytes = MIN(cursor->left, RECORD_BYTES), written;
    const uint8_t *from = cursor_peek(cursor, bytes);
    tls->buffers = true;
    cursor_advance(cursor, from ? NULL : staging, bytes);
    return SSL_write_ex(tls->session, from ? from : staging, bytes, &written) == 1 && written == bytes;
}

static ssize_t fail_send(struct channel_tls *tls, int error)
{
    if (error == ENOMEM)
        err_set(&tls->failure, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the send buffer");
    ERR_clear_error();
    errno = error;
    return -1;
}

/** Encrypts the next `bytes` into the output buffer. Returns false, and discards the batch, if out of memory. */
static bool encrypt_batch(struct channel_tls *tls, struct send_cursor *cursor, size_t bytes)
{
    size_t end = cursor->left - bytes;
    bool ok = reserve_output(tls, bytes + (bytes / RECORD_BYTES + 1) * RECORD_OVERHEAD_BYTES);
    while (ok && cursor->left > end)
        ok = tls->records ? encrypt_record(tls, cursor) : encrypt_with_openssl(tls, cursor);
    if (!ok)
        tls->out_at = tls->out_end = 0;
    return ok;
}

ssize_t channel_tls_send(struct channel *channel, const struct iovec *parts, size_t count)
{
    struct channel_tls *tls = channel->tls;
    struct send_cursor cursor = {.part = parts};
    for (size_t i = 0; i < count; i++)
        cursor.left += parts[i].iov_len;
    size_t total = cursor.left;
    if (total == 0)
        return 0;
    if (flush(tls) != 0)
        return -1;
    if (tls->last_byte_held) {
        tls->last_byte_held = false;
        cursor_advance(&cursor, NULL, 1);
    }
    while (cursor.left > 0 && tls->out_at == tls->out_end) {
        /* avoid a short final batch */
        size_t before = cursor.left, batch = before < BATCH_BYTES + RECORD_BYTES ? before : BATCH_BYTES;
        if (!encrypt_batch(tls, &cursor, batch)) {
            if (before == total)
                return fail_send(tls, ENOMEM);
            cursor.left = before;
            break;
        }
        if (flush_batch(tls, cursor.left > 0) != 0 && errno != EAGAIN && errno != EWOULDBLOCK && before == total &&
            tls->out_at == 0) {
            /* nothing was sent, so discard the batch. After a partial send, the next call fails instead */
            tls->out_end = 0;
            return -1;
        }
    }
    release_output(tls, OUT_RETAINED_BYTES);
    tls->last_byte_held = cursor.left == 0 && tls->out_at < tls->out_end;
    total -= cursor.left + tls->last_byte_held;
    if (total > 0)
        return (ssize_t)total;
    errno = EAGAIN;
    return -1;
}

size_t channel_unsent_bytes(const struct channel *channel)
{
    return channel->tls && channel->tls->out_end > 0 ? channel->tls->out_capacity : 0;
}

bool channel_has_partial_record(const struct channel *channel)
{
    const struct channel_tls *tls = channel->tls;
    const SSL *session = tls ? tls->session : NULL;
    if (tls && tls->records)
        return tls->data_at < tls->data_end || tls->in_at < tls->in_end;
    /* OpenSSL's read state "RB" (read body) means that a record's header may have arrived without its body. */
    return session && (SSL_has_pending(session) || strcmp(SSL_rstate_string(session), "RB") == 0);
}

size_t channel_buffer_bytes(const struct channel *channel)
{
    const struct channel_tls *tls = channel->tls;
    if (!tls)
        return 0;
    return tls->in_capacity + (tls->session && tls->buffers ? SESSION_READ_BYTES + SESSION_WRITE_BYTES : 0) +
           (tls->out_end > 0 ? 0 : tls->out_capacity);
}

void channel_trim(struct channel *channel)
{
    struct channel_tls *tls = channel->tls;
    if (!tls)
        return;
    release_output(tls, 0);
    if (channel_has_partial_record(channel)) /* OpenSSL before 3.0.14 would free the partial record and then use it */
        return;
    free(tls->in);
    tls->in = NULL;
    tls->in_at = tls->in_end = tls->in_capacity = tls->data_at = tls->data_end = 0;
    if (tls->session)
        tls->buffers = SSL_free_buffers(tls->session) != 1;
}

/* ---- closing ---- */

int channel_shutdown(struct channel *channel)
{
    struct channel_tls *tls = channel->tls;
    if (tls && tls->records) {
        queue_alert(tls, SSL_AD_CLOSE_NOTIFY);
    } else if (tls) {
        ERR_clear_error();
        (void)SSL_shutdown(tls->session);
        ERR_clear_error();
    }
    if (tls)
        flush_control_messages(tls); /* best effort: a peer that misses the alert still sees EOF */
    return shutdown(channel->fd, SHUT_WR);
}

void channel_describe_error(const struct channel *channel, int error, const char *action, struct err *err)
{
    if (channel->tls && channel->tls->failure.code != MCOMP_OK)
        *err = channel->tls->failure;
    else
        err_sys(err, error, "%s", action);
}

void channel_close(struct channel *channel)
{
    struct channel_tls *tls = channel->tls;
    if (tls) {
        /* the secrets are still set if the handshake did not complete */
        OPENSSL_cleanse(&tls->secrets, sizeof tls->secrets);
        records_close(tls->records);
        SSL_free(tls->session);
        tls_context_close(tls->context);
        free(tls->chain.der);
        free(tls->in);
        free(tls->out);
        free(tls);
    }
    if (channel->fd >= 0)
        close(channel->fd);
    *channel = (struct channel){.fd = -1};
}
