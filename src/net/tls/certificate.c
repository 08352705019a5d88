/* SPDX-License-Identifier: Apache-2.0 */
/** Extracts identities from certificates, verifies them, and explains verification failures. */
#include <inttypes.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "net/tls/channel.h"
#include "net/tls/internal.h"

#define COMMAND_BYTES (IDENTITY_TEXT_BYTES + 16u)

/* ---- reading ---- */

int64_t certificate_time_to_unix(const ASN1_TIME *at)
{
    struct tm tm;
    return ASN1_TIME_to_tm(at, &tm) ? (int64_t)timegm(&tm) : 0;
}

void certificate_serial(const X509 *cert, char out[2 * IDENTITY_SERIAL_BYTES_MAX + 1])
{
    static const char digits[] = "0123456789abcdef";
    const ASN1_INTEGER *number = X509_get0_serialNumber(cert);
    const uint8_t *bytes = ASN1_STRING_get0_data(number);
    int count = ASN1_STRING_length(number), at = 0;
    size_t used = 0;
    while (at < count - 1 && bytes[at] == 0)
        at++;
    for (; at < count && used + 2 <= 2 * IDENTITY_SERIAL_BYTES_MAX; at++) {
        if (used || bytes[at] >> 4)
            out[used++] = digits[bytes[at] >> 4];
        out[used++] = digits[bytes[at] & 15];
    }
    out[used] = '\0';
}

/** Parses the identity from the certificate's mcomp:// URI, of which there must be exactly one. Errors:
 *  UNAUTHENTICATED. */
static enum mcomp_status parse_alt_names(struct identity *identity, const GENERAL_NAMES *names, struct err *err)
{
    unsigned found = 0;
    enum mcomp_status code = MCOMP_OK;
    for (int i = 0; names && i < sk_GENERAL_NAME_num(names) && code == MCOMP_OK; i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        if (name->type != GEN_URI)
            continue;
        const char *uri = (const char *)ASN1_STRING_get0_data(name->d.uniformResourceIdentifier);
        size_t bytes = (size_t)ASN1_STRING_length(name->d.uniformResourceIdentifier);
        if (!identity_is_mcomp_uri(uri, bytes))
            continue;
        found++;
        code = identity_parse(identity, uri, bytes, err);
    }
    if (code != MCOMP_OK)
        return err_wrap(err, MCOMP_UNAUTHENTICATED, "the certificate's name");
    if (found == 1)
        return MCOMP_OK;
    return err_set(
        err, MCOMP_UNAUTHENTICATED,
        "the certificate %s: it needs exactly one URI such as mcomp://GRID/user/NAME among its subject's alternative "
        "names; 'mcomp cert' makes such certificates",
        found ? "has several names for mcomp" : "does not say who it is for");
}

enum mcomp_status certificate_identity(struct identity *identity, const X509 *cert, struct err *err)
{
    GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    *identity = (struct identity){0};
    enum mcomp_status code = parse_alt_names(identity, names, err);
    GENERAL_NAMES_free(names);
    if (code != MCOMP_OK) {
        *identity = (struct identity){0};
        return code;
    }
    certificate_serial(cert, identity->serial);
    identity->not_after_s = certificate_time_to_unix(X509_get0_notAfter(cert));
    return MCOMP_OK;
}

/* ---- verifying ---- */

/** Formats the command that issues a replacement certificate. Returns `command`. */
static const char *format_reissue_command(const struct identity *identity, char command[COMMAND_BYTES])
{
    char text[IDENTITY_TEXT_BYTES];
    snprintf(command, COMMAND_BYTES, "mcomp cert %s",
             identity->role == IDENTITY_NONE ? "user NAME" : identity_text(identity, text));
    return command;
}

enum mcomp_status certificate_check_identity(const struct peer_policy *policy, const struct identity *identity,
                                             struct err *err)
{
    char text[IDENTITY_TEXT_BYTES], command[COMMAND_BYTES];
    identity_text(identity, text);
    if (strcmp(identity->grid, policy->self.grid) != 0 && policy->node == CERTIFICATE_ANY_PEER)
        return err_set(
            err, MCOMP_UNAUTHENTICATED,
            "the certificate of %s is for grid \"%s\", and this is grid \"%s\": make one for this grid with '%s'", text,
            identity->grid, policy->self.grid, format_reissue_command(identity, command));
    if (strcmp(identity->grid, policy->self.grid) != 0)
        return err_set(
            err, MCOMP_UNAUTHENTICATED,
            "%s of grid \"%s\" answers there, and this is grid \"%s\": compare the addresses in both grids' mcomp.cfg",
            text, identity->grid, policy->self.grid);
    bool any = policy->node == CHANNEL_ANY_NODE;
    if (policy->node == CERTIFICATE_ANY_PEER ||
        (identity->role == IDENTITY_NODE && (any || identity->node == policy->node)))
        return MCOMP_OK;
    if (any)
        return err_set(err, MCOMP_UNAUTHENTICATED, "the certificate of %s answers there, not that of a node", text);
    if (identity->role == IDENTITY_NODE)
        return err_set(err, MCOMP_UNAUTHENTICATED,
                       "%s answers there, not node %" PRIu32
                       ": compare the addresses in mcomp.cfg with the nodes' certificates",
                       text, policy->node);
    return err_set(err, MCOMP_UNAUTHENTICATED,
                   "the certificate of %s answers there, not that of node %" PRIu32 ": give the node its own, made by "
                   "'mcomp cert node %" PRIu32 "'",
                   text, policy->node, policy->node);
}

