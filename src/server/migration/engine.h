/* SPDX-License-Identifier: Apache-2.0 */
/** Migrates one part of a structure from this node to another region: copy, seal and cutover.
 *  docs/internals/migration.md has the rules.
 *
 *  The engine reads the source from the segment, and makes every change as an ordinary client. Call it only on the
 *  migration thread. All functions block. */
#ifndef SERVER_MIGRATION_ENGINE_H
#define SERVER_MIGRATION_ENGINE_H

#include "client/regions/directory_access.h"
#include "core/structures/shrink_record.h"
#include "server/migration/pacing.h"
#include "server/request/node.h"

#define MIGRATION_TARGET_PREFIX "migration/"
/* Attempts at one task while the directory keeps changing. Then other tasks get their turn. */
#define MIGRATION_PLANS_MAX 8u

struct migration_shared;
struct workers;

/** What the migration thread works with. */
struct migration_context {
    const struct node *node;
    struct migration_shared *shared; /* state that other threads see (shared.h) */
    struct workers *workers;         /* for steps, which need a worker's executor */
    struct pacer pacer;
    bool is_second; /* this is the node's second process */
    const struct config_endpoint *listen_at;
    uint32_t node_count;               /* the node count that call.grid knows */
    struct region_call call;           /* a client of the grid; call.error has the reason for the last failure */
    struct region_directory directory; /* as of the last migration_load_directory() */
    uint64_t *zero_writes; /* for each stripe of the segment, its write count when it was last found to be zero */
    struct peer_silence {
        /* the node counts as down until retry_ns; pause_ns is 0 if it responded last time */
        uint64_t retry_ns, pause_ns;
        uint32_t failed_timeout_ms; /* timeout of the last probe if that failed; otherwise 0 */
        uint32_t next_timeout_ms;   /* the next probe gets at least this long */
    } silence[GRID_NODES_MAX];
    uint64_t unused_target_ns; /* creation time of this thread's last target, or 0 once a cutover to it was attempted */
    struct vacated_region {
        /* the entry of "migration/I" after this thread's last completed move; created_ns is 0 if there was none */
        uint64_t created_ns, address;
        uint64_t restore_id; /* migration_restore_id() at that time */
    } vacated;
    enum reason reason;    /* why the current demand could not be met for lack of space, or REASON_NONE */
    bool ignores_quotas;   /* the current demand is an administrator's request */
    bool needs_clean_up;   /* the region "migration/I" may exist */
    bool has_raw_data;     /* set when a node was rejected as a target because of data outside regions */
    bool has_other_rights; /* set when free memory was rejected as a target because of users' rights */
    bool has_grown;        /* the last demand made a part grow, and was not merely out of date */
};

/** A part of a structure on this node. */
struct migration_part {
    struct region_entry entry;
    uint64_t offset; /* start of the region in the segment */
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct shrink_record shrink;
};

/** The writes of a cutover. The engine fills them in for a move, in which the part keeps its entry and the old region
 *  is dropped afterwards. */
struct migration_cutover {
    const struct region_directory *directory; /* the cutover commits only if this is still current */
    uint8_t source_header[DICT_HEADER_BYTES]; /* a tombstone */
    uint8_t target_header[DICT_HEADER_BYTES];
    uint8_t live_header[DICT_HEADER_BYTES]; /* the source's header without its seal; not written */
    struct region_entry source, target;     /* the two entries before the cutover; not written */
    uint32_t entry_count;                   /* 2 */
    /* [0]: the part, at its new address; [1]: "migration/I", at the old one */
    struct region_entry entry[REGION_DICT_PARTS_MAX + 1];
};

/** Where a part goes. */
struct migration_plan {
    uint64_t address, bytes;    /* from migration_find_target(); `bytes` is at least the part's length */
    bool tolerates_raw_data;    /* for migration_find_target(): any gap of zeros will do, as it does for a new region */
    struct region_span avoided; /* for migration_find_target(): memory that counts as taken */
    bool is_split;              /* the source stays in use. Needs `amend` */
    /** Changes the cutover, for example to add hash ranges. Called before each attempt. An error ends the migration.
     *  May be NULL. */
    enum mcomp_status (*amend)(struct migration_cutover *cutover, void *arg, struct err *err);
    void *arg;
};

/** Returns true if the entry is "migration/I" of any node: the target of a migration, or the region that it has
 *  left. */
static inline bool migration_is_target(const struct region_entry *entry)
{
    return entry->is_protected &&
           strncmp(entry->info.name, MIGRATION_TARGET_PREFIX, sizeof MIGRATION_TARGET_PREFIX - 1) == 0;
}

