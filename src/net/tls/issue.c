/* SPDX-License-Identifier: Apache-2.0 */
#include "net/tls/issue.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#include "base/file_permissions.h"
#include "base/time_units.h"
#include "net/tls/internal.h"

#define SERIAL_BYTES 16u        /* length of a serial number; they are random, so no registry of them is needed */
#define BACKDATE_S (-S_PER_DAY) /* backdate certificates by a day, to tolerate clock skew */

struct issuer {
    X509 *cert;    /* owned */
    EVP_PKEY *key; /* owned */
};

static enum mcomp_status report_openssl_error(const char *action, struct err *err)
{
    unsigned long reason = ERR_peek_last_error();
    ERR_clear_error();
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "OpenSSL cannot %s: %s", action,
                   reason ? ERR_reason_error_string(reason) : "out of memory");
}

/* ---- PEM ---- */

void pem_buffer_free(struct pem_buffer *pem)
{
    if (pem->text)
        OPENSSL_cleanse(pem->text, pem->bytes);
    free(pem->text);
    *pem = (struct pem_buffer){0};
}

/** Encodes `cert` as PEM, or `key` if `cert` is NULL. Returns false if out of memory. */
static bool encode_pem(X509 *cert, EVP_PKEY *key, struct pem_buffer *pem)
{
    BIO *out = BIO_new(BIO_s_secmem());
    char *text = NULL;
    bool done = out && (cert ? PEM_write_bio_X509(out, cert)
                             : PEM_write_bio_PKCS8PrivateKey(out, key, NULL, NULL, 0, NULL, NULL));
    long bytes = done ? BIO_get_mem_data(out, &text) : 0;
    pem->text = bytes > 0 ? malloc((size_t)bytes + 1) : NULL;
    if (pem->text) {
        memcpy(pem->text, text, (size_t)bytes);
        pem->text[bytes] = 0;
        pem->bytes = (size_t)bytes;
    }
    BIO_free(out);
    return pem->text != NULL;
}

enum mcomp_status certificate_open_file(const char *path, BIO **out, struct err *err)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return err_path(err, errno, path, "cannot read %s", path);
    *out = BIO_new_fd(fd, BIO_CLOSE);
    if (*out)
        return MCOMP_OK;
    close(fd);
    return report_openssl_error("read a file", err);
}

enum mcomp_status certificate_read(const char *path, X509 **out, STACK_OF(X509) * *others, struct err *err)
{
    BIO *in;
    enum mcomp_status code = certificate_open_file(path, &in, err);
    if (code != MCOMP_OK)
        return code;
    *out = PEM_read_bio_X509(in, NULL, NULL, NULL);
    STACK_OF(X509) *rest = others ? sk_X509_new_null() : NULL;
    for (X509 *cert; rest && (cert = PEM_read_bio_X509(in, NULL, NULL, NULL));) {
        if (!sk_X509_push(rest, cert))
            X509_free(cert);
    }
    if (others)
        *others = rest;
    BIO_free(in);
    ERR_clear_error();
    return *out ? MCOMP_OK : err_set(err, MCOMP_INVALID_ARGUMENT, "%s has no certificate in PEM form", path);
}

/* ---- issuing ---- */

static bool set_serial(X509 *cert)
{
    uint8_t bytes[SERIAL_BYTES];
    if (RAND_bytes(bytes, sizeof bytes) != 1)
        return false;
    bytes[0] = (uint8_t)((bytes[0] & 0x7f) | 0x40); /* make it positive and of fixed length */
    BIGNUM *number = BN_bin2bn(bytes, sizeof bytes, NULL);
    bool done = number && BN_to_ASN1_INTEGER(number, X509_get_serialNumber(cert));
    BN_free(number);
    return done;
}

/** Sets the validity period, capped at the expiry of `authority` unless that is NULL. */
static bool set_dates(X509 *cert, uint32_t days, const X509 *authority)
{
    time_t now = time(NULL);
    const ASN1_TIME *last = authority ? X509_get0_notAfter(authority) : NULL;
    if (!ASN1_TIME_adj(X509_getm_notBefore(cert), now, 0, BACKDATE_S) ||
        !ASN1_TIME_adj(X509_getm_notAfter(cert), now, (int)days, 0))
        return false;
    return !last || ASN1_TIME_compare(X509_get0_notAfter(cert), last) <= 0 || X509_set1_notAfter(cert, last);
}

