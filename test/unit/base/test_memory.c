/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/cpus.h"
#include "base/memory.h"

#define MIB (UINT64_C(1) << 20)

/** A folder with files as the kernel has them. */
struct kernel {
    char top[64];
};

static void command(const char *what, const char *path)
{
    char line[512];
    snprintf(line, sizeof line, "%s %s", what, path);
    assert_int_equal(system(line), 0);
}

static int make(void **state)
{
    static struct kernel kernel;
    snprintf(kernel.top, sizeof kernel.top, "/tmp/mcomp-test-memory-XXXXXX");
    assert_non_null(mkdtemp(kernel.top));
    *state = &kernel;
    return 0;
}

static int drop(void **state)
{
    struct kernel *kernel = *state;
    command("rm -rf", kernel->top);
    return 0;
}

static void put(const struct kernel *kernel, const char *folder, const char *name, const char *text)
{
    char inside[256], path[512];
    snprintf(inside, sizeof inside, "%s/%s", kernel->top, folder);
    command("mkdir -p", inside);
    snprintf(path, sizeof path, "%s/%s", inside, name);
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    assert_true(fputs(text, file) >= 0);
    assert_int_equal(fclose(file), 0);
}

static void expect(const struct kernel *kernel, uint64_t bytes, bool by_limit)
{
    char proc[128], cgroup[128];
    snprintf(proc, sizeof proc, "%s/proc", kernel->top);
    snprintf(cgroup, sizeof cgroup, "%s/cgroup", kernel->top);
    struct memory_free free = memory_free_in(proc, cgroup);
    assert_int_equal(free.bytes, bytes);
    assert_int_equal(free.by_limit, by_limit);
}

static void nothing_known(void **state)
{
    expect(*state, UINT64_MAX, false);
}

static void machine_without_limits(void **state)
{
    put(*state, "proc", "meminfo", "MemTotal: 9 kB\nMemAvailable: 3072 kB\nSwapTotal: 8 kB\nSwapFree: 1024 kB\n");
    expect(*state, 4 * MIB, false);
    put(*state, "proc/self", "cgroup", "0::/system.slice/a.service\n");
    expect(*state, 4 * MIB, false);
    put(*state, "cgroup/system.slice/a.service", "memory.max", "max\n");
    put(*state, "cgroup/system.slice/a.service", "memory.current", "4096\n");
    expect(*state, 4 * MIB, false);
    put(*state, "proc/self", "cgroup", "4:memory:/a\nnonsense\n");
    put(*state, "cgroup/memory/a", "memory.limit_in_bytes", "9223372036854771712\n");
    put(*state, "cgroup/memory/a", "memory.usage_in_bytes", "4096\n");
    expect(*state, 4 * MIB, false);
}

static void limit_counts_less_what_files_take(void **state)
{
    put(*state, "proc", "meminfo", "MemAvailable: 1048576 kB\nSwapFree: 0 kB\n");
    put(*state, "proc/self", "cgroup", "1:cpu:/x\n0::/a\n");
    put(*state, "cgroup/a", "memory.max", "8388608\n");
    put(*state, "cgroup/a", "memory.current", "6291456\n");
    expect(*state, 2 * MIB, true);
    put(*state, "cgroup/a", "memory.stat", "anon 1\ninactive_file 1048576\nactive_file 2097152\nshmem 7\n");
    expect(*state, 5 * MIB, true);
    put(*state, "cgroup/a", "memory.current", "99999999\n");
    put(*state, "cgroup/a", "memory.stat", "inactive_file 0\nactive_file 0\n");
    expect(*state, 0, true);
}

static void limit_of_version_1(void **state)
{
    put(*state, "proc", "meminfo", "MemAvailable: 1048576 kB\nSwapFree: 0 kB\n");
    put(*state, "proc/self", "cgroup", "9:name=systemd:/\n4:memory:/docker/12ab\n0::/\n");
    put(*state, "cgroup/memory/docker/12ab", "memory.limit_in_bytes", "8388608\n");
    put(*state, "cgroup/memory/docker/12ab", "memory.usage_in_bytes", "3145728\n");
    put(*state, "cgroup/memory/docker/12ab", "memory.stat", "active_file 9\ntotal_inactive_file 1048576\ntotal_active_file 0\n");
    expect(*state, 6 * MIB, true);
}

