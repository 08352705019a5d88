/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp init: writes a checked mcomp.cfg for a list of hosts, and prints how to start the grid. */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/units.h"
#include "cli/admin/init_export.h"
#include "cli/admin/init_plan.h"
#include "cli/admin/init_rebuild.h"
#include "cli/admin/node_keys.h"
#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/output/output.h"
#include "cli/output/shell_word.h"
#include "config/addresses.h"
#include "config/endpoint.h"
#include "config/file_status.h"

#define CONFIG_MODE 0644
#define PACKAGE_GRID "main" /* the one-node grid that the Debian package starts */
#define MIB (UINT64_C(1) << 20)
#define DURABILITY_NOT_GIVEN UINT_MAX
#define COPY_SETTINGS_ADVICE ": copy the settings that you still need from it, such as security and user sections"

struct init_settings {
    struct arg_list hosts;
    const char *name, *output, *production, *shared_snapshots;
    uint64_t size;
    unsigned durability;
    bool read_lease, no_read_lease, trusted_network, force, rebuild;
};

static const struct init_settings defaults = {
    .name = "default", .output = "mcomp.cfg", .size = UINT64_C(256) << 20, .durability = DURABILITY_NOT_GIVEN};

static const struct arg_spec options[] = {
    {.name = "production",
     .kind = ARG_FOLDER,
     .value = "DIR",
     .offset = offsetof(struct init_settings, production),
     .help = "prepare a grid with two copies, a journal and TLS\nin DIR; without hosts, update DIR after an edit"},
    {.name = "rebuild",
     .kind = ARG_FLAG,
     .offset = offsetof(struct init_settings, rebuild),
     .help = "prepare DIR, from the backup of a lost grid, for\nnew hosts; keeps users, rights and revocations"},
    {.name = "durability",
     .kind = ARG_CHOICE,
     .value = INIT_DURABILITY_NAMES,
     .offset = offsetof(struct init_settings, durability),
     .help = "what protects the data; default journal-always"},
    {.name = "read-lease",
     .kind = ARG_FLAG,
     .offset = offsetof(struct init_settings, read_lease),
     .help = "with two copies: faster reads, which rely on\nclocks that keep running"},
    {.name = "no-read-lease",
     .kind = ARG_FLAG,
     .offset = offsetof(struct init_settings, no_read_lease),
     .help = "leave read leases out; the default"},
    {.name = "trusted-network",
     .kind = ARG_FLAG,
     .offset = offsetof(struct init_settings, trusted_network),
     .help = "without TLS: give full access to every machine\nthat can reach the ports"},
    {.name = "size",
     .kind = ARG_BYTES,
     .value = "SIZE",
     .offset = offsetof(struct init_settings, size),
     .help = "memory that each node contributes; default 256MiB"},
    {.name = "shared-snapshots",
     .kind = ARG_FOLDER,
     .value = "DIR",
     .offset = offsetof(struct init_settings, shared_snapshots),
     .help = "keep snapshots in DIR, which all machines mount,\ninstead of on the first three machines"},
    {.name = "name",
     .kind = ARG_TEXT,
     .value = "GRID",
     .offset = offsetof(struct init_settings, name),
     .help = "name of the grid; default \"default\""},
    {.name = "output",
     .letter = 'o',
     .kind = ARG_FILE,
     .value = "FILE",
     .offset = offsetof(struct init_settings, output),
     .help = "file to write, or - for standard output;\ndefault mcomp.cfg"},
    {.name = "force",
     .kind = ARG_FLAG,
     .offset = offsetof(struct init_settings, force),
     .help = "replace the file, and keep a copy as FILE.old"},
};

static const struct arg_spec operands[] = {
    {.name = "HOST...",
     .kind = ARG_LIST,
     .optional = true,
     .offset = offsetof(struct init_settings, hosts),
     .help = "a name or IP address for each node, with optional :PORT"},
};

/* ---- the file ---- */

