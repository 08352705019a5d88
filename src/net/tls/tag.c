/* SPDX-License-Identifier: Apache-2.0 */
#include "net/tls/tag.h"

#include <openssl/sha.h>
#include <string.h>

#include "base/le.h"

uint64_t identity_tag(const struct identity *identity)
{
    char text[IDENTITY_TEXT_BYTES];
    uint8_t digest[SHA256_DIGEST_LENGTH];
    identity_text(identity, text);
    SHA256((const unsigned char *)text, strlen(text), digest);
    return le64_get(digest) | 1;
}
