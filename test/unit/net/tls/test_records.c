/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the TLS record layer against OpenSSL, an example from RFC 8448, and malformed input. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <openssl/err.h>

#include "lib/certificates.h"
#include "net/tls/records.h"

#define BUFFER_BYTES (RECORD_BYTES + 1024u)
enum { ALERT = 21, HANDSHAKE = 22, DATA = 23 };

static char directory[] = "/tmp/mcomp-records-XXXXXX";
static struct tls_context_files files;

/* ---- shared keys without a handshake ---- */

/* RFC 8448, section 3: client_application_traffic_secret_0 */
static const char line[] =
    "CLIENT_TRAFFIC_SECRET_0 00 9E40646ce79a7f9dc05af8889bce6552875afa0b06df0087f792ebb7c17504a5";

/** Sets up a record layer that reads its own output, so that a test can act as the peer. */
static struct record_layer *open_echo(bool connected)
{
    struct record_layer *records = calloc(1, sizeof *records);
    struct traffic_secrets secrets = {0};
    SSL_CTX *context = SSL_CTX_new(TLS_method());
    SSL *session = SSL_new(context);
    const SSL_CIPHER *cipher = SSL_CIPHER_find(session, (const uint8_t[]){0x13, 0x01});
    keys_parse_keylog_line(&secrets, line);
    assert_int_equal(secrets.client.count, 32);
    records->key_max = RECORD_KEY_MAX;
    records->is_client = connected;
    assert_true(keys_open(&records->in, cipher, &secrets.client, false) &&
                keys_open(&records->out, cipher, &secrets.client, true));
    SSL_free(session);
    SSL_CTX_free(context);
    return records;
}

/** Encrypts arbitrary content as a record of any type. */
static size_t seal_record(struct record_layer *records, uint8_t kind, const uint8_t *from, size_t bytes, uint8_t *to)
{
    size_t sealed = bytes + 1 + KEYS_TAG_BYTES;
    const uint8_t header[] = {DATA, 3, 3, (uint8_t)(sealed >> 8), (uint8_t)sealed};
    memcpy(to, header, sizeof header);
    assert_true(keys_seal(&records->out, header, sizeof header, from, bytes, kind, to + sizeof header));
    return sizeof header + sealed;
}

static void matches_rfc_8448_example(void **state)
{
    (void)state;
    static const uint8_t record[] = {
        0x17, 0x03, 0x03, 0x00, 0x43, 0xa2, 0x3f, 0x70, 0x54, 0xb6, 0x2c, 0x94, 0xd0, 0xaf, 0xfa, 0xfe, 0x82, 0x28,
        0xba, 0x55, 0xcb, 0xef, 0xac, 0xea, 0x42, 0xf9, 0x14, 0xaa, 0x66, 0xbc, 0xab, 0x3f, 0x2b, 0x98, 0x19, 0xa8,
        0xa5, 0xb4, 0x6b, 0x39, 0x5b, 0xd5, 0x4a, 0x9a, 0x20, 0x44, 0x1e, 0x2b, 0x62, 0x97, 0x4e, 0x1f, 0x5a, 0x62,
        0x92, 0xa2, 0x97, 0x70, 0x14, 0xbd, 0x1e, 0x3d, 0xea, 0xe6, 0x3a, 0xee, 0xbb, 0x21, 0x69, 0x49, 0x15, 0xe4};
    static const uint8_t end[] = {0x17, 0x03, 0x03, 0x00, 0x13, 0xc9, 0x87, 0x27, 0x60, 0x65, 0x56, 0x66,
                                  0xb7, 0x4d, 0x7f, 0xf1, 0x15, 0x3e, 0xfd, 0x6d, 0xb6, 0xd0, 0xb0, 0xe3};
    uint8_t plaintext[50], sealed[200], received[100];
    size_t data;
    struct record_layer *records = open_echo(false);
    for (size_t i = 0; i < sizeof plaintext; i++)
        plaintext[i] = (uint8_t)i;
    assert_int_equal(records_seal(records, plaintext, sizeof plaintext, sealed), sizeof record);
    assert_memory_equal(sealed, record, sizeof record);
    assert_int_equal(records_seal_alert(records, SSL_AD_CLOSE_NOTIFY, sealed), sizeof end);
    assert_memory_equal(sealed, end, sizeof end);
    assert_int_equal(records_unseal(records, record, sizeof record, received, &data), RECORD_DATA);
    assert_int_equal(data, sizeof plaintext);
    assert_memory_equal(received, plaintext, sizeof plaintext);
    assert_int_equal(records_unseal(records, end, sizeof end, received, &data), RECORD_END);
    records_close(records);
}

