/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp doctor: checks what usually goes wrong, and says what to do. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "base/units.h"
#include "cli/admin/cert_files.h"
#include "cli/admin/compare_copies.h"
#include "cli/admin/disks_check.h"
#include "cli/admin/names_check.h"
#include "cli/admin/processes.h"
#include "cli/commands.h"
#include "cli/doctor/doctor.h"
#include "cli/inspect/growth_check.h"
#include "cli/machine/backup_count.h"
#include "cli/machine/health.h"
#include "cli/machine/view.h"
#include "cli/reasons.h"
#include "cli/snapshot/label_check.h"
#include "cli/snapshot/snapshot.h"
#include "cli/snapshot/snapshot_check.h"
#include "cli/structures/structure_check.h"
#include "client/conn/discover_snapd.h"
#include "config/first_nodes.h"
#include "config/patterns.h"
#include "storage/snapshot/file.h"

#define SESSIONS 256u
#define CLOCK_NS UINT64_C(500000000)      /* clocks may differ by so much */
#define DELAY_NS UINT64_C(20000000)       /* less is usual where several programs share a processor */
#define HUGE_FROM_BYTES (UINT64_C(1) << 30) /* segments from here on gain by huge pages */
#define NS_OF_S 1000000000u
#define RETURNED_NS (UINT64_C(86400) * NS_OF_S) /* so long, it is told that a node came back without its last writes */
#define OTHER_FILES 64u                   /* that a server needs besides connections */
#define RELOAD_TEXT "send the servers SIGHUP if only users have changed, or else restart them"

struct doctor_settings {
    bool all_links, compare;
};

static const struct arg_spec options[] = {
    {.name = "all-links", .kind = ARG_FLAG, .offset = offsetof(struct doctor_settings, all_links),
     .help = "test all pairs of nodes, even with more than 16 nodes"},
    {.name = "compare", .kind = ARG_FLAG, .offset = offsetof(struct doctor_settings, compare),
     .help = "first compare the two copies of each node, instead\nof reporting their last comparison"},
};

/* Report a finding about the whole grid, about one node, or one that may be the consequence of a cause. */
#define find(doctor, ...) findings_addf(&(doctor)->findings, MCOMP_NO_NODE, __VA_ARGS__)
#define find_at(doctor, ...) findings_addf(&(doctor)->findings, __VA_ARGS__)
#define find_effect(doctor, ...) findings_add_effect(&(doctor)->findings, __VA_ARGS__)

/** Returns the remedy for the machine of a process, or `by_hand` if it is unknown what runs the grid. Valid until the next call. */
static const char *advise(struct doctor *doctor, enum remedy remedy, const struct checked_process *patient, const char *by_hand)
{
    const struct grid_view *view = doctor->view;
    uint32_t machine = view->machines.of[patient->node][patient->is_second];
    if (view->survey.runner == RUNNER_UNKNOWN || machine == NO_MACHINE)
        return by_hand;
    return runner_format_remedy(view->survey.runner, remedy, view->machines.host[machine], doctor->advice);
}

/* ---- checks; each has one finding if all is well ---- */

/** Returns how many nodes have sent a diagnosis. A node that denies it to this user is not at fault. */
static uint32_t check_answers(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    uint32_t well = 0, denied = 0;
    const char *denial = NULL;
    for (uint32_t i = 0; i < count; i++) {
        well += patients[i].status == MCOMP_OK;
        denied += is_denied(&patients[i]);
        if (is_denied(&patients[i]))
            denial = denial ? denial : patients[i].error.text;
        else if (patients[i].error_reason == REASON_STANDBY || patients[i].error_reason == REASON_PRIMARY_DOWN) /* only the backup answers */
            find_effect(doctor, CAUSED_BY_MACHINE | CAUSED_BY_DISK, i, GRADE_BAD, "servers",
                        "%s" REMEDY ". The other process has not taken over: check both machines for disks that hang, and run "
                    "'mcomp copies', which shows failed journals", patients[i].error.text);
        else if (patients[i].status != MCOMP_OK && !(is_down(&patients[i]) && process_survey_explain_outage(&doctor->view->survey, i, &doctor->findings)))
            find_effect(doctor, CAUSED_BY_OUTAGE, i, GRADE_BAD, "servers", "%s" REMEDY "%s", MARK_REMEDY(patients[i].error_reason, patients[i].error.text),
                    is_down(&patients[i]) && patients[i].error_reason != REASON_CONNECTIONS_FULL ? ". Check that mcompd runs there, and read its log" : "");
    }
    bool is_any_missing = false; /* a node also answers without one of its two processes */
    for (uint32_t i = 0; i < 2 * doctor->view->survey.nodes; i++)
        is_any_missing |= doctor->view->survey.state[i / 2][i % 2].error.status != MCOMP_OK;
    if (well + denied == count && !is_any_missing)
        find(doctor, GRADE_OK, "servers", "%" PRIu32 " of %" PRIu32 " answer", count, count);
    if (denial)
        find(doctor, GRADE_HINT, "rights", "configuration, clocks, memory, copies, journals and network are not checked: %s", denial);
    return well;
}

static bool has_file(const struct checked_process *patient, const struct config *file)
{
    return patient->diagnosis.config_hash == file->hash;
}

/** Returns false if the server's hash may differ from the file's only because its version computes hashes differently. */
static bool is_comparable(const struct checked_process *patient, const struct config *file)
{
    return has_file(patient, file) || strcmp(patient->state->status.server, "mcompd/" MCOMP_VERSION) == 0;
}

