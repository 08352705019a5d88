/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/round/differ.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/test_defects.h"
#include "base/time_units.h"
#include "storage/snapshot/damage.h"

void differ_init(struct differ *differ, const struct config *config)
{
    *differ = (struct differ){.config = config};
    differ->policy.interval_ns = config->snapshot.interval_ns;
    differ->policy.full_interval_ns = config->snapshot.full_interval_ns;
    differ->policy.period_ns = config->snapshot.keep_hourly  ? NS_PER_HOUR
                               : config->snapshot.keep_daily ? NS_PER_DAY
                                                             : 0;
}

static void invalidate_summary(struct snapshot_summary *summary)
{
    free(summary->window_pages);
    summary->window_pages = NULL;
}

static void close_base(struct differ *differ)
{
    snapshot_reader_close(differ->reader);
    differ->reader = NULL;
}

void differ_free(struct differ *differ)
{
    close_base(differ);
    invalidate_summary(&differ->base);
    invalidate_summary(&differ->current);
}

static enum mcomp_status open_base(struct differ *differ, uint32_t *header_crc, struct err *err)
{
    char path[CONFIG_PATH_BYTES + SNAPSHOT_NAME_BYTES], problem[ERR_TEXT_BYTES];
    snprintf(path, sizeof path, "%s/%s", differ->config->snapshot.directory, differ->base.name);
    enum mcomp_status status = snapshot_reader_open(&differ->reader, path, err);
    if (status != MCOMP_OK)
        return status;
    *header_crc = (uint32_t)(snapshot_reader_identity(differ->reader) >> 32);
    return damage_find(differ->reader, problem) ? err_set(err, MCOMP_DATA_LOSS, "%s", problem) : MCOMP_OK;
}

/** Gives up the base for this round, and logs why the round writes a full file. */
static void reject_base(struct differ *differ, enum log_level level, const char *reason)
{
    log_line(level, "round", "base", "", "this snapshot is a full file: %s", reason);
    close_base(differ);
}

void differ_begin(struct differ *differ, const char *name, uint32_t round, uint32_t spoiled_base, uint64_t now_ns)
{
    struct err err;
    uint32_t header_crc = 0;
    differ->current = (struct snapshot_summary){0};
    snprintf(differ->current.name, sizeof differ->current.name, "%s", name);
    differ->start = (struct round_time){.round = round, .mono_ns = now_ns, .utc_ns = clock_utc_ns()};
    differ->kind = ROUND_KIND_UNDECIDED;
    differ->has_changes = false;
    differ->unstamped_change = UINT64_MAX;
    if (!differ->base.window_pages)
        return;
    if (open_base(differ, &header_crc, &err) != MCOMP_OK)
        reject_base(differ, LOG_WARN, err.text);
    else if (header_crc != differ->base.header_crc)
        reject_base(differ, LOG_WARN, "the last one was replaced by another file");
    else if (differ->policy.base.round == spoiled_base)
        reject_base(differ, LOG_WARN, "a differential or a copy of the last one is damaged");
}

static uint64_t count_node_windows(const struct differ *differ)
{
    return (differ->config->segment_size - 1) / SNAPSHOT_CHUNK_BYTES + 1;
}

void differ_choose(struct differ *differ, uint32_t nodes, bool is_requested, struct snapshot_writer *writer)
{
    bool is_same_grid = differ->reader && snapshot_reader_header(differ->reader)->nodes == nodes &&
                        (memcmp(differ->base.token, differ->current.token, sizeof differ->base.token) == 0 ||
                         DEFECT(DIFFERENTIAL_IGNORES_TOKENS));
    if (differ->reader && !is_same_grid) {
        reject_base(differ, LOG_INFO, "a node was restarted, taken over, restored or added since the last one");
        invalidate_summary(&differ->base);
    }
    if (differ->reader && !is_requested && !full_policy_is_due(&differ->policy, &differ->start)) {
        differ->kind = ROUND_KIND_DIFFERENTIAL;
        differ->pages = differ->policy.base_pages;
        snapshot_writer_set_base(writer, differ->base.name, differ->base.header_crc);
        return;
    }
    differ->kind = is_requested ? ROUND_KIND_REQUESTED : ROUND_KIND_FULL;
    differ->pages = 0;
    if (differ->policy.full_interval_ns && differ->policy.interval_ns && !differ->stamps_failed)
        differ->current.window_pages = calloc(nodes, count_node_windows(differ));
}

