/* SPDX-License-Identifier: Apache-2.0 */
/** Describes a certificate, and checks whether the grid would accept it. */
#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "net/tls/internal.h"
#include "net/tls/issue.h"

#define NAME_BYTES 256u

/** Formats a DNS name or IP address. Yields an empty string for other kinds of names. */
static void format_name(const GENERAL_NAME *name, char out[NAME_BYTES])
{
    *out = 0;
    if (name->type == GEN_DNS)
        text_show(out, NAME_BYTES, (const char *)ASN1_STRING_get0_data(name->d.dNSName),
                  (size_t)ASN1_STRING_length(name->d.dNSName));
    else if (name->type == GEN_IPADD && ASN1_STRING_length(name->d.iPAddress) == 4)
        inet_ntop(AF_INET, ASN1_STRING_get0_data(name->d.iPAddress), out, NAME_BYTES);
    else if (name->type == GEN_IPADD && ASN1_STRING_length(name->d.iPAddress) == 16)
        inet_ntop(AF_INET6, ASN1_STRING_get0_data(name->d.iPAddress), out, NAME_BYTES);
}

/** Formats the certificate's DNS names and IP addresses, separated by commas. Names that do not fit are omitted. */
static void format_alt_names(const X509 *cert, char out[ISSUE_NAMES_BYTES])
{
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    size_t used = 0;
    *out = 0;
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        char text[NAME_BYTES];
        format_name(sk_GENERAL_NAME_value(names, i), text);
        if (*text && used + strlen(text) + 2 < ISSUE_NAMES_BYTES)
            used += (size_t)snprintf(out + used, ISSUE_NAMES_BYTES - used, "%s%s", used ? "," : "", text);
    }
    GENERAL_NAMES_free(names);
}

static void format_key_type(const X509 *cert, char *out, size_t capacity)
{
    EVP_PKEY *key = X509_get0_pubkey(cert);
    char group[24] = "";
    size_t bytes = 0;
    if (key && EVP_PKEY_get_group_name(key, group, sizeof group, &bytes) == 1)
        snprintf(out, capacity, "%s", strcmp(group, "prime256v1") == 0 ? "P-256" : group);
    else if (key)
        snprintf(out, capacity, "%s %d", EVP_PKEY_get0_type_name(key), EVP_PKEY_get_bits(key));
}

/** Verifies the chain for one purpose: as a client if `node` is CERTIFICATE_ANY_PEER, otherwise as that node's
 *  server. */
static enum mcomp_status verify_chain(X509 *cert, STACK_OF(X509) * intermediates, X509_STORE *authorities,
                                      const char *grid, uint32_t node, struct err *err)
{
    struct peer_policy policy = {.node = node};
    snprintf(policy.self.grid, sizeof policy.self.grid, "%s", grid);
    X509_STORE_CTX *context = X509_STORE_CTX_new();
    int verify_error = X509_V_ERR_OUT_OF_MEM;
    if (context && X509_STORE_CTX_init(context, authorities, cert, intermediates) == 1) {
        X509_STORE_CTX_set_purpose(context,
                                   node == CERTIFICATE_ANY_PEER ? X509_PURPOSE_SSL_CLIENT : X509_PURPOSE_SSL_SERVER);
        X509_STORE_CTX_set_flags(context, X509_V_FLAG_PARTIAL_CHAIN);
        verify_error = X509_verify_cert(context) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(context);
    }
    if (verify_error != X509_V_OK)
        certificate_describe_error(&policy, cert, context ? X509_STORE_CTX_get_current_cert(context) : cert,
                                   verify_error, err);
    X509_STORE_CTX_free(context);
    ERR_clear_error();
    return verify_error == X509_V_OK ? MCOMP_OK : MCOMP_UNAUTHENTICATED;
}

/** Checks whether the grid would accept the certificate for the identity that it names. */
static enum mcomp_status verify_for_grid(X509 *cert, STACK_OF(X509) * intermediates, const char *ca_path,
                                         const char *grid, struct certificate_info *info, struct err *err)
{
    struct peer_policy policy = {.node = CERTIFICATE_ANY_PEER};
    snprintf(policy.self.grid, sizeof policy.self.grid, "%s", grid);
    enum mcomp_status code = info->authority ? MCOMP_OK : certificate_identity(&info->identity, cert, err);
    if (code == MCOMP_OK)
        code = certificate_check_dates(&policy, cert, err);
    if (code != MCOMP_OK || info->authority)
        return code;
    X509_STORE *authorities = X509_STORE_new();
    if (!authorities || X509_STORE_load_file(authorities, ca_path) != 1) {
        X509_STORE_free(authorities);
        ERR_clear_error();
        return err_set(err, MCOMP_UNAUTHENTICATED,
                       "%s has no CA certificate: copy it from where 'mcomp cert init' made it", ca_path);
    }
    code = verify_chain(cert, intermediates, authorities, grid, CERTIFICATE_ANY_PEER, err);
    if (code == MCOMP_OK && info->identity.role == IDENTITY_NODE)
        code = verify_chain(cert, intermediates, authorities, grid, info->identity.node, err);
    X509_STORE_free(authorities);
    return code == MCOMP_OK ? certificate_check_identity(&policy, &info->identity, err) : code;
}

static uint64_t hash_public_key(const X509 *cert)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    uint64_t id = 0;
    if (X509_pubkey_digest(cert, EVP_sha256(), digest, NULL) == 1)
        memcpy(&id, digest, sizeof id);
    return id;
}

enum mcomp_status certificate_inspect(const char *path, const char *ca_path, const char *grid,
                                      struct certificate_info *info, struct err *err)
{
    X509 *cert = NULL;
    STACK_OF(X509) *intermediates = NULL;
    struct err reason = {0};
    *info = (struct certificate_info){0};
    enum mcomp_status code = certificate_read(path, &cert, &intermediates, err);
    if (code == MCOMP_OK) {
        info->authority = X509_check_ca(cert) != 0;
        info->not_before_s = certificate_time_to_unix(X509_get0_notBefore(cert));
        format_alt_names(cert, info->names);
        format_key_type(cert, info->key, sizeof info->key);
        info->key_id = hash_public_key(cert);
        char issuer[256] = "";
        X509_NAME_oneline(X509_get_issuer_name(cert), issuer, sizeof issuer);
        text_show(info->issuer, sizeof info->issuer, issuer, strlen(issuer));
        if (verify_for_grid(cert, intermediates, ca_path, grid, info, &reason) != MCOMP_OK)
            snprintf(info->problem, sizeof info->problem, "%s", reason.text);
        certificate_serial(cert, info->identity.serial);
        info->identity.not_after_s = certificate_time_to_unix(X509_get0_notAfter(cert));
    }
    X509_free(cert);
    sk_X509_pop_free(intermediates, X509_free);
    return code;
}
