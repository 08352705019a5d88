/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp cert list and show: print each certificate's identity and expiry date, and whether the grid accepts it. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "cli/admin/cert_files.h"
#include "cli/commands.h"
#include "cli/output/output.h"

#define SOON_DAYS 30

struct show_settings {
    const char *file;
};

static const char *format_subject(const struct certificate_info *info, char text[IDENTITY_TEXT_BYTES])
{
    if (info->identity.role != IDENTITY_NONE)
        return identity_text(&info->identity, text);
    snprintf(text, IDENTITY_TEXT_BYTES, "%s", info->authority ? "authority" : "nobody");
    return text;
}

static const char *format_time(int64_t seconds, char text[CLOCK_TEXT_BYTES])
{
    return clock_format_utc(seconds > 0 ? (uint64_t)seconds * NS_PER_S : 0, text);
}

static int64_t days_left(const struct certificate_info *info)
{
    int64_t left = info->identity.not_after_s - (int64_t)(clock_utc_ns() / NS_PER_S);
    return left < 0 ? -1 : left / S_PER_DAY;
}

static json_t *certificate_json(const char *path, const struct certificate_info *info)
{
    char who[IDENTITY_TEXT_BYTES];
    return json_pack("{s:s, s:o, s:s, s:o, s:o, s:b, s:o, s:o, s:o, s:s}", "who", format_subject(info, who), "file",
                     output_json_text(path), "serial", info->identity.serial, "not_before",
                     output_json_number((uint64_t)info->not_before_s), "not_after",
                     output_json_number((uint64_t)info->identity.not_after_s), "sound", !info->problem[0], "problem",
                     output_json_text(info->problem), "names", output_json_text(info->names), "issuer",
                     output_json_text(info->issuer), "key", info->key);
}

/* ---- list ---- */

enum { COLUMN_WHO, COLUMN_UNTIL, COLUMN_DAYS, COLUMN_SERIAL, COLUMN_FILE, COLUMNS };

static const struct table_column columns[COLUMNS] = {
    [COLUMN_WHO] = {"WHO", false, 0},       [COLUMN_UNTIL] = {"UNTIL", false, 2}, [COLUMN_DAYS] = {"DAYS", true, 0},
    [COLUMN_SERIAL] = {"SERIAL", false, 1}, [COLUMN_FILE] = {"FILE", false, 0},
};

static bool fill_row(struct table *table, const struct cert_file *cert_file)
{
    char text[IDENTITY_TEXT_BYTES > CLOCK_TEXT_BYTES ? IDENTITY_TEXT_BYTES : CLOCK_TEXT_BYTES];
    struct table_cell *row = table_row(table);
    if (!row)
        return false;
    int64_t left = days_left(&cert_file->info);
    snprintf(row[COLUMN_WHO].text, TABLE_CELL_BYTES, "%s", format_subject(&cert_file->info, text));
    snprintf(row[COLUMN_UNTIL].text, TABLE_CELL_BYTES, "%.10s",
             format_time(cert_file->info.identity.not_after_s, text));
    if (left < 0)
        snprintf(row[COLUMN_DAYS].text, TABLE_CELL_BYTES, "ended");
    else
        snprintf(row[COLUMN_DAYS].text, TABLE_CELL_BYTES, "%" PRId64, left);
    row[COLUMN_DAYS].colour = left < 0 ? COLOUR_RED : left < SOON_DAYS ? COLOUR_YELLOW : NULL;
    snprintf(row[COLUMN_SERIAL].text, TABLE_CELL_BYTES, "%s", cert_file->info.identity.serial);
    snprintf(row[COLUMN_FILE].text, TABLE_CELL_BYTES, "%.*s", (int)TABLE_CELL_BYTES - 1, cert_file->path);
    row[COLUMN_FILE].colour = cert_file->info.problem[0] ? COLOUR_RED : NULL;
    return true;
}

