/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/reader.h"

#include "base/minmax.h"
#include "base/time_units.h"
#include "core/structures/log_capacity.h"

enum structure_status structure_count_block(struct structure_source source, const struct dict *dict, uint32_t block,
                                            const struct structure_count_time *time, uint8_t buffer[DICT_BLOCK_BYTES],
                                            struct structure_usage *usage)
{
    struct dict_expired_counts expired = {0};
    struct dict_counts stored;
    const uint8_t *bytes = source.read(source.self, dict_block_offset(dict, block), DICT_BLOCK_HEADER_BYTES, buffer);
    bool reads_entries = bytes && (dict->attempts || (time->may_expire && !dict->segments) || dict->has_foreign_keys) &&
                         dict_parse_counts(dict, bytes, &stored) && stored.entries > 0;
    if (reads_entries)
        bytes = source.read(source.self, dict_block_offset(dict, block), DICT_BLOCK_BYTES, buffer);
    if (!bytes)
        return STRUCTURE_UNREADABLE;
    bool is_valid = dict_parse_counts(dict, bytes, &stored);
    if (is_valid && reads_entries)
        is_valid = dict->attempts ? jobs_count_block(dict, bytes, time->now_us, time->started_us, &usage->jobs)
                                  : dict_count_expired(dict, bytes, time->now_us / US_PER_MS, &expired);
    if (!is_valid || expired.entries > stored.entries)
        return STRUCTURE_DAMAGED;
    usage->entries += stored.entries - expired.entries;
    usage->used_bytes += stored.used_bytes;
    usage->expired_bytes += expired.bytes;
    usage->next_expiry_ms = expired.next_ms;
    usage->dropped += stored.evicted;
    return STRUCTURE_OK;
}

void structure_finish_count(const struct dict *dict, struct structure_usage *usage)
{
    usage->room_bytes = (uint64_t)dict->blocks * DICT_BLOCK_BYTES;
    usage->entries /= dict->segments ? dict->segments : 1;
    /* The blocks may have been read at different times, so expired_bytes can exceed used_bytes. */
    usage->used_bytes -= MIN(usage->expired_bytes, usage->used_bytes);
}

enum structure_status structure_read_log_block(struct structure_source source, const struct dict *dict, uint32_t block,
                                               struct events_block_header *header)
{
    uint8_t buffer[DICT_BLOCK_HEADER_BYTES];
    const uint8_t *bytes = source.read(source.self, dict_block_offset(dict, block), sizeof buffer, buffer);
    return !bytes ? STRUCTURE_UNREADABLE : events_parse_header(bytes, header) ? STRUCTURE_OK : STRUCTURE_DAMAGED;
}

enum structure_status structure_count_log(struct structure_source source, const struct dict *dict,
                                          const struct events_block_header *newest, struct structure_usage *usage)
{
    uint8_t buffer[EVENTS_TIME_BYTES];
    struct events_block_header oldest;
    const uint8_t *bytes =
        source.read(source.self, dict_block_offset(dict, events_oldest_block(dict)), sizeof buffer, buffer);
    if (!bytes)
        return STRUCTURE_UNREADABLE;
    if (!events_parse_header(bytes, &oldest))
        return STRUCTURE_DAMAGED;
    *usage = (struct structure_usage){
        .first = oldest.first, .next = newest->first + newest->entries, .dropped = oldest.first - 1};
    usage->entries = usage->next - usage->first;
    if (usage->entries > 0) {
        usage->first_ms = events_first_entry_ms(bytes);
        usage->used_bytes = (uint64_t)(dict->used - 1) * DICT_BLOCK_BYTES + newest->end;
    }
    bytes = source.read(source.self, LOG_CAPACITY_AT, sizeof(uint64_t), buffer);
    if (!bytes)
        return STRUCTURE_UNREADABLE;
    usage->room_bytes = log_room_bytes(dict, le64_get(bytes));
    usage->used_bytes = MIN(usage->used_bytes, usage->room_bytes);
    return STRUCTURE_OK;
}
