/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/listener.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/log.h"
#include "base/peer_user.h"
#include "base/unix_socket.h"
#include "net/daemon/notify.h"
#include "net/daemon/tls_accept.h"

#define BACKLOG 4096
#define ACCEPTS_PER_EVENT 256u /* then other events of the main loop get their turn */
#define UNDECIDED_S .5

const struct listener_refusal listener_no_memory = {"the server is out of memory for another connection: try again later",
                                                    "out of memory: connections are being refused"};
static const struct listener_refusal no_descriptor = {
    "the server may open no more files, and a connection is one: raise its limit (ulimit -n, LimitNOFILE=)",
    "out of file descriptors: connections are being refused; raise the limit (ulimit -n, LimitNOFILE=)"};
static const struct listener_refusal no_file_of_machine = {
    "the server's machine has as many files open as it allows, and a connection is one: raise its limit (sysctl fs.file-max)",
    "the machine has as many files open as it allows: connections are being refused; raise the limit (sysctl fs.file-max)"};
static const struct listener_refusal other_user = {
    "this local grid serves only root and the user who started it, and the kernel identifies the client as neither: "
    "start 'mcomp dev' with --trusted-users to let every user of this machine read and change its data",
    "refused a client that belongs neither to this process's user nor to root"};

/* ---- binding ---- */

bool listener_is_public(const struct listener *listener)
{
    for (unsigned i = 0; i < listener->count; i++) {
        struct sockaddr_storage address = {0};
        const struct sockaddr_in *ipv4 = (const struct sockaddr_in *)&address;
        const struct sockaddr_in6 *ipv6 = (const struct sockaddr_in6 *)&address;
        socklen_t bytes = sizeof address;
        if (getsockname(listener->socket[i].fd, (struct sockaddr *)&address, &bytes) != 0)
            continue;
        if (address.ss_family == AF_INET && ntohl(ipv4->sin_addr.s_addr) >> 24 != IN_LOOPBACKNET)
            return true;
        if (address.ss_family == AF_INET6 && !IN6_IS_ADDR_LOOPBACK(&ipv6->sin6_addr))
            return true;
    }
    return false;
}

static enum mcomp_status refuse_address(int sys_errno, const char *text, struct err *err)
{
    if (sys_errno == EADDRINUSE)
        return err_sys(err, sys_errno, "cannot listen on %s: the port is in use; stop the other process, or give the node another port in mcomp.cfg", text);
    if (sys_errno == EADDRNOTAVAIL)
        return err_sys(err, sys_errno, "cannot listen on %s: this machine does not have that address; check --node and the node's address", text);
    if (sys_errno == EAFNOSUPPORT)
        return err_sys(err, sys_errno, "cannot listen on %s: this machine's kernel does without IPv6; give the node an IPv4 address", text);
    if (sys_errno == EACCES && text[0] != '/')
        return err_sys(err, sys_errno, "cannot listen on %s: this user may not use ports below 1024 (net.ipv4.ip_unprivileged_port_start); take another",
                       text);
    return err_sys(err, sys_errno, "cannot listen on %s", text);
}

static void set_reuse(int fd, int on)
{
    (void)setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
}

/** Returns true if SO_REUSEADDR has no effect once a socket is bound, as on gVisor. A port that was bound without it then stays blocked after a restart. */
static bool is_reuse_fixed_at_bind(void)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t bytes = sizeof address;
    bool is_fixed = false;
    int first = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (first < 0)
        return false;
    int second = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (second >= 0 && bind(first, (struct sockaddr *)&address, bytes) == 0 && getsockname(first, (struct sockaddr *)&address, &bytes) == 0) {
        set_reuse(first, 1);
        set_reuse(second, 1);
        is_fixed = bind(second, (struct sockaddr *)&address, bytes) < 0 && errno == EADDRINUSE;
    }
    if (second >= 0)
        close(second);
    close(first);
    return is_fixed;
}

/* SO_REUSEADDR would let another process bind the port, but is needed where connections of a former server have not timed out. It is then cleared again,
 * which keeps others out as long as there are such connections. */
