/* SPDX-License-Identifier: Apache-2.0 */
/** The part of the codec that knows locks. Private to wire/. */
#ifndef NET_WIRE_LOCK_H
#define NET_WIRE_LOCK_H

#include "net/wire/fields.h"
#include "net/wire/wire.h"

/* Fields 36 and 37 of Request, and of Response: tags of two bytes. */
enum { TAG_TAKE_LOW = 0xa2, TAG_RELEASE_LOW = 0xaa, TAG_LOCK_HIGH = 2 };

/** Is it one of the two? */
static inline bool lock_is_tag(uint8_t low, uint8_t high)
{
    return high == TAG_LOCK_HIGH && (low == TAG_TAKE_LOW || low == TAG_RELEASE_LOW);
}

/** Decode the operation's bytes into request->op and ->full. false: not the plain shape, or no memory. */
bool lock_decode(struct wire_request *request, uint8_t low, struct field_cursor in, struct arena *arena);

#endif
