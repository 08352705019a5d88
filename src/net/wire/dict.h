/* SPDX-License-Identifier: Apache-2.0 */
/** Client-side codec for dictionary messages: Step, DictGet and their results. */
#ifndef NET_WIRE_DICT_H
#define NET_WIRE_DICT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/txn_id.h"

enum wire_value_type { /* field numbers in message Value */
                       WIRE_VALUE_NONE,
                       WIRE_VALUE_DATA,
                       WIRE_VALUE_TEXT,
                       WIRE_VALUE_INTEGER,
                       WIRE_VALUE_REAL,
                       WIRE_VALUE_JSON,
                       WIRE_VALUE_LIMITED_UNTIL
};

struct wire_value {
    enum wire_value_type type;
    const uint8_t *data; /* borrowed; for DATA, TEXT and JSON */
    size_t bytes;
    int64_t integer; /* for INTEGER and LIMITED_UNTIL */
    double real;
};

struct wire_part {
    uint64_t address, length, id;
};

enum wire_step_kind {                    /* field numbers in message Step */
                      WIRE_STEP_GET = 0, /* not a step: encoded as a DictGet */
                      WIRE_STEP_PUT = 2,
                      WIRE_STEP_REMOVE = 3,
                      WIRE_STEP_ADD = 4,
                      WIRE_STEP_ALLOW = 5,
                      WIRE_STEP_RENEW = 6,
                      WIRE_STEP_CHECK = 7,
                      WIRE_STEP_APPEND = 13,          /* appends to an event log, and has no key */
                      WIRE_STEP_ALLOW_STRICT = 14,    /* has the same fields as WIRE_STEP_ALLOW */
                      WIRE_STEP_PUT_KEEP_EXPIRY = 15, /* has the same fields as WIRE_STEP_PUT */
                      WIRE_STEP_ADD_IF_PRESENT = 16,  /* has the same fields as WIRE_STEP_ADD */
                      WIRE_STEP_CLEAR = 17            /* has no fields */
};

/** An operation on one key. Fields that do not apply to its kind are 0. */
struct wire_step {
    enum wire_step_kind kind;
    struct wire_part part;
    const uint8_t *key; /* borrowed */
    size_t key_bytes;
    struct wire_value value;    /* the value for PUT and APPEND, or the increment for ADD */
    uint64_t expire_ms;         /* PUT, ADD, RENEW */
    bool if_absent, if_present; /* PUT */
    bool want_before;           /* PUT, REMOVE */
    bool has_version;           /* PUT, REMOVE, CHECK: the entry must have `version` */
    uint64_t version;           /* 0 if the key must be absent, which a REMOVE cannot require */
    uint32_t count, limit;      /* ALLOW */
    uint64_t period_ms;
};

/** wire_step_put() encodes a Step, without a length prefix, and returns its end. `out` needs wire_step_max_bytes()
 *  bytes of space. */
uint8_t *wire_step_put(uint8_t *out, const struct wire_step *step);

#define WIRE_STEP_OVERHEAD_MAX 160u /* maximum size of a step, excluding its key and data */

static inline size_t wire_step_max_bytes(const struct wire_step *step)
{
    return WIRE_STEP_OVERHEAD_MAX + step->key_bytes + step->value.bytes;
}

/** Encodes a DictGet message and returns its end. `out` needs space for WIRE_HEADER_BYTES plus the key. */
uint8_t *wire_dict_get_put(uint8_t *out, const struct wire_part *part, const uint8_t *key, size_t key_bytes);

/** Replaces the part in a Step or DictGet that this codec has encoded, within the space that encoding it required.
 *  Returns the new length. */
size_t wire_replace_part(uint8_t *message, size_t bytes, const struct wire_part *part);

/** Returns the key in a DictGet, or in a Step with a key, that this codec has encoded. */
const uint8_t *wire_find_key(const uint8_t *message, size_t bytes, bool is_get, size_t *key_bytes);

/** These two wrap an encoded DictGet, or an Execute with one step, in a complete frame. `out` needs space for
 *  WIRE_HEADER_BYTES plus the message. If the message is NULL, they write only what precedes it, and `wait_ms`
 *  (Execute.wait_ms) must be 0. */
uint8_t *wire_put_dict_get(uint8_t *out, uint64_t id, uint32_t timeout_ms, const uint8_t *get, size_t bytes);
uint8_t *wire_put_step(uint8_t *out, uint64_t id, uint32_t timeout_ms, const struct lane_id *lane, const uint8_t *step,
                       size_t bytes, uint32_t wait_ms);

/** A decoded DictGetResult or StepResult. Points into the message. */
struct wire_dict_result {
    bool found;
    struct wire_value value;   /* the entry's value, or the sum after an ADD */
    uint64_t version, left_ms; /* of the entry */
    uint64_t stored_version;   /* version of the value that a step has stored */
    bool allowed;              /* this and the next two fields are the result of ALLOW */
    uint32_t remaining;
    uint64_t retry_after_ms;
    uint64_t number; /* event number assigned by APPEND */
};

/** Decode a DictGetResult or a StepResult. Both return false if the message is malformed. */
bool wire_decode_dict_get_result(const uint8_t *message, size_t bytes, struct wire_dict_result *result);
bool wire_decode_step_result(const uint8_t *message, size_t bytes, struct wire_dict_result *result);

/** Strips the length prefix from the StepResult in a Resolve response. Returns false if there is none. */
bool wire_step_result_find(const uint8_t **message, size_t *bytes);

/* ---- batches ---- */

#define WIRE_BATCH_KEYS_MAX 1024u
#define WIRE_BATCH_VALUE_BYTES_MAX 4000u
/* maximum size of an encoded key or DictItem, excluding the bytes of its key and value */
#define WIRE_BATCH_ITEM_OVERHEAD 24u

/** Encode a DictGetMany, DictPutMany or DictRemoveMany, and return the new end. Each item is a key, with its value
 *  unless that is NULL. The fields before and after the items together take up to WIRE_HEADER_BYTES. */
uint8_t *wire_batch_begin(uint8_t *out, const struct wire_part *part);
uint8_t *wire_batch_put_item(uint8_t *out, const void *key, size_t key_bytes, const struct wire_value *value);
uint8_t *wire_batch_end(uint8_t *out, uint64_t expire_ms);

/** Encodes what precedes a batch of `bytes` bytes in its frame, and returns the end. `field` is the batch's field
 *  number in Request. */
uint8_t *wire_put_batch_header(uint8_t *out, uint64_t id, uint32_t timeout_ms, unsigned field, size_t bytes);

/** Decodes the next entry of a DictGetManyResult, and advances *at. Returns false at the end, where *at equals `end`,
 *  or if the message is malformed. */
bool wire_batch_next_entry(const uint8_t **at, const uint8_t *end, struct wire_dict_result *entry);

#endif
