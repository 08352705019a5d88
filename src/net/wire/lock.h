/* SPDX-License-Identifier: Apache-2.0 */
/** Codec for lock requests. Private to wire/. */
#ifndef NET_WIRE_LOCK_H
#define NET_WIRE_LOCK_H

#include "net/wire/fields.h"
#include "net/wire/wire.h"

/* Two-byte tags of fields 36 (Take) and 37 (Release) in Request and Response. */
enum { TAG_TAKE_LOW = 0xa2, TAG_RELEASE_LOW = 0xaa, TAG_LOCK_HIGH = 2 };

/** Returns true if the two bytes are the tag of Take or Release. */
static inline bool lock_is_tag(uint8_t low, uint8_t high)
{
    return high == TAG_LOCK_HIGH && (low == TAG_TAKE_LOW || low == TAG_RELEASE_LOW);
}

/** Decodes a Take or Release into request->op and request->full. Returns false if the encoding is not canonical, or if
 *  out of memory. */
bool lock_decode(struct wire_request *request, uint8_t low, struct field_cursor in, struct arena *arena);

#endif