static bool set_name(X509_NAME *name, const char *grid, const char *common)
{
    return X509_NAME_add_entry_by_txt(name, "O", MBSTRING_UTF8, (const unsigned char *)grid, -1, -1, 0) == 1 &&
           X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_UTF8, (const unsigned char *)common, -1, -1, 0) == 1;
}

static bool add_extension(X509 *cert, X509 *issuer, int kind, const char *value)
{
    X509V3_CTX context;
    X509V3_set_ctx(&context, issuer, cert, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, &context, kind, value);
    bool done = extension && X509_add_ext(cert, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return done;
}

static bool sign_certificate(X509 *cert, EVP_PKEY *key)
{
    int digest = NID_undef;
    /* Ed25519 has a built-in digest */
    bool none = EVP_PKEY_get_default_digest_nid(key, &digest) == 2 && digest == NID_undef;
    return X509_sign(cert, key, none ? NULL : EVP_sha256()) > 0;
}

/** Creates a certificate without names, extensions or signature. Returns NULL on failure. */
static X509 *create_certificate(EVP_PKEY *key, uint32_t days, const X509 *authority)
{
    X509 *cert = X509_new();
    if (cert && X509_set_version(cert, X509_VERSION_3) == 1 && set_serial(cert) && set_dates(cert, days, authority) &&
        X509_set_pubkey(cert, key) == 1)
        return cert;
    X509_free(cert);
    return NULL;
}

/** Encodes the certificate and key as PEM if `done` is true. Always frees both; either may be NULL. */
static enum mcomp_status export_and_free(X509 *cert, EVP_PKEY *key, bool done, struct pem_buffer *cert_pem,
                                         struct pem_buffer *key_pem, struct err *err)
{
    *cert_pem = *key_pem = (struct pem_buffer){0};
    done = done && encode_pem(cert, NULL, cert_pem) && encode_pem(NULL, key, key_pem);
    X509_free(cert);
    EVP_PKEY_free(key);
    if (done)
        return MCOMP_OK;
    pem_buffer_free(cert_pem);
    pem_buffer_free(key_pem);
    return report_openssl_error("make a certificate", err);
}

enum mcomp_status issue_ca_certificate(const char *grid, uint32_t days, struct pem_buffer *cert_pem,
                                       struct pem_buffer *key_pem, struct err *err)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *cert = key ? create_certificate(key, days, NULL) : NULL;
    bool done = cert && set_name(X509_get_subject_name(cert), grid, "mcomp authority") &&
                X509_set_issuer_name(cert, X509_get_subject_name(cert)) == 1 &&
                add_extension(cert, cert, NID_basic_constraints, "critical,CA:TRUE") &&
                add_extension(cert, cert, NID_key_usage, "critical,keyCertSign,cRLSign") &&
                add_extension(cert, cert, NID_subject_key_identifier, "hash") && sign_certificate(cert, key);
    return export_and_free(cert, key, done, cert_pem, key_pem, err);
}

static bool add_alt_name(GENERAL_NAMES *names, int kind, const char *text, size_t bytes)
{
    char copy[ISSUE_NAMES_BYTES];
    if (bytes == 0 || bytes >= sizeof copy)
        return false;
    memcpy(copy, text, bytes);
    copy[bytes] = 0;
    ASN1_OCTET_STRING *address = kind == GEN_DNS ? a2i_IPADDRESS(copy) : NULL;
    ASN1_IA5STRING *string = address ? NULL : ASN1_IA5STRING_new();
    GENERAL_NAME *name = GENERAL_NAME_new();
    ERR_clear_error(); /* a2i_IPADDRESS() leaves an error if the text is not an address */
    if (!name || (!address && (!string || !ASN1_STRING_set(string, copy, (int)bytes))) ||
        !sk_GENERAL_NAME_push(names, name)) {
        ASN1_OCTET_STRING_free(address);
        ASN1_IA5STRING_free(string);
        GENERAL_NAME_free(name);
        return false;
    }
    GENERAL_NAME_set0_value(name, address ? GEN_IPADD : kind, address ? (void *)address : (void *)string);
    return true;
}

