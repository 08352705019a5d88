/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/format.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/le.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/name.h"
#include "base/text.h"

#define VERSION 1u
#define ITEM_BYTES_MAX UINT64_C(0x7fffffff) /* largest element size that numpy allows */

static const char magic[8] = {'m', 'c', 'o', 'm', 'p', 'd', 'i', 'r'};

enum header_offset { VERSION_AT = 8, SLOTS_AT = 12, GENERATION_AT = 16, NEXT_ID_AT = 24, USED_AT = 32 };
enum entry_offset {
    ID_AT = 0,
    STATE_AT = 8,
    FLAGS_AT = 12,
    ADDRESS_AT = 16,
    BYTES_AT = 24,
    ALIGNMENT_AT = 32,
    CREATED_AT = 40,
    TYPE_AT = 48,
    DIMENSIONS_AT = 72,
    EXTENDED_DIMENSIONS_AT = 76,
    NAME_AT = 80,
    SHAPE_AT = 144,
    EXTENDED_ADDRESS_AT = REGION_EXTENDED_ADDRESS_AT,
    EXTENDED_BYTES_AT = 216,
    EXTENDED_TYPE_AT = 224,
    HASH_FIRST_AT = 248,
    HASH_LAST_AT = 252
};
enum entry_flag { IN_PLACE = 1, ONE_NODE = 2, PROTECTED = 4, EXTENDED = 8, SUSPECT = 16 };

/** Offsets of the fields that an extended entry stores elsewhere. */
struct entry_layout {
    unsigned address, bytes, type, dimensions;
};
static const struct entry_layout plain_layout = {ADDRESS_AT, BYTES_AT, TYPE_AT, DIMENSIONS_AT};
static const struct entry_layout extended_layout = {EXTENDED_ADDRESS_AT, EXTENDED_BYTES_AT, EXTENDED_TYPE_AT,
                                                    EXTENDED_DIMENSIONS_AT};

#define NAME_BYTES (MCOMP_REGION_NAME_BYTES - 1)
#define TYPE_BYTES (MCOMP_REGION_TYPE_BYTES - 1)

static void le32_put(uint8_t *to, uint32_t value)
{
    memcpy(to, &value, sizeof value);
}

/* ---- the header ---- */

uint64_t region_header_address(uint64_t grid_bytes)
{
    return grid_bytes - REGION_PAGE_BYTES;
}

uint64_t region_entry_address(uint64_t grid_bytes, uint32_t slot)
{
    return region_header_address(grid_bytes) - (slot + UINT64_C(1)) * REGION_ENTRY_BYTES;
}

uint32_t region_default_slots(uint64_t segment_bytes)
{
    uint64_t bytes = directory_bytes_for(segment_bytes);
    return bytes ? (uint32_t)(bytes - REGION_PAGE_BYTES) / REGION_ENTRY_BYTES : 0;
}

uint32_t region_configured_slots(uint64_t segment_bytes, uint32_t max_regions)
{
    uint64_t bytes = region_directory_bytes(max_regions), limit = segment_bytes / 16 / PAGE_BYTES * PAGE_BYTES;
    bytes = MIN(bytes, limit);
    return bytes > DIRECTORY_BYTES_MAX ? (uint32_t)(bytes - REGION_PAGE_BYTES) / REGION_ENTRY_BYTES
                                       : region_default_slots(segment_bytes);
}

enum mcomp_status region_header_decode(const uint8_t bytes[REGION_HEADER_BYTES], uint64_t segment_bytes,
                                       struct region_header *header, struct err *err)
{
    if (memcmp(bytes, magic, sizeof magic) != 0)
        return err_set(err, MCOMP_NOT_FOUND, "the grid has no regions yet");
    uint32_t version = le32_get(bytes + VERSION_AT);
    if (version != VERSION)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the grid's region directory has format %" PRIu32
                       ", and this program knows only format %u: update it",
                       version, VERSION);
    *header = (struct region_header){
        .slots = le32_get(bytes + SLOTS_AT),
        .used = le32_get(bytes + USED_AT),
        .generation = le64_get(bytes + GENERATION_AT),
        .next_id = le64_get(bytes + NEXT_ID_AT),
    };
    if (header->slots == 0 || header->used > header->slots || header->next_id == 0 ||
        (uint64_t)header->slots * REGION_ENTRY_BYTES + REGION_PAGE_BYTES > segment_bytes)
        return err_set(
            err, MCOMP_DATA_LOSS,
            "the region directory is damaged: a program wrote over its header, the last 4096 bytes of the grid");
    return MCOMP_OK;
}

