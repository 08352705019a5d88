/* SPDX-License-Identifier: Apache-2.0 */
/** Identifies the local user at the other end of a connection. */
#ifndef CLI_SNAPSHOT_SERVE_PEER_USER_H
#define CLI_SNAPSHOT_SERVE_PEER_USER_H

#include <stdbool.h>

/** Returns true if the peer of the TCP socket `fd` is in this network namespace, and belongs to this process's
 *  effective user. Returns false if the kernel cannot tell. Thread-safe. */
bool peer_is_same_user(int fd);

#endif
