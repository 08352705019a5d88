/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/daemon.h"

#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/signals.h"
#include "base/units.h"
#include "config/compare.h"
#include "config/exposure.h"
#include "config/endpoint.h"
#include "config/file_status.h"
#include "net/daemon/deadline.h"
#include "net/daemon/outside_port.h"
#include "net/daemon/rights.h"
#include "net/tls/files.h"

/* ---- options ---- */

static const struct daemon_option common[] = {
    {"config", "=FILE", 'c', "configuration; default $MCOMP_CONFIG, ./mcomp.cfg, /etc/mcomp/mcomp.cfg"},
    {"node", "=I", 'n', "this node's number; default $MCOMP_NODE, else the node whose address is this machine's"},
    {"listen", "=HOST:PORT", 'a', "listen here instead of at the node's address; 0.0.0.0, [::] or * for all"},
    {"log", "=FILE", 'l', "append log lines to FILE instead of writing them to standard error"},
    {"log-level", "=LEVEL", 'v', "debug, info (default), warn or error"},
};
static const struct daemon_option last[] = {
    {"help", "", 'h', "print this help and exit"},
    {"version", "", 'V', "print the version and exit"},
};

#define COMMON (sizeof common / sizeof *common)
#define LAST (sizeof last / sizeof *last)
#define OWN_MAX 8u

static void print_options(const struct daemon_option *options, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        char label[64];
        if (!options[i].help)
            continue;
        snprintf(label, sizeof label, "--%s%s", options[i].name, options[i].value);
        printf("  %-18s %s\n", label, options[i].help);
    }
}

static void print_help(const struct daemon_program *program)
{
    printf("Usage: %s [--config FILE] [--node I] [OPTION]...\n%s\n\n", program->name, program->about);
    print_options(common, COMMON);
    print_options(program->options, program->option_count);
    print_options(last, LAST);
    printf("\n%s\n", program->notes);
}

int daemon_usage_error(const struct daemon_program *program, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    fprintf(stderr, "%s: ", program->name);
    vfprintf(stderr, format, args);
    fprintf(stderr, "; see %s --help\n", program->name);
    va_end(args);
    return DAEMON_EXIT_USAGE;
}

static int take(const struct daemon_program *program, struct daemon_options *options, char letter, const char *value)
{
    uint64_t number;
    struct err err;
    switch (letter) {
    case 'c':
        options->config_path = value;
        return DAEMON_GO_ON;
    case 'n':
        if (value[0] == '-' || units_parse_integer(value, &number, &err) != MCOMP_OK || number >= GRID_NODES_MAX)
            return daemon_usage_error(program, "--node=%s: expected the number of a node, 0 to 255", value);
        options->has_node = true;
        options->node = (uint32_t)number;
        return DAEMON_GO_ON;
    case 'a':
        if (endpoint_parse_listen(&options->listen, value, &err) != MCOMP_OK)
            return daemon_usage_error(program, "--listen: %s", err.text);
        return DAEMON_GO_ON;
    case 'l':
        options->log_path = value;
        return DAEMON_GO_ON;
    case 'v':
        if (!log_level_parse(value, &options->log_level))
            return daemon_usage_error(program, "--log-level=%s: expected debug, info, warn or error", value);
        return DAEMON_GO_ON;
    case 'h':
        print_help(program);
        return DAEMON_EXIT_OK;
    case 'V':
        printf("%s %s\n", program->name, MCOMP_VERSION);
        return DAEMON_EXIT_OK;
    case '?':
        return daemon_usage_error(program, "unknown option, or an option without its value");
    default:
        return program->take(program->arg, letter, value);
    }
}

static size_t add_long(struct option *out, const struct daemon_option *options, size_t count)
{
    for (size_t i = 0; i < count; i++)
        out[i] = (struct option){.name = options[i].name, .has_arg = options[i].value[0] ? required_argument : no_argument, .val = options[i].letter};
    return count;
}

