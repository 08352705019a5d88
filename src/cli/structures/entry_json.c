/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/entry_json.h"

#include <stdlib.h>
#include <string.h>

#include "base/text.h"
#include "cli/structures/value.h"

#define BLANKS " \t\r\n"

json_t *entry_json_load(const char *text, size_t bytes, bool big, json_error_t *why)
{
    return json_loadb(text, bytes, JSON_DECODE_ANY | JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES | (big ? JSON_DECODE_INT_AS_REAL : 0), why);
}

/* ---- values as they stand in the line ---- */

/** The end of a text that begins with a quote. */
static const char *skip_text(const char *at)
{
    for (at++; *at != '"'; at++)
        at += *at == '\\';
    return at + 1;
}

/** The end of any value. The line is valid, so this only has to count brackets. */
static const char *skip_value(const char *at)
{
    unsigned depth = 0;
    do {
        if (*at == '"') {
            at = skip_text(at);
            continue;
        }
        depth += *at == '{' || *at == '[';
        depth -= *at == '}' || *at == ']';
        at++;
    } while (depth > 0 || !strchr(",}]" BLANKS, *at));
    return at;
}

/** Find a member of the object, as it was written. Returns its value, NULL if the name was written with escapes. */
static const char *find_member(const char *text, const char *name, size_t *bytes)
{
    const char *at = strchr(text, '{') + 1;
    for (;;) {
        at += strspn(at, BLANKS ",");
        if (*at != '"')
            return NULL;
        const char *found = at + 1;
        at = skip_text(at);
        bool same = (size_t)(at - 1 - found) == strlen(name) && memcmp(found, name, strlen(name)) == 0;
        at += strspn(at, BLANKS ":");
        const char *value = at;
        at = skip_value(at);
        *bytes = (size_t)(at - value);
        if (same)
            return value;
    }
}

/* ---- members ---- */

static int sextet(char c)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    const char *found = c ? strchr(digits, c) : NULL;
    return found ? (int)(found - digits) : -1;
}

/** Decode in place. False: it is no base64. */
static bool decode_base64(char *text, size_t *bytes)
{
    size_t count = *bytes, used = 0;
    uint32_t held = 0;
    if (count % 4)
        return false;
    for (int i = 0; i < 2; i++)
        count -= count > 0 && text[count - 1] == '=';
    for (size_t i = 0; i < count; i++) {
        int digit = sextet(text[i]);
        if (digit < 0)
            return false;
        held = held << 6 | (uint32_t)digit;
        if (i % 4)
            text[used++] = (char)(held >> (6 - 2 * (i % 4)) & 0xff);
    }
    *bytes = used;
    return true;
}

/** The bytes of a member in base64, in memory of the json. */
static enum mcomp_status take_base64(json_t *member, const void **data, size_t *bytes, struct err *err)
{
    *bytes = json_string_length(member);
    char *text = (char *)(uintptr_t)json_string_value(member); /* ours: nothing else reads it */
    *data = text;
    if (text && decode_base64(text, bytes))
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "\"base64\" and \"key_base64\" are texts in base64, such as \"AAEC\"");
}

static const struct {
    const char *name;
    enum mcomp_value_type type;
    unsigned choice;
} types[] = {{"text", MCOMP_VALUE_TEXT, VALUE_TEXT},
             {"integer", MCOMP_VALUE_INTEGER, VALUE_INTEGER},
             {"real", MCOMP_VALUE_REAL, VALUE_REAL},
             {"json", MCOMP_VALUE_JSON, VALUE_JSON},
             {"data", MCOMP_VALUE_DATA, VALUE_TEXT}};

/** A text and its type, as "mcomp --json dict list" prints them; or bytes. */
static enum mcomp_status take_typed(json_t *object, struct mcomp_value *value, struct err *err)
{
    json_t *text = json_object_get(object, "value"), *base64 = json_object_get(object, "base64"), *type = json_object_get(object, "type");
    const char *name = type ? json_string_value(type) : "data";
    char quoted[TEXT_QUOTE_BYTES];
    size_t i = 0;
    while (i < sizeof types / sizeof *types && (!name || strcmp(types[i].name, name) != 0))
        i++;
    if (i == sizeof types / sizeof *types)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"type\" is none of text, integer, real, json and data%s",
                       name && strcmp(name, "limit") == 0 ? ": remove this line, since a limiter's entry cannot be loaded" : "");
    if (base64 && (types[i].type == MCOMP_VALUE_INTEGER || types[i].type == MCOMP_VALUE_REAL))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a number cannot be in \"base64\": write it as \"value\"");
    if (base64) {
        *value = mcomp_bytes(types[i].type, NULL, 0);
        return take_base64(base64, &value->data, &value->bytes, err);
    }
    if (!json_is_string(text) || types[i].type == MCOMP_VALUE_DATA)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "beside \"type\": \"%s\", there has to be %s", name,
                       types[i].type == MCOMP_VALUE_DATA ? "\"base64\" with the bytes, as 'mcomp dict save' writes it" : "a \"value\" in quotes");
    if (!value_parse_bytes(json_string_value(text), json_string_length(text), types[i].choice, value))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the value %s is not of the type %s", text_quote(json_string_value(text), quoted), name);
    return MCOMP_OK;
}