void region_header_encode(const struct region_header *header, uint8_t bytes[REGION_HEADER_BYTES])
{
    memset(bytes, 0, REGION_HEADER_BYTES);
    memcpy(bytes, magic, sizeof magic);
    le32_put(bytes + VERSION_AT, VERSION);
    le32_put(bytes + SLOTS_AT, header->slots);
    le64_put(bytes + GENERATION_AT, header->generation);
    le64_put(bytes + NEXT_ID_AT, header->next_id);
    le32_put(bytes + USED_AT, header->used);
}

/* ---- entries ---- */

/** Copies a NUL-padded field into `text`. Returns false if the padding contains other bytes. */
static bool decode_text_field(char *text, const uint8_t *field, size_t field_bytes)
{
    memcpy(text, field, field_bytes);
    text[field_bytes] = 0;
    static const uint8_t zeros[NAME_BYTES];
    size_t length = strlen(text);
    return memcmp(field + length, zeros, field_bytes - length) == 0;
}

static bool is_array_consistent(const struct mcomp_region_info *info)
{
    uint64_t bytes;
    struct err ignored;
    if (info->type[0] == 0)
        return info->dimensions == 0;
    return info->dimensions <= MCOMP_REGION_DIMENSIONS_MAX &&
           region_array_bytes(info->type, info->shape, info->dimensions, &bytes, &ignored) == MCOMP_OK &&
           bytes == info->bytes;
}

static bool is_location_valid(const struct region_entry *entry, uint64_t limit)
{
    const struct mcomp_region_info *info = &entry->info;
    if (entry->is_extended)
        return entry->is_protected && entry->placeholder < limit && info->address > limit &&
               info->bytes <= UINT64_MAX - info->address;
    return info->address < limit && info->bytes <= limit - info->address;
}

enum mcomp_status region_entry_decode(const uint8_t bytes[REGION_ENTRY_BYTES], uint64_t limit,
                                      struct region_entry *entry, struct err *err)
{
    struct mcomp_region_info *info = &entry->info;
    char stored_name[MCOMP_REGION_NAME_BYTES];
    struct err ignored;
    uint32_t state = le32_get(bytes + STATE_AT), flags = le32_get(bytes + FLAGS_AT);
    const struct entry_layout *layout = flags & EXTENDED ? &extended_layout : &plain_layout;
    *entry = (struct region_entry){.slot = entry->slot};
    *info = (struct mcomp_region_info){
        .id = le64_get(bytes + ID_AT),
        .address = le64_get(bytes + layout->address),
        .bytes = le64_get(bytes + layout->bytes),
        .alignment = le64_get(bytes + ALIGNMENT_AT),
        .created_ns = le64_get(bytes + CREATED_AT),
        .dimensions = le32_get(bytes + layout->dimensions),
        .in_place = (flags & IN_PLACE) != 0,
        .one_node = (flags & ONE_NODE) != 0,
    };
    if (info->id == 0 && state == REGION_FREE)
        return MCOMP_OK;
    for (uint32_t i = 0; i < MCOMP_REGION_DIMENSIONS_MAX; i++)
        info->shape[i] = le64_get(bytes + SHAPE_AT + i * sizeof(uint64_t));
    entry->state = (enum region_state)state;
    entry->is_protected = flags & PROTECTED;
    entry->is_extended = flags & EXTENDED;
    entry->is_suspect = flags & SUSPECT;
    entry->placeholder = entry->is_extended ? le64_get(bytes + ADDRESS_AT) : 0;
    if (entry->is_protected)
        entry->range = (struct hash_range){le32_get(bytes + HASH_FIRST_AT), le32_get(bytes + HASH_LAST_AT)};
    bool valid = decode_text_field(stored_name, bytes + NAME_AT, NAME_BYTES) && !strchr(stored_name, ':') &&
                 region_parse_name(stored_name, info->name, &ignored) == MCOMP_OK &&
                 decode_text_field(info->type, bytes + layout->type, TYPE_BYTES);
    if (valid && info->id != 0 && (state == REGION_IN_USE || state == REGION_DROPPED) && info->bytes > 0 &&
        is_location_valid(entry, limit) && hash_range_is_valid(entry->range) && is_array_consistent(info))
        return MCOMP_OK;
    return err_set(err, MCOMP_DATA_LOSS,
                   "entry %" PRIu32 " of the region directory is damaged: a program wrote over it", entry->slot);
}

