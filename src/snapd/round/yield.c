/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/round/yield.h"

#include <inttypes.h>
#include <stdio.h>

#define SERVER_PART 8u /* a server that takes this part of a processor, or more, has work */
#define IDLE_PART 4u   /* where this part of all processors is idle, nobody waits for one */

void yield_begin(struct yield *yield, uint64_t interval_ns)
{
    uint64_t part_ns = interval_ns / YIELD_INTERVAL_PART;
    yield->all_ns = interval_ns && part_ns < YIELD_ALL_NS_MAX ? part_ns : YIELD_ALL_NS_MAX;
    yield->rested_ns = 0;
}

/** false: the kernel does not say. */
static bool read_processors(struct yield_use *use)
{
    uint64_t user, nice, system, idle, disk, interrupt, soft, stolen;
    FILE *file = fopen("/proc/stat", "re");
    if (!file)
        return false;
    int found = fscanf(file, "cpu %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64 " %" SCNu64, &user, &nice, &system,
                       &idle, &disk, &interrupt, &soft, &stolen);
    fclose(file);
    if (found != 8)
        return false;
    use->idle = idle + disk;
    use->all = user + nice + system + idle + disk + interrupt + soft + stolen;
    return true;
}

void yield_look(struct yield *yield, uint64_t now_ns, uint64_t server_ns)
{
    struct yield_use use = {.now_ns = now_ns, .server_ns = server_ns};
    if (now_ns < yield->seen.now_ns + YIELD_LOOK_NS)
        return;
    if (!read_processors(&use))
        use.server_ns = 0;
    yield_note(yield, &use);
}

void yield_note(struct yield *yield, const struct yield_use *use)
{
    const struct yield_use *seen = &yield->seen;
    bool comparable = seen->server_ns && use->server_ns >= seen->server_ns && use->now_ns < seen->now_ns + 10 * YIELD_LOOK_NS;
    bool works = comparable && (use->server_ns - seen->server_ns) * SERVER_PART >= use->now_ns - seen->now_ns;
    yield->busy = works && (use->idle - seen->idle) * IDLE_PART < use->all - seen->all;
    yield->seen = *use;
}

/** So far a smaller part of preserve_limit is used than of the segment is captured. The rest of it lasts then: fewer and fewer pages need a copy. */
static bool has_room(const struct yield_progress *progress)
{
    return progress->limit >= progress->size || (double)progress->preserved * (double)progress->size <= (double)progress->position * (double)progress->limit;
}

/** Most pages are preserved at the beginning: later on, more and more have been captured, or preserved already. */
bool yield_has_to_hurry(const struct yield_progress *progress)
{
    double left = 1 - (double)progress->position / (double)progress->size;
    return progress->limit < progress->size && (double)progress->preserved > (1 - left * left) * (double)progress->limit;
}

uint64_t yield_rest_ns(struct yield *yield, const struct yield_progress *progress)
{
    uint64_t may_ns = (progress->elapsed_ns - yield->rested_ns) * YIELD_PART;
    if (may_ns > yield->all_ns)
        may_ns = yield->all_ns;
    if (!yield->busy || !has_room(progress) || may_ns < yield->rested_ns + YIELD_REST_NS_MIN)
        return 0;
    uint64_t rest_ns = may_ns - yield->rested_ns;
    if (rest_ns > YIELD_REST_NS_MAX)
        rest_ns = YIELD_REST_NS_MAX;
    yield->rested_ns += rest_ns;
    return rest_ns;
}