/** Compares the nodes' settings with each other, for want of a file. Different versions may compute different hashes of the same settings. */
static void check_same_rights(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    const struct checked_process *first = NULL;
    bool is_joining = growth_get_join_text(&doctor->view->survey)[0] != 0;
    for (const struct checked_process *patient = patients; patient < patients + count; patient++) {
        if (patient->status != MCOMP_OK || !patient->state->security.certificate_end_s)
            continue;
        first = first ? first : patient;
        if (strcmp(patient->state->status.server, first->state->status.server) == 0 && patient->diagnosis.config_hash != first->diagnosis.config_hash)
            find_at(doctor, patient->node, is_joining ? GRADE_HINT : GRADE_BAD, "configuration", "%s runs with a different mcomp.cfg than %s, %s",
                    patient->name, first->name, is_joining ? "which is normal while a node is being added: check again when it has joined"
                               : "so users may have different rights there: copy one file to all machines, and " RELOAD_TEXT);
    }
}

/** A server reads an added_node section when that node joins. Until then, it counts as having `file` even without the section. */
static void ignore_pending_nodes(const struct doctor *doctor, const struct config *file, struct checked_process *patients, uint32_t count)
{
    for (uint32_t nodes = config_node_count(doctor->config); nodes < config_listed_nodes(file); nodes++) {
        struct config earlier;
        if (config_load_first_nodes(&earlier, doctor->cli->config_path, nodes, NULL) != MCOMP_OK)
            return;
        for (uint32_t i = 0; i < count; i++)
            if (has_file(&patients[i], &earlier))
                patients[i].diagnosis.config_hash = file->hash;
        config_free(&earlier);
    }
}

/** A client's file may be another one than the nodes', with the addresses that the client sees: outside of containers, or behind port forwarding. */
static void check_configuration(struct doctor *doctor, struct checked_process *patients, uint32_t count)
{
    struct config ours;
    struct err err;
    const struct checked_process *first = NULL;
    uint32_t other = 0;
    bool alike = true;
    if (doctor->cli->connect) {
        check_same_rights(doctor, patients, count);
        return;
    }
    if (config_load(&ours, doctor->cli->config_path, NULL, &err) != MCOMP_OK) {
        find(doctor, GRADE_BAD, "configuration", "no server would start with this: %s", err.text);
        return;
    }
    ignore_pending_nodes(doctor, &ours, patients, count);
    bool is_mixed = false;
    for (uint32_t i = 0; i < count; i++) {
        if (patients[i].status != MCOMP_OK)
            continue;
        if (!is_comparable(&patients[i], &ours)) {
            is_mixed = true;
            continue;
        }
        first = first ? first : &patients[i];
        alike = alike && patients[i].diagnosis.config_hash == first->diagnosis.config_hash;
        other += !has_file(&patients[i], &ours);
    }
    if (is_mixed) {
        find(doctor, GRADE_HINT, "configuration", "servers of another version than " MCOMP_VERSION " are not compared with %s: check again after the upgrade",
             ours.path);
        check_same_rights(doctor, patients, count);
    } else if (!other) {
        find(doctor, GRADE_OK, "configuration", "%s is the same on all nodes that answer", ours.path);
    }
    if (other && alike && !causes_find(&doctor->view->causes, CAUSED_BY(CAUSE_CLIENT_ADDRESSES), MCOMP_NO_NODE))
        find(doctor, GRADE_HINT, "configuration",
             "the nodes that answer all run with the same mcomp.cfg, but not with %s as it is now: if that file is newer and for servers, copy it to "
             "all machines and %s; if only clients use it, all is well",
             ours.path, advise(doctor, REMEDY_APPLY_CONFIG, patients, ours.security.on ? RELOAD_TEXT : "restart them"));
    for (uint32_t i = 0; i < count && !alike; i++)
        if (patients[i].status == MCOMP_OK && is_comparable(&patients[i], &ours) && !has_file(&patients[i], &ours))
            find_at(doctor, patients[i].node, GRADE_BAD, "configuration",
                 "%s runs with a different mcomp.cfg, or with an older version of it, than %s is now: copy the file there and %s",
                 patients[i].name, ours.path,
                 doctor->view->has_other_addresses[2 * patients[i].node + patients[i].is_second]
                     ? RELOAD_ADDRESSES_TEXT
                     : advise(doctor, REMEDY_APPLY_CONFIG, patients, ours.security.on ? RELOAD_TEXT : "restart the server"));
    config_free(&ours);
}

static void check_versions(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    const struct checked_process *first = NULL;
    for (uint32_t i = 0; i < count; i++) {
        if (!patients[i].state->status.server[0])
            continue;
        first = first ? first : &patients[i];
        if (strcmp(first->state->status.server, patients[i].state->status.server) != 0) {
            find(doctor, GRADE_HINT, "versions", "%s runs %s, but %s runs %s: upgrade all servers before you use new features",
                 first->name, first->state->status.server, patients[i].name, patients[i].state->status.server);
            return;
        }
    }
}

/** The node looked at its clock somewhere between our question and its answer. */
static void check_clocks(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    char by[UNITS_TEXT_BYTES];
    uint32_t wrong = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct checked_process *patient = &patients[i];
        uint64_t time_ns = patient->diagnosis.time_ns;
        bool early = time_ns < patient->request_ns;
        uint64_t difference = early ? patient->request_ns - time_ns : time_ns > patient->response_ns ? time_ns - patient->response_ns : 0;
        if (patient->status != MCOMP_OK || difference < CLOCK_NS)
            continue;
        wrong++;
        find_at(doctor, patient->node, GRADE_HINT, "clocks", "the clock of %s is %s %s this machine's: synchronize both with chrony or systemd-timesyncd",
             patient->name, units_format_duration(difference, by), early ? "behind" : "ahead of");
    }
    if (!wrong)
        find(doctor, GRADE_OK, "clocks", "synchronized");
}

