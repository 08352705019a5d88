/* SPDX-License-Identifier: Apache-2.0 */
/** Metrics of dictionaries and queues. */
#ifndef SERVER_STRUCTURES_STRUCTURE_METRICS_H
#define SERVER_STRUCTURES_STRUCTURE_METRICS_H

#include <stdio.h>

#include "server/structures/structure_count.h"

/** Those that this node has, by address; and the names, if it has the directory of regions. The node serves its bytes. */
void structure_metrics_put(FILE *out, const struct node *node, struct structure_counter *counter);

#endif
