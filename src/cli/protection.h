/* SPDX-License-Identifier: Apache-2.0 */
/** Support for the setting protect_structures, in commands that change bytes by address. */
#ifndef CLI_PROTECTION_H
#define CLI_PROTECTION_H

#include "cli/cli.h"

/** The option --force of a command that changes bytes by address. Its settings need the member `bool force`. */
#define PROTECTION_FORCE_OPTION(settings) \
    {.name = "force",                     \
     .kind = ARG_FLAG,                    \
     .offset = offsetof(settings, force), \
     .help = "allow changes inside a dictionary, queue, log or\nthe region directory, which may destroy it"}

/** Checks a range before it is written in many pieces, so that a refusal changes nothing. `length` is UINT64_MAX if it
 *  is unknown. Sets *is_plain, unless that is NULL, to whether the range is known to have no structure.
 *  Returns false after reporting a refusal. */
MUST_CHECK bool protection_check_range(const struct cli *cli, struct mcomp *grid, uint64_t address, uint64_t length,
                                       bool *is_plain);

struct protection_range {
    uint64_t address, length;
};

/** Like protection_check_range(), for several ranges. */
MUST_CHECK bool protection_check_ranges(const struct cli *cli, struct mcomp *grid,
                                        const struct protection_range *ranges, size_t count, bool *is_plain);

/** Like protection_check_ranges(), but stores a refusal in *error instead of reporting it. */
MUST_CHECK bool protection_allows_ranges(const struct cli *cli, struct mcomp *grid,
                                         const struct protection_range *ranges, size_t count, bool *is_plain,
                                         struct mcomp_error *error);

#endif
