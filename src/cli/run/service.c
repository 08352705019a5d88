/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/run/service.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "cli/run/placement.h"
#include "config/endpoint.h"
#include "config/exposure.h"
#include "config/file_status.h"
#include "config/metrics_port.h"
#include "net/daemon/notify.h"

#define TICK_MS 500
#define WATCHDOG_MS 60000u    /* unless the service manager has its own watchdog for this process */
#define STOP_GRACE_MS 300000u /* between SIGTERM and SIGKILL */
#define STABLE_MS 60000u      /* a daemon that has run for this long is restarted at once */
#define BACKOFF_MAX_MS 8000u  /* longest delay of a restart */
#define LOOKUP_MS 30000u      /* between lookups, since names and addresses can appear late */
#define EMPTY_LOOKUP_MS 2000u /* between lookups while no daemon belongs here */
#define NEVER UINT64_MAX

struct child {
    pid_t pid;                     /* 0 if not running */
    int notify_fd;                 /* receives its sd_notify(3) messages while it runs */
    bool has_started, is_stopping; /* it has sent READY=1, STOPPING=1 */
    bool has_ever_started;
    uint64_t start_at_ms; /* time of its last start, or of the next if it is not running */
    uint64_t kill_at_ms;  /* watchdog or shutdown deadline, or NEVER */
    uint64_t watchdog_ms, backoff_ms;
    struct config_endpoint address; /* at its last start */
    uint32_t metrics_port;          /* likewise, or 0 */
};

struct service {
    const struct run_instance *instance;
    const char *listen_host;
    struct daemon_programs programs;
    struct config config; /* the last usable version of the file */
    FILE *config_copy;    /* its text, in memory */
    bool is_file_usable;
    struct stat file; /* the file's status before it was last read */
    int signal_fd, health_fd;
    /* The clock of all deadlines. It skips the time in which this process was frozen, as by `docker pause`, because
     * the children were then frozen too. */
    uint64_t now_ms;
    uint64_t watchdog_ms;
    struct placement placement;
    /* DNS can block for minutes, so a child process computes the next placement, in this shared memory. */
    struct placement *lookup;
    pid_t lookup_pid; /* 0 if not running */
    uint64_t lookup_at_ms;
    bool has_reported_empty, is_stopping;
    bool was_settled;                /* see enum health_settling */
    bool is_reloading;               /* from SIGHUP until the placement is known */
    struct child child[DAEMONS_MAX]; /* indexed like process_get_daemon() */
};

const char *service_format_listen(const char *host, uint16_t port, char text[SERVICE_LISTEN_BYTES])
{
    snprintf(text, SERVICE_LISTEN_BYTES, strchr(host, ':') && host[0] != '[' ? "[%s]:%u" : "%s:%u", host, port);
    return text;
}

/* ---- starting ---- */

/** Returns a lower bound of the shared memory that a daemon has yet to allocate. */
static uint64_t count_unallocated_bytes(const struct config *config, struct daemon_id daemon)
{
    char path[PATH_MAX];
    struct stat info;
    snprintf(path, sizeof path, "/dev/shm/mcomp.%s.%" PRIu32 "%s", config->grid, daemon.node,
             daemon.is_second ? ".second" : "");
    uint64_t allocated = stat(path, &info) == 0 ? (uint64_t)info.st_blocks * 512 : 0;
    return daemon.is_snapd || allocated >= config->segment_size ? 0 : config->segment_size - allocated;
}

/** Checks that a new segment fits beside those that running servers have yet to allocate. Each server checks only its
 *  own, so two that start together could exhaust a memory limit, and the kernel would kill both. */
static enum mcomp_status check_memory(const struct service *self, struct daemon_id daemon, struct err *err)
{
    uint64_t own = count_unallocated_bytes(&self->config, daemon), others = 0;
    for (uint32_t i = 0; own && i < DAEMONS_MAX; i++)
        if (self->child[i].pid)
            others += count_unallocated_bytes(&self->config, process_get_daemon(i));
    return others ? memory_check(own + others, "creating this machine's segments", err) : MCOMP_OK;
}

