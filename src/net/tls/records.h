/* SPDX-License-Identifier: Apache-2.0 */
/** The records of a connection with TLS 1.3 whose handshake is over (RFC 8446, sections 4.6 and 5), without any I/O. OpenSSL has the same, and takes more than
 *  twice as long for a short one. */
#ifndef NET_TLS_RECORDS_H
#define NET_TLS_RECORDS_H

#include "net/tls/keys.h"

#define RECORD_HEAD_BYTES 5u
#define RECORD_BYTES 16384u                    /* of data, at most */
#define RECORD_SEALED_BYTES (RECORD_BYTES + 256u) /* behind the head, at most */
#define RECORD_MORE_BYTES 64u                      /* what protection adds, at most, and a change of keys before it */
#define RECORD_IDLE_MAX 32u                    /* in a row that bring no data */
#define RECORD_KEY_MAX (1u << 24)              /* that one key protects: of AES-GCM's 2^24.5 */

enum record_kind {
    RECORD_DATA,
    RECORD_NOTHING, /* it was for TLS itself */
    RECORD_END,     /* the other side sends no more */
    RECORD_FAILED   /* `alert` says why: the connection is over */
};

struct records {
    struct keys in, out;
    uint32_t key_max;    /* new keys after so many records: RECORD_KEY_MAX */
    bool connected;      /* by us: the other side accepted */
    bool renew;          /* new keys are due before the next data, since the other side wants them */
    bool asked;          /* we want new ones of it, and have said so */
    bool alerted;        /* the alert came from the other side */
    uint8_t alert;       /* SSL_AD_… */
    uint8_t idle;        /* records since there was data */
    uint8_t message[5];  /* of a message between the two TLS, what has come … */
    uint8_t message_bytes;
    uint32_t skip;       /* … and how much more of it is of no interest */
};

/** After the handshake, before the first record of data. accepted: by us. NULL: the cipher or the secrets are not as expected, the client wants short
 *  records (RFC 6066, section 4), or out of memory. */
struct records *records_open(const SSL *session, const struct keys_secrets *secrets, bool accepted);

/** Wipes the keys. NULL is fine. */
void records_close(struct records *records);

/** Whether records_renew() must come before the next data. */
static inline bool records_are_due(const struct records *records)
{
    return records->renew || records->out.records >= records->key_max || (records->in.records >= records->key_max && !records->asked);
}

/** Tell the other side that new keys follow, and take them. Returns how long that became at `to`, which has room for RECORD_MORE_BYTES.
 *  0: it failed, and nothing more can be sent; so with those below. */
MUST_CHECK size_t records_renew(struct records *records, uint8_t *to);

/** Protect `bytes`, at most RECORD_BYTES, as one record at `to`, which has room for RECORD_MORE_BYTES more. from: `to` + RECORD_HEAD_BYTES, or not near it. */
MUST_CHECK size_t records_seal(struct records *records, const uint8_t *from, size_t bytes, uint8_t *to);

/** The same for an alert (SSL_AD_…). */
MUST_CHECK size_t records_seal_alert(struct records *records, uint8_t alert, uint8_t *to);

/** Bytes of the record that begins at `at`, with its head; 0: they have not all come. More than RECORD_HEAD_BYTES + RECORD_SEALED_BYTES: it is none. */
static inline size_t records_measure(const uint8_t *at, size_t bytes)
{
    size_t whole = bytes < RECORD_HEAD_BYTES ? 0 : RECORD_HEAD_BYTES + ((size_t)at[3] << 8 | at[4]);
    return whole > bytes && whole <= RECORD_HEAD_BYTES + RECORD_SEALED_BYTES ? 0 : whole;
}

/** What records_unseal() needs for such a record: its data, and a few bytes that are none. */
static inline size_t records_room(size_t bytes)
{
    return bytes > RECORD_HEAD_BYTES + KEYS_TAG_BYTES ? bytes - RECORD_HEAD_BYTES - KEYS_TAG_BYTES : 0;
}

/** Open a record of this many bytes. Its data goes to `to`: `at` + RECORD_HEAD_BYTES, or another place with room for
 *  records_room(). *data: how much. */
MUST_CHECK enum record_kind records_unseal(struct records *records, const uint8_t *at, size_t bytes, uint8_t *to, size_t *data);

#endif
