/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/health.h"

#include <inttypes.h>
#include <stdarg.h>
#include <string.h>

#include "base/clock.h"
#include "base/disk_space.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "core/structures/dict_layout.h"

#define MEMORY_FREE_PERCENT 20u /* As in the alert McompGridNearlyFull. */
#define SEE_DOCTOR "run 'mcomp doctor'"

static const struct {
    const char *name, *check, *problem;
    enum health health;
} kinds[CAUSE_KINDS] = {
    [CAUSE_CERTIFICATE_EXPIRED] = {"certificate_expired", "certificate", "certificate expired", HEALTH_DEGRADED},
    [CAUSE_CERTIFICATE_REVOKED] = {"certificate_revoked", "certificate", "certificate revoked", HEALTH_DEGRADED},
    [CAUSE_JOURNALS_DIFFER] = {"journals_differ", "journal", NULL, HEALTH_DOWN},
    [CAUSE_GRID_DOWN] = {"grid_down", "servers", NULL, HEALTH_DOWN},
    [CAUSE_CLIENT_ADDRESSES] = {"client_addresses", "addresses", NULL, HEALTH_WARNING},
    [CAUSE_MACHINE_DOWN] = {"machine_down", "machine", "not responding", HEALTH_DEGRADED},
    [CAUSE_DISK_FULL] = {"disk_full", "disk", "disk full", HEALTH_DEGRADED},
    [CAUSE_DISK_HUNG] = {"disk_hung", "disk", "disk hangs", HEALTH_DEGRADED},
    [CAUSE_DISK_FAILED] = {"disk_failed", "disk", "disk failing", HEALTH_DEGRADED},
    [CAUSE_PROCESS_DOWN] = {"process_down", "process", "server down", HEALTH_DEGRADED},
    [CAUSE_CONNECTIONS_FULL] = {"connections_full", "connections", "connections full", HEALTH_DEGRADED},
    [CAUSE_SERVER_ADDRESSES] = {"server_addresses", NULL, "other addresses", HEALTH_WARNING},
    [CAUSE_DNS_FAILED] = {"dns_failed", "network", "DNS failing", HEALTH_DEGRADED},
    [CAUSE_LINK_DOWN] = {"link_down", "network", "link down", HEALTH_DEGRADED},
    [CAUSE_NODE_UNAVAILABLE] = {"node_unavailable", NULL, "node unavailable", HEALTH_DOWN},
    [CAUSE_COPIES_DIFFER] = {"copies_differ", NULL, NULL, HEALTH_DEGRADED},
    [CAUSE_RIGHTS_DIFFER] = {"rights_differ", "configuration", "other rights", HEALTH_DEGRADED},
    [CAUSE_CONFIG_FILE] = {"config_file", "configuration", "bad mcomp.cfg", HEALTH_DEGRADED},
    [CAUSE_CERTIFICATE_FILE] = {"certificate_file", "certificate", "bad certificate", HEALTH_DEGRADED},
    [CAUSE_MEMORY_DELETED] = {"memory_deleted", "memory", "files deleted", HEALTH_DEGRADED},
    [CAUSE_GRID_FULL] = {"grid_full", "grid", NULL, HEALTH_DEGRADED},
    [CAUSE_DISK_SLOW] = {"disk_slow", "disk", "disk slow", HEALTH_WARNING},
    [CAUSE_COUNCIL] = {"council", NULL, NULL, HEALTH_DEGRADED},
    [CAUSE_ONE_COPY] = {"one_copy", NULL, NULL, HEALTH_DEGRADED},
    [CAUSE_SNAPSHOT_LINK_DOWN] = {"snapshot_link_down", "network", "snapshot port", HEALTH_WARNING},
    [CAUSE_SNAPSHOTS] = {"snapshots", NULL, NULL, HEALTH_WARNING},
    [CAUSE_MEMORY_LOW] = {"memory_low", "grid", NULL, HEALTH_WARNING},
    [CAUSE_CERTIFICATE_EXPIRING] = {"certificate_expiring", NULL, NULL, HEALTH_WARNING},
};

/* ---- processes, numbered 2 * node + side ---- */

static const struct process_state *get_process(const struct grid_view *view, uint32_t process)
{
    return &view->survey.state[process / 2][process % 2];
}

static uint32_t get_machine(const struct grid_view *view, uint32_t process)
{
    return view->machines.of[process / 2][process % 2];
}

static const struct mcomp_error *get_error(const struct grid_view *view, uint32_t process)
{
    return view->config->copies > 1 || process % 2 ? &get_process(view, process)->error
                                                   : &view->survey.outage[process / 2];
}

static enum reason get_error_reason(const struct grid_view *view, uint32_t process)
{
    return view->config->copies > 1 || process % 2 ? get_process(view, process)->error_reason
                                                   : view->survey.outage_reason[process / 2];
}