/** Makes the daemon that replaces this process start with the last usable configuration. Returns false on failure. */
static bool pass_config_copy(const struct service *self)
{
    char path[32];
    snprintf(path, sizeof path, "/proc/self/fd/%d", fileno(self->config_copy));
    return fcntl(fileno(self->config_copy), F_SETFD, 0) == 0 && setenv(CONFIG_COPY_VARIABLE, path, 1) == 0;
}

/** Returns the metrics port that the configuration gives a daemon, or 0. */
static uint32_t get_metrics_port(const struct service *self, uint32_t index)
{
    struct daemon_id daemon = process_get_daemon(index);
    return daemon.is_snapd ? 0 : config_metrics_port(&self->config, daemon.node, daemon.is_second, true);
}

static bool is_metrics_port_free(const struct service *self, const char *host, uint32_t port)
{
    for (const struct child *child = self->child; child < self->child + DAEMONS_MAX; child++)
        if (child->pid && child->metrics_port == port && strcmp(child->address.host, host) == 0)
            return false;
    return port != 0;
}

/** A server that moves to this machine can be due a port that a running one still has. It then gets another of the
 *  machine's metrics ports. */
static uint32_t choose_metrics_port(const struct service *self, uint32_t index)
{
    const char *host = process_get_address(&self->config, process_get_daemon(index))->host;
    uint32_t port = get_metrics_port(self, index);
    if (!port || is_metrics_port_free(self, host, port))
        return port;
    for (uint32_t i = 0; i < DAEMONS_MAX; i++) {
        const struct config_endpoint *other = process_get_address(&self->config, process_get_daemon(i));
        if (other && strcmp(other->host, host) == 0 && is_metrics_port_free(self, host, get_metrics_port(self, i)))
            return get_metrics_port(self, i);
    }
    return port;
}

static _Noreturn void exec_child(const struct service *self, uint32_t index, int notify_fd)
{
    struct daemon_id daemon = process_get_daemon(index);
    /* A daemon that has never started gets the file, whose change may be the remedy. */
    bool needs_copy = !self->is_file_usable && self->child[index].has_ever_started;
    char fd[16], usec[32], listen[SERVICE_LISTEN_BYTES];
    snprintf(fd, sizeof fd, "%d", notify_fd);
    snprintf(usec, sizeof usec, "%" PRIu64, self->watchdog_ms * US_PER_MS);
    /* In its own process group, the daemon gets a terminal's Ctrl-C only once, from the supervisor. */
    if (setpgid(0, 0) != 0 || fcntl(notify_fd, F_SETFD, 0) != 0 || setenv(NOTIFY_FD_VARIABLE, fd, 1) != 0 ||
        setenv("WATCHDOG_USEC", usec, 1) != 0 || (needs_copy && !pass_config_copy(self))) {
        perror("cannot prepare a child process");
        _exit(EXIT_FAILURE);
    }
    uint16_t port = process_get_address(&self->config, daemon)->port;
    const char *host = self->listen_host;
    if (!host && self->placement.is_isolated && self->config.security.on)
        host = "0.0.0.0";
    uint32_t metrics_port = choose_metrics_port(self, index);
    process_exec_daemon(&self->programs, self->instance->config_path, daemon,
                        host ? service_format_listen(host, port, listen) : NULL,
                        metrics_port == get_metrics_port(self, index) ? 0 : metrics_port);
}

static enum mcomp_status fork_child(struct service *self, uint32_t index, struct err *err)
{
    int fds[2];
    if (socketpair(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0, fds) != 0)
        return err_sys(err, errno, "cannot create a socket");
    pid_t pid = process_fork();
    if (pid == 0)
        exec_child(self, index, fds[1]);
    int reason = errno;
    close(fds[1]);
    if (pid < 0) {
        close(fds[0]);
        return err_sys(err, reason, "cannot create a process");
    }
    self->child[index] = (struct child){.pid = pid,
                                        .notify_fd = fds[0],
                                        .address = *process_get_address(&self->config, process_get_daemon(index)),
                                        .metrics_port = choose_metrics_port(self, index),
                                        .has_ever_started = self->child[index].has_ever_started,
                                        .start_at_ms = self->now_ms,
                                        .kill_at_ms = NEVER,
                                        .watchdog_ms = self->watchdog_ms,
                                        .backoff_ms = self->child[index].backoff_ms};
    return MCOMP_OK;
}

