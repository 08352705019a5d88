/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/reclaim/shrink.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/units.h"
#include "core/snapshot/number.h"
#include "core/structures/dict_layout.h"
#include "mcomp_recover.h"
#include "server/migration/peers.h"
#include "server/migration/quotas.h"
#include "server/migration/reclaim/gaps.h"
#include "server/migration/reclaim/pack.h"
#include "server/migration/reclaim/resize.h"
#include "server/migration/reclaim/unwritten.h"
#include "server/migration/shared.h"
#include "server/migration/update.h"
#include "server/recovery/restore_gate.h"

#define SURVEYS_PER_DELAY 4u
#define SPARSE_PARTS_MAX 1024u
#define PART_BLOCKS_MIN 2u

/** How far a round shrinks parts, in percent. */
struct shrink_rule {
    uint32_t fill;       /* of a packed block */
    uint32_t headroom;   /* unused blocks, relative to the packed ones */
    uint32_t max_length; /* a part shrinks only if it keeps no more of its blocks than this */
};
static const struct shrink_rule sparse_rule = {75, 50, 50}; /* from a quarter full to half full */
static const struct shrink_rule tight_rule = {82, 2, 75};   /* from 60 % to 80 % */

/** A part that all surveys since some time have found sparse. */
struct sparse_part {
    uint64_t id, offset, since_ns;
    bool is_packed;        /* it only waits for a snapshot */
    uint32_t packed_round; /* segment_max_round() when it was packed */
};

struct sparse_list {
    uint32_t count;
    struct sparse_part part[SPARSE_PARTS_MAX];
};

struct shrinker {
    struct migration_context *context;
    uint64_t survey_ns; /* time of the next survey */
    struct sparse_list sparse, previous;
    /* The current round: */
    const struct shrink_rule *rule; /* NULL if there is none */
    struct reclaim_request request; /* its ticket is 0 unless the round was requested */
    bool has_asked_leader;
    uint32_t stored_round; /* with has_asked_leader: the round of its newest snapshot, or 0 */
    uint64_t next_address;
    struct migration_part part;
    struct pack *pack; /* owned; NULL unless `part` is being packed */
};

struct shrinker *shrinker_open(struct migration_context *context)
{
    struct shrinker *shrinker = calloc(1, sizeof *shrinker);
    if (shrinker) {
        shrinker->context = context;
        shrinker->survey_ns = clock_mono_ns() + context->node->config->server.shrink_after_ns / SURVEYS_PER_DELAY;
    }
    return shrinker;
}

void shrinker_close(struct shrinker *shrinker)
{
    if (shrinker)
        pack_close(shrinker->pack);
    free(shrinker);
}

/* ---- sizes ---- */

/** Returns how many blocks the part should have if its entries are packed into `used`. */
static uint64_t count_kept_blocks(const struct migration_part *part, const struct shrink_rule *rule, uint64_t used)
{
    uint64_t floor_bytes = part->shrink.floor_bytes, blocks = used + used * rule->headroom / 100;
    uint64_t floor = floor_bytes > part->dict.first ? (floor_bytes - part->dict.first - 1) / DICT_BLOCK_BYTES + 1 : 0;
    uint64_t least = PART_BLOCKS_MIN;
    if (!hash_range_is_set(part->dict.range) && dict_block_offset(&part->dict, PART_BLOCKS_MIN) < DICT_SMALLEST_BYTES)
        least = (DICT_SMALLEST_BYTES - part->dict.first) / DICT_BLOCK_BYTES;
    least = MAX(floor, least);
    return MAX(blocks, least);
}

static bool is_worth_shrinking(struct migration_context *context, const struct migration_part *part,
                               const struct shrink_rule *rule)
{
    uint64_t max_blocks = ((uint64_t)part->dict.blocks * rule->max_length + 50) / 100;
    if (part->shrink.floor_bytes == SHRINK_FLOOR_UNKNOWN || !shrink_record_applies(&part->dict) ||
        max_blocks >= part->dict.blocks || count_kept_blocks(part, rule, 0) > max_blocks)
        return false;
    uint32_t max_used = (uint32_t)(max_blocks * 100 / (100 + rule->headroom)) + 1;
    return count_kept_blocks(part, rule, pack_estimate_blocks(context, part, rule->fill, max_used)) <= max_blocks;
}

