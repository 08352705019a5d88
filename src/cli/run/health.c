/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/run/health.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "cli/admin/processes.h"
#include "cli/run/placement.h"
#include "mcomp_look.h"
#include "net/link/resolver.h"
#include "net/tls/files.h"

#define BACKLOG 64
#define POLL_INTERVAL_MS 50

/* ---- liveness ---- */

/** Returns the length of the address. Only the file's directory is resolved, since Kubernetes updates a file by
 *  redirecting a symbolic link. */
static socklen_t format_address(const struct run_instance *instance, struct sockaddr_un *address)
{
    char directory[PATH_MAX], resolved[PATH_MAX];
    const char *path = instance->config_path, *slash = strrchr(path, '/'), *file = slash ? slash + 1 : path;
    snprintf(directory, sizeof directory, "%.*s.", (int)(file - path), path);
    const char *parts[] = {realpath(directory, resolved) ? resolved : directory, file,
                           instance->host ? instance->host : ""};
    uint32_t hash = 0;
    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++)
        hash = crc32c(hash, parts[i], strlen(parts[i]) + 1);
    *address = (struct sockaddr_un){.sun_family = AF_UNIX};
    int bytes = snprintf(address->sun_path + 1, sizeof address->sun_path - 1, "mcomp-run.%08" PRIx32, hash);
    return (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + (size_t)bytes);
}

enum mcomp_status health_listen(const struct run_instance *instance, int *fd, struct err *err)
{
    struct sockaddr_un address;
    socklen_t bytes = format_address(instance, &address);
    *fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (*fd < 0)
        return err_sys(err, errno, "cannot create a socket");
    if (bind(*fd, (struct sockaddr *)&address, bytes) == 0 && listen(*fd, BACKLOG) == 0)
        return MCOMP_OK;
    enum mcomp_status code =
        errno == EADDRINUSE ? err_set(err, MCOMP_ALREADY_EXISTS,
                                      "another 'mcomp run' already runs %s here: stop it first", instance->config_path)
                            : err_sys(err, errno, "cannot listen for health checks");
    close(*fd);
    return code;
}

void health_respond(int listen_fd, const struct health_report *report)
{
    int fd = accept4(listen_fd, NULL, NULL, SOCK_CLOEXEC);
    if (fd < 0)
        return;
    (void)!send(fd, report, sizeof *report, MSG_DONTWAIT | MSG_NOSIGNAL);
    close(fd);
}

/** Like health_fetch(), but fails with NOT_FOUND if the supervisor is not running. Also stores its credentials. */
static enum mcomp_status fetch_report(const struct run_instance *instance, uint32_t timeout_ms,
                                      struct health_report *report, struct ucred *peer, struct err *err)
{
    struct sockaddr_un address;
    socklen_t bytes = format_address(instance, &address);
    enum mcomp_status code = MCOMP_OK;
    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0)
        return err_sys(err, errno, "cannot create a socket");
    if (connect(fd, (struct sockaddr *)&address, bytes) != 0 && errno != EAGAIN)
        code = err_set(err, MCOMP_NOT_FOUND,
                       "no 'mcomp run' runs %s here: start it, or give the same --config and --host as it has",
                       instance->config_path);
    else if (poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, timeout_ms > INT_MAX ? -1 : (int)timeout_ms) != 1 ||
             recv(fd, report, sizeof *report, 0) < (ssize_t)sizeof report->state)
        code = err_set(err, MCOMP_UNAVAILABLE, "'mcomp run' does not respond: restart it");
    else if (getsockopt(fd, SOL_SOCKET, SO_PEERCRED, peer, &(socklen_t){sizeof *peer}) != 0)
        peer->pid = 0;
    close(fd);
    return code;
}

