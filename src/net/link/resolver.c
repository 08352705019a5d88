/* SPDX-License-Identifier: Apache-2.0 */
#include "net/link/resolver.h"

#include <arpa/inet.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"

#define RESOLVER_ADDRESSES_MAX 8u
#define REFRESH_AFTER_NS 100000000u /* callers that do not wait start a lookup at most this often */
/* longer than a connection's longest backoff, so that its next attempt finds the refreshed addresses fresh */
#define STALE_AFTER_NS 2000000000u
#define FRESH_NS 1000000000u /* resolver_refresh() trusts a lookup for this long */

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
    uint32_t moves;                  /* lookups that replaced `known` and had a new address */
    uint64_t started_ns;             /* when the last lookup started */
    uint64_t ended_ns;               /* when the last lookup ended, or 0 */
    struct err error;                /* of the last lookup; its code may be OK */
    bool is_running;                 /* a lookup is in progress */
    struct timespec wait_end;        /* until then, callers wait for that lookup; monotonic */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* guards all hosts */
static pthread_cond_t lookup_ended;
static pthread_once_t once = PTHREAD_ONCE_INIT;
static struct host *hosts;

/** Initializes the state. Also runs in the child of a fork, which has none of the lookup threads. */
static void reset(void)
{
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&lookup_ended, &attributes);
    pthread_condattr_destroy(&attributes);
    pthread_mutex_init(&lock, NULL);
    hosts = NULL;
}

static void initialize(void)
{
    reset();
    (void)pthread_atfork(NULL, NULL, reset);
}

static bool has_new_address(const struct address_list *found, const struct address_list *known)
{
    size_t matches = 0;
    for (size_t i = 0; i < found->count; i++)
        for (size_t j = 0; j < known->count; j++)
            matches += memcmp(&found->address[i], &known->address[j], found->bytes[i]) == 0;
    return matches < found->count;
}

static void *look_up(void *arg)
{
    struct host *host = arg;
    struct address_list found;
    struct err err = {0};
    enum mcomp_status status =
        config_resolve(&host->endpoint, false, found.address, found.bytes, RESOLVER_ADDRESSES_MAX, &found.count, &err);
    uint64_t now_ns = clock_mono_ns();
    LOCK_GUARD(&lock);
    if (status == MCOMP_OK) {
        host->moves += host->known.count > 0 && has_new_address(&found, &host->known);
        host->known = found;
        host->resolved_ns = now_ns;
    }
    host->error = err;
    host->ended_ns = now_ns;
    host->is_running = false;
    pthread_cond_broadcast(&lookup_ended);
    return NULL;
}

static void start_lookup_locked(struct host *host)
{
    pthread_t thread;
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    int error = pthread_create(&thread, NULL, look_up, host);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (error != 0) {
        err_thread(&host->error, error, "start a thread that resolves a host name");
        return;
    }
    pthread_detach(thread);
    host->is_running = true;
    host->started_ns = clock_mono_ns();
    clock_gettime(CLOCK_MONOTONIC, &host->wait_end);
    uint64_t nanoseconds = host->wait_end.tv_nsec + RESOLVER_POLL_MS * NS_PER_MS;
    host->wait_end.tv_sec += nanoseconds / NS_PER_S;
    host->wait_end.tv_nsec = nanoseconds % NS_PER_S;
}

static void wait_briefly_locked(const struct host *host)
{
    const struct timespec wait_end = host->wait_end;
    while (host->is_running && pthread_cond_timedwait(&lookup_ended, &lock, &wait_end) == 0)
        continue;
}

static size_t copy_addresses(const struct address_list *list, struct sockaddr_storage *out, socklen_t *out_len,
                             size_t max)
{
    size_t count = MIN(list->count, max);
    memcpy(out, list->address, count * sizeof *out);
    memcpy(out_len, list->bytes, count * sizeof *out_len);
    return count;
}