static bool is_printable(const char *text)
{
    for (size_t left = strlen(text), step; left > 0; text += step, left -= step) {
        step = text_safe_bytes(text, left);
        if (step == 0)
            return false;
    }
    return true;
}

static enum mcomp_status check_settings(const struct init_settings *settings, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    const char *problem = config_check_grid_name(settings->name);
    if (problem)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "--name: %s is not a valid grid name: %s",
                       text_quote(settings->name, quoted), problem);
    if (settings->size == 0 || settings->size % PAGE_BYTES != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "--size must be a positive multiple of %u bytes: use a binary unit, as in 512MiB or 16GiB",
                       (unsigned)PAGE_BYTES);
    if (settings->production && strcmp(settings->name, PACKAGE_GRID) == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "--name: the Debian package's one-node grid is named \"" PACKAGE_GRID "\": choose another name");
    const char *shared = settings->shared_snapshots;
    if (shared && (shared[0] != '/' || !is_printable(shared) || strpbrk(shared, " \"'\\$%")))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "--shared-snapshots: cannot use %s: give the mount's absolute path, such as /mnt/snapshots, "
                       "without spaces, quotes, \\, $ or %%",
                       text_quote(shared, quoted));
    if (!settings->output[0] || !is_printable(settings->output))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "--output: %s cannot appear in a command: choose another name",
                       text_quote(settings->output, quoted));
    return MCOMP_OK;
}

/** Returns the plan as the text of mcomp.cfg, which the caller frees, or NULL if out of memory. */
static char *format_config(const struct init_plan *plan)
{
    char *text = NULL;
    size_t bytes;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return NULL;
    init_plan_print(plan, out);
    bool failed = ferror(out);
    if (fclose(out) == 0 && !failed)
        return text;
    free(text);
    return NULL;
}

/** Like output_file_write_text(), but fails if the path exists. */
static enum mcomp_status create_file(const char *path, const char *text, mode_t mode, struct err *err)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
    if (fd < 0 && errno == EEXIST)
        return err_set(err, MCOMP_ALREADY_EXISTS,
                       "%s already exists: choose another file with --output, or replace it with --force", path);
    if (fd < 0)
        return err_sys(err, errno, "cannot create %s", path);
    close(fd);
    enum mcomp_status status = output_file_write_text(path, text, mode, err);
    if (status != MCOMP_OK)
        unlink(path);
    return status;
}

/** Creates the first of PATH.old, PATH.old2, … that does not exist, and stores its name in `backup`. Returns its
 *  descriptor, or -1 with errno set. */
static int create_backup_file(const char *path, mode_t mode, char backup[PATH_MAX])
{
    for (unsigned number = 1;; number++) {
        if ((number == 1 ? snprintf(backup, PATH_MAX, "%s.old", path)
                         : snprintf(backup, PATH_MAX, "%s.old%u", path, number)) >= PATH_MAX) {
            errno = ENAMETOOLONG;
            return -1;
        }
        int fd = open(backup, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode);
        if (fd >= 0 || errno != EEXIST)
            return fd;
    }
}

/** Copies the file that is about to be replaced, and reports the copy's name, followed by `advice`. Does nothing
 *  unless `path` is a regular file with content. */
static enum mcomp_status back_up_file(const struct cli *cli, const char *path, const char *advice, struct err *err)
{
    char backup[PATH_MAX];
    struct stat st;
    if (stat(path, &st) != 0 || !S_ISREG(st.st_mode) || st.st_size == 0)
        return MCOMP_OK;
    int from = open(path, O_RDONLY | O_CLOEXEC);
    if (from < 0)
        return err_sys(err, errno, "cannot read %s to keep a copy of it", path);
    int to = create_backup_file(path, st.st_mode & CONFIG_MODE, backup);
    ssize_t copied = to < 0 ? -1 : 1;
    while (copied > 0)
        copied = sendfile(to, from, NULL, MIB);
    enum mcomp_status status =
        copied == 0 && fsync(to) == 0 ? MCOMP_OK : err_sys(err, errno, "cannot copy %s to %s", path, backup);
    close(from);
    if (to >= 0)
        close(to);
    if (status == MCOMP_OK)
        cli_message(cli, "kept the old file as %s%s", backup, advice);
    else if (to >= 0)
        unlink(backup);
    return status;
}

