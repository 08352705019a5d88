/* SPDX-License-Identifier: Apache-2.0 */
/** Copies the pieces of a long value straight into the reply to a get. */
#ifndef SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_REPLY_H
#define SERVER_STRUCTURES_LONG_VALUE_LONG_VALUE_REPLY_H

#include "net/wire/long_entry.h"
#include "server/structures/dictionary.h"

/** Like long_reply_reserve(), but an I/O thread may use the spare part of its buffer. */
MUST_CHECK enum segment_outcome long_reply_reserve_values(const struct executor *executor, struct reply *reply,
                                                          uint64_t bytes, struct err *err);

/** Describes the long value that dictionary_get() has found. The result has no data. */
struct wire_dict_entry long_value_describe(const struct dictionary_value *value);

/** Encodes an entry with a long value at `out`, and returns its end. The reference must have passed long_value_check().
 *  Returns NULL if a piece cannot be read now; use long_value_fetch() then. */
uint8_t *long_value_put_entry(const struct executor *executor, const struct structure_ref *structure, const void *key,
                              uint32_t key_bytes, const struct dictionary_value *value, uint8_t *out);

#endif
