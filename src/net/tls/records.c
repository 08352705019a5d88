/* SPDX-License-Identifier: Apache-2.0 */
#include "net/tls/records.h"

#include <openssl/err.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"

enum { KIND_ALERT = 21, KIND_HANDSHAKE = 22, KIND_DATA = 23 }; /* record content types */
enum { NEW_SESSION_TICKET = 4, KEY_UPDATE = 24 };              /* post-handshake message types */
#define MESSAGE_HEADER_BYTES 4u
#define ALERT_WARNING 1
#define ALERT_FATAL 2

/* ---- setup and teardown ---- */

struct record_layer *records_open(const SSL *session, const struct traffic_secrets *secrets, bool accepted)
{
    const SSL_CIPHER *cipher = SSL_get_current_cipher(session);
    bool limits_fragments =
        SSL_SESSION_get_max_fragment_length(SSL_get0_session(session)) != TLSEXT_max_fragment_length_DISABLED;
    if (SSL_version(session) != TLS1_3_VERSION || !keys_supports_cipher(cipher) || limits_fragments)
        return NULL;
    struct record_layer *records = calloc(1, sizeof *records);
    if (!records)
        return NULL;
    records->key_max = RECORD_KEY_MAX;
    records->is_client = !accepted;
    if (keys_open(&records->in, cipher, accepted ? &secrets->client : &secrets->server, false) &&
        keys_open(&records->out, cipher, accepted ? &secrets->server : &secrets->client, true))
        return records;
    ERR_clear_error();
    records_close(records);
    return NULL;
}

void records_close(struct record_layer *records)
{
    if (!records)
        return;
    keys_close(&records->in);
    keys_close(&records->out);
    free(records);
}

/* ---- sending ---- */

static size_t seal_record(struct record_layer *records, uint8_t kind, const uint8_t *from, size_t bytes, uint8_t *to)
{
    size_t sealed = bytes + 1 + KEYS_TAG_BYTES;
    /* the outer content type is always application data */
    const uint8_t header[TLS_HEADER_BYTES] = {KIND_DATA, 3, 3, (uint8_t)(sealed >> 8), (uint8_t)sealed};
    memcpy(to, header, sizeof header);
    if (keys_seal(&records->out, header, sizeof header, from, bytes, kind, to + sizeof header))
        return sizeof header + sealed;
    ERR_clear_error();
    return 0;
}

size_t records_update_key(struct record_layer *records, uint8_t *to)
{
    bool ask = records->in.records >= records->key_max && !records->awaits_key_update;
    const uint8_t message[] = {KEY_UPDATE, 0, 0, 1, ask};
    size_t bytes = seal_record(records, KIND_HANDSHAKE, message, sizeof message, to);
    records->must_update_key = false;
    records->awaits_key_update |= ask;
    return bytes && keys_update(&records->out) ? bytes : 0;
}

size_t records_seal(struct record_layer *records, const uint8_t *from, size_t bytes, uint8_t *to)
{
    return seal_record(records, KIND_DATA, from, bytes, to);
}

size_t records_seal_alert(struct record_layer *records, uint8_t alert, uint8_t *to)
{
    const uint8_t message[] = {alert == SSL_AD_CLOSE_NOTIFY ? ALERT_WARNING : ALERT_FATAL, alert};
    return seal_record(records, KIND_ALERT, message, sizeof message, to);
}

/* ---- receiving ---- */

static enum record_kind fail_with_alert(struct record_layer *records, uint8_t alert)
{
    records->alert = alert;
    return RECORD_FAILED;
}

static enum record_kind handle_alert(struct record_layer *records, const uint8_t *at, size_t bytes)
{
    if (bytes != 2)
        return fail_with_alert(records, SSL_AD_DECODE_ERROR);
    if (at[1] == SSL_AD_CLOSE_NOTIFY)
        return RECORD_END;
    if (at[1] == SSL_AD_USER_CANCELLED) /* the peer sends a close_notify alert next */
        return RECORD_CONTROL;
    records->alerted = true;
    return fail_with_alert(records, at[1]);
}

/** Handles a KeyUpdate by switching to the peer's next key. The message must be the last in its record, since anything
 *  after it would still use the old key. */
