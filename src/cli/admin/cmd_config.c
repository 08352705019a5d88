/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp config check: what a configuration means, or all that is wrong with it. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/admin/rollback.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "config/addresses.h"
#include "config/config.h"
#include "config/endpoint.h"
#include "config/exposure.h"
#include "config/patterns.h"
#include "storage/segment/segment.h"

struct config_settings {
    const char *file, *installed, *listen;
};

static const struct arg_spec options[] = {
    {.name = "replaces", .kind = ARG_FILE, .value = "FILE", .offset = offsetof(struct config_settings, installed),
     .help = "fail if the file would undo a revocation or a\nchange of machines in this installed one"},
    {.name = "listen", .kind = ARG_TEXT, .value = "HOST:PORT", .offset = offsetof(struct config_settings, listen),
     .help = "check for servers that are started with this option"},
};

static const struct arg_spec operands[] = {
    {.name = "FILE", .optional = true, .kind = ARG_FILE, .offset = offsetof(struct config_settings, file),
     .help = "check this file instead of the one from --config"},
};

static json_t *nodes_json(const struct config *config, uint32_t first, uint32_t end)
{
    json_t *nodes = json_array();
    for (uint32_t i = first; i < end; i++) {
        const struct config_node *node = &config->node[i];
        json_t *snapshot = node->snapshot_address.host[0] ? output_json_text(node->snapshot_address.text) : json_null();
        json_t *object = json_pack("{s:i, s:o, s:o}", "node", (int)i, "address", output_json_text(node->address.text), "snapshot_address", snapshot);
        if (config->copies > 1) {
            json_object_set_new(object, "second_address", output_json_text(node->second_address.text));
            json_object_set_new(object, "second_snapshot_address",
                                node->second_snapshot_address.host[0] ? output_json_text(node->second_snapshot_address.text) : json_null());
        }
        const struct config_node *outside = config_outside_addresses(config, i);
        for (enum config_process process = 0; outside && process < CONFIG_PROCESSES; process++) {
            char key[64];
            snprintf(key, sizeof key, "outside_%s", config_address_keys[process]);
            if (config_endpoint_of(outside, process)->port)
                json_object_set_new(object, key, output_json_text(config_endpoint_of(outside, process)->text));
        }
        json_array_append_new(nodes, object);
    }
    return nodes;
}

static json_t *ranges_json(const struct config_ranges *ranges)
{
    json_t *array = json_array();
    for (size_t i = 0; i < ranges->count; i++)
        json_array_append_new(array, json_pack("{s:o, s:o}", "from", output_json_number(ranges->item[i].from), "to", output_json_number(ranges->item[i].to)));
    return array;
}

static json_t *patterns_json(const struct config_patterns *patterns)
{
    char text[PATTERN_TEXT_BYTES];
    json_t *array = json_array();
    for (size_t i = 0; i < patterns->count; i++)
        json_array_append_new(array, json_string(patterns_format(&patterns->item[i], text)));
    return array;
}

static json_t *users_json(const struct config *config)
{
    json_t *users = json_array();
    for (size_t i = 0; i < config->users; i++) {
        const struct config_user *user = &config->user[i];
        json_t *object = json_pack("{s:s, s:o, s:o, s:b, s:b, s:s?}", "name", user->name, "read", ranges_json(&user->read), "write", ranges_json(&user->write),
                                   "snapshots", user->snapshots, "monitor", user->monitor, "serial", user->serial[0] ? user->serial : NULL);
        if (user->names.count) {
            json_object_set_new(object, "names", patterns_json(&user->names));
            json_object_set_new(object, "quota", user->quota == CONFIG_QUOTA_ALL ? json_null() : output_json_number(user->quota));
            json_object_set_new(object, "max_names", output_json_number(user->max_names));
        }
        if (user->read_names.count)
            json_object_set_new(object, "read_names", patterns_json(&user->read_names));
        json_array_append_new(users, object);
    }
    return users;
}

static json_t *advice_json(const struct config *config)
{
    char text[ERR_TEXT_BYTES];
    json_t *advice = json_array();
    for (size_t i = 0; config_advice(config, i, text); i++)
        json_array_append_new(advice, output_json_text(text));
    return advice;
}

static json_t *value_json(const struct config_value *value)
{
    if (value->text)
        return output_json_text(value->text);
    return value->is_flag ? json_boolean(value->number) : output_json_number(value->number);
}

static json_t *config_json(const struct config *config)
{
    json_t *object = json_pack("{s:b, s:o, s:o}", "valid", 1, "file", output_json_text(config->path), "grid_size",
                               output_json_number(config_grid_bytes(config)));
    struct config_value value;
    for (size_t i = 0; config_value(config, i, &value); i++) {
        char name[64];
        snprintf(name, sizeof name, "%s%s", value.name, value.is_time ? "_ns" : "");
        if (value.section[0] && !json_object_get(object, value.section))
            json_object_set_new(object, value.section, json_object());
        json_object_set_new(value.section[0] ? json_object_get(object, value.section) : object, name, value_json(&value));
    }
    if (!config->security.on)
        json_object_set_new(object, "security", json_null());
    json_object_set_new(object, "users", users_json(config));
    json_object_set_new(object, "nodes", nodes_json(config, 0, config->nodes));
    if (config_listed_nodes(config) > config->nodes)
        json_object_set_new(object, "added_nodes", nodes_json(config, config->nodes, config_listed_nodes(config)));
    json_object_set_new(object, "warnings", advice_json(config));
    return object;
}

