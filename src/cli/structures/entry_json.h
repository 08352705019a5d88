/* SPDX-License-Identifier: Apache-2.0 */
/** Decodes a dictionary entry from a JSON object. Private to the implementation of entry_file.h.
 *
 *       {"key": "ana", "value": {"cart": [3, 7]}, "left_ms": 3600000}
 *
 *  Data that plain JSON cannot express is written as a string with a type ("type": "json", "value": "3"), or in base64
 *  ("key_base64", "base64"). */
#ifndef CLI_STRUCTURES_ENTRY_JSON_H
#define CLI_STRUCTURES_ENTRY_JSON_H

#include "cli/structures/entry_file.h"

/** Decodes reader->text into an entry. Errors: as entry_read(). */
MUST_CHECK enum mcomp_status entry_json_decode(struct entry_reader *reader, struct mcomp_dict_entry *entry,
                                               struct err *err);

/** Parses JSON text. If `big` is set, integers are parsed as reals, so they may exceed 64 bits but lose precision.
 *  Returns a new reference, or NULL if the text is invalid. */
json_t *entry_json_load(const char *text, size_t bytes, bool big, json_error_t *error);

#endif
