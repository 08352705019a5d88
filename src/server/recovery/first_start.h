/* SPDX-License-Identifier: Apache-2.0 */
/** Memory that begins with zeros on a machine that remembers none: the node is new, or only its machine is. Then snapshots show that the node had bytes, and
 *  they count as lost. */
#ifndef SERVER_RECOVERY_FIRST_START_H
#define SERVER_RECOVERY_FIRST_START_H

#include <stdbool.h>
#include <stdint.h>

struct lost_memory;

/** Before the node's memory is opened: if there is none, and no note of any, look for snapshots on this machine and ask all others. This takes
 *  2 s at most, and only a moment if each machine answers or refuses the connection. */
void first_start_check(struct lost_memory *lost, bool second);

/** While the node serves: ask again those that were not heard. For recovery_options.settle. */
uint64_t first_start_settle(struct lost_memory *lost);

#endif
