/* SPDX-License-Identifier: Apache-2.0 */
/** Messages about dictionaries, as clients write and read them: Step, DictGet and their results. */
#ifndef NET_WIRE_DICT_H
#define NET_WIRE_DICT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/txn_id.h"

enum wire_value_type { /* fields of message Value */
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
    const uint8_t *data; /* borrowed; DATA, TEXT, JSON */
    size_t bytes;
    int64_t integer;     /* INTEGER, LIMITED_UNTIL */
    double real;
};

struct wire_part {
    uint64_t address, length, id;
};

enum wire_step_kind { /* fields of message Step */
    WIRE_STEP_GET = 0, /* none: a DictGet */
    WIRE_STEP_PUT = 2,
    WIRE_STEP_REMOVE = 3,
    WIRE_STEP_ADD = 4,
    WIRE_STEP_ALLOW = 5,
    WIRE_STEP_RENEW = 6,
    WIRE_STEP_APPEND = 13, /* to a log, so it has no key */
    WIRE_STEP_ALLOW_STRICT = 14 /* Has the fields of ALLOW. */
};

/** A step on one key. What a kind does not have is 0. */
struct wire_step {
    enum wire_step_kind kind;
    struct wire_part part;
    const uint8_t *key; /* borrowed */
    size_t key_bytes;
    struct wire_value value; /* PUT, APPEND; ADD: the number to add */
    uint64_t expire_ms;      /* PUT, ADD, RENEW */
    bool if_absent, if_present; /* PUT */
    bool want_before;           /* PUT, REMOVE */
    uint32_t count, limit;      /* ALLOW */
    uint64_t period_ms;
};

/** Message Step without its length, at `out`, where there is room for wire_step_bytes_most(). Returns its end. */
size_t wire_step_bytes_most(const struct wire_step *step);
uint8_t *wire_step_put(uint8_t *out, const struct wire_step *step);

/** Message DictGet. Room: WIRE_HEADER_BYTES and the key. */
uint8_t *wire_dict_get_put(uint8_t *out, const struct wire_part *part, const uint8_t *key, size_t key_bytes);

/** The whole frame of a DictGet, or of an Execute with this step. Room: WIRE_HEADER_BYTES and the message. wait_ms: as Execute.wait_ms. */
uint8_t *wire_put_dict_get(uint8_t *out, uint64_t id, uint32_t timeout_ms, const uint8_t *get, size_t bytes);
uint8_t *wire_put_step(uint8_t *out, uint64_t id, uint32_t timeout_ms, const struct lane_id *lane, const uint8_t *step, size_t bytes,
                       uint32_t wait_ms);

/** What a node says about a key: of a DictGetResult or a StepResult. It borrows from the message. */
struct wire_dict_answer {
    bool found;
    struct wire_value value; /* of the entry, or the sum */
    bool allowed;            /* this and the next two: of ALLOW */
    uint32_t left;
    uint64_t retry_after_ms;
    uint64_t number;         /* of APPEND */
};

/** false: malformed. */
bool wire_dict_get_result_take(const uint8_t *message, size_t bytes, struct wire_dict_answer *answer);
bool wire_step_result_take(const uint8_t *message, size_t bytes, struct wire_dict_answer *answer);

/** The message that a Resolve has in its answer, behind its length. false: there is none. */
bool wire_step_result_find(const uint8_t **message, size_t *bytes);

#endif
