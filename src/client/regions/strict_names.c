/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/strict_names.h"

#include <string.h>

#include "base/name.h"
#include "client/handle.h"

static const char alias_text[] = "this name is the stored spelling of another: use the original name, or one without "
                                 "\".-\", \"_._\" and \"_..\"";
static const char prefix_text[] = "dict/, dict-N/, jobs/ and log/ are reserved for the regions of structures: begin "
                                  "the name differently";
static const char empty_text[] = "the name is empty, so all programs that omit it would share their data: give a name";
static const char suffix_text[] = ".dtype is reserved for the fields of arrays: end the name differently";
static const char offset_text[] = "a lock's offset must be a decimal number without leading zeros. If it is part of "
                                  "the name, add text after it";
static const char address_text[] = "a number is not the name of a lock: add a prefix, as in order:4096, or pass an "
                                   "address to mcomp_lock_take() or mcomp_lock_watch()";

const char *strict_names_find_refusal(const char *name, enum name_use use)
{
    char region[MCOMP_REGION_NAME_BYTES];
    uint64_t offset = 0;
    const char *number = use >= NAME_OF_LOCK ? name_split_offset(name, region, &offset) : NULL;
    bool has_offset = number && offset % NAME_OFFSET_ALIGNMENT == 0;
    if (use == NAME_OF_STRUCTURE && !strchr(name, '/')[1])
        return empty_text;
    if (name_is_alias(has_offset ? region : name))
        return alias_text;
    if (use != NAME_OF_STRUCTURE && name_has_prefix(name))
        return prefix_text;
    if (use == NAME_OF_NEW_REGION && name_has_suffix(name))
        return suffix_text;
    if (has_offset && (number[strspn(number, "0123456789")] || (number[0] == '0' && number[1])))
        return offset_text;
    return use == NAME_OF_LOCK_OR_ADDRESS && name_is_address(name) ? address_text : NULL;
}

enum mcomp_status strict_names_check(const struct mcomp *grid, const char *name, enum name_use use,
                                     struct mcomp_error *error)
{
    const char *refusal = grid->skips_name_checks ? NULL : strict_names_find_refusal(name, use);
    return refusal ? error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "%s", refusal) : MCOMP_OK;
}

void mcomp_set_strict_names(struct mcomp *grid, int strict)
{
    grid->skips_name_checks = !strict;
}
