/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/engine.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/le.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/random.h"
#include "base/test_defects.h"
#include "base/time_units.h"
#include "base/units.h"
#include "client/regions/epochs.h"
#include "client/regions/handle.h"
#include "client/regions/policy.h"
#include "core/regions/entry_copy.h"
#include "core/structures/dict_layout.h"
#include "server/migration/bounds.h"
#include "server/migration/copy.h"
#include "server/migration/peers.h"
#include "server/migration/quotas.h"
#include "server/migration/shared.h"
#include "server/migration/update.h"
#include "server/recovery/restore_gate.h"
#include "server/request/waiting.h"
#include "server/structures/structure_table.h"
#include "storage/segment/txn/transaction.h"

/* Lifetime of a seal. It doubles whenever it was too short, so that a slow disk or network cannot prevent the
 * cutover. */
#define SEAL_NS_MIN (100 * NS_PER_MS)
#define SEAL_NS_MAX (3200 * NS_PER_MS)
#define OPEN_NS (5 * NS_PER_MS) /* Time between two seals, in which the waiting requests run. */
/* Replaces OPEN_NS once per SEALING_NS, for multi-node transactions: they retry after up to 100 ms. */
#define LONG_OPEN_NS (200 * NS_PER_MS)
#define SEALING_NS NS_PER_S
#define LOCK_POLL_NS (NS_PER_MS / 5)
#define FEW_PAGES 64u /* A pass that copied no more than this is not worth repeating before the seal. */
#define MAGIC_BYTES 8u

/** A running migration. */
struct migration {
    struct migration_context *context;
    const struct migration_part *part;
    const struct migration_plan *plan;
    struct region_entry target; /* the entry of "migration/I" */
    struct part_copy copy;
    uint64_t restore_id;    /* migration_restore_id() when the migration started */
    uint64_t seal, seal_ns; /* token and lifetime of the current seal */
    uint64_t sealed_at_ns;
    bool is_done;
    struct migration_cutover cutover;
    /* the source's header and what follows it, such as its clock, as read under the seal */
    uint8_t sealed_page[REGION_ENTRY_COPY_AT];
};

uint64_t migration_restore_id(const struct node *node)
{
    Mcomp__V1__StatusResult status = MCOMP__V1__STATUS_RESULT__INIT;
    restore_gate_fill_status(node->gate, &status);
    return status.restore_id;
}

/* ---- the region migration/I ---- */

static void format_target_name(const struct node *node, char name[MCOMP_REGION_NAME_BYTES])
{
    snprintf(name, MCOMP_REGION_NAME_BYTES, MIGRATION_TARGET_PREFIX "%" PRIu32, node->number);
}

/** Checks that the region holds no live part, which it does if only the directory's node was restored to a time before
 *  the cutover. */
static enum mcomp_status check_leftover(struct migration_context *context, const struct region_entry *entry)
{
    const struct region_call *call = &context->call;
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err err;
    enum mcomp_status status = peers_probe(context, entry->info.address);
    if (status == MCOMP_OK)
        status = mcomp_read(call->grid, entry->info.address, header, sizeof header, call->timeout_ms, call->error);
    if (status != MCOMP_OK)
        return status;
    if (dict_parse_header(header, entry->info.bytes, &dict, &err) == MCOMP_OK)
        return migration_fail(
            context, MCOMP_FAILED_PRECONDITION,
            "region %s holds a structure that the region directory does not know there, as after "
            "restoring only some nodes: restore all nodes from one snapshot, or save and drop the region",
            entry->info.name);
    return MCOMP_OK;
}

/** Returns true if the region is what this thread's last move has left. Its header then proves nothing: the part's
 *  users can write there until it is dropped, and a forged one must not stop the node's migrations. */
static bool is_vacated(const struct migration_context *context, const struct region_entry *entry)
{
    const struct vacated_region *vacated = &context->vacated;
    return vacated->created_ns && entry->info.created_ns == vacated->created_ns &&
           entry->info.address == vacated->address && !restore_gate_is_closed(context->node->gate) &&
           migration_restore_id(context->node) == vacated->restore_id;
}