static void schedule_restart(const struct service *self, struct child *child, const struct err *reason)
{
    log_line(LOG_WARN, "run", "restart", "", "%s; starting it again in %" PRIu64 " ms", reason->text,
             child->backoff_ms);
    child->start_at_ms = self->now_ms + child->backoff_ms;
    if (child->backoff_ms < BACKOFF_MAX_MS)
        child->backoff_ms = child->backoff_ms ? 2 * child->backoff_ms : TICK_MS;
}

static void start_child(struct service *self, uint32_t index)
{
    struct daemon_id daemon = process_get_daemon(index);
    char name[DAEMON_NAME_BYTES], keys[32];
    struct err err;
    process_format_daemon(daemon, name);
    if (check_memory(self, daemon, &err) != MCOMP_OK || fork_child(self, index, &err) != MCOMP_OK) {
        (void)err_wrap(&err, err.code, "cannot start %s", name);
        schedule_restart(self, &self->child[index], &err);
        return;
    }
    snprintf(keys, sizeof keys, "pid=%d", (int)self->child[index].pid);
    log_line(LOG_INFO, "run", "start", keys, "started %s", name);
}

static bool should_run(const struct service *self, uint32_t index)
{
    return !self->is_stopping && self->placement.is_local[index] &&
           process_get_address(&self->config, process_get_daemon(index));
}

/* ---- the configuration ---- */

/** Returns true if the configuration file has changed since the last call. */
static bool poll_file(struct service *self)
{
    struct stat before = self->file, *now = &self->file;
    if (!config_stat(self->instance->config_path, now))
        *now = (struct stat){0};
    return now->st_ino != before.st_ino || now->st_size != before.st_size ||
           now->st_ctim.tv_sec != before.st_ctim.tv_sec || now->st_ctim.tv_nsec != before.st_ctim.tv_nsec;
}

/** Returns true if the path is a mounted ConfigMap. Kubernetes updates that atomically, and sends no signal. */
static bool is_config_map(const char *path)
{
    char link[PATH_MAX];
    snprintf(link, sizeof link, "%s/..data", path);
    return access(link, F_OK) == 0;
}

static bool has_same_layout(const struct config *a, const struct config *b)
{
    return strcmp(a->grid, b->grid) == 0 && a->segment_size == b->segment_size && a->nodes == b->nodes &&
           a->copies == b->copies;
}

/** Replaces self->config and its copy, if the file is usable. */
static enum mcomp_status load_config(struct service *self, struct err *err)
{
    const char *path = self->instance->config_path;
    struct config fresh;
    int fd = memfd_create("mcomp.cfg", MFD_CLOEXEC);
    FILE *copy = fd < 0 ? NULL : fdopen(fd, "w");
    if (!copy) {
        (void)err_sys(err, errno, "cannot keep a copy of %s", path);
        if (fd >= 0)
            close(fd);
        return err->code;
    }
    enum mcomp_status code = config_load_from(&fresh, path, path, copy, err);
    if (code == MCOMP_OK && !placement_is_empty(&self->placement) && !has_same_layout(&fresh, &self->config))
        code = err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s has another grid, segment_size, nodes or copies: restart 'mcomp run' to apply it", path);
    self->is_file_usable = code == MCOMP_OK;
    if (code != MCOMP_OK) {
        config_free(&fresh);
        fclose(copy);
        return code;
    }
    config_free(&self->config);
    if (self->config_copy)
        fclose(self->config_copy);
    self->config = fresh;
    self->config_copy = copy;
    self->lookup_at_ms = 0;
    return MCOMP_OK;
}

static void reread_config(struct service *self)
{
    struct err err;
    if (load_config(self, &err) != MCOMP_OK)
        log_line(LOG_WARN, "run", "config", "", "%s. All processes keep the previous settings, even if they crash",
                 err.text);
}

