/* SPDX-License-Identifier: Apache-2.0 */
#include "net/tls/context.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file_permissions.h"
#include "base/lock_guard.h"
#include "net/tls/internal.h"

#define CHAIN_BYTES_MAX 32768 /* largest certificate chain that an unauthenticated peer may send */
#define CHAIN_DEPTH_MAX 5     /* maximum number of intermediate CAs */
#define FILES 3u
/* All TLS 1.3 cipher suites, fastest first on CPUs with AES instructions. */
#define SUITES "TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:TLS_CHACHA20_POLY1305_SHA256"

/** File metadata, used to detect that a file has changed. */
struct file_stamp {
    dev_t device;
    ino_t inode;
    off_t bytes;
    struct timespec changed;
};

struct tls_context {
    char grid[GRID_NAME_BYTES_MAX + 1];
    _Atomic uint32_t references;
    _Atomic uint32_t version; /* incremented on each reload */
    _Atomic uint64_t ca_expiry_s;
    _Atomic uint64_t ca_hash; /* written under the lock */
    pthread_mutex_t lock;     /* guards the fields below */
    struct tls_context_files files;
    SSL_CTX *tls; /* owned; sessions hold their own references */
    struct identity self;
    struct file_stamp stamp[FILES];
};

/* ---- files ---- */

static const char *file_path(const struct tls_context_files *files, size_t i)
{
    return i == 0 ? files->ca : i == 1 ? files->cert : files->key;
}

static void stat_files(const struct tls_context_files *files, struct file_stamp stamp[FILES])
{
    struct stat info;
    memset(stamp, 0, FILES * sizeof *stamp); /* zero the padding too, since stamps are compared with memcmp */
    for (size_t i = 0; i < FILES; i++) {
        if (stat(file_path(files, i), &info) != 0)
            continue;
        stamp[i].device = info.st_dev;
        stamp[i].inode = info.st_ino;
        stamp[i].bytes = info.st_size;
        stamp[i].changed = info.st_mtim;
    }
}

/** Checks that all three files can be opened, because OpenSSL's own message for a missing file is unhelpful. */
static enum mcomp_status check_readable(const struct tls_context_files *files, struct err *err)
{
    static const char *const what[] = {"the authority's certificate", "the certificate", "the certificate's key"};
    for (size_t i = 0; i < FILES; i++) {
        int fd = open(file_path(files, i), O_RDONLY | O_CLOEXEC | O_NONBLOCK);
        if (fd < 0) {
            int error = errno;
            if (error != ENOENT)
                return err_path(err, error, file_path(files, i), "cannot read %s, %s", what[i], file_path(files, i));
            err_sys(err, error, "cannot read %s, %s", what[i], file_path(files, i));
            err_append(
                err,
                i == 0
                    ? ". Copy it from where 'mcomp cert init' made it, or run that first"
                    : ". Make it with 'mcomp cert user NAME', and put its two files there, or name them in MCOMP_CERT and MCOMP_KEY. "
                      "For a node, run 'mcomp cert node I'");
            return MCOMP_NOT_FOUND;
        }
        close(fd);
    }
    return MCOMP_OK;
}

/** Passphrase callback that always fails, since there is no terminal to prompt on. */
static int no_passphrase_cb(char *out UNUSED, int capacity UNUSED, int writing UNUSED, void *arg UNUSED)
{
    return -1;
}

static enum mcomp_status report_bad_file(const char *path, const char *what, struct err *err)
{
    unsigned long reason = ERR_peek_last_error();
    ERR_clear_error();
    return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: %s (%s)", path, what,
                   reason ? ERR_reason_error_string(reason) : "no reason given");
}

static enum mcomp_status load_key(SSL_CTX *tls, const char *path, struct err *err)
{
    /* OpenSSL immediately rejects a mismatched key of the certificate's type. It accepts a key of another type, which
     * only the explicit check catches. */
    bool is_key = SSL_CTX_use_PrivateKey_file(tls, path, SSL_FILETYPE_PEM) == 1;
    if (is_key && SSL_CTX_check_private_key(tls) == 1)
        return MCOMP_OK;
    if (is_key || ERR_GET_LIB(ERR_peek_last_error()) == ERR_LIB_X509)
        return report_bad_file(
            path, "this key belongs to another certificate: copy the two files that were made together", err);
    return report_bad_file(path, "no private key in PEM form without a passphrase", err);
}

