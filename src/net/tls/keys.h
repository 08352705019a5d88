/* SPDX-License-Identifier: Apache-2.0 */
/** The keys that protect the records of one direction of a connection with TLS 1.3: RFC 8446, sections 5.2, 5.3 and 7. The ciphers are OpenSSL's. */
#ifndef NET_TLS_KEYS_H
#define NET_TLS_KEYS_H

#include <openssl/ssl.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

#define KEYS_TAG_BYTES 16u    /* what proves a record, behind its bytes */
#define KEYS_NONCE_BYTES 12u
#define KEYS_SECRET_BYTES 48u /* at most */

/** What everything of one direction comes from. Whoever has it can read all that follows: wipe it with OPENSSL_cleanse(). */
struct keys_secret {
    uint8_t bytes[KEYS_SECRET_BYTES];
    size_t count; /* 0: there is none */
};

/** Both directions of a connection. */
struct keys_secrets {
    struct keys_secret client, server; /* who protects with it */
};

struct keys {
    EVP_CIPHER_CTX *cipher; /* owned */
    const EVP_MD *digest;
    struct keys_secret secret;
    uint8_t iv[KEYS_NONCE_BYTES];
    uint64_t records; /* that this key has protected */
};

/** Take what SSL_CTX_set_keylog_callback() tells: a line of the format of SSLKEYLOGFILE. Lines about anything else change nothing. */
void keys_take_line(struct keys_secrets *secrets, const char *line);

/** Whether keys_open() knows the cipher. */
bool keys_know(const SSL_CIPHER *cipher);

/** Begin with the first key. sealing: to protect, else to open. false: out of memory; keys_close() is due all the same. */
MUST_CHECK bool keys_open(struct keys *keys, const SSL_CIPHER *cipher, const struct keys_secret *secret, bool sealing);

/** Go on with the next key, from which nobody can tell this one. false: out of memory; nothing may be protected or opened any more. */
MUST_CHECK bool keys_renew(struct keys *keys);

/** Protect the next record: `count` bytes and then `last` to `to`, which has room for one more, and the tag. from: `to`, or elsewhere. false: it failed. */
MUST_CHECK bool keys_seal(struct keys *keys, const uint8_t *head, size_t head_bytes, const uint8_t *from, size_t count, uint8_t last, uint8_t *to);

/** Open the next record: `count` bytes, with the tag behind them, to `to`: `from`, or elsewhere. false: it is not what the other side protected, and `to` has
 *  zeros. */
MUST_CHECK bool keys_unseal(struct keys *keys, const uint8_t *head, size_t head_bytes, const uint8_t *from, size_t count, uint8_t *to);

/** Wipe all. */
void keys_close(struct keys *keys);

#endif