/** Marks the region as dropped. That needs its node only if a cutover may have made it a part. */
static enum mcomp_status drop_leftover(struct migration_context *context, const struct region_entry *entry)
{
    bool is_unused = context->unused_target_ns && entry->info.created_ns == context->unused_target_ns;
    enum mcomp_status status = is_unused || is_vacated(context, entry) ? MCOMP_OK : check_leftover(context, entry);
    if (status != MCOMP_OK)
        return status;
    /* The entry is compared, because a late cutover may still turn the region into a part. */
    struct region_entry dropped = *entry;
    struct update update;
    dropped.state = REGION_DROPPED;
    update_begin(&update, context);
    (void)update_directory(&update, &dropped, 1);
    return update_commit(&update);
}

/** Pauses even if this node is idle: the part's clients may have followed it to a node that shares this machine's CPUs
 *  or disk. */
static enum mcomp_status pause_cb(void *arg, uint64_t address UNUSED, uint64_t bytes UNUSED, struct err *err UNUSED)
{
    struct migration_context *context = arg;
    bounds_serve_claims(context);
    (void)pacer_pause(&context->pacer);
    return MCOMP_OK;
}

/** Zeroes a dropped region, and frees its entry. That changes no live entry, so the policy needs no admit(). */
static enum mcomp_status clear_leftover(struct migration_context *context, const struct region_entry *entry)
{
    const struct region_policy policy = {.check_progress = pause_cb, .arg = context};
    struct region_call call = context->call;
    call.policy = &policy;
    pacer_start(&context->pacer);
    return region_clear_dropped(&call, &context->directory, entry->info.id);
}

enum mcomp_status migration_clean_up(struct migration_context *context)
{
    char name[MCOMP_REGION_NAME_BYTES];
    format_target_name(context->node, name);
    for (;;) {
        enum mcomp_status status = migration_load_directory(context);
        const struct region_directory *directory = &context->directory;
        const struct region_entry *leftover = NULL;
        bool is_postponed = false; /* A dropped region has given up its name, so it can wait for its node. */
        for (size_t i = 0; status == MCOMP_OK && i < directory->count; i++) {
            const struct region_entry *entry = &directory->entries[i];
            if (!entry->is_protected || strcmp(entry->info.name, name) != 0)
                continue;
            if (entry->state == REGION_DROPPED && peers_probe(context, entry->info.address) != MCOMP_OK)
                is_postponed = true;
            else
                leftover = entry;
        }
        if (!leftover) {
            context->needs_clean_up = is_postponed || (status != MCOMP_OK && status != MCOMP_NOT_FOUND);
            return status;
        }
        context->needs_clean_up = true;
        if (migration_is_stopping(context->shared))
            return migration_fail(context, MCOMP_CANCELLED, "the node is stopping");
        status =
            leftover->state == REGION_DROPPED ? clear_leftover(context, leftover) : drop_leftover(context, leftover);
        if (status != MCOMP_OK && status != MCOMP_ABORTED)
            return status;
    }
}

void migration_init_target_entry(const struct migration_context *context, uint64_t bytes, struct region_entry *entry)
{
    *entry = (struct region_entry){.state = REGION_IN_USE,
                                   .slot = region_find_migration_slot(&context->directory),
                                   .is_protected = true,
                                   .info = {.id = context->directory.header.next_id,
                                            .bytes = bytes,
                                            .alignment = REGION_PART_ALIGNMENT,
                                            .one_node = 1,
                                            .created_ns = clock_utc_ns()}};
    format_target_name(context->node, entry->info.name);
}