void region_entry_encode(const struct region_entry *entry, uint8_t bytes[REGION_ENTRY_BYTES])
{
    const struct mcomp_region_info *info = &entry->info;
    const struct entry_layout *layout = entry->is_extended ? &extended_layout : &plain_layout;
    bool is_protected =
        entry->is_protected || entry->is_extended || entry->is_suspect || hash_range_is_set(entry->range);
    char stored_name[MCOMP_REGION_NAME_BYTES];
    region_stored_name(info->name, stored_name);
    memset(bytes, 0, REGION_ENTRY_BYTES);
    le64_put(bytes + ID_AT, info->id);
    le32_put(bytes + STATE_AT, entry->state);
    le32_put(bytes + FLAGS_AT, (info->in_place ? IN_PLACE : 0u) | (info->one_node ? ONE_NODE : 0u) |
                                   (is_protected ? PROTECTED : 0u) | (entry->is_extended ? EXTENDED : 0u) |
                                   (entry->is_suspect ? SUSPECT : 0u));
    if (entry->is_extended) { /* The basic fields describe one byte inside the placeholder. */
        le64_put(bytes + ADDRESS_AT, entry->placeholder);
        le64_put(bytes + BYTES_AT, 1);
    }
    le64_put(bytes + layout->address, info->address);
    le64_put(bytes + layout->bytes, info->bytes);
    le32_put(bytes + HASH_FIRST_AT, entry->range.first);
    le32_put(bytes + HASH_LAST_AT, entry->range.last);
    le64_put(bytes + ALIGNMENT_AT, info->alignment);
    le64_put(bytes + CREATED_AT, info->created_ns);
    le32_put(bytes + layout->dimensions, info->dimensions);
    memcpy(bytes + layout->type, info->type, strnlen(info->type, TYPE_BYTES));
    memcpy(bytes + NAME_AT, stored_name, strlen(stored_name));
    for (uint32_t i = 0; i < info->dimensions; i++)
        le64_put(bytes + SHAPE_AT + i * sizeof(uint64_t), info->shape[i]);
}

/* ---- names and types ---- */

static bool is_letter(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static bool is_digit(char c)
{
    return c >= '0' && c <= '9';
}

enum mcomp_status region_check_name(const char *name, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES], stored[MCOMP_REGION_NAME_BYTES];
    if (name_is_plain(name))
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is not a name for a region: %s", text_quote(name, quoted),
                   name_encode(name, stored) ? "this request needs its stored spelling" : NAME_RULE_TEXT);
}

/** Returns the next character of a name in either spelling, and advances past it. */
static char next_name_char(const char **at)
{
    bool is_escape = (*at)[0] == '.' && (*at)[1] == '-';
    char c = is_escape ? ':' : **at;
    *at += is_escape ? 2 : 1;
    return c;
}

enum mcomp_status region_parse_name(const char *name, char canonical[MCOMP_REGION_NAME_BYTES], struct err *err)
{
    size_t length = 0;
    enum mcomp_status status = region_check_name(name, err);
    if (status == MCOMP_OK && !strstr(name, ".-")) {
        memmove(canonical, name, strlen(name) + 1);
        return status;
    }
    while (status == MCOMP_OK && *name)
        canonical[length++] = next_name_char(&name);
    canonical[length] = 0;
    return status;
}

bool region_names_are_equal(const char *a, const char *b)
{
    while (*a && *b) {
        if (next_name_char(&a) != next_name_char(&b))
            return false;
    }
    return *a == *b;
}

size_t region_stored_name_length(const char *name)
{
    size_t length = strlen(name);
    for (; (name = strchr(name, ':')); name++)
        length++;
    return length;
}

const char *region_stored_name(const char *name, char stored[MCOMP_REGION_NAME_BYTES])
{
    size_t length = strcspn(name, ":");
    length = MIN(length, NAME_BYTES);
    memmove(stored, name, length);
    for (name += length; *name && length + (*name == ':') < NAME_BYTES; name++) {
        if (*name == ':')
            stored[length++] = '.';
        stored[length++] = *name == ':' ? '-' : *name;
    }
    stored[length] = 0;
    return stored;
}

#define PART_PREFIX "dict-"

