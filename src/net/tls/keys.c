/* SPDX-License-Identifier: Apache-2.0 */
#include "net/tls/keys.h"

#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/kdf.h>
#include <string.h>

#define SHORT_BYTES 2048u /* records up to this size are copied, which is faster than a second cipher call */

/* ---- secrets ---- */

/** Returns the value of a hex digit in constant time: no branches and no table. */
static uint8_t hex_value(char c)
{
    return (uint8_t)((c & 15) + 9 * (c >> 6 & 1));
}

void keys_parse_keylog_line(struct traffic_secrets *secrets, const char *line)
{
    static const char client[] = "CLIENT_TRAFFIC_SECRET_0 ", server[] = "SERVER_TRAFFIC_SECRET_0 ";
    const char *hex = strrchr(line, ' '); /* the secret follows the label and the client random */
    struct traffic_secret *secret = strncmp(line, client, sizeof client - 1) == 0   ? &secrets->client
                                    : strncmp(line, server, sizeof server - 1) == 0 ? &secrets->server
                                                                                    : NULL;
    if (!secret || !hex)
        return;
    size_t count = strlen(++hex) / 2;
    secret->count = count <= sizeof secret->bytes ? count : 0;
    for (size_t i = 0; i < secret->count; i++)
        secret->bytes[i] = (uint8_t)(hex_value(hex[2 * i]) << 4 | hex_value(hex[2 * i + 1]));
}

/** HKDF-Expand-Label with an empty context. */
static bool hkdf_expand_label(const struct traffic_keys *keys, const char *label, uint8_t *out, size_t bytes)
{
    int mode = EVP_KDF_HKDF_MODE_EXPAND_ONLY;
    OSSL_PARAM params[] = {
        OSSL_PARAM_construct_int(OSSL_KDF_PARAM_MODE, &mode),
        OSSL_PARAM_construct_utf8_string(OSSL_KDF_PARAM_DIGEST, (char *)EVP_MD_get0_name(keys->digest), 0),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_KEY, (void *)keys->secret.bytes, keys->secret.count),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_PREFIX, (char *)"tls13 ", 6),
        OSSL_PARAM_construct_octet_string(OSSL_KDF_PARAM_LABEL, (char *)label, strlen(label)),
        OSSL_PARAM_construct_end(),
    };
    EVP_KDF *kdf = EVP_KDF_fetch(NULL, OSSL_KDF_NAME_TLS1_3_KDF, NULL);
    EVP_KDF_CTX *context = kdf ? EVP_KDF_CTX_new(kdf) : NULL;
    bool ok = context && EVP_KDF_derive(context, out, bytes, params) == 1;
    EVP_KDF_CTX_free(context);
    EVP_KDF_free(kdf);
    return ok;
}

/** Derives the key and IV from the secret. On failure the cipher is reset, so that the old key is never used with a
 *  repeated nonce. */
static bool derive_key(struct traffic_keys *keys)
{
    uint8_t key[EVP_MAX_KEY_LENGTH];
    keys->records = 0;
    bool ok = hkdf_expand_label(keys, "key", key, (size_t)EVP_CIPHER_CTX_get_key_length(keys->cipher)) &&
              hkdf_expand_label(keys, "iv", keys->iv, sizeof keys->iv) &&
              EVP_CipherInit_ex2(keys->cipher, NULL, key, NULL, -1, NULL) == 1;
    OPENSSL_cleanse(key, sizeof key);
    if (!ok)
        EVP_CIPHER_CTX_reset(keys->cipher);
    return ok;
}

/* ---- setup and teardown ---- */

bool keys_supports_cipher(const SSL_CIPHER *cipher)
{
    int kind = cipher ? SSL_CIPHER_get_cipher_nid(cipher) : NID_undef;
    return kind == NID_aes_128_gcm || kind == NID_aes_256_gcm;
}

