/* SPDX-License-Identifier: Apache-2.0 */
/** TLS 1.3 record layer, for use after the handshake (RFC 8446, sections 4.6 and 5). No I/O. It replaces OpenSSL's,
 *  which takes more than twice as long for a short record. */
#ifndef NET_TLS_RECORDS_H
#define NET_TLS_RECORDS_H

#include "net/tls/keys.h"

#define TLS_HEADER_BYTES 5u
#define RECORD_BYTES 16384u                       /* maximum plaintext per record */
#define RECORD_SEALED_BYTES (RECORD_BYTES + 256u) /* maximum ciphertext per record, excluding the header */
#define RECORD_OVERHEAD_BYTES 64u                 /* maximum overhead per record, including a preceding key update */
#define RECORD_IDLE_MAX 32u                       /* maximum consecutive records without application data */
#define RECORD_KEY_MAX (1u << 24)                 /* records per key; the limit for AES-GCM is 2^24.5 */

enum record_kind {
    RECORD_DATA,
    RECORD_CONTROL, /* a TLS control message, with no application data */
    RECORD_END,     /* the peer has closed its sending side */
    RECORD_FAILED   /* fatal error, described by `alert` */
};

struct record_layer {
    struct traffic_keys in, out;
    uint32_t key_max;       /* update the keys after this many records; normally RECORD_KEY_MAX */
    bool is_client;         /* we are the client */
    bool must_update_key;   /* the peer requested a key update, which must precede our next data */
    bool awaits_key_update; /* we requested a key update and are waiting for it */
    bool alerted;           /* `alert` was received from the peer */
    uint8_t alert;          /* SSL_AD_… */
    uint8_t idle;           /* records since the last application data */
    uint8_t message[5];     /* start of a partially received post-handshake message */
    uint8_t message_bytes;
    uint32_t skip; /* remaining bytes of a message that is being ignored */
};

/** Creates the record layer after the handshake, before any application data. Set `accepted` on the server side.
 *  Returns NULL if the cipher or secrets are unsupported, if the client negotiated a maximum fragment length (RFC 6066,
 *  section 4), or if out of memory. */
struct record_layer *records_open(const SSL *session, const struct traffic_secrets *secrets, bool accepted);

/** Wipes the keys and frees the record layer. Accepts NULL. */
void records_close(struct record_layer *records);

/** Returns true if records_update_key() must be called before more data is sent. */
static inline bool records_need_key_update(const struct record_layer *records)
{
    return records->must_update_key || records->out.records >= records->key_max ||
           (records->in.records >= records->key_max && !records->awaits_key_update);
}

/** Writes a KeyUpdate record to `to`, which needs RECORD_OVERHEAD_BYTES of space, and switches to the next sending key.
 *  Returns the record's length. This and the functions below return 0 on failure, after which nothing more can be
 *  sent. */
MUST_CHECK size_t records_update_key(struct record_layer *records, uint8_t *to);

/** Encrypts up to RECORD_BYTES into one record at `to`, which needs space for `bytes` + RECORD_OVERHEAD_BYTES. `from`
 *  must either equal `to` + TLS_HEADER_BYTES or not overlap the output. Returns the record's length. */
MUST_CHECK size_t records_seal(struct record_layer *records, const uint8_t *from, size_t bytes, uint8_t *to);

/** Like records_seal(), for an alert (SSL_AD_…). */
MUST_CHECK size_t records_seal_alert(struct record_layer *records, uint8_t alert, uint8_t *to);

/** Returns the length of the record at `at`, including its header, or 0 if it is incomplete. A result above
 *  TLS_HEADER_BYTES + RECORD_SEALED_BYTES means that the record is invalid. */
static inline size_t records_peek_length(const uint8_t *at, size_t bytes)
{
    size_t length = bytes < TLS_HEADER_BYTES ? 0 : TLS_HEADER_BYTES + ((size_t)at[3] << 8 | at[4]);
    return length > bytes && length <= TLS_HEADER_BYTES + RECORD_SEALED_BYTES ? 0 : length;
}

/** Returns the output space that records_unseal() needs for a record of this length: the data, its content type and
 *  padding. */
static inline size_t records_plaintext_size(size_t bytes)
{
    return bytes > TLS_HEADER_BYTES + KEYS_TAG_BYTES ? bytes - TLS_HEADER_BYTES - KEYS_TAG_BYTES : 0;
}

/** Decrypts a record of `bytes` bytes, and sets *data to the length of its application data. `to` is either `at` +
 *  TLS_HEADER_BYTES, or a separate buffer of records_plaintext_size() bytes. */
MUST_CHECK enum record_kind records_unseal(struct record_layer *records, const uint8_t *at, size_t bytes, uint8_t *to,
                                           size_t *data);

#endif
