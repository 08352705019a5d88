/* SPDX-License-Identifier: Apache-2.0 */
/** The current addresses of nodes, and their addresses for outside clients.
 *
 *  config->node has the addresses from the program's start. When a node moves, a new record replaces them. Records are
 *  immutable and live as long as the configuration, so readers need no lock. All functions are thread-safe, unless
 *  noted. */
#ifndef CONFIG_ADDRESSES_H
#define CONFIG_ADDRESSES_H

#include "config/config.h"

/** The processes of a node, in the order of the fields of struct config_node. */
enum config_process { CONFIG_HOME, CONFIG_HOME_SNAPSHOT, CONFIG_SECOND, CONFIG_SECOND_SNAPSHOT, CONFIG_PROCESSES };

/** The setting with each process's address, such as "second_address". */
extern const char *const config_address_keys[CONFIG_PROCESSES];

/** Returns the field for a process. Like strchr(), it is writable if `node` is. */
static inline struct config_endpoint *config_endpoint_of(const struct config_node *node, enum config_process process)
{
    return (struct config_endpoint *)(void *)((char *)node + process * sizeof(struct config_endpoint));
}

/** Returns the address of a node's home or second server, as text. */
static inline const char *config_server_address(const struct config_node *node, bool second)
{
    return second ? node->second_address.text : node->address.text;
}

/** Returns the current addresses of a listed node. */
const struct config_node *config_addresses(const struct config *config, uint32_t node);

/** Returns the outside_* settings of a listed node, or NULL if it has none. */
const struct config_node *config_outside_addresses(const struct config *config, uint32_t node);

/** Returns the outside port of a process that listens on `listen_port`. The result may exceed 65535. */
static inline uint32_t config_outside_port(const struct config *config, uint16_t listen_port,
                                           const struct config_endpoint *outside)
{
    return config->outside_port_offset ? listen_port + config->outside_port_offset : outside->port;
}

/** Lists the distinct hosts of a node's servers for its certificate: comma-separated, and without IPv6 zones. */
void config_list_hosts(const struct config *config, uint32_t node, char *list, size_t capacity);

/** Replaces a node's current or outside addresses. Returns false if out of memory. */
MUST_CHECK bool config_set_addresses(const struct config *config, uint32_t node, bool outside,
                                     const struct config_node *addresses);

/** Applies the moved and outside addresses in a reread file, if that describes the same grid. Never adds or removes a
 *  process. Returns false if out of memory. */
MUST_CHECK bool config_reload_addresses(const struct config *running, const struct config *fresh);

/** Makes `follower`, which no other thread may use yet, see the moves that are applied to `leader`. */
void config_follow_addresses(struct config *follower, const struct config *leader);

/** Returns an empty table with one reference, or NULL if out of memory. */
struct config_address_table *config_address_table_create(void);

/** Drops a reference. Accepts NULL. */
void config_address_table_release(struct config_address_table *table);

#endif
