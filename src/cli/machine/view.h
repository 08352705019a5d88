/* SPDX-License-Identifier: Apache-2.0 */
/** The machines of a running grid and its health, as `machine list`, `status`, `doctor`, `top` and the web page show
 *  them. Use a view on one thread at a time. */
#ifndef CLI_MACHINE_VIEW_H
#define CLI_MACHINE_VIEW_H

#include <jansson.h>

#include "cli/cli.h"
#include "config/config.h"

struct grid_view;

/** Creates a view, which borrows its arguments. Returns NULL if out of memory. */
struct grid_view *grid_view_open(const struct cli *cli, struct mcomp *grid, const struct config *config);

/** Frees a view. Accepts NULL. */
void grid_view_close(struct grid_view *view);

/** Queries all processes, over connections that stay open. Causes no data operations. While processes are down, it
 *  takes up to three times `timeout_ms`. */
void grid_view_refresh(struct grid_view *view, uint32_t timeout_ms);

/** Returns the result of the last refresh, or NULL if out of memory. What is unknown is null.
 *
 *  {"health": {"state": "healthy" | "warning" | "degraded" | "down" | "unknown",
 *              "text": "The grid is degraded: machine b is down; it cannot lose another machine.",
 *              "can_lose_machine": false,
 *              "causes": [{"kind": "machine_down", "machine": "b", "text": "machine b is down", "remedy": "..."}]},
 *   "memory_bytes": N, "memory_used_bytes": N, "memory_free_bytes": N,
 *   "machines": [{"host": "b", "state": "up" | "degraded" | "down" | "joining" | "unknown", "problem": "disk full",
 *                 "nodes": [0, 1], "serves": [1], "copies": [0], "memory_used_bytes": N, "memory_free_bytes": N,
 *                 "disk_bytes": N, "disk_free_bytes": N, "version": "0.6.0"}]}
 *
 *  The most serious cause is first. See mcomp-machine(1) for the members. */
json_t *grid_view_json(const struct grid_view *view);

/** Fills a zeroed table with a row for each machine. The caller frees it. Returns false if out of memory. */
bool grid_view_fill_table(const struct grid_view *view, struct table *table);

#endif
