/* SPDX-License-Identifier: Apache-2.0 */
/** Settings that have no effect, because their safe value is the only behaviour. A file may still have them, with any
 *  value: a server that refused its file would not come back from an upgrade. */
#ifndef CONFIG_RETIRED_H
#define CONFIG_RETIRED_H

#include <stdint.h>

struct retired_setting {
    const char *name;      /* a top-level key */
    const char *value;     /* the only retired value of a key that still exists, or NULL */
    const char *behaviour; /* what happens regardless */
    const char *safe_line; /* selects that behaviour in the releases that have the choice */
    uint32_t since;        /* version 0.N that introduced the key */
};

#define RETIRED_SETTINGS 6u
extern const struct retired_setting retired_settings[RETIRED_SETTINGS];

/** Returns the bit of config->retired for a top-level setting, or 0 if it is not retired. */
uint32_t retired_find(const char *name, const char *value);

#endif
