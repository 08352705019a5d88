/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp cert list, show: who has a certificate, until when, and whether the grid takes it. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "cli/admin/cert_files.h"
#include "cli/commands.h"
#include "cli/output/output.h"

#define NS_OF_S 1000000000u
#define DAY_S 86400
#define SOON_DAYS 30

struct show_settings {
    const char *file;
};

static const char *who_of(const struct issue_facts *facts, char text[IDENTITY_TEXT_BYTES])
{
    if (facts->identity.role != IDENTITY_NONE)
        return identity_text(&facts->identity, text);
    snprintf(text, IDENTITY_TEXT_BYTES, "%s", facts->authority ? "authority" : "nobody");
    return text;
}

static const char *time_of(int64_t seconds, char text[CLOCK_TEXT_BYTES])
{
    return clock_format_utc(seconds > 0 ? (uint64_t)seconds * NS_OF_S : 0, text);
}

static int64_t days_left(const struct issue_facts *facts)
{
    int64_t left = facts->identity.not_after_s - (int64_t)(clock_utc_ns() / NS_OF_S);
    return left < 0 ? -1 : left / DAY_S;
}

static json_t *facts_json(const char *path, const struct issue_facts *facts)
{
    char who[IDENTITY_TEXT_BYTES];
    return json_pack("{s:s, s:o, s:s, s:o, s:o, s:b, s:o, s:o, s:o, s:s}", "who", who_of(facts, who), "file", output_json_text(path), "serial",
                     facts->identity.serial, "not_before", output_json_number((uint64_t)facts->not_before_s), "not_after",
                     output_json_number((uint64_t)facts->identity.not_after_s), "sound",
                     !facts->problem[0], "problem", output_json_text(facts->problem), "names", output_json_text(facts->names), "issuer",
                     output_json_text(facts->issuer), "key", facts->key);
}

/* ---- list ---- */

enum { COLUMN_WHO, COLUMN_UNTIL, COLUMN_DAYS, COLUMN_SERIAL, COLUMN_FILE, COLUMNS };

static const struct table_column columns[COLUMNS] = {
    [COLUMN_WHO] = {"WHO", false, 0},       [COLUMN_UNTIL] = {"UNTIL", false, 2}, [COLUMN_DAYS] = {"DAYS", true, 0},
    [COLUMN_SERIAL] = {"SERIAL", false, 1}, [COLUMN_FILE] = {"FILE", false, 0},
};

static bool fill_row(struct table *table, const struct cert_found *found)
{
    char text[IDENTITY_TEXT_BYTES > CLOCK_TEXT_BYTES ? IDENTITY_TEXT_BYTES : CLOCK_TEXT_BYTES];
    struct table_cell *row = table_row(table);
    if (!row)
        return false;
    int64_t left = days_left(&found->facts);
    snprintf(row[COLUMN_WHO].text, TABLE_CELL_BYTES, "%s", who_of(&found->facts, text));
    snprintf(row[COLUMN_UNTIL].text, TABLE_CELL_BYTES, "%.10s", time_of(found->facts.identity.not_after_s, text));
    if (left < 0)
        snprintf(row[COLUMN_DAYS].text, TABLE_CELL_BYTES, "ended");
    else
        snprintf(row[COLUMN_DAYS].text, TABLE_CELL_BYTES, "%" PRId64, left);
    row[COLUMN_DAYS].colour = left < 0 ? COLOUR_RED : left < SOON_DAYS ? COLOUR_YELLOW : NULL;
    snprintf(row[COLUMN_SERIAL].text, TABLE_CELL_BYTES, "%s", found->facts.identity.serial);
    snprintf(row[COLUMN_FILE].text, TABLE_CELL_BYTES, "%.*s", (int)TABLE_CELL_BYTES - 1, found->path);
    row[COLUMN_FILE].colour = found->facts.problem[0] ? COLOUR_RED : NULL;
    return true;
}

