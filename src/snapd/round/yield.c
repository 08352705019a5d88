/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/round/yield.h"

#include <inttypes.h>
#include <stdio.h>

#define SERVER_BUSY_DIVISOR 8u     /* the server is busy if it uses at least 1/SERVER_BUSY_DIVISOR of a CPU */
#define IDLE_DIVISOR 4u            /* there is no contention if at least 1/IDLE_DIVISOR of all CPU time is idle */
#define SPOOL_ALLOWANCE (1.0 / 32) /* this share of preserve_limit never starts a spool */

void yield_begin(struct yield_state *yield, uint64_t interval_ns)
{
    uint64_t part_ns = interval_ns / YIELD_INTERVAL_DIVISOR;
    yield->pause_limit_ns = interval_ns && part_ns < YIELD_TOTAL_NS_MAX ? part_ns : YIELD_TOTAL_NS_MAX;
    yield->paused_ns = 0;
}

/** Reads the system's CPU times from /proc/stat. Returns false on failure. */
static bool read_cpu_times(struct cpu_sample *sample)
{
    uint64_t user, nice, system, idle, disk, interrupt, soft, stolen;
    FILE *file = fopen("/proc/stat", "re");
    if (!file)
        return false;
    int found =
        fscanf(file, "cpu %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64,
               &user, &nice, &system, &idle, &disk, &interrupt, &soft, &stolen);
    fclose(file);
    if (found != 8)
        return false;
    sample->idle = idle + disk;
    sample->total = user + nice + system + idle + disk + interrupt + soft + stolen;
    return true;
}

void yield_sample(struct yield_state *yield, uint64_t now_ns, uint64_t server_ns)
{
    struct cpu_sample sample = {.now_ns = now_ns, .server_ns = server_ns};
    if (now_ns < yield->last_sample.now_ns + YIELD_SAMPLE_NS)
        return;
    if (!read_cpu_times(&sample))
        sample.server_ns = 0;
    yield_add_sample(yield, &sample);
}

void yield_add_sample(struct yield_state *yield, const struct cpu_sample *sample)
{
    const struct cpu_sample *seen = &yield->last_sample;
    bool comparable =
        seen->server_ns && sample->server_ns >= seen->server_ns && sample->now_ns < seen->now_ns + 10 * YIELD_SAMPLE_NS;
    bool server_busy =
        comparable && (sample->server_ns - seen->server_ns) * SERVER_BUSY_DIVISOR >= sample->now_ns - seen->now_ns;
    yield->busy = server_busy && (sample->idle - seen->idle) * IDLE_DIVISOR < sample->total - seen->total;
    yield->last_sample = *sample;
}

/** Returns true if the capture is ahead: the used fraction of preserve_limit is at most the captured fraction of the
 *  segment. The remaining space then suffices, since ever fewer pages need preserving. */
static bool has_preserve_space(const struct yield_progress *progress)
{
    return progress->limit >= progress->size ||
           (double)progress->preserved * (double)progress->size <= (double)progress->position * (double)progress->limit;
}

/** The threshold is quadratic because most pages are preserved early. Later writes mostly hit pages that are already
 *  captured or preserved. */
bool yield_is_urgent(const struct yield_progress *progress)
{
    double left = 1 - (double)progress->position / (double)progress->size;
    return progress->limit < progress->size &&
           (double)progress->preserved > (1 - left * left) * (double)progress->limit;
}

bool yield_needs_spool(const struct yield_progress *progress)
{
    double left = 1 - (double)progress->position / (double)progress->size;
    return progress->limit < progress->size &&
           (double)progress->preserved > (SPOOL_ALLOWANCE + (1 - left * left) / 2) * (double)progress->limit;
}

uint64_t yield_pause_ns(struct yield_state *yield, const struct yield_progress *progress)
{
    uint64_t budget_ns = (progress->elapsed_ns - yield->paused_ns) * YIELD_PAUSE_FACTOR;
    if (budget_ns > yield->pause_limit_ns)
        budget_ns = yield->pause_limit_ns;
    if (!yield->busy || !has_preserve_space(progress) || budget_ns < yield->paused_ns + YIELD_PAUSE_NS_MIN)
        return 0;
    uint64_t pause_ns = budget_ns - yield->paused_ns;
    if (pause_ns > YIELD_PAUSE_NS_MAX)
        pause_ns = YIELD_PAUSE_NS_MAX;
    yield->paused_ns += pause_ns;
    return pause_ns;
}