/** A value whose type is that of the JSON. */
static enum mcomp_status take_plain(struct entry_reader *reader, json_t *member, bool big, struct mcomp_value *value, struct err *err)
{
    size_t bytes;
    if (json_is_string(member)) {
        *value = mcomp_bytes(MCOMP_VALUE_TEXT, json_string_value(member), json_string_length(member));
    } else if (json_is_integer(member)) {
        *value = mcomp_integer(json_integer_value(member));
    } else if (json_is_real(member) && big) {
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a number of the line does not fit into 64 bits: write it as a text, in quotes");
    } else if (json_is_real(member)) {
        *value = mcomp_real(json_real_value(member));
    } else {
        const char *text = find_member(reader->text, "value", &bytes);
        if (!text) {
            free(reader->value);
            reader->value = json_dumps(member, JSON_COMPACT | JSON_ENCODE_ANY);
            text = reader->value;
            bytes = text ? strlen(text) : 0;
        }
        if (!text)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        *value = mcomp_bytes(MCOMP_VALUE_JSON, text, bytes);
    }
    return MCOMP_OK;
}

/** What would otherwise be lost without a word. */
static enum mcomp_status check_members(json_t *object, struct err *err)
{
    static const char *const known[] = {"key", "key_base64", "type", "value", "base64", "left_ms", "left_ms_str"};
    const char *name;
    char quoted[TEXT_QUOTE_BYTES];
    json_t *member;
    json_object_foreach(object, name, member) {
        size_t i = 0;
        while (i < sizeof known / sizeof *known && strcmp(known[i], name) != 0)
            i++;
        if (i == sizeof known / sizeof *known)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "an entry has no %s: it has \"key\", \"value\" and perhaps \"left_ms\"; put the rest into \"value\"",
                           text_quote(name, quoted));
    }
    if (json_object_get(object, "key") && json_object_get(object, "key_base64"))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there are \"key\" and \"key_base64\": remove one of them");
    if (json_object_get(object, "value") && json_object_get(object, "base64"))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there are \"value\" and \"base64\": remove one of them");
    return MCOMP_OK;
}

/** Reads "left_ms". If `big`, the line has an integer beyond 64 bits, and the parser has made reals of all its numbers. */
static bool take_left(const json_t *left, bool big, uint64_t *left_ms)
{
    double real = json_real_value(left);
    *left_ms = (uint64_t)json_integer_value(left);
    if (big && json_is_real(left) && real >= 0 && real < 0x1p53 && real == (double)(uint64_t)real) {
        *left_ms = (uint64_t)real;
        return true;
    }
    return !left || (json_is_integer(left) && json_integer_value(left) >= 0);
}

static enum mcomp_status take_object(struct entry_reader *reader, bool big, struct mcomp_dict_entry *entry, struct err *err)
{
    json_t *object = reader->json, *key = json_object_get(object, "key"), *key_base64 = json_object_get(object, "key_base64");
    json_t *value = json_object_get(object, "value"), *left = json_object_get(object, "left_ms");
    enum mcomp_status status = check_members(object, err);
    *entry = (struct mcomp_dict_entry){.key = json_string_value(key), .key_bytes = json_string_length(key)};
    if (status == MCOMP_OK && key_base64)
        status = take_base64(key_base64, &entry->key, &entry->key_bytes, err);
    if (status != MCOMP_OK)
        return status;
    if (!entry->key)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"key\" %s: keys are texts, in quotes", key ? "is no text" : "is missing");
    if (!take_left(left, big, &entry->left_ms))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"left_ms\" is the number of milliseconds until the entry ends; 0: it does not end");
    if (json_object_get(object, "type") || json_object_get(object, "base64"))
        return take_typed(object, &entry->value, err);
    if (!value)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"value\" is missing");
    return take_plain(reader, value, big, &entry->value, err);
}

enum mcomp_status entry_json_decode(struct entry_reader *reader, struct mcomp_dict_entry *entry, struct err *err)
{
    json_error_t why;
    bool big = false;
    if (memchr(reader->text, 0, reader->bytes)) /* the parser overlooks one behind a number */
        return err_set(err, MCOMP_INVALID_ARGUMENT, "it has a byte 0, which JSON does not allow: is the file in UTF-8?");
    json_decref(reader->json);
    reader->json = entry_json_load(reader->text, reader->bytes, big, &why);
    if (!reader->json && json_error_code(&why) == json_error_numeric_overflow) {
        big = true;
        reader->json = entry_json_load(reader->text, reader->bytes, big, &why);
    }
    if (!reader->json && reader->object) /* the text is not as it stands in the file, so a position would mislead */
        return err_set(err, MCOMP_INVALID_ARGUMENT, "it is no valid JSON: %s", why.text);
    if (!reader->json)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "it is no valid JSON at character %d: %s", why.position, why.text);
    return take_object(reader, big, entry, err);
}