/* ---- malformed input ---- */

static void invalid_contents_are_rejected(void **state)
{
    (void)state;
    const struct {
        uint8_t kind, bytes, content[8];
        enum record_kind result;
        uint8_t alert;
    } table[] = {
        {DATA, 3, {1, 2, 3}, RECORD_DATA, 0},
        {DATA, 0, {0}, RECORD_CONTROL, 0},
        {ALERT, 2, {2, SSL_AD_CLOSE_NOTIFY}, RECORD_END, 0},
        {ALERT, 2, {1, SSL_AD_USER_CANCELLED}, RECORD_CONTROL, 0},
        {ALERT, 2, {1, SSL_AD_UNKNOWN_CA}, RECORD_FAILED, SSL_AD_UNKNOWN_CA},
        {ALERT, 1, {2}, RECORD_FAILED, SSL_AD_DECODE_ERROR},
        {ALERT, 4, {1, SSL_AD_CLOSE_NOTIFY, 1, 0}, RECORD_FAILED, SSL_AD_DECODE_ERROR},
        {HANDSHAKE, 0, {0}, RECORD_FAILED, SSL_AD_UNEXPECTED_MESSAGE},
        {HANDSHAKE, 5, {24, 0, 0, 1, 0}, RECORD_CONTROL, 0},
        {HANDSHAKE, 6, {24, 0, 0, 1, 0, 24}, RECORD_FAILED, SSL_AD_UNEXPECTED_MESSAGE},
        {HANDSHAKE, 5, {24, 0, 0, 1, 2}, RECORD_FAILED, SSL_AD_ILLEGAL_PARAMETER},
        {HANDSHAKE, 4, {24, 0, 0, 0}, RECORD_FAILED, SSL_AD_DECODE_ERROR},
        {HANDSHAKE, 4, {24, 1, 0, 1}, RECORD_FAILED, SSL_AD_DECODE_ERROR},
        {HANDSHAKE, 6, {4, 0, 0, 2, 0, 0}, RECORD_FAILED, SSL_AD_UNEXPECTED_MESSAGE}, /* a ticket, from a client */
        {HANDSHAKE, 4, {13, 0, 0, 0}, RECORD_FAILED, SSL_AD_UNEXPECTED_MESSAGE},
        {20, 1, {1}, RECORD_FAILED, SSL_AD_UNEXPECTED_MESSAGE},
        {0, 5, {0}, RECORD_FAILED, SSL_AD_UNEXPECTED_MESSAGE},
    };
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        uint8_t record[64], received[64];
        size_t data;
        struct record_layer *records = open_echo(false);
        size_t bytes = seal_record(records, table[i].kind, table[i].content, table[i].bytes, record);
        if (records_unseal(records, record, bytes, received, &data) != table[i].result ||
            records->alert != table[i].alert)
            fail_msg("row %zu: alert %d", i, records->alert);
        assert_int_equal(data, table[i].kind == DATA ? table[i].bytes : 0);
        records_close(records);
    }
}

/** A client accepts session tickets in any fragmentation. Other records must not be interleaved, and the amount is
 *  limited. */
