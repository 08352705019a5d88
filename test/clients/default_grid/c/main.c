/* SPDX-License-Identifier: Apache-2.0 */
/* See test/clients/default_grid.py. */
#include <errno.h>
#include <stdio.h>

#include "mcomp.h"

int main(void)
{
    struct mcomp *grid;
    struct mcomp_error error;
    char text[6] = "";
    enum mcomp_status status = mcomp_open(&grid, NULL, &(struct mcomp_options){.timeout_ms = 300000}, &error);
    if (status == MCOMP_OK) {
        status = mcomp_read(grid, 1 << 20, text, sizeof text - 1, MCOMP_TIMEOUT_DEFAULT, &error);
        mcomp_close(grid);
    }
    if (status == MCOMP_OK)
        puts(text);
    else
        printf("%s: %s\n", status == MCOMP_NOT_FOUND && error.sys_errno == ENOENT ? "missing" : "error", error.text);
    return 0;
}