/** Unless the certificate's file has a chain, OpenSSL would build one from the CA file in each handshake, and send it
 *  with its root. That doubles the cost of a handshake, although a peer has no use for a root that it does not have
 *  itself. */
static void build_chain_once(SSL_CTX *tls)
{
    STACK_OF(X509) *chain = NULL;
    (void)SSL_CTX_get0_chain_certs(tls, &chain);
    if (!chain && SSL_CTX_build_cert_chain(tls, SSL_BUILD_CHAIN_FLAG_NO_ROOT | SSL_BUILD_CHAIN_FLAG_IGNORE_ERROR) > 0)
        SSL_CTX_set_mode(tls, SSL_MODE_NO_AUTO_CHAIN);
    ERR_clear_error();
}

static enum mcomp_status load_certificates(SSL_CTX *tls, const struct tls_context_files *files, struct err *err)
{
    enum mcomp_status code = check_readable(files, err);
    if (code != MCOMP_OK)
        return code;
    ERR_clear_error();
    SSL_CTX_set_default_passwd_cb(tls, no_passphrase_cb);
    if (SSL_CTX_load_verify_file(tls, files->ca) != 1)
        return report_bad_file(files->ca, "no CA certificate in PEM form", err);
    if (SSL_CTX_use_certificate_chain_file(tls, files->cert) != 1)
        return report_bad_file(files->cert,
                               "no certificate in PEM form: name the .crt file, or make one with 'mcomp cert'", err);
    build_chain_once(tls);
    return load_key(tls, files->key, err);
}

/** Verifies our own certificate, and returns X509_V_OK or the reason. Sets *ca_expiry_s to the earliest expiry among
 * the CAs above it, or 0. Other CAs in the file do not count. */
static int verify_own_chain(SSL_CTX *tls, unsigned long flags, uint64_t *ca_expiry_s)
{
    int result = X509_V_ERR_OUT_OF_MEM;
    STACK_OF(X509) *intermediates = NULL, *chain = NULL;
    X509_STORE_CTX *verifier = X509_STORE_CTX_new();
    uint64_t earliest_s = 0;
    (void)SSL_CTX_get0_chain_certs(tls, &intermediates);
    if (verifier &&
        X509_STORE_CTX_init(verifier, SSL_CTX_get_cert_store(tls), SSL_CTX_get0_certificate(tls), intermediates) == 1) {
        X509_STORE_CTX_set_flags(verifier, flags);
        (void)X509_verify_cert(verifier); /* builds the chain even if a certificate has expired */
        result = X509_STORE_CTX_get_error(verifier);
        chain = X509_STORE_CTX_get0_chain(verifier);
    }
    for (int i = 1; i < sk_X509_num(chain); i++) {
        int64_t expiry_s = certificate_time_to_unix(X509_get0_notAfter(sk_X509_value(chain, i)));
        if (expiry_s > 0 && (!earliest_s || (uint64_t)expiry_s < earliest_s))
            earliest_s = (uint64_t)expiry_s;
    }
    X509_STORE_CTX_free(verifier);
    ERR_clear_error();
    *ca_expiry_s = earliest_s;
    return result;
}

static void set_options(SSL_CTX *tls, enum config_records records)
{
    SSL_CTX_set_options(tls, SSL_OP_NO_TICKET | SSL_OP_NO_RENEGOTIATION | SSL_OP_CIPHER_SERVER_PREFERENCE |
                                 /* frames carry their length, so a truncated stream is detected without TLS's help */
                                 SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_session_cache_mode(tls, SSL_SESS_CACHE_OFF);
    if (records == CONFIG_RECORDS_MCOMP) /* without the keys, OpenSSL handles the records itself */
        SSL_CTX_set_keylog_callback(tls, channel_keylog_cb);
    SSL_CTX_set_alpn_select_cb(tls, channel_alpn_cb, NULL);
    SSL_CTX_set_default_read_buffer_len(tls, SESSION_READ_BYTES);
    SSL_CTX_set_max_cert_list(tls, CHAIN_BYTES_MAX);
    SSL_CTX_set_verify_depth(tls, CHAIN_DEPTH_MAX);
    /* ca.crt may contain an intermediate CA */
    X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(tls), X509_V_FLAG_PARTIAL_CHAIN);
}