/** Creates the target's region and header in one transaction. */
static enum mcomp_status create_target(struct migration *migration)
{
    struct migration_context *context = migration->context;
    const struct migration_plan *plan = migration->plan;
    struct region_entry *entry = &migration->target;
    uint8_t header[DICT_HEADER_BYTES];
    uint64_t used = 0;
    struct update update;
    migration_init_target_entry(context, plan->bytes, entry);
    context->unused_target_ns = entry->info.created_ns;
    if (region_find(&context->directory, entry->info.name))
        return migration_fail(context, MCOMP_FAILED_PRECONDITION,
                              "a migration needs the name of region %s: drop that region", entry->info.name);
    if (entry->slot == context->directory.header.slots)
        return migration_fail(context, MCOMP_FAILED_PRECONDITION, "the region directory is full: %s",
                              region_full_remedy(context->directory.header.slots));
    if (!region_set_address(&context->directory, entry, plan->address)) {
        enum mcomp_status status = region_ensure_placeholder(&context->call, &context->directory);
        return status == MCOMP_OK ? migration_fail(context, MCOMP_ABORTED, "the region directory has changed") : status;
    }
    enum mcomp_status status = region_renew_epochs(&context->call, plan->address, plan->bytes);
    if (status == MCOMP_OK)
        status = migration_find_used(context, plan->address, plan->address + plan->bytes, &used);
    if (status != MCOMP_OK || used < plan->address + plan->bytes)
        return status != MCOMP_OK ? status : migration_fail(context, MCOMP_ABORTED, "its target is in use by now");
    context->needs_clean_up = true;
    dict_init_target_header(header, migration->copy.token, 0);
    update_begin(&update, context);
    (void)update_directory(&update, entry, 1);
    update_write(&update, plan->address, header, sizeof header);
    return update_commit(&update);
}

/* ---- the seal ---- */

static enum mcomp_status store_seal(struct migration *migration)
{
    uint64_t address = migration->part->entry.info.address;
    uint8_t header[DICT_HEADER_BYTES];
    struct update update;
    struct dict dict;
    enum mcomp_status status = part_copy_read_header(&migration->copy, header, &dict);
    if (status != MCOMP_OK)
        return status;
    le64_put(header + DICT_SEAL_AT, migration->seal);
    update_begin(&update, migration->context);
    (void)update_compare(&update, address, header, MAGIC_BYTES);
    (void)update_compare(&update, address + DICT_ID_AT, header + DICT_ID_AT, DICT_RANGE_FIELDS_BYTES - DICT_ID_AT);
    update_write(&update, address + DICT_SEAL_AT, header + DICT_SEAL_AT, DICT_SEAL_BYTES);
    return update_commit(&update);
}

/** Returns true if no thread is changing the range, which is within one stripe, and no prepared transaction reads or
 *  writes it. */
static bool is_quiet(struct segment *segment, uint64_t offset, uint64_t length)
{
    uint64_t line;
    if (!segment_hold_try(segment, offset, length))
        return false;
    segment_release(segment, offset, length);
    return !segment_find_lock(segment, offset, length, true, &line);
}

bool migration_drain_writers(struct migration_context *context, const struct migration_part *part, uint64_t until_ns)
{
    struct segment *segment = context->node->segment;
    uint64_t end = part->offset + part->entry.info.bytes;
    for (uint64_t at = part->offset, next; at < end && !DEFECT(NO_DRAIN); at = next) {
        next = MIN((at / DICT_BLOCK_BYTES + 1) * DICT_BLOCK_BYTES, end);
        while (!is_quiet(segment, at, next - at)) {
            if (clock_mono_ns() > until_ns)
                return false;
            migration_pause(context->shared, LOCK_POLL_NS);
        }
    }
    return true;
}

static void lengthen_seal(struct migration *migration)
{
    migration->seal_ns = migration->seal_ns < SEAL_NS_MAX ? 2 * migration->seal_ns : SEAL_NS_MAX;
}

/* ---- the cutover ---- */

const struct region_entry *migration_find_unchanged(const struct region_directory *directory,
                                                    const struct region_entry *before)
{
    const struct region_entry *now = region_find(directory, before->info.name);
    return now && region_is_same(&now->info, &before->info) && now->info.bytes == before->info.bytes &&
                   now->is_suspect == before->is_suspect
               ? now
               : NULL;
}

