/* SPDX-License-Identifier: Apache-2.0 */
/** Converts between the names that users write and their stored spelling, as docs/reference/names.md specifies.
 *
 *  The region directory holds only plain names: up to 64 characters of a small alphabet. Any other name is encoded as a
 *  plain one, or hashed if it is too long for that. Names include the prefix of a structure, such as "dict/".
 *  All functions are thread-safe. */
#ifndef BASE_NAME_H
#define BASE_NAME_H

#include <stdbool.h>
#include <stddef.h>

#include "mcomp_region.h"

#define NAME_LENGTH_MAX 255u     /* bytes, without the prefix */
#define NAME_STEM_MAX 28u        /* leading characters that a hashed name keeps */
#define NAME_ADDED_LETTER 'Z'    /* precedes a stem that does not begin with a letter */
#define NAME_OFFSET_ALIGNMENT 8u /* any other number after '+' is part of a lock's name */
#define NAME_RULE_TEXT "use 1 to 255 bytes of UTF-8 text without control characters"

/* A structure with a hashed name keeps the full one, without prefix and padded with zeros, in its first page. */
#define NAME_LABEL_AT 768u
#define NAME_LABEL_BYTES (NAME_LENGTH_MAX + 1)

bool name_is_plain(const char *name);

/** Returns true if the name is the stored spelling of another, or has the form of a hashed one. */
bool name_is_alias(const char *name);

/** Returns true if the name begins like that of a structure's region. */
bool name_has_prefix(const char *name);

/** Returns true if the name ends like that of the region with an array's fields. */
bool name_has_suffix(const char *name);

/** If `place` is a plain name, '+' and a number, sets `name` and *offset, and returns the number's text. Otherwise
 *  returns NULL. */
const char *name_split_offset(const char *place, char name[MCOMP_REGION_NAME_BYTES], uint64_t *offset);

/** Copies the stored spelling of a name to `stored`. A plain name stays as it is. Returns false if it is invalid. */
bool name_encode(const char *name, char stored[MCOMP_REGION_NAME_BYTES]);

/** Like name_encode(), but returns `stored`, or an invalid `name` for the next function to reject. */
const char *name_encode_if_valid(const char *name, char stored[MCOMP_REGION_NAME_BYTES]);

/** Like name_encode_if_valid(), but also returns `place` if it is a plain name, '+' and an offset. */
const char *name_encode_lock(const char *place, char stored[MCOMP_REGION_NAME_BYTES]);

/** Returns true if the text is a number, which the C library and commands take for an address. */
bool name_is_address(const char *place);

/** Copies a stored name to `shown` as the user wrote it, and returns `shown`. A hashed name stays as it is, unless this
 *  process has recently passed it to name_encode() or name_learn(). */
const char *name_show(const char *stored, char shown[MCOMP_FULL_NAME_BYTES]);

/** Like name_show(), with a buffer that lasts until the end of the enclosing block. */
#define NAME_SHOWN(stored) name_show(stored, (char[MCOMP_FULL_NAME_BYTES]){0})

bool name_is_hashed(const char *stored);

/** Returns true for the hashed name of a structure. */
bool name_has_label(const char *stored);

/** Makes a structure's label known to name_show(). It has no effect there unless it matches the hash. */
void name_learn(const char label[NAME_LABEL_BYTES]);

/** Applies name_show() to each word of a message, as far as `capacity` allows. Suggested commands, as in 'mcomp ...',
 *  keep the stored spelling, which is safe to paste into a shell. */
void name_show_in_message(char *message, size_t capacity);

/** If a stored name without prefix is encoded or hashed, copies the text that patterns match to `stem`, and returns
 *  true. The text ends with '?', which no pattern contains, if the name goes on. */
bool name_get_stem(const char *stored, char stem[MCOMP_REGION_NAME_BYTES]);

#endif
