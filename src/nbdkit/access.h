/* SPDX-License-Identifier: Apache-2.0 */
/** Facts from which the plugin decides whether a client may use the disk. */
#ifndef NBDKIT_ACCESS_H
#define NBDKIT_ACCESS_H

#include <stdbool.h>
#include <sys/socket.h>

/** Returns true if the peer is on this machine: it has a Unix socket, a loopback address, or the address of one of this
 *  machine's interfaces. Thread-safe. */
bool access_is_local(const struct sockaddr_storage *peer);

/** Returns true if the TCP client with this address belongs to root or to this process's effective user. Returns false
 *  if the kernel cannot tell. Thread-safe. */
bool access_is_own_user(const struct sockaddr_storage *peer, socklen_t peer_bytes);

/** Returns true if nbdkit was started with an option that makes it authenticate its TLS clients. */
bool access_verifies_tls_clients(void);

#endif