bool keys_open(struct traffic_keys *keys, const SSL_CIPHER *cipher, const struct traffic_secret *secret, bool sealing)
{
    memset(keys, 0, sizeof *keys);
    keys->cipher = EVP_CIPHER_CTX_new();
    keys->digest = SSL_CIPHER_get_handshake_digest(cipher);
    keys->secret = *secret; /* copy directly, to leave no secret on the stack */
    return keys->cipher && keys->digest && secret->count == (size_t)EVP_MD_get_size(keys->digest) &&
           EVP_CipherInit_ex2(keys->cipher, EVP_get_cipherbynid(SSL_CIPHER_get_cipher_nid(cipher)), NULL, NULL, sealing,
                              NULL) == 1 &&
           derive_key(keys);
}

bool keys_update(struct traffic_keys *keys)
{
    struct traffic_secret next = {.count = keys->secret.count};
    bool ok = hkdf_expand_label(keys, "traffic upd", next.bytes, next.count);
    keys->secret = next;
    OPENSSL_cleanse(&next, sizeof next);
    if (!ok)
        EVP_CIPHER_CTX_reset(keys->cipher);
    return ok && derive_key(keys);
}

void keys_close(struct traffic_keys *keys)
{
    EVP_CIPHER_CTX_free(keys->cipher); /* wipes the key */
    OPENSSL_cleanse(keys, sizeof *keys);
}

/* ---- encrypting and decrypting ---- */

/** Sets the nonce and additional data for the next record. A nonce must never be reused with the same key. */
static bool start_record(struct traffic_keys *keys, const uint8_t *header, size_t header_bytes)
{
    uint8_t nonce[KEYS_NONCE_BYTES];
    int n;
    memcpy(nonce, keys->iv, sizeof nonce);
    for (unsigned i = 0; i < 8; i++)
        nonce[KEYS_NONCE_BYTES - 1 - i] ^= (uint8_t)(keys->records >> 8 * i);
    keys->records++;
    return EVP_CipherInit_ex2(keys->cipher, NULL, NULL, nonce, -1, NULL) == 1 &&
           EVP_CipherUpdate(keys->cipher, NULL, &n, header, (int)header_bytes) == 1;
}

bool keys_seal(struct traffic_keys *keys, const uint8_t *header, size_t header_bytes, const uint8_t *from, size_t count,
               uint8_t last, uint8_t *to)
{
    int n;
    if (count <= SHORT_BYTES && from != to)
        from = memcpy(to, from, count);
    if (!start_record(keys, header, header_bytes))
        return false;
    if (from == to) {
        to[count] = last;
        if (EVP_EncryptUpdate(keys->cipher, to, &n, to, (int)count + 1) != 1)
            return false;
    } else if (EVP_EncryptUpdate(keys->cipher, to, &n, from, (int)count) != 1 ||
               EVP_EncryptUpdate(keys->cipher, to + count, &n, &last, 1) != 1) {
        return false;
    }
    return EVP_EncryptFinal_ex(keys->cipher, to + count + 1, &n) == 1 &&
           EVP_CIPHER_CTX_ctrl(keys->cipher, EVP_CTRL_AEAD_GET_TAG, KEYS_TAG_BYTES, to + count + 1) == 1;
}

bool keys_unseal(struct traffic_keys *keys, const uint8_t *header, size_t header_bytes, const uint8_t *from,
                 size_t count, uint8_t *to)
{
    uint8_t tag[KEYS_TAG_BYTES];
    int n;
    memcpy(tag, from + count, sizeof tag);
    if (start_record(keys, header, header_bytes) &&
        EVP_CIPHER_CTX_ctrl(keys->cipher, EVP_CTRL_AEAD_SET_TAG, sizeof tag, tag) == 1 &&
        EVP_DecryptUpdate(keys->cipher, to, &n, from, (int)count) == 1 &&
        EVP_DecryptFinal_ex(keys->cipher, to + count, &n) == 1)
        return true;
    memset(to, 0, count);
    return false;
}