/** Returns true if a process was queried at the wrong host, unless its partner shows that it does not serve. */
static bool is_state_unknown(const struct grid_view *view, uint32_t process)
{
    const struct process_state *partner = get_process(view, process ^ 1);
    const bool follows =
        (process_has_backup(partner) || partner->copy.role == MCOMP_COPY_ROLE_FILLING) && !partner->council_problem[0];
    return view->is_elsewhere[process] && (!partner->has_responded || partner->is_serving || follows);
}

static bool is_silent(const struct grid_view *view, uint32_t process)
{
    enum mcomp_status status = get_error(view, process)->status;
    return !is_state_unknown(view, process) && get_error_reason(view, process) != REASON_JOURNALS_DIFFER &&
           get_error_reason(view, process) != REASON_CONNECTIONS_FULL &&
           (status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED);
}

/** Returns the process that serves the node, or else its home process. */
static uint32_t find_primary(const struct grid_view *view, uint32_t node)
{
    return 2 * node + view->survey.state[node][1].is_serving;
}

static bool is_available(const struct grid_view *view, uint32_t node)
{
    const struct process_state *primary = get_process(view, find_primary(view, node));
    return primary->has_responded && primary->is_serving && primary->status.restore_state == MCOMP_RESTORE_STATE_NONE;
}

static bool has_two_copies(const struct grid_view *view, uint32_t node)
{
    uint32_t primary = find_primary(view, node);
    return is_available(view, node) && process_has_backup(get_process(view, primary)) &&
           get_process(view, primary ^ 1)->has_responded;
}

static void summarize_machines(struct grid_view *view)
{
    memset(view->machine, 0, view->machines.count * sizeof *view->machine);
    view->is_redacted = false;
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++) {
        const struct process_state *process = get_process(view, i);
        if (get_machine(view, i) == NO_MACHINE)
            continue;
        struct machine_state *machine = &view->machine[get_machine(view, i)];
        machine->nodes.has[i / 2] = true;
        machine->processes++;
        machine->silent += is_silent(view, i);
        if (!process->has_responded)
            continue;
        view->is_redacted |= process->security.partial;
        machine->responding++;
        machine->serves.has[i / 2] |= process->is_serving && is_available(view, i / 2);
        machine->copies.has[i / 2] |=
            process->copy.role == MCOMP_COPY_ROLE_BACKUP && !process_is_dropped(process, get_process(view, i ^ 1));
        if (process->disk_bytes && (!machine->disk || process->disk_free_bytes < machine->disk->disk_free_bytes))
            machine->disk = process;
        const char *slash = strchr(process->status.server, '/'), *version = slash ? slash + 1 : process->status.server;
        if (!machine->version || strverscmp(version, machine->version) < 0)
            machine->version = version;
    }
}

/* ---- causes ---- */

/** Adds a cause that affects the nodes of a machine, or all nodes with NO_MACHINE. Returns NULL if the machine already
 *  has one of this kind, or if the list is full. */
static struct cause *PRINTF_LIKE(5, 6) add_cause(struct grid_view *view, enum cause_kind kind, uint32_t machine,
                                                 const char *remedy, const char *format, ...)
{
    struct causes *causes = &view->causes;
    const char *host = machine == NO_MACHINE ? NULL : view->machines.host[machine];
    if (host && !view->machine[machine].problem)
        view->machine[machine].problem = kinds[kind].problem;
    view->health = MAX(kinds[kind].health, view->health);
    uint32_t at = 0;
    for (; at < causes->count && causes->item[at].kind <= kind; at++)
        if (causes->item[at].kind == kind && causes->item[at].host == host)
            return NULL;
    if (causes->count == CAUSES_MAX)
        return NULL;
    struct cause *cause = &causes->item[at];
    memmove(cause + 1, cause, (causes->count++ - at) * sizeof *cause);
    *cause = (struct cause){.kind = kind, .name = kinds[kind].name, .check = kinds[kind].check, .host = host};
    cause->degrades = kinds[kind].health >= HEALTH_DEGRADED;
    for (uint32_t node = 0; node < view->survey.nodes; node++)
        cause->nodes.has[node] = !host || view->machine[machine].nodes.has[node];
    snprintf(cause->remedy, sizeof cause->remedy, "%s", remedy);
    va_list args;
    va_start(args, format);
    (void)vsnprintf(cause->text, sizeof cause->text, format, args);
    va_end(args);
    return cause;
}

/** Formats a remedy, which lives until the end of the enclosing block. */
#define REMEDY_AT(view, remedy, machine) \
    runner_format_remedy((view)->survey.runner, remedy, (view)->machines.host[machine], (char[ERR_TEXT_BYTES]){0})

/** Reports a handshake that failed because the certificate of this client has expired. */
static void check_other_certificate(struct grid_view *view, enum reason reason)
{
    if (reason == REASON_CLIENT_EXPIRED)
        add_cause(view, CAUSE_CERTIFICATE_EXPIRED, NO_MACHINE,
                  "run 'mcomp cert renew', and give this client its new certificate",
                  "the certificate of this client has expired");
    else if (reason == REASON_PEER_REPORTS_EXPIRY)
        add_cause(view, CAUSE_CERTIFICATE_EXPIRED, NO_MACHINE, "run 'mcomp cert renew', or set the clock that is wrong",
                  "the servers find that the certificate of this client has expired");
}