static enum record_kind handle_key_update(struct record_layer *records, uint8_t update_requested, bool last)
{
    if (!last)
        return fail_with_alert(records, SSL_AD_UNEXPECTED_MESSAGE);
    if (update_requested > 1)
        return fail_with_alert(records, SSL_AD_ILLEGAL_PARAMETER);
    records->must_update_key |= update_requested;
    records->awaits_key_update = false;
    return keys_update(&records->in) ? RECORD_CONTROL : fail_with_alert(records, SSL_AD_INTERNAL_ERROR);
}

/** Parses post-handshake messages. A message may span records, and a record may hold several messages. */
static enum record_kind handle_messages(struct record_layer *records, const uint8_t *at, size_t bytes)
{
    enum record_kind result = bytes ? RECORD_CONTROL : fail_with_alert(records, SSL_AD_UNEXPECTED_MESSAGE);
    while (bytes > 0 && result == RECORD_CONTROL) {
        if (records->skip > 0) {
            size_t now = MIN(records->skip, bytes);
            records->skip -= (uint32_t)now;
            at += now;
            bytes -= now;
            continue;
        }
        uint8_t *message = records->message;
        message[records->message_bytes++] = *at++;
        bytes--;
        if (records->message_bytes < MESSAGE_HEADER_BYTES)
            continue;
        uint32_t length = (uint32_t)message[1] << 16 | (uint32_t)message[2] << 8 | message[3];
        if (message[0] == NEW_SESSION_TICKET && records->is_client) { /* ignored, since we never resume sessions */
            records->skip = length;
            records->message_bytes = 0;
        } else if (message[0] != KEY_UPDATE) {
            result = fail_with_alert(records, SSL_AD_UNEXPECTED_MESSAGE);
        } else if (length != 1) {
            result = fail_with_alert(records, SSL_AD_DECODE_ERROR);
        } else if (records->message_bytes > MESSAGE_HEADER_BYTES) {
            records->message_bytes = 0;
            result = handle_key_update(records, message[MESSAGE_HEADER_BYTES], bytes == 0);
        }
    }
    return result;
}

static enum record_kind dispatch_record(struct record_layer *records, uint8_t kind, const uint8_t *at, size_t bytes,
                                        size_t *data)
{
    bool in_message = records->message_bytes > 0 || records->skip > 0;
    if (kind == KIND_HANDSHAKE)
        return handle_messages(records, at, bytes);
    if (in_message) /* no other record may interrupt a fragmented message */
        return fail_with_alert(records, SSL_AD_UNEXPECTED_MESSAGE);
    if (kind == KIND_ALERT)
        return handle_alert(records, at, bytes);
    if (kind != KIND_DATA)
        return fail_with_alert(records, SSL_AD_UNEXPECTED_MESSAGE);
    *data = bytes;
    return bytes ? RECORD_DATA : RECORD_CONTROL;
}

enum record_kind records_unseal(struct record_layer *records, const uint8_t *at, size_t bytes, uint8_t *to,
                                size_t *data)
{
    *data = 0;
    if (at[0] != KIND_DATA)
        return fail_with_alert(records, SSL_AD_UNEXPECTED_MESSAGE);
    if (bytes > TLS_HEADER_BYTES + RECORD_SEALED_BYTES)
        return fail_with_alert(records, SSL_AD_RECORD_OVERFLOW);
    size_t count = records_plaintext_size(bytes);
    if (count == 0 || !keys_unseal(&records->in, at, TLS_HEADER_BYTES, at + TLS_HEADER_BYTES, count, to)) {
        ERR_clear_error();
        return fail_with_alert(records, SSL_AD_BAD_RECORD_MAC);
    }
    while (count > 0 && to[count - 1] == 0) /* padding */
        count--;
    if (count == 0)
        return fail_with_alert(records, SSL_AD_UNEXPECTED_MESSAGE);
    if (--count > RECORD_BYTES)
        return fail_with_alert(records, SSL_AD_RECORD_OVERFLOW);
    enum record_kind result = dispatch_record(records, to[count], to, count, data);
    records->idle = result == RECORD_DATA ? 0 : records->idle + 1;
    return result == RECORD_CONTROL && records->idle > RECORD_IDLE_MAX
               ? fail_with_alert(records, SSL_AD_UNEXPECTED_MESSAGE)
               : result;
}
