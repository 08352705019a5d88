/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/needs.h"

#include <inttypes.h>
#include <string.h>

#include "cli/run/process.h"
#include "config/io_threads.h"
#include "config/keepers.h"

#define MIB (UINT64_C(1) << 20)
#define PROCESSES_MIB 512u /* buffers of a server and its snapshot process */
#define IO_THREAD_MIB 6u   /* buffers and scratch space of each further I/O thread */
#define EXTRA_SNAPSHOTS 3u /* besides the retained ones: a base, and twice the size of the next file */

static uint64_t to_mib(uint64_t bytes)
{
    return (bytes + MIB - 1) / MIB;
}

/** Rounds up to a tenth, so that the printed figure can serve as a limit. */
static double to_gib(uint64_t mib)
{
    uint64_t tenths = (mib * 10 + 1023) / 1024;
    return (double)tenths / 10;
}

/** Returns the daemon's port, or 0 if it does not run on `host`. */
static unsigned find_port(const struct config *config, uint32_t daemon, const char *host)
{
    const struct config_endpoint *address = process_get_address(config, process_get_daemon(daemon));
    return address && strcmp(address->host, host) == 0 ? address->port : 0;
}

static uint64_t estimate_snapshots_mib(const struct config *config)
{
    uint64_t files = config->snapshot.keep + config->snapshot.keep_hourly + config->snapshot.keep_daily;
    return (files + EXTRA_SNAPSHOTS) * to_mib(config->segment_size * config_listed_nodes(config));
}

struct machine_needs needs_estimate(const struct config *config, const char *host)
{
    struct machine_needs needs = {0};
    for (uint32_t i = 0; i < DAEMONS_MAX; i++)
        needs.servers += find_port(config, i, host) && !process_get_daemon(i).is_snapd;
    /* The machine's CPUs are unknown here. */
    uint64_t io_threads =
        config->server.io_threads == IO_THREADS_AUTO ? IO_THREADS_AUTO_MAX : config->server.io_threads;
    uint64_t size = config->segment_size, threads = io_threads + config->server.workers;
    uint64_t metadata = size / 128 + 35 * MIB + threads * config->server.max_message, long_transactions = 64 * MIB;
    uint64_t line_locks = size / 64, page_tables = size / 256;
    needs.shm_mib = needs.servers * to_mib(size + metadata + config->snapshot.preserve_limit + long_transactions);
    needs.memory_mib = needs.shm_mib + needs.servers * (PROCESSES_MIB + (io_threads - 1) * IO_THREAD_MIB +
                                                        to_mib(line_locks + page_tables));
    if (config->journal.mode != CONFIG_JOURNAL_OFF)
        needs.journal_mib = needs.servers * to_mib(config->journal.bytes);
    needs.capture_mib = needs.servers * to_mib(size);
    if (needs.servers && !config->snapshot.shared && config_keeps_snapshots(config, host))
        needs.snapshot_mib = estimate_snapshots_mib(config);
    needs.disk_mib = needs.journal_mib + needs.capture_mib + needs.snapshot_mib;
    return needs;
}

void needs_print_machine(const struct config *config, const char *host)
{
    struct machine_needs needs = needs_estimate(config, host);
    printf("     %s: TCP ports", host);
    for (uint32_t i = 0, count = 0; i < DAEMONS_MAX; i++)
        if (find_port(config, i, host))
            printf("%s %u", count++ ? "," : "", find_port(config, i, host));
    printf("; up to %" PRIu64 " MiB in /dev/shm\n"
           "       (%.1f GiB of memory in all, and %.1f GiB of disk space)\n       disk: ",
           needs.shm_mib, to_gib(needs.memory_mib), to_gib(needs.disk_mib));
    if (needs.journal_mib)
        printf("journals %.1f GiB, ", to_gib(needs.journal_mib));
    printf("temporary files %.1f GiB, ", to_gib(needs.capture_mib));
    if (needs.snapshot_mib)
        printf("snapshots %.1f GiB\n", to_gib(needs.snapshot_mib));
    else
        puts("no snapshots");
}

void needs_print_shared(const struct config *config)
{
    if (config->snapshot.shared)
        printf("     Shared storage: %.1f GiB for snapshots. Mount it on every machine as\n       %s\n",
               to_gib(estimate_snapshots_mib(config)), config->snapshot.directory);
}