/** Gives `entry` the range of `other`. */
static bool take_range(const struct region_directory *directory, struct region_entry *entry,
                       const struct region_entry *other)
{
    entry->info.bytes = other->info.bytes;
    entry->info.alignment = other->info.alignment;
    entry->info.one_node = 1;
    return region_set_address(directory, entry, other->info.address);
}

static enum mcomp_status plan_cutover(struct migration *migration)
{
    struct migration_context *context = migration->context;
    struct migration_cutover *cutover = &migration->cutover;
    const struct migration_plan *plan = migration->plan;
    struct err err;
    enum mcomp_status status = migration_load_directory(context);
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *source = migration_find_unchanged(&context->directory, &migration->part->entry);
    const struct region_entry *target = migration_find_unchanged(&context->directory, &migration->target);
    if (!source || !target)
        return migration_fail(context, MCOMP_ABORTED, "it or its target was dropped or changed during its migration");
    if (!migration_keeps_rights(migration->part, plan->address, plan->bytes))
        return migration_fail(context, MCOMP_ABORTED, "the users' rights changed during its migration");
    if ((plan->is_split || plan->bytes > source->info.bytes) &&
        migration_check_quota(context, migration->part,
                              migration_get_cost(migration->part, plan->bytes, plan->is_split)) != MCOMP_OK)
        return migration_fail(context, MCOMP_ABORTED, "a quota was used up or lowered during its migration");
    cutover->directory = &context->directory;
    cutover->source = cutover->entry[0] = *source;
    cutover->target = cutover->entry[1] = *target;
    cutover->entry_count = 2;
    if (!take_range(&context->directory, &cutover->entry[0], target) ||
        !take_range(&context->directory, &cutover->entry[1], source))
        return migration_fail(context, MCOMP_ABORTED, "the placeholder for regions on added nodes is missing");
    /* The clean-up recognizes it by this flag, which it loses when it leaves an added node. */
    cutover->entry[1].is_protected = true;
    memcpy(cutover->live_header, migration->sealed_page, DICT_HEADER_BYTES);
    memset(cutover->live_header + DICT_SEAL_AT, 0, DICT_SEAL_BYTES);
    memcpy(cutover->target_header, cutover->live_header, DICT_HEADER_BYTES);
    dict_set_layout(cutover->target_header, &migration->copy.layout);
    dict_init_tombstone(cutover->source_header);
    /* The size that a user has chosen stays with the source. */
    if (plan->is_split && le64_get(migration->sealed_page + SHRINK_RECORD_AT) != SHRINK_FLOOR_UNKNOWN)
        le64_put(migration->sealed_page + SHRINK_RECORD_AT, SHRINK_FLOOR_NONE);
    return !plan->amend || plan->amend(cutover, plan->arg, &err) == MCOMP_OK ? MCOMP_OK
                                                                             : region_set_error(&context->call, &err);
}

