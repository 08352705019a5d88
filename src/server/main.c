/* SPDX-License-Identifier: Apache-2.0 */
/** mcompd: options, signals, order of start and end. */
#include <signal.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/log.h"
#include "base/signals.h"
#include "base/units.h"
#include "config/metrics_port.h"
#include "net/daemon/daemon.h"
#include "net/daemon/notify.h"
#include "net/daemon/rights.h"
#include "net/daemon/tls_accept.h"
#include "net/tls/context.h"
#include "server/conn/tenants.h"
#include "server/council/files.h"
#include "server/council/member.h"
#include "server/gateway/gateway.h"
#include "server/join/count_file.h"
#include "server/join/joiner.h"
#include "server/join/membership.h"
#include "server/journal/salvage.h"
#include "server/journal/startup.h"
#include "server/monitor/disk_probe.h"
#include "server/monitor/machine_status.h"
#include "server/process.h"
#include "server/recovery/state_file.h"
#include "server/replication/difference.h"
#include "server/replication/failover.h"
#include "server/server.h"
#include "server/standalone.h"
#include "storage/segment/segment.h"
#include "storage/snapshot/file.h"

#define OTHER_DESCRIPTORS (64u + TENANTS_RESERVED + TENANTS_EVICTING_MAX) /* besides max_connections; 64: listening sockets, loops, logs, the segment */

struct own_options {
    bool reset;
    bool salvage;
    bool second;
    const char *restore_path; /* NULL: none */
    const char *metrics_port; /* NULL: the configuration's */
};

static int take_option(void *arg, char letter, const char *value)
{
    struct own_options *own = arg;
    if (letter == 'r')
        own->reset = true;
    else if (letter == 'j')
        own->salvage = true;
    else if (letter == 's')
        own->second = true;
    else if (letter == 'R')
        own->restore_path = value;
    else
        own->metrics_port = value;
    return DAEMON_GO_ON;
}

/** Returns true under `mcomp run`, whose servers share one network namespace. */
static bool is_supervised(void)
{
    return getenv(NOTIFY_FD_VARIABLE) != NULL;
}

/** The port for metrics: what the command line says, else the configuration. UINT32_MAX: it says no port. */
static uint32_t pick_metrics_port(const struct own_options *own, const struct daemon_options *given, const struct config *config, uint32_t node)
{
    uint64_t port = own->second ? config->server.second_metrics_port : config->server.metrics_port;
    bool is_forwarded = given->listen.host[0] != 0 && !is_supervised(); /* as in a container, which has ports of its own */
    if (!is_forwarded)
        port = config_metrics_port(config, node, own->second, is_supervised());
    struct err ignored;
    if (own->metrics_port && (units_parse_integer(own->metrics_port, &port, &ignored) != MCOMP_OK || port > UINT16_MAX))
        return UINT32_MAX;
    return (uint32_t)port;
}

/* ---- serving ---- */

/** Until a signal ends it. */
static int serve_node(const struct config *config, uint32_t node, const struct daemon_options *given, const struct own_options *own, uint32_t metrics_port)
{
    const struct config_node *self = &config->node[node];
    const struct config_endpoint *listen_at = daemon_listen_at(given, own->second ? &self->second_address : &self->address);
    const struct failover_options role = {.config = config, .node = node, .side = own->second ? COUNCIL_SECOND : COUNCIL_HOME, .listen_at = listen_at,
                                      .restore_path = own->restore_path, .metrics_port = metrics_port};
    const struct standalone_options single = {.config = config, .node = node, .listen_at = listen_at, .restore_path = own->restore_path,
                                          .metrics_port = metrics_port};
    struct err err;
    server_choose_io_threads(config, own->second ? &self->second_address : &self->address);
    rights_init(config);
    machine_status_start(config, node, own->second, given->listen.host[0]);
    /* metrics have a door, too */
    uint32_t others = council_member_connections_max(config) + OTHER_DESCRIPTORS + (tls_context_get_default() ? 2 * TLS_ACCEPT_PENDING_MAX : 0);
    daemon_need_descriptors(config->server.max_connections + gateway_descriptors_max(config) + others,
                            "fewer file descriptors than max_connections needs: raise the hard limit or lower max_connections");
    enum mcomp_status code = membership_open(&(struct member){config, node, own->second, own->restore_path}, &err);
    if (code == MCOMP_OK)
        code = gateway_start(config, node, &err);
    if (code == MCOMP_OK)
        code = config->copies > 1 ? failover_run(&role, &err) : standalone_run(&single, &err);
    gateway_stop();
    joiner_stop();
    bool in_time = code != MCOMP_ABORTED || !signals_stop_pending();
    if (code != MCOMP_OK && in_time) {
        log_err(LOG_ERROR, "main", "start", "", &err);
        return DAEMON_EXIT_FAILED;
    }
    log_line(LOG_INFO, "main", "end", "", in_time ? "shut down cleanly; the segment stays" : "asked to end before it was ready");
    return DAEMON_EXIT_OK;
}

/* ---- other things to do ---- */

/** Returns true if this machine has a state directory, or snapshots that a new server would take for its own. */
static bool has_files(const struct config *config)
{
    struct snapshot_entry *entries;
    size_t count;
    struct err ignored; /* a server could not use these snapshots either */
    if (access(config->state, F_OK) == 0)
        return true;
    if (snapshot_list(config->snapshot.directory, config->grid, &entries, &count, &ignored) != MCOMP_OK)
        return false;
    free(entries);
    return count > 0;
}

