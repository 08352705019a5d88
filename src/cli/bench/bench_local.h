/* SPDX-License-Identifier: Apache-2.0 */
/** The part of mcomp bench that measures direct reads of local nodes' memory, which bypass the server. */
#ifndef CLI_BENCH_BENCH_LOCAL_H
#define CLI_BENCH_BENCH_LOCAL_H

#include "cli/bench/bench.h"

/** Measures single-threaded mcomp_read() calls at the plan's addresses for 250 ms. Returns reads per second, or 0 if a
 *  node is not local or a read failed. */
double bench_local_reads(struct mcomp *grid, const struct bench_plan *plan);

#endif
