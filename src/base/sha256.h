/* SPDX-License-Identifier: Apache-2.0 */
/** SHA-256 (FIPS 180-4) of short inputs, for code that does not link OpenSSL. */
#ifndef BASE_SHA256_H
#define BASE_SHA256_H

#include <stddef.h>
#include <stdint.h>

#define SHA256_BYTES 32u

void sha256_compute(const void *data, size_t length, uint8_t digest[SHA256_BYTES]);

#endif
