/* SPDX-License-Identifier: Apache-2.0 */
#include "lib/certificates.h"

#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <stdlib.h>

#define DAY_S 86400L

struct authority {
    EVP_PKEY *key;
    X509 *cert;
};

static void add_extension(X509 *cert, X509 *issuer, int kind, const char *value)
{
    X509V3_CTX context;
    X509V3_set_ctx(&context, issuer, cert, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, &context, kind, value);
    MC_ASSERT(extension && X509_add_ext(cert, extension, -1));
    X509_EXTENSION_free(extension);
}

static X509 *create_cert(EVP_PKEY *key, const char *name, long serial, int from_days, int to_days)
{
    X509 *cert = X509_new();
    X509_NAME *subject = X509_get_subject_name(cert);
    MC_ASSERT(cert && X509_set_version(cert, X509_VERSION_3) && ASN1_INTEGER_set(X509_get_serialNumber(cert), serial) &&
              X509_set_pubkey(cert, key));
    X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_ASC, (const unsigned char *)name, -1, -1, 0);
    X509_gmtime_adj(X509_getm_notBefore(cert), from_days * DAY_S);
    X509_gmtime_adj(X509_getm_notAfter(cert), to_days * DAY_S);
    return cert;
}

struct authority *authority_create(void)
{
    struct authority *authority = calloc(1, sizeof *authority);
    authority->key = EVP_EC_gen("P-256");
    authority->cert = create_cert(authority->key, "test CA", 1, -1, 100);
    X509_set_issuer_name(authority->cert, X509_get_subject_name(authority->cert));
    add_extension(authority->cert, authority->cert, NID_basic_constraints, "critical,CA:TRUE");
    MC_ASSERT(X509_sign(authority->cert, authority->key, EVP_sha256()));
    return authority;
}

void authority_free(struct authority *authority)
{
    EVP_PKEY_free(authority->key);
    X509_free(authority->cert);
    free(authority);
}

static FILE *create_file(char path[CONFIG_PATH_BYTES], const char *directory, const char *name, const char *suffix)
{
    snprintf(path, CONFIG_PATH_BYTES, "%s/%s%s", directory, name, suffix);
    FILE *file = fopen(path, "w");
    MC_ASSERT(file);
    return file;
}

void authority_issue(const struct authority *authority, const char *directory, const char *name, const char *uri,
                     const struct certificate_defects *defects, struct tls_context_files *files)
{
    static const struct certificate_defects no_defects;
    char names[512];
    defects = defects ? defects : &no_defects;
    const struct authority *issuer = defects->issuer ? defects->issuer : authority;
    EVP_PKEY *key = EVP_EC_gen("P-256");
    bool default_validity = defects->from_days == 0 && defects->to_days == 0;
    X509 *cert = create_cert(key, name, 0x0a1b, default_validity ? -1 : defects->from_days,
                             default_validity ? 1 : defects->to_days);
    X509_set_issuer_name(cert, X509_get_subject_name(issuer->cert));
    snprintf(names, sizeof names, "DNS:localhost%s%s",
             defects->uri && !*defects->uri ? "" : ",URI:", defects->uri ? defects->uri : uri);
    add_extension(cert, issuer->cert, NID_subject_alt_name, names);
    MC_ASSERT(X509_sign(cert, issuer->key, EVP_sha256()));

    memset(files, 0, sizeof *files);
    FILE *file = create_file(files->ca, directory, "ca", ".crt");
    PEM_write_X509(file, authority->cert);
    fclose(file);
    file = create_file(files->cert, directory, name, ".crt");
    PEM_write_X509(file, cert);
    fclose(file);
    file = create_file(files->key, directory, name, ".key");
    PEM_write_PrivateKey(file, key, NULL, NULL, 0, NULL, NULL);
    fclose(file);
    X509_free(cert);
    EVP_PKEY_free(key);
}
