/* SPDX-License-Identifier: Apache-2.0 */
/** What is at an address: a region, and the entry, job or event there. */
#ifndef CLI_INSPECT_PLACE_NAMES_H
#define CLI_INSPECT_PLACE_NAMES_H

#include "cli/inspect/byte_view.h"

struct place_names;

/** Read the names of all regions. Owns: the caller calls place_names_close(). NULL: there are none, or they cannot be read. */
struct place_names *place_names_open(const struct byte_view *view);
void place_names_close(struct place_names *names); /* NULL is allowed */

/** Fill text: "prices+0x40", "dict/sessions: value of ana", "" outside of all regions. names may be NULL. Returns text. */
#define PLACE_NAMES_BYTES 200u
const char *place_names_tell(struct place_names *names, uint64_t address, char text[PLACE_NAMES_BYTES]);

#endif