/** An expired certificate shows in the status on an old connection, and in the handshake's error on a new one. */
static void check_certificates(struct grid_view *view)
{
    const uint64_t now_s = clock_utc_ns() / NS_PER_S;
    uint64_t first_end_s = UINT64_MAX;
    uint32_t machine = NO_MACHINE;
    struct node_set expired = {0};
    struct err hosts = {0};
    char nodes[NODE_SET_TEXT_BYTES], when[CLOCK_TEXT_BYTES];
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++) {
        const uint64_t end_s = get_process(view, i)->security.certificate_end_s,
                       ca_end_s = get_process(view, i)->ca_end_s;
        const enum reason reason = get_error_reason(view, i);
        first_end_s = end_s && end_s < first_end_s ? end_s : first_end_s;
        first_end_s = ca_end_s && ca_end_s < first_end_s ? ca_end_s : first_end_s;
        if ((ca_end_s && ca_end_s < now_s) || reason == REASON_CA_EXPIRED) {
            add_cause(view, CAUSE_CERTIFICATE_EXPIRED, NO_MACHINE, RENEW_CA_TEXT,
                      "the certificate of the CA has expired");
        } else if (get_machine(view, i) != NO_MACHINE && ((end_s && end_s < now_s) || reason == REASON_NODE_EXPIRED)) {
            machine = get_machine(view, i);
            if (!view->machine[machine].problem) {
                err_append(&hosts, hosts.text[0] ? ", " : "");
                err_append(&hosts, view->machines.host[machine]);
            }
            view->machine[machine].problem = kinds[CAUSE_CERTIFICATE_EXPIRED].problem;
            expired.has[i / 2] = true;
        } else {
            check_other_certificate(view, reason);
        }
    }
    if (machine != NO_MACHINE) {
        char remedy[ERR_TEXT_BYTES];
        const enum runner runner = view->survey.runner;
        runner_format_remedy(
            runner, REMEDY_RENEW,
            runner == RUNNER_KUBERNETES || runner == RUNNER_HELM ? view->machines.host[machine] : hosts.text, remedy);
        struct cause *cause = add_cause(view, CAUSE_CERTIFICATE_EXPIRED, NO_MACHINE, remedy,
                                        "the certificate of %s has expired", node_set_format(&expired, nodes));
        if (cause)
            cause->nodes = expired;
    } else if (first_end_s >= now_s && first_end_s <= now_s + EXPIRY_WARNING_S) {
        add_cause(view, CAUSE_CERTIFICATE_EXPIRING, NO_MACHINE, SEE_DOCTOR, "a certificate expires at %s",
                  clock_format_utc(first_end_s * NS_PER_S, when));
    }
}

static void check_revocation(struct grid_view *view, uint32_t index)
{
    const uint32_t machine = get_machine(view, index);
    if (get_error_reason(view, index) == REASON_REVOKED)
        add_cause(view, CAUSE_CERTIFICATE_REVOKED, machine, REMEDY_AT(view, REMEDY_INSTALL_CERTIFICATE, machine),
                  "machine %s uses a revoked certificate of node %" PRIu32, view->machines.host[machine], index / 2);
}

static void check_connections(struct grid_view *view, uint32_t index)
{
    const uint32_t machine = get_machine(view, index);
    if (get_error_reason(view, index) == REASON_CONNECTIONS_FULL || get_process(view, index)->refuses_connections)
        add_cause(view, CAUSE_CONNECTIONS_FULL, machine, "close some clients, or raise server.max_connections",
                  "the server of node %" PRIu32 " on machine %s has reached max_connections, and refuses new clients",
                  index / 2, view->machines.host[machine]);
}

static void check_addresses(struct grid_view *view)
{
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++) {
        const uint32_t machine = get_machine(view, i);
        if (machine == NO_MACHINE)
            continue;
        if (view->is_elsewhere[i])
            add_cause(view, CAUSE_CLIENT_ADDRESSES, machine,
                      "use the grid's current mcomp.cfg, or finish the steps of 'mcomp machine'",
                      "this client has other addresses than the grid for the servers of machine %s",
                      view->machines.host[machine]);
        if (view->has_other_addresses[i])
            add_cause(view, CAUSE_SERVER_ADDRESSES, machine,
                      "give each machine the current mcomp.cfg, and " RELOAD_ADDRESSES_TEXT,
                      "machine %s disagrees with others about the grid's addresses", view->machines.host[machine]);
    }
}

