/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/salvage.h"

#include <errno.h>
#include <inttypes.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/durable_file.h"
#include "base/units.h"
#include "config/patterns.h"
#include "server/recovery/node_state.h"
#include "storage/journal/salvage.h"
#include "storage/segment/segment.h"

#define PATH_BYTES (CONFIG_PATH_BYTES + JOURNAL_NAME_BYTES + 32u)
#define COPY_SUFFIX ".salvaged"

struct salvage {
    const struct config *config;
    uint32_t node;
    uint32_t process; /* the node's number, with JOURNAL_SECOND for its second process */
    FILE *report;
    char name[JOURNAL_NAME_BYTES], path[PATH_BYTES]; /* file name and path of the journal */
    char old_file_path[PATH_BYTES + 32];             /* the new name of the old file */
    struct segment_found memory;
    bool has_memory; /* the segment has the node's data */
    bool has_file;
    struct persistent_state state;
    struct journal_scan scan;
};

/* ---- diagnosis ---- */

/** Checks that the file belongs to the current user. If root ran the salvage, the server could not read the new
 *  files. */
static enum mcomp_status check_owner(const char *path, struct err *err)
{
    struct stat st;
    if (geteuid() != 0 || stat(path, &st) != 0 || st.st_uid == 0)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "%s belongs to user %ju: run this command as the user of the server, with sudo -u", path,
                   (uintmax_t)st.st_uid);
}

/** Sets scan.damage if the file is intact, but is not the one that the node used last. */
static void check_identity(struct salvage *salvage)
{
    struct journal_scan *scan = &salvage->scan;
    const struct journal_info *info = journal_get_info(scan->file);
    const struct persistent_state *state = &salvage->state;
    bool is_complete = info->base.offset && !info->outdated; /* the server replaces an incomplete journal by itself */
    bool is_current = salvage->has_memory
                          ? info->id == salvage->memory.journal
                          : state->file_status != STATE_FILE_VALID || info->id == state->contents.journal;
    if (!is_current && (is_complete || (salvage->has_memory && salvage->memory.journal)))
        err_set(&scan->damage, MCOMP_DATA_LOSS, "the journal %s is outdated: the node has run without it",
                salvage->path);
    else if (is_complete && salvage->has_memory)
        (void)!journal_resume(scan->file, salvage->memory.journal_last, &scan->damage);
}

/** Scans the journal. Sets scan.damage to the reason why the server cannot use it, or to OK. */
static enum mcomp_status diagnose(struct salvage *salvage, struct err *err)
{
    const struct config *config = salvage->config;
    const struct segment_found *memory = &salvage->memory;
    char state_path[STATE_PATH_BYTES];
    if (segment_is_served(config->grid, salvage->process))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the server of node %" PRIu32 " is running: stop it first",
                       salvage->node);
    enum mcomp_status code = check_owner(salvage->path, err);
    if (code == MCOMP_OK)
        code = check_owner(state_file_path(state_path, config->state, config->grid, salvage->process), err);
    if (code == MCOMP_OK)
        code = segment_find(config->grid, salvage->process, &salvage->memory, err);
    if (code != MCOMP_OK)
        return code;
    salvage->has_memory = memory->exists && !memory->replaying && !memory->lost && !memory->resyncing;
    node_state_open(&salvage->state, config, salvage->process);
    code = journal_scan(&salvage->scan, config->journal.directory, salvage->name, salvage->state.contents.journal,
                        salvage->state.contents.journal_position, err);
    salvage->has_file = code != MCOMP_NOT_FOUND;
    if (!salvage->has_file &&
        (salvage->state.contents.journal || (memory->journal && salvage->state.file_status != STATE_FILE_VALID)))
        err_set(&salvage->scan.damage, MCOMP_DATA_LOSS, "the journal %s is missing", salvage->path);
    if (code == MCOMP_OK && salvage->scan.damage.code == MCOMP_OK)
        check_identity(salvage);
    return salvage->has_file ? code : MCOMP_OK;
}

/* ---- repair ---- */

/** Hard-links the old journal under a name that no earlier salvage has used. */
static enum mcomp_status link_old_file(struct salvage *salvage, struct err *err)
{
    for (unsigned number = 1;; number++) {
        snprintf(salvage->old_file_path, sizeof salvage->old_file_path, "%s.damaged-%u", salvage->path, number);
        if (link(salvage->path, salvage->old_file_path) == 0 &&
            durable_file_sync_directory(salvage->config->journal.directory))
            return MCOMP_OK;
        if (errno != EEXIST)
            return err_sys(err, errno, "keep the journal as %s", salvage->old_file_path);
    }
}

/** Gives up the journal, so that the next server creates a new one. */
static enum mcomp_status abandon_journal(struct salvage *salvage, struct err *err)
{
    enum mcomp_status code = salvage->has_file ? link_old_file(salvage, err) : MCOMP_OK;
    if (code == MCOMP_OK)
        code = journal_remove(salvage->config->journal.directory, salvage->name, err);
    return code == MCOMP_OK ? node_state_replace_journal(&salvage->state, 0, err) : code;
}

/** Replaces the journal with a copy of its usable part. The swap is atomic, and the server refuses the copy until the
 *  state file has its id. */
