/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/findings.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/output/output.h"

#define MERGE_MIN 3u /* Fewer similar findings than this are printed separately. */
#define FINDING_BYTES (2 * ERR_TEXT_BYTES)
#define MERGED_BYTES (FINDING_BYTES + NODE_SET_TEXT_BYTES + 16)

struct finding {
    uint32_t node;
    enum grade grade;
    const char *check;
    bool is_merged; /* Merged into an earlier finding. */
    char text[FINDING_BYTES];
    char pattern[FINDING_BYTES]; /* `text` without numbers and host names, for comparison. */
};

const char *node_set_format(const struct node_set *set, char text[NODE_SET_TEXT_BYTES])
{
    const size_t limit = NODE_SET_TEXT_BYTES - sizeof ", 255-255, ...";
    uint32_t count = 0;
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        count += set->has[node];
    size_t used = (size_t)snprintf(text, NODE_SET_TEXT_BYTES, "%s", count == 1 ? "node" : "nodes");
    const char *separator = " ";
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++) {
        if (!set->has[node])
            continue;
        if (used > limit) {
            (void)snprintf(text + used, NODE_SET_TEXT_BYTES - used, ", ...");
            break;
        }
        uint32_t last = node;
        while (last + 1 < GRID_NODES_MAX && set->has[last + 1])
            last++;
        used += (size_t)snprintf(text + used, NODE_SET_TEXT_BYTES - used, "%s%" PRIu32, separator, node);
        if (last > node + 1) {
            used += (size_t)snprintf(text + used, NODE_SET_TEXT_BYTES - used, "-%" PRIu32, last);
            node = last;
        }
        separator = ", ";
    }
    return text;
}

/** Returns the length of the longest of the node's host names that `text` starts with, or 0. */
static size_t match_host(const struct config_node *node, const char *text)
{
    const char *const hosts[] = {node->address.host, node->second_address.host, node->snapshot_address.host};
    size_t longest = 0;
    for (size_t i = 0; i < sizeof hosts / sizeof *hosts; i++) {
        size_t length = strlen(hosts[i]);
        if (length > longest && strncmp(text, hosts[i], length) == 0 && text[length] && strchr(":]", text[length]))
            longest = length;
    }
    return longest;
}

static void set_pattern(struct finding *finding, const struct config_node *node)
{
    char *out = finding->pattern;
    for (const char *in = finding->text; *in;) {
        size_t host = match_host(node, in);
        if (!host && !isdigit((unsigned char)*in) && *in != '.')
            *out++ = *in;
        in += host ? host : 1;
    }
    *out = 0;
}

void findings_add(struct findings *findings, uint32_t node, enum grade grade, const char *check, const char *text)
{
    if (findings->count == findings->capacity) {
        size_t capacity = 2 * findings->capacity + 16;
        struct finding *items = realloc(findings->items, capacity * sizeof *items);
        if (!items) {
            findings->out_of_memory = true;
            return;
        }
        findings->items = items;
        findings->capacity = capacity;
    }
    struct finding *finding = &findings->items[findings->count++];
    *finding = (struct finding){.node = node, .grade = grade, .check = check};
    (void)snprintf(finding->text, sizeof finding->text, "%s", text);
    if (node != MCOMP_NO_NODE)
        set_pattern(finding, &findings->config->node[node]);
}

void findings_addf(struct findings *findings, uint32_t node, enum grade grade, const char *check, const char *format,
                   ...)
{
    char text[FINDING_BYTES];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    findings_add(findings, node, grade, check, text);
}

static bool are_similar(const struct finding *a, const struct finding *b)
{
    return a->node != MCOMP_NO_NODE && b->node != MCOMP_NO_NODE && a->node != b->node && a->grade == b->grade &&
           strcmp(a->check, b->check) == 0 && strcmp(a->pattern, b->pattern) == 0;
}

/** Merges the later findings that are similar to `first` into it, and collects their nodes. Returns false, and merges
 *  none, if there are too few. */
static bool merge_similar(const struct findings *findings, struct finding *first, struct node_set *others)
{
    const struct finding *end = findings->items + findings->count;
    size_t count = 1;
    for (const struct finding *other = first + 1; other < end; other++)
        count += are_similar(first, other);
    if (count < MERGE_MIN)
        return false;
    for (struct finding *other = first + 1; other < end; other++) {
        if (are_similar(first, other))
            other->is_merged = others->has[other->node] = true;
    }
    return true;
}

/** Merges similar findings into this one, and formats the result. */
static void format_merged(const struct findings *findings, struct finding *finding, char text[MERGED_BYTES])
{
    struct node_set others = {0};
    char nodes[NODE_SET_TEXT_BYTES];
    bool merged = merge_similar(findings, finding, &others);
    (void)snprintf(text, MERGED_BYTES, "%s%s%s", finding->text, merged ? "; likewise for " : "",
                   merged ? node_set_format(&others, nodes) : "");
}

void findings_warn(struct findings *findings, const struct cli *cli)
{
    char text[MERGED_BYTES];
    for (size_t i = 0; i < findings->count; i++) {
        if (findings->items[i].is_merged || findings->items[i].grade == GRADE_OK)
            continue;
        format_merged(findings, &findings->items[i], text);
        cli_message(cli, "%s", text);
    }
    free(findings->items);
}

/** Appends the finding to `list`, or prints it if `list` is NULL. */
static void print_finding(const struct cli *cli, const struct finding *finding, const char *text, json_t *list)
{
    static const char *const names[] = {"ok", "hint", "BAD"}, *const colours[] = {COLOUR_GREEN, COLOUR_YELLOW,
                                                                                  COLOUR_RED};
    enum grade grade = finding->grade;
    if (list)
        json_array_append_new(list, json_pack("{s:s, s:s, s:o}", "state", grade == GRADE_BAD ? "bad" : names[grade],
                                              "check", finding->check, "text", output_json_text(text)));
    else
        printf("%s%-4s%s  %-13s  %s\n", cli->out_colour ? colours[grade] : "", names[grade],
               cli->out_colour ? COLOUR_OFF : "", finding->check, OUTPUT_ESCAPED(text));
}

enum cli_exit findings_print(struct findings *findings, const struct cli *cli)
{
    json_t *list = cli->json ? json_array() : NULL;
    enum cli_exit code = CLI_DONE;
    for (size_t i = 0; i < findings->count; i++) {
        struct finding *finding = &findings->items[i];
        char text[MERGED_BYTES];
        if (finding->is_merged)
            continue;
        format_merged(findings, finding, text);
        print_finding(cli, finding, text, list);
        code = finding->grade == GRADE_BAD ? CLI_FAILED : code;
    }
    free(findings->items);
    if (cli->json && !output_json(list))
        return cli_json_done(cli, false);
    return findings->out_of_memory ? cli_quit(cli, CLI_FAILED, "out of memory: some findings are missing") : code;
}