/** Hashes the name and key of each CA, in any order. Renewing a CA does not change the result. */
static uint64_t hash_ca_certificates(SSL_CTX *tls)
{
    STACK_OF(X509_OBJECT) *trusted = X509_STORE_get0_objects(SSL_CTX_get_cert_store(tls));
    uint64_t sum = 0;
    for (int i = 0; i < sk_X509_OBJECT_num(trusted); i++) {
        X509 *cert = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(trusted, i));
        uint64_t digest[EVP_MAX_MD_SIZE / sizeof(uint64_t)];
        if (cert && X509_pubkey_digest(cert, EVP_sha256(), (unsigned char *)digest, NULL) == 1)
            sum += digest[0] ^ X509_subject_name_hash(cert);
    }
    return sum;
}

/** Creates an SSL_CTX from the files, and stores our identity in *self. */
static enum mcomp_status create_ssl_ctx(const struct tls_context_files *files, const char *grid, SSL_CTX **out,
                                        struct identity *self, struct err *err)
{
    SSL_CTX *tls = SSL_CTX_new(TLS_method());
    if (!tls || SSL_CTX_set_min_proto_version(tls, TLS1_3_VERSION) != 1 || SSL_CTX_set_num_tickets(tls, 0) != 1 ||
        SSL_CTX_set_ciphersuites(tls, SUITES) != 1) {
        SSL_CTX_free(tls);
        ERR_clear_error();
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                       "cannot initialize OpenSSL: out of memory, or its own configuration allows no TLS 1.3");
    }
    set_options(tls, files->records);
    enum mcomp_status code = load_certificates(tls, files, err);
    if (code == MCOMP_OK && certificate_identity(self, SSL_CTX_get0_certificate(tls), err) != MCOMP_OK)
        code = err_wrap(err, MCOMP_INVALID_ARGUMENT, "%s", files->cert);
    else if (code == MCOMP_OK && strcmp(self->grid, grid) != 0)
        code = err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is for grid \"%s\", and this is grid \"%s\": make one with 'mcomp cert' for this grid",
                       files->cert, self->grid, grid);
    if (code == MCOMP_OK)
        *out = tls;
    else
        SSL_CTX_free(tls);
    return code;
}

/* ---- setup and teardown ---- */

enum mcomp_status tls_context_open(struct tls_context **out, const struct tls_context_files *files, const char *grid,
                                   struct err *err)
{
    struct tls_context *context = calloc(1, sizeof *context);
    if (!context)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for certificates");
    memcpy(context->grid, grid, strnlen(grid, GRID_NAME_BYTES_MAX));
    context->references = 1;
    pthread_mutex_init(&context->lock, NULL);
    enum mcomp_status code = tls_context_reload(context, files, err);
    if (code == MCOMP_OK)
        *out = context;
    else
        tls_context_close(context);
    return code;
}

/** Checks that a reload does not change a node's identity. */
static enum mcomp_status check_same_node(const struct identity *before, const struct identity *now, const char *cert,
                                         struct err *err)
{
    char text[IDENTITY_TEXT_BYTES];
    if (before->role != IDENTITY_NODE || (now->role == IDENTITY_NODE && now->node == before->node))
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "%s is the certificate of %s, not of node %" PRIu32 ": make one with 'mcomp cert node %" PRIu32 "'",
                   cert, identity_text(now, text), before->node, before->node);
}

/** Checks that peers with the same CA file and revocations would accept our certificate. With `issuer_only`, ignores
 *  dates and revocations. */
static enum mcomp_status check_usable(SSL_CTX *tls, const struct identity *self, const struct tls_context_files *files,
                                      bool issuer_only, struct err *err)
{
    uint64_t ca_expiry_s;
    int result =
        verify_own_chain(tls, X509_V_FLAG_PARTIAL_CHAIN | (issuer_only ? X509_V_FLAG_NO_CHECK_TIME : 0), &ca_expiry_s);
    if (result == X509_V_OK)
        return issuer_only ? MCOMP_OK : identity_check_revoked(self, files->revoked, err);
    return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is not valid with %s (%s): check both with 'mcomp cert show'",
                   files->cert, files->ca, X509_verify_cert_error_string(result));
}