static void check_machines(struct grid_view *view)
{
    bool is_any_alive = false, is_in_contact[MACHINES_MAX] = {false};
    for (uint32_t i = 0; i < view->machines.count; i++)
        is_any_alive |= view->machine[i].silent < view->machine[i].processes;
    if (view->outside_advice[0]) {
        add_cause(view, CAUSE_GRID_DOWN, NO_MACHINE, view->outside_advice,
                  "its servers respond only at their outside addresses");
        return;
    }
    if (!is_any_alive) {
        add_cause(view, CAUSE_GRID_DOWN, NO_MACHINE, REMEDY_AT(view, REMEDY_START_GRID, 0), "no server responds");
        return;
    }
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++)
        if (get_machine(view, i) != NO_MACHINE)
            is_in_contact[get_machine(view, i)] |= process_has_backup(get_process(view, i ^ 1));
    for (uint32_t i = 0; i < view->machines.count; i++)
        if (machine_is_down(&view->machine[i]))
            add_cause(view, CAUSE_MACHINE_DOWN, i, REMEDY_AT(view, REMEDY_START_MACHINE, i), "machine %s is down%s",
                      view->machines.host[i], is_in_contact[i] ? ", or cannot be reached from here" : "");
}

/** Returns why a process is no backup, as it reports that itself, or else as its primary does. */
static enum reason get_refusal(const struct grid_view *view, uint32_t index)
{
    const struct process_state *process = get_process(view, index), *partner = get_process(view, index ^ 1);
    if (process->has_responded)
        return process->copy.role == MCOMP_COPY_ROLE_PRIMARY ? REASON_NONE : process->role_reason;
    return partner->copy.role == MCOMP_COPY_ROLE_PRIMARY ? partner->role_reason : REASON_NONE;
}

static void check_disk(struct grid_view *view, uint32_t index)
{
    const struct process_state *process = get_process(view, index);
    const uint32_t machine = get_machine(view, index);
    const char *host = view->machines.host[machine], *make_space = REMEDY_AT(view, REMEDY_FREE_DISK, machine);
    char amount[UNITS_TEXT_BYTES];
    const char *repair = REMEDY_AT(view, REMEDY_REPAIR_DISK, machine);
    if (disk_space_is_exhausted(process->disk_bytes, process->disk_free_bytes))
        add_cause(view, CAUSE_DISK_FULL, machine, make_space, "the disk of machine %s is full (%s free in %s)", host,
                  units_format_bytes(process->disk_free_bytes, amount), process->disk_directory);
    else if (process->journal_reason == REASON_DISK_FULL || get_refusal(view, index) == REASON_DISK_FULL)
        add_cause(view, CAUSE_DISK_FULL, machine, make_space,
                  "the disk of machine %s is full (no space for the journal)", host);
    else if (view->snapshot_leader == index / 2 && process->is_serving && view->snapshot_reason == REASON_DISK_FULL)
        add_cause(view, CAUSE_DISK_FULL, machine, make_space,
                  "the disk of machine %s is full (no space for a snapshot)", host);
    else if (process->disk_reason == REASON_DISK_FULL)
        add_cause(view, CAUSE_DISK_FULL, machine, make_space, "the disk of machine %s is full (%s)", host,
                  process->disk_problem);
    else if (process->disk_hangs)
        add_cause(view, CAUSE_DISK_HUNG, machine, repair, "the disk of machine %s hangs (%s)", host,
                  process->disk_problem);
    else if (process->disk_problem[0])
        add_cause(view, CAUSE_DISK_FAILED, machine, repair, "machine %s cannot write to its disk (%s)", host,
                  process->disk_problem);
    else if (process->journal.state == MCOMP_JOURNAL_STATE_FAILS)
        add_cause(view, CAUSE_DISK_FAILED, machine, repair, "machine %s cannot write to its disk", host);
    else if (process->slow_sync_ns)
        add_cause(view, CAUSE_DISK_SLOW, machine, REMEDY_AT(view, REMEDY_FASTER_DISK, machine),
                  "the disk of machine %s is slow (a sync takes %s)", host,
                  units_format_duration(process->slow_sync_ns, amount));
}

static void check_files(struct grid_view *view, uint32_t index)
{
    const uint32_t machine = get_machine(view, index);
    const struct process_state *process = get_process(view, index);
    const char *refusal = process->has_responded ? process->role_text : get_error(view, index)->text;
    if (process->role_reason == REASON_JOURNALS_DIFFER || get_error_reason(view, index) == REASON_JOURNALS_DIFFER)
        add_cause(view, CAUSE_JOURNALS_DIFFER, NO_MACHINE, "put the right files back, or run 'mcomp recover'", "%.*s",
                  (int)strcspn(refusal, "."), refusal);
    if (process->memory_deleted)
        add_cause(view, CAUSE_MEMORY_DELETED, machine,
                  "its servers create them again: if this lasts, free space in /dev/shm before you stop them. If a "
                  "logout did this, set RemoveIPC=no in /etc/systemd/logind.conf",
                  "the grid's files in /dev/shm were deleted on machine %s", view->machines.host[machine]);
}