/** Checks the stamps during a full round: each window without one must have the same checksum as in the base. */
static void audit_stamps(struct differ *differ, uint64_t start, uint64_t end, const struct exchange_pull *pull)
{
    uint32_t chunk = 0, window = 0;
    for (uint64_t address = start; address < end; address += SNAPSHOT_CHUNK_BYTES, window++) {
        struct err ignored; /* a damaged base proves nothing about the stamps */
        uint32_t before, now = 0;
        if (chunk < pull->chunks && pull->chunk[chunk].address == address)
            now = pull->chunk[chunk++].crc32c;
        if (!(pull->unchanged_windows >> window & 1))
            differ->has_changes = true;
        else if (snapshot_reader_checksum(differ->reader, address, &before, &ignored) == MCOMP_OK && before != now)
            differ->unstamped_change = address;
    }
}

enum mcomp_status differ_add_pull(struct differ *differ, uint32_t node, uint64_t offset,
                                  const struct exchange_pull *pull, struct err *err)
{
    uint64_t node_start = differ->config->segment_size * node;
    bool is_differential = differ->kind == ROUND_KIND_DIFFERENTIAL;
    for (uint32_t i = 0; i < pull->chunks; i++) {
        const Mcomp__Snapshot__V1__Chunk *chunk = &pull->chunk[i];
        uint64_t window = node * count_node_windows(differ) + (chunk->address - node_start) / SNAPSHOT_CHUNK_BYTES;
        uint8_t pages = (uint8_t)__builtin_popcountll(is_differential ? chunk->window_pages : chunk->pages);
        differ->pages += pages;
        if (is_differential) {
            differ->pages -= differ->base.window_pages[window];
            differ->has_changes = true;
        } else if (differ->current.window_pages) {
            differ->current.window_pages[window] = pages;
        }
    }
    if (!is_differential && differ->reader)
        audit_stamps(differ, node_start + offset, node_start + pull->next_offset, pull);
    if (pull->next_offset < differ->config->segment_size ||
        (pull->stamp_token && pull->stamp_token == differ->current.token[node]))
        return MCOMP_OK;
    invalidate_summary(&differ->current);
    return is_differential ? err_set(err, MCOMP_ABORTED, "its server restarted during a differential snapshot")
                           : MCOMP_OK;
}

bool differ_commit(struct differ *differ, uint64_t file_pages)
{
    struct err ignored; /* without a base, the next round is a full one */
    close_base(differ);
    if (differ->kind == ROUND_KIND_DIFFERENTIAL)
        return full_policy_on_differential(&differ->policy, &differ->start, file_pages, differ->has_changes);
    if (differ->current.window_pages && differ->unstamped_change != UINT64_MAX) {
        log_line(LOG_ERROR, "round", "stamps", "",
                 "the memory at address 0x%" PRIx64 " has changed without a write since %s, so differentials are off: "
                 "check that node's RAM, and that no other program writes to its segment",
                 differ->unstamped_change, differ->base.name);
        differ->stamps_failed = true;
        invalidate_summary(&differ->current);
    }
    full_policy_on_full(&differ->policy, &differ->start, file_pages, differ->has_changes);
    invalidate_summary(&differ->base);
    differ->base = differ->current;
    differ->current.window_pages = NULL;
    if (differ->base.window_pages && open_base(differ, &differ->base.header_crc, &ignored) != MCOMP_OK)
        invalidate_summary(&differ->base);
    close_base(differ);
    return false;
}

void differ_abort(struct differ *differ)
{
    if (differ->reader && (differ->kind == ROUND_KIND_FULL || differ->kind == ROUND_KIND_DIFFERENTIAL))
        full_policy_on_failure(&differ->policy, differ->kind == ROUND_KIND_FULL);
    close_base(differ);
    invalidate_summary(&differ->current);
}
