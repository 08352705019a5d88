/* SPDX-License-Identifier: Apache-2.0 */
/** Encodes a dictionary entry around a gap, into which the caller copies a long value. This saves copying it twice. */
#ifndef NET_WIRE_LONG_ENTRY_H
#define NET_WIRE_LONG_ENTRY_H

#include "net/wire/key.h"

/** Like wire_put_batch_entry(), but ignores found->data, and sets *gap to where the value belongs. */
uint8_t *wire_put_long_entry(uint8_t *out, const struct wire_dict_entry *found, uint8_t **gap);

/** Writes what precedes this entry in the response to a DictGet: at most WIRE_HEADER_BYTES. Returns its end. */
uint8_t *wire_begin_long_get(uint8_t *out, uint64_t id, const struct wire_dict_entry *found);

#endif
