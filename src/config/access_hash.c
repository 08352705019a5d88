/* SPDX-License-Identifier: Apache-2.0 */
#include "config/access_hash.h"

#include <string.h>

#include "base/crc32c.h"
#include "config/patterns.h"

static uint32_t hash_text(uint32_t hash, const char *text)
{
    return crc32c(hash, text, strlen(text) + 1);
}

static uint32_t hash_rights(uint32_t hash, const struct config_patterns *patterns, const struct config_ranges *ranges,
                            uint64_t initial_bytes)
{
    char text[PATTERN_TEXT_BYTES];
    for (size_t i = 0; i < patterns->count; i++)
        hash = hash_text(hash, patterns_format(&patterns->item[i], text));
    for (size_t i = 0; i < ranges->count; i++) {
        struct config_range range = ranges->item[i];
        if (range.from == 0 && range.to > initial_bytes) /* "all" grows with the grid */
            range.to = initial_bytes;
        hash = crc32c(hash, &range, sizeof range);
    }
    return hash_text(hash, "");
}

uint32_t config_hash_access(const struct config *config)
{
    uint64_t initial_bytes = config->segment_size * config->nodes;
    if (!config->security.on)
        return 0;
    uint32_t sum = hash_text(0, config->security.revoked);
    for (size_t i = 0; i < config->users; i++) { /* in any order */
        const struct config_user *user = &config->user[i];
        uint32_t hash = hash_text(hash_text(2u * user->snapshots + user->monitor, user->name), user->serial);
        hash = hash_rights(hash, &user->read_names, &user->read, initial_bytes);
        sum += hash_rights(hash, &user->names, &user->write, initial_bytes);
    }
    return sum ? sum : 1;
}
