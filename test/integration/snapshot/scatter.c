/* SPDX-License-Identifier: Apache-2.0 */
/** scatter CONFIG BYTES RATE: writes 64 bytes to RATE random addresses below BYTES per second, until its input ends.
 *  For each input line, it prints the figures since the previous one: writes per second, failed writes, and the mean
 *  and longest latency in milliseconds. */
#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/clock.h"
#include "mcomp.h"

#define PENDING_MAX 8192u
#define TIMEOUT_MS 240000u

static struct period {
    uint64_t start_ns, sent, done, failed, total_ns, longest_ns;
} period;

static void count_write(void *arg, const struct mcomp_completion *completion)
{
    uint64_t latency_ns = clock_mono_ns() - *(uint64_t *)arg;
    free(arg);
    period.done++;
    period.failed += completion->status != MCOMP_OK;
    period.total_ns += latency_ns;
    if (latency_ns > period.longest_ns)
        period.longest_ns = latency_ns;
}

static void submit_write(struct mcomp_queue *queue, uint64_t bytes)
{
    static const char data[64] = "scattered";
    uint64_t address = (uint64_t)lrand48() % (bytes / sizeof data) * sizeof data, *sent_ns = malloc(sizeof *sent_ns);
    if (!sent_ns)
        abort();
    *sent_ns = clock_mono_ns();
    if (mcomp_queue_write(queue, address, data, sizeof data, TIMEOUT_MS, count_write, sent_ns, NULL) != MCOMP_OK)
        abort();
    period.sent++;
}

static double get_elapsed_s(void)
{
    return (double)(clock_mono_ns() - period.start_ns) / 1e9;
}

int main(int argc, char **argv)
{
    mcomp_t *grid;
    struct mcomp_queue *queue;
    struct mcomp_error error = {.text = "usage: scatter CONFIG BYTES RATE"};
    if (argc != 4 || mcomp_open(&grid, argv[1], NULL, &error) != MCOMP_OK ||
        mcomp_queue_open(grid, &queue, &error) != MCOMP_OK) {
        fprintf(stderr, "%s\n", error.text);
        return 1;
    }
    uint64_t bytes = strtoull(argv[2], NULL, 0);
    double rate = strtod(argv[3], NULL);
    period.start_ns = clock_mono_ns();
    for (;;) {
        char newline;
        while ((double)period.sent < rate * get_elapsed_s() && mcomp_queue_pending(queue) < PENDING_MAX)
            submit_write(queue, bytes);
        mcomp_queue_run(queue, 0);
        if (poll(&(struct pollfd){.fd = STDIN_FILENO, .events = POLLIN}, 1, 2) <= 0)
            continue;
        if (read(STDIN_FILENO, &newline, 1) != 1)
            break;
        printf("%.0f %" PRIu64 " %.1f %.1f\n", (double)period.done / get_elapsed_s(), period.failed,
               (double)period.total_ns / 1e6 / (double)period.done, (double)period.longest_ns / 1e6);
        fflush(stdout);
        period = (struct period){.start_ns = clock_mono_ns()};
    }
    mcomp_queue_close(queue);
    mcomp_close(grid);
    return 0;
}
