/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp-snapd: options, signals, order of start and end. */
#include <ev.h>
#include <inttypes.h>
#include <signal.h>
#include <stdatomic.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/priority.h"
#include "net/daemon/daemon.h"
#include "net/daemon/deadline.h"
#include "net/daemon/listener.h"
#include "net/daemon/notify.h"
#include "net/daemon/tls_accept.h"
#include "net/tls/context.h"
#include "snapd/conn.h"
#include "snapd/files/files.h"
#include "snapd/labels/labeler.h"
#include "snapd/labels/scrubber.h"
#include "snapd/labels/store.h"
#include "snapd/round/director.h"
#include "snapd/round/member.h"

#define OTHER_DESCRIPTORS 64u /* besides connections: listening sockets, loops, logs, the segment, files */

/** What the main loop's callbacks work with. Owner: serve(). */
struct running {
    struct snapd snapd;
    struct conns conns;
    struct listener listener;
    const struct config_endpoint *listen_at; /* borrowed */
    struct ev_loop *loop; /* borrowed */
};

static void stop(void *arg)
{
    struct running *running = arg;
    notify_send("STOPPING=1");
    listener_close(&running->listener);
    deadline_enter_wait("cancelling the current snapshot");
    director_begin_stop(running->snapd.director); /* its last messages come to this loop too, which ends when that is over */
}

static void recheck(void *arg)
{
    struct running *running = arg;
    conns_renew_rights(&running->conns);
}

static void answers_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct running *running = watcher->data;
    bool unused;
    conns_take_answers(&running->conns, inbox_take(&running->snapd.answers, &unused));
    if (atomic_load(&running->snapd.director_ended))
        ev_break(loop, EVBREAK_ALL);
}

/** Proves that the main loop is running. The other threads may wait for a disk for any time. */
static void watchdog_cb(struct ev_loop *loop UNUSED, ev_timer *watcher UNUSED, int events UNUSED)
{
    notify_send("WATCHDOG=1");
}

/** Serve until a signal ends it. */
static void run(struct running *running)
{
    struct snapd *snapd = &running->snapd;
    struct daemon_signals signals = {.stop = stop, .recheck = recheck, .arg = running};
    daemon_signals_start(&signals, running->loop);
    log_line(LOG_INFO, "main", "ready", "", "serving snapshots of node %" PRIu32 " of grid \"%s\" on %s%s", snapd->node, snapd->config->grid,
             running->listen_at->text, snapd->second ? ", beside its second process" : "");
    notify_ready();
    ev_timer watchdog;
    ev_timer_init(&watchdog, watchdog_cb, 0., notify_watchdog_s() / 8);
    ev_timer_again(running->loop, &watchdog); /* does nothing if the period is 0 */
    ev_run(running->loop, 0);
    ev_timer_stop(running->loop, &watchdog);
}

static void request_label_sync(struct snapd *snapd)
{
    labeler_wake(snapd->labeler);
}

static void request_retention(struct snapd *snapd)
{
    files_request_retention(snapd->files);
}

static enum mcomp_status start_threads(struct snapd *snapd, struct err *err)
{
    const struct label_store_callbacks callbacks = {.request_sync = request_label_sync, .request_retention = request_retention};
    enum mcomp_status code = label_store_create(&snapd->labels, snapd, callbacks, err);
    if (code == MCOMP_OK)
        code = labeler_create(&snapd->labeler, snapd, err);
    if (code == MCOMP_OK)
        code = member_start(&snapd->member, snapd, err);
    if (code == MCOMP_OK)
        code = files_start(&snapd->files, snapd, err);
    if (code == MCOMP_OK)
        code = director_start(&snapd->director, snapd, err);
    if (code == MCOMP_OK)
        code = scrubber_start(&snapd->scrubber, snapd, err);
    return code == MCOMP_OK ? labeler_start(snapd->labeler, err) : code;
}

/** This process's own address, and what it is called in mcomp.cfg. */
static const struct config_endpoint *own_address(const struct config *config, uint32_t node, bool second)
{
    return second ? &config->node[node].second_snapshot_address : &config->node[node].snapshot_address;
}

/** Every node must say where its snapshot process listens, or no round could have them all. */
static enum mcomp_status check_addresses(const struct config *config, uint32_t node, bool second, struct err *err)
{
    for (uint32_t i = 0; i < config_listed_nodes(config); i++)
        if (!config->node[i].snapshot_address.host[0] && (i < config->nodes || i == node))
            return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: node %" PRIu32 " has no snapshot_address: give each node one, as in node %" PRIu32
                           " { address = \"HOST:PORT\" snapshot_address = \"HOST:PORT\" }", config->path, i, i);
    if (second && !config->node[node].second_snapshot_address.host[0])
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: node %" PRIu32 " has no second_snapshot_address, at which this process is to listen: give it one",
                       config->path, node);
    return MCOMP_OK;
}

