/* SPDX-License-Identifier: Apache-2.0 */
/** Prometheus metrics for dictionaries, job queues and event logs. */
#ifndef SERVER_STRUCTURES_STRUCTURE_METRICS_H
#define SERVER_STRUCTURES_STRUCTURE_METRICS_H

#include <stdio.h>

#include "server/structures/structure_count.h"

/** Writes the metrics of this node's structures, labelled by address, and their names if this node holds the region
 *  directory. The node must be serving. */
void structure_metrics_put(FILE *out, const struct node *node, struct structure_counter *counter);

#endif