static void start_lookup(struct service *self)
{
    *self->lookup = self->placement;
    self->lookup_at_ms = self->now_ms + (placement_is_empty(&self->placement) ? EMPTY_LOOKUP_MS : LOOKUP_MS);
    pid_t pid = process_fork();
    if (pid == 0) {
        close(self->health_fd);
        placement_update(self->lookup, &self->config, self->instance->host);
        if (!self->listen_host)
            placement_check_isolation(self->lookup, &self->config);
        _exit(EXIT_SUCCESS);
    }
    self->lookup_pid = MAX(pid, 0);
}

static void expect_exit(const struct service *self, struct child *child)
{
    if (!child->is_stopping)
        child->kill_at_ms = self->now_ms + STOP_GRACE_MS;
    child->is_stopping = true;
}

/** Returns true if a daemon is running, and the configuration now gives it another host. */
static bool has_moved(const struct service *self, uint32_t index)
{
    const struct config_endpoint *address = process_get_address(&self->config, process_get_daemon(index));
    return self->child[index].pid && address && strcmp(address->host, self->child[index].address.host) != 0;
}

/** Stops the daemons that have moved to another machine, unless they have the only copy. A loopback address stands for
 *  another machine in a trial, and the data follows. */
static void stop_moved_children(struct service *self)
{
    char name[DAEMON_NAME_BYTES];
    for (uint32_t i = 0; i < DAEMONS_MAX; i++) {
        const struct config_endpoint *address = process_get_address(&self->config, process_get_daemon(i));
        if (!has_moved(self, i) || self->child[i].is_stopping ||
            (!endpoint_is_loopback(address) && (self->config.copies < 2 || self->lookup->is_local[i])))
            continue;
        log_line(LOG_INFO, "run", "stop", "", "stopping %s, which has moved to %s",
                 process_format_daemon(process_get_daemon(i), name), address->host);
        kill(self->child[i].pid, SIGTERM);
        expect_exit(self, &self->child[i]);
    }
}

/** Applies the result of a lookup. One that was killed has only left some entries unchanged. */
static void finish_lookup(struct service *self)
{
    char name[DAEMON_NAME_BYTES];
    struct err err;
    self->lookup_pid = 0;
    if (self->is_stopping)
        return;
    if (self->is_reloading && self->lookup_at_ms) { /* else the lookup has used an older file */
        self->is_reloading = false;
        stop_moved_children(self);
    }
    for (uint32_t i = 0; i < DAEMONS_MAX; i++)
        if (self->child[i].pid && !self->child[i].is_stopping && self->placement.is_local[i] &&
            !self->lookup->is_local[i])
            log_line(LOG_WARN, "run", "config", "", "%s no longer belongs on this machine: %s 'mcomp run' to stop it",
                     process_format_daemon(process_get_daemon(i), name),
                     self->config.copies > 1 && has_moved(self, i) ? "reload" : "restart");
    if (self->lookup->is_isolated && !self->placement.is_isolated)
        log_line(LOG_WARN, "run", "listen", "",
                 "this machine's name resolves to a loopback address, which the other machines cannot reach: %s",
                 self->config.security.on
                     ? "its processes will listen on all addresses instead"
                     : "correct /etc/hosts, or set MCOMP_LISTEN=0.0.0.0 if only trusted machines can reach the ports");
    self->placement = *self->lookup;
    bool is_empty = placement_is_empty(&self->placement);
    if (is_empty && !self->has_reported_empty) {
        (void)placement_explain_empty(self->instance->config_path, self->instance->host, &err);
        log_line(LOG_WARN, "run", "config", "", "%s. Waiting for it", err.text);
    }
    self->has_reported_empty = is_empty;
}

/* ---- events ---- */

/** Reads a running child's messages. As in systemd, its watchdog starts with READY=1, so that creating a segment
 *  or replaying a journal may take any time. */