int listener_bind_exclusive(int fd, const struct sockaddr *address, socklen_t bytes)
{
    if (address->sa_family != AF_UNIX && is_reuse_fixed_at_bind())
        set_reuse(fd, 1);
    if (bind(fd, address, bytes) == 0)
        return 0;
    if (errno != EADDRINUSE)
        return errno;
    set_reuse(fd, 1);
    if (bind(fd, address, bytes) < 0)
        return errno;
    set_reuse(fd, 0);
    return 0;
}

static int bind_one(const struct sockaddr_storage *address, socklen_t bytes, int *out)
{
    int fd = socket(address->ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return errno;
    int on = 1;
    if (address->ss_family == AF_UNIX)
        (void)fchmod(fd, 0600); /* bind() gives the file this mode */
    if (address->ss_family == AF_INET6)
        (void)setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof on);
    int failed = listener_bind_exclusive(fd, (const struct sockaddr *)address, bytes);
    if (failed)
        close(fd);
    else
        *out = fd;
    return failed;
}

static enum mcomp_status listen_all(struct listener *listener, struct err *err)
{
    for (unsigned i = 0; i < listener->count; i++) {
        struct listener_socket *bound = &listener->socket[i];
        if (bound->listens)
            continue;
        set_reuse(bound->fd, 1); /* connections inherit it, and must not keep the next server from the port */
        if (listen(bound->fd, BACKLOG) < 0)
            return refuse_address(errno, listener->text, err);
        bound->listens = true;
    }
    return MCOMP_OK;
}

static void add_socket(struct listener *listener, int fd, bool listens)
{
    listener->socket[listener->count++] = (struct listener_socket){.listener = listener, .fd = fd, .listens = listens};
}

void listener_add(struct listener *listener, int fd)
{
    add_socket(listener, fd, false);
    listener->socket[listener->count - 1].borrowed = true;
}

/** Returns true for an IP socket that has a port and no peer. */
static bool is_only_bound(int fd)
{
    struct sockaddr_in6 address = {0}; /* the family and the port have the same offsets for IPv4 */
    socklen_t bytes = sizeof address, peer_bytes = sizeof address;
    return getsockname(fd, (struct sockaddr *)&address, &bytes) == 0 && (address.sin6_family == AF_INET || address.sin6_family == AF_INET6) &&
           address.sin6_port != 0 && getpeername(fd, (struct sockaddr *)&address, &peer_bytes) != 0;
}

/** Sockets that the service manager opened for us. */
static enum mcomp_status take_handed(struct listener *listener, int count, struct err *err)
{
    for (int i = 0; i < count && listener->count < LISTENER_SOCKETS_MAX; i++) {
        int fd = NOTIFY_LISTEN_FD + i, listening = 0;
        socklen_t bytes = sizeof listening;
        if (getsockopt(fd, SOL_SOCKET, SO_ACCEPTCONN, &listening, &bytes) < 0 || (!listening && !is_only_bound(fd)))
            return err_set(err, MCOMP_INVALID_ARGUMENT, "descriptor %d from LISTEN_FDS is not a listening socket", fd);
        if (fcntl(fd, F_SETFL, fcntl(fd, F_GETFL) | O_NONBLOCK) < 0 || fcntl(fd, F_SETFD, FD_CLOEXEC) < 0)
            return err_sys(err, errno, "cannot prepare descriptor %d", fd);
        add_socket(listener, fd, listening);
    }
    return MCOMP_OK;
}

enum mcomp_status listener_bind(struct listener *listener, const struct config_endpoint *endpoint, struct err *err)
{
    *listener = (struct listener){.spare_fd = -1};
    snprintf(listener->text, sizeof listener->text, "%s", endpoint->text);
    int handed = notify_listen_fds();
    if (handed)
        return take_handed(listener, handed, err);
    enum mcomp_status code = listener_bind_more(listener, endpoint, err);
    if (code != MCOMP_OK)
        listener_close(listener);
    return code;
}

