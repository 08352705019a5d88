/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/npy_header.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/regions/format.h"

#define LENGTH_AT 8u /* offset of the header's length, which has 2 bytes in version 1 and 4 in later ones */
#define ALIGNMENT 64u
#define NESTING_MAX 32u

/** A cursor in the header, which is a Python literal. The functions that advance it return false for invalid input. */
struct parser {
    const char *at, *end;
    const char *problem;    /* why the input is unsupported, or NULL if it is merely malformed */
    struct npy_field *tree; /* receives the fields, unless it is NULL */
};

static void skip_spaces(struct parser *in)
{
    while (in->at < in->end && (*in->at == ' ' || *in->at == '\t' || *in->at == '\n'))
        in->at++;
}

/** Consumes the token if it is next. */
static bool consume(struct parser *in, const char *token)
{
    size_t length = strlen(token);
    skip_spaces(in);
    if ((size_t)(in->end - in->at) < length || memcmp(in->at, token, length) != 0)
        return false;
    in->at += length;
    return true;
}

/** Consumes the comma after an item, which is optional before the `closing` bracket. */
static bool finish_item(struct parser *in, char closing)
{
    return consume(in, ",") || (in->at < in->end && *in->at == closing);
}

/** Parses a string, without decoding escapes. One that is too long for `text` gives "". */
static bool parse_string(struct parser *in, char text[MCOMP_REGION_TYPE_BYTES])
{
    if (!consume(in, "'") && !consume(in, "\""))
        return false;
    const char *start = in->at;
    for (bool is_escaped = false; in->at < in->end && (uint8_t)*in->at >= ' '; in->at++) {
        if (!is_escaped && *in->at == start[-1]) {
            size_t length = (size_t)(in->at++ - start);
            length = length < MCOMP_REGION_TYPE_BYTES ? length : 0;
            memcpy(text, start, length);
            text[length] = 0;
            return true;
        }
        is_escaped = !is_escaped && *in->at == '\\';
    }
    return false;
}

static bool parse_number(struct parser *in, uint64_t *number)
{
    const char *start = in->at;
    for (*number = 0; in->at < in->end && *in->at >= '0' && *in->at <= '9'; in->at++) {
        if (*number >= UINT64_MAX / 10)
            return false;
        *number = *number * 10 + (uint64_t)(*in->at - '0');
    }
    return in->at > start;
}

static bool parse_shape(struct parser *in, uint64_t shape[MCOMP_REGION_DIMENSIONS_MAX], uint32_t *dimensions)
{
    if (!consume(in, "("))
        return false;
    for (*dimensions = 0; !consume(in, ")"); ++*dimensions) {
        if (*dimensions == MCOMP_REGION_DIMENSIONS_MAX) {
            in->problem = "the array has more than 8 dimensions: reshape it";
            return false;
        }
        if (!parse_number(in, &shape[*dimensions]))
            return false;
        (void)consume(in, "L"); /* Python 2's suffix for long integers */
        if (!finish_item(in, ')'))
            return false;
    }
    return true;
}

static bool parse_plain_type(struct parser *in, char type[MCOMP_REGION_TYPE_BYTES])
{
    char name[MCOMP_REGION_TYPE_BYTES];
    if (!parse_string(in, name))
        return false;
    if (region_type_find(name, type))
        return true;
    in->problem = strncmp(name, "|O", 2) == 0
                      ? "the array has pickled Python objects: convert them with astype(), and save it again"
                      : "a region cannot have the array's type: convert it with astype(), and save it again";
    return false;
}

/** Parses a field's name, or the pair of its title and name. */
static bool parse_name(struct parser *in, struct npy_field *field)
{
    char text[MCOMP_REGION_TYPE_BYTES];
    const bool has_title = consume(in, "(");
    if (has_title && !(parse_string(in, text) && consume(in, ",")))
        return false;
    skip_spaces(in);
    const char *quote = in->at;
    if (!parse_string(in, text))
        return false;
    field->name = quote + 1;
    field->name_bytes = (size_t)(in->at - quote) - 2;
    return !has_title || consume(in, ")");
}

