/* SPDX-License-Identifier: Apache-2.0 */
/** What mcomp map shows: a range of the grid in cells of equal size, with what their nodes know of the writes to them, as a scale from cold to hot. */
#ifndef CLI_INSPECT_HEAT_H
#define CLI_INSPECT_HEAT_H

#include <stdbool.h>
#include <stdint.h>

#include "cli/cli.h"
#include "mcomp_look.h"
#include "mcomp_region.h"

enum heat_by {
    HEAT_BY_TIME,   /* how long ago the last write was */
    HEAT_BY_WRITES, /* how many there were */
    HEAT_BY_CHANGED /* how much has changed since the last snapshot */
};

#define HEAT_STEPS 16u    /* 0 … 15, from cold to hot */
#define HEAT_NEVER UINT8_MAX          /* never written to; by changes: the same as in the snapshot */
#define HEAT_UNKNOWN (UINT8_MAX - 1u) /* the node did not answer */

/** The part of the range that lies on one node. */
struct heat_part {
    uint32_t node;
    uint64_t address, length; /* bytes */
    uint32_t first, count;    /* cells */
    bool known;
    struct mcomp_error error; /* unless known */
};

struct heat {
    uint64_t address, length; /* bytes; whole pages, more than was asked for if need be */
    uint64_t cell_bytes;
    uint32_t since_round;     /* of the snapshot that changes are counted from; 0: there is none, all that was ever written counts */
    uint32_t now_s;           /* the latest of the nodes' clocks */
    uint32_t cell_count, part_count;
    struct mcomp_map_cell *cells; /* owned */
    struct heat_part *parts;      /* owned */
    uint64_t most_writes;         /* to a cell, for the scale */
    struct mcomp_region_info *regions; /* owned; of the whole grid, by address. NULL until heat_load_names() */
    size_t region_count;
};

/** Ask all nodes of a range. Cells are as small as they can be when there are at most `most` of them on each node; cell_bytes: 0, or what they are to be.
 *  Nodes that do not answer within timeout_ms are marked. Failures otherwise: RESOURCE_EXHAUSTED. On OK the caller calls heat_free(). */
MUST_CHECK enum mcomp_status heat_load(struct heat *heat, struct mcomp *grid, uint64_t address, uint64_t length, uint64_t cell_bytes, uint32_t most,
                                       uint32_t since_round, uint32_t timeout_ms, struct err *err);
void heat_free(struct heat *heat);

/** Round of the newest snapshot, as the process that leads says; 0: there is none, or nobody says. */
uint32_t heat_last_snapshot(const struct cli *cli);

/** 0 … HEAT_STEPS - 1, HEAT_NEVER or HEAT_UNKNOWN. */
uint8_t heat_of(const struct heat *heat, uint32_t cell, enum heat_by by);

/** The character that shows it where there are no colours: a blank, '?', or one of ".:-=+*%#@", from cold to hot. */
char heat_letter(uint8_t heat);

/** What a step stands for: "within 2 s", "1 to 3 writes", "up to 25 %". Returns text. */
#define HEAT_LABEL_BYTES 48u
const char *heat_label(const struct heat *heat, unsigned step, enum heat_by by, char text[HEAT_LABEL_BYTES]);

/** Address of the first byte of a cell, and its bytes. */
uint64_t heat_cell(const struct heat *heat, uint32_t cell, uint64_t *length);

/** The part that a cell is of. */
const struct heat_part *heat_part_of(const struct heat *heat, uint32_t cell);

/* ---- regions ---- */

/** Ask for the names of regions. There are none if the grid has none, does not say, or may not say. */
void heat_load_names(struct heat *heat, struct mcomp *grid, uint32_t timeout_ms);

/** Cells of a part that a region has a byte of. */
struct heat_span {
    uint32_t first, last; /* counted from the part's first */
    bool begins, ends;    /* in this part */
};

/** false: it has none there. */
bool heat_region_cells(const struct heat *heat, const struct heat_part *part, const struct mcomp_region_info *region, struct heat_span *span);

/** A line to stand below cells [row, row+columns) of a part: a bar where a region begins, with its name, and where one ends. false: neither happens there. */
bool heat_format_row_labels(const struct heat *heat, const struct heat_part *part, uint32_t row, uint32_t columns, char *line, size_t room);

/** Write it as a picture: axes, borders of nodes and regions, names, a legend, the scale. Errors: those of the file. */
MUST_CHECK enum mcomp_status heat_write_png(const struct heat *heat, enum heat_by by, const char *grid_name, const char *path, struct err *err);

#endif