static void check_next_start(struct grid_view *view, uint32_t index)
{
    const struct process_state *process = get_process(view, index);
    const uint32_t machine = get_machine(view, index);
    if (process->config_problem[0] && process->runner != RUNNER_DEV) /* `mcomp dev` writes the file at each start */
        add_cause(view, CAUSE_CONFIG_FILE, machine, "correct the file before any restart, and " RELOAD_FILE_TEXT,
                  "machine %s has an unusable mcomp.cfg (%s)", view->machines.host[machine], process->config_problem);
    if (process->certificate_problem[0])
        add_cause(view, CAUSE_CERTIFICATE_FILE, machine,
                  "before any restart, give that machine its current certificates and keys, and ca.crt",
                  "machine %s has unusable certificate files (%s)", view->machines.host[machine],
                  process->certificate_problem);
}

static bool has_same_rights(const struct process_state *a, const struct process_state *b)
{
    return a->access_hash == b->access_hash && a->file_access_hash == b->file_access_hash;
}

/** Returns the process whose rights are most likely current: it has the most revocations, and then the most processes
 *  that agree. Returns NULL during a rollout. */
static const struct process_state *find_current_rights(const struct grid_view *view)
{
    const struct process_state *best = NULL;
    uint64_t best_rank = 0;
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++) {
        const struct process_state *process = get_process(view, i);
        uint64_t rank = (uint64_t)process->revocations << 32;
        if (!process->file_access_hash)
            continue;
        if (process->access_age_ms < ROLLOUT_PAUSE_MS)
            return NULL;
        for (uint32_t other = 0; other < 2 * view->survey.nodes; other++)
            rank += has_same_rights(process, get_process(view, other));
        best = rank > best_rank ? process : best;
        best_rank = MAX(rank, best_rank);
    }
    return best;
}

static void check_rights(struct grid_view *view)
{
    const struct process_state *current = find_current_rights(view), *odd[MACHINES_MAX] = {NULL};
    bool agrees[MACHINES_MAX] = {false};
    struct err others = {0};
    for (uint32_t i = 0; current && i < 2 * view->survey.nodes; i++) {
        if (get_machine(view, i) == NO_MACHINE || !get_process(view, i)->file_access_hash)
            continue;
        if (has_same_rights(get_process(view, i), current))
            agrees[get_machine(view, i)] = true;
        else
            odd[get_machine(view, i)] = get_process(view, i);
    }
    for (uint32_t i = 0; i < view->machines.count; i++) {
        if (agrees[i] && !odd[i]) {
            err_append(&others, others.text[0] ? ", " : "");
            err_append(&others, view->machines.host[i]);
        }
    }
    for (uint32_t i = 0; current && i < view->machines.count; i++)
        if (odd[i])
            add_cause(view, CAUSE_RIGHTS_DIFFER, i,
                      "give each machine the current ca.crt and mcomp.cfg, and " RELOAD_FILE_TEXT,
                      "machine %s has %s revocations than %s", view->machines.host[i],
                      odd[i]->revocations < current->revocations ? "fewer" : "other CAs, rights or",
                      others.text[0] ? others.text : "other servers");
}

/** Returns true if a disk or a certificate, which has a cause of its own, explains a failed exchange with `peer`. */
static bool is_link_explained(const struct grid_view *view, enum link_state link, const struct process_state *peer)
{
    if (link == LINK_STALLED) /* the peer's council member responds, and may be waiting for its disk */
        return peer->disk_problem[0] || peer->slow_sync_ns;
    return link == LINK_UNTRUSTED && causes_find(&view->causes, CAUSED_BY(CAUSE_CERTIFICATE_EXPIRED), MCOMP_NO_NODE);
}

/** Evaluates the link probes of a process. A peer that this client cannot reach either is no fault of the network. */
static void check_peers(struct grid_view *view, uint32_t index)
{
    const uint32_t machine = get_machine(view, index);
    for (uint32_t peer = 0; peer < 2 * view->survey.nodes; peer++) {
        const enum link_state link = get_process(view, index)->link[peer];
        if (!get_process(view, peer)->has_responded || get_machine(view, peer) == NO_MACHINE)
            continue;
        uint8_t *worst = &view->machine[machine].link[get_machine(view, peer)];
        if (link != LINK_UNRESOLVED && link > *worst && !is_link_explained(view, link, get_process(view, peer)))
            *worst = (uint8_t)link;
        if (link == LINK_UNRESOLVED)
            add_cause(view, CAUSE_DNS_FAILED, machine, REMEDY_AT(view, REMEDY_REPAIR_DNS, machine),
                      "DNS fails on machine %s (it cannot resolve %s)", view->machines.host[machine],
                      view->machines.host[get_machine(view, peer)]);
    }
}

