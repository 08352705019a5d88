/* SPDX-License-Identifier: Apache-2.0 */
/** Checks of the journals in the directory of `mcomp dev --data`. The grid's servers must have exited. Blocking file
 *  I/O; nothing is modified. */
#ifndef CLI_DEV_JOURNALS_H
#define CLI_DEV_JOURNALS_H

#include "cli/dev/plan.h"

/** Returns true if the node's journal, or that of its second process, is complete and undamaged, and has all changes of
 *  that process's shared memory if it exists. Reads the whole journal. */
bool journals_is_intact(const char *data_path, const char *grid, uint32_t node);

/** Like journals_is_intact(), for only the home or the second process. */
bool journals_is_process_intact(const char *data_path, const char *grid, uint32_t node, bool second);

/** Returns true if the node has data in shared memory. */
bool journals_has_memory(const char *grid, uint32_t node);

/** Returns true if the shared memory of some node has data, and its journal is not known to be intact. */
bool journals_need_memory(const char *data_path, const char *grid);

/** Sets the plan's grid and shape from the journals. Returns false if there is no readable journal of a local grid. */
bool journals_read_plan(const char *data_path, struct plan *plan);

#endif