static void check_machine(struct doctor *doctor, const struct checked_process *patient)
{
    const struct config *config = doctor->config;
    const struct mcomp_diagnosis *diagnosis = &patient->diagnosis;
    char delay[UNITS_TEXT_BYTES];
    if (patient->state->delay_ns >= DELAY_NS)
        find_at(doctor, patient->node, GRADE_HINT, "processor",
                "%s: the server had to wait up to %s for a processor in the last 10 s, and so did its clients: "
             "look for other programs on its machine, a limit (CPUQuota=, docker run --cpus=…), or a busy host of the virtual machine",
             patient->name, units_format_duration(patient->state->delay_ns, delay));
    char have[UNITS_TEXT_BYTES], want[UNITS_TEXT_BYTES];
    uint64_t preserve = config->snapshot.preserve_limit - config->snapshot.preserve_limit / 8; /* an eighth is there already */
    if (diagnosis->shared_memory_free_bytes < preserve)
        find_at(doctor, patient->node, GRADE_HINT, "shared memory",
                "%s: /dev/shm has %s free; a snapshot under full write load may need %s: enlarge /dev/shm",
             patient->name, units_format_bytes(diagnosis->shared_memory_free_bytes, have), units_format_bytes(preserve, want));
    bool denied = strcmp(diagnosis->huge_pages, "deny") == 0;
    if (config->segment_size >= HUGE_FROM_BYTES && (denied || strcmp(diagnosis->huge_pages, "never") == 0))
        find_at(doctor, patient->node, GRADE_HINT, "huge pages",
                "%s: a large segment is faster with them, but /dev/shm has none: %s, before the segment is made",
             patient->name, denied ? "echo never > /sys/kernel/mm/transparent_hugepage/shmem_enabled" : "mount -o remount,huge=advise /dev/shm");
    if (diagnosis->files_max < config->server.max_connections + OTHER_FILES)
        find_at(doctor, patient->node, GRADE_HINT, "open files",
             "%s: the limit of %" PRIu64 " is too low for max_connections = %" PRIu32 ": raise ulimit -n or LimitNOFILE",
             patient->name, diagnosis->files_max, config->server.max_connections);
}

/** Whether the node has had the bytes of a snapshot in place of lost ones for less than a day. */
static bool has_returned(const struct mcomp_recovery *recovery)
{
    return !recovery->lost_ns && recovery->returned_ns && clock_utc_ns() < recovery->returned_ns + RETURNED_NS;
}

/** Memory that is gone, and folders that cannot keep that it was there. */
static void check_memory(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    char when[CLOCK_TEXT_BYTES];
    uint32_t known = 0, troubled = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct mcomp_recovery *recovery = &patients[i].recovery;
        const bool is_lost = patients[i].state->status.restore_state == MCOMP_RESTORE_STATE_LOST;
        known += patients[i].has_recovery;
        if (!patients[i].has_recovery && patients[i].status == MCOMP_OK)
            find_at(doctor, i, is_lost ? GRADE_BAD : GRADE_HINT, "memory", "not checked: %s; %s",
                    patients[i].recovery_error.text, is_lost ? "the node lost its memory: see 'mcomp recover'" : "check its disk, or use a longer --timeout");
        if (!patients[i].has_recovery)
            continue;
        troubled += recovery->lost_ns || recovery->zeros_ns || recovery->state_problem[0] || has_returned(recovery);
        if (recovery->lost_ns)
            find_at(doctor, i, GRADE_BAD, "memory", "node %" PRIu32 " lost its own (found at %s) and refuses requests; %s", i,
                 clock_format_utc(recovery->lost_ns, when), recovery->doing[0] ? recovery->doing : "see 'mcomp recover'");
        if (has_returned(recovery) && recovery->returned_moment_ns)
            find_at(doctor, i, GRADE_HINT, "memory",
                    "node %" PRIu32 " lost its own, and went back to %s with all nodes, by their journals: what was written later "
                 "is gone", i, clock_format_utc(recovery->returned_moment_ns, when));
        else if (has_returned(recovery))
            find_at(doctor, i, GRADE_HINT, "memory", "node %" PRIu32 " lost its own, and at %s got its part of an earlier snapshot: what was written to it "
                 "after that snapshot is gone", i, clock_format_utc(recovery->returned_ns, when));
        if (recovery->zeros_ns)
            find_at(doctor, i, GRADE_BAD, "memory",
                    "node %" PRIu32 " began with zeros at %s, though older snapshots on other nodes have data of it: restore one "
                 "with 'mcomp snapshot restore FILE', or delete them if you do not want the data", i, clock_format_utc(recovery->zeros_ns, when));
        if (recovery->state_problem[0])
            find_at(doctor, i, GRADE_BAD, "memory",
                 "node %" PRIu32 " would not notice a loss of its memory after a reboot: %s: make the directory writable, or change \"state\" "
                 "in mcomp.cfg, "
                 "and restart its server", i, recovery->state_problem);
    }
    if (known && !troubled)
        find(doctor, GRADE_OK, "memory", "no node%s is waiting for a recovery", known < count ? " that answers" : "");
}

/** Nodes that refuse requests because of a restore. */
static void check_restore(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        enum mcomp_restore_state state = patients[i].state->status.restore_state;
        if (state == MCOMP_RESTORE_STATE_NONE || (state == MCOMP_RESTORE_STATE_LOST && !is_denied(&patients[i])))
            continue;
        /* Skip a node that has resumed since its status was read, and one that check_memory() reports. */
        const struct mcomp_recovery *recovery = &patients[i].recovery;
        if (patients[i].has_recovery && !recovery->restoring && (recovery->restore_state == MCOMP_RESTORE_STATE_NONE || recovery->lost_ns))
            continue;
        if (is_denied(&patients[i]))
            find_at(doctor, i, GRADE_BAD, "memory", "node %" PRIu32 " refuses requests because %s: ask an administrator to run 'mcomp doctor'", i,
                    state == MCOMP_RESTORE_STATE_LOST ? "it lost its memory" : "a restore has not finished");
        else if (patients[i].has_recovery && recovery->restoring)
            find_at(doctor, i, GRADE_HINT, "restore", "node %" PRIu32 " is being restored from a snapshot, and refuses requests until that is done", i);
        else
            find_at(doctor, i, GRADE_BAD, "restore", "node %" PRIu32 " refuses requests because the restore of a snapshot was interrupted: run 'mcomp snapshot "
                 "restore' again, with the same file", i);
    }
}

