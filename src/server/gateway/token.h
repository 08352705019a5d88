/* SPDX-License-Identifier: Apache-2.0 */
/** The opaque strings that callers pass from one call to the next: a kind, a name and some numbers, as URL-safe text
 *  with a checksum.
 *
 *  Any gateway of any later version accepts them. A token grants nothing, and callers can forge one, so its numbers are
 *  input like any other. */
#ifndef SERVER_GATEWAY_TOKEN_H
#define SERVER_GATEWAY_TOKEN_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

#define TOKEN_NAME_BYTES_MAX 256u
#define TOKEN_NUMBERS_MAX 8u
#define TOKEN_TEXT_BYTES 464u

/** These values are part of each token, and never change. */
enum token_kind {
    TOKEN_JOB = 1,
    TOKEN_LOCK = 2,
    TOKEN_LOCK_WATCH = 3,
    TOKEN_DICTIONARY_PAGE = 4,
    TOKEN_JOB_PAGE = 5,
    TOKEN_SNAPSHOT_PAGE = 6,
    TOKEN_LOG = 7
};

struct token {
    enum token_kind kind;
    char name[TOKEN_NAME_BYTES_MAX + 1];
    uint64_t numbers[TOKEN_NUMBERS_MAX]; /* trailing zeros take no space */
};

/** Writes the token to `text`, and returns it as the value of a string field. */
ProtobufCBinaryData token_format(const struct token *token, char text[TOKEN_TEXT_BYTES]);

/** Parses a token. Returns false if it is malformed or of another kind. */
MUST_CHECK bool token_parse(struct token *token, enum token_kind kind, ProtobufCBinaryData text);

#endif
