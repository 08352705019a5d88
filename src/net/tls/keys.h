/* SPDX-License-Identifier: Apache-2.0 */
/** TLS 1.3 traffic keys for one direction of a connection (RFC 8446, sections 5.2, 5.3 and 7). The ciphers come from
 *  OpenSSL. */
#ifndef NET_TLS_KEYS_H
#define NET_TLS_KEYS_H

#include <openssl/ssl.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define KEYS_TAG_BYTES 16u /* authentication tag at the end of each record */
#define KEYS_NONCE_BYTES 12u
#define KEYS_SECRET_BYTES 48u /* maximum length of a traffic secret */

/** A traffic secret, from which all keys of one direction are derived. It exposes all later traffic, so wipe it with
 *  OPENSSL_cleanse(). */
struct traffic_secret {
    uint8_t bytes[KEYS_SECRET_BYTES];
    size_t count; /* length, or 0 if unset */
};

/** The traffic secrets of both directions. */
struct traffic_secrets {
    struct traffic_secret client, server; /* named after the side that encrypts with the secret */
};

struct traffic_keys {
    EVP_CIPHER_CTX *cipher; /* owned */
    const EVP_MD *digest;
    struct traffic_secret secret;
    uint8_t iv[KEYS_NONCE_BYTES];
    uint64_t records; /* records processed with this key; also the next sequence number */
};

/** Extracts a traffic secret from a line in SSLKEYLOGFILE format, as passed to the keylog callback. Ignores other
 *  lines. */
void keys_parse_keylog_line(struct traffic_secrets *secrets, const char *line);

/** Returns true if keys_open() supports the cipher. */
bool keys_supports_cipher(const SSL_CIPHER *cipher);

/** Derives the first key, for encryption if `sealing` and for decryption otherwise. Returns false if out of memory;
 *  call keys_close() in either case. */
MUST_CHECK bool keys_open(struct traffic_keys *keys, const SSL_CIPHER *cipher, const struct traffic_secret *secret,
                          bool sealing);

/** Derives the next key (TLS key update); the old key cannot be recovered from it. Returns false if out of memory,
 *  after which the keys are unusable. */
MUST_CHECK bool keys_update(struct traffic_keys *keys);

/** Encrypts the next record: `count` bytes at `from`, followed by the byte `last`. `to` needs space for count + 1 bytes
 *  and the tag, and may equal `from`. Returns false on failure. */
MUST_CHECK bool keys_seal(struct traffic_keys *keys, const uint8_t *header, size_t header_bytes, const uint8_t *from,
                          size_t count, uint8_t last, uint8_t *to);

/** Decrypts the next record: `count` bytes at `from`, followed by the tag. `to` may equal `from`. Returns false, and
 *  zeroes `to`, if authentication fails. */
MUST_CHECK bool keys_unseal(struct traffic_keys *keys, const uint8_t *header, size_t header_bytes, const uint8_t *from,
                            size_t count, uint8_t *to);

/** Wipes and frees the keys. */
void keys_close(struct traffic_keys *keys);

#endif