/** The first node that has both copies on one machine, as far as names tell; count: none. */
static uint32_t find_pair(const struct machines *machines, uint32_t count)
{
    uint32_t i = 0;
    while (i < count && machines->of[i][0] != machines->of[i][1])
        i++;
    return i;
}

/** Reports a node with one copy. */
static void report_single_copy(struct doctor *doctor, const struct checked_process *patient)
{
    const struct mcomp_copy_state *copy = &patient->state->copy;
    const struct config_node *node = &doctor->config->node[patient->node];
    char remedy[ERR_TEXT_BYTES] = "'mcomp copies --wait 1h' returns when it has two";
    if (patient->state->status.restore_state == MCOMP_RESTORE_STATE_LOST)
        snprintf(remedy, sizeof remedy, "recover the node first");
    else if (patient->state->role_reason == REASON_PARTNER_ABSENT)
        snprintf(remedy, sizeof remedy, "check that 'mcompd --node %" PRIu32 "%s' runs at %s", patient->node, copy->second ? "" : " --second",
                 copy->second ? node->address.text : node->second_address.text);
    else if (patient->state->role_reason > REASON_OTHER) /* the text has the cause, and waiting may not help */
        snprintf(remedy, sizeof remedy, "see 'Two copies' in docs/run/troubleshooting.md");
    find_effect(doctor, CAUSED_BY_OUTAGE, patient->node, GRADE_BAD, "copies", "node %" PRIu32 " has %s" REMEDY ": %s: %s", patient->node,
            patient->state->journal.state == MCOMP_JOURNAL_STATE_WHOLE ? "its data on one disk only" : "only one copy of its data", copy->text, remedy);
}

/** Nodes that the next failure would take away. */
static void check_copies(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    struct node_set switched_off = {0};
    char nodes[NODE_SET_TEXT_BYTES];
    uint32_t well = 0, known = 0, off = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct mcomp_copy_state *copy = process_survey_get_copy(&doctor->view->survey, i);
        known += copy->copies > 0;
        well += copy->copies > 1;
        switched_off.has[i] = copy->copies == 1 && patients[i].state->role_reason == REASON_COPIES_OFF;
        off += switched_off.has[i];
        if (copy->copies == 1 && !switched_off.has[i])
            report_single_copy(doctor, &patients[i]);
    }
    if (off)
        find(doctor, GRADE_BAD, "copies", "two copies are switched off for %s, but mcomp.cfg still has copies = 2: to keep one copy, stop the second "
             "processes, remove copies and the second addresses from mcomp.cfg, and restart the home processes; to get two again, just restart the home "
             "processes", node_set_format(&switched_off, nodes));
    uint32_t pair = find_pair(&doctor->view->machines, count);
    if (known && well == known && pair < count)
        find(doctor, GRADE_HINT, "copies", "%" PRIu32 " of %" PRIu32 " nodes have two, but node %" PRIu32 " has both on one machine, and is lost with it: see "
             "'mcomp config check'", well, count, pair);
    else if (known && well == known)
        find(doctor, GRADE_OK, "copies", "%" PRIu32 " of %" PRIu32 " nodes have two%s", well, count,
             doctor->view->can_lose_machine ? ", and survive the loss of a machine" : "");
    if (doctor->view->is_untested)
        find(doctor, GRADE_HINT, "health", "whether the grid survives the loss of a machine is unknown, because " UNTESTED_TEXT ": restart them");
}

#define UNMARKED_MS 10000u /* marks are made about once a second */

/** After a power cut of all nodes, they go back to the last mark. */
static void check_marks(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    char age[UNITS_TEXT_BYTES];
    uint64_t longest_ms = 0;
    for (uint32_t i = 0; i < count; i++)
        longest_ms = patients[i].state->journal.unmarked_ms > longest_ms ? patients[i].state->journal.unmarked_ms : longest_ms;
    if (longest_ms > UNMARKED_MS)
        find_effect(doctor, CAUSED_BY_OUTAGE, MCOMP_NO_NODE, GRADE_BAD, "journal",
                    "a power cut of all machines would cost the changes of the last %s" REMEDY ": the snapshot processes make no common mark in "
             "the journals. Their logs say which node is in the way", units_format_duration(longest_ms * 1000000u, age));
}