/** Tries the cutover once. Sets *again if it failed only because another entry of the directory has changed. */
static enum mcomp_status commit_cutover(struct migration *migration, bool *again)
{
    struct migration_context *context = migration->context;
    const struct migration_cutover *cutover = &migration->cutover;
    uint64_t source = cutover->source.info.address, target = cutover->target.info.address;
    uint8_t target_header[DICT_HEADER_BYTES];
    struct update update;
    /* A restore can bring back a seal that was removed, together with older bytes than were copied. */
    if ((restore_gate_is_closed(context->node->gate) || migration_restore_id(context->node) != migration->restore_id) &&
        !DEFECT(IGNORES_RESTORE))
        return migration_fail(context, MCOMP_ABORTED, "the node was restored during its migration");
    dict_init_target_header(target_header, migration->copy.token, migration->copy.chunks);
    update_begin(&update, context);
    uint32_t seal_compare = update_compare(&update, source, migration->sealed_page,
                                           DEFECT(IGNORES_LOST_SEAL) ? MAGIC_BYTES : DICT_HEADER_BYTES);
    uint32_t target_compare = update_compare(&update, target, target_header, sizeof target_header);
    uint32_t directory_compare = update_directory(&update, cutover->entry, cutover->entry_count);
    update_write(&update, source, cutover->source_header, DICT_HEADER_BYTES);
    update_write(&update, target, cutover->target_header, DICT_HEADER_BYTES);
    update_write(&update, target + DICT_HEADER_BYTES, migration->sealed_page + DICT_HEADER_BYTES,
                 sizeof migration->sealed_page - DICT_HEADER_BYTES);
    for (size_t i = 0; i < (migration->plan->is_split ? 2u : 1u); i++)
        update_entry_copy(&update, cutover->entry, i);
    context->unused_target_ns = 0;
    enum mcomp_status status = update_commit(&update);
    migration->is_done = status == MCOMP_OK;
    if (migration->is_done && !migration->plan->is_split)
        context->vacated = (struct vacated_region){cutover->target.info.created_ns, source, migration->restore_id};
    *again = update.failed_compares == directory_compare;
    if (update.failed_compares & target_compare)
        return migration_fail(context, MCOMP_ABORTED, "its target was dropped or restored");
    if (update.failed_compares & seal_compare)
        lengthen_seal(migration);
    return status == MCOMP_ABORTED ? MCOMP_OK : status;
}

/** Copies the last pages of the sealed part and cuts over. Returns OK without setting is_done if it needs another
 *  seal. */
static enum mcomp_status finish_sealed(struct migration *migration)
{
    uint64_t until_ns = clock_mono_ns() + migration->seal_ns / 2;
    struct copy_pass pass;
    if (!migration_drain_writers(migration->context, migration->part, until_ns))
        return MCOMP_OK;
    enum mcomp_status status = part_copy_pass(&migration->copy, until_ns, &pass);
    if (status != MCOMP_OK || !pass.is_complete ||
        segment_read(migration->context->node->segment, migration->part->offset, sizeof migration->sealed_page,
                     migration->sealed_page, true) != SEGMENT_DONE)
        return status;
    if (le64_get(migration->sealed_page + DICT_SEAL_AT) != migration->seal && !DEFECT(IGNORES_LOST_SEAL)) {
        lengthen_seal(migration);
        return MCOMP_OK;
    }
    bool again = false;
    do {
        status = plan_cutover(migration);
        if (status == MCOMP_OK)
            status = commit_cutover(migration, &again);
    } while (status == MCOMP_OK && again && clock_mono_ns() < migration->sealed_at_ns + migration->seal_ns);
    return status;
}

/** Seals the part as often as it takes. Between two seals, the first writer removes the old one. */
static enum mcomp_status seal_and_cut_over(struct migration *migration)
{
    struct migration_shared *shared = migration->context->shared;
    for (uint64_t long_open_ns = clock_mono_ns() + SEALING_NS; !migration_is_stopping(shared);) {
        migration->seal = random_nonzero();
        migration->sealed_at_ns = clock_mono_ns();
        migration_begin_seal(shared, migration->seal,
                             DEFECT(IGNORES_LOST_SEAL) ? 1 : migration->sealed_at_ns + migration->seal_ns);
        enum mcomp_status status = store_seal(migration);
        if (status == MCOMP_OK)
            status = finish_sealed(migration);
        migration_end_seal(shared);
        if (status != MCOMP_OK || migration->is_done)
            return status;
        bool is_long = clock_mono_ns() >= long_open_ns;
        migration_pause(shared, is_long ? LONG_OPEN_NS : OPEN_NS);
        if (is_long) {
            lengthen_seal(migration);
            long_open_ns = clock_mono_ns() + SEALING_NS;
        }
    }
    return migration_fail(migration->context, MCOMP_CANCELLED, "the node is stopping");
}

/* ---- the whole migration ---- */

