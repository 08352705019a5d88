/* SPDX-License-Identifier: Apache-2.0 */
/** Plans a change, and checks it against the operator's files and the running grid. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "cli/admin/cert_files.h"
#include "cli/admin/rollback.h"
#include "cli/machine/addresses.h"
#include "cli/machine/backups.h"
#include "cli/machine/change_state.h"
#include "config/file_status.h"

static enum mcomp_status edit_revoked(struct change *self, struct err *err)
{
    return self->before.security.on ? node_keys_revoke(&self->before, false, &self->text, &self->revoked, err)
                                    : MCOMP_OK;
}

static enum mcomp_status edit_text(struct change *self, struct err *err)
{
    const struct change_settings *settings = self->settings;
    struct machine_plan *plan = &self->plan;
    enum mcomp_status code;
    plan_init(plan, &self->before);
    if (settings->kind == CHANGE_ADD)
        code = plan_add(plan, settings->hosts.items, settings->hosts.count, settings->new_node, err);
    else if (settings->kind == CHANGE_REPLACE)
        code = plan_replace(plan, settings->old_host, settings->new_host, err);
    else
        code = settings->kind == CHANGE_REMOVE ? plan_remove(plan, settings->old_host, err) : edit_revoked(self, err);
    if (code != MCOMP_OK || addresses_apply(plan, settings->outside, &self->text, err) != MCOMP_OK)
        return err->code;
    if (settings->kind != CHANGE_REVOKE && !rollback_count_change(&self->text))
        return out_of_memory(err);
    if (config_parse(&self->after, self->before.path, self->text, strlen(self->text), NULL, err) != MCOMP_OK ||
        config_parse(&self->installed, INSTALLED_CONFIG, self->text, strlen(self->text), NULL, err) != MCOMP_OK)
        return err_wrap(err, err->code, "nothing was written, because the file would be invalid");
    return MCOMP_OK;
}

/** Checks that the machines' directories, which containers mount, have no revocation that the file lacks. */
static enum mcomp_status check_exported_files(const struct change *self, struct err *err)
{
    char path[LONG_PATH_BYTES];
    enum mcomp_status code = MCOMP_OK;
    for (uint32_t i = 0; code == MCOMP_OK && !self->settings->force && i < self->plan.before.count; i++) {
        struct config exported = {0};
        snprintf(path, sizeof path, "%s/machines/%s/mcomp.cfg", self->directory, self->plan.before.host[i]);
        if (config_load(&exported, path, NULL, err) == MCOMP_OK &&
            rollback_check_access(&exported, &exported, &self->after, err) != MCOMP_OK) {
            code = err_wrap(err, err->code, "%s is older than %s", self->before.path, path);
            err_append(err, ". Use the grid's current file, or --force");
        }
        config_free(&exported);
    }
    return code;
}

enum mcomp_status change_check_files(struct change *self, struct err *err)
{
    char path[LONG_PATH_BYTES];
    struct cert_paths ca;
    if (plan_has_moves(&self->plan) && !self->settings->dry_run && realpath(self->before.path, path) &&
        strcmp(path, INSTALLED_CONFIG) == 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "this machine's service would act on " INSTALLED_CONFIG
                       " too early: use the directory from 'mcomp init', or a copy of /etc/mcomp");
    snprintf(path, sizeof path, "%s/machines", self->directory);
    self->input.is_production = access(path, F_OK) == 0;
    self->input.has_foreign_ca = self->before.security.on && self->settings->no_certificates;
    if (!self->before.security.on || self->settings->no_certificates)
        return MCOMP_OK;
    enum mcomp_status code = init_check_export(self->directory, &self->after, err);
    if (code == MCOMP_OK && check_exported_files(self, err) != MCOMP_OK)
        return err->code;
    if (self->settings->kind == CHANGE_REVOKE)
        return code;
    if (code == MCOMP_OK)
        code = cert_files_ca_paths(&self->after, &ca, err);
    if (code == MCOMP_OK)
        code = issuer_open(&self->issuer, ca.cert, ca.key, err);
    if (code != MCOMP_OK)
        err_append(
            err,
            ". Run this where the grid's tls directory is, or issue certificates yourself and use --no-certificates");
    return code;
}

enum mcomp_status change_select_certificate(struct change *self, struct err *err)
{
    const struct config *config = &self->before;
    struct certificate_info info;
    struct cert_paths paths;
    if (!config->security.on || getenv("MCOMP_CERT") ||
        (cert_files_default_paths(config->grid, &paths, err) == MCOMP_OK &&
         certificate_inspect(paths.cert, config->security.ca, config->grid, &info, err) == MCOMP_OK &&
         !info.problem[0]))
        return MCOMP_OK;
    enum mcomp_status code =
        cert_files_identity_paths(config, &(struct identity){.role = IDENTITY_ADMIN, .name = INIT_ADMIN}, &paths, err);
    self->input.names_admin = code == MCOMP_OK && access(paths.key, R_OK) == 0;
    if (self->input.names_admin && (setenv("MCOMP_CERT", paths.cert, 1) != 0 || setenv("MCOMP_KEY", paths.key, 1) != 0))
        return out_of_memory(err);
    return code;
}

