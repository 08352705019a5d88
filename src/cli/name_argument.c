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

static struct retained_name {
    struct retained_name *next;
    char whole[MCOMP_REGION_NAME_BYTES]; /* For NAME+OFFSET, the stored spelling of all of it as one name, or "". */
    char text[];
} *retained_names; /* newest first */

/** Returns `stored` followed by `suffix`, in memory that is never freed, or NULL if out of memory. */
static const char *retain(const char *stored, const char *suffix, const char *argument)
{
    struct retained_name *name = malloc(sizeof *name + strlen(stored) + strlen(suffix) + 1);
    if (!name)
        return NULL;
    (void)stpcpy(stpcpy(name->text, stored), suffix);
    if (!*suffix || !name_encode(argument, name->whole))
        name->whole[0] = '\0';
    name->next = retained_names;
    retained_names = name;
    return name->text;
}

const char *name_argument_encode(const char *name)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    const char *retained = !name_is_plain(name) && name_encode(name, stored) ? retain(stored, "", name) : NULL;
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
    if (*suffix && region_is_structure_name(text) && units_parse_bytes(suffix + 1, &(uint64_t){0}, err) != MCOMP_OK)
        suffix = "";
    (void)snprintf(name, sizeof name, "%.*s", (int)(strlen(text) - strlen(suffix)), text);
    if (!name_encode(name, stored))
        return region_check_name(name, err);
    place->region = name_is_plain(text) ? text : retain(stored, suffix, text);
    if (!place->region)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return *suffix ? units_parse_bytes(suffix + 1, &place->address, err) : MCOMP_OK;
}

const char *name_argument_get_whole(const struct arg_place *place)
{
    for (const struct retained_name *name = retained_names; name; name = name->next)
        if (name->text == place->region && name->whole[0])
            return name->whole;
    return NULL;
}

enum mcomp_status name_argument_parse_lock(const char *text, struct arg_place *place, struct err *err)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    bool is_name = !name_is_address(text) && name_encode_lock(text, stored) == stored;
    return name_argument_parse_place(is_name ? name_argument_encode(text) : text, place, err);
}