static void tickets_are_skipped(void **state)
{
    (void)state;
    const uint8_t ticket[] = {4, 0, 0, 3, 7, 7, 7, 4, 0, 0, 0, 24, 0, 0, 1, 1};
    uint8_t record[64], received[64];
    size_t data;
    for (size_t cut = 1; cut < sizeof ticket; cut++) {
        struct record_layer *records = open_echo(true);
        size_t first = seal_record(records, HANDSHAKE, ticket, cut, record);
        assert_int_equal(records_unseal(records, record, first, received, &data), RECORD_CONTROL);
        size_t second = seal_record(records, HANDSHAKE, ticket + cut, sizeof ticket - cut, record);
        assert_int_equal(records_unseal(records, record, second, received, &data), RECORD_CONTROL);
        assert_true(records->must_update_key);
        assert_int_equal(records->in.records, 0);
        records_close(records);
    }
    struct record_layer *records = open_echo(true);
    size_t bytes = seal_record(records, HANDSHAKE, ticket, 5, record);
    assert_int_equal(records_unseal(records, record, bytes, received, &data), RECORD_CONTROL);
    bytes = seal_record(records, DATA, ticket, 5, record);
    assert_int_equal(records_unseal(records, record, bytes, received, &data), RECORD_FAILED);
    records_close(records);
    records = open_echo(true);
    for (unsigned i = 0; i <= RECORD_IDLE_MAX; i++) {
        bytes = seal_record(records, HANDSHAKE, ticket, 7, record);
        assert_int_equal(records_unseal(records, record, bytes, received, &data),
                         i < RECORD_IDLE_MAX ? RECORD_CONTROL : RECORD_FAILED);
    }
    records_close(records);
}

/** Modified, replayed, dropped or truncated records are rejected, and leave nothing in the data buffer. */
static void corruption_is_detected(void **state)
{
    (void)state;
    static const uint8_t none[64] = {0};
    uint8_t plaintext[] = "all or nothing", record[64], received[64];
    size_t data;
    for (size_t bit = 0; bit < 8 * (TLS_HEADER_BYTES + sizeof plaintext + 1 + KEYS_TAG_BYTES); bit++) {
        struct record_layer *records = open_echo(false);
        size_t bytes = records_seal(records, plaintext, sizeof plaintext, record);
        record[bit / 8] ^= (uint8_t)(1 << bit % 8);
        memset(received, 0, sizeof received);
        assert_int_equal(records_unseal(records, record, bytes, received, &data), RECORD_FAILED);
        assert_int_equal(data, 0);
        assert_memory_equal(received, none, sizeof none);
        records_close(records);
    }
    struct record_layer *records = open_echo(false);
    size_t bytes = records_seal(records, plaintext, sizeof plaintext, record);
    assert_int_equal(records_unseal(records, record, bytes, received, &data), RECORD_DATA);
    assert_int_equal(records_unseal(records, record, bytes, received, &data), RECORD_FAILED);
    assert_int_equal(records->alert, SSL_AD_BAD_RECORD_MAC);
    records_close(records);
    for (uint8_t length = 0; length <= KEYS_TAG_BYTES; length++) {
        records = open_echo(false);
        const uint8_t tiny[TLS_HEADER_BYTES + KEYS_TAG_BYTES] = {DATA, 3, 3, 0, length};
        assert_int_equal(records_peek_length(tiny, sizeof tiny), TLS_HEADER_BYTES + length);
        assert_int_equal(records_unseal(records, tiny, TLS_HEADER_BYTES + length, received, &data), RECORD_FAILED);
        records_close(records);
    }
}

