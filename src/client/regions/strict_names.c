/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/strict_names.h"

#include <stdio.h>
#include <string.h>

#include "base/name.h"
#include "client/handle.h"
#include "client/regions/look_up.h"

static const char alias_text[] = "strict_names refuses this name, because it is the stored spelling of another: use "
                                 "the original name, or one without \".-\", \"_._\" and \"_..\"";
static const char prefix_text[] = "strict_names reserves dict/, dict-N/, jobs/ and log/ for the regions of structures: "
                                  "begin the name differently";
static const char suffix_text[] = "strict_names reserves .dtype for the fields of arrays: end the name differently";
static const char offset_text[] = "strict_names refuses this spelling of a lock's offset: use a decimal number without "
                                  "leading zeros. If it is part of the name, add text after it";
static const char address_text[] = "strict_names refuses a number as the name of a lock: add a prefix, as in "
                                   "order:4096, or pass an address to mcomp_lock_take()";
static const char unaligned_text[] = "the offset of a lock must be a multiple of 8. If the number is part of the name, "
                                     "add text after it, or set strict_names in mcomp.cfg";

const char *strict_names_find_refusal(const char *name, enum name_use use, bool is_strict)
{
    char region[MCOMP_REGION_NAME_BYTES];
    uint64_t offset = 0;
    const char *number = use >= NAME_OF_LOCK ? name_split_offset(name, region, &offset) : NULL;
    bool has_offset = number && offset % NAME_OFFSET_ALIGNMENT == 0;
    if (!is_strict)
        return number && !has_offset ? unaligned_text : NULL;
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

enum mcomp_status strict_names_check(struct mcomp *grid, const char *name, enum name_use use, uint32_t timeout_ms,
                                     struct mcomp_error *error)
{
    static atomic_bool has_warned, has_warned_of_number;
    if (grid->skips_name_checks)
        return MCOMP_OK;
    const char *if_strict = strict_names_find_refusal(name, use, true);
    const char *otherwise = strict_names_find_refusal(name, use, false);
    if (!if_strict && !otherwise)
        return MCOMP_OK;
    if (!atomic_load(&grid->knows_strict_names)) {
        struct mcomp_error local_error;
        enum mcomp_status status = region_probe_any_node(
            &(struct region_call){.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error});
        if (status != MCOMP_OK)
            return status;
    }
    const char *refusal = atomic_load(&grid->strict_names) ? if_strict : otherwise;
    if (refusal)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "%s", refusal);
    if (if_strict == alias_text && !atomic_exchange(&has_warned, true))
        fprintf(stderr,
                "mcomp: warning: %s is the stored spelling of another name, and shares its data: set strict_names in "
                "mcomp.cfg to refuse such names, or call mcomp_set_strict_names(grid, 0) if you mean it\n",
                name);
    if (if_strict == address_text && !name[strspn(name, "0123456789")] && !atomic_exchange(&has_warned_of_number, true))
        fprintf(stderr,
                "mcomp: warning: the lock %s is an address in C and Go, but a name in Python, JavaScript and gRPC, "
                "so they do not exclude each other: add a prefix, as in order:4096\n",
                name);
    return MCOMP_OK;
}

void mcomp_set_strict_names(struct mcomp *grid, int strict)
{
    grid->skips_name_checks = !strict;
}
