/* SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/data/local_file.h"
#include "cli/machine/change_state.h"
#include "config/file_status.h"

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

enum mcomp_status change_write_file(const struct change *self, const char *suffix, const char *text, struct err *err)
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
    enum mcomp_status code = fclose(out) == 0 ? change_write_file(self, ".steps", text, err) : out_of_memory(err);
    free(text);
    return code;
}

enum mcomp_status change_export_directories(const struct change *self, struct err *err)
{
    struct config staged = self->after;
    staged.security.on &= !self->settings->no_certificates;
    if (snprintf(staged.path, sizeof staged.path, "%s.staged", self->before.path) >= (int)sizeof staged.path)
        return err_sys(err, ENAMETOOLONG, "cannot write next to %s", self->before.path);
    enum mcomp_status code = change_write_file(self, ".staged", self->text, err);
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
        (change_write_file(self, ".before", self->old_text, err) != MCOMP_OK || write_steps(self, err) != MCOMP_OK))
        return err->code;
    /* A machine that stays may depart later, so no machine keeps the current key of a node that has left it. */
    for (uint32_t node = 0; self->issuer && node < plan->before.nodes; node++)
        if ((plan_moves(plan, 2 * node) || plan_moves(plan, 2 * node + 1)) &&
            node_keys_replace(self->issuer, &self->before, &self->after, node, err) != MCOMP_OK)
            return err->code;
    if ((self->exports && change_export_directories(self, err) != MCOMP_OK) ||
        change_write_file(self, "", self->text, err) != MCOMP_OK)
        return err->code;
    if (self->exports && plan->departing != NO_MACHINE && !plan_count_servers(&plan->after, plan->departing))
        init_remove_export(self->directory, plan->before.host[plan->departing]);
    return MCOMP_OK;
}

static enum cli_exit run_change(struct change *self)
{
    const struct cli *cli = self->cli;
    struct err err;
    if (change_prepare(self, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (!cli->json && !self->input.is_revocation)
        change_print_plan(self);
    if (!self->settings->dry_run && (self->revoked || !self->input.is_revocation) && commit(self, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (cli->json)
        return cli_json_done(cli, output_json(change_format_json(self)));
    if (!self->settings->quiet)
        change_print_result(self);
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
    struct err err;
    enum cli_exit code = load_file(self, &err) != MCOMP_OK       ? cli_fail_err(cli, &err)
                         : self->settings->kind == CHANGE_CANCEL ? change_cancel(self)
                                                                 : run_change(self);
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