static void record_length_is_limited(void **state)
{
    (void)state;
    uint8_t *plaintext = calloc(1, BUFFER_BYTES), *record = malloc(BUFFER_BYTES), *received = malloc(BUFFER_BYTES);
    size_t data;
    const uint8_t none[] = {DATA, 3, 3, 0x41, 1}, longest[] = {DATA, 3, 3, 0x41, 0};
    struct record_layer *records = open_echo(false);
    assert_int_equal(records_peek_length(longest, 4), 0);
    assert_int_equal(records_peek_length(longest, 5), 0);
    /* rejected without waiting for the body */
    assert_int_equal(records_peek_length(none, 5), 5 + RECORD_SEALED_BYTES + 1);
    assert_int_equal(records_unseal(records, none, 5 + RECORD_SEALED_BYTES + 1, received, &data), RECORD_FAILED);
    assert_int_equal(records->alert, SSL_AD_RECORD_OVERFLOW);
    plaintext[RECORD_BYTES] = 1;
    size_t bytes = seal_record(records, DATA, plaintext, RECORD_BYTES, record);
    assert_int_equal(records_unseal(records, record, bytes, received, &data), RECORD_DATA);
    assert_int_equal(data, RECORD_BYTES);
    bytes = seal_record(records, DATA, plaintext, RECORD_BYTES + 1, record);
    assert_int_equal(records_unseal(records, record, bytes, received, &data), RECORD_FAILED);
    assert_int_equal(records->alert, SSL_AD_RECORD_OVERFLOW);
    records_close(records);
    free(plaintext);
    free(record);
    free(received);
}

/* ---- OpenSSL as the peer ---- */

static struct traffic_secrets seen;
static uint8_t fragment; /* the TLSEXT_max_fragment_length_* value that the peer requests as a client */

static void on_keylog_line(const SSL *session, const char *text)
{
    (void)session;
    keys_parse_keylog_line(&seen, text);
}

static SSL *create_session(bool accepting, const char *suite)
{
    SSL_CTX *context = SSL_CTX_new(TLS_method());
    SSL_CTX_set_keylog_callback(context, on_keylog_line);
    assert_int_equal(SSL_CTX_set_ciphersuites(context, suite), 1);
    assert_int_equal(SSL_CTX_use_certificate_file(context, files.cert, SSL_FILETYPE_PEM), 1);
    assert_int_equal(SSL_CTX_use_PrivateKey_file(context, files.key, SSL_FILETYPE_PEM), 1);
    SSL *session = SSL_new(context);
    SSL_CTX_free(context);
    if (accepting)
        SSL_set_accept_state(session);
    else
        SSL_set_connect_state(session);
    return session;
}

/** Performs a handshake, sets up *records for our side, and returns the peer's session. The peer writes to an output
 *  buffer that it does not read itself. */
static SSL *run_handshake(struct record_layer **records, bool accepting, const char *suite)
{
    SSL *ours = create_session(accepting, suite), *other = create_session(!accepting, suite);
    BIO *there = BIO_new(BIO_s_mem()), *back = BIO_new(BIO_s_mem());
    BIO_up_ref(there);
    BIO_up_ref(back);
    SSL_set_bio(ours, back, there);
    SSL_set_bio(other, there, back);
    SSL_set_num_tickets(ours, 0);
    assert_int_equal(SSL_set_tlsext_max_fragment_length(other, fragment), 1);
    for (int done = 0; done < 2;)
        done = (SSL_do_handshake(ours) == 1) + (SSL_do_handshake(other) == 1);
    *records = records_open(ours, &seen, accepting);
    SSL_free(ours);
    return other;
}

/** Receives all that the peer has sent. Returns the number of data bytes. */
static size_t receive_from_peer(struct record_layer *records, SSL *other, uint8_t *received)
{
    char *at;
    size_t left = (size_t)BIO_get_mem_data(SSL_get_wbio(other), &at), got = 0, data, bytes;
    uint8_t *copy = malloc(left + 1), *record = copy;
    memcpy(copy, at, left);
    (void)BIO_reset(SSL_get_wbio(other));
    for (; (bytes = records_peek_length(record, left)) > 0; record += bytes, left -= bytes) {
        assert_in_range(records_unseal(records, record, bytes, received + got, &data), RECORD_DATA, RECORD_CONTROL);
        got += data;
    }
    assert_int_equal(left, 0);
    free(copy);
    return got;
}

