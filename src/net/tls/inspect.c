/* SPDX-License-Identifier: Apache-2.0 */
/** What a certificate says, and what the grid says to it. */
#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "net/tls/internal.h"
#include "net/tls/issue.h"

#define NAME_BYTES 256u

/** A host name or address; empty for other names. */
static void format_name(const GENERAL_NAME *name, char out[NAME_BYTES])
{
    *out = 0;
    if (name->type == GEN_DNS)
        text_show(out, NAME_BYTES, (const char *)ASN1_STRING_get0_data(name->d.dNSName), (size_t)ASN1_STRING_length(name->d.dNSName));
    else if (name->type == GEN_IPADD && ASN1_STRING_length(name->d.iPAddress) == 4)
        inet_ntop(AF_INET, ASN1_STRING_get0_data(name->d.iPAddress), out, NAME_BYTES);
    else if (name->type == GEN_IPADD && ASN1_STRING_length(name->d.iPAddress) == 16)
        inet_ntop(AF_INET6, ASN1_STRING_get0_data(name->d.iPAddress), out, NAME_BYTES);
}

/** Separated by commas; what does not fit is left out. */
static void put_names(const X509 *cert, char out[ISSUE_NAMES_BYTES])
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

static void put_key(const X509 *cert, char *out, size_t room)
{
    EVP_PKEY *key = X509_get0_pubkey(cert);
    char group[24] = "";
    size_t bytes = 0;
    if (key && EVP_PKEY_get_group_name(key, group, sizeof group, &bytes) == 1)
        snprintf(out, room, "%s", strcmp(group, "prime256v1") == 0 ? "P-256" : group);
    else if (key)
        snprintf(out, room, "%s %d", EVP_PKEY_get0_type_name(key), EVP_PKEY_get_bits(key));
}

/** One way of using it. node: as in struct certificate_judge. */
static enum mcomp_status verify(X509 *cert, STACK_OF(X509) *others, X509_STORE *authorities, const char *grid, uint32_t node, struct err *err)
{
    struct certificate_judge judge = {.node = node};
    snprintf(judge.self.grid, sizeof judge.self.grid, "%s", grid);
    X509_STORE_CTX *context = X509_STORE_CTX_new();
    int fault = X509_V_ERR_OUT_OF_MEM;
    if (context && X509_STORE_CTX_init(context, authorities, cert, others) == 1) {
        X509_STORE_CTX_set_purpose(context, node == CERTIFICATE_ANYBODY ? X509_PURPOSE_SSL_CLIENT : X509_PURPOSE_SSL_SERVER);
        X509_STORE_CTX_set_flags(context, X509_V_FLAG_PARTIAL_CHAIN);
        fault = X509_verify_cert(context) == 1 ? X509_V_OK : X509_STORE_CTX_get_error(context);
    }
    if (fault != X509_V_OK)
        certificate_explain(&judge, cert, context ? X509_STORE_CTX_get_current_cert(context) : cert, fault, err);
    X509_STORE_CTX_free(context);
    ERR_clear_error();
    return fault == X509_V_OK ? MCOMP_OK : MCOMP_UNAUTHENTICATED;
}

/** Whether the grid takes it from who it is for. */
static enum mcomp_status judge_whole(X509 *cert, STACK_OF(X509) *others, const char *ca_path, const char *grid, struct issue_facts *facts, struct err *err)
{
    struct certificate_judge judge = {.node = CERTIFICATE_ANYBODY};
    snprintf(judge.self.grid, sizeof judge.self.grid, "%s", grid);
    enum mcomp_status code = facts->authority ? MCOMP_OK : certificate_identity(&facts->identity, cert, err);
    if (code == MCOMP_OK)
        code = certificate_check_dates(&judge, cert, err);
    if (code != MCOMP_OK || facts->authority)
        return code;
    X509_STORE *authorities = X509_STORE_new();
    if (!authorities || X509_STORE_load_file(authorities, ca_path) != 1) {
        X509_STORE_free(authorities);
        ERR_clear_error();
        return err_set(err, MCOMP_UNAUTHENTICATED, "%s has no certificate of an authority: copy it from where 'mcomp cert init' made it", ca_path);
    }
    code = verify(cert, others, authorities, grid, CERTIFICATE_ANYBODY, err);
    if (code == MCOMP_OK && facts->identity.role == IDENTITY_NODE)
        code = verify(cert, others, authorities, grid, facts->identity.node, err);
    X509_STORE_free(authorities);
    return code == MCOMP_OK ? certificate_judge(&judge, &facts->identity, err) : code;
}

enum mcomp_status issue_look(const char *path, const char *ca_path, const char *grid, struct issue_facts *facts, struct err *err)
{
    X509 *cert = NULL;
    STACK_OF(X509) *others = NULL;
    struct err why = {0};
    *facts = (struct issue_facts){0};
    enum mcomp_status code = certificate_read(path, &cert, &others, err);
    if (code == MCOMP_OK) {
        facts->authority = X509_check_ca(cert) != 0;
        facts->not_before_s = certificate_seconds(X509_get0_notBefore(cert));
        put_names(cert, facts->names);
        put_key(cert, facts->key, sizeof facts->key);
        char issuer[256] = "";
        X509_NAME_oneline(X509_get_issuer_name(cert), issuer, sizeof issuer);
        text_show(facts->issuer, sizeof facts->issuer, issuer, strlen(issuer));
        if (judge_whole(cert, others, ca_path, grid, facts, &why) != MCOMP_OK)
            snprintf(facts->problem, sizeof facts->problem, "%s", why.text);
        certificate_serial(cert, facts->identity.serial);
        facts->identity.not_after_s = certificate_seconds(X509_get0_notAfter(cert));
    }
    X509_free(cert);
    sk_X509_pop_free(others, X509_free);
    return code;
}
