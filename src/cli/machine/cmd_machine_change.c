/* SPDX-License-Identifier: Apache-2.0 */
/** The options and help of mcomp machine add, replace, remove, revoke and cancel. */
#include "cli/commands.h"
#include "cli/machine/change.h"

#define QUERY_TIMEOUT_MS 3000

#define FLAG(option, field, text) \
    {.name = (option), .kind = ARG_FLAG, .offset = offsetof(struct change_settings, field), .help = (text)}
#define HOST(operand, field, text) \
    {.name = (operand), .kind = ARG_TEXT, .offset = offsetof(struct change_settings, field), .help = (text)}
#define DRY_RUN FLAG("dry-run", dry_run, "only print the plan")
#define FORCE FLAG("force", force, "go on even if that may lose data or stop nodes")
#define NO_CERTIFICATES FLAG("no-certificates", no_certificates, "issue no certificates, as with another CA")
#define OUTSIDE                                           \
    {.name = "outside",                                   \
     .kind = ARG_TEXT,                                    \
     .value = "HOST",                                     \
     .offset = offsetof(struct change_settings, outside), \
     .help = "host of the new machine's outside addresses"}

static const struct arg_spec add_options[] = {
    DRY_RUN, FLAG("new-node", new_node, "always add a node, even to an existing machine"), OUTSIDE, NO_CERTIFICATES,
    FORCE,
};
static const struct arg_spec replace_options[] = {DRY_RUN, OUTSIDE, NO_CERTIFICATES, FORCE};
static const struct arg_spec remove_options[] = {DRY_RUN, NO_CERTIFICATES, FORCE};
static const struct arg_spec revoke_options[] = {DRY_RUN, FLAG("quiet", quiet, "print only errors"), FORCE};
static const struct arg_spec cancel_options[] = {NO_CERTIFICATES, FORCE};

static const struct arg_spec add_operands[] = {
    {.name = "HOST...",
     .kind = ARG_LIST,
     .offset = offsetof(struct change_settings, hosts),
     .help = "a name or IP address, with optional :PORT"},
};
static const struct arg_spec replace_operands[] = {
    HOST("OLD", old_host, "the machine's host in mcomp.cfg"),
    HOST("NEW", new_host, "a name or IP address; may be the same"),
};
static const struct arg_spec remove_operands[] = {HOST("HOST", old_host, "the machine's host in mcomp.cfg")};

const struct command command_machine_add = {
    .name = "machine add",
    .wants_file = true,
    .timeout_ms = QUERY_TIMEOUT_MS,
    .summary = "add a machine to the grid",
    .description = "Give each HOST a new node, which enlarges the grid. With two copies and more\n"
                   "nodes than machines, as after 'machine remove', HOST takes over processes\n"
                   "instead. Edits mcomp.cfg, issues certificates, and prints what each machine\n"
                   "needs and the commands that apply the change. Installs nothing.",
    .examples = "  mcomp machine add --dry-run 10.0.0.4\n"
                "  mcomp machine add 10.0.0.4 10.0.0.5",
    .options = ARG_TABLE(add_options),
    .operands = ARG_TABLE(add_operands),
    .defaults = &(const struct change_settings){.kind = CHANGE_ADD},
    .settings_bytes = sizeof(struct change_settings),
    .run = change_run,
};

const struct command command_machine_replace = {
    .name = "machine replace",
    .wants_file = true,
    .timeout_ms = QUERY_TIMEOUT_MS,
    .summary = "move a machine's processes to a new one",
    .description = "Move all processes of OLD, which may be dead, to NEW. Checks that no data would\n"
                   "be lost, edits mcomp.cfg, issues certificates, and prints the commands that\n"
                   "apply the change. Installs nothing.",
    .examples = "  mcomp machine replace 10.0.0.2 10.0.0.6",
    .options = ARG_TABLE(replace_options),
    .operands = ARG_TABLE(replace_operands),
    .defaults = &(const struct change_settings){.kind = CHANGE_REPLACE},
    .settings_bytes = sizeof(struct change_settings),
    .run = change_run,
};

const struct command command_machine_remove = {
    .name = "machine remove",
    .wants_file = true,
    .timeout_ms = QUERY_TIMEOUT_MS,
    .summary = "move a machine's processes to the others",
    .description = "Move all processes of HOST, which may be dead, to the other machines. The grid\n"
                   "keeps its size, so these need more memory and disk space: see --dry-run. Needs\n"
                   "two copies, and three remaining machines. Edits mcomp.cfg, issues certificates,\n"
                   "and prints the commands that apply the change. Installs nothing.",
    .examples = "  mcomp machine remove --dry-run 10.0.0.4",
    .options = ARG_TABLE(remove_options),
    .operands = ARG_TABLE(remove_operands),
    .defaults = &(const struct change_settings){.kind = CHANGE_REMOVE},
    .settings_bytes = sizeof(struct change_settings),
    .run = change_run,
};

const struct command command_machine_revoke = {
    .name = "machine revoke",
    .wants_file = true,
    .timeout_ms = QUERY_TIMEOUT_MS,
    .summary = "revoke departed machines' certificates",
    .description = "Add the certificates that 'machine replace' and 'machine remove' have replaced\n"
                   "to security.revoked in mcomp.cfg. Refuses until all servers use their new ones.\n"
                   "Those commands print this one among their steps.",
    .examples = "  mcomp machine revoke",
    .options = ARG_TABLE(revoke_options),
    .defaults = &(const struct change_settings){.kind = CHANGE_REVOKE},
    .settings_bytes = sizeof(struct change_settings),
    .run = change_run,
};

const struct command command_machine_cancel = {
    .name = "machine cancel",
    .wants_file = true,
    .timeout_ms = QUERY_TIMEOUT_MS,
    .summary = "undo a change that has not taken effect",
    .description = "Undo the last 'machine add', 'replace' or 'remove' in mcomp.cfg, and update the\n"
                   "certificates and directories. Refuses once a process has moved or joined.",
    .examples = "  mcomp machine cancel",
    .options = ARG_TABLE(cancel_options),
    .defaults = &(const struct change_settings){.kind = CHANGE_CANCEL},
    .settings_bytes = sizeof(struct change_settings),
    .run = change_run,
};