enum mcomp_status listener_check_host(const struct config_endpoint *endpoint, struct err *err)
{
    struct sockaddr_storage address[LISTENER_SOCKETS_MAX];
    socklen_t bytes[LISTENER_SOCKETS_MAX];
    size_t count;
    enum mcomp_status code = config_resolve(endpoint, true, address, bytes, LISTENER_SOCKETS_MAX, &count, err);
    if (code != MCOMP_OK)
        return err_wrap(err, code, "cannot listen on %s", endpoint->text);
    int failed = 0, fd = -1;
    for (size_t i = 0; i < count && fd < 0; i++) {
        ((struct sockaddr_in *)&address[i])->sin_port = 0; /* IPv6 has the port at the same offset */
        failed = bind_one(&address[i], bytes[i], &fd);
    }
    if (fd >= 0)
        close(fd);
    return failed ? refuse_address(failed, endpoint->text, err) : MCOMP_OK;
}

enum mcomp_status listener_bind_more(struct listener *listener, const struct config_endpoint *endpoint, struct err *err)
{
    unsigned before = listener->count;
    struct sockaddr_storage address[LISTENER_SOCKETS_MAX];
    socklen_t bytes[LISTENER_SOCKETS_MAX];
    size_t count;
    enum mcomp_status code = config_resolve(endpoint, true, address, bytes, LISTENER_SOCKETS_MAX, &count, err);
    if (code != MCOMP_OK)
        return err_wrap(err, code, "cannot listen on %s", endpoint->text);
    int missing = 0;
    for (size_t i = 0; i < count; i++) {
        int fd = -1, failed = bind_one(&address[i], bytes[i], &fd);
        if (!failed) {
            add_socket(listener, fd, false);
        } else if (failed == EADDRNOTAVAIL || failed == EAFNOSUPPORT) { /* localhost is ::1, too, where IPv6 is off */
            missing = missing == EADDRNOTAVAIL ? missing : failed;
        } else {
            return refuse_address(failed, endpoint->text, err);
        }
    }
    if (listener->count == before)
        return refuse_address(missing, endpoint->text, err);
    if (missing)
        log_line(LOG_INFO, "listener", "bind", "", "%s has %zu addresses, of which this machine has %u: listening there", endpoint->text, count,
                 listener->count - before);
    return MCOMP_OK;
}

/* ---- accepting ---- */

static void log_refused(struct listener *listener, const char *why)
{
    if (ev_is_active(&listener->calm))
        return;
    char keys[64];
    snprintf(keys, sizeof keys, "refused=%" PRIu64, listener->refused - listener->refused_logged);
    listener->refused_logged = listener->refused;
    log_line(LOG_WARN, "listener", "accept", keys, "%s", why);
    ev_timer_start(listener->loop, &listener->calm);
}

static void refuse(struct listener *listener, struct channel *channel, const struct listener_refusal *why)
{
    char unread[4096];
    if (channel->tls || !listener->tls_accept) /* else he would take it for the answer of a server without TLS */
        listener->calls.refuse(listener->calls.arg, channel, why == &other_user ? MCOMP_PERMISSION_DENIED : MCOMP_RESOURCE_EXHAUSTED, why->client);
    (void)!recv(channel->fd, unread, sizeof unread, MSG_DONTWAIT); /* what is not read before the end takes the answer away from the client */
    channel_close(channel);
    listener->refused++;
    log_refused(listener, why->log);
}

static void decide(struct listener *listener, struct listener_undecided *undecided)
{
    struct channel channel = channel_plain(undecided->reader.fd);
    ev_io_stop(listener->loop, &undecided->reader);
    ev_timer_stop(listener->loop, &undecided->timeout);
    if (undecided->why != &other_user && channel_is_http2(&channel))
        listener->serve_http2(channel);
    else
        refuse(listener, &channel, undecided->why);
    undecided->why = NULL;
}

static void undecided_input_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    decide(watcher->data, (struct listener_undecided *)(void *)((char *)watcher - offsetof(struct listener_undecided, reader)));
}

