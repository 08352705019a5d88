/* SPDX-License-Identifier: Apache-2.0 */
/** The short way of a DictGet, and of an Execute with one put, add or append: what a node needs of them, without the messages that generated code has for them.
 *  Only for the form in which encoders write them; wire_request_decode() knows all forms. */
#ifndef NET_WIRE_KEY_H
#define NET_WIRE_KEY_H

#include "net/wire/dict.h"
#include "net/wire/wire.h"

/** Borrowed from the frame. */
struct wire_key {
    enum wire_step_kind kind; /* GET, PUT, ADD or APPEND */
    uint32_t id_bytes;        /* of the field `id`, which begins the message */
    struct wire_part part;
    struct lane_id lane;      /* not GET */
    const uint8_t *key;       /* not APPEND */
    uint32_t key_bytes;
    uint32_t value_bytes;
    enum wire_value_type value_type; /* not GET */
    const uint8_t *value;     /* of a number: its eight bytes, in `number` */
    uint64_t number;
    uint64_t expire_ms;
};

/** false: it is another request, or has another form. WIRE_SHORT_REQUEST_BYTES behind `end` can be read. Numbers may have any value. */
bool wire_key_take(const uint8_t *body, const uint8_t *end, struct wire_key *key);

/* Answers, the whole frame. id: the field with it, as it came; 16 bytes can be read there. Up to 16 bytes behind the end are overwritten. */

/** An entry of a dictionary as it is told: DictEntry without its key. */
struct wire_found {
    enum wire_value_type type;
    uint32_t bytes;
    const uint8_t *data; /* of a number: its eight bytes */
    uint64_t version, left_ms;
};

/** To a get. found NULL: there is no such key. Room: WIRE_HEADER_BYTES, and the bytes of the value. */
uint8_t *wire_put_key_found(uint8_t *out, const uint8_t *id, uint32_t id_bytes, const struct wire_found *found);

/** The message StepResult behind its length, and zeros: what is on record of a committed put or add. sum: eight bytes of a number; NULL: it was a put. */
#define WIRE_KEY_RECORD_BYTES 64u
void wire_put_key_record(uint8_t record[WIRE_KEY_RECORD_BYTES], bool found, uint64_t version, enum wire_value_type type, const uint8_t *sum);

/** The same of an append. */
void wire_put_append_record(uint8_t record[WIRE_KEY_RECORD_BYTES], uint64_t number);

/** To a committed step with this record. Room: WIRE_HEADER_BYTES and that. */
uint8_t *wire_put_key_done(uint8_t *out, const uint8_t *id, uint32_t id_bytes, const uint8_t record[WIRE_KEY_RECORD_BYTES]);

#endif
