/* SPDX-License-Identifier: Apache-2.0 */
/* usage: local_bench MCOMP.CFG OBJECT SECONDS
 *
 * Measures 64-byte reads from node 0, whose memory is on this machine: with mcomp_read(), with mcomp_multi() in batches
 * of GROUP, and with memcpy from the same addresses. The addresses are random across the segment, or always the same
 * cached 64 bytes. The methods alternate every few hundredths of a second, so that changes in machine speed affect all
 * of them. OBJECT is the node's segment in /dev/shm. Prints one JSON object with the median reads per second of each
 * method. */
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "mcomp.h"
#include "mcomp_look.h"
#include "storage/segment/layout.h"

#define READ_BYTES 64u
#define SLICE_NS UINT64_C(25000000)
#define BATCH 4096u /* reads between clock checks */
#define GROUP 256u  /* ranges per mcomp_multi() call */
#define SLICES_MAX 4096u
#define TIMEOUT_MS 5000u

struct read_target {
    struct mcomp *grid;
    const uint8_t *bytes; /* node 0's data, in a separate mapping */
    uint64_t count;       /* number of READ_BYTES slots to choose from */
};

static _Noreturn void fail(const char *what)
{
    fprintf(stderr, "local_bench: %s\n", what);
    exit(1);
}

/** Returns this thread's CPU time, which suffices because none of the calls blocks. */
static uint64_t now_ns(void)
{
    struct timespec now;
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now);
    return (uint64_t)now.tv_sec * 1000000000u + (uint64_t)now.tv_nsec;
}

static inline uint64_t next_address(uint64_t *random, uint64_t count)
{
    *random = *random * UINT64_C(6364136223846793005) + UINT64_C(1442695040888963407);
    return (uint64_t)(((unsigned __int128)*random * count) >> 64) * READ_BYTES;
}

static __attribute__((noinline)) void read_batch(const struct read_target *target, uint64_t *random)
{
    uint8_t buffer[READ_BYTES];
    int failed = 0;
    for (unsigned i = 0; i < BATCH; i++)
        failed |=
            mcomp_read(target->grid, next_address(random, target->count), buffer, sizeof buffer, TIMEOUT_MS, NULL);
    if (failed)
        fail("a read failed");
}

static __attribute__((noinline)) void gather_batch(const struct read_target *target, uint64_t *random)
{
    static uint8_t buffer[GROUP][READ_BYTES];
    static struct mcomp_range ranges[GROUP];
    int failed = 0;
    for (unsigned done = 0; done < BATCH; done += GROUP) {
        for (unsigned i = 0; i < GROUP; i++)
            ranges[i] =
                (struct mcomp_range){MCOMP_RANGE_READ, next_address(random, target->count), READ_BYTES, buffer[i]};
        failed |= mcomp_multi(target->grid, ranges, GROUP, TIMEOUT_MS, NULL);
    }
    if (failed)
        fail("a read failed");
}

static __attribute__((noinline)) void copy_batch(const struct read_target *target, uint64_t *random)
{
    uint8_t buffer[READ_BYTES];
    for (unsigned i = 0; i < BATCH; i++) {
        memcpy(buffer, target->bytes + next_address(random, target->count), sizeof buffer);
        __asm__("" : : "r"(buffer) : "memory"); /* keeps the result from being optimized away */
    }
}

/** Runs for SLICE_NS and returns calls per second. */
static double run_slice(void (*batch)(const struct read_target *, uint64_t *), const struct read_target *target)
{
    static uint64_t random = 1;
    uint64_t begin = now_ns(), now = begin, done = 0;
    for (; now - begin < SLICE_NS; now = now_ns()) {
        batch(target, &random);
        done += BATCH;
    }
    return (double)done * 1e9 / (double)(now - begin);
}

static int compare_doubles(const void *a, const void *b)
{
    double x = *(const double *)a, y = *(const double *)b;
    return (x > y) - (x < y);
}

static const struct {
    const char *name;
    void (*batch)(const struct read_target *, uint64_t *);
} calls[] = {{"mcomp_read", read_batch}, {"mcomp_multi", gather_batch}, {"memcpy", copy_batch}};
#define CALLS (sizeof calls / sizeof *calls)

static void measure(const char *name, const struct read_target *target, double seconds)
{
    static double rates[CALLS][SLICES_MAX];
    uint64_t round_ns = CALLS * SLICE_NS;
    unsigned slices = (unsigned)(seconds * 1e9 / (double)round_ns) + 1;
    if (slices > SLICES_MAX)
        slices = SLICES_MAX;
    for (size_t call = 0; call < CALLS; call++)
        (void)run_slice(calls[call].batch, target); /* warm-up, which faults the pages in */
    for (unsigned i = 0; i < slices; i++)
        for (size_t call = 0; call < CALLS; call++)
            rates[call][i] = run_slice(calls[call].batch, target);
    printf("\"%s\": {", name);
    for (size_t call = 0; call < CALLS; call++) {
        qsort(rates[call], slices, sizeof *rates[call], compare_doubles);
        printf("%s\"%s\": %.0f", call ? ", " : "", calls[call].name, rates[call][slices / 2]);
    }
    printf("}");
}

/** Maps a segment and returns its data. */
static const uint8_t *map_bytes(const char *object)
{
    struct stat st;
    int fd = open(object, O_RDONLY | O_CLOEXEC);
    if (fd < 0 || fstat(fd, &st) != 0)
        fail("cannot open the segment");
    const uint8_t *map = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
    if (map == MAP_FAILED)
        fail("cannot map the segment");
    const struct layout_fixed *fixed = (const void *)map;
    for (uint32_t i = 0; i < fixed->section_count && i < LAYOUT_FIXED_SECTIONS_MAX; i++)
        if (fixed->section[i].kind == LAYOUT_DATA)
            return map + fixed->section[i].offset;
    fail("the segment has no data");
}

int main(int argc, char **argv)
{
    double seconds = argc == 4 ? strtod(argv[3], NULL) : 0;
    if (!(seconds > 0)) {
        fprintf(stderr, "usage: local_bench MCOMP.CFG OBJECT SECONDS\n");
        return 2;
    }
    struct mcomp_error error;
    struct read_target target = {0};
    uint8_t byte;
    if (mcomp_open(&target.grid, argv[1], NULL, &error) != MCOMP_OK ||
        mcomp_read(target.grid, 0, &byte, 1, TIMEOUT_MS, &error) != MCOMP_OK)
        fail(error.text);
    if (!mcomp_node_is_local(target.grid, 0))
        fail("node 0 is not local");
    target.bytes = map_bytes(argv[2]);
    target.count = mcomp_segment_size(target.grid) / READ_BYTES;
    printf("{");
    measure("random", &target, seconds);
    printf(", ");
    target.count = 1;
    measure("cached", &target, seconds);
    printf("}\n");
    mcomp_close(target.grid);
    return 0;
}
