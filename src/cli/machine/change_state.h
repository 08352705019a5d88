/* SPDX-License-Identifier: Apache-2.0 */
/** The state of one change, and what the files change*.c share. */
#ifndef CLI_MACHINE_CHANGE_STATE_H
#define CLI_MACHINE_CHANGE_STATE_H

#include <sys/types.h>

#include "cli/admin/init_export.h"
#include "cli/admin/node_keys.h"
#include "cli/machine/change.h"
#include "cli/machine/steps.h"
#include "cli/output/output.h"

#define LONG_PATH_BYTES (CONFIG_PATH_BYTES + CONFIG_HOST_BYTES + 64)

struct change {
    const struct cli *cli;
    const struct change_settings *settings;
    char directory[CONFIG_PATH_BYTES]; /* of the file */
    int lock_fd;
    mode_t mode; /* of the file */
    char *old_text, *text;
    struct config before, after, installed;
    struct machine_plan plan;
    struct preflight state;
    struct steps_input input;
    struct issuer *issuer; /* NULL unless certificates are issued */
    uint32_t revoked;      /* additions to security.revoked */
    bool exports;          /* the machines' directories are updated */
    json_t *steps;
};

static inline enum mcomp_status out_of_memory(struct err *err)
{
    (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return MCOMP_RESOURCE_EXHAUSTED;
}

/** Checks the directories next to the file, and opens the CA if certificates will be issued. */
MUST_CHECK enum mcomp_status change_check_files(struct change *self, struct err *err);

/** Selects the administrator's certificate from `mcomp init`, unless the user has one that the grid accepts. */
MUST_CHECK enum mcomp_status change_select_certificate(struct change *self, struct err *err);

/** Computes the new text and the steps, and checks them against the running grid. Writes nothing. */
MUST_CHECK enum mcomp_status change_prepare(struct change *self, struct err *err);

/** Atomically replaces the file whose name is that of mcomp.cfg and a suffix. */
MUST_CHECK enum mcomp_status change_write_file(const struct change *self, const char *suffix, const char *text,
                                               struct err *err);

/** Updates the machines' directories with the new text, while mcomp.cfg still has the old one. */
MUST_CHECK enum mcomp_status change_export_directories(const struct change *self, struct err *err);

void change_print_plan(const struct change *self);
void change_print_result(const struct change *self);
json_t *change_format_json(const struct change *self);
enum cli_exit change_cancel(struct change *self);

#endif
