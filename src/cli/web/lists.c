/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/lists.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "cli/web/command.h"

#define LINES_BYTES_MAX 262144u /* output limit for commands that print one document per line */
#define BYTES_MAX (64u << 20)   /* output limit for commands that print a single document */
#define TIMEOUT_MS 20000u
#define DOCTOR_TIMEOUT_MS 100000u  /* its checks wait in turn for each node that is slow or down */
#define CHANGE_TIMEOUT_MS 7200000u /* restoring a large grid is slow, and must not be interrupted */
#define FAILURE "{\"error\""       /* start of an error document in --json output */

static const struct list_endpoint lists[] = {
    {.path = "/api/doctor", .word = {"doctor"}, .cache_ms = 10000, .timeout_ms = DOCTOR_TIMEOUT_MS},
    {.path = "/api/clients", .word = {"clients"}, .cache_ms = 2000},
    {.path = "/api/status",
     .word = {"status"},
     .kept_members = " node state copies journal disks join_text migration ",
     .cache_ms = 2000},
    {.path = "/api/snapshots", .word = {"snapshot", "list"}, .cache_ms = 5000},
    {.path = "/api/dict", .word = {"dict", "list"}, .operand = {"name"}, .has_lines = true, .cache_ms = 2000},
    {.path = "/api/entry", .word = {"dict", "get"}, .operand = {"name", "key"}, .cache_ms = 1000},
    {.path = "/api/jobs", .word = {"jobs", "list"}, .operand = {"name"}, .has_lines = true, .cache_ms = 1000},
    {.path = "/api/log",
     .word = {"log", "list"},
     .operand = {"name", "after"},
     .option = "--after",
     .has_lines = true,
     .cache_ms = 1000},
    {.path = "/api/log-status", .word = {"log", "status"}, .operand = {"name"}, .cache_ms = 1000},
    {.path = "/api/lock", .word = {"lock", "list"}, .operand = {"name"}, .cache_ms = 1000},
    {.path = "/api/snapshot", .word = {"snapshot", "now"}, .modifies_grid = true},
    {.path = "/api/restore",
     .word = {"snapshot", "restore"},
     .flag = "--yes",
     .operand = {"at"},
     .modifies_grid = true},
    {.path = "/api/restore-region",
     .word = {"snapshot", "restore"},
     .flag = "--yes",
     .operand = {"at", "name"},
     .modifies_grid = true},
};

const struct list_endpoint *list_endpoint_find(const char *path)
{
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++)
        if (strcmp(lists[i].path, path) == 0)
            return &lists[i];
    return NULL;
}

/** Removes the JSON members that the page does not need. With hundreds of nodes, the full output is a megabyte. */
static void filter_members(const struct list_endpoint *list, struct command_output *output)
{
    json_t *json = json_loads(output->text, 0, NULL), *item, *member;
    const char *name;
    char pattern[64];
    size_t i;
    void *next;
    json_array_foreach (json, i, item) {
        json_object_foreach_safe (item, next, name, member) {
            snprintf(pattern, sizeof pattern, " %s ", name);
            if (!strstr(list->kept_members, pattern))
                json_object_del(item, name);
        }
    }
    /* an error document has no items, and stays unchanged */
    char *text = json_is_array(json) ? json_dumps(json, JSON_COMPACT) : NULL;
    json_decref(json);
    if (!text)
        return;
    free(output->text);
    output->text = text;
    output->bytes = strlen(text);
}

/** An endpoint and the command line that was built for it. */
struct invocation {
    const struct list_endpoint *list;
    struct command_line command_line;
};

/** response_cache_get() callback: runs the command, and converts its output to a response. */
static struct web_response run_list_command(void *arg)
{
    const struct invocation *invocation = arg;
    struct command_output output;
    struct err err;
    const struct list_endpoint *list = invocation->list;
    uint32_t timeout_ms = list->timeout_ms ? list->timeout_ms : list->modifies_grid ? CHANGE_TIMEOUT_MS : TIMEOUT_MS;
    if (command_run(&invocation->command_line, list->has_lines ? LINES_BYTES_MAX : BYTES_MAX, timeout_ms, &output,
                    &err) != MCOMP_OK)
        return response_from_error(504, err.text);
    /* `mcomp doctor` can exit with 1 and still print valid findings */
    bool is_empty = !output.text || output.bytes == 0;
    if (is_empty && output.exit_code != 0) {
        free(output.text);
        return response_from_error(502, output.problem[0] ? output.problem : "mcomp exited without a message");
    }
    if (list->kept_members)
        filter_members(list, &output);
    bool has_failed = output.exit_code != 0 && strncmp(output.text, FAILURE, sizeof FAILURE - 1) == 0;
    struct web_response response = {.code = has_failed ? 502 : 200,
                                    .text = output.text,
                                    .bytes = output.bytes,
                                    .is_truncated = output.is_truncated};
    /* `mcomp clients` prints partial results, and names unreachable nodes on standard error */
    if (!has_failed && output.exit_code != 0)
        snprintf(response.warning, sizeof response.warning, "%s", output.problem);
    return response;
}

/** Builds the cache key from the command's arguments. Returns false if the key is too long. */
static bool build_cache_key(const struct invocation *invocation, char key[RESPONSE_KEY_BYTES])
{
    size_t used = 0;
    for (unsigned i = 1; i < invocation->command_line.count && used < RESPONSE_KEY_BYTES; i++)
        used += (size_t)snprintf(key + used, RESPONSE_KEY_BYTES - used, "%zu %s ",
                                 strlen(invocation->command_line.word[i]), invocation->command_line.word[i]);
    return used < RESPONSE_KEY_BYTES;
}

struct web_response list_endpoint_run(const struct list_context *context, const struct list_endpoint *list,
                                      const char *const value[2])
{
    struct invocation invocation = {.list = list};
    char key[RESPONSE_KEY_BYTES];
    command_add(&invocation.command_line, context->program);
    command_add(&invocation.command_line, "--json");
    command_add(&invocation.command_line, context->grid_args[0]);
    command_add(&invocation.command_line, context->grid_args[1]);
    for (unsigned i = 0; i < 2 && list->word[i]; i++)
        command_add(&invocation.command_line, list->word[i]);
    if (list->flag)
        command_add(&invocation.command_line, list->flag);
    if (list->option) {
        command_add(&invocation.command_line, list->option);
        command_add(&invocation.command_line, value[1]);
    }
    command_add(&invocation.command_line, "--"); /* names and keys may start with a dash */
    for (unsigned i = 0; i < (list->option ? 1 : 2) && list->operand[i]; i++)
        command_add(&invocation.command_line, value[i]);
    if (list->modifies_grid || !build_cache_key(&invocation, key)) {
        struct web_response response = run_list_command(&invocation);
        if (list->modifies_grid)
            response_cache_invalidate(context->responses);
        return response;
    }
    return response_cache_get(context->responses, key, list->cache_ms, run_list_command, &invocation);
}
