/* SPDX-License-Identifier: Apache-2.0 */
/** Finds memory that a region could have if structures made way. No I/O; all functions are thread-safe. */
#ifndef SERVER_NAMES_DISPLACE_H
#define SERVER_NAMES_DISPLACE_H

#include "server/names/region_rules.h"

/** Returns true if the region is a structure, or is about to be freed. Only its node knows whether it can move. */
bool displace_is_movable(const struct region_entry *entry);

/** Returns false if the region would not fit however far structures shrank and moved. */
bool displace_could_fit(const struct region_directory *directory, const struct region_spec *spec);

/** Returns true if the span avoids `excluded`, holds only structures, and the grid has as much free memory. */
bool displace_can_vacate(const struct region_directory *directory, const struct region_spans *excluded,
                         struct region_span span);

/** Chooses such a span for a new region, on any nodes. Prefers one that forces no structure off its node, and then the
 *  one with the fewest bytes to move. Returns false if there is none. */
bool displace_choose_span(const struct region_directory *directory, const struct region_spec *spec,
                          const struct region_spans *excluded, struct region_span *span);

#endif