/** Nodes that a power cut would cost data, or that take no changes. */
static void check_journals(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    uint32_t whole = 0, known = 0;
    bool lax = doctor->config->journal.mode == CONFIG_JOURNAL_1S;
    bool is_mode_known = doctor->config->journal.mode != CONFIG_JOURNAL_OFF; /* only the servers' file has the mode */
    for (uint32_t i = 0; i < count; i++) {
        const struct mcomp_journal *journal = &patients[i].state->journal;
        const char *side = !process_survey_get_copy(&doctor->view->survey, i)->role ? "" : patients[i].is_second ? ", second process" : ", home process";
        known += journal->state != MCOMP_JOURNAL_STATE_NONE;
        /* A node that has lost its data may have a new, complete journal of its empty memory. */
        const bool has_data = patients[i].state->status.restore_state == MCOMP_RESTORE_STATE_NONE && !patients[i].recovery.zeros_ns;
        whole += has_data && journal->state == MCOMP_JOURNAL_STATE_WHOLE && !patients[i].state->journal_warning[0];
        disks_check_journal(&doctor->findings, i, side, journal, patients[i].state->journal_warning);
        if (journal->state == MCOMP_JOURNAL_STATE_FAILS)
            find_effect(doctor, CAUSED_BY_DISK, i, GRADE_BAD, "journal",
                        "node %" PRIu32 " takes no changes, since it cannot write its journal: %s", i, journal->text);
        else if (journal->state == MCOMP_JOURNAL_STATE_FIRST)
            find_at(doctor, i, GRADE_HINT, "journal", "a power cut would still cost node %" PRIu32 " its data: %s", i, journal->text);
        else if (journal->state == MCOMP_JOURNAL_STATE_WHOLE && journal->text[0])
            find_effect(doctor, CAUSED_BY(CAUSE_DISK_SLOW), i, GRADE_BAD, "journal",
                    "clients wait for the journal of node %" PRIu32 ", since %s" REMEDY ": set journal_directory to a faster disk, or one "
                 "with less other work", i, journal->text);
    }
    if (lax)
        check_marks(doctor, patients, count);
    if (causes_find(doctor->findings.causes, CAUSED_BY_DISK, MCOMP_NO_NODE)) /* An idle journal has not noticed it yet. */
        whole = 0;
    if (doctor->config->copies > 1)
        disks_check(&doctor->findings, &doctor->view->survey);
    else if (known && whole == known && !is_mode_known)
        find(doctor, GRADE_OK, "journal", "%" PRIu32 " of %" PRIu32 " nodes have a complete journal, and survive a power cut", whole, count);
    else if (known && whole == known)
        find(doctor, GRADE_OK, "journal", "%" PRIu32 " of %" PRIu32 " nodes have all their data on disk%s, and survive a power cut", whole, count,
             lax ? ", but for the last second" : "");
}

/** Reports the standbys that do not respond to this client, unless their primary has reported them as missing. */
static void check_standby_access(struct doctor *doctor)
{
    char name[PROCESS_NAME_BYTES];
    for (uint32_t i = 0; i < 2 * doctor->view->survey.nodes; i++) {
        const struct mcomp_error *error = &doctor->view->survey.state[i / 2][i % 2].error;
        const struct checked_process *primary = &doctor->processes[i / 2];
        bool is_unreachable = error->status == MCOMP_UNAVAILABLE || error->status == MCOMP_DEADLINE_EXCEEDED;
        if (error->status != MCOMP_OK && primary->status == MCOMP_OK && (!is_unreachable || process_has_backup(primary->state)))
            find_effect(doctor, CAUSED_BY_OUTAGE, i / 2, GRADE_BAD, "standby",
                        "after a takeover, this client could not use %s" REMEDY ": %s; check that process, %s",
                    process_format_name(i / 2, i % 2, false, name), error->text, is_unreachable ? "and the firewall" : "its certificates and its mcomp.cfg");
    }
}

/** Checks what a standby will need at a takeover, besides the checks that it shares with serving processes. */
static void check_standby(struct doctor *doctor, const struct checked_process *patient)
{
    const uint32_t node = patient->node;
    if (patient->status != MCOMP_OK && !is_denied(patient))
        find_at(doctor, node, GRADE_HINT, "standby", "the machine of %s is not checked: %s", patient->name,
                patient->status == MCOMP_UNIMPLEMENTED ? "it runs, but is starting, or waits for the council"
                                                       : patient->error.text);
    if (patient->state->is_state_unsafe)
        find_effect(doctor, CAUSED_BY_DISK, node, GRADE_BAD, "memory",
                    "%s would not notice a loss of its memory after a reboot" REMEDY ": make its state directory writable, and "
                "restart it", patient->name);
    disks_check_journal(&doctor->findings, node, patient->is_second ? ", second process" : ", home process", &patient->state->journal,
                        patient->state->journal_warning);
    if (patient->state->journal.state == MCOMP_JOURNAL_STATE_FAILS)
        find_effect(doctor, CAUSED_BY_DISK, node, GRADE_BAD, "standby",
                    "%s cannot write its journal: %s" REMEDY "; repair or replace that disk", patient->name, patient->state->journal.text);
    char start[64];
    snprintf(start, sizeof start, "start 'mcomp-snapd --node %" PRIu32 "%s' there", node, patient->is_second ? " --second" : "");
    if (patient->snapshot_problem[0])
        find_at(doctor, node, GRADE_BAD, "snapshots", "%s: %s; without it, every snapshot fails after a takeover", patient->snapshot_problem,
                advise(doctor, REMEDY_READ_LOG, patient, start));
}

/** Whoever reads a key can pass for its owner. Returns whether everybody can. */
static bool check_key(struct doctor *doctor, const char *path)
{
    struct stat info;
    if (!path || stat(path, &info) != 0 || !(info.st_mode & S_IROTH))
        return false;
    find(doctor, GRADE_HINT, "security", "every user of this machine can read %s, and so pass for you: run 'chmod o= %s'", path, path);
    return true;
}

/** Those on this machine: nobody else knows when they end. */
static bool check_own(struct doctor *doctor)
{
    struct cert_paths own;
    struct certificate_info facts;
    const char *cert = getenv("MCOMP_CERT"), *ca = getenv("MCOMP_CA"), *grid = doctor->config->grid;
    ca = ca && *ca ? ca : doctor->config->security.ca;
    bool given = cert && *cert, found = false;
    if (certificate_inspect(ca, ca, grid, &facts, NULL) == MCOMP_OK)
        found = certificate_check_expiry(&doctor->findings, MCOMP_NO_NODE, "the authority", (uint64_t)facts.identity.not_after_s,
                                         "run 'mcomp cert renew ca', and copy ca.crt to all machines");
    if (!given && cert_files_default_paths(grid, &own, NULL) != MCOMP_OK)
        return found;
    if (certificate_inspect(given ? cert : own.cert, ca, grid, &facts, NULL) == MCOMP_OK)
        found |= certificate_check_expiry(&doctor->findings, MCOMP_NO_NODE, "this client", (uint64_t)facts.identity.not_after_s,
                                          "let 'mcomp cert renew' make a new one");
    return check_key(doctor, given ? getenv("MCOMP_KEY") : own.key) || found;
}