/** Parses a plain type or a list of fields, and sets the type, size and fields of *node. */
static bool parse_type(struct parser *in, unsigned depth, struct npy_field *node)
{
    if (!consume(in, "[")) {
        node->bytes = parse_plain_type(in, node->type) ? region_type_bytes(node->type) : 0;
        return node->bytes > 0;
    }
    for (const struct npy_field **link = &node->first; !consume(in, "]");) {
        if (depth == NESTING_MAX || !consume(in, "("))
            return false;
        struct npy_field scratch, *field = in->tree ? &in->tree[in->tree->nodes++] : &scratch;
        uint64_t size;
        *field = (struct npy_field){.offset = node->bytes, .count = 1};
        if (!parse_name(in, field) || !consume(in, ",") || !parse_type(in, depth + 1, field))
            return false;
        if (consume(in, ",") && !parse_shape(in, field->shape, &field->dimensions))
            return false;
        for (uint32_t i = 0; i < field->dimensions; i++) {
            if (__builtin_mul_overflow(field->count, field->shape[i], &field->count))
                return false;
        }
        if (__builtin_mul_overflow(field->bytes, field->count, &size) ||
            __builtin_add_overflow(node->bytes, size, &node->bytes) || !consume(in, ")") || !finish_item(in, ']'))
            return false;
        if (in->tree && field->name_bytes && size) {
            *link = field;
            link = &field->next;
        }
    }
    return true;
}

uint64_t npy_record_bytes(const char *fields)
{
    struct parser in = {.at = fields, .end = fields + strlen(fields)};
    struct npy_field record = {0};
    return fields[0] == '[' && parse_type(&in, 0, &record) && in.at == in.end ? record.bytes : 0;
}

struct npy_field *npy_parse_record(const char *fields)
{
    struct parser in = {.at = fields, .end = fields + strlen(fields)};
    size_t capacity = 1;
    for (const char *at = fields; *at; at++)
        capacity += *at == '(';
    if (fields[0] != '[' || !(in.tree = calloc(capacity, sizeof *in.tree)))
        return NULL;
    *in.tree = (struct npy_field){.name = "", .count = 1, .nodes = 1};
    if (parse_type(&in, 0, in.tree) && in.at == in.end)
        return in.tree;
    free(in.tree);
    return NULL;
}

/** Parses the value of the key "descr". */
static bool parse_descr(struct parser *in, bool is_latin1, struct npy_array *array)
{
    struct npy_field record = {0};
    size_t used = 0;
    skip_spaces(in);
    const char *next = in->at;
    array->fields[0] = 0;
    if (next == in->end || *next != '[')
        return parse_plain_type(in, array->type);
    if (!parse_type(in, 0, &record))
        return false;
    for (; next < in->at; next++) {
        uint8_t byte = (uint8_t)*next;
        if (used + 2 > NPY_FIELDS_BYTES_MAX) {
            in->problem = "the list of fields is longer than 64 KiB: save fewer fields in each file";
            return false;
        }
        if (is_latin1 && byte >= 0x80) {
            array->fields[used++] = (char)(0xc0 | byte >> 6);
            byte &= 0xbf;
        }
        array->fields[used++] = (char)byte;
    }
    array->fields[used] = 0;
    snprintf(array->type, sizeof array->type, NPY_RECORD_PREFIX "%" PRIu64, record.bytes);
    return true;
}

static bool parse_dictionary(struct parser *in, bool is_latin1, struct npy_array *array)
{
    bool has_type = false, has_shape = false, has_order = false;
    if (!consume(in, "{"))
        return false;
    while (!consume(in, "}")) {
        char key[MCOMP_REGION_TYPE_BYTES];
        bool is_valid = false;
        if (!parse_string(in, key) || !consume(in, ":"))
            return false;
        if (strcmp(key, "descr") == 0) {
            is_valid = has_type = parse_descr(in, is_latin1, array);
        } else if (strcmp(key, "shape") == 0) {
            is_valid = has_shape = parse_shape(in, array->shape, &array->dimensions);
        } else if (strcmp(key, "fortran_order") == 0) {
            array->is_fortran_order = consume(in, "True");
            is_valid = has_order = array->is_fortran_order || consume(in, "False");
        }
        if (!is_valid || !finish_item(in, '}'))
            return false;
    }
    skip_spaces(in);
    return has_type && has_shape && has_order && in->at == in->end;
}

