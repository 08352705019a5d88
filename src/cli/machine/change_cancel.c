/* SPDX-License-Identifier: Apache-2.0 */
/** `mcomp machine cancel`: restores the files from before a change that has not begun. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "cli/admin/rollback.h"
#include "cli/machine/change_state.h"
#include "config/file_status.h"
#include "config/first_nodes.h"

/** Returns what config_print_without_nodes() prints, or NULL if out of memory. The caller frees it. */
static char *format_settings(const struct config *config)
{
    char *text = NULL;
    size_t bytes;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return NULL;
    config_print_without_nodes(config, out);
    if (fclose(out) == 0)
        return text;
    free(text);
    return NULL;
}

/** Checks that returning to the file at `path` changes only the nodes. */
static enum mcomp_status check_later_edits(const struct change *self, const char *path, struct err *err)
{
    struct config current = {0};
    if (config_load_first_nodes(&current, self->before.path, config_listed_nodes(&self->after), err) != MCOMP_OK)
        return err->code;
    char *edited = format_settings(&current), *restored = format_settings(&self->after);
    enum mcomp_status code = edited && restored ? MCOMP_OK : out_of_memory(err);
    if (code == MCOMP_OK && strcmp(edited, restored) != 0)
        code = err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s has later edits of settings or users, which would be lost: make them in %s too. "
                       "Comparing the files with diff shows them",
                       self->before.path, path);
    free(edited);
    free(restored);
    config_free(&current);
    return code;
}

/** Makes mcomp.cfg.before the new text, provided that the grid still runs with that. */
static enum mcomp_status prepare_cancel(struct change *self, struct err *err)
{
    char path[LONG_PATH_BYTES];
    size_t bytes;
    snprintf(path, sizeof path, "%s.before", self->before.path);
    free(self->text);
    self->text = NULL;
    FILE *copy = open_memstream(&self->text, &bytes);
    if (!copy)
        return out_of_memory(err);
    enum mcomp_status code =
        access(path, F_OK) == 0
            ? config_load_from(&self->after, self->before.path, path, copy, err)
            : err_set(err, MCOMP_NOT_FOUND, "there is no change to cancel, since %s does not exist", path);
    if (fclose(copy) != 0)
        return out_of_memory(err);
    if (code != MCOMP_OK)
        return code;
    plan_init(&self->plan, &self->after);
    if (rollback_check_access(&self->after, &self->before, &self->after, err) != MCOMP_OK)
        return err_wrap(err, err->code, "cannot return to %s", path);
    if (check_later_edits(self, path, err) != MCOMP_OK || change_check_files(self, err) != MCOMP_OK ||
        change_select_certificate(self, err) != MCOMP_OK || config_keep(self->before.path, self->text, err) != MCOMP_OK)
        return err->code;
    preflight_query(&self->state, &self->plan, cli_timeout_ms(self->cli));
    code = preflight_check_file(&self->state, &self->plan, err);
    if (code == MCOMP_OK)
        code = preflight_check_moves(&self->state, &self->plan, err);
    if (code == MCOMP_FAILED_PRECONDITION)
        return err_set(err, code, "the servers have begun to use the change: finish its steps, and then make another");
    if (code != MCOMP_OK && !self->settings->force)
        return err_wrap(err, code, "cannot check that the change has not begun, which --force skips");
    return MCOMP_OK;
}

/** Restores the file, the hosts in the nodes' certificates, and the machines' directories. */
static enum mcomp_status commit_cancel(struct change *self, struct err *err)
{
    struct machine_plan *plan = &self->plan;
    char path[LONG_PATH_BYTES];
    uint32_t nodes = config_listed_nodes(&self->after);
    enum mcomp_status code = change_write_file(self, ".cancelled", self->old_text, err);
    plan_compare(plan, &self->before, &self->after);
    for (uint32_t node = 0; code == MCOMP_OK && self->issuer && node < plan->before.nodes; node++)
        if (node >= nodes)
            code = node_keys_retire(&self->before, node, err);
        else if (plan_moves(plan, 2 * node) || plan_moves(plan, 2 * node + 1))
            code = node_keys_replace(self->issuer, &self->before, &self->after, node, err);
    if (code != MCOMP_OK || (self->input.is_production && change_export_directories(self, err) != MCOMP_OK) ||
        change_write_file(self, "", self->text, err) != MCOMP_OK)
        return err->code;
    plan->after.nodes = nodes;
    for (uint32_t i = 0; i < plan->before.count; i++)
        if (!plan_count_servers(&plan->after, i))
            init_remove_export(self->directory, plan->before.host[i]);
    for (int i = 0; i < 2; i++) {
        snprintf(path, sizeof path, "%s.%s", self->before.path, i ? "before" : "steps");
        (void)unlink(path);
    }
    return MCOMP_OK;
}

enum cli_exit change_cancel(struct change *self)
{
    const struct cli *cli = self->cli;
    struct err err;
    if (prepare_cancel(self, &err) != MCOMP_OK || commit_cancel(self, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o}", "file", output_json_text(self->before.path))));
    printf("Restored %s, and kept the other version as %s.cancelled.\n"
           "If the steps have started a new machine, stop it. If they have stopped or\n"
           "updated others, install their directories with 'mcomp-setup --undo', and\n"
           "restart them one at a time.\n",
           self->before.path, self->before.path);
    return CLI_DONE;
}