enum mcomp_status health_fetch(const struct run_instance *instance, uint32_t timeout_ms, struct health_report *report,
                               struct err *err)
{
    if (fetch_report(instance, timeout_ms, report, &(struct ucred){0}, err) == MCOMP_OK)
        return MCOMP_OK;
    err->code = err->code == MCOMP_NOT_FOUND ? MCOMP_UNAVAILABLE : err->code;
    return err->code;
}

enum mcomp_status health_signal(const struct run_instance *instance, int number, uint32_t timeout_ms, struct err *err)
{
    struct health_report report = {0};
    struct ucred first = {0}, now = {0};
    enum mcomp_status code = fetch_report(instance, timeout_ms, &report, &first, err);
    if (code != MCOMP_OK)
        return code == MCOMP_NOT_FOUND && number == SIGTERM ? MCOMP_OK : code;
    if (first.pid <= 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "'mcomp run' is in another container: run this command there");
    if (kill(first.pid, number) != 0)
        return err_sys(err, errno, "cannot signal process %d", (int)first.pid);
    for (;; (void)poll(NULL, 0, POLL_INTERVAL_MS)) {
        code = fetch_report(instance, timeout_ms, &report, &now, err);
        if (code == MCOMP_UNAVAILABLE) /* it may have exited with this connection pending */
            code = fetch_report(instance, timeout_ms, &report, &now, err);
        if (code != MCOMP_OK)
            return code == MCOMP_NOT_FOUND && number == SIGTERM ? MCOMP_OK : code;
        if (now.pid != first.pid || (number == SIGHUP && !memchr(report.state, HEALTH_LEAVING, sizeof report.state)))
            return MCOMP_OK;
    }
}

/* ---- readiness ---- */

/** What a check requires of a process of a node with two copies. */
enum copy_demand {
    DEMAND_CURRENT, /* it is the primary, or a backup in sync */
    DEMAND_PAIRED,  /* both copies are in sync */
    DEMAND_PRIMARY  /* both are in sync, and it is the primary */
};

/** Also fills *state. */
static enum mcomp_status check_server(struct mcomp *grid, const struct config *config, uint32_t node,
                                      enum copy_demand demand, struct process_state *state, uint32_t timeout_ms,
                                      struct err *err)
{
    const struct mcomp_copy_state *copy = &state->copy;
    if (process_query(grid, node, state, timeout_ms) != MCOMP_OK)
        return err_set(err, state->error.status, "%s", state->error.text);
    if (state->status.restore_state != MCOMP_RESTORE_STATE_NONE)
        return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " waits for its data to be restored: see 'mcomp doctor'",
                       node);
    if (demand == DEMAND_PRIMARY && copy->role == MCOMP_COPY_ROLE_BACKUP)
        return err_set(err, MCOMP_UNAVAILABLE,
                       "node %" PRIu32 " has two copies, and is about to fail back: wait for that", node);
    bool may_be_alone = config->copies < 2 || (demand == DEMAND_CURRENT && copy->role == MCOMP_COPY_ROLE_PRIMARY);
    if (!may_be_alone && copy->role != MCOMP_COPY_ROLE_BACKUP && !process_has_backup(state))
        return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " has one copy: %s", node, copy->text);
    if (config->journal.mode != CONFIG_JOURNAL_OFF && state->journal.state != MCOMP_JOURNAL_STATE_WHOLE)
        return err_set(err, MCOMP_UNAVAILABLE, "the journal of node %" PRIu32 " is incomplete: %s", node,
                       state->journal.text);
    return MCOMP_OK;
}

enum mcomp_status health_check_server(struct mcomp *grid, const struct config *config, uint32_t node,
                                      uint32_t timeout_ms, struct err *err)
{
    struct process_state state;
    return check_server(grid, config, node, DEMAND_PAIRED, &state, timeout_ms, err);
}