int daemon_parse(const struct daemon_program *program, int argc, char **argv, struct daemon_options *options)
{
    MC_ASSERT(program->option_count <= OWN_MAX);
    struct option long_options[COMMON + OWN_MAX + LAST + 1] = {0};
    size_t count = add_long(long_options, common, COMMON);
    count += add_long(long_options + count, program->options, program->option_count);
    add_long(long_options + count, last, LAST);
    *options = (struct daemon_options){.log_level = LOG_INFO};
    bool seen[256] = {false};
    int letter;
    while ((letter = getopt_long(argc, argv, "c:n:hV", long_options, NULL)) != -1) {
        if (letter != '?' && seen[(unsigned char)letter])
            return daemon_usage_error(program, "option given twice: %s", argv[optind - 1]);
        seen[(unsigned char)letter] = true;
        int code = take(program, options, (char)letter, optarg);
        if (code != DAEMON_GO_ON)
            return code;
    }
    if (optind < argc)
        return daemon_usage_error(program, "unexpected argument \"%s\"", argv[optind]);
    return DAEMON_GO_ON;
}

/* ---- configuration and log ---- */

static enum mcomp_status load(const struct daemon_options *options, struct config *config, uint32_t *node, struct err *err)
{
    const char *path = options->config_path, *copy = getenv(CONFIG_COPY_VARIABLE);
    enum mcomp_status code = path && copy ? config_load_from(config, path, copy, NULL, err) : config_load(config, path, stderr, err);
    if (code != MCOMP_OK)
        return code;
    if (options->has_node) {
        *node = options->node;
        if (*node >= config_listed_nodes(config))
            code = err_set(err, MCOMP_INVALID_ARGUMENT, "--node %u: %s defines nodes 0 to %u; to add one, append an added_node section", *node,
                           config->path, config_listed_nodes(config) - 1);
    } else {
        code = config_self(config, node, err);
    }
    if (code != MCOMP_OK)
        config_free(config);
    return code;
}

/** libev has no other way to say that it cannot go on, and would end the process without a word to the log. */
static void no_loop(const char *what)
{
    struct err err;
    err_sys(&err, errno, "%s", what);
    log_err(LOG_ERROR, "main", "loop", "", &err);
    _exit(DAEMON_EXIT_FAILED);
}

enum mcomp_status daemon_configure(const struct daemon_program *program, const struct daemon_options *options, struct config *config, uint32_t *node)
{
    struct err err;
    ev_set_syserr_cb(no_loop);
    enum mcomp_status code = log_open(program->name, options->log_level, options->log_path, &err);
    if (code == MCOMP_OK)
        code = load(options, config, node, &err);
    if (code == MCOMP_OK) {
        char role[64];
        snprintf(role, sizeof role, "%s-%u", program->name, *node);
        code = log_open(role, options->log_level, options->log_path, &err);
        if (code != MCOMP_OK)
            config_free(config);
    }
    if (code != MCOMP_OK) {
        log_err(LOG_ERROR, "main", "start", "", &err);
        return code;
    }
    char advice[ERR_TEXT_BYTES];
    for (size_t i = 0; config_advice(config, i, advice); i++)
        log_line(LOG_WARN, "main", "config", "", "%s", advice);
    return code;
}

/* ---- certificates ---- */

/** Whoever reads the key can pass for this node. It may be a group's, as in containers. */
static void look_at_key(const char *op)
{
    struct stat info;
    struct tls_context_files files;
    tls_context_get_files(tls_context_get_default(), &files);
    if (stat(files.key, &info) == 0 && info.st_mode & S_IROTH)
        log_line(LOG_WARN, "secure", op, "", "every user of this machine can read %s, and so pass for this node: run 'chmod o= %s'", files.key, files.key);
}

/** The server goes on with a certificate that nobody accepts: the clock may be put right, or new files may come. */
static void log_certificate(const char *op)
{
    struct identity self;
    struct err err;
    char text[IDENTITY_TEXT_BYTES], end[CLOCK_TEXT_BYTES];
    look_at_key(op);
    tls_context_get_identity(tls_context_get_default(), &self);
    if (tls_context_check_dates(tls_context_get_default(), &err) != MCOMP_OK)
        log_err(LOG_ERROR, "secure", op, "", &err);
    else
        log_line(LOG_INFO, "secure", op, "", "every connection has TLS; the certificate of %s expires at %s", identity_text(&self, text),
                 clock_format_utc((uint64_t)self.not_after_s * 1000000000u, end));
}

#define CERTIFICATE_POLL_S 2.

/** Of the whole process, like its context. */
static struct {
    const struct config *config; /* borrowed: as the process began */
    struct config_self self;
    ev_timer poll;         /* checks the certificate files for changes */
    uint32_t failed_polls; /* consecutive polls that found unusable files */
    uint64_t ca_hash;      /* hash of the CAs against which the open connections have been checked */
    bool is_public;        /* other machines can connect */
} secured;