static enum mcomp_status reset(const struct config *config, uint32_t node, bool second, struct err *err)
{
    const char *which = second ? "second copy" : "segment";
    if (node_journal_remove(config, node | (second ? JOURNAL_SECOND : 0), err) != MCOMP_OK) /* first, or a replay would bring the data back */
        return err->code;
    if (segment_remove(config->grid, node | (second ? SEGMENT_SECOND : 0), err) != MCOMP_OK)
        return err->code;
    /* Behind the bytes: if this ends in between, the next server finds bytes lost, which is the safe mistake. */
    if (state_file_remove(config->state, config->grid, node | (second ? STATE_FILE_SECOND : 0), err) != MCOMP_OK)
        return err_wrap(err, err->code, "the %s is deleted, but not the record that the node had data: the next server will report lost memory", which);
    if (count_file_remove(config, node, second, err) != MCOMP_OK || difference_remove_file(config, node, second, err) != MCOMP_OK)
        return err->code;
    if (has_files(config) && state_file_record_reset(config, node | (second ? STATE_FILE_SECOND : 0), err) != MCOMP_OK)
        return err_wrap(err, err->code, "the %s is deleted, but the next server would restore it from a snapshot: repeat the reset", which);
    log_line(LOG_INFO, "main", "reset", "", "the %s of node %u of grid \"%s\" is deleted", which, node, config->grid);
    return council_files_reset(config, node, second ? COUNCIL_SECOND : COUNCIL_HOME, err);
}

static int change_files(const struct config *config, uint32_t node, const struct own_options *own)
{
    struct err err;
    enum mcomp_status code = own->reset ? reset(config, node, own->second, &err)
                                        : journal_salvage(config, node | (own->second ? JOURNAL_SECOND : 0), stdout, &err);
    if (code == MCOMP_OK)
        return DAEMON_EXIT_OK;
    log_err(LOG_ERROR, "main", own->reset ? "reset" : "salvage", "", &err);
    return DAEMON_EXIT_FAILED;
}

int main(int argc, char **argv)
{
    static const struct daemon_option options[] = {{"reset", "", 'r', "delete this node's segment with all its data, and exit"},
                                                   {"salvage-journal", "", 'j', "keep the usable part of a damaged journal, say what is lost, and exit"},
                                                   {"restore", "=SNAPSHOT", 'R', "replace all data with that of a snapshot file, then serve"},
                                                   {"metrics-port", "=PORT", 'm', "serve GET /metrics on this port instead of metrics_port"},
                                                   {"second", "", 's', "run as the node's second process, for copies = 2"}};
    struct own_options own = {0};
    const struct daemon_program program = {
        .name = "mcompd",
        .about = "The memory server of one node of an mcomp grid.",
        .notes = "SIGTERM and SIGINT shut it down cleanly. SIGHUP reopens the logs, and reads certificates\n"
                 "and the rights of users again. The segment stays in shared memory when the server exits, and the next\n"
                 "one continues with it.\n"
                 "Exit status: 0 clean shutdown, 1 failed, 2 wrong usage.\n\n"
                 "Example: mcompd --config mcomp.cfg --node 0",
        .options = options,
        .option_count = sizeof options / sizeof *options,
        .take = take_option,
        .arg = &own,
    };
    struct daemon_options given;
    disk_probe_run_if_child(argc, argv);
    process_tune_malloc();
    int code = daemon_parse(&program, argc, argv, &given);
    if (code != DAEMON_GO_ON)
        return code;
    if (own.second && own.restore_path)
        return daemon_usage_error(&program, "--second cannot be combined with --restore, which is for the home process");
    if (own.second && !given.has_node)
        return daemon_usage_error(&program, "--second needs --node: this machine has the home process of another node, too");
    if (own.reset + own.salvage + (own.restore_path != NULL) > 1)
        return daemon_usage_error(&program, "--reset, --restore and --salvage-journal cannot be combined");
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a log file at its limit costs lines, not the server */
    struct config config;
    uint32_t node = 0;
    if (daemon_configure(&program, &given, &config, &node) != MCOMP_OK)
        return DAEMON_EXIT_FAILED;
    uint32_t metrics_port = pick_metrics_port(&own, &given, &config, node);
    if (metrics_port == UINT32_MAX) {
        config_free(&config);
        return daemon_usage_error(&program, "--metrics-port=%s: must be a port from 1 to 65535, or 0 for none", own.metrics_port);
    }
    if (own.second && config.copies < 2)
        code = daemon_usage_error(&program, "--second is for grids with copies = 2, and %s has one copy of each byte", config.path);
    else if (own.reset || own.salvage)
        code = change_files(&config, node, &own);
    else if (daemon_secure(&config, node) != MCOMP_OK)
        code = DAEMON_EXIT_FAILED;
    else
        code = serve_node(&config, node, &given, &own, metrics_port);
    machine_status_stop();
    if (gateway_has_busy_workers()) {
        fflush(NULL);
        _exit(code); /* skips OpenSSL's exit handler */
    }
    config_free(&config);
    return code;
}
