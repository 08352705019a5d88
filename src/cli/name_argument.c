/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/name_argument.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/name.h"
#include "base/units.h"
#include "core/regions/format.h"

#define UNIT_LETTERS_MAX 3u

/** Returns `stored` followed by `suffix`, in memory that is never freed, or NULL if out of memory. */
static const char *retain(const char *stored, const char *suffix)
{
    static struct retained_name {
        struct retained_name *next;
        char text[];
    } *all;
    struct retained_name *name = malloc(sizeof *name + strlen(stored) + strlen(suffix) + 1);
    if (!name)
        return NULL;
    (void)stpcpy(stpcpy(name->text, stored), suffix);
    name->next = all;
    all = name;
    return name->text;
}

const char *name_argument_encode(const char *name)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    const char *retained = !name_is_plain(name) && name_encode(name, stored) ? retain(stored, "") : NULL;
    return retained ? retained : name;
}

/** Returns true for a number, even a mistyped one such as "4KB" or "-1", which deserves the error of a number. */
static bool resembles_number(const char *text)
{
    text += *text == '-' || *text == '+';
    size_t digits = strspn(text, "0123456789.,_ "), letters = 0;
    while (isalpha((unsigned char)text[digits + letters]))
        letters++;
    return !*text || strncasecmp(text, "0x", 2) == 0 || name_is_address(text) ||
           (digits && letters <= UNIT_LETTERS_MAX && !text[digits + letters]);
}

enum mcomp_status name_argument_parse_place(const char *text, struct arg_place *place, struct err *err)
{
    char name[MCOMP_FULL_NAME_BYTES + 1], stored[MCOMP_REGION_NAME_BYTES];
    *place = (struct arg_place){0};
    if (resembles_number(text))
        return units_parse_bytes(text, &place->address, err);
    const char *plus = strrchr(text, '+'), *suffix = plus && plus[1] && resembles_number(plus + 1) ? plus : "";
    (void)snprintf(name, sizeof name, "%.*s", (int)(strlen(text) - strlen(suffix)), text);
    if (!name_encode(name, stored))
        return region_check_name(name, err);
    place->region = name_is_plain(name) ? text : retain(stored, suffix);
    if (!place->region)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return *suffix ? units_parse_bytes(suffix + 1, &place->address, err) : MCOMP_OK;
}

enum mcomp_status name_argument_parse_lock(const char *text, struct arg_place *place, struct err *err)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    bool is_name = !name_is_address(text) && name_encode_lock(text, stored) == stored;
    return name_argument_parse_place(is_name ? name_argument_encode(text) : text, place, err);
}
