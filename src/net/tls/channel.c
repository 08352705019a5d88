/* SPDX-License-Identifier: Apache-2.0 */
/** TLS on a socket that never blocks.
 *
 *  OpenSSL makes the handshake. Then our own records take over with its keys (records.h); where they cannot, OpenSSL's session goes on.
 *  It reads from the socket itself. Whatever is to be sent goes to a buffer here (out), which is sent when a batch is encrypted: one system call for many
 *  records. So a write never waits for anything, and a read never wants to write. The buffer lives as long as the socket has not taken all of it. */
#include "net/tls/channel.h"

#include <openssl/err.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "net/tls/internal.h"
#include "net/tls/records.h"

#define BATCH_BYTES 131072u     /* encrypted and sent at a time, while it is in the processor's cache */
#define IN_BYTES (2u * (RECORD_HEAD_BYTES + RECORD_SEALED_BYTES)) /* received at a time … */
#define IN_LONG_BYTES (4u * IN_BYTES)                             /* … once that was not enough */
#define SEALING_BYTES 17408u     /* OpenSSL's buffer for the record that it encrypts */
#define OWN_BYTES 16384u        /* of a buffer that a connection keeps between its batches */
#define OUT_BYTES_MAX (BATCH_BYTES + 65536u) /* a batch, and what TLS says by itself: whoever asks for more of that and reads none of it is cut off */
#define READS_MAX 2u            /* in a row that bring no data: others have their turn, too, and the socket stays readable */
#define HANDSHAKE_READS_MAX 32u /* two for each record */

struct channel_tls {
    SSL *session;            /* owned; NULL once our own records have taken over … */
    struct records *records; /* … these, owned */
    struct keys_secrets secrets; /* during the handshake */
    int fd;       /* the channel's */
    bool accepting;
    bool read_any, met_no_tls; /* the first byte has come; it was none of TLS */
    bool dry;      /* the last read from the socket found nothing, or had to wait for its turn */
    uint8_t reads; /* how often OpenSSL may still read from the socket before there is data */
    bool full;     /* it brought as much as there was room for */
    bool waits;    /* the next read may wait for bytes; only with `records` */
    bool ended;    /* the other side closed, or reading failed with `error` */
    bool buffers;  /* the session may have its own */
    bool held;     /* the last byte of what was sent last is in out, and was not reported as accepted */
    int error;
    uint8_t *in;   /* owned, or NULL; only with `records`: [in_at, in_end) was received and is still encrypted */
    size_t in_at, in_end, in_room;
    size_t data_at, data_end; /* of it, before in_at: data that nobody has taken yet */
    uint8_t *out;  /* owned: [out_at, out_end) is encrypted and not sent yet */
    size_t out_at, out_end, out_room;
    int fault;     /* X509_V_ERR_…, of the first certificate that was found wrong */
    struct certificate_judge judge;
    struct identity peer;
    struct err why; /* code OK: no better reason than errno */
};

/* ---- between OpenSSL and the socket ---- */

static bool make_room(struct channel_tls *tls, size_t bytes)
{
    if (tls->out_room - tls->out_end >= bytes)
        return true;
    size_t room = tls->out_end + (bytes > OWN_BYTES ? bytes : OWN_BYTES);
    uint8_t *larger = realloc(tls->out, room);
    if (!larger)
        return false;
    tls->out = larger;
    tls->out_room = room;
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
    if (count <= 0 || !make_room(tls, (size_t)count))
        return -1;
    memcpy(tls->out + tls->out_end, bytes, (size_t)count);
    tls->out_end += (size_t)count;
    return count;
}

static int bio_read(BIO *bio, char *to, int room)
{
    struct channel_tls *tls = BIO_get_data(bio);
    ssize_t n;
    BIO_clear_retry_flags(bio);
    if (tls->reads-- == 0) {
        tls->reads = 0;
        tls->dry = true;
        BIO_set_retry_read(bio);
        return -1;
    }
    do
        n = recv(tls->fd, to, room > 0 ? (size_t)room : 0, MSG_DONTWAIT);
    while (n < 0 && errno == EINTR);
    tls->dry = n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK);
    tls->full = n == room;
    if (tls->dry)
        BIO_set_retry_read(bio);
    if (n > 0 && !tls->read_any) {
        tls->read_any = true;
        tls->met_no_tls = to[0] < 0x14 || to[0] > 0x17; /* kinds of records */
    }
    return (int)n;
}

