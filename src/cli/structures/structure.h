/* SPDX-License-Identifier: Apache-2.0 */
/** Identifies the dictionary, cache, job queue or event log in a region by reading its raw bytes. This also works on a
 *  served snapshot. */
#ifndef CLI_STRUCTURES_STRUCTURE_H
#define CLI_STRUCTURES_STRUCTURE_H

#include <jansson.h>
#include <stdbool.h>

#include "cli/cli.h"
#include "base/err.h"
#include "mcomp_region.h"

enum structure_kind {
    STRUCTURE_NONE, /* Not a structure, or unreadable. */
    STRUCTURE_DICTIONARY,
    STRUCTURE_CACHE,
    STRUCTURE_QUEUE,
    STRUCTURE_LOG,
    STRUCTURE_KINDS
};

struct structure {
    enum structure_kind kind;
    uint64_t entries;    /* Number of entries or jobs. */
    uint64_t used_bytes; /* Space used by the entries. */
    uint64_t room_bytes;
    uint64_t floor_bytes; /* From the shrink_record of a dictionary or queue. */
    uint64_t failed_jobs; /* Only with structure_inspection.scans_jobs. */
    bool is_table;        /* The dictionary is a table, and `entries` counts its rows. */
    bool is_small_log;    /* A log that uses all its blocks, but is below its capacity. */
    /* Part count in the first part of a multi-node dictionary, otherwise 1 (0 for NONE). Counters cover this region
     * only. */
    uint32_t parts;
    bool is_part;          /* The region is the first part of a multi-node dictionary, or any part with a hash range. */
    uint64_t dropped;      /* Entries that a cache or log evicted to free space. */
    bool is_damaged;       /* The structure is corrupt at `damaged_at`. The counters cover only the readable blocks. */
    uint64_t damaged_at;   /* Grid address of the first corruption found. */
    bool exceeds_region;   /* The structure needs a repair (overrun.h). `kind` is NONE. */
    bool holds_other_data; /* The region is named like a structure but holds other data. `kind` is NONE. */
    /* The region, or another part of its dictionary, is suspect. Set only by suspects_inspect_regions(). */
    bool is_suspect;
    /* Read error from structure_inspect_all(), or MCOMP_OK. After an error, `kind` is NONE. */
    enum mcomp_status read_status;
};

/** Returns the kind of structure that the region's name implies. Caches count as STRUCTURE_DICTIONARY. */
enum structure_kind structure_kind_from_name(const struct mcomp_region_info *region);

/** Inspects the structure in a region, reading 24 bytes per 64 KiB in use. Reads nothing unless the region is named
 *  like a structure. If entries may have expired, asks the node to count them. Errors: those of mcomp_read(). */
MUST_CHECK enum mcomp_status structure_inspect(struct mcomp *grid, const struct mcomp_region_info *region,
                                               struct structure *info, uint32_t timeout_ms, struct mcomp_error *error);

struct structure_inspection {
    struct mcomp *grid;
    uint32_t read_timeout_ms;  /* For short reads. A node that misses it is skipped from then on. */
    uint32_t scan_timeout_ms;  /* For requests that make the node read all entries. */
    bool scans_jobs;           /* Have the nodes check all jobs, and count the failed ones. */
    bool stops_at_outage;      /* Skip all nodes once one is unreachable. */
    struct mcomp_error *error; /* Receives the last error. */
};

/** Inspects all regions, recording errors per region. This is fastest in the order of their addresses. Returns an array
 *  that the caller frees, or NULL if out of memory. */
struct structure *structure_inspect_all(const struct structure_inspection *call,
                                        const struct mcomp_region_info *regions, size_t count);

/** Returns the percentage of the structure's capacity that is in use. */
unsigned structure_used_percent(const struct structure *structure);

/** Formats a summary such as "3 entries, 12 % full", the reason why none is available, or "" if the region holds no
 *  structure. Returns `text`. */
#define STRUCTURE_TEXT_BYTES 96u
const char *structure_format_summary(const struct structure *structure, char text[STRUCTURE_TEXT_BYTES]);

/** Returns the structure's counters as a JSON object, or JSON null for STRUCTURE_NONE. */
json_t *structure_json(const struct structure *structure);

/** Checks whether the operand of a dict, limiter, jobs or log command is a region's name, such as dict/sessions, that
 * no structure has. Reports an error and returns false if that region exists. Otherwise only warns. Also
 *  refuses the empty name. */
MUST_CHECK bool structure_check_prefix(const struct cli *cli, struct mcomp *grid, const struct command *command,
                                       const void *settings);

#endif
