/* SPDX-License-Identifier: Apache-2.0 */
#include "base/name.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define OPENSSL_SUPPRESS_DEPRECATED
#include <openssl/sha.h>

#include "base/crc32.h"
#include "base/text.h"
#include "base/units.h"

#define BODY_MAX 55u /* leaves room for the prefix "dict-255/" */
#define MARKER "_._"
#define MARKER_WITH_LETTER "_.."
#define MARKER_BYTES 3u
#define HASH_TAG 0xffu /* first byte of a hashed tail; it does not occur in UTF-8 */
#define HASH_TAIL_BYTES 18u
#define PHONE_DIGITS_MIN 10u   /* this many digits after ":+" are a phone number, not an offset */
#define FIELDS_SUFFIX ".dtype" /* of the region that lists the fields of an array of records */

static const char base64[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/* ---- the cache of hashed names ---- */

#define CACHE_SETS 2048u
#define CACHE_WAYS 32u
#define CACHE_SMALL_SET CACHE_SETS /* for locks and plain regions, of which a program may use any number */

struct cached_name {
    struct cached_name *next; /* older */
    char stored[BODY_MAX + 1];
    char full[];
};

static struct cached_name *cache[CACHE_SETS + 1];
static pthread_mutex_t cache_mutex = PTHREAD_MUTEX_INITIALIZER;

static void lock_cache(void)
{
    pthread_mutex_lock(&cache_mutex);
}

static void unlock_cache(void)
{
    pthread_mutex_unlock(&cache_mutex);
}

static __attribute__((constructor)) void guard_cache_against_fork(void)
{
    pthread_atfork(lock_cache, unlock_cache, unlock_cache);
}

static uint32_t choose_set(const char *stored)
{
    return crc32_compute(stored, strlen(stored)) % CACHE_SETS;
}

/** Returns the link to the name's entry, or else to the entry to evict, or to the end of the set. */
static struct cached_name **find_link_locked(uint32_t set, const char *stored)
{
    struct cached_name **link = &cache[set];
    for (unsigned i = 1; i < CACHE_WAYS && *link && strcmp((*link)->stored, stored) != 0; i++)
        link = &(*link)->next;
    return link;
}

static void remember(uint32_t set, const char *stored, const char *full)
{
    struct cached_name *entry = malloc(sizeof *entry + strlen(full) + 1);
    if (!entry)
        return;
    memcpy(entry->stored, stored, strlen(stored) + 1);
    memcpy(entry->full, full, strlen(full) + 1);
    lock_cache();
    struct cached_name **link = find_link_locked(set, stored), *old = *link;
    *link = old ? old->next : NULL;
    entry->next = cache[set];
    cache[set] = entry;
    unlock_cache();
    free(old);
}

static bool recall(uint32_t set, const char *stored, char full[NAME_LABEL_BYTES])
{
    lock_cache();
    const struct cached_name *entry = *find_link_locked(set, stored);
    bool is_known = entry && strcmp(entry->stored, stored) == 0;
    if (is_known)
        memcpy(full, entry->full, strlen(entry->full) + 1);
    unlock_cache();
    return is_known;
}

/* ---- encoding ---- */

static bool is_letter(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static bool is_plain_char(char c)
{
    return is_letter(c) || (c >= '-' && c <= ':') || c == '_'; /* the range is "-./", the digits and ':' */
}

bool name_is_plain(const char *name)
{
    const char *at = name;
    size_t width = 0;
    for (; is_plain_char(*at) && width < MCOMP_REGION_NAME_BYTES; at++)
        width += *at == ':' ? 2 : 1;
    return !*at && width < MCOMP_REGION_NAME_BYTES && is_letter(*name);
}

static bool is_text(const char *text)
{
    size_t length = strlen(text);
    for (size_t at = 0, bytes; at < length; at += bytes) {
        uint32_t code;
        bytes = text_decode(text + at, length - at, &code);
        if (!bytes || code < 0x20 || (code >= 0x7f && code < 0xa0))
            return false;
    }
    return length > 0;
}

static size_t measure_prefix(const char *name)
{
    size_t digits = strncmp(name, "dict-", 5) == 0 ? strspn(name + 5, "0123456789") : 0;
    if (digits >= 1 && digits <= 3 && name[5 + digits] == '/')
        return 6 + digits;
    return strncmp(name, "dict/", 5) == 0 || strncmp(name, "jobs/", 5) == 0 ? 5 : strncmp(name, "log/", 4) == 0 ? 4 : 0;
}

/** Copies the part of a name between its prefix and suffix. Returns the suffix, or NULL if the body is too long. */
static const char *copy_body(const char *name, size_t prefix, char body[NAME_LABEL_BYTES])
{
    size_t length = strlen(name + prefix), suffix = sizeof FIELDS_SUFFIX - 1;
    if (!prefix && length > suffix && strcmp(name + length - suffix, FIELDS_SUFFIX) == 0)
        length -= suffix;
    if (length > NAME_LENGTH_MAX)
        return NULL;
    *(char *)mempcpy(body, name + prefix, length) = 0;
    return name + prefix + length;
}

bool name_has_prefix(const char *name)
{
    return measure_prefix(name) > 0;
}

bool name_has_suffix(const char *name)
{
    char body[NAME_LABEL_BYTES];
    const char *suffix = copy_body(name, measure_prefix(name), body);
    return suffix && *suffix;
}

/** Returns the length of the longest stem that fits into *room characters, and subtracts what it uses. */
static size_t measure_stem(const char *body, size_t *room)
{
    size_t length = 0;
    for (; is_plain_char(body[length]) && !(body[length] == '.' && body[length + 1] == '-'); length++) {
        size_t width = body[length] == ':' ? 2 : 1;
        if (width > *room)
            break;
        *room -= width;
    }
    return length;
}

/** Returns true if the body had to be hashed. */
static bool encode_body(const char *body, char stored[BODY_MAX + 1])
{
    bool adds_letter = !is_letter(*body);
    size_t room = BODY_MAX - MARKER_BYTES - adds_letter, stem = measure_stem(body, &room), bytes = strlen(body + stem);
    uint8_t hash[1 + SHA256_DIGEST_LENGTH] = {HASH_TAG};
    const uint8_t *tail = (const uint8_t *)body + stem;
    bool is_hashed = 8 * bytes > 6 * room;
    if (is_hashed) {
        SHA256_CTX context; /* Unlike the EVP functions, these cannot fail, and do not initialize OpenSSL. */
        SHA256_Init(&context);
        SHA256_Update(&context, body, stem + bytes);
        SHA256_Final(hash + 1, &context);
        room = NAME_STEM_MAX - adds_letter;
        stem = measure_stem(body, &room);
        tail = hash;
        bytes = HASH_TAIL_BYTES;
    }
    stored[0] = NAME_ADDED_LETTER;
    char *out = stpcpy(mempcpy(stored + adds_letter, body, stem), adds_letter ? MARKER_WITH_LETTER : MARKER);
    for (size_t bit = 0; bit < 8 * bytes; bit += 6) {
        unsigned pair = (unsigned)tail[bit / 8] << 8 | (bit / 8 + 1 < bytes ? tail[bit / 8 + 1] : 0u);
        *out++ = base64[pair >> (10 - bit % 8) & 63];
    }
    *out = 0;
    return is_hashed;
}

bool name_encode(const char *name, char stored[MCOMP_REGION_NAME_BYTES])
{
    char body[NAME_LABEL_BYTES] = "", encoded[BODY_MAX + 1];
    if (name_is_plain(name)) {
        memcpy(stored, name, strlen(name) + 1);
        return true;
    }
    size_t prefix = measure_prefix(name);
    const char *suffix = copy_body(name, prefix, body);
    if (!suffix || !is_text(body))
        return false;
    if (encode_body(body, encoded))
        remember(prefix ? choose_set(encoded) : CACHE_SMALL_SET, encoded, body);
    (void)stpcpy(stpcpy(mempcpy(stored, name, prefix), encoded), suffix);
    return true;
}

const char *name_encode_if_valid(const char *name, char stored[MCOMP_REGION_NAME_BYTES])
{
    return name_encode(name, stored) ? stored : name;
}

const char *name_split_offset(const char *place, char name[MCOMP_REGION_NAME_BYTES], uint64_t *offset)
{
    size_t length = strcspn(place, "+");
    struct err ignored;
    if (!place[length] || length == 0 || length >= MCOMP_REGION_NAME_BYTES)
        return NULL;
    const char *number = place + length + 1;
    bool is_phone = place[length - 1] == ':' && strspn(number, "0123456789") >= PHONE_DIGITS_MIN;
    *(char *)mempcpy(name, place, length) = 0;
    return name_is_plain(name) && !is_phone && units_parse_bytes(number, offset, &ignored) == MCOMP_OK ? number : NULL;
}

const char *name_encode_lock(const char *place, char stored[MCOMP_REGION_NAME_BYTES])
{
    uint64_t offset;
    bool has_offset = name_split_offset(place, stored, &offset) && offset % NAME_OFFSET_ALIGNMENT == 0;
    return has_offset ? place : name_encode_if_valid(place, stored);
}

bool name_is_address(const char *place)
{
    uint64_t address;
    struct err ignored;
    return !is_letter(*place) && units_parse_bytes(place, &address, &ignored) == MCOMP_OK;
}

void name_learn(const char label[NAME_LABEL_BYTES])
{
    char encoded[BODY_MAX + 1];
    if (!label[NAME_LENGTH_MAX] && is_text(label) && encode_body(label, encoded))
        remember(choose_set(encoded), encoded, label);
}

/* ---- decoding ---- */

struct decoded_name {
    char stored[NAME_LABEL_BYTES]; /* the body as it was given, with a colon for each ".-" */
    char body[NAME_LABEL_BYTES];   /* the stem, followed by the decoded tail */
    size_t stem;
    const char *suffix;
    bool is_hashed;
};

/** Returns false unless the name's body is a possible result of encode_body(). */
static bool decode(const char *stored, size_t prefix, struct decoded_name *name)
{
    char *text = name->stored, encoded[BODY_MAX + 1];
    if (!strstr(stored, "_."))
        return false;
    name->suffix = copy_body(stored, prefix, text);
    if (!name->suffix || strlen(text) > BODY_MAX)
        return false;
    for (char *at = text; (at = strstr(at, ".-")); *at = ':')
        memmove(at, at + 1, strlen(at));
    const char *dot = strrchr(text, '.');
    if (!dot || dot - text < 2)
        return false;
    bool has_letter = dot[-1] == '.';
    const char *marker = dot - 1 - has_letter;
    if (strncmp(marker, has_letter ? MARKER_WITH_LETTER : MARKER, MARKER_BYTES) != 0 ||
        (has_letter && *text != NAME_ADDED_LETTER))
        return false;
    name->stem = (size_t)(marker - text) - has_letter;
    uint8_t *tail = mempcpy(name->body, text + has_letter, name->stem), *out = tail;
    unsigned bits = 0, count = 0;
    for (const char *at = marker + MARKER_BYTES; *at; at++) {
        const char *digit = strchr(base64, *at);
        if (!digit)
            return false;
        bits = (bits & 0xff) << 6 | (unsigned)(digit - base64);
        count += 6;
        if (count >= 8) {
            count -= 8;
            *out++ = (uint8_t)(bits >> count);
        }
    }
    *out = 0;
    name->is_hashed = *tail == HASH_TAG && out - tail == HASH_TAIL_BYTES && count == 0;
    return name->is_hashed || (is_text(name->body) && !name_is_plain(name->body) && !encode_body(name->body, encoded) &&
                               strcmp(encoded, text) == 0);
}

/** Decodes a name, or takes it from the cache. Returns false if neither is possible. */
static bool expand(const char *stored, struct decoded_name *name, char shown[MCOMP_FULL_NAME_BYTES])
{
    size_t prefix = measure_prefix(stored);
    if (!decode(stored, prefix, name) ||
        (name->is_hashed && !recall(choose_set(name->stored), name->stored, name->body) &&
         !recall(CACHE_SMALL_SET, name->stored, name->body)))
        return false;
    (void)stpcpy(stpcpy(mempcpy(shown, stored, prefix), name->body), name->suffix);
    return true;
}

const char *name_show(const char *stored, char shown[MCOMP_FULL_NAME_BYTES])
{
    struct decoded_name name = {0};
    char body[NAME_LABEL_BYTES];
    /* The result must lead back to the same region. */
    if (!expand(stored, &name, shown) || name_is_plain(shown) || !copy_body(shown, measure_prefix(shown), body) ||
        strcmp(body, name.body) != 0)
        (void)snprintf(shown, MCOMP_FULL_NAME_BYTES, "%s", stored);
    return shown;
}

bool name_is_hashed(const char *stored)
{
    struct decoded_name name = {0};
    return decode(stored, measure_prefix(stored), &name) && name.is_hashed;
}

bool name_has_label(const char *stored)
{
    return name_has_prefix(stored) && name_is_hashed(stored);
}

bool name_is_alias(const char *name)
{
    if (!strchr(name, '.') || !name_is_plain(name))
        return false;
    return strstr(name, ".-") || (strstr(name, "_.") && (name_is_hashed(name) ? is_letter(name[measure_prefix(name)])
                                                                              : strcmp(NAME_SHOWN(name), name) != 0));
}

bool name_get_stem(const char *stored, char stem[MCOMP_REGION_NAME_BYTES])
{
    struct decoded_name name = {0};
    if (!decode(stored, 0, &name))
        return false;
    (void)stpcpy(mempcpy(stem, name.body, name.stem), name.body[name.stem] ? "?" : name.suffix);
    return true;
}

void name_show_in_message(char *message, size_t capacity)
{
    char word[MCOMP_REGION_NAME_BYTES], shown[MCOMP_FULL_NAME_BYTES];
    if (!strstr(message, "_."))
        return;
    for (char *at = message; *at;) {
        size_t length = 0;
        if (strncmp(at, "'mcomp ", 7) == 0) {
            at += 1 + strcspn(at + 1, "'");
            continue;
        }
        while (is_plain_char(at[length]))
            length++;
        length -= length && at[length - 1] == ':';
        if (length && length < sizeof word) {
            *(char *)mempcpy(word, at, length) = 0;
            struct decoded_name name = {0};
            size_t bytes = expand(word, &name, shown) ? strlen(shown) : 0;
            if (bytes && strlen(message) - length + bytes < capacity) {
                memmove(at + bytes, at + length, strlen(at + length) + 1);
                memcpy(at, shown, bytes);
                length = bytes;
            }
        }
        at += length ? length : 1;
    }
}