static enum mcomp_status replace_journal(struct salvage *salvage, struct err *err)
{
    const char *directory = salvage->config->journal.directory;
    char copy_name[JOURNAL_NAME_BYTES + sizeof COPY_SUFFIX], copy_path[PATH_BYTES + sizeof COPY_SUFFIX];
    uint64_t id;
    if (journal_generate_id(&id, err) != MCOMP_OK)
        return err->code;
    snprintf(copy_name, sizeof copy_name, "%s" COPY_SUFFIX, salvage->name);
    snprintf(copy_path, sizeof copy_path, "%s" COPY_SUFFIX, salvage->path);
    enum mcomp_status code = journal_copy_usable(&salvage->scan, directory, copy_name, id, err);
    /* the segment is only an unfinished replay, or a placeholder for the lost memory */
    if (code == MCOMP_OK && salvage->memory.exists)
        code = segment_remove(salvage->config->grid, salvage->process, err);
    if (code == MCOMP_OK)
        code = link_old_file(salvage, err);
    if (code == MCOMP_OK && durable_file_publish(copy_path, salvage->path, true) != DURABLE_OK)
        code = err_sys(err, errno, "replace the journal %s", salvage->path);
    if (code != MCOMP_OK) {
        (void)unlink(copy_path);
        return code;
    }
    return node_state_replace_journal(&salvage->state, id, err);
}

/* ---- the report ---- */

static void report_loss(const struct salvage *salvage)
{
    const struct journal_scan *scan = &salvage->scan;
    char time[CLOCK_TEXT_BYTES], bytes[UNITS_TEXT_BYTES];
    fprintf(salvage->report, "kept:    the data of node %" PRIu32 " as it was at %s\n", salvage->node,
            clock_format_utc(scan->last_ns, time));
    fprintf(salvage->report, "lost:    all later changes");
    if (scan->lost_bytes)
        fprintf(salvage->report, ", at least %s of journal records", units_format_bytes(scan->lost_bytes, bytes));
    if (scan->lost_bytes && scan->lost_ns)
        fprintf(salvage->report, ", until %s or later", clock_format_utc(scan->lost_ns, time));
    fprintf(salvage->report, "\n");
    if (config_listed_nodes(salvage->config) > 1)
        fprintf(salvage->report,
                "         Other nodes keep their part of lost transactions, unless all nodes go back.\n"
                "next:    start the server, then run 'mcomp recover', unless the nodes recover by themselves\n");
    else
        fprintf(salvage->report,
                "next:    start the server. If 'mcomp snapshot list' shows a later snapshot, restore that\n");
}

static void report_result(const struct salvage *salvage)
{
    fprintf(salvage->report, "found:   %s\n", salvage->scan.damage.text);
    if (salvage->has_memory)
        fprintf(salvage->report,
                "lost:    no data, which is all in the node's memory; only the past that @TIME shows\n"
                "next:    start the server, which writes a new journal. Do not reboot before it is complete\n");
    else if (salvage->scan.start.base.offset)
        report_loss(salvage);
    else
        fprintf(
            salvage->report,
            "lost:    all data of node %" PRIu32 " since the last snapshot: no part of the journal is usable\n"
            "next:    start the server. It recovers like a node without a journal, with zeros if there is no snapshot\n",
            salvage->node);
    if (!salvage->has_memory && salvage->config->copies > 1)
        fprintf(
            salvage->report,
            "This describes only this process's copy. The node's other process may have all data: see 'mcomp copies'.\n");
    if (salvage->has_file)
        fprintf(salvage->report, "The old file is unchanged in %s. Delete it when you no longer need it.\n",
                salvage->old_file_path);
}

/** With two copies, a node serves its salvaged journal without `mcomp recover`, whose check of users' data is
 *  therefore needed here. */
static enum mcomp_status check_users(const struct salvage *salvage, struct err *err)
{
    const struct config *config = salvage->config;
    bool keeps_old_data =
        salvage->scan.damage.code != MCOMP_OK && !salvage->has_memory && salvage->scan.start.base.offset;
    if (!keeps_old_data || config->copies == 1 || !config->security.on || !config_has_patterns(config))
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "the salvaged journal may have one user's data where another user has a region now, so nothing was "
                   "changed. If the node's other process has the data, reset this one instead. Otherwise remove all "
                   "names and read_names from mcomp.cfg on all machines, and reload, until you have salvaged and "
                   "checked the regions");
}

enum mcomp_status journal_salvage(const struct config *config, uint32_t node, FILE *report, struct err *err)
{
    struct salvage salvage = {.config = config, .node = node & ~JOURNAL_SECOND, .process = node, .report = report};
    snprintf(salvage.path, sizeof salvage.path, "%s/%s", config->journal.directory,
             journal_name(salvage.name, config->grid, node));
    enum mcomp_status code = diagnose(&salvage, err);
    if (code == MCOMP_OK)
        code = check_users(&salvage, err);
    if (code == MCOMP_OK && salvage.scan.damage.code == MCOMP_OK) {
        fprintf(report,
                salvage.has_file ? "%s is intact: nothing was changed\n"
                                 : "there is no journal %s: nothing was changed\n",
                salvage.path);
    } else if (code == MCOMP_OK) {
        if (!salvage.has_memory)
            node_state_set_loss(&salvage.state, JOURNAL_LOSS_SALVAGE);
        code = !salvage.has_memory && salvage.scan.start.base.offset ? replace_journal(&salvage, err)
                                                                     : abandon_journal(&salvage, err);
        if (code == MCOMP_OK)
            report_result(&salvage);
    }
    journal_close(salvage.scan.file);
    return code;
}