enum mcomp_status npy_header_parse(const uint8_t *file, size_t length, struct npy_array *array, size_t *data_at,
                                   struct err *err)
{
    if (length >= 2 && memcmp(file, "PK", 2) == 0)
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "this is a .npz archive: load each array with 'unzip -p FILE KEY.npy | mcomp load --npy - NAME'");
    if (length < LENGTH_AT + 4 || memcmp(file, NPY_MAGIC, NPY_MAGIC_BYTES) != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "this is not a .npy file: write it with numpy.save(), or unpack it if it is compressed");
    const unsigned version = file[NPY_MAGIC_BYTES];
    if (version < 1 || version > 3)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the file has version %u of the .npy format: save it in version 1, 2 or 3", version);
    const size_t text_at = LENGTH_AT + (version == 1 ? 2 : 4);
    size_t text_bytes = 0;
    for (size_t i = text_at; i-- > LENGTH_AT;)
        text_bytes = text_bytes << 8 | file[i];
    if (text_bytes > length - text_at)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the file is truncated within its header: save or copy it again");
    *data_at = text_at + text_bytes;
    struct parser in = {.at = (const char *)file + text_at, .end = (const char *)file + *data_at};
    if (!parse_dictionary(&in, version < 3, array))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s",
                       in.problem ? in.problem : "the .npy header is malformed: save or copy the file again");
    uint64_t bytes = 0;
    const bool has_no_rows = array->dimensions > 0 && array->shape[0] == 0;
    enum mcomp_status status =
        has_no_rows ? MCOMP_OK : region_array_bytes(array->type, array->shape, array->dimensions, &bytes, err);
    if (status != MCOMP_OK || bytes == length - *data_at)
        return status;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "the array has %" PRIu64 " bytes, but %zu follow the header: %s", bytes,
                   length - *data_at,
                   bytes > length - *data_at ? "the file is truncated, so save or copy it again"
                                             : "save each array in its own file");
}

size_t npy_header_format(const struct npy_array *array, uint8_t header[NPY_HEADER_BYTES_MAX])
{
    unsigned version = strlen(array->fields) < UINT16_MAX - (NPY_HEADER_BYTES_MAX - NPY_FIELDS_BYTES_MAX) ? 1 : 2;
    for (const char *at = array->fields; *at; at++)
        version = (uint8_t)*at >= 0x80 ? 3 : version; /* only version 3 is in UTF-8 */
    const size_t text_at = LENGTH_AT + (version == 1 ? 2 : 4);
    const char *quote = array->fields[0] ? "" : "'";
    char *text = (char *)header;
    size_t used = text_at;
    snprintf(text, NPY_HEADER_BYTES_MAX, NPY_MAGIC "%c", (char)version); /* the NUL is the minor version */
    used += (size_t)snprintf(text + used, NPY_HEADER_BYTES_MAX - used,
                             "{'descr': %s%s%s, 'fortran_order': False, 'shape': (", quote,
                             array->fields[0] ? array->fields : array->type, quote);
    for (uint32_t i = 0; i < array->dimensions; i++)
        used +=
            (size_t)snprintf(text + used, NPY_HEADER_BYTES_MAX - used, "%s%" PRIu64, i ? ", " : "", array->shape[i]);
    used += (size_t)snprintf(text + used, NPY_HEADER_BYTES_MAX - used, "%s), }", array->dimensions == 1 ? "," : "");
    while ((used + 1) % ALIGNMENT != 0)
        text[used++] = ' ';
    text[used++] = '\n';
    for (size_t i = LENGTH_AT; i < text_at; i++)
        header[i] = (uint8_t)((used - text_at) >> 8 * (i - LENGTH_AT));
    return used;
}