/** The table, and below it what is wrong with certificates, in full. */
static enum cli_exit print_table(const struct cli *cli, const struct cert_found *found, size_t count)
{
    struct table table = {.columns = columns, .column_count = COLUMNS};
    bool filled = true;
    for (size_t i = 0; i < count && filled; i++)
        filled = fill_row(&table, &found[i]);
    if (!cli_print_table(cli, &table, filled))
        return CLI_FAILED;
    for (size_t i = 0; i < count; i++) {
        if (found[i].facts.problem[0])
            printf("%s: %s\n", OUTPUT_ESCAPED(found[i].path), OUTPUT_ESCAPED(found[i].facts.problem));
    }
    return CLI_DONE;
}

static enum cli_exit list(const struct cli *cli, const void *unused UNUSED)
{
    struct config config;
    struct cert_found *found = NULL;
    size_t count = 0;
    struct err err;
    enum cli_exit exit = CLI_DONE;
    if (config_load(&config, cli->config_path, NULL, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (cert_files_find(&config, &found, &count, &err) != MCOMP_OK) {
        exit = cli_fail_err(cli, &err);
    } else if (cli->json) {
        json_t *array = json_array();
        for (size_t i = 0; i < count; i++)
            json_array_append_new(array, facts_json(found[i].path, &found[i].facts));
        exit = cli_json_done(cli, output_json(array));
    } else if (count == 0) {
        printf("There is no certificate beside %s: 'mcomp cert init' makes the first.\n", config.security.ca);
    } else {
        exit = print_table(cli, found, count);
    }
    free(found);
    config_free(&config);
    return exit;
}

const struct command command_cert_list = {
    .name = "cert list",
    .wants_file = true,
    .summary = "list certificates with their expiry dates and serial numbers",
    .description = "List the certificates beside the authority's, those of the nodes, and one's own,\n"
                   "as far as they are on this machine.",
    .examples = "  mcomp cert list\n"
                "  mcomp cert list --json | jq -r '.[] | select(.sound | not) | .problem'",
    .run = list,
};

/* ---- show ---- */

static void print_facts(const char *path, const struct issue_facts *facts)
{
    char who[IDENTITY_TEXT_BYTES], from[CLOCK_TEXT_BYTES], to[CLOCK_TEXT_BYTES];
    printf("file     %s\n", path);
    printf("who      %s%s%s\n", who_of(facts, who), facts->identity.grid[0] ? " of grid " : "", facts->identity.grid);
    printf("valid    %s to %s\n", time_of(facts->not_before_s, from), time_of(facts->identity.not_after_s, to));
    printf("serial   %s\n", facts->identity.serial);
    printf("key      %s\n", facts->key);
    printf("issuer   %s\n", facts->issuer);
    if (facts->names[0])
        printf("names    %s\n", facts->names);
    printf("the grid %s%s\n", facts->problem[0] ? "refuses it: " : "takes it", facts->problem);
}

static enum cli_exit show(const struct cli *cli, const void *opaque)
{
    const struct show_settings *settings = opaque;
    struct config config;
    struct issue_facts facts;
    struct err err;
    if (config_load_client(&config, cli->config_path, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum mcomp_status code = issue_look(settings->file, config.security.ca, config.grid, &facts, &err);
    config_free(&config);
    if (code != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum cli_exit exit = facts.problem[0] ? CLI_FAILED : CLI_DONE;
    if (cli->json)
        return cli_json_done(cli, output_json(facts_json(settings->file, &facts))) == CLI_DONE ? exit : CLI_FAILED;
    print_facts(settings->file, &facts);
    return exit;
}

static const struct arg_spec show_operands[] = {
    {.name = "FILE", .kind = ARG_FILE, .offset = offsetof(struct show_settings, file), .help = "the certificate, in PEM form"},
};

const struct command command_cert_show = {
    .name = "cert show",
    .wants_file = true,
    .summary = "show what a certificate is valid for",
    .description = "Print what a certificate says, and whether the grid takes it. Exit 1 if not.\n"
                   "Certificates of other tools can be checked like this before they are used.",
    .examples = "  mcomp cert show tls/user-ana.crt\n"
                "  mcomp cert show ~/.config/mcomp/demo.crt",
    .operands = ARG_TABLE(show_operands),
    .settings_bytes = sizeof(struct show_settings),
    .run = show,
};
