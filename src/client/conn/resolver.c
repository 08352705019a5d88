/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/resolver.h"

#include <arpa/inet.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/text.h"

#define REFRESH_AFTER_NS 100000000u /* a name is looked up at most this often */
/* longer than a connection's longest backoff, so that its next attempt finds the refreshed addresses fresh */
#define STALE_AFTER_NS 2000000000u

struct address_list {
    struct sockaddr_storage address[RESOLVER_ADDRESSES_MAX];
    socklen_t bytes[RESOLVER_ADDRESSES_MAX];
    size_t count;
};

/** One "host:port" of the configuration. Never freed, so that a thread can outlive the handle that started it. */
struct host {
    struct host *next;
    struct config_endpoint endpoint; /* constant */
    struct address_list known;       /* from the last lookup that succeeded */
    uint64_t resolved_ns;            /* when that ended */
    uint64_t refresh_ns;             /* no lookup starts before this; UINT64_MAX while one runs */
    struct err error;                /* why no address is known */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* guards all hosts; never held while blocking */
static struct host *hosts;

static void *look_up(void *arg)
{
    struct host *host = arg;
    struct address_list found;
    struct err err;
    enum mcomp_status status =
        config_resolve(&host->endpoint, false, found.address, found.bytes, RESOLVER_ADDRESSES_MAX, &found.count, &err);
    uint64_t now_ns = clock_mono_ns();
    LOCK_GUARD(&lock);
    if (status == MCOMP_OK) {
        host->known = found;
        host->resolved_ns = now_ns;
    } else {
        host->error = err;
    }
    host->refresh_ns = now_ns + REFRESH_AFTER_NS;
    return NULL;
}

static void start_lookup_locked(struct host *host)
{
    pthread_t thread;
    int error = pthread_create(&thread, NULL, look_up, host);
    if (error != 0) {
        err_thread(&host->error, error, "start a thread that resolves a host name");
        return;
    }
    pthread_detach(thread);
    host->refresh_ns = UINT64_MAX;
}

/** Finds or adds a host. Returns NULL if out of memory. */
static struct host *find_host_locked(const struct config_endpoint *endpoint)
{
    char quoted[TEXT_QUOTE_BYTES];
    struct host *host = hosts;
    while (host && strcmp(host->endpoint.text, endpoint->text) != 0)
        host = host->next;
    if (host || !(host = calloc(1, sizeof *host)))
        return host;
    host->endpoint = *endpoint;
    err_set(&host->error, MCOMP_UNAVAILABLE, "cannot resolve %s: the name service has not answered yet",
            text_quote(endpoint->host, quoted));
    host->next = hosts;
    hosts = host;
    return host;
}

/** Returns true for an IP address, or a directory of Unix sockets. */
static bool is_literal(const char *host)
{
    struct in6_addr address;
    return host[0] == '/' || inet_pton(AF_INET, host, &address) == 1 || inet_pton(AF_INET6, host, &address) == 1;
}

enum mcomp_status resolver_find(const struct config_endpoint *endpoint, struct sockaddr_storage *out,
                                socklen_t *out_len, size_t max, size_t *count, bool *is_stale, struct err *err)
{
    if (is_literal(endpoint->host))
        return config_resolve(endpoint, false, out, out_len, max, count, err);
    uint64_t now_ns = clock_mono_ns();
    LOCK_GUARD(&lock);
    struct host *host = find_host_locked(endpoint);
    if (!host)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the addresses of %s", endpoint->text);
    if (now_ns >= host->refresh_ns)
        start_lookup_locked(host);
    *count = host->known.count < max ? host->known.count : max;
    if (*count == 0)
        return err_set(err, host->error.code, "%s", host->error.text);
    memcpy(out, host->known.address, *count * sizeof *out);
    memcpy(out_len, host->known.bytes, *count * sizeof *out_len);
    *is_stale |= now_ns > host->resolved_ns + STALE_AFTER_NS;
    return MCOMP_OK;
}