static void check_security(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    uint32_t secure = 0, found = process_survey_check_certificates(&doctor->view->survey, &doctor->findings);
    for (uint32_t i = 0; i < count; i++) {
        const struct mcomp_security *security = &patients[i].state->security;
        secure += security->secure != 0;
        if (security->exposed)
            find_at(doctor, i, GRADE_HINT, "security", "anyone who can connect to node %" PRIu32 " at %s may read and change everything: add a section "
                 "security to mcomp.cfg "
                 "(mcomp cert --help)", i, doctor->config->node[i].address.text);
    }
    if (secure && doctor->config->security.on)
        found += check_own(doctor);
    if (secure && !found)
        find(doctor, GRADE_OK, "security", "every connection has TLS, and no certificate expires within 30 days");
}

static void check_oplog(struct doctor *doctor, const struct checked_process *patient)
{
    if (patient->has_recovery && patient->recovery.oplog_problem[0])
        find_at(doctor, patient->node, GRADE_BAD, "operation log", "node %" PRIu32 ": %s: make room on that disk, or name another file by oplog in mcomp.cfg",
             patient->node, patient->recovery.oplog_problem);
    else if (patient->state->status.oplog_dropped)
        find_at(doctor, patient->node, GRADE_HINT, "operation log",
             "node %" PRIu32 " has lost %" PRIu64 " lines since its server started: the disk was full, or is too slow for so many operations", patient->node,
             patient->state->status.oplog_dropped);
}

/** The nodes that cannot reach one node. */
struct broken_links {
    struct node_set from;
    const char *problem; /* as the first of them reports it; NULL if there are none, or they were reported */
};

/** Reports one finding for all nodes that the same nodes cannot reach, so that an isolated node or a partition makes two. */
static void report_broken_links(struct doctor *doctor, struct broken_links *links, uint32_t count)
{
    char sources[NODE_SET_TEXT_BYTES], targets[NODE_SET_TEXT_BYTES];
    for (uint32_t i = 0; i < count; i++) {
        struct node_set to = {0};
        const char *problem = links[i].problem;
        if (!problem)
            continue;
        for (uint32_t other = i; other < count; other++) {
            to.has[other] = memcmp(&links[other].from, &links[i].from, sizeof to) == 0;
            links[other].problem = to.has[other] ? NULL : links[other].problem;
        }
        bool has_outage = false; /* probes also fail during a takeover at either end */
        for (uint32_t node = 0; node < count; node++)
            has_outage |= (to.has[node] || links[i].from.has[node]) && causes_find(doctor->findings.causes, CAUSED_BY_OUTAGE, node);
        find_effect(doctor, has_outage ? CAUSED_BY_OUTAGE : 0, MCOMP_NO_NODE, GRADE_BAD, "network",
                    "%s cannot reach %s" REMEDY ": %s; transactions between them can hang", node_set_format(&links[i].from, sources),
             node_set_format(&to, targets), problem);
    }
}

/** Checks the connections between the nodes. A server that is down is not a fault of the network: check_answers() has reported it. */
static void check_network(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    struct broken_links links[GRID_NODES_MAX] = {0};
    uint64_t slowest_ns = 0, broken = 0;
    uint32_t from = 0, to = 0, probed = 0;
    for (uint32_t i = 0; i < count; i++) {
        for (uint32_t at = 0; patients[i].status == MCOMP_OK && at < patients[i].diagnosis.peer_count; at++) {
            const struct mcomp_peer_state *peer = &patients[i].diagnosis.peers[at];
            broken += !peer->round_trip_ns;
            probed++;
            if (is_broken_link(peer, patients, count)) {
                links[peer->node].from.has[i] = true;
                links[peer->node].problem = links[peer->node].problem ? links[peer->node].problem : peer->problem;
            } else if (peer->round_trip_ns > slowest_ns) {
                slowest_ns = peer->round_trip_ns;
                from = i;
                to = peer->node;
            }
        }
    }
    report_broken_links(doctor, links, count);
    broken += causes_find(doctor->findings.causes, CAUSED_BY_NETWORK, MCOMP_NO_NODE) != NULL;
    char slowest[UNITS_TEXT_BYTES];
    if (!broken && slowest_ns && !doctor->all_links && count > ALL_LINKS_NODES && probed < count * (count - 1))
        find(doctor, GRADE_OK, "network", "%" PRIu32 " of the %" PRIu32 " links between nodes were tested, and work; the slowest, from %" PRIu32 " to %" PRIu32
             ", takes %s; --all-links tests all", probed, count * (count - 1), from, to, units_format_duration(slowest_ns, slowest));
    else if (!broken && slowest_ns)
        find(doctor, GRADE_OK, "network", "all nodes can reach each other; the slowest connection, from %" PRIu32 " to %" PRIu32 ", takes %s", from, to,
             units_format_duration(slowest_ns, slowest));
}

