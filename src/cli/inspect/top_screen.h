/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp top on the whole terminal. */
#ifndef CLI_INSPECT_TOP_SCREEN_H
#define CLI_INSPECT_TOP_SCREEN_H

#include "base/units.h"
#include "cli/cli.h"
#include "cli/inspect/sampler.h"

/** Show until the user leaves, or has seen `count` looks (0: any number), one each interval_ns. */
enum cli_exit top_screen(const struct cli *cli, struct sampler *sampler, uint64_t interval_ns, uint64_t count);

/** One line about snapshots: the round that runs, or how old the last one is. */
void top_snapshot_text(const struct sampler *sampler, char *text, size_t room);

/** Bytes in a second: "12.3 MiB/s". Returns text. */
#define TOP_RATE_BYTES 40u
const char *top_rate_text(double bytes, char text[TOP_RATE_BYTES]);

/** Latency since the last look; "-": nothing was done. Returns text, or a constant. */
const char *top_latency_text(const struct node_sample *sample, double percent, char text[UNITS_TEXT_BYTES]);

#endif
