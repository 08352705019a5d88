/* SPDX-License-Identifier: Apache-2.0 */
#include <mcomp.h>
#include <stdio.h>

int main(void)
{
    struct mcomp *grid;
    struct mcomp_error error;
    if (mcomp_open(&grid, NULL, NULL, &error) != MCOMP_OK) {
        fprintf(stderr, "%s\n", error.text);
        return 1;
    }

    uint64_t address = mcomp_segment_size(grid) - 3; /* the last three bytes of node 0 */
    char text[7] = "";
    enum mcomp_status status = mcomp_write(grid, address, "across", 6, MCOMP_TIMEOUT_DEFAULT, &error);
    if (status == MCOMP_OK)
        status = mcomp_read(grid, address, text, 6, MCOMP_TIMEOUT_DEFAULT, &error);

    if (status == MCOMP_OK)
        puts(text);
    else
        fprintf(stderr, "%s\n", error.text);
    mcomp_close(grid);
    return status != MCOMP_OK;
}
