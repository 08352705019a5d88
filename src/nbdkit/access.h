/* SPDX-License-Identifier: Apache-2.0 */
/** Facts from which the plugin decides whether a client may use the disk. */
#ifndef NBDKIT_ACCESS_H
#define NBDKIT_ACCESS_H

#include <stdbool.h>
#include <sys/socket.h>

/** Returns true if the peer is on this machine: it has a Unix socket, a loopback address, or the address of one of this
 *  machine's interfaces. Thread-safe. */
bool access_is_local(const struct sockaddr_storage *peer);

/** Returns true if nbdkit was started with an option that makes it authenticate its TLS clients. */
bool access_verifies_tls_clients(void);

#endif