uint32_t region_parse_part_name(const char *name, char base_name[MCOMP_REGION_NAME_BYTES])
{
    const char *at = name + sizeof PART_PREFIX - 1;
    uint32_t part = 0;
    if (strncmp(name, PART_PREFIX, sizeof PART_PREFIX - 1) != 0 || *at == '0')
        return 0;
    for (; is_digit(*at) && part < REGION_DICT_PARTS_MAX; at++)
        part = part * 10 + (uint32_t)(*at - '0');
    if (*at != '/' || at[1] == 0 || part >= REGION_DICT_PARTS_MAX)
        return 0;
    if (base_name)
        (void)snprintf(base_name, MCOMP_REGION_NAME_BYTES, "%s%s", REGION_DICT_PREFIX, at + 1);
    return part;
}

uint32_t region_part_number(const struct mcomp_region_info *info, char base_name[MCOMP_REGION_NAME_BYTES])
{
    bool is_for_part = info->one_node && !info->in_place && !info->type[0] && info->alignment >= REGION_PART_ALIGNMENT;
    return is_for_part ? region_parse_part_name(info->name, base_name) : 0;
}

enum mcomp_status region_format_part_name(const char *base_name, uint32_t part, char name[MCOMP_REGION_NAME_BYTES],
                                          struct err *err)
{
    const char *dict_name = base_name + sizeof REGION_DICT_PREFIX - 1;
    int length = part == 0 ? snprintf(name, MCOMP_REGION_NAME_BYTES, "%s", base_name)
                           : snprintf(name, MCOMP_REGION_NAME_BYTES, "%s%" PRIu32 "/%s", PART_PREFIX, part, dict_name);
    if (length < (int)MCOMP_REGION_NAME_BYTES && region_stored_name_length(name) <= NAME_BYTES)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "the name %s is too long for a dictionary on several nodes: use up to %zu characters", dict_name,
                   MCOMP_REGION_NAME_BYTES - sizeof PART_PREFIX - sizeof "255/" + 1);
}

/** Parses the decimal number at *at and advances past it. Returns 0 if it is missing, has a leading zero or is too
 *  large. */
static uint64_t parse_number(const char **at)
{
    uint64_t number = 0;
    if (**at == '0')
        return 0;
    for (; is_digit(**at); (*at)++) {
        number = number * 10 + (uint64_t)(**at - '0');
        if (number > ITEM_BYTES_MAX)
            return 0;
    }
    return number;
}

/** Returns true if `text` is empty or a time unit such as "[ns]" or "[25s]". */
static bool is_time_unit(const char *text)
{
    size_t length = strlen(text);
    if (length == 0)
        return true;
    if (length < 3 || text[0] != '[' || text[length - 1] != ']')
        return false;
    for (size_t i = 1; i < length - 1; i++) {
        if (!is_letter(text[i]) && !is_digit(text[i]))
            return false;
    }
    return true;
}

uint64_t region_type_bytes(const char *type)
{
    if (strnlen(type, TYPE_BYTES + 1) > TYPE_BYTES || !type[0] || !strchr("<>|", type[0]) || !type[1] ||
        !strchr("biufcmMSUV", type[1]))
        return 0;
    const char *suffix = type + 2;
    uint64_t bytes = parse_number(&suffix);
    bool is_time = type[1] == 'm' || type[1] == 'M';
    if (is_time ? !is_time_unit(suffix) : *suffix != 0)
        return 0;
    return type[1] == 'U' ? bytes * 4 : bytes; /* 4 bytes per character */
}

enum mcomp_status region_array_bytes(const char *type, const uint64_t *shape, uint32_t dimensions, uint64_t *bytes,
                                     struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    *bytes = region_type_bytes(type);
    if (*bytes == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is not the type of an array's elements: write it as numpy does, such as f8, uint8 or '>i4'",
                       text_quote(type, quoted));
    if (dimensions > MCOMP_REGION_DIMENSIONS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%" PRIu32 " dimensions: an array in a region has at most %u",
                       dimensions, MCOMP_REGION_DIMENSIONS_MAX);
    for (uint32_t i = 0; i < dimensions; i++) {
        if (shape[i] == 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "dimension %" PRIu32 " of the array is 0: an empty array needs no region", i);
        if (__builtin_mul_overflow(*bytes, shape[i], bytes))
            return err_set(err, MCOMP_INVALID_ARGUMENT, "the array is too large: it has more than 2^64 bytes");
    }
    return MCOMP_OK;
}
