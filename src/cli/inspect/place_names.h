/* SPDX-License-Identifier: Apache-2.0 */
/** Maps an address to its region, and to the entry, job or event stored there. */
#ifndef CLI_INSPECT_PLACE_NAMES_H
#define CLI_INSPECT_PLACE_NAMES_H

#include "cli/inspect/byte_view.h"

struct place_names;

/** Loads the region directory. Returns NULL if it is absent or unreadable. The caller must call place_names_close(). */
struct place_names *place_names_open(const struct byte_view *view);
void place_names_close(struct place_names *names); /* Accepts NULL. */

/** Describes an address, for example as "prices+0x40" or "dict/sessions: value of ana", or as "" if it is in no region.
 *  `names` may be NULL. Returns `text`. */
#define PLACE_NAMES_BYTES 200u
const char *place_names_describe(struct place_names *names, uint64_t address, char text[PLACE_NAMES_BYTES]);

#endif