static long bio_control(BIO *bio UNUSED, int command, long number UNUSED, void *pointer UNUSED)
{
    return command == BIO_CTRL_FLUSH; /* the rest concerns other kinds of BIO */
}

static int bio_create(BIO *bio)
{
    BIO_set_init(bio, 1);
    return 1;
}

static BIO_METHOD *method;
static pthread_once_t method_once = PTHREAD_ONCE_INIT;

static void make_method(void)
{
    BIO_METHOD *made = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "mcomp");
    if (made && BIO_meth_set_write(made, bio_write) && BIO_meth_set_read(made, bio_read) && BIO_meth_set_ctrl(made, bio_control) &&
        BIO_meth_set_create(made, bio_create))
        method = made;
    else
        BIO_meth_free(made);
}

/** Send what is encrypted. more: the next batch follows at once, so the end of this one need not leave alone. Returns 0 when all is sent; else -1 and errno,
 *  EAGAIN if the socket takes no more for now. */
static int flush_batch(struct channel_tls *tls, bool more)
{
    while (tls->out_at < tls->out_end) {
        ssize_t n = send(tls->fd, tls->out + tls->out_at, tls->out_end - tls->out_at, MSG_DONTWAIT | MSG_NOSIGNAL | (more ? MSG_MORE : 0));
        if (n < 0 && errno != EINTR)
            return -1;
        tls->out_at += n > 0 ? (size_t)n : 0;
    }
    tls->out_at = tls->out_end = 0;
    return 0;
}

static int flush(struct channel_tls *tls)
{
    return flush_batch(tls, false);
}

/** Give back the buffer of encrypted bytes if all have left, and it has more than `kept` bytes. */
static void drop_out(struct channel_tls *tls, size_t kept)
{
    if (tls->out_end > 0 || tls->out_room <= kept)
        return;
    free(tls->out);
    tls->out = NULL;
    tls->out_room = 0;
}

/* ---- who is there ---- */

/** The side that accepts takes any certificate for now, so that its owner can be told in plain words what is wrong with it; channel_handshake() then refuses.
 *  The side that connected ends the handshake here, and the other one is told by an alert. */
static int verify_cb(int fine, X509_STORE_CTX *store)
{
    const SSL *session = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct channel_tls *tls = SSL_get_app_data(session);
    const X509 *cert = X509_STORE_CTX_get_current_cert(store);
    if (!fine && !tls->fault) {
        tls->fault = X509_STORE_CTX_get_error(store);
        certificate_explain(&tls->judge, X509_STORE_CTX_get0_cert(store), cert, tls->fault, &tls->why);
    }
    if (tls->accepting)
        return 1;
    if (!fine)
        return 0;
    if (X509_STORE_CTX_get_error_depth(store) > 0)
        return 1;
    struct identity identity;
    if (certificate_identity(&identity, cert, &tls->why) == MCOMP_OK && certificate_judge(&tls->judge, &identity, &tls->why) == MCOMP_OK &&
        context_check_revoked(session, &identity, &tls->why) == MCOMP_OK)
        return 1;
    X509_STORE_CTX_set_error(store, tls->fault = X509_V_ERR_HOSTNAME_MISMATCH);
    return 0;
}

/** The handshake is over: does the certificate hold? Everything that is not proven here is refused. */
static enum mcomp_status judge_peer(struct channel_tls *tls)
{
    const X509 *cert = SSL_get0_peer_certificate(tls->session);
    struct identity identity;
    if (!cert)
        return err_set(&tls->why, MCOMP_UNAUTHENTICATED, "grid \"%s\" accepts only clients with a certificate: make one with 'mcomp cert user NAME', and give "
                       "its two files to the client", tls->judge.self.grid);
    if (tls->fault)
        return MCOMP_UNAUTHENTICATED; /* why is there already */
    if (SSL_get_verify_result(tls->session) != X509_V_OK) {
        certificate_explain(&tls->judge, cert, cert, (int)SSL_get_verify_result(tls->session), &tls->why);
        return MCOMP_UNAUTHENTICATED;
    }
    enum mcomp_status code = certificate_identity(&identity, cert, &tls->why);
    if (code == MCOMP_OK)
        code = certificate_judge(&tls->judge, &identity, &tls->why);
    if (code == MCOMP_OK)
        code = context_check_revoked(tls->session, &identity, &tls->why);
    if (code == MCOMP_OK)
        tls->peer = identity;
    return code;
}

