/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/entry_json.h"

#include <stdlib.h>
#include <string.h>

#include <openssl/evp.h>

#include "base/text.h"
#include "cli/structures/value.h"

#define BLANKS " \t\r\n"
#define BASE64_DIGITS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"

json_t *entry_json_load(const char *text, size_t bytes, bool big, json_error_t *error)
{
    return json_loadb(text, bytes,
                      JSON_DECODE_ANY | JSON_ALLOW_NUL | JSON_REJECT_DUPLICATES | (big ? JSON_DECODE_INT_AS_REAL : 0),
                      error);
}

/* ---- scanning the raw line ---- */

/** Returns a pointer past the JSON string whose opening quote is at `at`. */
static const char *skip_string(const char *at)
{
    for (at++; *at != '"'; at++)
        at += *at == '\\';
    return at + 1;
}

/** Returns a pointer past the JSON value at `at`. The line has been validated, so counting brackets is enough. */
static const char *skip_value(const char *at)
{
    unsigned depth = 0;
    do {
        if (*at == '"') {
            at = skip_string(at);
            continue;
        }
        depth += *at == '{' || *at == '[';
        depth -= *at == '}' || *at == ']';
        at++;
    } while (depth > 0 || !strchr(",}]" BLANKS, *at));
    return at;
}

/** Returns the raw text of the object's member `name`, or NULL if the name is spelled with escapes. */
static const char *find_member(const char *text, const char *name, size_t *bytes)
{
    const char *at = strchr(text, '{') + 1;
    for (;;) {
        at += strspn(at, BLANKS ",");
        if (*at != '"')
            return NULL;
        const char *found = at + 1;
        at = skip_string(at);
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

/** Decodes base64 in place. Returns false if the input is malformed. */
static bool decode_base64(char *text, size_t *bytes)
{
    /* EVP_DecodeBlock() would accept blanks at the ends, and padding anywhere. */
    size_t digits = strspn(text, BASE64_DIGITS), padding = *bytes - digits;
    if (*bytes % 4 || padding > 2 || strspn(text + digits, "=") != padding)
        return false;
    int decoded = EVP_DecodeBlock((unsigned char *)text, (unsigned char *)text, (int)*bytes);
    *bytes = digits * 3 / 4;
    return decoded >= 0;
}

/** Decodes a base64 member in place. *data points into the member's own storage. */
static enum mcomp_status parse_base64(json_t *member, const void **data, size_t *bytes, struct err *err)
{
    *bytes = json_string_length(member);
    /* Safe to modify, because nothing else reads this string. */
    char *text = (char *)(uintptr_t)json_string_value(member);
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
             {"data", MCOMP_VALUE_DATA, VALUE_DATA}};

/** Parses a value given as a string with an explicit type, as "mcomp --json dict list" prints it, or given in
 *  base64. */
static enum mcomp_status parse_typed_value(json_t *object, struct mcomp_value *value, struct err *err)
{
    json_t *text = json_object_get(object, "value"), *base64 = json_object_get(object, "base64"),
           *type = json_object_get(object, "type");
    const char *name = type ? json_string_value(type) : "data";
    char quoted[TEXT_QUOTE_BYTES];
    size_t i = 0;
    while (i < sizeof types / sizeof *types && (!name || strcmp(types[i].name, name) != 0))
        i++;
    if (i == sizeof types / sizeof *types)
        return err_set(
            err, MCOMP_INVALID_ARGUMENT, "\"type\" is none of text, integer, real, json and data%s",
            name && strcmp(name, "limit") == 0 ? ": remove this line, since a limiter's entry cannot be loaded" : "");
    if (base64 && (types[i].type == MCOMP_VALUE_INTEGER || types[i].type == MCOMP_VALUE_REAL))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a number cannot be in \"base64\": write it as \"value\"");
    if (base64) {
        *value = mcomp_bytes(types[i].type, NULL, 0);
        return parse_base64(base64, &value->data, &value->bytes, err);
    }
    if (!json_is_string(text) || types[i].type == MCOMP_VALUE_DATA)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"type\": \"%s\" requires %s", name,
                       types[i].type == MCOMP_VALUE_DATA ? "\"base64\" with the bytes, as 'mcomp dict save' writes it"
                                                         : "a \"value\" in quotes");
    if (!value_parse(json_string_value(text), json_string_length(text), types[i].choice, value))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the value %s is not of the type %s",
                       text_quote(json_string_value(text), quoted), name);
    return MCOMP_OK;
}