/** Prints the table, followed by the full text of any problems. */
static enum cli_exit print_table(const struct cli *cli, const struct cert_file *cert_file, size_t count)
{
    struct table table = {.columns = columns, .column_count = COLUMNS};
    bool filled = true;
    for (size_t i = 0; i < count && filled; i++)
        filled = fill_row(&table, &cert_file[i]);
    if (!cli_print_table(cli, &table, filled))
        return CLI_FAILED;
    for (size_t i = 0; i < count; i++) {
        if (cert_file[i].info.problem[0])
            printf("%s: %s\n", OUTPUT_ESCAPED(cert_file[i].path), OUTPUT_ESCAPED(cert_file[i].info.problem));
    }
    return CLI_DONE;
}

static enum cli_exit run_list(const struct cli *cli, const void *unused UNUSED)
{
    struct config config;
    struct cert_file *cert_file = NULL;
    size_t count = 0;
    struct err err;
    enum cli_exit exit = CLI_DONE;
    if (config_load(&config, cli->config_path, NULL, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (cert_files_find(&config, &cert_file, &count, &err) != MCOMP_OK) {
        exit = cli_fail_err(cli, &err);
    } else if (cli->json) {
        json_t *array = json_array();
        for (size_t i = 0; i < count; i++)
            json_array_append_new(array, certificate_json(cert_file[i].path, &cert_file[i].info));
        exit = cli_json_done(cli, output_json(array));
    } else if (count == 0) {
        printf("There is no certificate next to %s: 'mcomp cert init' creates the first.\n", config.security.ca);
    } else {
        exit = print_table(cli, cert_file, count);
    }
    free(cert_file);
    config_free(&config);
    return exit;
}

const struct command command_cert_list = {
    .name = "cert list",
    .wants_file = true,
    .summary = "list certificates with their expiry dates and serial numbers",
    .description = "List the certificates in the CA's directory, those of the nodes, and your own,\n"
                   "if they are on this machine.",
    .examples = "  mcomp cert list\n"
                "  mcomp cert list --json | jq -r '.[] | select(.sound | not) | .problem'",
    .run = run_list,
};

/* ---- show ---- */

static void print_certificate(const char *path, const struct certificate_info *info)
{
    char who[IDENTITY_TEXT_BYTES], from[CLOCK_TEXT_BYTES], to[CLOCK_TEXT_BYTES];
    printf("file     %s\n", path);
    printf("who      %s%s%s\n", format_subject(info, who), info->identity.grid[0] ? " of grid " : "",
           info->identity.grid);
    printf("valid    %s to %s\n", format_time(info->not_before_s, from), format_time(info->identity.not_after_s, to));
    printf("serial   %s\n", info->identity.serial);
    printf("key      %s\n", info->key);
    printf("issuer   %s\n", info->issuer);
    if (info->names[0])
        printf("names    %s\n", info->names);
    printf("the grid %s%s\n", info->problem[0] ? "refuses it: " : "takes it", info->problem);
}

static enum cli_exit run_show(const struct cli *cli, const void *opaque)
{
    const struct show_settings *settings = opaque;
    struct config config;
    struct certificate_info info;
    struct err err;
    if (config_load_client(&config, cli->config_path, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum mcomp_status code = cert_files_inspect(&config, settings->file, &info, &err);
    config_free(&config);
    if (code != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum cli_exit exit = info.problem[0] ? CLI_FAILED : CLI_DONE;
    if (cli->json)
        return cli_json_done(cli, output_json(certificate_json(settings->file, &info))) == CLI_DONE ? exit : CLI_FAILED;
    print_certificate(settings->file, &info);
    return exit;
}

static const struct arg_spec show_operands[] = {
    {.name = "FILE",
     .kind = ARG_FILE,
     .offset = offsetof(struct show_settings, file),
     .help = "the certificate, in PEM form"},
};

const struct command command_cert_show = {
    .name = "cert show",
    .wants_file = true,
    .summary = "show what a certificate is valid for",
    .description = "Print a certificate's details, and whether the grid accepts it. Exit 1 if not.\n"
                   "Certificates of other tools can be checked like this before they are used.",
    .examples = "  mcomp cert show tls/user-ana.crt\n"
                "  mcomp cert show ~/.config/mcomp/demo.crt",
    .operands = ARG_TABLE(show_operands),
    .settings_bytes = sizeof(struct show_settings),
    .run = run_show,
};
