/* SPDX-License-Identifier: Apache-2.0 */
/** Fast-path codec for DictGet, and for Execute with a single put, add or append. It extracts only what the node needs,
 *  without building the generated structs. It handles only the canonical encoding; wire_request_decode() handles the
 *  rest. */
#ifndef NET_WIRE_KEY_H
#define NET_WIRE_KEY_H

#include "net/wire/dict.h"
#include "net/wire/jobs.h"
#include "net/wire/wire.h"

/** The condition of a put. The values are the field numbers in DictPut. */
enum wire_put_condition { WIRE_ALWAYS, WIRE_IF_ABSENT = 4, WIRE_IF_PRESENT, WIRE_IF_VERSION };

/** A decoded fast-path request. Points into the frame. */
struct wire_key_request {
    enum wire_step_kind kind; /* GET, PUT, ADD or APPEND */
    uint32_t id_bytes;        /* encoded length of the field `id`, which starts the message */
    struct wire_part part;
    struct lane_id lane; /* transaction id; unused for GET */
    const uint8_t *key;  /* unused for WIRE_STEP_APPEND */
    uint32_t key_bytes;
    uint32_t value_bytes;
    enum wire_value_type value_type;   /* unused for GET */
    enum wire_put_condition condition; /* unused for GET */
    const uint8_t *value;              /* for a numeric value, points to `number` */
    uint64_t number;
    uint64_t expire_ms;
    uint64_t version; /* for WIRE_IF_VERSION */
};

/** Decodes a fast-path request. Returns false for other requests or encodings. WIRE_SHORT_REQUEST_BYTES past `end` must
 *  be readable.
 *  Numeric fields are not range-checked. */
bool wire_decode_key_request(const uint8_t *body, const uint8_t *end, struct wire_key_request *key);

/** A decoded Execute with one step on a job queue. Points into the frame. */
struct wire_job_request {
    struct wire_key_request common; /* only id_bytes, part, lane, and the value of a PUT are set */
    enum wire_job_step_kind kind;   /* PUT, TAKE, KEEP, DONE, or RETRY without an error text */
    bool refund_attempt;
    uint64_t id;
    uint64_t number, token;
    uint64_t after_ms; /* the delay or the lease */
    uint64_t wait_ms;
};

/** Like wire_decode_key_request(), for a step on a job queue. */
bool wire_decode_job_request(const uint8_t *body, const uint8_t *end, struct wire_job_request *job);

/* The encoders below write a complete response frame. `id` points to the request's encoded id field, where 16 bytes
 * must be readable. They may overwrite up to 16 bytes past the end of the frame. */

/** A dictionary entry to return to the client: DictEntry without its key. */
struct wire_dict_entry {
    enum wire_value_type type;
    uint32_t bytes;
    const uint8_t *data; /* a number is given as its eight bytes */
    uint64_t version, left_ms;
};

/** Encodes the response to a get. `found` is NULL if the key does not exist. Its value has at most 16,000 bytes. `out`
 *  needs space for WIRE_HEADER_BYTES plus the value. */
uint8_t *wire_put_get_response(uint8_t *out, const uint8_t *id, uint32_t id_bytes, const struct wire_dict_entry *found);

#define WIRE_BATCH_KEYS_MAX 1024u  /* Keys in one DictGetMany, DictPutMany or DictRemoveMany. */
#define WIRE_ENTRY_EXTRA_BYTES 48u /* What wire_put_batch_entry() writes besides the value. */

/** The response to a DictGetMany is built in place. wire_begin_get_many() returns where the entries start, at most
 *  WIRE_HEADER_BYTES after `out`. wire_put_batch_entry() appends one entry, which is NULL for a missing key.
 *  wire_end_get_many() completes the frame, given the end of the entries, and may make it WIRE_HEADER_BYTES longer. All
 *  return the new end. */
uint8_t *wire_begin_get_many(uint8_t *out, uint64_t id);
uint8_t *wire_put_batch_entry(uint8_t *out, const struct wire_dict_entry *found);
uint8_t *wire_end_get_many(uint8_t *out, uint64_t id, uint8_t *end);

/** The stored result of a committed put or add is a length-prefixed StepResult, padded with zeros to this size. For
 *  wire_put_key_record(), `sum` is the eight bytes of an add's result, or NULL for a put. */
#define WIRE_KEY_RECORD_BYTES 64u
void wire_put_key_record(uint8_t record[WIRE_KEY_RECORD_BYTES], bool found, uint64_t version, enum wire_value_type type,
                         const uint8_t *sum);

/** Encodes the stored result of a committed append. */
void wire_put_append_record(uint8_t record[WIRE_KEY_RECORD_BYTES], uint64_t number);

/** Encodes the response to a committed step from its stored result. `out` needs space for WIRE_HEADER_BYTES plus the
 *  record. */
uint8_t *wire_put_step_response(uint8_t *out, const uint8_t *id, uint32_t id_bytes,
                                const uint8_t record[WIRE_KEY_RECORD_BYTES]);

#endif