enum mcomp_status daemon_secure(const struct config *config, uint32_t node)
{
    struct tls_context *context;
    struct err err;
    if (config->security.on)
        tls_context_disable_exit_handler();
    enum mcomp_status code = tls_files_open_node(&context, config, node, &err);
    if (code != MCOMP_OK) {
        log_err(LOG_ERROR, "secure", "start", "", &err);
        return code;
    }
    tls_context_set_default(context);
    secured.config = config;
    secured.self.node = node;
    if (!context)
        return MCOMP_OK;
    secured.ca_hash = tls_context_get_ca_hash(context);
    log_certificate("start");
    return MCOMP_OK;
}

/** Those that mcomp.cfg names now; as before if it has errors, of which rights_reload() tells. */
static enum mcomp_status find_files(struct tls_context_files *files, struct err *err)
{
    struct config config;
    enum mcomp_status code = MCOMP_OK;
    tls_context_get_files(tls_context_get_default(), files);
    if (config_load_again(&config, secured.config->path, NULL) != MCOMP_OK)
        return code;
    if (config.security.on && strcmp(config.grid, secured.config->grid) == 0)
        code = tls_files_locate_node(files, &config, secured.self.node, err);
    config_free(&config);
    return code;
}

static void reload_certificate(void)
{
    struct tls_context_files files;
    struct err err;
    if (!tls_context_get_default())
        return;
    if (find_files(&files, &err) == MCOMP_OK && tls_context_reload(tls_context_get_default(), &files, &err) == MCOMP_OK) {
        log_certificate("reload");
        return;
    }
    tls_context_set_revoked(tls_context_get_default(), files.revoked); /* revocations apply even if the files do not */
    err_append(&err, ". The certificate that was read before stays in use");
    log_err(LOG_ERROR, "secure", "reload", "", &err);
}

/** Has the open connections checked again if the CA file in effect has changed. */
static void handle_new_ca(const struct daemon_signals *signals)
{
    struct tls_context *context = tls_context_get_default();
    if (!context || tls_context_get_ca_hash(context) == secured.ca_hash)
        return;
    secured.ca_hash = tls_context_get_ca_hash(context);
    rights_invalidate();
    signals->recheck(signals->arg);
}

/** Loads certificate files that have changed. Kubernetes replaces those of a Secret without any signal. */
static void poll_certificate_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct tls_context *context = tls_context_get_default();
    struct err err;
    struct identity before, after;
    tls_context_get_identity(context, &before);
    if (tls_context_refresh(context, &err) == MCOMP_OK) {
        secured.failed_polls = 0;
        handle_new_ca(watcher->data);
        tls_context_get_identity(context, &after);
        if (strcmp(before.serial, after.serial) != 0)
            log_certificate("renew");
    } else if (++secured.failed_polls == 2) { /* the first poll may have come between the copies of a certificate and its key */
        log_line(LOG_WARN, "secure", "renew", "", "%s. The previous certificate remains in use", err.text);
    }
}

const struct config_endpoint *daemon_listen_at(const struct daemon_options *options, const struct config_endpoint *own)
{
    return options->listen.host[0] ? &options->listen : own;
}

enum mcomp_status daemon_bind(struct listener *listener, enum config_process process, const struct config_endpoint *listen_at, struct err *err)
{
    const struct config_node *outside = secured.config ? config_outside_addresses(secured.config, secured.self.node) : NULL;
    secured.self.process = process;
    if (outside)
        secured.self.outside = *config_endpoint_of(outside, process);
    enum mcomp_status code = listener_bind(listener, listen_at, err);
    if (code != MCOMP_OK)
        return code;
    listener->is_private = getenv(DAEMON_PRIVATE_VARIABLE) != NULL;
    const struct config_endpoint *exposed = listener_is_public(listener) ? listen_at : &secured.self.outside;
    if (secured.self.outside.port && (code = outside_port_bind(listener, secured.config, listen_at, &secured.self.outside, err)) != MCOMP_OK)
        err_wrap(err, code, "outside_%s = %s", config_address_keys[process], secured.self.outside.text);
    else if (secured.config && !exposure_is_allowed(secured.config) && listener_is_public(listener))
        code = exposure_refuse(secured.config, exposed->text, err);
    if (code != MCOMP_OK)
        listener_close(listener);
    secured.is_public = code == MCOMP_OK && listener_is_public(listener);
    return code;
}