/** `newest` is the snapshot with the highest round on any node, or NULL. */
static void check_last_snapshot(struct doctor *doctor, const Mcomp__Snapshot__V1__RoundStatus *status, const Mcomp__Snapshot__V1__Header *newest)
{
    const struct config *config = doctor->config;
    char age[UNITS_TEXT_BYTES];
    uint64_t now_ns = clock_utc_ns();
    if (status->last_error[0]) {
        bool is_full = (enum reason)status->last_error_reason == REASON_DISK_FULL;
        find_effect(doctor, is_full ? CAUSED_BY(CAUSE_DISK_FULL) : CAUSED_BY_OUTAGE, MCOMP_NO_NODE, GRADE_BAD, "snapshots",
                    "the last one failed: %s; once that is solved, take one with 'mcomp snapshot now'", status->last_error);
        return;
    }
    if (status->damaged_file[0] || status->is_newest_damaged) /* reported with its node */
        return;
    const Mcomp__Snapshot__V1__Header *last = status->last ? status->last : newest; /* the latter: of before the process started */
    if (!last) {
        find(doctor, GRADE_HINT, "snapshots", "node %" PRIu32 ", the leader, has none: take one with 'mcomp snapshot now'", status->node);
        return;
    }
    if (snapshot_initial_nodes(last) != config->nodes || last->segment_size != config->segment_size) {
        find(doctor, GRADE_HINT, "snapshots", "the last one is from before the grid was resized, so a replaced machine may start with zeros: take one with "
             "'mcomp snapshot now'");
        return;
    }
    if (backup_is_abandoned(config, last->round, cli_timeout_ms(doctor->cli))) {
        find(doctor, GRADE_HINT, "snapshots", "a restore or reset has abandoned the last one, so no recovery would use it: take one with 'mcomp snapshot now'");
        return;
    }
    uint64_t age_ns = now_ns > last->cut_utc_ns ? now_ns - last->cut_utc_ns : 0;
    bool old = !doctor->cli->connect && config->snapshot.interval_ns && age_ns > 3 * config->snapshot.interval_ns; /* only the file has the interval */
    find(doctor, old ? GRADE_HINT : GRADE_OK, "snapshots", "the last one is %s old%s; check it with 'mcomp snapshot verify'",
         units_format_duration(age_ns, age), old ? ", more than three times the interval" : "");
}

static void check_snapshots(struct doctor *doctor, const struct checked_process *patients, uint32_t count)
{
    uint64_t need = config_total_bytes(doctor->config);
    char have[UNITS_TEXT_BYTES], want[UNITS_TEXT_BYTES];
    const Mcomp__Snapshot__V1__RoundStatus *leader = NULL;
    const Mcomp__Snapshot__V1__Header *newest = NULL;
    const char *denial = NULL;
    bool responds[GRID_NODES_MAX] = {false};
    if (doctor->snapd_error.status != MCOMP_OK)
        find(doctor, GRADE_HINT, "snapshots", "not checked: %s", doctor->snapd_error.text);
    for (uint32_t i = 0; i < count; i++) {
        if (patients[i].is_snapshot_denied) {
            denial = denial ? denial : patients[i].snapshot_problem;
            continue;
        }
        bool has_only_standbys = is_down(&patients[i]) && patients[i].snapshot_reason == REASON_STANDBY;
        if (patients[i].snapshot_problem[0] && !has_only_standbys)
            find_effect(doctor, CAUSED_BY_MACHINE | CAUSED_BY(CAUSE_MEMORY_DELETED), i, GRADE_BAD, "snapshots",
                        "%s" REMEDY ": %s; without it, every snapshot fails", MARK_REMEDY(patients[i].snapshot_reason, patients[i].snapshot_problem),
                        advise(doctor, REMEDY_READ_LOG, &patients[i], "start mcomp-snapd there"));
        responds[i] = patients[i].round != NULL;
        const Mcomp__Snapshot__V1__RoundStatus *status = patients[i].round ? patients[i].round->round_status : NULL;
        if (status && status->node == i)
            snapshot_check_files(&doctor->findings, status, patients[i].has_recovery && has_returned(&patients[i].recovery));
        if (status && status->newest && (!newest || status->newest->round > newest->round))
            newest = status->newest;
        if (status && status->leader == i)
            leader = status;
    }
    if (denial)
        find(doctor, GRADE_HINT, "snapshots", "not checked: %s", denial);
    label_check_files(&doctor->findings, responds, cli_timeout_ms(doctor->cli));
    if (!leader)
        return;
    if (leader->directory_problem[0])
        find_effect(doctor, CAUSED_BY_DISK, leader->node, GRADE_BAD, "snapshots", "node %" PRIu32 ", the leader, cannot write to its folder: %s", leader->node,
                    leader->directory_problem);
    else if (leader->directory_free_bytes < need)
        find_effect(doctor, CAUSED_BY(CAUSE_DISK_FULL), leader->node, GRADE_HINT, "snapshots",
             "node %" PRIu32 ", the leader, has %s of free disk space; a full snapshot may need %s", leader->node,
             units_format_bytes(leader->directory_free_bytes, have), units_format_bytes(need, want));
    check_last_snapshot(doctor, leader, newest);
    snapshot_check_schedule(&doctor->findings, leader);
    if (leader->files_without_copy && leader->copy_problem[0])
        find_effect(doctor, CAUSED_BY_OUTAGE, MCOMP_NO_NODE, GRADE_HINT, "snapshots",
                    "%" PRIu32 " %s on too few nodes: %s", leader->files_without_copy, leader->files_without_copy == 1 ? "snapshot is" : "snapshots are",
                    leader->copy_problem);
    else if (newest && !leader->files_without_copy && !doctor->cli->connect) /* only the file has the retention */
        backup_count_check(&doctor->findings, &doctor->view->machines, newest->round, cli_timeout_ms(doctor->cli));
}

/* ---- names, dictionaries and queues ---- */

static bool is_serving(const struct checked_process *patient)
{
    return (patient->status == MCOMP_OK || is_denied(patient)) && patient->state->status.restore_state == MCOMP_RESTORE_STATE_NONE;
}