/** Adds the subject alternative names: the identity URI, and the host names that other tools check. */
static bool add_alt_names(X509 *cert, const struct certificate_spec *spec)
{
    const struct identity *identity = &spec->identity;
    char text[GRID_NAME_BYTES_MAX + IDENTITY_NAME_BYTES_MAX + 32], role[IDENTITY_TEXT_BYTES];
    identity_text(identity, role);
    *strchr(role, ' ') = '/';
    GENERAL_NAMES *names = sk_GENERAL_NAME_new_null();
    int n = snprintf(text, sizeof text, "mcomp://%s/%s", identity->grid, role);
    bool done = names && add_alt_name(names, GEN_URI, text, (size_t)n);
    if (done && identity->role == IDENTITY_NODE) {
        n = snprintf(text, sizeof text, "%s.mcomp", identity->grid);
        done = add_alt_name(names, GEN_DNS, text, (size_t)n);
    }
    for (const char *host = spec->hosts; done && host && *host; host += *host == ',') {
        size_t bytes = strcspn(host, ",");
        done = add_alt_name(names, GEN_DNS, host, bytes);
        host += bytes;
    }
    done = done && X509_add1_ext_i2d(cert, NID_subject_alt_name, names, 0, X509V3_ADD_DEFAULT) == 1;
    GENERAL_NAMES_free(names);
    return done;
}

static enum mcomp_status check_hosts(const char *hosts, struct err *err)
{
    static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:*";
    for (const char *host = hosts; host;) {
        size_t bytes = strspn(host, allowed);
        if (bytes == 0 || bytes > 253 || (host[bytes] && host[bytes] != ','))
            return err_set(
                err, MCOMP_INVALID_ARGUMENT,
                "\"%.80s\" is not a list of host names or addresses: write them separated by commas only, such as "
                "node0.example,10.0.0.1",
                hosts);
        host = host[bytes] ? host + bytes + 1 : NULL;
    }
    return MCOMP_OK;
}

/** Fails if the CA has expired, since a certificate capped at its expiry would never be valid. */
static enum mcomp_status check_ca_not_expired(const struct issuer *issuer, struct err *err)
{
    if (X509_cmp_current_time(X509_get0_notAfter(issuer->cert)) >= 0)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "the CA certificate has expired: run 'mcomp cert renew ca', and copy its new certificate "
                   "to all machines");
}

enum mcomp_status issue_certificate(const struct issuer *issuer, const struct certificate_spec *spec,
                                    struct pem_buffer *cert_pem, struct pem_buffer *key_pem, struct err *err)
{
    enum mcomp_status code = check_hosts(spec->hosts, err);
    if (code == MCOMP_OK)
        code = check_ca_not_expired(issuer, err);
    if (code != MCOMP_OK)
        return code;
    char common[IDENTITY_TEXT_BYTES];
    bool node = spec->identity.role == IDENTITY_NODE;
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *cert = key ? create_certificate(key, spec->days, issuer->cert) : NULL;
    bool done = cert &&
                set_name(X509_get_subject_name(cert), spec->identity.grid,
                         node ? identity_text(&spec->identity, common) : spec->identity.name) &&
                X509_set_issuer_name(cert, X509_get_subject_name(issuer->cert)) == 1 &&
                add_extension(cert, issuer->cert, NID_basic_constraints, "critical,CA:FALSE") &&
                add_extension(cert, issuer->cert, NID_key_usage, "critical,digitalSignature") &&
                add_extension(cert, issuer->cert, NID_ext_key_usage, node ? "serverAuth,clientAuth" : "clientAuth") &&
                add_extension(cert, issuer->cert, NID_subject_key_identifier, "hash") &&
                add_extension(cert, issuer->cert, NID_authority_key_identifier, "keyid") && add_alt_names(cert, spec) &&
                sign_certificate(cert, issuer->key);
    return export_and_free(cert, key, done, cert_pem, key_pem, err);
}