static void send_to_peer(struct record_layer *records, SSL *other, const uint8_t *plaintext, size_t bytes,
                         uint8_t *record)
{
    size_t renewed = records_need_key_update(records) ? records_update_key(records, record) : 0;
    size_t sealed = records_seal(records, plaintext, bytes, record + renewed);
    assert_in_range(sealed, bytes + 1, bytes + RECORD_OVERHEAD_BYTES - renewed);
    assert_int_equal(BIO_write(SSL_get_rbio(other), record, (int)(renewed + sealed)), renewed + sealed);
}

static void exchange_with_openssl(bool accepting, const char *suite)
{
    struct record_layer *records;
    uint8_t *plaintext = malloc(BUFFER_BYTES), *record = malloc(BUFFER_BYTES), *received = malloc(4 * BUFFER_BYTES);
    SSL *other = run_handshake(&records, accepting, suite);
    for (size_t i = 0; i < BUFFER_BYTES; i++)
        plaintext[i] = (uint8_t)(i * 2654435761u >> 11);
    assert_non_null(records);
    records->key_max = 3;
    for (size_t i = 0; i < 60; i++) {
        size_t bytes = i % 3 ? i * 7 + 1 : RECORD_BYTES - i * 200;
        SSL_set_block_padding(other, i % 2 ? 512 : 0);
        if (i % 16 == 15)
            assert_int_equal(
                SSL_key_update(other, i % 32 == 15 ? SSL_KEY_UPDATE_REQUESTED : SSL_KEY_UPDATE_NOT_REQUESTED), 1);
        send_to_peer(records, other, plaintext, bytes, record);
        assert_int_equal(SSL_read(other, received, (int)BUFFER_BYTES), bytes);
        assert_memory_equal(received, plaintext, bytes);
        assert_int_equal(SSL_write(other, plaintext, (int)bytes), bytes);
        assert_int_equal(receive_from_peer(records, other, received), bytes);
        assert_memory_equal(received, plaintext, bytes);
        assert_in_range(records->in.records, 0, 6); /* a key update was requested */
        assert_in_range(records->out.records, 1, 3);
    }
    size_t sealed = records_seal_alert(records, SSL_AD_CLOSE_NOTIFY, record);
    assert_int_equal(BIO_write(SSL_get_rbio(other), record, (int)sealed), sealed);
    assert_int_equal(SSL_read(other, received, 1), 0);
    assert_int_equal(SSL_get_error(other, 0), SSL_ERROR_ZERO_RETURN);
    records_close(records);
    SSL_free(other);
    free(plaintext);
    free(record);
    free(received);
}

static void interoperates_with_openssl(void **state)
{
    (void)state;
    struct record_layer *records;
    for (int accepting = 0; accepting < 2; accepting++) {
        exchange_with_openssl(accepting, "TLS_AES_128_GCM_SHA256");
        exchange_with_openssl(accepting, "TLS_AES_256_GCM_SHA384");
        SSL_free(run_handshake(&records, accepting, "TLS_CHACHA20_POLY1305_SHA256"));
        assert_null(records);
    }
}

/** Small devices may request short records, which only OpenSSL produces. */
static void short_records_are_left_to_openssl(void **state)
{
    (void)state;
    struct record_layer *records;
    fragment = TLSEXT_max_fragment_length_512;
    SSL_free(run_handshake(&records, true, "TLS_AES_128_GCM_SHA256"));
    fragment = TLSEXT_max_fragment_length_DISABLED;
    assert_null(records);
}

static int set_up(void **state)
{
    (void)state;
    struct authority *authority = authority_create();
    if (!mkdtemp(directory))
        return -1;
    authority_issue(authority, directory, "node-0", "mcomp://main/node/0", NULL, &files);
    authority_free(authority);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    char command[64];
    snprintf(command, sizeof command, "rm -r %s", directory);
    return system(command);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(matches_rfc_8448_example),
        cmocka_unit_test(invalid_contents_are_rejected),
        cmocka_unit_test(tickets_are_skipped),
        cmocka_unit_test(corruption_is_detected),
        cmocka_unit_test(record_length_is_limited),
        cmocka_unit_test(interoperates_with_openssl),
        cmocka_unit_test(short_records_are_left_to_openssl),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