static void read_notifications(struct service *self, uint32_t index)
{
    static const char period_key[] = "WATCHDOG_USEC=";
    struct child *child = &self->child[index];
    char text[256];
    for (ssize_t bytes; (bytes = recv(child->notify_fd, text, sizeof text - 1, MSG_DONTWAIT)) > 0;) {
        text[bytes] = '\0';
        const char *period = strstr(text, period_key);
        if (period)
            child->watchdog_ms = strtoull(period + strlen(period_key), NULL, 10) / US_PER_MS;
        child->has_started |= strstr(text, "READY=1") != NULL;
        child->has_ever_started |= child->has_started;
        if (strstr(text, "STOPPING=1"))
            expect_exit(self, child);
        if (child->has_started && !child->is_stopping)
            child->kill_at_ms = self->now_ms + child->watchdog_ms;
    }
}

static void handle_exit(struct service *self, uint32_t index, int status)
{
    struct child *child = &self->child[index];
    char name[DAEMON_NAME_BYTES];
    struct err err;
    read_notifications(self, index);
    close(child->notify_fd);
    child->pid = 0;
    if (self->now_ms - child->start_at_ms >= STABLE_MS)
        child->backoff_ms = 0;
    process_describe_exit(process_format_daemon(process_get_daemon(index), name), status, &err);
    if (should_run(self, index))
        schedule_restart(self, child, &err);
    else
        log_line(status == 0 ? LOG_INFO : LOG_WARN, "run", "exit", "", "%s", err.text);
}

/** Collects all children that have exited, including the orphans that process 1 of a container inherits.
 *  Resumes those that are suspended during shutdown. */
static void reap_children(struct service *self)
{
    int status;
    for (pid_t pid; (pid = waitpid(-1, &status, WNOHANG | WUNTRACED)) > 0;) {
        if (WIFSTOPPED(status)) {
            if (self->is_stopping)
                kill(pid, SIGCONT);
            continue;
        }
        if (pid == self->lookup_pid)
            finish_lookup(self);
        for (uint32_t i = 0; i < DAEMONS_MAX; i++)
            if (self->child[i].pid == pid)
                handle_exit(self, i, status);
    }
}

static void signal_children(const struct service *self, int number)
{
    for (uint32_t i = 0; i < DAEMONS_MAX; i++)
        if (self->child[i].pid)
            kill(self->child[i].pid, number);
}

/** Stops all daemons at once: the two copies of a node stay in sync only if they stop together. */
static void stop_children(struct service *self)
{
    self->is_stopping = true;
    /* Send SIGCONT first. If it reached an exiting daemon, it could cancel LeakSanitizer's SIGSTOP and hang it. */
    signal_children(self, SIGCONT);
    signal_children(self, SIGTERM);
    if (self->lookup_pid)
        kill(self->lookup_pid, SIGKILL);
    for (uint32_t i = 0; i < DAEMONS_MAX; i++)
        expect_exit(self, &self->child[i]);
    notify_send("STOPPING=1");
    log_line(LOG_INFO, "run", "stop", "", "stopping all processes");
}

static void read_signals(struct service *self)
{
    struct signalfd_siginfo info;
    while (read(self->signal_fd, &info, sizeof info) == (ssize_t)sizeof info) {
        if (info.ssi_signo == SIGCHLD || self->is_stopping)
            continue;
        if (info.ssi_signo == SIGUSR1) {
            self->was_settled = true;
        } else if (info.ssi_signo == SIGHUP) {
            reread_config(self);
            self->is_reloading |= self->is_file_usable;
            signal_children(self, SIGHUP);
        } else {
            stop_children(self);
        }
    }
}

static void report_health(const struct service *self)
{
    struct health_report report = {.settling = self->was_settled ? HEALTH_SETTLED : HEALTH_UNSETTLED};
    for (uint32_t i = 0; i < DAEMONS_MAX; i++) {
        const struct child *child = &self->child[i];
        if (has_moved(self, i) && (self->is_reloading || child->is_stopping))
            report.state[i] = HEALTH_LEAVING;
        else if (self->placement.is_local[i])
            report.state[i] = !child->pid || child->is_stopping ? HEALTH_DOWN
                              : child->has_started              ? HEALTH_STARTED
                                                                : HEALTH_STARTING;
    }
    health_respond(self->health_fd, &report);
}

/* ---- the main loop ---- */

