/* SPDX-License-Identifier: Apache-2.0 */
/** Periodically reads all data of the newest snapshot, so that damage is found while memory still has the data. A base
 *  may be needed for a day. The check runs in small steps between the files thread's other work. */
#include "snapd/files/verify.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "base/log.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "snapd/files/copying.h"
#include "storage/snapshot/damage.h"

#define DEFAULT_PERIOD_NS UINT64_C(3600000000000) /* without full_interval */
#define SHORT_PERIOD_NS UINT64_C(600000000000)
#define STEP_WINDOWS 16u
#define NICE 10
#define BEST_EFFORT_LAST (2 << 13 | 7) /* for ioprio_set(2): best-effort class, lowest priority */

uint64_t verify_period_ns(const struct config *config)
{
    return config->snapshot.full_interval_ns ? config->snapshot.full_interval_ns : DEFAULT_PERIOD_NS;
}

uint64_t verify_short_period_ns(const struct config *config)
{
    return MIN(verify_period_ns(config), SHORT_PERIOD_NS);
}

void verify_lower_priority(void)
{
    /* Both calls affect only this thread, and lowering a priority needs no privilege. */
    (void)setpriority(PRIO_PROCESS, 0, NICE);
    (void)syscall(SYS_ioprio_set, 1, 0, BEST_EFFORT_LAST);
}

enum mcomp_status verify_step(struct snapshot_reader *reader, uint64_t *address, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < STEP_WINDOWS && status == MCOMP_OK && *address != UINT64_MAX; i++)
        status = snapshot_reader_scrub(reader, address, err);
    return status;
}

void verify_init(struct files *files, uint64_t now_ns)
{
    files->verifier.due_ns = now_ns + verify_short_period_ns(files->config);
}

void verify_spoil_base(struct snapd *snapd, const char *name)
{
    uint32_t round = snapshot_round_of_name(name, snapd->config->grid), known = atomic_load(&snapd->spoiled_base);
    while (round > known && !atomic_compare_exchange_weak(&snapd->spoiled_base, &known, round))
        continue;
}

void verify_report_failure(struct snapd *snapd, const struct snapshot_reader *reader, const struct err *err)
{
    struct err failure;
    if (err->code != MCOMP_DATA_LOSS && err->sys_errno != EIO)
        return;
    log_line(LOG_WARN, "verify", "damaged", "", "%s", err->text);
    if (snapshot_reader_differential(reader)) /* if it lacks a change, so will all later ones on that base */
        verify_spoil_base(snapd, snapshot_reader_differential(reader)->base_name);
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
    struct err err;
    if (now_ns < verifier->due_ns)
        return;
    verifier->due_ns = now_ns + verify_period_ns(files->config);
    if (!verifier->reader && snapd_acts(files->snapd))
        open_newest(files);
    if (!verifier->reader)
        return;
    enum mcomp_status status = verify_step(verifier->reader, &verifier->address, &err);
    if (status == MCOMP_OK && verifier->address != UINT64_MAX) {
        verifier->due_ns = now_ns + VERIFY_PAUSE_MS * NS_PER_MS;
        return;
    }
    if (status == MCOMP_OK)
        board_post_verified(&files->snapd->board, verifier->name);
    else
        verify_report_failure(files->snapd, verifier->reader, &err);
    snapshot_reader_close(verifier->reader);
    verifier->reader = NULL;
}
