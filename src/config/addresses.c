/* SPDX-License-Identifier: Apache-2.0 */
#include "config/addresses.h"

#include <stdlib.h>
#include <string.h>

_Static_assert(sizeof(struct config_node) == CONFIG_PROCESSES * sizeof(struct config_endpoint),
               "config_endpoint_of() indexes the fields");

const char *const config_address_keys[CONFIG_PROCESSES] = {"address", "snapshot_address", "second_address",
                                                           "second_snapshot_address"};

struct address_record {
    struct address_record *next;
    struct config_node addresses;
};

struct config_address_table {
    _Atomic unsigned references;
    struct address_record *_Atomic records;                       /* owned; every record that was ever current */
    const struct config_node *_Atomic current[2][GRID_NODES_MAX]; /* by `outside` and node; NULL if never set */
};

struct config_address_table *config_address_table_create(void)
{
    struct config_address_table *table = calloc(1, sizeof *table);
    if (table)
        atomic_init(&table->references, 1);
    return table;
}

void config_address_table_release(struct config_address_table *table)
{
    if (!table || atomic_fetch_sub(&table->references, 1) > 1)
        return;
    for (struct address_record *record = table->records, *next; record; record = next) {
        next = record->next;
        free(record);
    }
    free(table);
}

void config_follow_addresses(struct config *follower, const struct config *leader)
{
    if (leader->address_table)
        atomic_fetch_add(&leader->address_table->references, 1);
    config_address_table_release(follower->address_table);
    follower->address_table = leader->address_table;
}

const struct config_node *config_addresses(const struct config *config, uint32_t node)
{
    const struct config_node *moved = config->address_table ? config->address_table->current[false][node] : NULL;
    return moved ? moved : &config->node[node];
}

const struct config_node *config_outside_addresses(const struct config *config, uint32_t node)
{
    return config->address_table ? config->address_table->current[true][node] : NULL;
}

void config_list_hosts(const struct config *config, uint32_t node, char *list, size_t capacity)
{
    const struct config_node *inside = config_addresses(config, node),
                             *outside = config_outside_addresses(config, node);
    const char *const hosts[] = {inside->address.host, inside->second_address.host,
                                 outside ? outside->address.host : "", outside ? outside->second_address.host : ""};
    list[0] = 0;
    for (size_t i = 0; i < sizeof hosts / sizeof *hosts; i++) {
        size_t first = 0, used = strlen(list);
        while (strcmp(hosts[first], hosts[i]) != 0)
            first++;
        if (first == i && hosts[i][0])
            snprintf(list + used, capacity - used, "%s%.*s", used ? "," : "", (int)strcspn(hosts[i], "%"), hosts[i]);
    }
}

static bool are_equal(const struct config_node *a, const struct config_node *b)
{
    for (enum config_process process = 0; process < CONFIG_PROCESSES; process++)
        if (strcmp(config_endpoint_of(a, process)->text, config_endpoint_of(b, process)->text) != 0)
            return false;
    return true;
}

bool config_set_addresses(const struct config *config, uint32_t node, bool outside, const struct config_node *addresses)
{
    struct config_address_table *table = config->address_table;
    struct address_record *record = table->records;
    while (record && !are_equal(&record->addresses, addresses)) /* moving back and forth must not leak */
        record = record->next;
    if (!record) {
        record = malloc(sizeof *record);
        if (!record)
            return false;
        *record = (struct address_record){table->records, *addresses};
        while (!atomic_compare_exchange_weak(&table->records, &record->next, record))
            continue;
    }
    table->current[outside][node] = &record->addresses;
    return true;
}
