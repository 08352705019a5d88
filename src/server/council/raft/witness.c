/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/witness.h"

#include <fcntl.h>
#include <unistd.h>

#include "base/crc32c.h"

#define FILE_NAME "peers"

static uint64_t checksum(const struct witness *witness)
{
    return crc32c(0, witness->peer, sizeof witness->peer);
}

static bool is_older(uint64_t version, uint64_t other)
{
    return version >> 32 == other >> 32 && version < other;
}

void witness_load(struct witness *witness, int directory_fd)
{
    int fd = openat(directory_fd, FILE_NAME, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 || read(fd, witness, sizeof *witness) != (ssize_t)sizeof *witness ||
        witness->checksum != checksum(witness))
        *witness = (struct witness){0};
    if (fd >= 0)
        close(fd);
}

void witness_save(struct witness *witness, int directory_fd)
{
    if (witness->checksum == checksum(witness))
        return;
    witness->checksum = checksum(witness);
    int fd = openat(directory_fd, FILE_NAME, O_WRONLY | O_CREAT | O_NONBLOCK | O_CLOEXEC, 0600);
    if (fd < 0)
        return;
    (void)!write(fd, witness, sizeof *witness);
    close(fd);
}

bool witness_record_join(struct witness *witness, uint32_t node, uint64_t run, uint64_t opened_version)
{
    struct witness_peer *peer = &witness->peer[node];
    if (run != peer->run)
        *peer = (struct witness_peer){run, opened_version, is_older(opened_version, peer->version)};
    return peer->rolled_back;
}

void witness_record_version(struct witness *witness, uint32_t node, uint64_t version)
{
    if (is_older(witness->peer[node].version, version))
        witness->peer[node].version = version;
}