enum mcomp_status tls_context_check_usable(struct tls_context *context, struct err *err)
{
    LOCK_GUARD(&context->lock);
    return check_usable(context->tls, &context->self, &context->files, false, err);
}

/** Returns true if the context has files in effect that pass check_usable(). */
static bool is_usable(struct tls_context *context, bool issuer_only)
{
    LOCK_GUARD(&context->lock);
    return context->tls && check_usable(context->tls, &context->self, &context->files, issuer_only, NULL) == MCOMP_OK;
}

/** Loads the files, unless they fail check_usable() and those in effect pass it. With `issuer_only`, that also holds
 *  for the check of the issuer alone, and the certificate in effect must pass the new revocations. */
static enum mcomp_status load_files(struct tls_context *context, const struct tls_context_files *files,
                                    bool issuer_only, struct err *err)
{
    SSL_CTX *tls = NULL;
    struct identity self, before;
    struct file_stamp stamp[FILES];
    stat_files(files, stamp); /* stat before reading, so that a concurrent change triggers another reload */
    enum mcomp_status code = create_ssl_ctx(files, context->grid, &tls, &self, err);
    if (code != MCOMP_OK)
        return code;
    tls_context_get_identity(context, &before);
    code = check_same_node(&before, &self, files->cert, err);
    if (code == MCOMP_OK && is_usable(context, issuer_only))
        code = check_usable(tls, &self, files, issuer_only, err);
    if (code == MCOMP_OK && issuer_only && is_usable(context, false) &&
        identity_check_revoked(&before, files->revoked, NULL) == MCOMP_OK)
        code = check_usable(tls, &self, files, false, err);
    if (code != MCOMP_OK) {
        SSL_CTX_free(tls);
        return code;
    }
    uint64_t ca_expiry_s = 0, ca_hash = hash_ca_certificates(tls);
    if (self.role == IDENTITY_NODE)
        (void)verify_own_chain(tls, 0, &ca_expiry_s);
    atomic_store(&context->ca_expiry_s, ca_expiry_s);
    pthread_mutex_lock(&context->lock);
    SSL_CTX *old = context->tls;
    context->tls = tls;
    context->ca_hash = ca_hash;
    context->self = self;
    context->files = *files;
    memcpy(context->stamp, stamp, sizeof stamp);
    atomic_fetch_add(&context->version, 1);
    pthread_mutex_unlock(&context->lock);
    SSL_CTX_free(old);
    return MCOMP_OK;
}

enum mcomp_status tls_context_reload(struct tls_context *context, const struct tls_context_files *files,
                                     struct err *err)
{
    return load_files(context, files, true, err);
}

enum mcomp_status tls_context_refresh(struct tls_context *context, struct err *err)
{
    struct tls_context_files files;
    struct file_stamp stamp[FILES];
    tls_context_get_files(context, &files);
    stat_files(&files, stamp);
    pthread_mutex_lock(&context->lock);
    bool same = memcmp(context->stamp, stamp, sizeof stamp) == 0;
    pthread_mutex_unlock(&context->lock);
    return same ? MCOMP_OK : load_files(context, &files, false, err);
}

void tls_context_set_revoked(struct tls_context *context, const char revoked[CONFIG_REVOKED_BYTES])
{
    LOCK_GUARD(&context->lock);
    memcpy(context->files.revoked, revoked, sizeof context->files.revoked);
    atomic_fetch_add(&context->version, 1);
}

struct tls_context *tls_context_hold(struct tls_context *context)
{
    atomic_fetch_add(&context->references, 1);
    return context;
}

void tls_context_close(struct tls_context *context)
{
    if (!context || atomic_fetch_sub(&context->references, 1) > 1)
        return;
    SSL_CTX_free(context->tls);
    pthread_mutex_destroy(&context->lock);
    free(context);
}

/* ---- accessors ---- */

static struct tls_context *process_context;

void tls_context_disable_exit_handler(void)
{
    (void)OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
}

void tls_context_set_default(struct tls_context *context)
{
    process_context = context;
}

struct tls_context *tls_context_get_default(void)
{
    return process_context;
}

void tls_context_get_files(struct tls_context *context, struct tls_context_files *files)
{
    pthread_mutex_lock(&context->lock);
    *files = context->files;
    pthread_mutex_unlock(&context->lock);
}

