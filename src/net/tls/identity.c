/* SPDX-License-Identifier: Apache-2.0 */
#include "net/tls/identity.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/text.h"

#define SCHEME "mcomp://"
#define SCHEME_BYTES (sizeof SCHEME - 1)
#define EXPECTED_FORMAT "must be mcomp://GRID/node/NUMBER, mcomp://GRID/admin/NAME or mcomp://GRID/user/NAME"

_Static_assert(IDENTITY_NAME_BYTES_MAX == GRID_NAME_BYTES_MAX, "names of grids and of people follow one rule");

/** A substring of the URI. */
struct text_span {
    const char *at;
    size_t bytes;
};

static bool is_valid_name(struct text_span span)
{
    if (span.bytes == 0 || span.bytes > IDENTITY_NAME_BYTES_MAX || span.at[0] == '.')
        return false;
    for (size_t i = 0; i < span.bytes; i++) {
        char c = span.at[i];
        bool fits = (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '.' ||
                    c == '_' || c == '-';
        if (!fits)
            return false;
    }
    return true;
}

/** Parses a node number in canonical form: no sign and no leading zeros. */
static bool parse_node_number(uint32_t *node, struct text_span span)
{
    uint32_t value = 0;
    if (span.bytes == 0 || span.bytes > 3 || (span.bytes > 1 && span.at[0] == '0'))
        return false;
    for (size_t i = 0; i < span.bytes; i++) {
        if (span.at[i] < '0' || span.at[i] > '9')
            return false;
        value = 10 * value + (uint32_t)(span.at[i] - '0');
    }
    *node = value;
    return value < GRID_NODES_MAX;
}

/** Splits *rest at its first slash: *part is the text before it, and *rest the text after it. Returns false if there is
 *  no slash. */
static bool split_at_slash(struct text_span *part, struct text_span *rest)
{
    const char *slash = rest->bytes ? memchr(rest->at, '/', rest->bytes) : NULL;
    if (!slash)
        return false;
    *part = (struct text_span){rest->at, (size_t)(slash - rest->at)};
    rest->at = slash + 1;
    rest->bytes -= part->bytes + 1;
    return true;
}

static bool span_equals(struct text_span span, const char *word)
{
    return span.bytes == strlen(word) && memcmp(span.at, word, span.bytes) == 0;
}

static bool parse_uri_path(struct identity *identity, struct text_span rest)
{
    struct text_span grid, role;
    if (!split_at_slash(&grid, &rest) || !split_at_slash(&role, &rest) || !is_valid_name(grid))
        return false;
    memcpy(identity->grid, grid.at, grid.bytes);
    if (span_equals(role, "node")) {
        identity->role = IDENTITY_NODE;
        return parse_node_number(&identity->node, rest);
    }
    identity->role = span_equals(role, "admin") ? IDENTITY_ADMIN : IDENTITY_USER;
    if ((identity->role == IDENTITY_USER && !span_equals(role, "user")) || !is_valid_name(rest))
        return false;
    memcpy(identity->name, rest.at, rest.bytes);
    return true;
}

bool identity_is_mcomp_uri(const char *uri, size_t bytes)
{
    return bytes >= SCHEME_BYTES && memcmp(uri, SCHEME, SCHEME_BYTES) == 0;
}

enum mcomp_status identity_parse(struct identity *identity, const char *uri, size_t bytes, struct err *err)
{
    char peer_cert[TEXT_QUOTE_BYTES];
    *identity = (struct identity){0};
    if (identity_is_mcomp_uri(uri, bytes) &&
        parse_uri_path(identity, (struct text_span){uri + SCHEME_BYTES, bytes - SCHEME_BYTES}))
        return MCOMP_OK;
    *identity = (struct identity){0};
    text_escape(peer_cert, sizeof peer_cert, uri, bytes);
    return err_set(err, MCOMP_INVALID_ARGUMENT, "\"%s\" " EXPECTED_FORMAT, peer_cert);
}

const char *identity_text(const struct identity *identity, char text[IDENTITY_TEXT_BYTES])
{
    switch (identity->role) {
    case IDENTITY_NODE:
        snprintf(text, IDENTITY_TEXT_BYTES, "node %" PRIu32, identity->node);
        break;
    case IDENTITY_ADMIN:
        snprintf(text, IDENTITY_TEXT_BYTES, "admin %s", identity->name);
        break;
    case IDENTITY_USER:
        snprintf(text, IDENTITY_TEXT_BYTES, "user %s", identity->name);
        break;
    case IDENTITY_NONE:
        text[0] = '\0';
        break;
    }
    return text;
}

enum mcomp_status identity_check_revoked(const struct identity *identity, const char *revoked, struct err *err)
{
    size_t bytes = strlen(identity->serial);
    char text[IDENTITY_TEXT_BYTES];
    for (const char *at = revoked; *at; at = strchr(at, ' ') + 1)
        if (strncmp(at, identity->serial, bytes) == 0 && at[bytes] == ' ') {
            err_set(
                err, MCOMP_UNAUTHENTICATED,
                "the certificate %s of %s was revoked (security.revoked in mcomp.cfg): make a new one with 'mcomp cert'",
                identity->serial, identity_text(identity, text));
            return err_with_reason(err, REASON_REVOKED, MCOMP_UNAUTHENTICATED);
        }
    return MCOMP_OK;
}
