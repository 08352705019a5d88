/* SPDX-License-Identifier: Apache-2.0 */
/** Validation of the Host and Origin headers. In addition to the token, it blocks DNS rebinding and cross-site writes,
 *  but allows tunnels and reverse proxies. */
#ifndef CLI_WEB_ACCESS_H
#define CLI_WEB_ACCESS_H

#include <stdbool.h>

#include "base/err.h"

#define ACCESS_URL_BYTES 400u

/** The page's public URL behind a reverse proxy. Both strings are empty if there is no proxy. */
struct public_url {
    char origin[ACCESS_URL_BYTES]; /* "https://example.org:8443", without a default port */
    char path[ACCESS_URL_BYTES];   /* "/grid", without a final slash */
};

/** Parses "http[s]://HOST[:PORT][/PATH]". Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status access_parse_url(struct public_url *url, const char *text, struct err *err);

/** Returns true if the Host header names an IP address, localhost, `listen_host` or the host of `url`: no other site
 *  controls these. The port is ignored, because tunnels change it. `host` may be NULL. */
bool access_allows_host(const struct public_url *url, const char *listen_host, const char *host);

/** Request headers that identify the sender. Each is NULL if it is absent. */
struct origin_headers {
    const char *fetch_site;     /* Sec-Fetch-Site; browsers send it only to https and loopback addresses */
    const char *origin;         /* Origin */
    const char *host;           /* Host */
    const char *forwarded_host; /* X-Forwarded-Host, from a proxy */
    /* X-Mcomp-Host, from the page. Another origin could send it only after a CORS preflight, which is never granted */
    const char *page_host;
};

/** Returns true if the request comes from the page itself, or from a program that is not a browser. */
bool access_is_same_origin(const struct public_url *url, const struct origin_headers *headers);

#endif