/** Queries the servers as a client with the new file, which refuses those that still use a revoked certificate. */
static enum mcomp_status check_revocation(struct change *self, struct err *err)
{
    if (config_keep(self->before.path, self->text, err) != MCOMP_OK)
        return err->code;
    preflight_query(&self->state, &self->plan, cli_timeout_ms(self->cli));
    for (uint32_t server = 0; server < SERVERS_MAX; server++) {
        uint32_t machine = plan_machine_of(&self->plan.before, server);
        if (machine != NO_MACHINE && !self->state.server[server].responds)
            return err_set(
                err, MCOMP_FAILED_PRECONDITION,
                "%s does not respond with its new certificates, and would be locked out: start it and install its directory first, or use --force",
                self->plan.before.host[machine]);
    }
    return MCOMP_OK;
}

/** Removing a machine whose node never joined would give that node to the other machines. */
static enum mcomp_status check_has_joined(const struct change *self, struct err *err)
{
    uint32_t joined = 0;
    for (uint32_t server = 0; server < SERVERS_MAX; server++)
        joined = MAX(self->state.server[server].joined, joined);
    for (uint32_t node = joined; joined && node < self->plan.before.nodes; node++)
        if (self->settings->kind == CHANGE_REMOVE && !self->settings->force && plan_moves(&self->plan, 2 * node))
            return err_set(
                err, MCOMP_FAILED_PRECONDITION,
                "node %u has not joined: undo its addition with 'mcomp machine cancel', correct its host with 'mcomp machine replace', "
                "or use --force to start it on the other machines",
                node);
    return MCOMP_OK;
}

static enum mcomp_status check_grid(struct change *self, struct err *err)
{
    const struct machine_plan *plan = &self->plan;
    enum mcomp_status code = self->revoked ? check_revocation(self, err) : MCOMP_OK;
    if (!self->input.is_revocation) {
        preflight_query(&self->state, plan, cli_timeout_ms(self->cli));
        if (preflight_check_file(&self->state, plan, err) != MCOMP_OK || check_has_joined(self, err) != MCOMP_OK)
            return err->code;
        code = preflight_check_moves(&self->state, plan, err);
        if (code == MCOMP_UNAVAILABLE && !plan_has_moves(plan)) { /* a stopped grid may grow too */
            cli_message(self->cli, "warning: %s", err->text);
            return MCOMP_OK;
        }
        const bool has_steps = code == MCOMP_OK || (code == MCOMP_FAILED_PRECONDITION && self->settings->force);
        for (uint32_t i = 0; has_steps && i < plan->before.count; i++)
            if (i != plan->departing && !preflight_is_up(&self->state, plan, i))
                cli_message(
                    self->cli,
                    "warning: %s does not respond: skip its commands, and start or replace it before you wait for the grid",
                    plan->before.host[i]);
    }
    /* A first round moves a process off a machine that stays, which is never worth a loss. */
    bool is_forced = self->settings->force && (plan->postponed == NO_MACHINE || code == MCOMP_UNAVAILABLE);
    if (code == MCOMP_OK || !(is_forced || (self->settings->dry_run && code == MCOMP_UNAVAILABLE)))
        return code;
    cli_message(self->cli, "warning: %s", err->text);
    self->input.is_unsafe = true;
    return MCOMP_OK;
}

enum mcomp_status change_prepare(struct change *self, struct err *err)
{
    char advice[ERR_TEXT_BYTES];
    self->input = (struct steps_input){.plan = &self->plan,
                                       .state = &self->state,
                                       .installed = &self->installed,
                                       .directory = self->directory,
                                       .is_revocation = self->settings->kind == CHANGE_REVOKE};
    if (edit_text(self, err) != MCOMP_OK || change_check_files(self, err) != MCOMP_OK ||
        change_select_certificate(self, err) != MCOMP_OK || check_grid(self, err) != MCOMP_OK)
        return err->code;
    for (size_t i = 0; !self->input.is_revocation && config_advice(&self->after, i, advice); i++)
        cli_message(self->cli, "warning: %s", advice);
    if (self->plan.after.nodes > self->plan.before.nodes && self->after.migration != CONFIG_MIGRATION_FULL)
        cli_message(self->cli,
                    "warning: with migration = \"off\", dictionaries, queues and logs do not move to added nodes");
    if (self->before.copies > 1 && self->before.journal.mode != CONFIG_JOURNAL_OFF && plan_has_moves(&self->plan))
        backups_find_lost_past(&self->plan, cli_timeout_ms(self->cli) * NS_PER_MS, &self->input.lost_from_ns,
                               &self->input.lost_until_ns);
    self->steps = steps_create(&self->input, &self->exports);
    self->exports |= self->issuer || (self->input.is_production && self->before.security.on);
    return self->steps ? MCOMP_OK : out_of_memory(err);
}
