/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/change.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#include "base/units.h"
#include "cli/admin/cert_files.h"
#include "cli/admin/init_export.h"
#include "cli/admin/needs.h"
#include "cli/admin/node_keys.h"
#include "cli/admin/rollback.h"
#include "cli/data/local_file.h"
#include "cli/machine/addresses.h"
#include "cli/machine/backups.h"
#include "cli/machine/steps.h"
#include "cli/output/output.h"
#include "config/addresses.h"
#include "config/file_status.h"
#include "config/first_nodes.h"
#include "config/metrics_port.h"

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

static enum mcomp_status out_of_memory(struct err *err)
{
    (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return MCOMP_RESOURCE_EXHAUSTED;
}

/* ---- planning ---- */

/** Locks the file's directory against other changes, and reads the file. */
static enum mcomp_status load_file(struct change *self, struct err *err)
{
    const char *path = self->cli->config_path ? self->cli->config_path : config_default_path(),
               *slash = strrchr(path, '/');
    struct stat info = {0};
    size_t bytes;
    if (stat(path, &info) == 0 && !S_ISREG(info.st_mode))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is not a regular file: name the grid's mcomp.cfg with --config",
                       path);
    self->mode = info.st_mode & 0666;
    snprintf(self->directory, sizeof self->directory, "%.*s", slash && slash > path ? (int)(slash - path) : 1,
             slash ? path : ".");
    self->lock_fd = open(self->directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (self->lock_fd >= 0 && flock(self->lock_fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK)
        return err_set(err, MCOMP_ABORTED, "another command is using %s: wait until it has finished", path);
    FILE *copy = open_memstream(&self->old_text, &bytes);
    if (!copy)
        return out_of_memory(err);
    enum mcomp_status code = config_load_from(&self->before, path, path, copy, err);
    if (fclose(copy) != 0 || !(self->text = strdup(self->old_text)))
        return out_of_memory(err);
    if (code == MCOMP_OK && strlen(self->text) != bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s has a NUL byte in a comment: remove it", path);
    return code;
}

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

static enum mcomp_status check_files(struct change *self, struct err *err)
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

/** Selects the administrator's certificate from `mcomp init`, unless the user has one that the grid accepts. */
static enum mcomp_status select_certificate(struct change *self, struct err *err)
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
        joined = self->state.server[server].joined > joined ? self->state.server[server].joined : joined;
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

static enum mcomp_status prepare(struct change *self, struct err *err)
{
    char advice[ERR_TEXT_BYTES];
    self->input = (struct steps_input){.plan = &self->plan,
                                       .state = &self->state,
                                       .installed = &self->installed,
                                       .directory = self->directory,
                                       .is_revocation = self->settings->kind == CHANGE_REVOKE};
    if (load_file(self, err) != MCOMP_OK || edit_text(self, err) != MCOMP_OK || check_files(self, err) != MCOMP_OK ||
        select_certificate(self, err) != MCOMP_OK || check_grid(self, err) != MCOMP_OK)
        return err->code;
    for (size_t i = 0; !self->input.is_revocation && config_advice(&self->after, i, advice); i++)
        cli_message(self->cli, "warning: %s", advice);
    if (self->plan.after.nodes > self->plan.before.nodes && self->after.migration != CONFIG_MIGRATION_FULL)
        cli_message(self->cli,
                    "warning: dictionaries, queues and logs move to added nodes only with migration = \"full\"");
    if (self->before.copies > 1 && self->before.journal.mode != CONFIG_JOURNAL_OFF && plan_has_moves(&self->plan))
        backups_find_lost_past(&self->plan, cli_timeout_ms(self->cli) * UINT64_C(1000000), &self->input.lost_from_ns,
                               &self->input.lost_until_ns);
    self->steps = steps_create(&self->input, &self->exports);
    self->exports |= self->issuer || (self->input.is_production && self->before.security.on);
    return self->steps ? MCOMP_OK : out_of_memory(err);
}

/* ---- writing ---- */

/** Atomically replaces the file whose name is that of mcomp.cfg and a suffix. */
static enum mcomp_status write_file(const struct change *self, const char *suffix, const char *text, struct err *err)
{
    char path[LONG_PATH_BYTES];
    snprintf(path, sizeof path, "%s%s", self->before.path, suffix);
    return output_file_write_text(path, text, self->mode, err);
}

static enum mcomp_status write_steps(const struct change *self, struct err *err)
{
    char *text = NULL;
    size_t bytes;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return out_of_memory(err);
    steps_print(self->steps, out);
    enum mcomp_status code = fclose(out) == 0 ? write_file(self, ".steps", text, err) : out_of_memory(err);
    free(text);
    return code;
}

/** Updates the machines' directories with the new text, while mcomp.cfg still has the old one. */
static enum mcomp_status export_directories(const struct change *self, struct err *err)
{
    struct config staged = self->after;
    staged.security.on &= !self->settings->no_certificates;
    if (snprintf(staged.path, sizeof staged.path, "%s.staged", self->before.path) >= (int)sizeof staged.path)
        return err_sys(err, ENAMETOOLONG, "cannot write next to %s", self->before.path);
    enum mcomp_status code = write_file(self, ".staged", self->text, err);
    if (code == MCOMP_OK)
        code = init_export(self->directory, &staged, err);
    unlink(staged.path);
    return code;
}

/** Writes mcomp.cfg last, so that the command can be repeated after a failure. */
static enum mcomp_status commit(const struct change *self, struct err *err)
{
    const struct machine_plan *plan = &self->plan;
    if (!self->input.is_revocation &&
        (write_file(self, ".before", self->old_text, err) != MCOMP_OK || write_steps(self, err) != MCOMP_OK))
        return err->code;
    /* A machine that stays may depart later, so no machine keeps the current key of a node that has left it. */
    for (uint32_t node = 0; self->issuer && node < plan->before.nodes; node++)
        if ((plan_moves(plan, 2 * node) || plan_moves(plan, 2 * node + 1)) &&
            node_keys_replace(self->issuer, &self->before, &self->after, node, err) != MCOMP_OK)
            return err->code;
    if ((self->exports && export_directories(self, err) != MCOMP_OK) ||
        write_file(self, "", self->text, err) != MCOMP_OK)
        return err->code;
    if (self->exports && plan->departing != NO_MACHINE && !plan_count_servers(&plan->after, plan->departing))
        init_remove_export(self->directory, plan->before.host[plan->departing]);
    return MCOMP_OK;
}

/* ---- output ---- */

static const char *format_address(const struct config_node *node, uint32_t server)
{
    return node ? config_endpoint_of(node, server % 2 ? CONFIG_SECOND : CONFIG_HOME)->text : NULL;
}

static void print_plan(const struct change *self)
{
    const struct machine_plan *plan = &self->plan;
    char size[UNITS_TEXT_BYTES];
    if (plan->postponed != NO_MACHINE)
        printf("Removing %s takes two rounds, and this is the first.\n", plan->before.host[plan->postponed]);
    printf("The grid %s %s:\n\n", plan->after.nodes > plan->before.nodes ? "grows to" : "keeps its size of",
           units_format_bytes(self->after.segment_size * plan->after.nodes, size));
    for (uint32_t server = 0; server < SERVERS_MAX; server++) {
        if (!plan_starts(plan, server))
            continue;
        const char *outside = format_address(config_outside_addresses(&self->after, server / 2), server);
        printf("   node %u%s ", server / 2,
               self->after.copies < 2 ? ""
               : server % 2           ? "'s second process"
                                      : "'s home process");
        if (plan_moves(plan, server))
            printf("moves from %s to ", plan->before.host[plan_machine_of(&plan->before, server)]);
        else
            fputs("starts on ", stdout);
        printf("%s%s%s\n", format_address(&self->after.node[server / 2], server), outside ? ", from outside " : "",
               outside ? outside : "");
    }
    if (self->settings->kind == CHANGE_ADD && plan_has_moves(plan))
        puts("\nThis relieves machines with several nodes. For more memory, use --new-node.");
    puts("\nThe grid then needs:\n");
    init_print_needs(&self->after);
    for (uint32_t i = 0, count = 0; i < plan->before.count; i++) {
        const char *host = plan->before.host[i];
        struct machine_needs old = needs_estimate(&self->before, host), now = needs_estimate(&self->after, host);
        if (now.memory_mib > old.memory_mib)
            printf("%s%s needs %.0f%% more memory than now: %u servers instead of %u.\n", count++ ? "" : "\n", host,
                   100.0 * (double)(now.memory_mib - old.memory_mib) / (double)old.memory_mib, now.servers,
                   old.servers);
        if (now.snapshot_mib && !old.snapshot_mib)
            printf("%s%s starts to keep snapshots.\n", count++ ? "" : "\n", host);
    }
    putchar('\n');
    fflush(stdout);
}

static void print_metrics_targets(const struct change *self)
{
    const struct machines *machines = &self->plan.after;
    puts("\nPrometheus's targets are then:");
    for (uint32_t i = 0; i < machines->count; i++) {
        const char *host = machines->host[i], *separator = "\n     ";
        for (uint32_t server = 0; server < 2 * machines->nodes; server++) {
            uint32_t port = plan_machine_of(machines, server) == i
                                ? config_metrics_port(&self->after, server / 2, server % 2, true)
                                : 0;
            if (!port)
                continue;
            printf(strchr(host, ':') ? "%s[%s]:%u" : "%s%s:%u", separator, host, port);
            separator = " ";
        }
    }
    putchar('\n');
}

static void print_result(const struct change *self)
{
    const char *path = self->before.path;
    char url[INIT_URL_BYTES];
    if (self->input.is_revocation)
        printf("Certificates %s in %s: %u.\n", self->settings->dry_run ? "to revoke" : "newly revoked", path,
               self->revoked);
    else if (self->settings->dry_run)
        puts("This is a dry run, and nothing was written. The steps would be:");
    else
        printf(
            "Wrote %s. To cancel now, run 'mcomp --config %s machine cancel'.\n"
            "These steps are also in %s.steps. If a command fails, remove the\ncause and repeat it before you go on.\n",
            path, path, path);
    steps_print(self->steps, stdout);
    init_format_url(&self->after, url);
    if (plan_has_moves(&self->plan))
        printf("\nRunning programs follow by themselves. For their next start, give them the new\nfile, or %s\n", url);
    if (!self->input.is_revocation && self->after.server.metrics_port)
        print_metrics_targets(self);
}

static json_t *format_json(const struct change *self)
{
    const struct machine_plan *plan = &self->plan;
    json_t *processes = json_array(), *machines = json_array();
    char url[INIT_URL_BYTES];
    for (uint32_t server = 0; server < SERVERS_MAX; server++)
        if (plan_starts(plan, server))
            json_array_append_new(
                processes,
                json_pack("{s:i, s:s, s:s?, s:s}", "node", (int)(server / 2), "process", server % 2 ? "second" : "home",
                          "from",
                          plan_moves(plan, server) ? format_address(&self->before.node[server / 2], server) : NULL,
                          "to", format_address(&self->after.node[server / 2], server)));
    for (uint32_t i = 0; i < plan->after.count; i++) {
        struct machine_needs needs = needs_estimate(&self->after, plan->after.host[i]);
        if (needs.servers)
            json_array_append_new(machines, json_pack("{s:s, s:i, s:o, s:o}", "host", plan->after.host[i], "servers",
                                                      (int)needs.servers, "memory_bytes",
                                                      output_json_number(needs.memory_mib << 20), "disk_bytes",
                                                      output_json_number(needs.disk_mib << 20)));
    }
    init_format_url(&self->after, url);
    return json_pack("{s:o, s:b, s:s, s:o, s:o, s:i, s:O}", "file", output_json_text(self->before.path), "dry_run",
                     self->settings->dry_run, "url", url, "processes", processes, "machines", machines, "revoked",
                     (int)self->revoked, "steps", self->steps);
}

static enum cli_exit run_change(struct change *self)
{
    const struct cli *cli = self->cli;
    struct err err;
    if (prepare(self, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (!cli->json && !self->input.is_revocation)
        print_plan(self);
    if (!self->settings->dry_run && (self->revoked || !self->input.is_revocation) && commit(self, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (cli->json)
        return cli_json_done(cli, output_json(format_json(self)));
    if (!self->settings->quiet)
        print_result(self);
    return CLI_DONE;
}

/* ---- cancelling ---- */

/** Returns what config_print() prints without its tables of nodes, or NULL if out of memory. The caller frees it. */
static char *format_settings(const struct config *config)
{
    char *text = NULL;
    size_t bytes;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return NULL;
    config_print(config, out);
    char *nodes = fclose(out) == 0 ? strstr(text, "\n\nnode ") : NULL;
    if (nodes) {
        const char *users = strstr(nodes, "\n\nuser ");
        users = users ? users : "";
        memmove(nodes, users, strlen(users) + 1);
    }
    return text;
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
    if (check_later_edits(self, path, err) != MCOMP_OK || check_files(self, err) != MCOMP_OK ||
        select_certificate(self, err) != MCOMP_OK || config_keep(self->before.path, self->text, err) != MCOMP_OK)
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
    enum mcomp_status code = write_file(self, ".cancelled", self->old_text, err);
    plan_compare(plan, &self->before, &self->after);
    for (uint32_t node = 0; code == MCOMP_OK && self->issuer && node < plan->before.nodes; node++)
        if (node >= nodes)
            code = node_keys_retire(&self->before, node, err);
        else if (plan_moves(plan, 2 * node) || plan_moves(plan, 2 * node + 1))
            code = node_keys_replace(self->issuer, &self->before, &self->after, node, err);
    if (code != MCOMP_OK || (self->input.is_production && export_directories(self, err) != MCOMP_OK) ||
        write_file(self, "", self->text, err) != MCOMP_OK)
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

static enum cli_exit run_cancel(struct change *self)
{
    const struct cli *cli = self->cli;
    struct err err;
    if (load_file(self, &err) != MCOMP_OK || prepare_cancel(self, &err) != MCOMP_OK ||
        commit_cancel(self, &err) != MCOMP_OK)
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

enum cli_exit change_run(const struct cli *cli, const void *opaque)
{
    struct change *self = calloc(1, sizeof *self);
    if (!self)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    self->cli = cli;
    self->settings = opaque;
    self->lock_fd = -1;
    enum cli_exit code = self->settings->kind == CHANGE_CANCEL ? run_cancel(self) : run_change(self);
    if (self->lock_fd >= 0)
        close(self->lock_fd);
    json_decref(self->steps);
    issuer_close(self->issuer);
    config_free(&self->before);
    config_free(&self->after);
    config_free(&self->installed);
    free(self->old_text);
    free(self->text);
    free(self);
    return code;
}
