/* SPDX-License-Identifier: Apache-2.0 */
/** Internal API for mcomp's own programs: declares whether a program uses the end of the grid, where the region
 *  directory is or would be created. */
#ifndef CLIENT_END_USE_H
#define CLIENT_END_USE_H

#include "mcomp.h"

enum grid_end_usage {
    END_USE_UNKNOWN,
    /* the program stores its own data at the end of the grid; nodes refuse to create a directory there, even after it
     * exits */
    END_USE_OWN,
    END_USE_NONE /* no program uses the end of the grid any more */
};

/** Sets the declaration. It is sent to nodes on connections opened from now on. */
void grid_set_end_usage(struct mcomp *grid, enum grid_end_usage use);

#endif
