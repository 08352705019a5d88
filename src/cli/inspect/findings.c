/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/findings.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/name.h"
#include "cli/output/output.h"

#define MERGE_MIN 3u /* Fewer similar findings than this are printed separately. */
#define FINDING_BYTES (2 * ERR_TEXT_BYTES)
#define MERGED_BYTES (FINDING_BYTES + NODE_SET_TEXT_BYTES + 16)

struct finding {
    uint32_t node;
    enum grade grade;
    const char *check;
    const struct cause *cause; /* NULL unless it is a consequence. */
    int summary_bytes;         /* The length of `text` without the remedy. */
    bool is_merged;            /* Merged into an earlier finding. */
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
    char shown[FINDING_BYTES];
    (void)snprintf(shown, sizeof shown, "%s", text);
    name_show_in_message(shown, sizeof shown);
    finding->summary_bytes = (int)strcspn(shown, REMEDY);
    char *out = finding->text;
    for (const char *in = shown; *in; in++)
        if (*in != REMEDY[0])
            *out++ = *in;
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

void findings_add_effect(struct findings *findings, unsigned kinds, uint32_t node, enum grade grade, const char *check,
                         const char *format, ...)
{
    const struct cause *cause = findings->causes ? causes_find(findings->causes, kinds, node) : NULL;
    char text[FINDING_BYTES];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    findings_add(findings, node, grade, check, text);
    if (cause && cause->check && !findings->out_of_memory)
        findings->items[findings->count - 1].cause = cause;
}

static bool are_similar(const struct finding *a, const struct finding *b)
{
    return a->node != MCOMP_NO_NODE && b->node != MCOMP_NO_NODE && a->node != b->node && a->grade == b->grade &&
           a->cause == b->cause && strcmp(a->check, b->check) == 0 && strcmp(a->pattern, b->pattern) == 0;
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
static const char *format_merged(const struct findings *findings, struct finding *finding, bool with_remedy,
                                 char text[MERGED_BYTES])
{
    struct node_set others = {0};
    char nodes[NODE_SET_TEXT_BYTES];
    bool merged = merge_similar(findings, finding, &others);
    (void)snprintf(text, MERGED_BYTES, "%.*s%s%s", with_remedy ? (int)FINDING_BYTES : finding->summary_bytes,
                   finding->text, merged ? "; likewise for " : "", merged ? node_set_format(&others, nodes) : "");
    return text;
}

void findings_warn(struct findings *findings, const struct cli *cli)
{
    char text[MERGED_BYTES];
    for (size_t i = 0; i < findings->count; i++) {
        if (findings->items[i].is_merged || findings->items[i].grade == GRADE_OK)
            continue;
        format_merged(findings, &findings->items[i], true, text);
        cli_message(cli, "%s", text);
    }
    free(findings->items);
}

/* ---- printing ---- */

static bool has_bad_finding(const struct findings *findings)
{
    for (size_t i = 0; i < findings->count; i++)
        if (findings->items[i].grade == GRADE_BAD)
            return true;
    return false;
}

/** Returns GRADE_BAD for a cause that degrades the grid, and otherwise the worst grade among its consequences. Returns
 *  GRADE_OK for a cause that is not to be printed. */
static enum grade grade_cause(const struct findings *findings, const struct cause *cause)
{
    if (cause->check && cause->degrades)
        return GRADE_BAD;
    enum grade grade = cause->check && !cause->is_latent ? GRADE_HINT : GRADE_OK;
    for (size_t i = 0; i < findings->count; i++)
        if (findings->items[i].cause == cause && findings->items[i].grade > grade)
            grade = findings->items[i].grade;
    return grade;
}

static void print_line(const struct cli *cli, enum grade grade, const char *check, const char *text)
{
    static const char *const names[] = {"ok", "hint", "BAD"};
    static const char *const colours[] = {COLOUR_GREEN, COLOUR_YELLOW, COLOUR_RED};
    printf("%s%-4s%s  %-13s  %s\n", cli->out_colour ? colours[grade] : "", names[grade],
           cli->out_colour ? COLOUR_OFF : "", check, OUTPUT_ESCAPED(text));
}

/** Prints the causes of one grade, each with its remedy and consequences, and then the other findings of that grade. */
static void print_grade(const struct findings *findings, const struct cli *cli, enum grade grade)
{
    char text[MERGED_BYTES];
    for (uint32_t at = 0; grade != GRADE_OK && findings->causes && at < findings->causes->count; at++) {
        const struct cause *cause = &findings->causes->item[at];
        if (grade_cause(findings, cause) != grade)
            continue;
        print_line(cli, grade, cause->check, cause->text);
        printf("        remedy:      %s\n", OUTPUT_ESCAPED(cause->remedy));
        for (size_t i = 0; i < findings->count; i++)
            if (findings->items[i].cause == cause && !findings->items[i].is_merged)
                printf("        effect:      %s\n",
                       OUTPUT_ESCAPED(format_merged(findings, &findings->items[i], false, text)));
    }
    for (size_t i = 0; i < findings->count; i++) {
        struct finding *finding = &findings->items[i];
        if (finding->grade == grade && !finding->cause && !finding->is_merged)
            print_line(cli, grade, finding->check, format_merged(findings, finding, true, text));
    }
}

static json_t *finding_json(enum grade grade, const char *check, const char *text)
{
    static const char *const names[] = {"ok", "hint", "bad"};
    return json_pack("{s:s, s:s, s:o}", "state", names[grade], "check", check, "text", output_json_text(text));
}

static json_t *cause_id_json(const struct cause *cause)
{
    char id[ERR_TEXT_BYTES];
    (void)snprintf(id, sizeof id, "%s%s%s", cause->name, cause->host ? ":" : "", cause->host ? cause->host : "");
    return output_json_text(id);
}

/** Lists the causes, and then all other findings in the order in which they were added. */
static json_t *findings_json(const struct findings *findings)
{
    json_t *list = json_array();
    char text[MERGED_BYTES];
    for (uint32_t at = 0; findings->causes && at < findings->causes->count; at++) {
        const struct cause *cause = &findings->causes->item[at];
        enum grade grade = grade_cause(findings, cause);
        if (grade == GRADE_OK)
            continue;
        json_t *object = finding_json(grade, cause->check, cause->text);
        json_object_set_new(object, "id", cause_id_json(cause));
        json_object_set_new(object, "remedy", output_json_text(cause->remedy));
        json_array_append_new(list, object);
    }
    for (size_t i = 0; i < findings->count; i++) {
        struct finding *finding = &findings->items[i];
        if (finding->is_merged)
            continue;
        json_t *object = finding_json(finding->grade, finding->check, format_merged(findings, finding, true, text));
        if (finding->cause) {
            json_object_set_new(object, "cause", cause_id_json(finding->cause));
            json_object_set_new(object, "summary", output_json_text(format_merged(findings, finding, false, text)));
        }
        json_array_append_new(list, object);
    }
    return list;
}

enum cli_exit findings_print(struct findings *findings, const struct cli *cli)
{
    enum cli_exit code = has_bad_finding(findings) ? CLI_FAILED : CLI_DONE;
    for (uint32_t at = 0; code == CLI_DONE && findings->causes && at < findings->causes->count; at++) {
        const struct cause *cause = &findings->causes->item[at];
        code = cause->degrades ? CLI_FAILED : code;
        if (cause->degrades && !cause->check) /* the detailed checks have missed it, or ran before it arose */
            findings_add(findings, MCOMP_NO_NODE, GRADE_BAD, "health", cause->text);
    }
    for (int grade = GRADE_BAD; !cli->json && grade >= GRADE_OK; grade--)
        print_grade(findings, cli, (enum grade)grade);
    bool is_printed = !cli->json || output_json(findings_json(findings));
    free(findings->items);
    if (!is_printed)
        return cli_json_done(cli, false);
    return findings->out_of_memory ? cli_quit(cli, CLI_FAILED, "out of memory: some findings are missing") : code;
}
