/* SPDX-License-Identifier: Apache-2.0 */
/* To be preloaded into a program: the time of day is another one, by as many nanoseconds as the file $MCOMP_TEST_CLOCK says at the moment (8 bytes, signed).
 * Monotonic clocks stay as they are; nor does the kernel know of it, so that a wait until a time of day would end at the wrong moment, or never.
 * CLOCK_BOOTTIME stops at the time in the file $MCOMP_TEST_BOOT_LIMIT, if there is one. */
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SHOWN __attribute__((visibility("default")))
#define SECOND_NS 1000000000

static const _Atomic int64_t *shift, *boot_limit;

static const _Atomic int64_t *map_value(const char *variable)
{
    const char *path = getenv(variable);
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0)
        return NULL;
    void *mapped = mmap(NULL, sizeof *shift, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
    return mapped == MAP_FAILED ? NULL : mapped;
}

__attribute__((constructor)) static void open_shift(void)
{
    shift = map_value("MCOMP_TEST_CLOCK");
    boot_limit = map_value("MCOMP_TEST_BOOT_LIMIT");
}

SHOWN int clock_gettime(clockid_t clock, struct timespec *now)
{
    long rc = syscall(SYS_clock_gettime, clock, now);
    if (rc == 0 && shift && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        int64_t ns = now->tv_sec * SECOND_NS + now->tv_nsec + *shift;
        now->tv_sec = ns / SECOND_NS;
        now->tv_nsec = ns % SECOND_NS;
    }
    int64_t limit_ns = boot_limit && clock == CLOCK_BOOTTIME ? *boot_limit : 0;
    if (rc == 0 && limit_ns && now->tv_sec * SECOND_NS + now->tv_nsec > limit_ns)
        *now = (struct timespec){limit_ns / SECOND_NS, limit_ns % SECOND_NS};
    return (int)rc;
}

#if defined(__GLIBC__) && __GLIBC__ == 2 && __GLIBC_MINOR__ < 31
typedef struct timezone zone_argument;
#else
typedef void zone_argument;
#endif

SHOWN int gettimeofday(struct timeval *restrict now, zone_argument *restrict zone)
{
    struct timespec precise;
    (void)zone;
    int rc = clock_gettime(CLOCK_REALTIME, &precise);
    now->tv_sec = precise.tv_sec;
    now->tv_usec = precise.tv_nsec / 1000;
    return rc;
}

SHOWN time_t time(time_t *now)
{
    struct timespec precise;
    (void)clock_gettime(CLOCK_REALTIME, &precise);
    if (now)
        *now = precise.tv_sec;
    return precise.tv_sec;
}
