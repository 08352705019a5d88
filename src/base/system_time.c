/* SPDX-License-Identifier: Apache-2.0 */
#include "base/system_time.h"

#include <fcntl.h>
#include <stdatomic.h>
#include <unistd.h>

#include "base/err.h"
#include "base/random.h"

#define FNV_OFFSET_BASIS UINT64_C(0xcbf29ce484222325)
#define FNV_PRIME UINT64_C(0x100000001b3)

/** Adds the start of a file to an FNV-1a hash. Returns false if the file cannot be read or is empty. */
static bool hash_file(const char *path, uint64_t *hash)
{
    uint8_t bytes[256];
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    ssize_t length = read(fd, bytes, sizeof bytes);
    close(fd);
    for (ssize_t i = 0; i < length; i++)
        *hash = (*hash ^ bytes[i]) * FNV_PRIME;
    return length > 0;
}

static uint64_t read_boot_id(void)
{
    uint64_t id = FNV_OFFSET_BASIS;
    if (hash_file("/proc/sys/kernel/random/boot_id", &id))
        /* A time namespace shifts the uptime, so it is part of the id. Kernels without time namespaces lack this
         * file. */
        (void)hash_file("/proc/self/timens_offsets", &id);
    else
        random_fill(&id, sizeof id);
    return id | UINT64_C(1) << 63;
}

uint64_t system_boot_id(void)
{
    static _Atomic uint64_t cached;
    uint64_t id = atomic_load_explicit(&cached, memory_order_relaxed);
    if (id != 0)
        return id;
    uint64_t fresh = read_boot_id();
    return atomic_compare_exchange_strong(&cached, &id, fresh) ? fresh : id;
}