void daemon_need_descriptors(uint32_t wanted, const char *remedy)
{
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) < 0 || limit.rlim_cur >= wanted)
        return;
    limit.rlim_cur = wanted < limit.rlim_max ? wanted : limit.rlim_max;
    (void)setrlimit(RLIMIT_NOFILE, &limit);
    if (limit.rlim_cur < wanted) {
        char keys[64];
        snprintf(keys, sizeof keys, "limit=%" PRIu64 " wanted=%" PRIu32, (uint64_t)limit.rlim_cur, wanted);
        log_line(LOG_WARN, "main", "start", keys, "%s", remedy);
    }
}

/* ---- signals ---- */

void daemon_block_signals(void)
{
    signals_block(NULL);
}

static void handle_stop(struct daemon_signals *signals, uint32_t number)
{
    deadline_begin_exit();
    log_line(LOG_INFO, "main", "stop", "", "received %s: finishing requests in progress", number == SIGINT ? "SIGINT" : "SIGTERM");
    signals->stop(signals->arg);
}

/** Warns of the changes to mcomp.cfg that a reload does not apply. Stops the process if it serves other machines without TLS, and the file no longer
 *  allows that. */
static void check_other_settings(struct daemon_signals *signals)
{
    struct config fresh;
    struct err err;
    char list[ERR_TEXT_BYTES];
    if (!secured.config)
        return;
    if (config_load_again(&fresh, secured.config->path, &err) != MCOMP_OK) {
        log_line(LOG_WARN, "main", "config", "", "%s. The settings stay as they were, and a restart would fail", err.text);
        return;
    }
    if (secured.is_public && !secured.config->security.on && !exposure_is_allowed(&fresh)) {
        (void)exposure_refuse(&fresh, "this process", &err);
        log_line(LOG_ERROR, "main", "stop", "", "stopping, because trusted_network was removed: %s", err.text);
        deadline_begin_exit();
        signals->stop(signals->arg);
    } else if (config_list_changes(secured.config, &fresh, &secured.self, list)) {
        log_line(LOG_WARN, "main", "config", "", "these changed settings take effect only when the servers and snapshot processes are restarted: %s", list);
    }
    config_free(&fresh);
}

static void handle_hangup(struct daemon_signals *signals)
{
    struct err err;
    if (log_reopen(&err) != MCOMP_OK)
        log_err(LOG_ERROR, "main", "reopen", "", &err);
    reload_certificate();
    if (signals->reopen)
        signals->reopen(signals->arg);
    if (rights_reload())
        signals->recheck(signals->arg);
    handle_new_ca(signals);
    check_other_settings(signals);
    log_line(LOG_INFO, "main", "reopen", "", "received SIGHUP: reopening the logs");
}

static void signal_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    struct signalfd_siginfo info;
    if (read(watcher->fd, &info, sizeof info) != (ssize_t)sizeof info)
        return;
    if (info.ssi_signo == SIGHUP)
        handle_hangup(watcher->data);
    else
        handle_stop(watcher->data, info.ssi_signo);
}

/* The signals stay blocked and are read from a descriptor. A handler would be less reliable: ThreadSanitizer defers handlers. */
void daemon_signals_start(struct daemon_signals *signals, struct ev_loop *loop)
{
    sigset_t handled;
    sigemptyset(&handled);
    sigaddset(&handled, SIGTERM);
    sigaddset(&handled, SIGINT);
    sigaddset(&handled, SIGHUP);
    int fd = signalfd(-1, &handled, SFD_NONBLOCK | SFD_CLOEXEC);
    if (fd < 0)
        no_loop("create a descriptor for signals");
    ev_io_init(&signals->watcher, signal_cb, fd, EV_READ);
    signals->watcher.data = signals;
    ev_io_start(loop, &signals->watcher);
    ev_timer_init(&secured.poll, poll_certificate_cb, CERTIFICATE_POLL_S, CERTIFICATE_POLL_S);
    secured.poll.data = signals;
    if (tls_context_get_default())
        ev_timer_start(loop, &secured.poll);
    pthread_sigmask(SIG_SETMASK, &handled, NULL);
}