/** Copies all pages, and then the changed ones for as long as each pass halves their number. If paced passes no longer
 *  do, it tries full speed, so that pacing does not leave more pages for the seal. */
static enum mcomp_status copy_while_open(struct migration *migration)
{
    struct copy_pass pass = {.pages = UINT64_MAX};
    migration->copy.is_paced = true;
    for (;;) {
        uint64_t previous_pages = pass.pages;
        enum mcomp_status status = part_copy_pass(&migration->copy, UINT64_MAX, &pass);
        if (status == MCOMP_OK && pass.pages > FEW_PAGES && pass.pages <= previous_pages / 2)
            continue;
        migration->copy.is_paced = false;
        if (status != MCOMP_OK || pass.pages <= FEW_PAGES || !pass.has_paused)
            return status;
        pass.pages = UINT64_MAX;
    }
}

static void log_cutover(const struct migration *migration, uint64_t started_ns)
{
    const struct mcomp_region_info *info = &migration->part->entry.info;
    const struct migration_plan *plan = migration->plan;
    uint64_t now_ns = clock_mono_ns();
    char keys[256], size[UNITS_TEXT_BYTES];
    snprintf(keys, sizeof keys,
             "region=%s from=%#" PRIx64 " to=%#" PRIx64 " bytes=%" PRIu64 " duration_ms=%" PRIu64 " sealed_ms=%" PRIu64,
             info->name, info->address, plan->address, plan->bytes, (now_ns - started_ns) / NS_PER_MS,
             (now_ns - migration->sealed_at_ns) / NS_PER_MS);
    log_line(LOG_INFO, "migration", "cutover", keys, "%s %s %s on node %" PRIu64, info->name,
             plan->is_split ? "was split, with a new part of" : "has moved to", units_format_bytes(plan->bytes, size),
             plan->address / migration->context->node->size);
}

static enum mcomp_status copy_and_cut_over(struct migration *migration)
{
    const struct node *node = migration->context->node;
    const struct migration_part *part = migration->part;
    uint64_t started_ns = clock_mono_ns();
    migration_report_start(node->migration, part->entry.info.name, (uint32_t)(migration->plan->address / node->size),
                           migration->plan->is_split);
    enum mcomp_status status = copy_while_open(migration);
    if (status == MCOMP_OK)
        status = seal_and_cut_over(migration);
    if (migration->is_done)
        log_cutover(migration, started_ns);
    /* Also after an error, since the outcome of a cutover may be unknown. The new epoch wakes the readers of a log. */
    restore_gate_renew_range(node->gate, part->offset, part->entry.info.bytes);
    waiting_request_scan(node->waiting);
    if (migration->is_done)
        structure_table_forget(node->structures, part->dict.id, part->offset);
    migration_report_end(node->migration, migration->is_done);
    return status;
}

enum mcomp_status migration_run(struct migration_context *context, const struct migration_part *part,
                                const struct migration_plan *plan)
{
    struct migration *migration = malloc(sizeof *migration);
    if (!migration)
        return migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
    *migration = (struct migration){.context = context,
                                    .part = part,
                                    .plan = plan,
                                    .restore_id = migration_restore_id(context->node),
                                    .seal_ns = SEAL_NS_MIN};
    enum mcomp_status status = part_copy_open(&migration->copy, context, part, plan, random_nonzero());
    if (status == MCOMP_OK)
        status = create_target(migration);
    if (status == MCOMP_OK)
        status = copy_and_cut_over(migration);
    part_copy_close(&migration->copy);
    free(migration);
    return status;
}

enum mcomp_status migration_move_down(struct migration_context *context, const struct migration_part *part)
{
    struct migration_plan plan = {.avoided = {part->entry.info.address, context->node->base + context->node->size}};
    enum mcomp_status status =
        migration_find_target(context, part, context->node->number, part->entry.info.bytes, &plan);
    return status == MCOMP_OK ? migration_run(context, part, &plan) : status;
}