enum mcomp_status certificate_check_dates(const struct peer_policy *policy, const X509 *cert, struct err *err)
{
    struct identity identity;
    char text[IDENTITY_TEXT_BYTES], command[COMMAND_BYTES], begin[CLOCK_TEXT_BYTES], end[CLOCK_TEXT_BYTES],
        now[CLOCK_TEXT_BYTES], here[IDENTITY_TEXT_BYTES];
    int64_t from_s = certificate_time_to_unix(X509_get0_notBefore(cert)),
            to_s = certificate_time_to_unix(X509_get0_notAfter(cert));
    uint64_t now_ns = clock_utc_ns();
    int64_t now_s = (int64_t)(now_ns / NS_PER_S);
    if (now_s >= from_s && now_s <= to_s)
        return MCOMP_OK;
    bool is_ca = certificate_identity(&identity, cert, NULL) != MCOMP_OK; /* only CA certificates lack an identity */
    if (is_ca)
        snprintf(text, sizeof text, "an authority");
    else
        identity_text(&identity, text);
    clock_format_utc(now_ns, now);
    if (policy->self.role == IDENTITY_NODE)
        identity_text(&policy->self, here);
    else
        snprintf(here, sizeof here, "this machine");
    if (now_s < from_s)
        return err_set(
            err, MCOMP_UNAUTHENTICATED,
            "the certificate of %s is not valid before %s, and the clock of %s says %s: set the clock that is wrong",
            text, clock_format_utc((uint64_t)from_s * NS_PER_S, begin), here, now);
    err_set(err, MCOMP_UNAUTHENTICATED,
            "the certificate of %s expired at %s, and the clock of %s says %s: make a new one with '%s', unless "
            "the clock is "
            "wrong",
            text, clock_format_utc(to_s > 0 ? (uint64_t)to_s * NS_PER_S : 0, end), here, now,
            format_reissue_command(&identity, command));
    enum reason reason = is_ca                            ? REASON_CA_EXPIRED
                         : identity.role == IDENTITY_NODE ? REASON_NODE_EXPIRED
                                                          : REASON_CLIENT_EXPIRED;
    return err_with_reason(err, reason, MCOMP_UNAUTHENTICATED);
}

void certificate_describe_error(const struct peer_policy *policy, const X509 *peer_cert, const X509 *cert,
                                int verify_error, struct err *err)
{
    struct identity identity = {0};
    char text[IDENTITY_TEXT_BYTES], whose[IDENTITY_TEXT_BYTES + 8] = "", command[COMMAND_BYTES];
    if (cert && certificate_check_dates(policy, cert, err) != MCOMP_OK)
        return;
    if (peer_cert && certificate_identity(&identity, peer_cert, NULL) == MCOMP_OK)
        snprintf(whose, sizeof whose, " of %s", identity_text(&identity, text));
    switch (verify_error) {
    case X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT:
    case X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN:
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT:
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
    case X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
    case X509_V_ERR_CERT_SIGNATURE_FAILURE:
        if (identity.role == IDENTITY_NONE || strcmp(identity.grid, policy->self.grid) == 0 ||
            certificate_check_identity(policy, &identity, err) == MCOMP_OK)
            err_set(
                err, MCOMP_UNAUTHENTICATED,
                "the certificate%s was not issued by the authority of grid \"%s\": check that both sides have the same "
                "ca.crt; if so, run '%s --replace' where the authority's key is, with --mine for ~/.config/mcomp",
                whose, policy->self.grid, format_reissue_command(&identity, command));
        break;
    case X509_V_ERR_INVALID_PURPOSE:
        err_set(err, MCOMP_UNAUTHENTICATED,
                "the certificate%s may not be used for this: its extended key usage must have %s, or be absent", whose,
                policy->node == CERTIFICATE_ANY_PEER ? "clientAuth" : "serverAuth");
        break;
    default:
        err_set(err, MCOMP_UNAUTHENTICATED, "the certificate%s is refused: %s", whose,
                X509_verify_cert_error_string(verify_error));
    }
}
