/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp init: writes a checked mcomp.cfg for a list of hosts, and prints how to start the grid. */
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/units.h"
#include "cli/admin/init_plan.h"
#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/output/output.h"

#define CONFIG_MODE 0644
#define PACKAGE_GRID "main" /* the one-node grid that the Debian package starts */
#define MIB (UINT64_C(1) << 20)
#define URL_ADDRESSES_MAX 3u
#define URL_BYTES 4096u /* enough for these addresses, percent-encoded, and the grid's name */

struct init_settings {
    struct arg_list hosts;
    const char *name, *output;
    uint64_t size;
    unsigned durability;
    bool force;
};

static const struct init_settings defaults = {
    .name = "default", .output = "mcomp.cfg", .size = UINT64_C(256) << 20, .durability = INIT_SNAPSHOTS};

static const struct arg_spec options[] = {
    {.name = "durability",
     .kind = ARG_CHOICE,
     .value = INIT_DURABILITY_NAMES,
     .offset = offsetof(struct init_settings, durability),
     .help = "what protects the data; default snapshots"},
    {.name = "size",
     .kind = ARG_BYTES,
     .value = "SIZE",
     .offset = offsetof(struct init_settings, size),
     .help = "memory that each node contributes; default 256MiB"},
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

static enum mcomp_status replace_file(const char *path, const char *text, struct err *err)
{
    struct output_file file;
    enum mcomp_status status = output_file_open(&file, path, strlen(text), CONFIG_MODE, err);
    if (status != MCOMP_OK)
        return status;
    status =
        dprintf(file.fd, "%s", text) < 0 ? err_sys(err, errno, "cannot write %s", path) : output_file_sync(&file, err);
    if (status == MCOMP_OK)
        return output_file_commit(&file, err);
    output_file_discard(&file);
    return status;
}

/** Like replace_file(), but fails if the path exists. */
static enum mcomp_status create_file(const char *path, const char *text, struct err *err)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, CONFIG_MODE);
    if (fd < 0 && errno == EEXIST)
        return err_set(err, MCOMP_ALREADY_EXISTS,
                       "%s already exists: choose another file with --output, or replace it with --force", path);
    if (fd < 0)
        return err_sys(err, errno, "cannot create %s", path);
    close(fd);
    enum mcomp_status status = replace_file(path, text, err);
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

/** Copies the file that --force is about to replace, and reports the copy's name. Does nothing unless `path` is a
 *  regular file with content. */
static enum mcomp_status back_up_file(const struct cli *cli, const char *path, struct err *err)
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
        cli_message(
            cli,
            "kept the old file as %s: copy the settings that you still need from it, such as security and user sections",
            backup);
    else if (to >= 0)
        unlink(backup);
    return status;
}

/* ---- next steps ---- */

/** Returns an upper bound of one server's use of /dev/shm, in MiB. The terms are those under "Memory" in
 *  docs/run/install.md. */
static uint64_t estimate_shared_memory_mib(const struct config *config)
{
    uint64_t threads = config->server.io_threads + config->server.workers, long_transactions = 64 * MIB;
    uint64_t metadata = config->segment_size / 128 + 35 * MIB + threads * config->server.max_message;
    return (config->segment_size + metadata + config->snapshot.preserve_limit + long_transactions + MIB - 1) / MIB;
}

/** Prints the ports of the processes at one host name, and the size of /dev/shm that they need. */
static void print_machine_needs(const struct init_plan *plan, const struct config *config,
                                const struct config_endpoint *machine)
{
    uint64_t servers = 0;
    printf("     %s: TCP ports", machine->host);
    for (const struct config_node *node = plan->node; node < plan->node + plan->nodes; node++) {
        if (strcmp(node->address.host, machine->host) == 0)
            printf("%s %u, %u", servers++ ? "," : "", node->address.port, node->snapshot_address.port);
        if (strcmp(node->second_address.host, machine->host) == 0)
            printf("%s %u, %u", servers++ ? "," : "", node->second_address.port, node->second_snapshot_address.port);
    }
    printf("; up to %" PRIu64 " MiB in /dev/shm\n", servers * estimate_shared_memory_mib(config));
}