/* ---- next steps ---- */

/** Prints `before`, and then a word, quoted for a shell if necessary. */
static void print_word(const char *before, const char *word)
{
    fputs(before, stdout);
    shell_word_print(word, stdout);
}

static void print_summary(const struct init_plan *plan, const struct config *config)
{
    char size[UNITS_TEXT_BYTES];
    printf("Wrote %s: grid \"%s\", %u node%s of %s.\n%s\n", config->path, config->grid, config->nodes,
           config->nodes == 1 ? "" : "s", units_format_bytes(config->segment_size, size),
           init_plan_describe_durability(plan));
    if (plan->read_lease)
        puts("Read leases rely on clocks that keep running: if a hypervisor may stop a\n"
             "machine's clock, and no read may be stale, omit --read-lease.");
    puts("\nThe grid needs:\n");
    init_print_needs(config);
    puts("\nNext steps:\n");
}

static void print_next_steps(const struct config *config, const char *url)
{
    if (endpoint_is_loopback(&config->node[0].address)) {
        print_word("1. Start the grid:\n\n     mcomp --config ", config->path);
        puts(" run &");
    } else {
        puts("1. On every machine, install mcomp, and copy the file to\n"
             "   /etc/mcomp/mcomp.cfg. If /dev/shm is too small, enlarge it. Anyone who can\n"
             "   reach the ports has full access: for TLS, use 'mcomp init --production'.\n"
             "   Then start the service:\n\n"
             "     sudo mcomp-setup");
    }
    print_word("\n2. When it has started, check the grid:\n\n     mcomp --config ", config->path);
    printf(" doctor\n\n3. Give clients the file, or this connection string:\n\n     export MCOMP_URL='%s'\n", url);
}

/** Prints the start of a command that the administrator runs. */
static void print_admin_command(const struct config *config, const char *directory, bool has_own_certificate)
{
    fputs("     ", stdout);
    if (config->security.on && !has_own_certificate) {
        print_word("MCOMP_CERT=", directory);
        print_word("/tls/admin-" INIT_ADMIN ".crt MCOMP_KEY=", directory);
        fputs("/tls/admin-" INIT_ADMIN ".key ", stdout);
    }
    print_word("mcomp --config ", config->path);
}

static void print_install_steps(const struct config *config, const char *directory, bool has_own_certificate)
{
    const char *host;
    puts("1. Install mcomp on each machine, open its ports, and run:\n");
    for (uint32_t cursor = 0; (host = init_next_host(config, &cursor));) {
        char target[CONFIG_HOST_BYTES + 2];
        snprintf(target, sizeof target, strchr(host, ':') ? "[%s]" : "%s", host);
        print_word("     scp -r ", directory);
        print_word("/machines/", host);
        print_word(" ", target);
        print_word(":\n     ssh -t ", host);
        print_word(" sudo mcomp-setup ", host);
        putchar('\n');
    }
    puts("\n2. Wait for the grid:\n");
    print_admin_command(config, directory, has_own_certificate);
    puts(config->copies > 1 ? " copies --wait 1h" : " status --timeout 1h");
}

static void print_production_steps(const struct config *config, const char *directory, const char *url,
                                   bool has_own_certificate)
{
    print_install_steps(config, directory, has_own_certificate);
    printf("\n3. Give your application %s/users/app, and from that directory:\n\n"
           "     export MCOMP_CA=$PWD/ca.crt MCOMP_CERT=$PWD/user.crt MCOMP_KEY=$PWD/user.key\n"
           "     export MCOMP_URL='%s'\n\n"
           "Keep %s secret, and back all of it up after each change: tls has the key that\n"
           "signs certificates, and mcomp.cfg has the users, rights and revocations.\n",
           directory, url, directory);
    if (has_own_certificate)
        puts("Your own certificate, an administrator's, is in ~/.config/mcomp.");
}