static void undecided_timeout_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    decide(watcher->data, (struct listener_undecided *)(void *)((char *)watcher - offsetof(struct listener_undecided, timeout)));
}

/** Keeps a refused connection until its first input, if it may be HTTP/2, or if the refusal must be the response to that input. Returns false if it must be
 *  refused at once. */
static bool defer_refusal(struct listener *listener, const struct channel *channel, const struct listener_refusal *why)
{
    struct listener_undecided *undecided = listener->undecided, *end = undecided + LISTENER_UNDECIDED_MAX;
    while (undecided < end && undecided->why)
        undecided++;
    const bool may_be_http2 = listener->serve_http2 && !channel->tls && !is_unix_socket(channel->fd);
    if (undecided == end || (!may_be_http2 && why != &other_user))
        return false;
    undecided->why = why;
    ev_io_init(&undecided->reader, undecided_input_cb, channel->fd, EV_READ);
    ev_timer_init(&undecided->timeout, undecided_timeout_cb, UNDECIDED_S, 0.);
    undecided->reader.data = undecided->timeout.data = listener;
    ev_io_start(listener->loop, &undecided->reader);
    ev_timer_start(listener->loop, &undecided->timeout);
    return true;
}

/** Also the door's call. */
static void serve(void *arg, struct channel channel)
{
    struct listener *listener = arg;
    if (channel.tls && channel_is_http2(&channel)) {
        listener->serve_http2(channel);
        return;
    }
    const struct listener_refusal *why = listener->calls.serve(listener->calls.arg, &channel);
    if (why && !defer_refusal(listener, &channel, why))
        refuse(listener, &channel, why);
}

/** The door's call, on its thread. */
static bool admit(void *arg, const struct identity *who, struct err *err)
{
    const struct listener *listener = arg;
    char text[IDENTITY_TEXT_BYTES];
    if (listener->calls.admit)
        return listener->calls.admit(listener->calls.arg, who, err);
    if (who->role == IDENTITY_NODE || who->role == IDENTITY_ADMIN)
        return true;
    err_set(err, MCOMP_UNAUTHENTICATED, "%s has no access here: only nodes and administrators have", identity_text(who, text));
    return false;
}

/** The same. */
static void refuse_stranger(void *arg, struct channel *channel, enum mcomp_status code, const char *why)
{
    const struct listener *listener = arg;
    listener->calls.refuse(listener->calls.arg, channel, code, why);
}

static bool answer_stranger(void *arg, struct channel *channel)
{
    const struct listener *listener = arg;
    return listener->calls.answer && listener->calls.answer(listener->calls.arg, channel);
}

/** Returns true if the client belongs to root or to this process's user. Otherwise, takes ownership of the connection and refuses it. */
static bool check_user(struct listener *listener, int fd)
{
    const uid_t user = peer_user_id(fd);
    if (user == 0 || user == geteuid())
        return true;
    struct channel channel = channel_plain(fd);
    /* A socket that its client has already closed has no user. It must not be logged or counted as a refusal. */
    if (user == PEER_USER_UNKNOWN && poll(&(struct pollfd){.fd = fd, .events = POLLRDHUP}, 1, 0) > 0)
        channel_close(&channel);
    else if (!defer_refusal(listener, &channel, &other_user))
        refuse(listener, &channel, &other_user);
    return false;
}

static void accepted(struct listener *listener, int fd)
{
    if (listener->is_private && !check_user(listener, fd))
        return;
    if (listener->tls_accept)
        tls_accept_submit(listener->tls_accept, fd);
    else
        serve(listener, channel_plain(fd));
}

/** No descriptor is left for the next client. Give up the spare one, take the client, and turn it away; without this the loop would
 *  be woken for the same client again and again. Returns false when even that did not work. */