/** Reports the first snapshot process that a server cannot reach, unless an outage explains that. */
static void check_snapshot_ports(struct grid_view *view)
{
    const uint32_t count = 2 * view->survey.nodes;
    if (causes_find(&view->causes, CAUSED_BY_OUTAGE, MCOMP_NO_NODE) ||
        (view->snapshot_error[0] && view->snapshot_leader == MCOMP_NO_NODE))
        return;
    for (uint32_t i = 0; i < count * count; i++) {
        const uint32_t index = i / count, peer = i % count, from = get_machine(view, index),
                       to = get_machine(view, peer);
        if (!get_process(view, index)->is_snapshot_peer_unreachable[peer] || from == NO_MACHINE || to == NO_MACHINE)
            continue;
        add_cause(view, CAUSE_SNAPSHOT_LINK_DOWN, to, "check that it runs, and that no firewall blocks its port",
                  "machine %s cannot reach the snapshot process of node %" PRIu32 " on machine %s",
                  view->machines.host[from], peer / 2, view->machines.host[to]);
        return;
    }
}

/** Returns the first machine to which a link of this one fails, or NO_MACHINE. */
static uint32_t find_failed_link(const struct grid_view *view, uint32_t machine)
{
    for (uint32_t other = 0; other < view->machines.count; other++)
        if (view->machine[machine].link[other] != LINK_WORKS)
            return other;
    return NO_MACHINE;
}

static struct cause *add_link_cause(struct grid_view *view, uint32_t machine, uint32_t other)
{
    const enum link_state link = view->machine[machine].link[other];
    const char *from = view->machines.host[machine], *to = view->machines.host[other];
    if (link == LINK_STALLED)
        return add_cause(view, CAUSE_LINK_DOWN, machine,
                         "check that the network between them has the MTU of their interfaces, and that no firewall or "
                         "proxy drops data",
                         "machine %s connects to machine %s, but large messages do not pass", from, to);
    if (link == LINK_UNTRUSTED)
        return add_cause(view, CAUSE_LINK_DOWN, machine,
                         "check their clocks, give both the current certificates and mcomp.cfg, and " RELOAD_FILE_TEXT,
                         "machines %s and %s cannot authenticate each other", from, to);
    return add_cause(view, CAUSE_LINK_DOWN, machine, REMEDY_AT(view, REMEDY_REPAIR_LINK, machine),
                     view->machine[other].link[machine] ? "machines %s and %s cannot reach each other"
                                                        : "machine %s cannot reach machine %s",
                     from, to);
}

/** Reports the first failed link of a machine, unless the other machine has reported the same link. */
static void check_links(struct grid_view *view, uint32_t machine)
{
    for (uint32_t other = 0; other < view->machines.count; other++) {
        if (!view->machine[machine].link[other] || (other < machine && find_failed_link(view, other) == machine))
            continue;
        struct cause *cause = add_link_cause(view, machine, other);
        for (uint32_t node = 0; cause && node < view->survey.nodes; node++)
            cause->nodes.has[node] |= view->machine[other].nodes.has[node];
        return;
    }
}

/** Reports the silent servers of a machine on which others respond. */
static void check_servers(struct grid_view *view, uint32_t machine)
{
    struct node_set silent = {0};
    char nodes[NODE_SET_TEXT_BYTES];
    if (!view->machine[machine].silent || machine_is_down(&view->machine[machine]))
        return;
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++)
        silent.has[i / 2] |= get_machine(view, i) == machine && is_silent(view, i);
    struct cause *cause = add_cause(view, CAUSE_PROCESS_DOWN, machine, REMEDY_AT(view, REMEDY_READ_LOG, machine),
                                    "the server of %s on machine %s does not respond", node_set_format(&silent, nodes),
                                    view->machines.host[machine]);
    if (!cause)
        return;
    cause->nodes = silent;
    if (view->config->copies < 2 && view->survey.runner == RUNNER_UNKNOWN)
        cause->check = NULL; /* doctor's finding about the node says the same */
}

/** Reports what no failed machine, disk or process explains. */
static void check_nodes(struct grid_view *view)
{
    struct node_set single = {0};
    char nodes[NODE_SET_TEXT_BYTES];
    const char *reason = NULL;
    for (uint32_t node = 0; node < view->survey.nodes; node++) {
        const uint32_t index = find_primary(view, node), machine = get_machine(view, index);
        const struct process_state *primary = get_process(view, index);
        if (primary->status.restore_state == MCOMP_RESTORE_STATE_LOST)
            add_cause(view, CAUSE_NODE_UNAVAILABLE, machine, "run 'mcomp recover'",
                      "node %" PRIu32 " has lost its memory", node);
        else if (primary->status.restore_state != MCOMP_RESTORE_STATE_NONE)
            add_cause(view, CAUSE_NODE_UNAVAILABLE, NO_MACHINE, SEE_DOCTOR, "a restore or recovery has not finished");
        else if (causes_find(&view->causes, CAUSED_BY_OUTAGE, node))
            continue;
        else if (!is_available(view, node))
            add_cause(view, CAUSE_NODE_UNAVAILABLE, machine, SEE_DOCTOR, "node %" PRIu32 " does not serve this client",
                      node);
        else if (view->config->copies > 1 && !view->is_redacted && !has_two_copies(view, node)) {
            single.has[node] = true;
            reason = primary->role_text[0] ? primary->role_text : "this client cannot use the backup";
        }
    }
    if (reason)
        add_cause(view, CAUSE_ONE_COPY, NO_MACHINE, SEE_DOCTOR, "there is only one copy of %s (%s)",
                  node_set_format(&single, nodes), reason);
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++)
        if (get_process(view, i)->council_problem[0] && !causes_find(&view->causes, CAUSED_BY_OUTAGE, MCOMP_NO_NODE))
            add_cause(view, CAUSE_COUNCIL, NO_MACHINE, SEE_DOCTOR,
                      "a server of node %" PRIu32 " has no contact with a leader of the council", i / 2);
}

