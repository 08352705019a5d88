/* SPDX-License-Identifier: Apache-2.0 */
/** An entry of a dictionary as an object of JSON:
 *
 *      {"key": "ana", "value": {"cart": [3, 7]}, "left_ms": 3600000}
 *
 *  What JSON cannot say otherwise is a text with its type ("type": "json", "value": "3"), or bytes: "key_base64", "base64". Private to entry_file.h. */
#ifndef CLI_STRUCTURES_ENTRY_JSON_H
#define CLI_STRUCTURES_ENTRY_JSON_H

#include "cli/structures/entry_file.h"

/** Make an entry of the reader's text. Errors: as entry_read(). */
MUST_CHECK enum mcomp_status entry_json_decode(struct entry_reader *reader, struct mcomp_dict_entry *entry, struct err *err);

/** Read a text as JSON. big: numbers may be larger than 64 bits, and lose digits. The caller gives it back. NULL: it is none. */
json_t *entry_json_load(const char *text, size_t bytes, bool big, json_error_t *why);

#endif
