/* SPDX-License-Identifier: Apache-2.0 */
/** The shape of a local grid, and the mcomp.cfg that describes it. */
#ifndef CLI_DEV_PLAN_H
#define CLI_DEV_PLAN_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"

#define PLAN_NODES_MAX 32u
#define PLAN_PROCESSES_MAX (4u * PLAN_NODES_MAX + 1u)
#define PLAN_DEFAULT_SIZE (UINT64_C(64) << 20)
#define PLAN_GRID_PREFIX "dev-" /* starts the name of every local grid */
#define PLAN_CONFIG_FILE "mcomp.cfg"
#define PLAN_JOURNAL_DIRECTORY "journal"
#define PLAN_STATE_DIRECTORY "state"
#define PLAN_CONFIG_HEADER "# Written by mcomp dev at each start. Changes to this file are lost.\n"

enum plan_program { PLAN_SERVER, PLAN_SNAPD, PLAN_WEB };

struct plan_process {
    enum plan_program program;
    uint32_t node;
    bool second; /* belongs to the node's second copy */
};

struct plan {
    char grid[GRID_NAME_BYTES_MAX + 1];
    uint32_t nodes, copies;
    uint64_t segment_size; /* bytes */
    bool journal, web;
    bool is_public;                    /* other machines can reach the ports */
    bool has_one_io_thread;            /* a new grid gets "auto"; a stored grid keeps the value in its file */
    bool reserves_journal;             /* off for a new grid; a stored grid keeps the value in its file */
    char host[CONFIG_HOST_BYTES + 2];  /* host that clients connect to; an IPv6 address has brackets */
    uint16_t port[PLAN_PROCESSES_MAX]; /* indexed like plan_get_process() */
};

uint32_t plan_count_processes(const struct plan *plan);

/** Returns a process by its index. The order is: home servers, their snapshot processes, second servers, their snapshot
 *  processes, web page. */
struct plan_process plan_get_process(const struct plan *plan, uint32_t index);

/** Gives the grid a random name. */
void plan_generate_name(struct plan *plan);

/** Returns true if `mcomp dev` can have created a grid with this name and number of nodes. */
bool plan_is_local_grid(const char *grid, uint32_t nodes);

/** Returns the size of /dev/shm, in MiB, that has space for its present contents and for the grid, even during a
 *  snapshot under full write load. */
uint64_t plan_recommend_shm_mib(const struct plan *plan);

/** Checks that /dev/shm has space for all nodes to start. Errors: RESOURCE_EXHAUSTED, with the size to give it. */
MUST_CHECK enum mcomp_status plan_check_size(const struct plan *plan, struct err *err);

/** Sets the segment size to PLAN_DEFAULT_SIZE, halved until the grid fits into /dev/shm. Errors: RESOURCE_EXHAUSTED if
 *  even the smallest size does not. */
MUST_CHECK enum mcomp_status plan_choose_size(struct plan *plan, struct err *err);

/** Atomically writes PLAN_CONFIG_FILE into a directory. The grid keeps its state, journals and snapshots in the same
 *  directory. */
MUST_CHECK enum mcomp_status plan_write_config(const struct plan *plan, const char *directory, struct err *err);

#endif
