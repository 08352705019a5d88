/* SPDX-License-Identifier: Apache-2.0 */
/** The table of "mcomp clients": client connections, grouped by program and sorted by traffic. */
#ifndef CLI_INSPECT_CLIENT_TABLE_H
#define CLI_INSPECT_CLIENT_TABLE_H

#include "cli/cli.h"
#include "client/admin/clients.h"

#define CLIENT_ANY_NODE UINT32_MAX

/** A table row for one connection, or for all connections of a program. */
struct client_row {
    /* Borrowed. The row's first connection, for the shared fields and the address. */
    const struct mcomp_client *client;
    struct client_origin origin;
    uint32_t node; /* CLIENT_ANY_NODE in a merged row. */
    uint32_t connections, requests;
    uint64_t connected_ms; /* Age of the oldest connection. */
    struct mcomp_traffic total, rate;
};

/** Returns the length of an address without its port. */
int client_host_bytes(const char *address);

struct client_row client_row_from_client(const struct mcomp_client *client, uint32_t node);

/** Merges rows with the same user, gateway, program, process and host. Returns the new row count. */
size_t client_rows_merge(struct client_row *rows, size_t count);

/** Sorts rows by current throughput, then by total bytes, in descending order. */
void client_rows_sort(struct client_row *rows, size_t count);

/** Prints the rows as a table. If out of memory, reports it and returns false. */
bool client_rows_print(const struct cli *cli, const struct client_row *rows, size_t count);

#endif
