/* SPDX-License-Identifier: Apache-2.0 */
/** Hashes an identity to 64 bits, for use where a name does not fit. */
#ifndef NET_TLS_TAG_H
#define NET_TLS_TAG_H

#include "net/tls/identity.h"

/** Returns a nonzero hash of the role and name, independent of the certificate. It is cryptographic, so users cannot
 *  choose names that collide. */
uint64_t identity_tag(const struct identity *identity);

#endif