void tls_context_get_identity(struct tls_context *context, struct identity *self)
{
    pthread_mutex_lock(&context->lock);
    *self = context->self;
    pthread_mutex_unlock(&context->lock);
}

uint64_t tls_context_get_ca_expiry(struct tls_context *context)
{
    return atomic_load(&context->ca_expiry_s);
}

uint64_t tls_context_get_ca_hash(struct tls_context *context)
{
    return atomic_load(&context->ca_hash);
}

enum mcomp_status tls_context_check_dates(struct tls_context *context, struct err *err)
{
    struct peer_policy policy = {.node = CERTIFICATE_ANY_PEER};
    struct tls_context_files files;
    tls_context_get_files(context, &files);
    pthread_mutex_lock(&context->lock);
    SSL_CTX *tls = context->tls;
    SSL_CTX_up_ref(tls);
    pthread_mutex_unlock(&context->lock);
    enum mcomp_status code = certificate_check_dates(&policy, SSL_CTX_get0_certificate(tls), err);
    SSL_CTX_free(tls);
    return code == MCOMP_OK ? code : err_wrap(err, code, "%s", files.cert);
}

SSL *tls_context_new_session(struct tls_context *context, struct identity *self)
{
    pthread_mutex_lock(&context->lock);
    SSL *session = SSL_new(context->tls);
    *self = context->self;
    pthread_mutex_unlock(&context->lock);
    return session;
}

/* ---- peers ---- */

enum mcomp_status tls_context_check_revoked(struct tls_context *context, const struct identity *peer, struct err *err)
{
    LOCK_GUARD(&context->lock);
    return identity_check_revoked(peer, context->files.revoked, err);
}

/** Verifies a peer's certificates against the CAs of `tls`, and returns X509_V_OK or the reason. Ignores their dates,
 *  because a connection has a grace period after its certificate expires. */
static int verify_peer_chain(SSL_CTX *tls, const struct peer_chain *peer)
{
    STACK_OF(X509) *chain = sk_X509_new_null();
    X509_STORE_CTX *verifier = X509_STORE_CTX_new();
    int result = X509_V_ERR_OUT_OF_MEM;
    const uint8_t *at = peer->der, *end = at + peer->bytes;
    for (X509 *cert; chain && at < end && (cert = d2i_X509(NULL, &at, end - at));)
        if (!sk_X509_push(chain, cert))
            X509_free(cert);
    if (verifier && sk_X509_num(chain) > 0 &&
        X509_STORE_CTX_init(verifier, SSL_CTX_get_cert_store(tls), sk_X509_value(chain, 0), chain) == 1) {
        X509_STORE_CTX_set_flags(verifier, X509_V_FLAG_PARTIAL_CHAIN | X509_V_FLAG_NO_CHECK_TIME);
        result = X509_verify_cert(verifier) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(verifier);
    }
    X509_STORE_CTX_free(verifier);
    sk_X509_pop_free(chain, X509_free);
    ERR_clear_error();
    return result;
}

enum mcomp_status tls_context_recheck_peer(struct tls_context *context, const struct identity *peer,
                                           struct peer_chain *chain, struct err *err)
{
    char text[IDENTITY_TEXT_BYTES];
    if (atomic_load_explicit(&context->version, memory_order_relaxed) == chain->version)
        return MCOMP_OK;
    pthread_mutex_lock(&context->lock);
    const uint32_t version = context->version;
    const uint64_t ca_hash = context->ca_hash;
    SSL_CTX *tls = context->tls;
    SSL_CTX_up_ref(tls);
    pthread_mutex_unlock(&context->lock);
    const int result = ca_hash == chain->ca_hash ? X509_V_OK : verify_peer_chain(tls, chain);
    SSL_CTX_free(tls);
    if (result != X509_V_OK)
        return err_set(err, MCOMP_UNAUTHENTICATED,
                       "the certificate of %s is not valid with the new CA (%s): issue a new one with 'mcomp cert'",
                       identity_text(peer, text), X509_verify_cert_error_string(result));
    if (tls_context_check_revoked(context, peer, err) != MCOMP_OK)
        return MCOMP_UNAUTHENTICATED;
    chain->version = version;
    chain->ca_hash = ca_hash;
    return MCOMP_OK;
}