/** Returns false if some regions may be hidden from this user. */
static bool check_names(struct doctor *doctor, const struct checked_process *patients)
{
    struct names_survey survey = {.is_directory_up = is_serving(&patients[doctor->config->nodes - 1])};
    struct config file;
    struct err ignored;
    if (!doctor->cli->connect && doctor->config->security.on && config_load(&file, doctor->cli->config_path, NULL, &ignored) == MCOMP_OK) {
        survey.file_has_patterns = config_has_patterns(&file);
        config_free(&file);
    }
    return names_check(&doctor->findings, doctor->grid, &survey, cli_timeout_ms(doctor->cli));
}

static void take_structure(void *arg, enum structure_grade grade, const char *check, const char *text)
{
    static const enum grade grades[] = {[STRUCTURE_GRADE_OK] = GRADE_OK, [STRUCTURE_GRADE_HINT] = GRADE_HINT, [STRUCTURE_GRADE_BAD] = GRADE_BAD};
    struct doctor *doctor = arg;
    find_effect(doctor, strchr(text, REMEDY[0]) ? CAUSED_BY_MEMORY : 0, MCOMP_NO_NODE, grades[grade], check, "%s", text);
}

/** Only if all nodes serve their bytes: each question to another one would take until its time-out. */
static void check_structures(struct doctor *doctor, const struct checked_process *patients, uint32_t count, bool sees_all_regions)
{
    uint32_t serving = 0;
    for (uint32_t i = 0; i < count; i++)
        serving += is_serving(&patients[i]);
    if (serving > 0 && serving < count)
        find_effect(doctor, CAUSED_BY_OUTAGE, MCOMP_NO_NODE, GRADE_HINT, "skipped",
                    "capacity, dictionaries, queues and logs are not checked until all nodes serve their data");
    if (serving < count)
        return;
    structure_check(&doctor->view->survey, sees_all_regions, cli_timeout_ms(doctor->cli), take_structure, doctor);
}

/* ---- the command ---- */

static enum cli_exit examine(struct doctor *doctor)
{
    struct checked_process *patients = doctor->processes;
    const struct node_set uncompared =
        doctor->compares ? compare_copies_now(&doctor->findings, doctor->grid, cli_timeout_ms(doctor->cli)) : (struct node_set){0};
    uint32_t count, total = doctor_query(doctor, &count);
    if (check_answers(doctor, patients, count) > 0) { /* who is silent agrees with nobody */
        check_configuration(doctor, patients, total);
        check_versions(doctor, patients, total);
        check_clocks(doctor, patients, total);
        growth_check(&doctor->findings, &doctor->view->survey, cli_timeout_ms(doctor->cli));
    }
    for (uint32_t i = 0; i < total; i++)
        if (patients[i].status == MCOMP_OK)
            check_machine(doctor, &patients[i]);
    check_memory(doctor, patients, count);
    check_restore(doctor, patients, count);
    check_copies(doctor, patients, count);
    compare_copies_check(&doctor->findings, &doctor->view->survey, &uncompared);
    process_survey_check_council(&doctor->view->survey, &doctor->findings);
    check_journals(doctor, patients, count);
    check_standby_access(doctor);
    for (uint32_t i = count; i < total; i++)
        check_standby(doctor, &patients[i]);
    check_security(doctor, patients, count);
    for (uint32_t i = 0; i < count; i++)
        check_oplog(doctor, &patients[i]);
    check_network(doctor, patients, count);
    check_snapshots(doctor, patients, count);
    check_structures(doctor, patients, count, check_names(doctor, patients));
    for (uint32_t i = 0; i < count; i++)
        mcomp__snapshot__v1__response__free_unpacked(patients[i].round, NULL);
    return findings_print(&doctor->findings, doctor->cli);
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct doctor_settings *settings = opaque;
    struct config config;
    struct doctor doctor = {.cli = cli, .grid = grid, .config = &config, .all_links = settings->all_links, .compares = settings->compare,
                            .findings.config = &config};
    if (snapshot_configure(cli, &config) != MCOMP_OK) {
        (void)findings_print(&doctor.findings, cli);
        return CLI_FAILED;
    }
    if (cli->connect && discover_snapd_addresses(grid, &config, &doctor.snapd_error) == MCOMP_OK)
        doctor.snapd_error.status = MCOMP_OK; /* a node may have failed before another one responded */
    doctor.processes = calloc((size_t)3 * GRID_NODES_MAX, sizeof *doctor.processes);
    doctor.view = grid_view_open(cli, grid, &config);
    enum cli_exit code = doctor.view && doctor.processes ? examine(&doctor) : cli_quit(cli, CLI_FAILED, "out of memory");
    grid_view_close(doctor.view);
    free(doctor.processes);
    config_free(&config);
    return code;
}

const struct command command_doctor = {
    .name = "doctor",
    .timeout_ms = 5000,
    .summary = "check for common problems and suggest fixes",
    .description = "Check, and report in one line each: whether all servers answer and have the same\n"
                   "mcomp.cfg, clocks, shared memory, huge pages, limits, lost memory, copies,\n"
                   "journals, operation logs, the network between the nodes, the snapshot\n"
                   "processes and their folder, the last snapshot, added nodes, migrations,\n"
                   "quotas, the region directory, free memory, and whether dictionaries,\n"
                   "queues and logs are damaged, cannot grow, or have failed jobs.\n"
                   "With two copies, also check the council, both processes of each node, and\n"
                   "whether their copies were equal when they were last compared.\n"
                   "Problems come first. A cause, such as a dead machine or a full disk, has one\n"
                   "remedy, and its effects are listed under it.\n"
                   "Exits 1 if the grid is degraded or a check finds a problem; hints do not count.",
    .examples = "  mcomp doctor\n"
                "  mcomp --json doctor | jq '.[] | select(.state != \"ok\")'",
    .options = ARG_TABLE(options),
    .settings_bytes = sizeof(struct doctor_settings),
    .run_on_grid = run,
    .sessions = SESSIONS,
};
