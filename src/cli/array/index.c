/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/array/index.h"

#include <ctype.h>
#include <inttypes.h>
#include <string.h>

#include "base/text.h"

#define NUMBER_MAX (INT64_MAX / 16) /* Larger numbers saturate. They are beyond any axis. */

/** One item between commas. */
struct item {
    int64_t number[3]; /* start, stop and step */
    bool is_given[3];
    unsigned colons;
    bool is_ellipsis;
};

/** Parses an optional integer as Python does, which refuses leading zeros. Returns false if it is malformed. */
static bool parse_integer(const char **text, int64_t *number, bool *is_given)
{
    const char *at = *text + strspn(*text, " ");
    const bool has_sign = *at == '-' || *at == '+', is_negative = *at == '-';
    at += has_sign;
    *is_given = isdigit((unsigned char)*at);
    if (*is_given ? *at == '0' && isdigit((unsigned char)at[1]) : has_sign)
        return false;
    for (*number = 0; isdigit((unsigned char)*at); at += 1 + (at[1] == '_' && isdigit((unsigned char)at[2])))
        *number = *number < NUMBER_MAX / 10 ? *number * 10 + (*at - '0') : NUMBER_MAX;
    *number = is_negative ? -*number : *number;
    *text = at + strspn(at, " ");
    return true;
}

/** Parses an item and the comma after it. */
static bool parse_item(const char **text, struct item *item)
{
    *item = (struct item){.is_ellipsis = strncmp(*text, "...", 3) == 0};
    if (item->is_ellipsis)
        *text += 3 + strspn(*text + 3, " ");
    for (; !item->is_ellipsis; item->colons++, ++*text) {
        if (!parse_integer(text, &item->number[item->colons], &item->is_given[item->colons]))
            return false;
        if (**text != ':' || item->colons == 2)
            break;
    }
    if ((**text && **text != ',') || !(item->is_ellipsis || item->colons || item->is_given[0]))
        return false;
    *text += **text == ',';
    *text += strspn(*text, " ");
    return true;
}

/** Resolves the start or stop of a slice, like Python's slice.indices(). */
static int64_t clamp_bound(int64_t bound, int64_t length, bool is_reversed)
{
    bound += bound < 0 ? length : 0;
    return bound < 0 ? -is_reversed : bound >= length ? length - is_reversed : bound;
}

static enum mcomp_status resolve_item(const struct item *item, uint32_t axis, int64_t length, struct slice *slice,
                                      struct err *err)
{
    const int64_t first = item->number[0], step = item->is_given[2] ? item->number[2] : 1;
    if (item->colons == 0) {
        if (first < -length || first >= length)
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "the index is out of bounds for axis %" PRIu32 ": use 0 to %" PRId64, axis, length - 1);
        *slice = (struct slice){(uint64_t)(first < 0 ? first + length : first), 1, 1, true};
        return MCOMP_OK;
    }
    if (step == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the step of a slice cannot be 0");
    const int64_t start = item->is_given[0] ? clamp_bound(first, length, step < 0) : step < 0 ? length - 1 : 0;
    const int64_t stop = item->is_given[1] ? clamp_bound(item->number[1], length, step < 0) : step < 0 ? -1 : length;
    const int64_t span = step < 0 ? start - stop : stop - start, count = span > 0 ? (span - 1) / imaxabs(step) + 1 : 0;
    *slice = (struct slice){count ? (uint64_t)start : 0, (uint64_t)count, step, false};
    return MCOMP_OK;
}

enum mcomp_status index_parse(const char *text, const uint64_t *shape, uint32_t dimensions,
                              struct slice slices[INDEX_AXES_MAX], struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    struct item items[INDEX_AXES_MAX], item;
    uint32_t count = 0, ellipsis = UINT32_MAX;
    for (const char *at = text + strspn(text, " "); *at;) {
        if (!parse_item(&at, &item) || (item.is_ellipsis && ellipsis != UINT32_MAX))
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "%s is not a valid index: use integers without separators, and slices, as in 150000, 10:15",
                           text_quote(text, quoted));
        if (item.is_ellipsis)
            ellipsis = count;
        else if (count == dimensions)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "too many indices: use at most %" PRIu32, dimensions);
        else
            items[count++] = item;
    }
    for (uint32_t axis = 0; axis < dimensions; axis++)
        slices[axis] = (struct slice){.count = shape[axis], .step = 1};
    for (uint32_t i = 0; i < count; i++) {
        const uint32_t axis = i < ellipsis ? i : i + dimensions - count;
        if (resolve_item(&items[i], axis, (int64_t)shape[axis], &slices[axis], err) != MCOMP_OK)
            return err->code;
    }
    return MCOMP_OK;
}
