/* SPDX-License-Identifier: Apache-2.0 */
/* See test/clients/addresses.py. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp.h"

static enum mcomp_status add(struct mcomp *grid, uint64_t node, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t before;
    if (node >= mcomp_total_nodes(grid) && mcomp_refresh_nodes(grid, timeout_ms, error) != MCOMP_OK)
        return error->status;
    return mcomp_fetch_add(grid, node * mcomp_segment_size(grid), 1, &before, timeout_ms, error);
}

int main(void)
{
    struct mcomp *grid = NULL;
    struct mcomp_error error;
    char command[16], milliseconds[16], argument[1024];
    while (scanf("%15s %15s %1023s", command, milliseconds, argument) == 3) {
        uint32_t timeout_ms = (uint32_t)strtoul(milliseconds, NULL, 10);
        enum mcomp_status status = MCOMP_OK;
        if (strcmp(command, "open") == 0)
            status = mcomp_open(&grid, argument, &(struct mcomp_options){.timeout_ms = timeout_ms}, &error);
        else if (strcmp(command, "close") == 0)
            mcomp_close(grid);
        else
            status = add(grid, strtoul(argument, NULL, 10), timeout_ms, &error);
        puts(status == MCOMP_OK ? "ok" : error.text);
        fflush(stdout);
    }
    return 0;
}
