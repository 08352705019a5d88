/* SPDX-License-Identifier: Apache-2.0 */
/** Connections of clients, put together by program and sorted by what they move, as `mcomp clients` shows them. */
#ifndef CLI_INSPECT_CLIENT_TABLE_H
#define CLI_INSPECT_CLIENT_TABLE_H

#include "cli/cli.h"
#include "mcomp_look.h"

#define CLIENT_ANY_NODE UINT32_MAX

/** One connection, or all those of a program. Zeroed but for the first two: nothing. */
struct client_row {
    const struct mcomp_client *client; /* borrowed: what all its connections have in common, and the address of the first */
    uint32_t node;                     /* CLIENT_ANY_NODE: they are added up */
    uint32_t connections, requests;
    uint64_t connected_ms;             /* the longest */
    struct mcomp_traffic total, rate;
};

struct client_row client_row_of(const struct mcomp_client *client, uint32_t node);

/** Add up the rows of the same user, program, process and machine. Returns how many are left. */
size_t client_rows_merge(struct client_row *rows, size_t count);

/** Those that move most bytes now first; then those that have moved most. */
void client_rows_sort(struct client_row *rows, size_t count);

/** false: out of memory, which is told. */
bool client_rows_print(const struct cli *cli, const struct client_row *rows, size_t count);

#endif
