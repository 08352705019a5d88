/* SPDX-License-Identifier: Apache-2.0 */
/** What nodes report about migrations and added nodes, for `mcomp status` and `mcomp doctor`. */
#ifndef CLI_INSPECT_GROWTH_H
#define CLI_INSPECT_GROWTH_H

#include <jansson.h>

#include "config/config.h"
#include "mcomp.pb-c.h"
#include "mcomp_region.h"

#define GROWTH_TEXT_BYTES 512u

struct process_survey;

/** One server's report. All texts are safe to print. Zero if the server did not respond. */
struct node_growth {
    uint32_t node_count;
    bool is_joining;                   /* the server belongs to an added node that has not joined */
    char join_text[GROWTH_TEXT_BYTES]; /* why that node, or the next added one, has not joined */
    bool has_migration;                /* the following members are valid */
    enum config_migration mode;
    const char *mode_name;                /* static; the server's setting `migration` */
    char region[MCOMP_REGION_NAME_BYTES]; /* the region that is being migrated, or empty */
    uint32_t target_node;
    uint64_t copied_bytes, total_bytes;
    bool is_split;
    uint64_t completed, failed;      /* migrations since the server started */
    char problem[GROWTH_TEXT_BYTES]; /* why the last part that needed space got none, or empty */
    uint64_t problem_address;        /* of that part */
    enum reason reason;              /* the code for `problem` */
};

void growth_decode(struct node_growth *growth, const Mcomp__V1__StatusResult *status);

/** Asks a node for its report. Leaves *growth zero if that fails. */
void growth_query(struct mcomp *grid, uint32_t node, struct node_growth *growth, uint32_t timeout_ms);

/** Describes the node's running migration. Returns false if there is none. */
bool growth_format_migration(const struct node_growth *growth, uint32_t node, char text[GROWTH_TEXT_BYTES]);

/** Adds the members "migration", "node_count" and "join_text" to a node's JSON object, as far as the node reported
 *  them. */
void growth_add_json(json_t *object, const struct node_growth *growth);

/** An added node that has not joined. */
struct pending_node {
    uint32_t node;
    const char *address; /* borrowed; empty if the configuration lacks the node */
    char reason[GROWTH_TEXT_BYTES];
};

/** Returns why the next added node has not joined, as the first of the joined nodes reports it, or "". */
const char *growth_get_join_text(const struct process_survey *survey);

/** Finds the nodes beyond the survey that the configuration lists, or that try to join. Waits briefly for each node's
 *  server, which may not run yet. Returns an array of *found elements that the caller frees, or NULL. */
struct pending_node *growth_find_pending(const struct process_survey *survey, uint32_t timeout_ms, uint32_t *found);

#endif