static void check_differences(struct grid_view *view)
{
    struct node_set differing = {0};
    char nodes[NODE_SET_TEXT_BYTES];
    bool is_found = false;
    for (uint32_t node = 0; node < view->survey.nodes; node++) {
        differing.has[node] = process_survey_get_difference(&view->survey, node) != NULL;
        is_found |= differing.has[node];
    }
    struct cause *cause = is_found
                              ? add_cause(view, CAUSE_COPIES_DIFFER, NO_MACHINE, SEE_DOCTOR,
                                          "the copies of %s were found to differ", node_set_format(&differing, nodes))
                              : NULL;
    if (cause)
        cause->nodes = differing;
}

static void check_memory(struct grid_view *view)
{
    char free_text[UNITS_TEXT_BYTES], total_text[UNITS_TEXT_BYTES], remedy[2 * ERR_TEXT_BYTES];
    const bool uses_added_nodes = get_process(view, find_primary(view, view->config->nodes - 1))->uses_added_nodes;
    uint64_t free_bytes = 0, total_bytes = 0;
    bool has_refused = false, has_empty_node = false, fits_structure = false;
    for (uint32_t node = 0; node < (uses_added_nodes ? view->survey.nodes : view->config->nodes); node++) {
        free_bytes += view->free_bytes[node];
        fits_structure |= view->free_bytes[node] >= DICT_SMALLEST_BYTES;
        has_empty_node |= node >= view->config->nodes && view->free_bytes[node] == view->config->segment_size;
        total_bytes += view->config->segment_size;
        has_refused |= get_process(view, find_primary(view, node))->growth.reason == REASON_GRID_FULL;
    }
    /* A server keeps its refusal until the next attempt, although memory may have been added or freed since. */
    has_refused &= !uses_added_nodes || (!has_empty_node && free_bytes < total_bytes / 2);
    const bool is_low = free_bytes < total_bytes / 100 * MEMORY_FREE_PERCENT;
    if (!has_refused && !(view->has_memory && is_low))
        return;
    snprintf(remedy, sizeof remedy, "delete data ('mcomp region list' shows what uses the memory), or %s%s",
             uses_added_nodes ? "" : "set migration = \"full\" in mcomp.cfg and ",
             REMEDY_AT(view, REMEDY_ADD_MEMORY, 0));
    char figures[ERR_TEXT_BYTES];
    snprintf(figures, sizeof figures, " (%s of %s free%s)", units_format_bytes(free_bytes, free_text),
             units_format_bytes(total_bytes, total_text), is_low ? "" : ", which a growing structure cannot use");
    struct cause *cause =
        add_cause(view, has_refused ? CAUSE_GRID_FULL : CAUSE_MEMORY_LOW, NO_MACHINE, remedy,
                  "the grid's memory is %sfull%s", has_refused ? "" : "nearly ", view->has_memory ? figures : "");
    if (cause) /* Allocated memory is no problem unless something needs more, or no structure can be created. */
        cause->is_latent = !has_refused && fits_structure;
}

/* ---- the verdict ---- */

/** Returns NULL if all nodes would go on serving without any one machine. Otherwise returns the reason as the end of a
 *  sentence, which is empty if a cause gives it. */
static const char *find_weakness(const struct grid_view *view)
{
    uint32_t votes[MACHINES_MAX] = {0}, present = 0;
    if (view->config->copies < 2)
        return ", because it keeps only one copy of its data";
    if (causes_find(&view->causes,
                    CAUSED_BY_OUTAGE | CAUSED_BY(CAUSE_COUNCIL) | CAUSED_BY(CAUSE_RIGHTS_DIFFER) |
                        CAUSED_BY(CAUSE_COPIES_DIFFER),
                    MCOMP_NO_NODE))
        return "";
    for (uint32_t node = 0; node < view->survey.nodes; node++) {
        if (view->machines.of[node][0] == view->machines.of[node][1])
            return ", because both copies of a node are on one";
        if (!has_two_copies(view, node))
            return "";
    }
    const uint32_t members = get_process(view, 0)->council_members;
    for (; present < members && present < view->survey.nodes; present++)
        votes[view->machines.of[present][0]]++;
    for (uint32_t i = 0; members && i < view->machines.count; i++)
        if (present - votes[i] <= members / 2)
            return ", because too many council members are on one";
    return NULL;
}