/* ---- the command ---- */

/** Calls init_export(), and warns if that creates a CA for an existing file, whose grid may be running with another. */
static enum mcomp_status export_directory(const struct cli *cli, const char *directory, const struct config *config,
                                          bool had_config, struct err *err)
{
    bool had_ca = access(config->security.ca, F_OK) == 0;
    enum mcomp_status code = init_export(directory, config, err);
    if (had_config && !had_ca && access(config->security.ca, F_OK) == 0)
        cli_message(
            cli,
            "warning: created a new CA, because %s/tls had none. If the grid already runs with TLS, do not apply "
            "these files, which would lock out all its clients: replace that directory with the original, and run "
            "this again",
            directory);
    return code;
}

/** Writes the text of a checked configuration and reports the result. */
static enum cli_exit save_config(const struct cli *cli, const struct init_settings *settings,
                                 const struct init_plan *plan, const struct config *config, const char *text)
{
    char advice[ERR_TEXT_BYTES], url[INIT_URL_BYTES];
    struct err err;
    bool to_stdout = strcmp(settings->output, "-") == 0, had_config = access(settings->output, F_OK) == 0;
    if (settings->production && init_check_export(settings->production, config, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (settings->production && mkdir(settings->production, 0700) != 0 && errno != EEXIST)
        return cli_quit(cli, CLI_FAILED, "cannot create %s: %s", settings->production, strerror(errno));
    if (!to_stdout && settings->force && back_up_file(cli, settings->output, COPY_SETTINGS_ADVICE, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (!to_stdout &&
        (settings->force ? output_file_write_text : create_file)(settings->output, text, CONFIG_MODE, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (settings->production && export_directory(cli, settings->production, config, had_config, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (settings->production)
        init_warn_outdated(cli, settings->production, config);
    bool has_own_certificate = settings->production && init_export_own_certificate(cli, settings->production, config);
    for (size_t i = 0; config_advice(config, i, advice); i++)
        cli_message(cli, "warning: %s", advice);
    if (strcmp(config->grid, PACKAGE_GRID) == 0)
        cli_message(cli, "warning: the Debian package's one-node grid is also named \"" PACKAGE_GRID
                         "\", so its data would be mistaken for this grid's: "
                         "choose another --name");
    init_format_url(config, url);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:s?, s:s, s:s}", "file", to_stdout ? NULL : settings->output,
                                                        "url", url, "text", text)));
    if (to_stdout) {
        fputs(text, stdout);
        return CLI_DONE;
    }
    print_summary(plan, config);
    if (settings->production)
        print_production_steps(config, settings->production, url, has_own_certificate);
    else
        print_next_steps(config, url);
    return CLI_DONE;
}

/** A new file for an existing CA admits all its certificates, so it needs --force. This then revokes the keys that were
 * replaced, as far as they are recorded. `config` was parsed from `*text`, and is parsed again. */
static enum mcomp_status revoke_replaced_keys(const struct cli *cli, const struct init_settings *settings,
                                              struct config *config, char **text, struct err *err)
{
    uint32_t count;
    if (!config->security.on || access(config->security.ca, F_OK) != 0)
        return MCOMP_OK;
    if (!settings->force)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s is from an earlier grid, whose revoked certificates a new file would admit again: put that "
                       "grid's mcomp.cfg back and use --rebuild, name a new directory, or accept that with --force",
                       config->security.ca);
    if (node_keys_revoke(config, true, text, &count, err) != MCOMP_OK)
        return err->code;
    cli_message(cli,
                "warning: %s is from an earlier grid, whose users, rights and revocations the new file lacks. It "
                "revokes %" PRIu32 " replaced certificates, and all others are valid again",
                config->security.ca, count);
    config_free(config);
    return config_parse(config, settings->output, *text, strlen(*text), NULL, err);
}

static enum cli_exit create_config(const struct cli *cli, const struct init_settings *settings, struct init_plan *plan)
{
    struct config config;
    struct err err;
    plan->grid = settings->name;
    plan->shared_snapshots = settings->shared_snapshots;
    plan->segment_size = settings->size;
    plan->is_production = settings->production != NULL;
    plan->durability = settings->durability != DURABILITY_NOT_GIVEN ? (enum init_durability)settings->durability
                       : plan->is_production                        ? INIT_TWO_COPIES_JOURNAL
                                                                    : INIT_JOURNAL_ALWAYS;
    if (settings->read_lease && settings->no_read_lease)
        return cli_quit(cli, CLI_USAGE, "--read-lease and --no-read-lease contradict each other: omit one");
    plan->read_lease = settings->read_lease;
    plan->trusted_network = settings->trusted_network;
    if (plan->read_lease && !init_plan_has_two_copies(plan))
        return cli_quit(cli, CLI_USAGE,
                        "--read-lease needs two copies: omit it, or use --durability two-copies-journal");
    if (check_settings(settings, &err) != MCOMP_OK ||
        init_plan_assign_nodes(plan, settings->hosts.items, settings->hosts.count, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "%s", err.text);
    if (!plan->is_production && !plan->trusted_network && !endpoint_is_loopback(&plan->node[0].address))
        return cli_quit(
            cli, CLI_USAGE,
            "without TLS, every machine that reaches %s could read and change all data: add --production DIR "
            "for TLS or, if you trust them all, --trusted-network",
            plan->node[0].address.text);
    char *text = format_config(plan);
    if (!text)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    enum cli_exit code;
    if (config_parse(&config, settings->output, text, strlen(text), NULL, &err) != MCOMP_OK)
        code = cli_quit(cli, CLI_USAGE, "nothing was written, because the file would be invalid: %s", err.text);
    else if (revoke_replaced_keys(cli, settings, &config, &text, &err) != MCOMP_OK)
        code = cli_fail_err(cli, &err);
    else
        code = save_config(cli, settings, plan, &config, text);
    config_free(&config);
    free(text);
    return code;
}

/** Updates a production directory from its mcomp.cfg. */
static enum cli_exit update_directory(const struct cli *cli, const struct init_settings *settings)
{
    char url[INIT_URL_BYTES];
    struct config config;
    struct err err;
    enum cli_exit code = CLI_DONE;
    if (config_load(&config, settings->output, NULL, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (export_directory(cli, settings->production, &config, true, &err) != MCOMP_OK) {
        code = cli_fail_err(cli, &err);
    } else if (cli->json) {
        init_format_url(&config, url);
        code = cli_json_done(cli, output_json(json_pack("{s:s, s:s}", "file", settings->output, "url", url)));
    } else {
        printf("Updated the directories of all machines and users from %s.\nThe grid needs:\n\n", settings->output);
        init_print_needs(&config);
    }
    if (code == CLI_DONE) {
        init_warn_outdated(cli, settings->production, &config);
        init_check_own_certificate(cli, &config);
    }
    config_free(&config);
    return code;
}

/* ---- rebuilding ---- */

struct rebuild {
    struct config old, moved;
    char *text; /* owned */
};

static enum mcomp_status parse_rebuilt(struct rebuild *self, struct err *err)
{
    config_free(&self->moved);
    return config_parse(&self->moved, self->old.path, self->text, strlen(self->text), NULL, err) == MCOMP_OK
               ? MCOMP_OK
               : err_wrap(err, err->code, "nothing was written, because the file would be invalid");
}

/** Reads mcomp.cfg, and changes its hosts in memory. */
static enum mcomp_status plan_rebuild(struct rebuild *self, const struct init_settings *settings, struct err *err)
{
    size_t bytes;
    FILE *copy = open_memstream(&self->text, &bytes);
    if (!copy)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status code = config_load_from(&self->old, settings->output, settings->output, copy, err);
    if (fclose(copy) != 0)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    if (code == MCOMP_OK && strlen(self->text) != bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s has a NUL byte in a comment: remove it", settings->output);
    if (code == MCOMP_OK)
        code = init_rebuild_move_machines(&self->old, settings->hosts.items, settings->hosts.count, &self->text, err);
    if (code == MCOMP_OK)
        code = parse_rebuilt(self, err);
    return code == MCOMP_OK ? init_check_layout(settings->production, &self->moved, err) : code;
}

static enum mcomp_status write_rebuilt(const struct cli *cli, struct rebuild *self, const char *directory,
                                       struct err *err)
{
    const char *host;
    if (init_rebuild_replace_keys(&self->old, &self->moved, &self->text, err) != MCOMP_OK ||
        parse_rebuilt(self, err) != MCOMP_OK || back_up_file(cli, self->old.path, "", err) != MCOMP_OK ||
        output_file_write_text(self->old.path, self->text, CONFIG_MODE, err) != MCOMP_OK)
        return err->code;
    for (uint32_t cursor = 0; (host = init_next_host(&self->old, &cursor));)
        init_remove_export(directory, host);
    return init_export(directory, &self->moved, err);
}

static enum cli_exit report_rebuilt(const struct cli *cli, const struct config *config, const char *directory)
{
    char url[INIT_URL_BYTES];
    bool has_own_certificate = init_export_own_certificate(cli, directory, config);
    init_warn_outdated(cli, directory, config);
    if (config_outside_addresses(config, 0))
        cli_message(cli, "warning: the outside addresses are unchanged: correct them, or route them to the new hosts");
    if (config->snapshot.shared)
        cli_message(cli, "warning: if the old grid still runs, this one must not share its %s",
                    config->snapshot.directory);
    init_format_url(config, url);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:s, s:s}", "file", config->path, "url", url)));
    printf("Wrote %s with the new hosts.%s\n\nThe grid needs:\n\n", config->path,
           config->security.on ? " The old machines' keys are revoked." : "");
    init_print_needs(config);
    puts("\nNext steps:\n");
    print_install_steps(config, directory, has_own_certificate);
    puts("\n3. Restore your newest snapshot, here FILE:\n");
    print_admin_command(config, directory, has_own_certificate);
    puts(" snapshot restore FILE");
    print_admin_command(config, directory, has_own_certificate);
    printf(" snapshot now\n\n4. Back up %s again, and give your applications this connection string:\n\n"
           "     export MCOMP_URL='%s'\n",
           directory, url);
    return CLI_DONE;
}

static enum cli_exit rebuild_directory(const struct cli *cli, const struct init_settings *settings)
{
    struct rebuild self = {0};
    struct err err;
    enum mcomp_status status = plan_rebuild(&self, settings, &err);
    enum cli_exit code = status == MCOMP_INVALID_ARGUMENT ? cli_quit(cli, CLI_USAGE, "%s", err.text)
                         : status != MCOMP_OK || write_rebuilt(cli, &self, settings->production, &err) != MCOMP_OK
                             ? cli_fail_err(cli, &err)
                             : report_rebuilt(cli, &self.moved, settings->production);
    config_free(&self.old);
    config_free(&self.moved);
    free(self.text);
    return code;
}

/* ---- arguments ---- */

/** Returns true for an IP address, with or without a port. */
static bool is_ip_address(const char *text)
{
    char host[CONFIG_HOST_BYTES];
    struct in6_addr address;
    snprintf(host, sizeof host, "%.*s", (int)strcspn(text, ":"), text);
    if (inet_pton(AF_INET, host, &address) == 1)
        return true;
    text += text[0] == '[';
    snprintf(host, sizeof host, "%.*s", (int)strcspn(text, "%]"), text);
    return inet_pton(AF_INET6, host, &address) == 1;
}

/** Checks the options that go with --production, and makes settings->output point to `path`, its mcomp.cfg. */
static enum cli_exit locate_production(const struct cli *cli, struct init_settings *settings, char path[PATH_MAX])
{
    if (settings->output != defaults.output)
        return cli_quit(cli, CLI_USAGE, "--production writes DIR/mcomp.cfg: omit --output");
    if (settings->trusted_network)
        return cli_quit(cli, CLI_USAGE, "--production uses TLS, and trusts no network: omit --trusted-network");
    if (!settings->production[0] || settings->production[0] == '-' || !is_printable(settings->production) ||
        snprintf(path, PATH_MAX, "%s/mcomp.cfg", settings->production) >= PATH_MAX)
        return cli_quit(cli, CLI_USAGE, "--production needs the name of a directory, as in --production lab");
    if (is_ip_address(settings->production) && access(settings->production, F_OK) != 0)
        return cli_quit(cli, CLI_USAGE, "--production needs a directory before the hosts, as in --production lab %s",
                        settings->production);
    settings->output = path;
    bool exists = access(path, F_OK) == 0 || errno == EACCES;
    bool uses_file = !settings->hosts.count || settings->rebuild;
    if (!uses_file && exists && !settings->force)
        return cli_quit(cli, CLI_FAILED,
                        "%s already exists: omit the hosts to use it, or replace it with --force. If its grid is "
                        "lost, use --rebuild",
                        path);
    if (settings->rebuild && !exists)
        return cli_quit(cli, CLI_USAGE, "%s does not exist: copy it from the backup, or omit --rebuild for a new grid",
                        path);
    if (!settings->hosts.count && !exists)
        return cli_quit(cli, CLI_USAGE, "%s does not exist: name the hosts of a new grid", path);
    if (uses_file && (settings->name != defaults.name || settings->size != defaults.size ||
                      settings->durability != defaults.durability || settings->shared_snapshots ||
                      settings->read_lease || settings->no_read_lease || settings->force))
        return cli_quit(cli, CLI_USAGE, "%s, all settings come from %s: edit it, and omit the other options",
                        settings->rebuild ? "with --rebuild" : "without hosts", path);
    return CLI_DONE;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    struct init_settings settings = *(const struct init_settings *)opaque;
    char path[PATH_MAX];
    if (cli->config_path && !cli->connect)
        return cli_quit(cli, CLI_USAGE, "--config names a file to read: name the file to write with --output");
    if (settings.rebuild && !settings.production)
        return cli_quit(cli, CLI_USAGE, "--rebuild needs the grid's directory: add --production DIR");
    enum cli_exit code = settings.production ? locate_production(cli, &settings, path) : CLI_DONE;
    if (code != CLI_DONE)
        return code;
    if (settings.rebuild)
        return rebuild_directory(cli, &settings);
    if (!settings.hosts.count)
        return settings.production ? update_directory(cli, &settings)
                                   : cli_quit(cli, CLI_USAGE, "HOST... is missing: name a host for each node");
    struct init_plan *plan = calloc(1, sizeof *plan);
    if (!plan)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    code = create_config(cli, &settings, plan);
    free(plan);
    return code;
}

const struct command command_init = {
    .name = "init",
    .without_grid = true,
    .summary = "write mcomp.cfg for a list of hosts",
    .description = "Write a checked configuration with one node for each HOST, and print how to\n"
                   "start the grid. Repeat a host to run several nodes on it. Contacts no host.\n"
                   "\n"
                   "Every grid takes periodic snapshots. --durability chooses what else it does:\n"
                   "  snapshots       nothing: a power cut loses the changes since the last one\n"
                   "  journal-1s      a power cut loses the last few seconds\n"
                   "  journal-always  a power cut loses nothing; each write waits for the disk;\n"
                   "                  the default\n"
                   "  two-copies      the grid survives the loss of a machine; needs three machines\n"
                   "  two-copies-journal\n"
                   "                  both of the last two; the default with --production",
    .examples = "  mcomp init --output trial.cfg localhost localhost localhost\n"
                "  mcomp init -o shop.cfg --trusted-network --size 16GiB db1 db2\n"
                "  mcomp init --production lab --name lab 10.0.0.1 10.0.0.2 10.0.0.3",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof(struct init_settings),
    .run = run,
};
