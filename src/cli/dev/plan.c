/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/dev/plan.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include "base/cpus.h"
#include "base/durable_file.h"
#include "base/minmax.h"
#include "base/random.h"
#include "base/units.h"
#include "config/io_threads.h"
#include "core/regions/format.h"

#define MIB (UINT64_C(1) << 20)
#define SMALLEST_SIZE MIB
#define ESTIMATED_SIZE_MAX (UINT64_C(1) << 56) /* keeps the sum for all nodes from overflowing */
#define WORKERS 2u                             /* the default of server.workers */

uint32_t plan_count_processes(const struct plan *plan)
{
    return 2 * plan->copies * plan->nodes + plan->web;
}

struct plan_process plan_get_process(const struct plan *plan, uint32_t index)
{
    uint32_t group = index / plan->nodes;
    if (group >= 2 * plan->copies)
        return (struct plan_process){.program = PLAN_WEB};
    return (struct plan_process){
        .program = group % 2 ? PLAN_SNAPD : PLAN_SERVER, .node = index % plan->nodes, .second = group >= 2};
}

void plan_generate_name(struct plan *plan)
{
    uint32_t random;
    random_fill(&random, sizeof random);
    snprintf(plan->grid, sizeof plan->grid, PLAN_GRID_PREFIX "%08" PRIx32, random);
}

bool plan_is_local_grid(const char *grid, uint32_t nodes)
{
    return nodes >= 1 && nodes <= PLAN_NODES_MAX && strncmp(grid, PLAN_GRID_PREFIX, strlen(PLAN_GRID_PREFIX)) == 0 &&
           !strpbrk(grid, "./");
}

/** Returns max_message for a segment size. Each server thread reserves that much shared memory, so small segments get
 *  less than the usual 4 MiB. */
static uint64_t choose_max_message(uint64_t segment_size)
{
    return segment_size >= 32 * MIB ? 4 * MIB : segment_size >= 8 * MIB ? MIB : MIB / 2;
}

/** Returns an upper bound of the shared memory that the grid needs to start, or at its peak: during a snapshot under
 *  full write load. */
static uint64_t estimate_shared_memory(const struct plan *plan, bool at_peak)
{
    uint64_t size = MIN(plan->segment_size, ESTIMATED_SIZE_MAX);
    /* metadata, and pages preserved for a snapshot */
    uint64_t overhead = at_peak ? size / 8 + size / 2 + 2 * MIB : size / 5 + 3 * MIB / 2;
    uint32_t servers = plan->nodes * plan->copies;
    uint32_t io_threads = plan->has_one_io_thread ? 1 : io_threads_divide(cpus_count_usable(), servers);
    return (size + overhead + (io_threads + WORKERS) * choose_max_message(size)) * servers;
}

struct shm_space {
    uint64_t used, free; /* bytes */
};

/** Measures /dev/shm. It counts as unlimited if it has no size, or cannot be examined, which the servers then
 *  report. */
static struct shm_space measure_shared_memory(void)
{
    struct statvfs shm;
    if (statvfs("/dev/shm", &shm) != 0 || !shm.f_blocks)
        return (struct shm_space){.free = UINT64_MAX};
    return (struct shm_space){.used = (uint64_t)(shm.f_blocks - shm.f_bavail) * shm.f_frsize,
                              .free = (uint64_t)shm.f_bavail * shm.f_frsize};
}

uint64_t plan_recommend_shm_mib(const struct plan *plan)
{
    return (measure_shared_memory().used + estimate_shared_memory(plan, true)) / MIB + 1;
}

static enum mcomp_status check_space(const struct plan *plan, bool at_peak, struct err *err)
{
    char available[UNITS_TEXT_BYTES], needed[UNITS_TEXT_BYTES];
    uint64_t free_bytes = measure_shared_memory().free, mib = plan_recommend_shm_mib(plan);
    if (estimate_shared_memory(plan, at_peak) <= free_bytes)
        return MCOMP_OK;
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                   "/dev/shm has %s free, and this grid needs up to %s: use fewer --nodes%s, or enlarge /dev/shm "
                   "(mount -o remount,size=%" PRIu64 "m /dev/shm; docker run --shm-size=%" PRIu64 "m)",
                   units_format_bytes(free_bytes, available),
                   units_format_bytes(estimate_shared_memory(plan, true), needed),
                   plan->segment_size > SMALLEST_SIZE ? " or a smaller --size" : "", mib, mib);
}

enum mcomp_status plan_check_size(const struct plan *plan, struct err *err)
{
    return check_space(plan, false, err);
}

enum mcomp_status plan_choose_size(struct plan *plan, struct err *err)
{
    uint64_t free_bytes = measure_shared_memory().free;
    plan->segment_size = PLAN_DEFAULT_SIZE;
    while (estimate_shared_memory(plan, true) > free_bytes && plan->segment_size > SMALLEST_SIZE)
        plan->segment_size /= 2;
    return check_space(plan, true, err);
}

static void print_config(const struct plan *plan, FILE *out)
{
    static const char *const keys[] = {"address", "snapshot_address", "second_address", "second_snapshot_address"};
    fprintf(out,
            PLAN_CONFIG_HEADER "grid = \"%s\"\nsegment_size = %" PRIu64 "\nnodes = %" PRIu32 "\ncopies = %" PRIu32
                               "\nstate = \"%s\"\n",
            plan->grid, plan->segment_size, plan->nodes, plan->copies, PLAN_STATE_DIRECTORY);
    if (plan->is_public)
        fputs("trusted_network = true\n", out);
    if (plan->segment_size >= REGION_LARGE_SEGMENT_BYTES)
        fprintf(out, "max_regions = %u\n", REGION_SLOTS_MAX);
    if (plan->journal)
        fputs("journal = \"always\"\njournal_directory = \"" PLAN_JOURNAL_DIRECTORY "\"\n", out);
    if (plan->journal && !plan->reserves_journal)
        fputs("journal_reserve = false\n", out);
    for (uint32_t node = 0; node < plan->nodes; node++) {
        fprintf(out, "node %" PRIu32 " {", node);
        for (uint32_t group = 0; group < 2 * plan->copies; group++)
            fprintf(out, " %s = \"%s:%u\" ", keys[group], plan->host, plan->port[group * plan->nodes + node]);
        fputs("}\n", out);
    }
    fprintf(out,
            "server { %smax_message = %" PRIu64
            " }\nsnapshot { directory = \"snapshots\"  copies = 1  full_interval = \"1h\" }\n",
            plan->has_one_io_thread ? "" : "io_threads = \"auto\"  ", choose_max_message(plan->segment_size));
}

enum mcomp_status plan_write_config(const struct plan *plan, const char *directory, struct err *err)
{
    char *text = NULL;
    size_t bytes = 0;
    FILE *out = open_memstream(&text, &bytes);
    if (!out)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    print_config(plan, out);
    enum mcomp_status code = fclose(out) == 0 ? durable_file_write(directory, PLAN_CONFIG_FILE, text, bytes, err)
                                              : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    free(text);
    return code;
}