/** Like region_node_area(), but leaves space for the placeholder. Without it, a node that is added to a full grid could
 *  not be used. */
struct region_span migration_node_area(const struct region_directory *directory, uint32_t node);

/** Rereads context->directory. */
MUST_CHECK enum mcomp_status migration_load_directory(struct migration_context *context);

/** Drops this node's region "migration/I" if it exists, and rereads context->directory. Call it before planning a
 *  migration.
 *  Errors: NOT_FOUND if the grid has no directory. */
MUST_CHECK enum mcomp_status migration_clean_up(struct migration_context *context);

/** Like region_find_used(), for a range within one node. Faster if that is this node. */
MUST_CHECK enum mcomp_status migration_find_used(struct migration_context *context, uint64_t from, uint64_t to,
                                                 uint64_t *at);

/** Returns true if the part would have the same users, with the same rights, in this range. */
bool migration_keeps_rights(const struct migration_part *part, uint64_t address, uint64_t bytes);

/** Checks that all bytes of a node outside regions are zero. Others show a program that uses raw addresses, and that
 *  may own zeros too. Errors: RESOURCE_EXHAUSTED; ABORTED if the directory has changed. */
MUST_CHECK enum mcomp_status migration_check_no_raw_data(struct migration_context *context, uint32_t node);

/** Returns true if the part may move to this node as far as its siblings are concerned. Parts without hash ranges share
 *  one id, so a client's outdated address must never lead to a sibling. */
bool migration_siblings_allow(const struct migration_context *context, const struct migration_part *part,
                              uint32_t node);

/** Returns the number of nodes that the part may use. */
uint32_t migration_count_usable_nodes(const struct migration_context *context, const struct migration_part *part);

/** Returns the current entry of a region that is still what and where it was, or NULL. */
const struct region_entry *migration_find_unchanged(const struct region_directory *directory,
                                                    const struct region_entry *before);

/** Builds a new entry "migration/I", without an address. If the directory is full, its slot is header.slots. */
void migration_init_target_entry(const struct migration_context *context, uint64_t bytes, struct region_entry *entry);

/** Waits for the writers that saw the header before it was sealed, and for prepared transactions. Returns false if they
 *  take too long. */
bool migration_drain_writers(struct migration_context *context, const struct migration_part *part, uint64_t until_ns);

/** Returns a number that changes when this node is restored. Never call it inside the restore gate. */
uint64_t migration_restore_id(const struct node *node);

/** Reads the header of the part in a region. Errors: NOT_FOUND if the region is not a structure on this node;
 *  FAILED_PRECONDITION if it is suspect. */
MUST_CHECK enum mcomp_status migration_read_part(struct migration_context *context, const struct region_entry *entry,
                                                 struct migration_part *part);

/** Finds the lowest gap of `bytes` on a node in context->directory that the part may move to, and sets plan->address
 *  and plan->bytes. Every user has the same rights to it as to the part, and unless the plan tolerates it, the node has
 *  no data outside regions. Errors: RESOURCE_EXHAUSTED if there is none. */
MUST_CHECK enum mcomp_status migration_find_target(struct migration_context *context, const struct migration_part *part,
                                                   uint32_t node, uint64_t bytes, struct migration_plan *plan);

/** Lengthens the part in place, by as much as possible up to a length of `max_bytes`. Errors: RESOURCE_EXHAUSTED if it
 *  cannot get `min_bytes`; ABORTED if the directory has changed, or if a quota does not allow the new length. */
MUST_CHECK enum mcomp_status migration_extend(struct migration_context *context, const struct migration_part *part,
                                              uint64_t min_bytes, uint64_t max_bytes);

/** Runs a migration to its end. Afterwards no request on this node still uses the source's earlier header, and
 *  context->directory is out of date.
 *  The old region, or after a failure the target, stays until migration_clean_up().
 *  Errors: ABORTED if the part, the directory or a quota changed in a way that needs a new plan; FAILED_PRECONDITION if
 *  a server is too old; those of the client. */
MUST_CHECK enum mcomp_status migration_run(struct migration_context *context, const struct migration_part *part,
                                           const struct migration_plan *plan);

/** Migrates the part to a lower gap of its node. Errors: RESOURCE_EXHAUSTED if there is none; as migration_run(). */
MUST_CHECK enum mcomp_status migration_move_down(struct migration_context *context, const struct migration_part *part);

#endif