/** {"valid": false, "problems": [each line]}. Changes problems. */
static json_t *problems_json(char *problems)
{
    json_t *array = json_array();
    for (char *line = problems; *line;) {
        size_t length = strcspn(line, "\n");
        char *next = line + length + (line[length] == '\n');
        line[length] = 0;
        json_array_append_new(array, output_json_text(line));
        line = next;
    }
    return json_pack("{s:b, s:o}", "valid", 0, "problems", array);
}

/** Where a command's result and the problems of the file are collected. */
struct texts {
    FILE *result, *problems;
    char *result_text, *problems_text; /* owned */
};

static enum cli_exit fail(const struct cli *cli, struct texts *texts, const struct err *err)
{
    if (texts->problems_text[0])
        fputs(texts->problems_text, stderr);
    else
        cli_message(cli, "%s", err->text);
    if (cli->json)
        (void)cli_json_done(cli, output_json(problems_json(texts->problems_text[0] ? texts->problems_text : (char *)err->text)));
    return CLI_FAILED;
}

/** Fails if a segment on this machine has a redo record that a server of 0.9 would apply to newer data. An upgrade triggers that, since it makes backups
 *  take over. Skips the segments that this user cannot read. */
static enum mcomp_status check_backups(const struct config *config, struct err *err)
{
    for (uint32_t i = 0; config->copies > 1 && i < 2 * config_listed_nodes(config); i++) {
        struct segment_found found;
        if (segment_find(config->grid, i / 2 | (i % 2 ? SEGMENT_SECOND : 0), &found, NULL) == MCOMP_OK && found.has_stale_redo)
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "this machine's backup of node %" PRIu32 " holds an old write, which version 0.9 would apply to newer data when it takes over. "
                           "Before you upgrade or restart any machine, run share/mcomp/prepare-upgrade.sh from the new package or tarball as root "
                           "on all of them: see \"Upgrading\" in docs/run/upgrade.md",
                           i / 2);
    }
    return MCOMP_OK;
}

static enum cli_exit check(const struct cli *cli, const char *path, const char *installed, const struct config_endpoint *listen_at, struct texts *texts)
{
    struct config config = {0};
    struct err err;
    enum mcomp_status status = config_load_strictly(&config, path, texts->problems, &err);
    if (status == MCOMP_OK && installed)
        status = rollback_check_file(installed, &config, &err);
    if (status == MCOMP_OK)
        status = exposure_check(&config, listen_at, &err);
    if (status == MCOMP_OK)
        status = check_backups(&config, &err);
    char advice[ERR_TEXT_BYTES];
    if (status == MCOMP_OK && !cli->json)
        config_print(&config, texts->result);
    for (size_t i = 0; status == MCOMP_OK && !cli->json && config_advice(&config, i, advice); i++)
        cli_message(cli, "warning: %s", advice);
    enum cli_exit code = CLI_DONE;
    if (fflush(texts->problems) != 0 || fflush(texts->result) != 0) {
        cli_message(cli, "out of memory");
        code = CLI_FAILED;
    } else if (status != MCOMP_OK) {
        code = fail(cli, texts, &err);
    } else if (cli->json) {
        code = cli_json_done(cli, output_json(config_json(&config)));
    } else {
        fputs(texts->result_text, stdout);
    }
    config_free(&config);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct config_settings *settings = opaque;
    const char *path = settings->file ? settings->file : cli->config_path;
    if (settings->file && cli->config_path)
        return cli_quit(cli, CLI_USAGE, "both FILE and --config name a file: give one");
    struct config_endpoint listen_at;
    struct err err;
    if (settings->listen && endpoint_parse_listen(&listen_at, settings->listen, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "--listen: %s", err.text);
    size_t result_bytes, problems_bytes;
    struct texts texts = {0};
    texts.result = open_memstream(&texts.result_text, &result_bytes);
    texts.problems = open_memstream(&texts.problems_text, &problems_bytes);
    enum cli_exit code = CLI_FAILED;
    if (texts.result && texts.problems)
        code = check(cli, path, settings->installed, settings->listen ? &listen_at : NULL, &texts);
    else
        cli_message(cli, "out of memory");
    if (texts.result)
        fclose(texts.result);
    if (texts.problems)
        fclose(texts.problems);
    free(texts.result_text);
    free(texts.problems_text);
    return code;
}

const struct command command_config_check = {
    .name = "config check",
    .wants_file = true,
    .summary = "show the configuration in effect, or its errors",
    .description = "Read the configuration and print all values in effect, or report every error in\n"
                   "it with file, line and remedy, and exit 1. Does not contact any node.",
    .examples = "  mcomp config check\n"
                "  mcomp config check new.cfg\n"
                "  mcomp --json config check | jq .grid_size",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct config_settings),
    .run = run,
};
