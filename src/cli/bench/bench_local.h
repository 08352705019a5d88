/* SPDX-License-Identifier: Apache-2.0 */
/** The part of mcomp bench that reads the memory of nodes on this machine, without their servers. */
#ifndef CLI_BENCH_BENCH_LOCAL_H
#define CLI_BENCH_BENCH_LOCAL_H

#include "cli/bench/bench.h"

/** Reads per second of one thread, by mcomp_read() at the plan's places, for a quarter of a second. 0: not all of these nodes are local, or a read failed. */
double bench_local_reads(struct mcomp *grid, const struct bench_plan *plan);

#endif
