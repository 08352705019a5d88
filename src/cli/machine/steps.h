/* SPDX-License-Identifier: Apache-2.0 */
/** The commands that apply a plan to the machines. */
#ifndef CLI_MACHINE_STEPS_H
#define CLI_MACHINE_STEPS_H

#include <jansson.h>

#include "cli/machine/preflight.h"

#define INSTALLED_CONFIG "/etc/mcomp/mcomp.cfg"

struct steps_input {
    const struct machine_plan *plan;
    const struct preflight *state;
    const struct config *installed;       /* the new file, with the paths that it means as INSTALLED_CONFIG */
    const char *directory;                /* contains machines/HOST */
    bool is_production;                   /* it did so before this change */
    bool names_admin;                     /* commands need the administrator's certificate from `directory` */
    bool is_unsafe;                       /* preflight_check_moves() has failed */
    bool has_foreign_ca;                  /* the operator issues and revokes certificates */
    uint64_t lost_from_ns, lost_until_ns; /* as from backups_find_lost_past() */
    bool is_revocation;                   /* the plan is empty, and only the file has changed */
};

/** Returns an array of {"text": ..., "commands": [...]}, or NULL if out of memory. Sets *uses_directories if the
 *  commands need the machines' directories. */
json_t *steps_create(const struct steps_input *input, bool *uses_directories);

/** Prints the steps as a numbered list. */
void steps_print(const json_t *steps, FILE *out);

#endif