/* ---- the handshake ---- */

void channel_take_keys(const SSL *session, const char *line)
{
    struct channel_tls *tls = SSL_get_app_data(session);
    keys_take_line(&tls->secrets, line);
}

/** The handshake is over, and OpenSSL has read nothing beyond it. */
static void take_over(struct channel_tls *tls)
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

static bool begin(struct channel *channel, struct context *context, bool accepting, uint32_t node)
{
    struct channel_tls *tls = calloc(1, sizeof *tls);
    pthread_once(&method_once, make_method);
    BIO *bio = tls && method ? BIO_new(method) : NULL;
    if (!bio) {
        free(tls);
        return false;
    }
    tls->session = context_session(context, &tls->judge.self);
    if (!tls->session) {
        BIO_free(bio);
        free(tls);
        return false;
    }
    tls->fd = channel->fd;
    tls->accepting = accepting;
    tls->buffers = true;
    tls->judge.node = node;
    BIO_set_data(bio, tls);
    SSL_set_bio(tls->session, bio, bio);
    SSL_set_app_data(tls->session, tls);
    SSL_set_read_ahead(tls->session, 0); /* see take_over() */
    SSL_set_verify(tls->session, SSL_VERIFY_PEER, verify_cb);
    if (accepting)
        SSL_set_accept_state(tls->session);
    else
        SSL_set_connect_state(tls->session);
    channel->tls = tls;
    return true;
}

bool channel_accept(struct channel *channel, struct context *context)
{
    return begin(channel, context, true, CERTIFICATE_ANYBODY);
}

bool channel_connect(struct channel *channel, struct context *context, uint32_t node)
{
    return begin(channel, context, false, node);
}