/* ---- surveys ---- */

static struct sparse_part *find_sparse(struct sparse_list *list, const struct migration_part *part)
{
    for (struct sparse_part *sparse = list->part; sparse < list->part + list->count; sparse++)
        if (sparse->id == part->dict.id && sparse->offset == part->offset)
            return sparse;
    return NULL;
}

/** Returns true if a round has cut this node since the part was packed. That round may have failed later. */
static bool was_cut(const struct node *node, const struct sparse_part *sparse)
{
    bool is_capturing;
    return segment_last_cut(node->segment, &is_capturing) > sparse->packed_round;
}

/** Returns true if the leader of the last round has stored a snapshot in which the part is packed. With an earlier one,
 *  a recovery of this node would need the memory back. */
static bool is_in_snapshot(struct shrinker *shrinker, const struct sparse_part *sparse)
{
    struct migration_context *context = shrinker->context;
    struct mcomp_recovery report;
    bool is_capturing;
    uint32_t leader = round_leader(segment_last_cut(context->node->segment, &is_capturing));
    if (!shrinker->has_asked_leader) {
        bool has_report =
            leader < context->node_count && peers_probe(context, leader * context->node->size) == MCOMP_OK &&
            mcomp_node_recovery(context->call.grid, leader, 1, &report, context->call.timeout_ms, NULL) == MCOMP_OK;
        shrinker->stored_round = has_report ? report.saved_round : 0;
        shrinker->has_asked_leader = true;
    }
    return shrinker->stored_round > sparse->packed_round;
}

static bool is_due(const struct node *node, const struct sparse_part *sparse)
{
    return sparse->is_packed ? was_cut(node, sparse)
                             : clock_mono_ns() - sparse->since_ns >= node->config->server.shrink_after_ns;
}

/** Reads the part that starts at this offset, if there is one. Of its entry, sets only a lower bound for the length. */
static bool probe_part(const struct node *node, uint64_t offset, struct migration_part *part)
{
    struct stored_length stored;
    struct err err;
    if (segment_page_writes(node->segment, offset) == 0 ||
        segment_read(node->segment, offset, sizeof part->header, part->header, true) != SEGMENT_DONE ||
        !dict_has_magic(part->header) ||
        dict_parse_header(part->header, node->size - offset, &part->dict, &err) != MCOMP_OK ||
        segment_read(node->segment, offset + SHRINK_RECORD_AT, sizeof part->shrink, &part->shrink, true) !=
            SEGMENT_DONE ||
        segment_read(node->segment, offset + STORED_LENGTH_AT, sizeof stored, &stored, true) != SEGMENT_DONE)
        return false;
    uint64_t used_bytes = dict_block_offset(&part->dict, part->dict.used),
             bytes = stored_length_get(&stored, node->base + offset);
    part->offset = offset;
    part->entry.info.bytes = used_bytes <= bytes && bytes <= node->size - offset ? bytes : used_bytes;
    return dict_parse_header(part->header, part->entry.info.bytes, &part->dict, &err) == MCOMP_OK;
}

/** Lists the sparse parts. It does without the directory, so that an idle grid has no traffic. */
static void survey_parts(struct shrinker *shrinker)
{
    const struct node *node = shrinker->context->node;
    struct sparse_list *list = &shrinker->sparse;
    struct migration_part part = {0};
    shrinker->previous.count = list->count;
    memcpy(shrinker->previous.part, list->part, list->count * sizeof *list->part);
    list->count = 0;
    for (uint64_t offset = 0; offset + DICT_BLOCK_BYTES <= node->size; offset += DICT_BLOCK_BYTES) {
        if (!probe_part(node, offset, &part))
            continue;
        const struct sparse_part *known = find_sparse(&shrinker->previous, &part);
        if (list->count < SPARSE_PARTS_MAX && is_worth_shrinking(shrinker->context, &part, &sparse_rule))
            list->part[list->count++] =
                known ? *known
                      : (struct sparse_part){.id = part.dict.id, .offset = offset, .since_ns = clock_mono_ns()};
        offset += (uint64_t)(part.dict.used - 1) * DICT_BLOCK_BYTES;
    }
}

