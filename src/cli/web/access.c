/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/access.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "base/text.h"

#define HOST_CHARACTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-._"

/** Copies the host of "HOST[:PORT]" to `name`, without the brackets of an IPv6 address. Returns false if the text has
 *  another form. */
static bool parse_host(const char *authority, char name[ACCESS_URL_BYTES])
{
    bool is_v6 = authority[0] == '[';
    const char *first = authority + is_v6;
    size_t bytes = strspn(first, is_v6 ? HOST_CHARACTERS ":" : HOST_CHARACTERS);
    if (bytes == 0 || bytes >= ACCESS_URL_BYTES || (is_v6 && first[bytes] != ']'))
        return false;
    memcpy(name, first, bytes);
    name[bytes] = '\0';
    const char *port = first + bytes + is_v6;
    return !port[0] || (port[0] == ':' && port[1] && !port[1 + strspn(port + 1, "0123456789")]);
}

/** Returns the part of an origin after "://", or NULL. */
static const char *authority_of(const char *origin)
{
    const char *separator = strstr(origin, "://");
    return separator ? separator + 3 : NULL;
}

static void remove_suffix(char *text, const char *suffix)
{
    size_t bytes = strlen(text), suffix_bytes = strlen(suffix);
    if (bytes >= suffix_bytes && strcmp(text + bytes - suffix_bytes, suffix) == 0)
        text[bytes - suffix_bytes] = '\0';
}

enum mcomp_status access_parse_url(struct public_url *url, const char *text, struct err *err)
{
    char name[ACCESS_URL_BYTES], quoted[TEXT_QUOTE_BYTES];
    bool is_https = strncasecmp(text, "https://", 8) == 0;
    if ((is_https || strncasecmp(text, "http://", 7) == 0) && strlen(text) < ACCESS_URL_BYTES) {
        const char *path = strchrnul(authority_of(text), '/');
        snprintf(url->origin, sizeof url->origin, "%.*s", (int)(path - text), text);
        snprintf(url->path, sizeof url->path, "%s", path);
        remove_suffix(url->origin, is_https ? ":443" : ":80");
        remove_suffix(url->path, "/");
        if (parse_host(authority_of(url->origin), name) && !path[strspn(path, HOST_CHARACTERS "/~:@+,=")])
            return MCOMP_OK;
    }
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "--url: %s is not a valid address: write one like https://example.org/grid/",
                   text_quote(text, quoted));
}

bool access_allows_host(const struct public_url *url, const char *listen_host, const char *host)
{
    char name[ACCESS_URL_BYTES], public_name[ACCESS_URL_BYTES];
    struct in6_addr address;
    if (!host || !parse_host(host, name))
        return false;
    if (inet_pton(AF_INET, name, &address) == 1 || inet_pton(AF_INET6, name, &address) == 1)
        return true;
    if (strcasecmp(name, "localhost") == 0 || strcasecmp(name, listen_host) == 0)
        return true;
    return url->origin[0] && parse_host(authority_of(url->origin), public_name) && strcasecmp(name, public_name) == 0;
}

bool access_is_same_origin(const struct public_url *url, const struct origin_headers *headers)
{
    if (headers->fetch_site)
        return strcmp(headers->fetch_site, "same-origin") == 0;
    if (!headers->origin || (url->origin[0] && strcasecmp(headers->origin, url->origin) == 0))
        return true;
    const char *const hosts[] = {headers->host, headers->forwarded_host, headers->page_host},
                      *authority = authority_of(headers->origin);
    for (size_t i = 0; authority && i < sizeof hosts / sizeof *hosts; i++)
        if (hosts[i] && strcasecmp(authority, hosts[i]) == 0)
            return true;
    return false;
}