/** What an alert of the other side means, or an error of our own; NULL: nothing special. */
static const char *reason_text(int reason)
{
    switch (reason) {
    case SSL_R_TLSV1_ALERT_UNKNOWN_CA:
    case SSL_R_TLSV1_ALERT_DECRYPT_ERROR: /* it knows another one of the same name */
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

/** After SSL_get_error said so: put why into tls->why. */
static void explain_failure(struct channel_tls *tls, int kind, int error)
{
    unsigned long first = ERR_peek_error();
    const char *known = reason_text(ERR_GET_REASON(first));
    if (tls->why.code != MCOMP_OK)
        return;
    if (tls->met_no_tls)
        err_set(&tls->why, MCOMP_UNAUTHENTICATED, "it answers without TLS: either its mcomp.cfg has no section security, or another program has this port");
    else if (kind == SSL_ERROR_SSL && known)
        err_set(&tls->why, MCOMP_UNAUTHENTICATED, "%s", known);
    else if (kind == SSL_ERROR_SSL && first)
        err_set(&tls->why, MCOMP_UNAUTHENTICATED, "TLS failed: %s", ERR_reason_error_string(first) ? ERR_reason_error_string(first) : "no reason given");
    else if (kind == SSL_ERROR_SYSCALL && error)
        err_sys(&tls->why, error, "connection lost");
    else
        err_set(&tls->why, MCOMP_UNAVAILABLE, "the other side closed the connection");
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
        *err = tls->why;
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
    bool fine = judge_peer(tls) == MCOMP_OK;
    take_over(tls);
    if (fine)
        return CHANNEL_READY;
    *err = tls->why;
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

/* ---- receiving ---- */

/** Send what TLS says by itself, now or with the next bytes. Not while something waits there that was not reported as accepted: nobody may obey it. */
static void flush_own(struct channel_tls *tls)
{
    if (tls->out_at < tls->out_end && !tls->held)
        (void)flush(tls);
}

static void say_alert(struct channel_tls *tls, uint8_t alert)
{
    if (make_room(tls, RECORD_MORE_BYTES))
        tls->out_end += records_seal_alert(tls->records, alert, tls->out + tls->out_end);
}

/** The records are not what they should be, or the other side says so of ours. */
static void end_records(struct channel_tls *tls)
{
    const struct records *records = tls->records;
    const char *known = records->alerted ? reason_text(SSL_AD_REASON_OFFSET + records->alert) : NULL;
    tls->ended = true;
    tls->error = EPROTO;
    if (known)
        err_set(&tls->why, MCOMP_UNAUTHENTICATED, "%s", known);
    else
        err_set(&tls->why, MCOMP_UNAUTHENTICATED, "TLS failed: %s%s", records->alerted ? "the other side reports: " : "",
                SSL_alert_desc_string_long(records->alert));
    if (!records->alerted)
        say_alert(tls, records->alert);
}

/** Have a buffer with what has come of a record at its beginning, and a larger one if the last was filled. false: out of memory. */
static bool make_in(struct channel_tls *tls)
{
    size_t part = tls->in_end - tls->in_at, room = tls->in && tls->full ? IN_LONG_BYTES : IN_BYTES;
    uint8_t *larger = tls->in_room < room ? malloc(room) : NULL;
    if (!tls->in && !larger)
        return false;
    if (part > 0)
        memmove(larger ? larger : tls->in, tls->in + tls->in_at, part);
    if (larger) {
        free(tls->in);
        tls->in = larger;
        tls->in_room = room;
    }
    tls->in_at = 0;
    tls->in_end = part;
    return true;
}

/** Receive more behind what has come of a record. false: nothing for now, or it is over. */
static bool fill(struct channel_tls *tls)
{
    ssize_t n;
    if (!make_in(tls)) {
        tls->ended = true;
        tls->error = ENOMEM;
        return false;
    }
    size_t room = tls->in_room - tls->in_end;
    do {
        n = recv(tls->fd, tls->in + tls->in_end, room, tls->waits ? 0 : MSG_DONTWAIT);
        tls->waits = false;
    } while (n < 0 && errno == EINTR);
    tls->full = n == (ssize_t)room;
    tls->in_end += n > 0 ? (size_t)n : 0;
    tls->ended = n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK);
    tls->error = n < 0 && tls->ended ? errno : 0;
    return n > 0;
}

/** Open the next record, which has come: to `to` if there is room, else in place. Returns bytes at `to`. */
static size_t open_record(struct channel_tls *tls, size_t bytes, uint8_t *to, size_t room)
{
    uint8_t *at = tls->in + tls->in_at, *data = at + RECORD_HEAD_BYTES;
    bool direct = records_room(bytes) <= room;
    size_t count;
    enum record_kind kind = records_unseal(tls->records, at, bytes, direct ? to : data, &count);
    if (kind == RECORD_FAILED) {
        end_records(tls);
        return 0;
    }
    tls->ended = kind == RECORD_END;
    tls->in_at += bytes;
    if (direct)
        return count;
    tls->data_at = (size_t)(data - tls->in);
    tls->data_end = tls->data_at + count;
    return 0;
}

static size_t take_data(struct channel_tls *tls, uint8_t *to, size_t room)
{
    size_t bytes = tls->data_end - tls->data_at;
    bytes = bytes < room ? bytes : room;
    memcpy(to, tls->in + tls->data_at, bytes);
    tls->data_at += bytes;
    return bytes;
}

/** Returns bytes received. *more: there are others already. */
static size_t receive_records(struct channel_tls *tls, uint8_t *to, size_t room, bool *more)
{
    size_t got = 0, bytes = 0;
    for (unsigned reads = 0; !tls->ended; ) {
        bytes = !tls->in || tls->data_at < tls->data_end ? 0 : records_measure(tls->in + tls->in_at, tls->in_end - tls->in_at);
        if (got == room)
            break;
        if (tls->data_at < tls->data_end)
            got += take_data(tls, to + got, room - got);
        else if (bytes > 0)
            got += open_record(tls, bytes, to + got, room - got);
        else if ((got > 0 && !tls->full) || reads++ == READS_MAX || !fill(tls))
            break;
    }
    *more = tls->data_at < tls->data_end || bytes > 0;
    return got;
}

/** Nothing more will come. */
static void end_input(struct channel_tls *tls, int kind, int error)
{
    tls->ended = true;
    if (kind == SSL_ERROR_ZERO_RETURN || (kind == SSL_ERROR_SYSCALL && error == 0))
        return;
    tls->error = kind == SSL_ERROR_SYSCALL ? error : EPROTO;
    explain_failure(tls, kind, error);
    ERR_clear_error();
}

static size_t receive_by_session(struct channel_tls *tls, uint8_t *to, size_t room, bool *more)
{
    size_t got = 0;
    tls->buffers = true;
    while (!tls->ended && got < room) {
        size_t n = 0;
        errno = 0;
        tls->reads = READS_MAX;
        if (SSL_read_ex(tls->session, to + got, room - got, &n) == 1) {
            got += n;
            if (!SSL_has_pending(tls->session) && !tls->full)
                break;
            continue;
        }
        if (tls->dry && SSL_want_read(tls->session)) /* asking for the error would cost more, and find those of others in this thread */
            break;
        int error = errno;
        end_input(tls, SSL_get_error(tls->session, 0), error);
    }
    *more = got == room && SSL_has_pending(tls->session);
    return got;
}

bool channel_tls_wait(struct channel *channel)
{
    return channel->tls->waits = channel->tls->records != NULL;
}

ssize_t channel_tls_recv(struct channel *channel, void *to, size_t room)
{
    struct channel_tls *tls = channel->tls;
    bool more = false;
    size_t got = tls->records ? receive_records(tls, to, room, &more) : receive_by_session(tls, to, room, &more);
    tls->waits = false;
    flush_own(tls);
    channel->more = got > 0 && (more || tls->ended);
    if (got > 0)
        return (ssize_t)got;
    if (tls->ended && tls->error == 0)
        return 0;
    errno = tls->ended ? tls->error : EAGAIN;
    return -1;
}

/* ---- sending ---- */

/** Where we are in what is to be sent. */
struct source {
    const struct iovec *part;
    size_t at;   /* in *part */
    size_t left; /* bytes of all parts */
};

/** Go on by `bytes`, which are copied to `to` if that is not NULL. */
static void advance(struct source *source, uint8_t *to, size_t bytes)
{
    source->left -= bytes;
    while (bytes > 0) {
        size_t here = source->part->iov_len - source->at, now = here < bytes ? here : bytes;
        if (to && now)
            memcpy(to, (const uint8_t *)source->part->iov_base + source->at, now);
        to = to ? to + now : NULL;
        bytes -= now;
        source->at += now;
        if (source->at == source->part->iov_len) {
            source->part++;
            source->at = 0;
        }
    }
}

/** Where the next bytes are, if they are in one place; else NULL. */
static const uint8_t *find(struct source *source, size_t bytes)
{
    while (source->at == source->part->iov_len) { /* parts may be empty */
        source->part++;
        source->at = 0;
    }
    return source->part->iov_len - source->at >= bytes ? (const uint8_t *)source->part->iov_base + source->at : NULL;
}

/** Encrypt one record into the buffer, which has room. false: out of memory. */
static bool encrypt(struct channel_tls *tls, struct source *source)
{
    size_t bytes = source->left < RECORD_BYTES ? source->left : RECORD_BYTES;
    if (records_are_due(tls->records)) {
        size_t more = records_renew(tls->records, tls->out + tls->out_end);
        if (more == 0)
            return false;
        tls->out_end += more;
    }
    uint8_t *to = tls->out + tls->out_end, *place = to + RECORD_HEAD_BYTES;
    const uint8_t *from = find(source, bytes);
    advance(source, from ? NULL : place, bytes);
    size_t sealed = records_seal(tls->records, from ? from : place, bytes, to);
    tls->out_end += sealed;
    return sealed > 0;
}

static bool encrypt_by_session(struct channel_tls *tls, struct source *source)
{
    uint8_t staging[RECORD_BYTES];
    size_t bytes = source->left < RECORD_BYTES ? source->left : RECORD_BYTES, written;
    const uint8_t *from = find(source, bytes);
    tls->buffers = true;
    advance(source, from ? NULL : staging, bytes);
    return SSL_write_ex(tls->session, from ? from : staging, bytes, &written) == 1 && written == bytes;
}

static ssize_t fail(struct channel_tls *tls, int error)
{
    if (error == ENOMEM)
        err_set(&tls->why, MCOMP_RESOURCE_EXHAUSTED, "out of memory for what is to be sent");
    ERR_clear_error();
    errno = error;
    return -1;
}

/** false: out of memory, and nobody will see any of it. */
static bool encrypt_batch(struct channel_tls *tls, struct source *source, size_t bytes)
{
    size_t end = source->left - bytes;
    bool fine = make_room(tls, bytes + (bytes / RECORD_BYTES + 1) * RECORD_MORE_BYTES);
    while (fine && source->left > end)
        fine = tls->records ? encrypt(tls, source) : encrypt_by_session(tls, source);
    if (!fine)
        tls->out_at = tls->out_end = 0;
    return fine;
}

ssize_t channel_tls_send(struct channel *channel, const struct iovec *parts, size_t count)
{
    struct channel_tls *tls = channel->tls;
    struct source source = {.part = parts};
    for (size_t i = 0; i < count; i++)
        source.left += parts[i].iov_len;
    size_t total = source.left;
    if (total == 0)
        return 0;
    if (flush(tls) != 0)
        return -1;
    if (tls->held) {
        tls->held = false;
        advance(&source, NULL, 1);
    }
    while (source.left > 0 && tls->out_at == tls->out_end) {
        size_t before = source.left, batch = before < BATCH_BYTES + RECORD_BYTES ? before : BATCH_BYTES; /* no end goes alone */
        if (!encrypt_batch(tls, &source, batch)) {
            if (before == total)
                return fail(tls, ENOMEM);
            source.left = before;
            break;
        }
        if (flush_batch(tls, source.left > 0) != 0 && errno != EAGAIN && errno != EWOULDBLOCK && before == total && tls->out_at == 0) {
            tls->out_end = 0; /* nothing has left, nor may it later. Else the next call fails */
            return -1;
        }
    }
    drop_out(tls, OWN_BYTES);
    tls->held = source.left == 0 && tls->out_at < tls->out_end;
    total -= source.left + tls->held;
    if (total > 0)
        return (ssize_t)total;
    errno = EAGAIN;
    return -1;
}

size_t channel_unsent(const struct channel *channel)
{
    return channel->tls && channel->tls->out_end > 0 ? channel->tls->out_room : 0;
}

bool channel_has_part(const struct channel *channel)
{
    const struct channel_tls *tls = channel->tls;
    const SSL *session = tls ? tls->session : NULL;
    if (tls && tls->records)
        return tls->data_at < tls->data_end || tls->in_at < tls->in_end;
    return session && (SSL_has_pending(session) || strcmp(SSL_rstate_string(session), "RB") == 0); /* RB: of a record, only the header may have come */
}

size_t channel_buffers(const struct channel *channel)
{
    const struct channel_tls *tls = channel->tls;
    if (!tls)
        return 0;
    return tls->in_room + (tls->session && tls->buffers ? SESSION_READ_BYTES + SEALING_BYTES : 0) + (tls->out_end > 0 ? 0 : tls->out_room);
}

void channel_trim(struct channel *channel)
{
    struct channel_tls *tls = channel->tls;
    if (!tls)
        return;
    drop_out(tls, 0);
    if (channel_has_part(channel)) /* before 3.0.14, OpenSSL would free that, and use it later */
        return;
    free(tls->in);
    tls->in = NULL;
    tls->in_at = tls->in_end = tls->in_room = tls->data_at = tls->data_end = 0;
    if (tls->session)
        tls->buffers = SSL_free_buffers(tls->session) != 1;
}

/* ---- ending ---- */

int channel_finish(struct channel *channel)
{
    struct channel_tls *tls = channel->tls;
    if (tls && tls->records) {
        say_alert(tls, SSL_AD_CLOSE_NOTIFY);
    } else if (tls) {
        ERR_clear_error();
        (void)SSL_shutdown(tls->session);
        ERR_clear_error();
    }
    if (tls)
        flush_own(tls); /* a few bytes behind all that was taken; who does not get them sees the end all the same */
    return shutdown(channel->fd, SHUT_WR);
}

void channel_explain(const struct channel *channel, int error, const char *doing, struct err *err)
{
    if (channel->tls && channel->tls->why.code != MCOMP_OK)
        *err = channel->tls->why;
    else
        err_sys(err, error, "%s", doing);
}

void channel_close(struct channel *channel)
{
    struct channel_tls *tls = channel->tls;
    if (tls) {
        OPENSSL_cleanse(&tls->secrets, sizeof tls->secrets); /* of a handshake that came to nothing */
        records_close(tls->records);
        SSL_free(tls->session);
        free(tls->in);
        free(tls->out);
        free(tls);
    }
    if (channel->fd >= 0)
        close(channel->fd);
    *channel = (struct channel){.fd = -1};
}
