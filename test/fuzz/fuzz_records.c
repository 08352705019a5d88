/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes TLS records from a peer that has the connection's keys. The first byte selects client or server. Each record
 * then has a kind, a length and content. Kind 255 is sent unencrypted; KIND_LONG repeats the content many times. */
#include <stdlib.h>
#include <string.h>

#include "net/tls/records.h"

#define RECORD_CAPACITY (TLS_HEADER_BYTES + RECORD_SEALED_BYTES)
#define KIND_RAW 255
#define KIND_LONG 128
#define LONG_TIMES 65u /* at 255 bytes each, exceeds the limit but still fits a record's length field */

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

static bool open_keys(struct record_layer *records)
{
    static SSL *session;
    static const struct traffic_secret secret = {.bytes = {1}, .count = 32};
    if (!session)
        session = SSL_new(SSL_CTX_new(TLS_method()));
    const SSL_CIPHER *cipher = SSL_CIPHER_find(session, (const uint8_t[]){0x13, 0x01});
    return keys_open(&records->in, cipher, &secret, false) && keys_open(&records->out, cipher, &secret, true);
}

/** Returns the number of bytes written to `to`, or 0 at the end of the input. */
static size_t next_record(struct record_layer *records, const uint8_t **at, const uint8_t *end, uint8_t *to)
{
    if (end - *at < 2)
        return 0;
    uint8_t kind = (*at)[0];
    size_t length = (*at)[1];
    *at += 2;
    length = length < (size_t)(end - *at) ? length : (size_t)(end - *at);
    const uint8_t *content = *at;
    *at += length;
    if (kind == KIND_RAW) {
        memcpy(to, content, length);
        return records_peek_length(to, length);
    }
    size_t times = kind & KIND_LONG ? LONG_TIMES : 1, sealed = times * length + 1 + KEYS_TAG_BYTES;
    const uint8_t header[TLS_HEADER_BYTES] = {23, 3, 3, (uint8_t)(sealed >> 8), (uint8_t)sealed};
    memcpy(to, header, sizeof header);
    uint8_t *inside = to + sizeof header;
    for (size_t i = 0; i < times; i++)
        memcpy(inside + i * length, content, length);
    MC_ASSERT(keys_seal(&records->out, header, sizeof header, inside, times * length, kind & (KIND_LONG - 1), inside));
    return sizeof header + sealed;
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    if (count == 0)
        return 0;
    struct record_layer *records = calloc(1, sizeof *records);
    MC_ASSERT(records && open_keys(records));
    records->key_max = 4;
    records->is_client = bytes[0] & 1;
    const uint8_t *at = bytes + 1, *end = bytes + count;
    uint8_t record[RECORD_CAPACITY];
    enum record_kind kind = RECORD_CONTROL;
    for (size_t length; kind < RECORD_END && (length = next_record(records, &at, end, record)) > 0;) {
        size_t data, before = records->in.records;
        uint8_t *plaintext = malloc(records_plaintext_size(length) + 1);
        MC_ASSERT(plaintext);
        kind = records_unseal(records, record, length, plaintext, &data);
        MC_ASSERT(kind == RECORD_DATA ? data > 0 && data <= RECORD_BYTES : data == 0);
        free(plaintext);
        /* after a key update, renew the sending keys too, since they play the peer */
        if (kind == RECORD_CONTROL && records->in.records < before)
            MC_ASSERT(keys_update(&records->out));
    }
    records_close(records);
    return 0;
}
