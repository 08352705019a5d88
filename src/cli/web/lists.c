/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/lists.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "cli/web/command.h"

#define LINES_BYTES_MAX 262144u /* of a list: what a person looks through */
#define BYTES_MAX (64u << 20)   /* of one document */
#define TIMEOUT_MS 20000u
#define CHANGE_TIMEOUT_MS 7200000u /* a large grid takes long to restore, and must not be left half-way */
#define FAILURE "{\"error\"" /* with --json, commands print their errors so */

static const struct list lists[] = {
    {.path = "/api/regions", .word = {"region", "list"}, .keep = " name address_str length_str type shape structure part_of ", .fresh_ms = 3000},
    {.path = "/api/doctor", .word = {"doctor"}, .fresh_ms = 10000},
    {.path = "/api/clients", .word = {"clients"}, .fresh_ms = 2000},
    {.path = "/api/status", .word = {"status"}, .keep = " node state copies journal uptime_ms ", .fresh_ms = 2000},
    {.path = "/api/snapshots", .word = {"snapshot", "list"}, .fresh_ms = 5000},
    {.path = "/api/dict", .word = {"dict", "list"}, .operand = {"name"}, .has_lines = true, .fresh_ms = 2000},
    {.path = "/api/entry", .word = {"dict", "get"}, .operand = {"name", "key"}, .fresh_ms = 1000},
    {.path = "/api/jobs", .word = {"jobs", "list"}, .operand = {"name"}, .has_lines = true, .fresh_ms = 1000},
    {.path = "/api/log", .word = {"log", "list"}, .operand = {"name", "after"}, .option = "--after", .has_lines = true, .fresh_ms = 1000},
    {.path = "/api/log-status", .word = {"log", "status"}, .operand = {"name"}, .fresh_ms = 1000},
    {.path = "/api/lock", .word = {"lock", "list"}, .operand = {"name"}, .fresh_ms = 1000},
    {.path = "/api/retry", .word = {"jobs", "retry"}, .operand = {"name", "number"}, .changes = true},
    {.path = "/api/snapshot", .word = {"snapshot", "now"}, .changes = true},
    {.path = "/api/restore", .word = {"snapshot", "restore"}, .flag = "--yes", .operand = {"at"}, .changes = true},
    {.path = "/api/restore-region", .word = {"snapshot", "restore"}, .flag = "--yes", .operand = {"at", "name"}, .changes = true},
};

const struct list *list_find(const char *path)
{
    for (size_t i = 0; i < sizeof lists / sizeof *lists; i++)
        if (strcmp(lists[i].path, path) == 0)
            return &lists[i];
    return NULL;
}

/** Leave out what the page does not need: hundreds of nodes say a megabyte. */
static void thin(const struct list *list, struct command_output *output)
{
    json_t *json = json_loads(output->text, 0, NULL), *items = json_is_array(json) ? json : json_object_get(json, "regions"), *item, *member;
    const char *name;
    char wanted[64];
    size_t i;
    void *next;
    json_array_foreach(items, i, item) {
        json_object_foreach_safe(item, next, name, member) {
            snprintf(wanted, sizeof wanted, " %s ", name);
            if (!strstr(list->keep, wanted))
                json_object_del(item, name);
        }
    }
    char *text = items ? json_dumps(json, JSON_COMPACT) : NULL; /* else it is an error */
    json_decref(json);
    if (!text)
        return;
    free(output->text);
    output->text = text;
    output->bytes = strlen(text);
}

/** What to run. */
struct running {
    const struct list *list;
    struct command_words words;
};

/** For answers_get(). */
static struct answer run(void *arg)
{
    const struct running *running = arg;
    struct command_output output;
    struct err err;
    const struct list *list = running->list;
    if (command_run(&running->words, list->has_lines ? LINES_BYTES_MAX : BYTES_MAX, list->changes ? CHANGE_TIMEOUT_MS : TIMEOUT_MS, &output, &err) != MCOMP_OK)
        return answer_from_error(504, err.text);
    bool is_silent = !output.text || output.bytes == 0; /* `mcomp doctor` finds a fault, and prints what it has found */
    if (is_silent && output.exit_code != 0) {
        free(output.text);
        return answer_from_error(502, output.problem[0] ? output.problem : "mcomp has ended without a word");
    }
    if (list->keep)
        thin(list, &output);
    bool has_failed = output.exit_code != 0 && strncmp(output.text, FAILURE, sizeof FAILURE - 1) == 0;
    struct answer answer = {.code = has_failed ? 502 : 200, .text = output.text, .bytes = output.bytes, .is_cut = output.is_cut};
    if (!has_failed && output.exit_code != 0) /* `mcomp clients` prints what some nodes know, and reports the others on standard error */
        snprintf(answer.warning, sizeof answer.warning, "%s", output.problem);
    return answer;
}

/** All that the answer depends on. False: it is too long. */
static bool make_key(const struct running *running, char key[ANSWER_KEY_BYTES])
{
    size_t used = 0;
    for (unsigned i = 1; i < running->words.count && used < ANSWER_KEY_BYTES; i++)
        used += (size_t)snprintf(key + used, ANSWER_KEY_BYTES - used, "%zu %s ", strlen(running->words.word[i]), running->words.word[i]);
    return used < ANSWER_KEY_BYTES;
}

struct answer list_get(const struct list_source *source, const struct list *list, const char *const value[2])
{
    struct running running = {.list = list};
    char key[ANSWER_KEY_BYTES];
    command_add(&running.words, source->program);
    command_add(&running.words, "--json");
    command_add(&running.words, source->where[0]);
    command_add(&running.words, source->where[1]);
    for (unsigned i = 0; i < 2 && list->word[i]; i++)
        command_add(&running.words, list->word[i]);
    if (list->flag)
        command_add(&running.words, list->flag);
    if (list->option) {
        command_add(&running.words, list->option);
        command_add(&running.words, value[1]);
    }
    command_add(&running.words, "--"); /* names and keys may begin with a dash */
    for (unsigned i = 0; i < (list->option ? 1 : 2) && list->operand[i]; i++)
        command_add(&running.words, value[i]);
    if (list->changes || !make_key(&running, key)) {
        struct answer answer = run(&running);
        if (list->changes)
            answers_forget(source->answers);
        return answer;
    }
    return answers_get(source->answers, key, list->fresh_ms, run, &running);
}