/* ---- loading a CA ---- */

/** Finds the certificate that matches the issuer's key. The file may also contain older CA certificates. */
static enum mcomp_status find_cert(struct issuer *issuer, const char *cert_path, const char *key_path, struct err *err)
{
    BIO *in;
    enum mcomp_status code = certificate_open_file(cert_path, &in, err);
    if (code != MCOMP_OK)
        return code;
    bool any = false;
    for (X509 *cert; !issuer->cert && (cert = PEM_read_bio_X509(in, NULL, NULL, NULL)); X509_free(cert)) {
        any = true;
        if (X509_check_private_key(cert, issuer->key) == 1 && X509_up_ref(cert))
            issuer->cert = cert;
    }
    BIO_free(in);
    ERR_clear_error();
    if (!issuer->cert)
        return any ? err_set(err, MCOMP_INVALID_ARGUMENT,
                             "%s is not the key of %s: copy the two files that were made together", key_path, cert_path)
                   : err_set(err, MCOMP_INVALID_ARGUMENT, "%s has no certificate in PEM form", cert_path);
    if (X509_check_ca(issuer->cert) == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is not a CA certificate: 'mcomp cert init' creates one",
                       cert_path);
    return MCOMP_OK;
}

enum mcomp_status issuer_open(struct issuer **out, const char *cert_path, const char *key_path, struct err *err)
{
    BIO *in;
    enum mcomp_status code = certificate_open_file(key_path, &in, err);
    if (code != MCOMP_OK)
        return code;
    struct issuer *issuer = calloc(1, sizeof *issuer);
    if (issuer)
        issuer->key = PEM_read_bio_PrivateKey(in, NULL, NULL, NULL);
    BIO_free(in);
    if (!issuer) {
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    } else if (!issuer->key) {
        ERR_clear_error();
        code = err_set(err, MCOMP_INVALID_ARGUMENT, "%s has no private key in PEM form, or one with another passphrase",
                       key_path);
    } else {
        code = find_cert(issuer, cert_path, key_path, err);
    }
    if (code == MCOMP_OK)
        *out = issuer;
    else
        issuer_close(issuer);
    return code;
}

void issuer_close(struct issuer *issuer)
{
    if (!issuer)
        return;
    X509_free(issuer->cert);
    EVP_PKEY_free(issuer->key);
    free(issuer);
}

/* ---- renewing ---- */

static bool drop_extension(X509 *cert, int kind)
{
    int at = X509_get_ext_by_NID(cert, kind, -1);
    if (at >= 0)
        X509_EXTENSION_free(X509_delete_ext(cert, at));
    return at >= 0;
}

enum mcomp_status issue_renewal(const struct issuer *issuer, const char *old_path, uint32_t days, bool keeps_serial,
                                struct pem_buffer *cert_pem, struct err *err)
{
    X509 *cert = NULL;
    *cert_pem = (struct pem_buffer){0};
    enum mcomp_status code = certificate_read(old_path, &cert, NULL, err);
    if (code != MCOMP_OK)
        return code;
    bool is_ca = X509_cmp(cert, issuer->cert) == 0;
    if (X509_verify(cert, issuer->key) != 1) {
        ERR_clear_error();
        X509_free(cert);
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s was not issued by this authority: make a new certificate instead", old_path);
    }
    code = is_ca ? MCOMP_OK : check_ca_not_expired(issuer, err);
    if (code != MCOMP_OK) {
        X509_free(cert);
        return code;
    }
    bool done = (keeps_serial || set_serial(cert)) && set_dates(cert, days, is_ca ? NULL : issuer->cert) &&
                (!drop_extension(cert, NID_authority_key_identifier) || is_ca ||
                 add_extension(cert, issuer->cert, NID_authority_key_identifier, "keyid")) &&
                sign_certificate(cert, issuer->key) && encode_pem(cert, NULL, cert_pem);
    X509_free(cert);
    return done ? MCOMP_OK : report_openssl_error("make a certificate", err);
}