/** Starts the daemons that are due, and kills those that have missed their deadline. Returns true if any is running. */
static bool check_children(struct service *self)
{
    char name[DAEMON_NAME_BYTES];
    bool is_any_running = false;
    for (uint32_t i = 0; i < DAEMONS_MAX; i++) {
        struct child *child = &self->child[i];
        if (!child->pid && should_run(self, i) && self->now_ms >= child->start_at_ms)
            start_child(self, i);
        if (!child->pid)
            continue;
        is_any_running = true;
        read_notifications(self, i);
        if (self->now_ms < child->kill_at_ms)
            continue;
        kill(child->pid, SIGKILL);
        child->kill_at_ms = NEVER;
        log_line(LOG_ERROR, "run", "watchdog", "", "%s %s: killing it",
                 process_format_daemon(process_get_daemon(i), name),
                 child->is_stopping ? "does not stop" : "makes no progress");
    }
    return is_any_running;
}

static void supervise(struct service *self)
{
    struct pollfd fds[] = {{.fd = self->signal_fd, .events = POLLIN}, {.fd = self->health_fd, .events = POLLIN}};
    uint64_t clock_ms = clock_mono_ns() / NS_PER_MS, ping_at_ms = 0;
    notify_ready(); /* the daemons may wait for other machines, which `systemctl start` must not */
    while (check_children(self) || self->lookup_pid || !self->is_stopping) {
        if (fds[1].revents)
            report_health(self);
        if (!self->is_stopping && !self->lookup_pid && self->now_ms >= self->lookup_at_ms)
            start_lookup(self);
        if (self->now_ms >= ping_at_ms) {
            notify_send("WATCHDOG=1");
            ping_at_ms = self->now_ms + self->watchdog_ms / 8;
        }
        (void)poll(fds, sizeof fds / sizeof *fds, TICK_MS);
        uint64_t elapsed_ms = clock_mono_ns() / NS_PER_MS - clock_ms;
        clock_ms += elapsed_ms;
        self->now_ms += MIN(elapsed_ms, TICK_MS);
        read_signals(self);
        reap_children(self);
        if (!poll_file(self))
            continue;
        reread_config(self);
        if (self->is_file_usable && !self->is_stopping && is_config_map(self->instance->config_path))
            signal_children(self, SIGHUP);
    }
}

/** Acquires what the main loop needs. The descriptors and the mapping stay until the process exits. */
static enum mcomp_status open_service(struct service *self, const struct config_endpoint *listen_at, struct err *err)
{
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGCHLD);
    sigaddset(&signals, SIGHUP);
    sigaddset(&signals, SIGINT);
    sigaddset(&signals, SIGTERM);
    sigaddset(&signals, SIGUSR1);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    self->signal_fd = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK);
    self->lookup = mmap(NULL, sizeof *self->lookup, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (self->signal_fd < 0 || self->lookup == MAP_FAILED)
        return err_sys(err, errno, "cannot start");
    if (poll_file(self) && !S_ISREG(self->file.st_mode))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is not a regular file, which each process must read: name one with --config",
                       self->instance->config_path);
    if (load_config(self, err) != MCOMP_OK || exposure_check(&self->config, listen_at, err) != MCOMP_OK ||
        process_find_programs(&self->programs, err) != MCOMP_OK || log_open("mcomp", LOG_INFO, NULL, err) != MCOMP_OK)
        return err->code;
    return health_listen(self->instance, &self->health_fd, err);
}

enum mcomp_status service_run(const struct run_instance *instance, const struct config_endpoint *listen_at,
                              struct err *err)
{
    struct service *self = calloc(1, sizeof *self);
    if (!self)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    self->instance = instance;
    self->listen_host = listen_at ? listen_at->host : NULL;
    self->watchdog_ms = notify_watchdog_s() > 0 ? (uint64_t)(notify_watchdog_s() * 1000) : WATCHDOG_MS;
    enum mcomp_status code = open_service(self, listen_at, err);
    if (code == MCOMP_OK)
        supervise(self);
    if (self->config_copy)
        fclose(self->config_copy);
    config_free(&self->config);
    free(self);
    return code;
}
