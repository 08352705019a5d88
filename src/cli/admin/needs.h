/* SPDX-License-Identifier: Apache-2.0 */
/** The ports, memory and disk space that a configuration requires of each machine. docs/reference/machines.md explains
 *  the terms. The configuration must have been read with the servers' settings. */
#ifndef CLI_ADMIN_NEEDS_H
#define CLI_ADMIN_NEEDS_H

#include "config/config.h"

/** Upper bounds for one machine. All are 0 for a host without a server. */
struct machine_needs {
    uint32_t servers;
    uint64_t shm_mib;
    uint64_t memory_mib; /* includes shm_mib */
    uint64_t journal_mib;
    uint64_t capture_mib;  /* temporary files during a snapshot */
    uint64_t snapshot_mib; /* 0 unless config_keeps_snapshots(), and with snapshot.shared */
    uint64_t disk_mib;     /* the sum of the last three */
};

struct machine_needs needs_estimate(const struct config *config, const char *host);

/** Prints a machine's ports, memory and disk space to standard output, as an indented paragraph. */
void needs_print_machine(const struct config *config, const char *host);

/** Prints the size of the shared snapshot directory in the same way, if the grid has one. */
void needs_print_shared(const struct config *config);

#endif
