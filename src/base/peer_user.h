/* SPDX-License-Identifier: Apache-2.0 */
/** Identifies the local user at the other end of a connection. */
#ifndef BASE_PEER_USER_H
#define BASE_PEER_USER_H

#include <sys/types.h>

#define PEER_USER_UNKNOWN ((uid_t) - 1)

/** Returns the user who owns the peer of the TCP or Unix socket `fd`. Returns PEER_USER_UNKNOWN if a TCP peer is not in
 *  this network namespace, or if the kernel cannot tell. Thread-safe. */
uid_t peer_user_id(int fd);

#endif
