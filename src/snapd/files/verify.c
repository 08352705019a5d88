/* SPDX-License-Identifier: Apache-2.0 */
/** Periodically reads all data of the newest snapshot, so that damage is found while memory still has the data. A base
 *  may be needed for a day. The check runs in small steps between the files thread's other work. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"
#include "snapd/files/copying.h"
#include "storage/snapshot/damage.h"

#define DEFAULT_PERIOD_NS UINT64_C(3600000000000) /* without full_interval */
#define FIRST_CHECK_NS UINT64_C(600000000000)     /* after the start, at the latest */
/* A step reads up to 4 MiB, and the pause limits the check to 400 MiB/s. */
#define STEP_WINDOWS 16u
#define STEP_PAUSE_NS UINT64_C(10000000)

static uint64_t get_period_ns(const struct files *files)
{
    return files->config->snapshot.full_interval_ns ? files->config->snapshot.full_interval_ns : DEFAULT_PERIOD_NS;
}

void verify_init(struct files *files, uint64_t now_ns)
{
    files->verifier.due_ns = now_ns + (get_period_ns(files) < FIRST_CHECK_NS ? get_period_ns(files) : FIRST_CHECK_NS);
}

void files_spoil_base(struct files *files, const char *name)
{
    uint32_t round = snapshot_round_of_name(name, files->config->grid);
    if (round > atomic_load(&files->snapd->spoiled_base))
        atomic_store(&files->snapd->spoiled_base, round);
}

void verify_report_failure(struct files *files, const struct snapshot_reader *reader, const struct err *err)
{
    struct err failure;
    if (err->code != MCOMP_DATA_LOSS && err->sys_errno != EIO)
        return;
    log_line(LOG_WARN, "verify", "damaged", "", "%s", err->text);
    if (snapshot_reader_differential(reader)) /* if it lacks a change, so will all later ones on that base */
        files_spoil_base(files, snapshot_reader_differential(reader)->base_name);
    if (damage_record(reader, err->text, &failure) != MCOMP_OK)
        log_err(LOG_WARN, "verify", "record", "", &failure);
}

/** Opens the newest snapshot that is not yet known to be damaged, if there is one. */
static void open_newest(struct files *files)
{
    struct verifier *verifier = &files->verifier;
    struct snapshot_entry *entries;
    size_t count;
    struct err ignored; /* every listing reports what cannot be opened */
    if (snapshot_list(files->config->snapshot.directory, files->config->grid, &entries, &count, &ignored) != MCOMP_OK)
        return;
    for (size_t i = 0; i < count && !verifier->reader; i++) {
        char *path = snapshot_entry_is_intact(&entries[i]) ? files_path(files, entries[i].name) : NULL;
        if (path && snapshot_reader_open(&verifier->reader, path, &ignored) == MCOMP_OK)
            memcpy(verifier->name, entries[i].name, sizeof verifier->name);
        free(path);
    }
    verifier->address = 0;
    free(entries);
}

void verify_on_timer(struct files *files, uint64_t now_ns)
{
    struct verifier *verifier = &files->verifier;
    enum mcomp_status status = MCOMP_OK;
    struct err err;
    if (now_ns < verifier->due_ns)
        return;
    verifier->due_ns = now_ns + get_period_ns(files);
    if (!verifier->reader && snapd_acts(files->snapd))
        open_newest(files);
    if (!verifier->reader)
        return;
    for (uint32_t i = 0; i < STEP_WINDOWS && status == MCOMP_OK && verifier->address != UINT64_MAX; i++)
        status = snapshot_reader_scrub(verifier->reader, &verifier->address, &err);
    if (status == MCOMP_OK && verifier->address != UINT64_MAX) {
        verifier->due_ns = now_ns + STEP_PAUSE_NS;
        return;
    }
    if (status == MCOMP_OK)
        board_post_verified(&files->snapd->board, verifier->name);
    else
        verify_report_failure(files, verifier->reader, &err);
    snapshot_reader_close(verifier->reader);
    verifier->reader = NULL;
}
