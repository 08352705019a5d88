/* SPDX-License-Identifier: Apache-2.0 */
/* Converts numpy's type aliases, such as "float64", to type strings. */
#include <stdio.h>
#include <string.h>

#include "core/regions/format.h"

/** Numeric types and their aliases on 64-bit Linux. */
static const struct {
    const char *code, *names;
} numbers[] = {
    {"b1", " ? bool "},
    {"i1", " b byte int8 "},
    {"u1", " B ubyte uint8 "},
    {"i2", " h short int16 "},
    {"u2", " H ushort uint16 "},
    {"i4", " i intc int32 "},
    {"u4", " I uintc uint32 "},
    {"i8", " l q p int long longlong intp int64 "},
    {"u8", " L Q P uint ulong ulonglong uintp uint64 "},
    {"f2", " e half float16 "},
    {"f4", " f single float32 "},
    {"f8", " d double float float64 "},
    {"f16", " g longdouble float128 "},
    {"c8", " F csingle complex64 "},
    {"c16", " D cdouble complex complex128 "},
    {"c32", " G clongdouble complex256 "},
};

/** Maps "float64" or "f8" to "f8". Returns NULL if the name is not a numeric numpy type. */
static const char *find_numeric_type(const char *name)
{
    char word[MCOMP_REGION_TYPE_BYTES + 2];
    snprintf(word, sizeof word, " %s ", name);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        if (strcmp(numbers[i].code, name) == 0 || (!strchr(name, ' ') && strstr(numbers[i].names, word)))
            return numbers[i].code;
    return NULL;
}

/** Returns true if `text` is empty, or one of numpy's time units, such as "[ns]" or "[25s]". */
static bool is_known_time_unit(const char *text)
{
    if (*text != '[')
        return *text == 0;
    char word[MCOMP_REGION_TYPE_BYTES + 2];
    size_t digits = strspn(text + 1, "0123456789");
    snprintf(word, sizeof word, " %s ", text + 1 + digits);
    return digits <= 9 && strstr(" Y] M] W] D] h] m] s] ms] us] ns] ps] fs] as] ", word);
}

/** Returns true if numpy has this type. The directory's format also allows others, such as "<f1". */
static bool is_known_type(const char *type)
{
    if (region_type_bytes(type) == 0)
        return false;
    if (type[1] == 'm' || type[1] == 'M')
        return type[2] == '8' && is_known_time_unit(type + 3);
    return strchr("SUV", type[1]) || find_numeric_type(type + 1);
}

bool region_type_find(const char *name, char type[MCOMP_REGION_TYPE_BYTES])
{
    static const struct {
        const char *name, *code;
    } times[] = {{"datetime64", "M8"}, {"timedelta64", "m8"}, {"M8", "M8"}, {"m8", "m8"}};
    if (is_known_type(name)) {
        snprintf(type, MCOMP_REGION_TYPE_BYTES, "%s", name);
        return true;
    }
    const char order = *name && strchr("<>=|", *name) ? *name++ : '=', *code = find_numeric_type(name), *unit = "";
    for (size_t i = 0; i < sizeof times / sizeof *times && !code; i++) {
        if (strncmp(name, times[i].name, strlen(times[i].name)) == 0) {
            code = times[i].code;
            unit = name + strlen(times[i].name);
        }
    }
    if (!code && *name && strchr("SUV", *name))
        code = name;
    if (!code)
        return false;
    bool has_no_byte_order = strcmp(code + 1, "1") == 0 || *code == 'S' || *code == 'V';
    int n = snprintf(type, MCOMP_REGION_TYPE_BYTES, "%c%s%s",
                     has_no_byte_order && *code != 'U' ? '|'
                     : order == '>'                    ? '>'
                                                       : '<',
                     code, unit);
    return n > 0 && n < (int)MCOMP_REGION_TYPE_BYTES && is_known_type(type);
}