static void tightest_of_all_groups_above_counts(void **state)
{
    put(*state, "proc", "meminfo", "MemAvailable: 1048576 kB\nSwapFree: 0 kB\n");
    put(*state, "proc/self", "cgroup", "0::/pods/pod7/container\n");
    put(*state, "cgroup/pods/pod7/container", "memory.max", "9437184\n");
    put(*state, "cgroup/pods/pod7/container", "memory.current", "1048576\n");
    expect(*state, 8 * MIB, true);
    put(*state, "cgroup/pods/pod7", "memory.max", "4194304\n");
    put(*state, "cgroup/pods/pod7", "memory.current", "1048576\n");
    expect(*state, 3 * MIB, true);
    put(*state, "proc", "meminfo", "MemAvailable: 1024 kB\nSwapFree: 0 kB\n");
    expect(*state, 1 * MIB, false);
}

/* A container that sees its own groups only, by a path from outside. */
static void path_that_leads_nowhere_ends_at_the_top(void **state)
{
    put(*state, "proc", "meminfo", "MemAvailable: 1048576 kB\nSwapFree: 0 kB\n");
    put(*state, "proc/self", "cgroup", "4:memory:/docker/12ab\n");
    put(*state, "cgroup/memory", "memory.limit_in_bytes", "8388608\n");
    put(*state, "cgroup/memory", "memory.usage_in_bytes", "0\n");
    expect(*state, 8 * MIB, true);
}

static uint64_t read_cpu_quota(const struct kernel *kernel)
{
    char proc[128], cgroup[128];
    snprintf(proc, sizeof proc, "%s/proc", kernel->top);
    snprintf(cgroup, sizeof cgroup, "%s/cgroup", kernel->top);
    return cpus_read_quota(proc, cgroup);
}

static void lowest_cpu_quota_is_rounded_up(void **state)
{
    assert_int_equal(read_cpu_quota(*state), UINT64_MAX);
    put(*state, "proc/self", "cgroup", "0::/pod/container\n");
    put(*state, "cgroup/pod/container", "cpu.max", "max 100000\n");
    assert_int_equal(read_cpu_quota(*state), UINT64_MAX);
    put(*state, "cgroup/pod", "cpu.max", "400000 100000\n");
    assert_int_equal(read_cpu_quota(*state), 4);
    put(*state, "cgroup/pod/container", "cpu.max", "125000 50000\n");
    assert_int_equal(read_cpu_quota(*state), 3);
}

static void cpu_quota_of_version_1(void **state)
{
    put(*state, "proc/self", "cgroup", "5:cpuset:/other\n3:cpuacct,cpu:/docker\n");
    put(*state, "cgroup/cpu/other", "cpu.cfs_quota_us", "100000\n");
    put(*state, "cgroup/cpu/other", "cpu.cfs_period_us", "100000\n");
    put(*state, "cgroup/cpu/docker", "cpu.cfs_quota_us", "-1\n");
    put(*state, "cgroup/cpu/docker", "cpu.cfs_period_us", "100000\n");
    assert_int_equal(read_cpu_quota(*state), UINT64_MAX);
    put(*state, "cgroup/cpu/docker", "cpu.cfs_quota_us", "600000\n");
    assert_int_equal(read_cpu_quota(*state), 6);
}

static void this_machine_has_memory(void **state)
{
    (void)state;
    assert_true(memory_free_now().bytes > MIB);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(nothing_known, make, drop),
        cmocka_unit_test_setup_teardown(machine_without_limits, make, drop),
        cmocka_unit_test_setup_teardown(limit_counts_less_what_files_take, make, drop),
        cmocka_unit_test_setup_teardown(limit_of_version_1, make, drop),
        cmocka_unit_test_setup_teardown(tightest_of_all_groups_above_counts, make, drop),
        cmocka_unit_test_setup_teardown(path_that_leads_nowhere_ends_at_the_top, make, drop),
        cmocka_unit_test_setup_teardown(lowest_cpu_quota_is_rounded_up, make, drop),
        cmocka_unit_test_setup_teardown(cpu_quota_of_version_1, make, drop),
        cmocka_unit_test(this_machine_has_memory),
    };
    return cmocka_run_group_tests_name("memory", tests, NULL, NULL);
}