static void start_round(struct shrinker *shrinker, const struct shrink_rule *rule)
{
    pack_close(shrinker->pack);
    shrinker->pack = NULL;
    shrinker->rule = rule;
    shrinker->has_asked_leader = false;
    shrinker->next_address = 0;
}

bool shrinker_poll(struct shrinker *shrinker)
{
    const struct node *node = shrinker->context->node;
    uint64_t delay_ns = node->config->server.shrink_after_ns;
    if (migration_take_reclaim(shrinker->context->shared, &shrinker->request))
        start_round(shrinker, shrinker->request.is_tight ? &tight_rule : &sparse_rule);
    if (shrinker->rule || delay_ns == 0 || clock_mono_ns() < shrinker->survey_ns || restore_gate_is_closed(node->gate))
        return shrinker->rule != NULL;
    survey_parts(shrinker);
    shrinker->survey_ns = clock_mono_ns() + delay_ns / SURVEYS_PER_DELAY;
    for (uint32_t i = 0; i < shrinker->sparse.count && !shrinker->rule; i++)
        if (is_due(node, &shrinker->sparse.part[i]))
            start_round(shrinker, &sparse_rule);
    return shrinker->rule != NULL;
}

/* ---- rounds ---- */

/** Shortens the packed part. If little remains, moves that down, or the free memory would stay in part-sized gaps. */
static enum mcomp_status trim_part(struct shrinker *shrinker)
{
    struct migration_context *context = shrinker->context;
    struct migration_part *part = &shrinker->part;
    const struct mcomp_region_info *info = &part->entry.info;
    uint64_t old_bytes = info->bytes;
    char keys[256], before[UNITS_TEXT_BYTES], after[UNITS_TEXT_BYTES];
    enum mcomp_status status = resize_reload_part(context, part);
    uint64_t blocks = count_kept_blocks(part, shrinker->rule, part->dict.used);
    if (status != MCOMP_OK || info->bytes != old_bytes || blocks >= part->dict.blocks)
        return status;
    status = resize_trim(context, part, (uint32_t)blocks);
    if (status != MCOMP_OK || info->bytes >= old_bytes)
        return status;
    migration_report_reclaimed(context->shared, part->offset, old_bytes - info->bytes);
    snprintf(keys, sizeof keys, "region=%s bytes=%" PRIu64, info->name, info->bytes);
    log_line(LOG_INFO, "migration", "shrink", keys, "%s has shrunk from %s to %s", info->name,
             units_format_bytes(old_bytes, before), units_format_bytes(info->bytes, after));
    status = info->bytes <= old_bytes / 4 ? migration_move_down(context, part) : MCOMP_OK;
    /* The other nodes tend to change the directory at the same time. */
    for (uint32_t i = 1; i < MIGRATION_PLANS_MAX && status == MCOMP_ABORTED; i++) {
        status = resize_reload_part(context, part);
        if (status == MCOMP_OK)
            status = migration_move_down(context, part);
    }
    return status == MCOMP_RESOURCE_EXHAUSTED ? MCOMP_OK : status;
}

static enum mcomp_status continue_packing(struct shrinker *shrinker)
{
    struct migration_context *context = shrinker->context;
    bool is_done;
    pacer_start(&context->pacer);
    enum mcomp_status status = pack_slice(context, shrinker->pack, &is_done);
    if (status == MCOMP_OK && !is_done) {
        (void)pacer_yield(&context->pacer);
        return MCOMP_OK;
    }
    pack_close(shrinker->pack);
    shrinker->pack = NULL;
    struct sparse_part *sparse = find_sparse(&shrinker->sparse, &shrinker->part);
    if (status != MCOMP_OK)
        return status;
    if (sparse && !shrinker->request.ticket) {
        sparse->packed_round = segment_max_round(context->node->segment);
        sparse->is_packed = sparse->packed_round != 0;
        if (sparse->is_packed)
            return MCOMP_OK;
    }
    return trim_part(shrinker);
}