static bool refuse_without_descriptor(struct listener *listener, int listening, const struct listener_refusal *why)
{
    if (listener->spare_fd < 0)
        return false;
    close(listener->spare_fd);
    int fd = accept4(listening, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    struct channel channel = channel_plain(fd);
    if (fd >= 0)
        refuse(listener, &channel, why);
    else
        log_refused(listener, why->log);
    listener->spare_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
    return fd >= 0;
}

static void pause_accepting(struct listener *listener)
{
    for (unsigned i = 0; i < listener->count; i++)
        ev_io_stop(listener->loop, &listener->socket[i].watcher);
    ev_timer_start(listener->loop, &listener->calm);
}

static void accept_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    struct listener_socket *listening = watcher->data;
    struct listener *listener = listening->listener;
    for (unsigned i = 0; i < ACCEPTS_PER_EVENT; i++) {
        int fd = accept4(listening->fd, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd >= 0) {
            accepted(listener, fd);
            continue;
        }
        if (errno == EMFILE || errno == ENFILE) {
            if (refuse_without_descriptor(listener, listening->fd, errno == EMFILE ? &no_descriptor : &no_file_of_machine))
                continue;
            pause_accepting(listener);
            return;
        }
        if (errno == EAGAIN || errno == EWOULDBLOCK)
            return;
        if (errno == ENOBUFS || errno == ENOMEM) {
            pause_accepting(listener);
            return;
        }
        /* what remains concerns the one client: ECONNABORTED, EINTR, errors of its network */
    }
}

static void calm_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct listener *listener = watcher->data;
    ev_timer_stop(loop, watcher);
    if (listener->spare_fd < 0)
        listener->spare_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
    for (unsigned i = 0; i < listener->count; i++)
        ev_io_start(loop, &listener->socket[i].watcher);
}

enum mcomp_status listener_start(struct listener *listener, const struct listener_calls *calls, struct ev_loop *loop, struct err *err)
{
    listener->calls = *calls;
    listener->loop = loop;
    listener->spare_fd = open("/dev/null", O_RDONLY | O_CLOEXEC);
    if (listener->spare_fd < 0)
        return err_sys(err, errno, "cannot open /dev/null");
    ev_timer_init(&listener->calm, calm_cb, 1., 1.);
    listener->calm.data = listener;
    const struct tls_accept_callbacks tls_accept = {.on_authenticated = serve, .admit = admit, .serve_plaintext = answer_stranger, .refuse = refuse_stranger,
                                                    .http2 = listener->serve_http2 != NULL, .urgent = calls->urgent, .arg = listener};
    enum mcomp_status code = tls_context_get_default() ? tls_accept_open(&listener->tls_accept, tls_context_get_default(), &tls_accept, loop, err) : MCOMP_OK;
    if (code == MCOMP_OK)
        code = listen_all(listener, err);
    if (code != MCOMP_OK)
        return code;
    for (unsigned i = 0; i < listener->count; i++) {
        struct listener_socket *listening = &listener->socket[i];
        ev_io_init(&listening->watcher, accept_cb, listening->fd, EV_READ);
        listening->watcher.data = listening;
        ev_io_start(loop, &listening->watcher);
    }
    return MCOMP_OK;
}

void listener_stop(struct listener *listener)
{
    for (unsigned i = 0; listener->loop && i < listener->count; i++)
        ev_io_stop(listener->loop, &listener->socket[i].watcher);
    for (struct listener_undecided *undecided = listener->undecided; undecided < listener->undecided + LISTENER_UNDECIDED_MAX; undecided++)
        if (undecided->why)
            decide(listener, undecided);
    tls_accept_close(listener->tls_accept);
    listener->tls_accept = NULL;
    if (listener->loop)
        ev_timer_stop(listener->loop, &listener->calm);
    if (listener->spare_fd >= 0)
        close(listener->spare_fd);
    listener->spare_fd = -1;
}

void listener_close(struct listener *listener)
{
    for (unsigned i = 0; i < listener->count; i++) {
        if (listener->loop)
            ev_io_stop(listener->loop, &listener->socket[i].watcher);
        if (listener->socket[i].borrowed)
            shutdown(listener->socket[i].fd, SHUT_RDWR);
        else
            close(listener->socket[i].fd);
    }
    listener->count = 0;
    listener_stop(listener);
}