/** Returns true if a process turns this client away, which says nothing about the node's data. */
static bool refuses_client(const struct grid_view *view, uint32_t process)
{
    const enum reason reason = get_error_reason(view, process);
    return reason == REASON_CLIENT_EXPIRED || reason == REASON_PEER_REPORTS_EXPIRY || reason == REASON_CONNECTIONS_FULL;
}

static void conclude(struct grid_view *view)
{
    const struct causes *causes = &view->causes;
    struct node_set unavailable = {0};
    char nodes[NODE_SET_TEXT_BYTES], more[48] = "", outlook[ERR_TEXT_BYTES];
    uint32_t down = 0, unknown = 0, refusing = 0;
    const char *weakness = find_weakness(view);
    view->is_untested = false;
    for (uint32_t node = 0; node < view->survey.nodes; node++) {
        const bool is_refused = refuses_client(view, 2 * node) || refuses_client(view, 2 * node + 1);
        const bool is_unknown = is_refused || is_state_unknown(view, 2 * node) || is_state_unknown(view, 2 * node + 1);
        const struct process_state *pair = view->survey.state[node];
        unavailable.has[node] = !is_available(view, node) && !is_unknown;
        down += unavailable.has[node];
        unknown += !is_available(view, node) && is_unknown;
        refusing += !is_available(view, node) && is_refused;
        view->is_untested |= !weakness && !(pair[0].has_probes && pair[1].has_probes);
    }
    view->can_lose_machine = !weakness && !view->is_untested;
    const enum health known = down ? HEALTH_DOWN : view->is_redacted && !causes->count ? HEALTH_UNKNOWN : view->health;
    view->health = unknown ? HEALTH_DOWN : known;
    if (view->outside_advice[0])
        snprintf(outlook, sizeof outlook, "%s", view->outside_advice);
    else if (down)
        snprintf(outlook, sizeof outlook, "the data of %s is unavailable", node_set_format(&unavailable, nodes));
    else if (causes->count && causes->item[0].kind == CAUSE_CLIENT_ADDRESSES)
        snprintf(outlook, sizeof outlook, "their state is unknown");
    else if (unknown)
        snprintf(outlook, sizeof outlook, "this client cannot reach all its data");
    else if (view->is_untested)
        snprintf(outlook, sizeof outlook,
                 "whether it survives the loss of a machine is unknown, because " UNTESTED_TEXT);
    else if (view->is_redacted)
        snprintf(outlook, sizeof outlook, "only a user with monitor = true can see whether it is healthy");
    else if (weakness)
        snprintf(outlook, sizeof outlook, "it cannot afford to lose %s machine%s",
                 causes_find(causes, CAUSED_BY(CAUSE_MACHINE_DOWN), MCOMP_NO_NODE) ? "another" : "a", weakness);
    else
        snprintf(outlook, sizeof outlook, "it can lose any one machine");
    if (causes->count > 1)
        snprintf(more, sizeof more, ", and %" PRIu32 " more problem%s", causes->count - 1,
                 causes->count > 2 ? "s" : "");
    static const char *const verdicts[] = {"is healthy", "serves all its data", "needs attention", "is degraded",
                                           "is down"};
    snprintf(view->sentence, sizeof view->sentence, "The grid %s%s%s%s; %s.",
             view->outside_advice[0]             ? "cannot be reached with this mcomp.cfg"
             : down && down < view->survey.nodes ? "is partly down"
             : refusing && !down                 ? "refuses this client"
                                                 : verdicts[known],
             causes->count ? ": " : "", causes->count ? causes->item[0].text : "", more, outlook);
}

void health_assess(struct grid_view *view)
{
    view->causes.count = 0;
    view->health = HEALTH_HEALTHY;
    summarize_machines(view);
    check_certificates(view);
    check_addresses(view);
    check_machines(view);
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++) {
        if (get_machine(view, i) == NO_MACHINE)
            continue;
        check_revocation(view, i);
        check_connections(view, i);
        check_disk(view, i);
        check_files(view, i);
        check_peers(view, i);
        check_next_start(view, i);
    }
    check_rights(view);
    for (uint32_t i = 0; i < view->machines.count; i++) {
        check_servers(view, i);
        check_links(view, i);
    }
    check_nodes(view);
    check_differences(view);
    check_memory(view);
    if (view->snapshot_error[0] &&
        !causes_find(&view->causes, CAUSED_BY_OUTAGE | CAUSED_BY(CAUSE_MEMORY_DELETED), MCOMP_NO_NODE))
        add_cause(view, CAUSE_SNAPSHOTS, NO_MACHINE,
                  view->snapshot_leader == MCOMP_NO_NODE
                      ? SEE_DOCTOR
                      : "take one with 'mcomp snapshot now'; if that fails too, " SEE_DOCTOR,
                  "%s",
                  view->snapshot_leader == MCOMP_NO_NODE ? "the snapshot processes do not respond"
                                                         : "the last snapshot failed");
    check_snapshot_ports(view);
    conclude(view);
}
