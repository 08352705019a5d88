/* SPDX-License-Identifier: Apache-2.0 */
/** A number in place of a name, where there is room for no more. */
#ifndef NET_TLS_TAG_H
#define NET_TLS_TAG_H

#include "net/tls/identity.h"

/** The same for the same role and name, whatever the certificate; another for anybody else, also for who may choose his name. Never 0. */
uint64_t identity_tag(const struct identity *identity);

#endif