static enum mcomp_status serve(const struct config *config, uint32_t node, bool second, const struct daemon_options *options, struct err *err)
{
    struct running running = {.snapd = {.config = config, .node = node, .second = second},
                              .listen_at = daemon_listen_at(options, own_address(config, node, second)),
                              .loop = ev_default_loop(0)};
    struct snapd *snapd = &running.snapd;
    rights_init(config);
    struct listener_calls calls = {.serve = conns_serve, .admit = conns_admit, .refuse = conns_refuse, .arg = &running.conns};
    if (!running.loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot make the event loop");
    enum mcomp_status code = daemon_bind(&running.listener, second ? CONFIG_SECOND_SNAPSHOT : CONFIG_HOME_SNAPSHOT, running.listen_at, err);
    if (code != MCOMP_OK)
        return code;
    daemon_block_signals();
    board_open(&snapd->board, node, config);
    inbox_open(&snapd->answers, running.loop, answers_cb, &running);
    conns_open(&running.conns, snapd, running.loop);
    priority_expendable();
    priority_prompt(); /* all threads: between freeze and cut writers wait for them */
    if (!priority_probe())
        log_line(LOG_INFO, "main", "priority", "", "captures compete with other programs, because this process may not restore its priority afterwards "
                 "(grant CAP_SYS_NICE, or a limit for nice values of 20)");
    code = deadline_start(err);
    if (code == MCOMP_OK)
        code = start_threads(snapd, err);
    if (code == MCOMP_OK)
        code = listener_start(&running.listener, &calls, running.loop, err);
    if (code == MCOMP_OK)
        run(&running);
    listener_close(&running.listener);
    labeler_stop(snapd->labeler);
    director_stop(snapd->director);
    deadline_enter_wait("closing the snapshot files");
    scrubber_stop(snapd->scrubber);
    files_stop(snapd->files);
    labeler_free(snapd->labeler);
    label_store_free(snapd->labels);
    deadline_enter_wait("releasing the node's memory");
    member_stop(snapd->member);
    deadline_enter_work("exiting");
    conns_close(&running.conns);
    inbox_close(&snapd->answers);
    board_close(&snapd->board);
    return code;
}

static int take_option(void *arg, char letter UNUSED, const char *value UNUSED)
{
    *(bool *)arg = true;
    return DAEMON_GO_ON;
}

int main(int argc, char **argv)
{
    static const struct daemon_option own_options[] = {{"second", "", 's', "run beside the node's second server, for copies = 2"}};
    bool second = false;
    const struct daemon_program program = {
        .name = "mcomp-snapd",
        .about = "The snapshot process of one node of an mcomp grid.",
        .options = own_options,
        .option_count = sizeof own_options / sizeof *own_options,
        .take = take_option,
        .arg = &second,
        .notes = "SIGTERM and SIGINT shut it down cleanly. SIGHUP reopens the log, and reads certificates\n"
                 "and the rights of users again. However it ends, the node's memory server and its clients are not\n"
                 "affected.\n"
                 "Exit status: 0 clean shutdown, 1 failed, 2 wrong usage.\n\n"
                 "Example: mcomp-snapd --config mcomp.cfg --node 0",
    };
    struct daemon_options options;
    int exit_code = daemon_parse(&program, argc, argv, &options);
    if (exit_code != DAEMON_GO_ON)
        return exit_code;
    if (second && !options.has_node)
        return daemon_usage_error(&program, "--second needs --node: this machine has the home process of another node, too");
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a file that may not grow costs the round, like a full disk */
    struct config config;
    uint32_t node = 0;
    if (daemon_configure(&program, &options, &config, &node) != MCOMP_OK)
        return DAEMON_EXIT_FAILED;
    if (second && config.copies < 2) {
        exit_code = daemon_usage_error(&program, "--second is for grids with copies = 2, and %s has one copy of each byte", config.path);
        config_free(&config);
        return exit_code;
    }
    if (daemon_secure(&config, node) != MCOMP_OK) {
        config_free(&config);
        return DAEMON_EXIT_FAILED;
    }
    struct err err;
    enum mcomp_status code = check_addresses(&config, node, second, &err);
    if (code == MCOMP_OK) {
        daemon_need_descriptors(CONNECTIONS_MAX + 5 * config_listed_nodes(&config) + OTHER_DESCRIPTORS +
                                    (tls_context_get_default() ? TLS_ACCEPT_PENDING_MAX : 0),
                                "fewer file descriptors than connections may need: raise the hard limit");
        code = serve(&config, node, second, &options, &err);
    }
    if (code != MCOMP_OK)
        log_err(LOG_ERROR, "main", "start", "", &err);
    else
        log_line(LOG_INFO, "main", "end", "", "shut down cleanly");
    config_free(&config);
    return code == MCOMP_OK ? DAEMON_EXIT_OK : DAEMON_EXIT_FAILED;
}