/** Makes the next handle use a node's certificate, if the grid has TLS. */
static enum mcomp_status select_certificate(const struct config *config, uint32_t node, struct err *err)
{
    struct tls_context_files files;
    if (!config->security.on)
        return MCOMP_OK;
    enum mcomp_status code = tls_files_locate_node(&files, config, node, err);
    if (code == MCOMP_OK && (setenv("MCOMP_CERT", files.cert, 1) != 0 || setenv("MCOMP_KEY", files.key, 1) != 0))
        return err_sys(err, errno, "cannot select %s", files.cert);
    return code;
}

static enum mcomp_status check_daemon(const struct config *config, struct daemon_id daemon, enum health_state state,
                                      bool was_settled, uint32_t timeout_ms, struct err *err)
{
    const struct mcomp_options options = {.client_name = "mcomp run", .remote_only = 1};
    struct mcomp_error error = {0};
    struct mcomp *grid;
    if (state != HEALTH_STARTED)
        return err_set(err, MCOMP_UNAVAILABLE, "it is %s: see the log",
                       state == HEALTH_STARTING ? "starting" : "not running");
    if (daemon.is_snapd)
        return MCOMP_OK;
    enum mcomp_status code = select_certificate(config, daemon.node, err);
    if (code != MCOMP_OK)
        return code;
    code = config->copies > 1 ? mcomp_open_processes(&grid, config->path, daemon.is_second, &options, &error)
                              : mcomp_open(&grid, config->path, &options, &error);
    if (code != MCOMP_OK)
        return err_set(err, code, "%s", error.text);
    const struct config_endpoint *address = process_get_address(config, daemon);
    /* The failback shows that DNS caches have this machine's address, so that it can take over from the next one. */
    bool needs_failback = !daemon.is_second && address && resolver_may_move(address);
    enum copy_demand demand = needs_failback ? DEMAND_PRIMARY : DEMAND_PAIRED;
    struct process_state process;
    code = check_server(grid, config, daemon.node, was_settled ? DEMAND_CURRENT : demand, &process, timeout_ms, err);
    if (code == MCOMP_OK && config->copies > 1 && !daemon.is_second)
        code = process_check_vote(&process, daemon.node, err);
    mcomp_close(grid);
    return code;
}

static enum mcomp_status check_daemons(const struct run_instance *instance, const struct health_report *report,
                                       bool was_settled, uint32_t timeout_ms, struct err *err)
{
    char name[DAEMON_NAME_BYTES];
    struct config config;
    bool has_daemons = false;
    enum mcomp_status code = config_load(&config, instance->config_path, NULL, err);
    for (uint32_t i = 0; code == MCOMP_OK && i < DAEMONS_MAX; i++) {
        if (report->state[i] == HEALTH_ELSEWHERE)
            continue;
        has_daemons = true;
        code = check_daemon(&config, process_get_daemon(i), (enum health_state)report->state[i], was_settled,
                            timeout_ms, err);
        if (code != MCOMP_OK)
            (void)err_wrap(err, code, "%s is not ready", process_format_daemon(process_get_daemon(i), name));
    }
    config_free(&config);
    return code != MCOMP_OK || has_daemons ? code : placement_explain_empty(instance->config_path, instance->host, err);
}

enum mcomp_status health_check_ready(const struct run_instance *instance, const struct health_report *report,
                                     uint32_t timeout_ms, struct err *err)
{
    return check_daemons(instance, report, false, timeout_ms, err);
}

enum mcomp_status health_check_settled(const struct run_instance *instance, uint32_t timeout_ms, struct err *err)
{
    struct health_report report = {0};
    struct ucred supervisor = {0};
    enum mcomp_status code = fetch_report(instance, timeout_ms, &report, &supervisor, err);
    if (code == MCOMP_OK)
        code = check_daemons(instance, &report, report.settling == HEALTH_SETTLED, timeout_ms, err);
    if (code == MCOMP_OK && report.settling == HEALTH_UNSETTLED && supervisor.pid > 0)
        (void)kill(supervisor.pid, SIGUSR1); /* on failure, the check stays strict */
    return code;
}