/** Sets shrinker->part to the round's next part. Returns false if there is none. */
static bool select_part(struct shrinker *shrinker, bool *is_packed)
{
    struct migration_context *context = shrinker->context;
    struct migration_part *part = &shrinker->part;
    for (size_t i = 0; i < context->directory.count; i++) {
        const struct region_entry *entry = &context->directory.entries[i];
        if (entry->info.address < shrinker->next_address || migration_read_part(context, entry, part) != MCOMP_OK ||
            !resize_is_allowed(part) || migration_is_awaited(context->shared, part->dict.id, part->offset))
            continue;
        struct sparse_part *sparse = find_sparse(&shrinker->sparse, part);
        bool is_requested = shrinker->request.ticket != 0;
        if (!(is_requested || (sparse && is_due(context->node, sparse))) ||
            (shrinker->request.user[0] && !migration_belongs_to_user(part, shrinker->request.user)) ||
            !is_worth_shrinking(context, part, shrinker->rule))
            continue;
        *is_packed = !is_requested && sparse->is_packed;
        if (*is_packed && !is_in_snapshot(shrinker, sparse))
            continue;
        if (sparse) /* If the part stays sparse, the next attempt waits for the whole delay. */
            *sparse = (struct sparse_part){.id = sparse->id, .offset = sparse->offset, .since_ns = clock_mono_ns()};
        shrinker->next_address = entry->info.address + 1;
        return true;
    }
    return false;
}

static void finish_round(struct shrinker *shrinker)
{
    if (shrinker->request.ticket)
        migration_finish_reclaim(shrinker->context->shared);
    shrinker->request = (struct reclaim_request){0};
    start_round(shrinker, NULL);
}

static enum mcomp_status start_next_part(struct shrinker *shrinker)
{
    struct migration_context *context = shrinker->context;
    const struct region_span vacate = shrinker->request.vacate;
    bool is_packed, must_vacate = vacate.from < vacate.to;
    enum mcomp_status status = migration_clean_up(context);
    if (status == MCOMP_OK && !must_vacate && select_part(shrinker, &is_packed)) {
        if (is_packed)
            return trim_part(shrinker);
        shrinker->pack =
            pack_open(context, &shrinker->part, (struct pack_options){.fill_percent = shrinker->rule->fill});
        return MCOMP_OK;
    }
    if (status == MCOMP_OK && (must_vacate || shrinker->request.gap_bytes)) {
        status = MCOMP_ABORTED;
        migration_report_shortage(context->shared, true);
        for (uint32_t i = 0; i < MIGRATION_PLANS_MAX && status == MCOMP_ABORTED; i++)
            status = must_vacate ? gaps_vacate(context, vacate) : gaps_open(context, shrinker->request.gap_bytes);
        migration_report_shortage(context->shared, false);
    }
    finish_round(shrinker);
    return status;
}

static void drop_next_batch(struct shrinker *shrinker)
{
    enum mcomp_status status = unwritten_drop_batch(shrinker->context, &shrinker->request, &shrinker->next_address);
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
        log_line(LOG_DEBUG, "migration", "drop", "", "%s", shrinker->context->call.error->text);
    if (status != MCOMP_OK)
        finish_round(shrinker);
}

void shrinker_continue(struct shrinker *shrinker)
{
    struct migration_context *context = shrinker->context;
    if (!context->call.grid || restore_gate_is_closed(context->node->gate))
        finish_round(shrinker);
    else if (shrinker->request.drops_unwritten)
        drop_next_batch(shrinker);
    else if ((shrinker->pack ? continue_packing(shrinker) : start_next_part(shrinker)) != MCOMP_OK)
        log_line(LOG_DEBUG, "migration", "shrink", "", "%s", context->call.error->text);
}
