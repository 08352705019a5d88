/* SPDX-License-Identifier: Apache-2.0 */
/** The meaning of io_threads = "auto". The configuration and its hash keep the word, so machines with different CPUs
 *  agree on them. Each server chooses its number when it starts. */
#ifndef CONFIG_IO_THREADS_H
#define CONFIG_IO_THREADS_H

#include "base/minmax.h"
#include "config/endpoint.h"

#define IO_THREADS_AUTO 0u /* The value of config.server.io_threads for "auto". */
#define IO_THREADS_AUTO_MAX 8u

/** Returns the number of threads for each of a machine's servers: half the CPUs, divided among them. */
static inline uint32_t io_threads_divide(uint32_t cpus, uint32_t servers)
{
    uint32_t share = cpus / 2 / MAX(servers, 1u);
    return share == 0 ? 1 : MIN(share, IO_THREADS_AUTO_MAX);
}

/** Returns how many servers, including second processes, the configuration puts on the machine of `address`. */
static inline uint32_t io_threads_count_servers(const struct config *config, const struct config_endpoint *address)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < config_listed_nodes(config); i++) {
        count += endpoint_is_same_machine(&config->node[i].address, address);
        count += config->copies > 1 && endpoint_is_same_machine(&config->node[i].second_address, address);
    }
    return count;
}

#endif