/** Finds or adds a host. Returns NULL if out of memory. */
static struct host *find_host_locked(const struct config_endpoint *endpoint)
{
    struct host *host = hosts;
    while (host && strcmp(host->endpoint.text, endpoint->text) != 0)
        host = host->next;
    if (host || !(host = calloc(1, sizeof *host)))
        return host;
    host->endpoint = *endpoint;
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

enum mcomp_status resolver_find(const struct config_endpoint *endpoint, bool may_wait, struct sockaddr_storage *out,
                                socklen_t *out_len, size_t max, size_t *count, bool *is_stale, struct err *err)
{
    if (is_literal(endpoint->host))
        return config_resolve(endpoint, false, out, out_len, max, count, err);
    char quoted[TEXT_QUOTE_BYTES];
    uint64_t now_ns = clock_mono_ns();
    *count = 0;
    (void)pthread_once(&once, initialize);
    LOCK_GUARD(&lock);
    struct host *host = find_host_locked(endpoint);
    if (!host)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the addresses of %s", endpoint->text);
    if (!host->is_running && (may_wait || now_ns >= host->ended_ns + REFRESH_AFTER_NS))
        start_lookup_locked(host);
    if (may_wait)
        wait_briefly_locked(host);
    bool has_failed = host->error.code != MCOMP_OK && (!host->is_running || now_ns <= host->ended_ns + STALE_AFTER_NS);
    if (has_failed && (may_wait || host->known.count == 0))
        return err_set(err, host->error.code, "%s", host->error.text);
    *is_stale |= host->known.count == 0 || now_ns > host->resolved_ns + STALE_AFTER_NS;
    *count = copy_addresses(&host->known, out, out_len, max);
    if (*count == 0)
        return err_set(err, MCOMP_DEADLINE_EXCEEDED, "cannot resolve %s: the name service has not answered yet",
                       text_quote(endpoint->host, quoted));
    return MCOMP_OK;
}

enum mcomp_status resolver_wait(const struct config_endpoint *endpoint, struct blocking_limit limit,
                                struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                struct err *err)
{
    uint64_t halfway_ns = clock_mono_ns() / 2 + limit.deadline_ns / 2;
    struct pollfd cancel = {.fd = limit.cancel_fd, .events = POLLIN};
    do {
        bool is_stale = false;
        enum mcomp_status status = resolver_find(endpoint, true, out, out_len, max, count, &is_stale, err);
        if (!is_stale || clock_mono_ns() >= (status == MCOMP_OK ? halfway_ns : limit.deadline_ns))
            return status == MCOMP_DEADLINE_EXCEEDED ? (err->code = MCOMP_UNAVAILABLE) : status;
    } while (poll(&cancel, 1, RESOLVER_POLL_MS) <= 0);
    *count = 0;
    return err_set(err, MCOMP_CANCELLED, "cancelled");
}

/** Copies the newest addresses of the endpoint's name, and gives them its port. Returns their count. */
static size_t recall_locked(const struct config_endpoint *endpoint, struct sockaddr_storage *out, socklen_t *out_len,
                            size_t max)
{
    const struct host *newest = NULL;
    for (const struct host *host = hosts; host; host = host->next)
        if (strcmp(host->endpoint.host, endpoint->host) == 0 && (!newest || host->resolved_ns > newest->resolved_ns))
            newest = host;
    size_t count = newest ? copy_addresses(&newest->known, out, out_len, max) : 0;
    const in_port_t port = htons(endpoint->port);
    _Static_assert(offsetof(struct sockaddr_in, sin_port) == offsetof(struct sockaddr_in6, sin6_port), "one offset");
    for (size_t i = 0; i < count; i++)
        memcpy((char *)&out[i] + offsetof(struct sockaddr_in, sin_port), &port, sizeof port);
    return count;
}

enum mcomp_status resolver_recall(const struct config_endpoint *endpoint, int cancel_fd, struct sockaddr_storage *out,
                                  socklen_t *out_len, size_t max, size_t *count, struct err *err)
{
    if (is_literal(endpoint->host))
        return config_resolve(endpoint, false, out, out_len, max, count, err);
    uint64_t begin_ns = clock_mono_ns();
    struct pollfd cancel = {.fd = cancel_fd, .events = POLLIN};
    *count = 0;
    (void)pthread_once(&once, initialize);
    do {
        LOCK_GUARD(&lock);
        struct host *host = find_host_locked(endpoint);
        if (!host)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the addresses of %s", endpoint->text);
        if (!host->is_running && host->ended_ns < begin_ns)
            start_lookup_locked(host);
        wait_briefly_locked(host);
        bool has_ended = !host->is_running || host->ended_ns >= begin_ns;
        if (has_ended || clock_mono_ns() >= host->started_ns + RESOLVER_REFRESH_MS * NS_PER_MS)
            *count = recall_locked(endpoint, out, out_len, max);
        if (*count > 0)
            return MCOMP_OK;
        if (has_ended)
            return err_set(err, host->error.code, "%s", host->error.text);
    } while (poll(&cancel, 1, RESOLVER_POLL_MS) <= 0);
    return err_set(err, MCOMP_CANCELLED, "cancelled");
}

bool resolver_may_move(const struct config_endpoint *endpoint)
{
    return endpoint->port != 0 && !is_literal(endpoint->host) && strcmp(endpoint->host, "localhost") != 0;
}

bool resolver_refresh(const struct config_endpoint *endpoint, bool may_wait, struct sockaddr_storage *out,
                      socklen_t *out_len, size_t max, size_t *count)
{
    *count = 0;
    if (!resolver_may_move(endpoint))
        return true;
    (void)pthread_once(&once, initialize);
    LOCK_GUARD(&lock);
    struct host *host = find_host_locked(endpoint);
    if (!host || host->ended_ns == 0)
        return true;
    bool is_fresh = clock_mono_ns() < host->ended_ns + FRESH_NS;
    if (!is_fresh && !host->is_running)
        start_lookup_locked(host);
    if (!is_fresh && may_wait)
        wait_briefly_locked(host);
    *count = copy_addresses(&host->known, out, out_len, max);
    return is_fresh || !host->is_running || clock_mono_ns() >= host->started_ns + RESOLVER_REFRESH_MS * NS_PER_MS;
}

uint32_t resolver_count_moves(const struct config_endpoint *endpoint)
{
    (void)pthread_once(&once, initialize);
    LOCK_GUARD(&lock);
    struct host *host = find_host_locked(endpoint);
    if (host && !host->is_running)
        start_lookup_locked(host);
    return host ? host->moves : 0;
}