static void print_needs(const struct init_plan *plan, const struct config *config)
{
    for (uint32_t i = 0; i < plan->nodes; i++) {
        uint32_t first = 0;
        while (strcmp(plan->node[first].address.host, plan->node[i].address.host) != 0)
            first++;
        if (first == i)
            print_machine_needs(plan, config, &plan->node[i].address);
    }
}

/** Prints a command and its --config option, with the path quoted for a shell if necessary. */
static void print_command(const char *program, const char *path)
{
    bool is_plain = path[strspn(path, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-+./")] == 0;
    printf("     %s --config %s", program, is_plain ? "" : "'");
    for (; *path; path++) {
        if (*path == '\'')
            fputs("'\\''", stdout);
        else
            putchar(*path);
    }
    fputs(is_plain ? "" : "'", stdout);
}

static void print_local_start(const struct init_plan *plan, const char *path)
{
    static const char *const programs[] = {"mcompd", "mcomp-snapd"};
    puts("1. Start the servers and snapshot processes:\n");
    for (size_t program = 0; program < sizeof programs / sizeof *programs; program++) {
        for (uint32_t i = 0; i < plan->nodes; i++) {
            print_command(programs[program], path);
            printf(" --node %u &\n", i);
        }
        for (uint32_t i = 0; init_plan_has_two_copies(plan) && i < plan->nodes; i++) {
            print_command(programs[program], path);
            printf(" --node %u --second &\n", i);
        }
    }
}

static void print_machine_start(const struct init_plan *plan, const struct config_endpoint *machine)
{
    printf("\n   On %s:\n", machine->host);
    for (uint32_t i = 0; i < plan->nodes; i++) {
        if (init_is_same_machine(&plan->node[i].address, machine))
            printf("     sudo systemctl enable --now mcompd@%u mcomp-snapd@%u\n", i, i);
    }
    for (uint32_t i = 0; i < plan->nodes; i++) {
        if (init_is_same_machine(&plan->node[i].second_address, machine))
            printf("     sudo systemctl enable --now mcompd-second@%u mcomp-snapd-second@%u\n", i, i);
    }
}

static void print_remote_start(const struct init_plan *plan, const struct config *config)
{
    puts("1. On every new machine, install the mcomp package. It starts a one-node grid,\n"
         "   so stop that and delete its data:\n\n"
         "     sudo systemctl disable --now mcompd mcomp-snapd\n"
         "     sudo -u mcomp mcompd --config /etc/mcomp/mcomp.cfg --reset\n\n"
         "2. Copy the file to /etc/mcomp/mcomp.cfg on every machine. Open its ports to\n"
         "   the other machines and to clients only: anyone who can connect has full\n"
         "   access until you set up TLS (see 'mcomp help cert init'). If /dev/shm is\n"
         "   too small, run 'sudo mount -o remount,size=SIZE /dev/shm', and add that size\n"
         "   to /etc/fstab.\n");
    print_needs(plan, config);
    puts("\n3. Start the servers and snapshot processes.");
    for (uint32_t i = 0; i < plan->nodes; i++) {
        if (init_is_first_on_machine(plan, i))
            print_machine_start(plan, &plan->node[i].address);
    }
}

/** Formats a connection string with the first few nodes. A client learns the other addresses from these. */
static void format_url(const struct config *config, char url[URL_BYTES])
{
    char *end = stpcpy(url, "mcomp://");
    for (uint32_t i = 0; i < config->nodes && i < URL_ADDRESSES_MAX; i++) {
        if (i > 0)
            *end++ = ',';
        for (const char *c = config->node[i].address.text; *c; c++) {
            if (strchr("%#&@?,'", *c)) /* possible in the zone of an IPv6 address */
                end += snprintf(end, sizeof "%00", "%%%02X", (unsigned char)*c);
            else
                *end++ = *c;
        }
    }
    snprintf(end, URL_BYTES - (size_t)(end - url), "/%s", config->grid);
}

static void print_next_steps(const struct init_plan *plan, const struct config *config, const char *path,
                             const char *url)
{
    char size[UNITS_TEXT_BYTES];
    bool is_local = init_is_loopback(&plan->node[0].address);
    printf("Wrote %s: grid \"%s\", %u node%s of %s.\n%s\n", path, config->grid, config->nodes,
           config->nodes == 1 ? "" : "s", units_format_bytes(config->segment_size, size),
           init_plan_describe_durability(plan));
    if (config->journal.mode != CONFIG_JOURNAL_OFF)
        printf("Each %s journal needs %s of disk space.\n", config->copies > 1 ? "server's" : "node's",
               units_format_bytes(config->journal.bytes, size));
    if (!is_local && plan->durability != INIT_TWO_COPIES_JOURNAL)
        puts("For production, use --durability two-copies-journal, with at least three machines.");
    if (is_local) {
        puts("\nThe grid needs:\n");
        print_needs(plan, config);
    }
    puts("\nNext steps:\n");
    if (is_local)
        print_local_start(plan, path);
    else
        print_remote_start(plan, config);
    printf("\n%d. When all have started, check the grid:\n\n", is_local ? 2 : 4);
    print_command("mcomp", path);
    printf(" doctor\n\n%d. Give clients the file, or this connection string:\n\n     export MCOMP_URL='%s'\n",
           is_local ? 3 : 5, url);
}

/* ---- the command ---- */

/** Writes the text of a checked configuration and reports the result. */
static enum cli_exit save_config(const struct cli *cli, const struct init_settings *settings,
                                 const struct init_plan *plan, const struct config *config, const char *text)
{
    char advice[ERR_TEXT_BYTES], url[URL_BYTES];
    struct err err;
    bool to_stdout = strcmp(settings->output, "-") == 0;
    if (!to_stdout && settings->force && back_up_file(cli, settings->output, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (!to_stdout && (settings->force ? replace_file : create_file)(settings->output, text, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    for (size_t i = 0; config_advice(config, i, advice); i++)
        cli_message(cli, "warning: %s", advice);
    if (strcmp(config->grid, PACKAGE_GRID) == 0)
        cli_message(cli, "warning: the Debian package's one-node grid is also named \"" PACKAGE_GRID
                         "\", so its data would be mistaken for this grid's: "
                         "choose another --name");
    format_url(config, url);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:s?, s:s, s:s}", "file", to_stdout ? NULL : settings->output,
                                                        "url", url, "text", text)));
    if (to_stdout)
        fputs(text, stdout);
    else
        print_next_steps(plan, config, settings->output, url);
    return CLI_DONE;
}

static enum cli_exit create_config(const struct cli *cli, const struct init_settings *settings, struct init_plan *plan)
{
    struct config config;
    struct err err;
    plan->grid = settings->name;
    plan->segment_size = settings->size;
    plan->durability = (enum init_durability)settings->durability;
    if (check_settings(settings, &err) != MCOMP_OK ||
        init_plan_assign_nodes(plan, settings->hosts.items, settings->hosts.count, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "%s", err.text);
    char *text = format_config(plan);
    if (!text)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    enum cli_exit code;
    if (config_parse(&config, settings->output, text, strlen(text), NULL, &err) == MCOMP_OK)
        code = save_config(cli, settings, plan, &config, text);
    else
        code = cli_quit(cli, CLI_USAGE, "nothing was written, because the file would be invalid: %s", err.text);
    config_free(&config);
    free(text);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *settings)
{
    if (cli->config_path && !cli->connect)
        return cli_quit(cli, CLI_USAGE, "--config names a file to read: name the file to write with --output");
    struct init_plan *plan = calloc(1, sizeof *plan);
    if (!plan)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    enum cli_exit code = create_config(cli, settings, plan);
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
                   "  journal-always  a power cut loses nothing; each write waits for the disk\n"
                   "  two-copies      the grid survives the loss of a machine; needs three machines\n"
                   "  two-copies-journal\n"
                   "                  both of the last two; recommended for production",
    .examples = "  mcomp init --output trial.cfg localhost localhost localhost\n"
                "  mcomp init -o shop.cfg --durability journal-1s --size 16GiB db1 db2\n"
                "  mcomp init -o - --durability two-copies-journal 10.0.0.1 10.0.0.2 10.0.0.3",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof(struct init_settings),
    .run = run,
};
