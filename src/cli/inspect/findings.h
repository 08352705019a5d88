/* SPDX-License-Identifier: Apache-2.0 */
/** Collects and prints the findings of `mcomp doctor`, merging those that many nodes share. */
#ifndef CLI_INSPECT_FINDINGS_H
#define CLI_INSPECT_FINDINGS_H

#include "base/limits.h"
#include "cli/cli.h"
#include "cli/machine/cause.h"
#include "cli/machine/runner.h"
#include "config/config.h"

enum grade { GRADE_OK, GRADE_HINT, GRADE_BAD };

#define NODE_SET_TEXT_BYTES 160u

/** Formats a set as "node 3" or "nodes 0-4, 7". A list that does not fit ends with "...". Returns text. */
const char *node_set_format(const struct node_set *set, char text[NODE_SET_TEXT_BYTES]);

/** A list of findings. To initialize it, set `config` and `causes`, and zero the other members. Not thread-safe. */
struct findings {
    const struct config *config; /* Borrowed. */
    const struct causes *causes; /* Borrowed. May be NULL. */
    enum runner runner;          /* Selects the wording of remedies. */
    struct finding *items;       /* Owned. */
    size_t count, capacity;
    bool out_of_memory; /* A finding was dropped because allocation failed. */
};

/** Adds a finding about one node, or about the whole grid if `node` is MCOMP_NO_NODE. `check` must outlive the
 *  findings. */
void findings_add(struct findings *findings, uint32_t node, enum grade grade, const char *check, const char *text);

/** Like findings_add(), with a format string. */
void findings_addf(struct findings *findings, uint32_t node, enum grade grade, const char *check, const char *format,
                   ...) PRINTF_LIKE(5, 6);

/** In the text of a finding, the first of these marks the start of its remedy. That is omitted under a cause, which has
 * its own. */
#define REMEDY "\x1f"

/** Like findings_addf(). If a cause of one of these kinds affects the node, the finding is listed as its consequence.
 */
void findings_add_effect(struct findings *findings, unsigned kinds, uint32_t node, enum grade grade, const char *check,
                         const char *format, ...) PRINTF_LIKE(6, 7);

/** Like findings_print(), but prints only hints and problems, as messages on standard error. */
void findings_warn(struct findings *findings, const struct cli *cli);

/** Prints the causes and the findings, and frees the latter. Three or more that differ only in node, address and
 *  numbers are printed as one. Returns CLI_FAILED if any is GRADE_BAD, or a cause degrades the grid. */
enum cli_exit findings_print(struct findings *findings, const struct cli *cli);

#endif