/** Parses a value whose type follows from its JSON type. */
static enum mcomp_status parse_plain_value(struct entry_reader *reader, json_t *member, bool big,
                                           struct mcomp_value *value, struct err *err)
{
    size_t bytes;
    if (json_is_string(member)) {
        *value = mcomp_bytes(MCOMP_VALUE_TEXT, json_string_value(member), json_string_length(member));
    } else if (json_is_integer(member)) {
        *value = mcomp_integer(json_integer_value(member));
    } else if (json_is_real(member) && big) {
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "a number of the line does not fit into 64 bits: write it as a text, in quotes");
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

/** Rejects unknown and conflicting members, which would otherwise be silently dropped. */
static enum mcomp_status check_members(json_t *object, struct err *err)
{
    static const char *const known[] = {"key", "key_base64", "type", "value", "base64", "left_ms", "left_ms_str"};
    const char *name;
    char quoted[TEXT_QUOTE_BYTES];
    json_t *member;
    json_object_foreach (object, name, member) {
        size_t i = 0;
        while (i < sizeof known / sizeof *known && strcmp(known[i], name) != 0)
            i++;
        if (i == sizeof known / sizeof *known)
            return err_set(
                err, MCOMP_INVALID_ARGUMENT,
                "an entry has no %s: it has \"key\", \"value\" and perhaps \"left_ms\"; put the rest into \"value\"",
                text_quote(name, quoted));
    }
    if (json_object_get(object, "key") && json_object_get(object, "key_base64"))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there are \"key\" and \"key_base64\": remove one of them");
    if (json_object_get(object, "value") && json_object_get(object, "base64"))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there are \"value\" and \"base64\": remove one of them");
    return MCOMP_OK;
}

/** Parses "left_ms". If `big` is set, the line has an integer wider than 64 bits, so all its numbers were parsed as
 *  reals. */
static bool parse_left_ms(const json_t *left, bool big, uint64_t *left_ms)
{
    double real = json_real_value(left);
    *left_ms = (uint64_t)json_integer_value(left);
    if (big && json_is_real(left) && real >= 0 && real < 0x1p53 && real == (double)(uint64_t)real) {
        *left_ms = (uint64_t)real;
        return true;
    }
    return !left || (json_is_integer(left) && json_integer_value(left) >= 0);
}

static enum mcomp_status parse_entry(struct entry_reader *reader, bool big, struct mcomp_dict_entry *entry,
                                     struct err *err)
{
    json_t *object = reader->json, *key = json_object_get(object, "key"),
           *key_base64 = json_object_get(object, "key_base64");
    json_t *value = json_object_get(object, "value"), *left = json_object_get(object, "left_ms");
    enum mcomp_status status = check_members(object, err);
    *entry = (struct mcomp_dict_entry){.key = json_string_value(key), .key_bytes = json_string_length(key)};
    if (status == MCOMP_OK && key_base64)
        status = parse_base64(key_base64, &entry->key, &entry->key_bytes, err);
    if (status != MCOMP_OK)
        return status;
    if (!entry->key)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"key\" %s: keys are strings, in quotes",
                       key ? "is not a string" : "is missing");
    if (!parse_left_ms(left, big, &entry->left_ms))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "\"left_ms\" is the number of milliseconds until the entry expires, or 0 for never");
    if (json_object_get(object, "type") || json_object_get(object, "base64"))
        return parse_typed_value(object, &entry->value, err);
    if (!value)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"value\" is missing");
    return parse_plain_value(reader, value, big, &entry->value, err);
}

enum mcomp_status entry_json_decode(struct entry_reader *reader, struct mcomp_dict_entry *entry, struct err *err)
{
    json_error_t error;
    bool big = false;
    if (memchr(reader->text, 0, reader->bytes)) /* The JSON parser misses a NUL that follows a number. */
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "it has a byte 0, which JSON does not allow: is the file in UTF-8?");
    json_decref(reader->json);
    reader->json = entry_json_load(reader->text, reader->bytes, big, &error);
    if (!reader->json && json_error_code(&error) == json_error_numeric_overflow) {
        big = true;
        reader->json = entry_json_load(reader->text, reader->bytes, big, &error);
    }
    if (!reader->json && reader->object) /* The text was rewritten, so a position in it would be misleading. */
        return err_set(err, MCOMP_INVALID_ARGUMENT, "it is not valid JSON: %s", error.text);
    if (!reader->json)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "it is not valid JSON at character %d: %s", error.position,
                       error.text);
    return parse_entry(reader, big, entry, err);
}
