/* SPDX-License-Identifier: Apache-2.0 */
/* See test/clients/any_name.py. */
#include <stdio.h>
#include <stdlib.h>

#include "mcomp_dict.h"
#include "mcomp_lock.h"
#include "mcomp_region.h"

#define REGIONS_MAX 1000u

static struct mcomp_error error;

static void require(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    (void)fprintf(stderr, "%s\n", error.text);
    exit(1);
}

int main(int argc, char **argv)
{
    static struct mcomp_region_info regions[REGIONS_MAX];
    char name[MCOMP_FULL_NAME_BYTES];
    struct mcomp *grid;
    size_t count;
    require(mcomp_open(&grid, NULL, &(struct mcomp_options){.timeout_ms = 300000}, &error));
    require(mcomp_region_list(grid, regions, REGIONS_MAX, &count, MCOMP_TIMEOUT_DEFAULT, &error));
    for (size_t i = 0; i < count && i < REGIONS_MAX; i++) {
        regions[i].address += i % 2 * 4096; /* as if every other region had moved since */
        puts(mcomp_region_full_name(grid, &regions[i], name, MCOMP_TIMEOUT_DEFAULT));
    }
    for (int i = 1; i < argc; i++) {
        struct mcomp_dict *dict;
        struct mcomp_lock *lock;
        require(mcomp_dict_open(grid, argv[i], NULL, &dict, MCOMP_TIMEOUT_DEFAULT, &error));
        require(mcomp_dict_add(dict, "uses", 4, mcomp_integer(1), 0, NULL, MCOMP_TIMEOUT_DEFAULT, &error));
        mcomp_dict_close(dict);
        enum mcomp_status status =
            mcomp_lock_take_named(grid, argv[i], &(struct mcomp_lock_options){.shared = 1, .no_wait = 1}, &lock,
                                  MCOMP_TIMEOUT_DEFAULT, &error);
        require(status == MCOMP_DEADLINE_EXCEEDED ? MCOMP_OK : status);
        puts(status == MCOMP_OK ? "free" : "held");
        if (status == MCOMP_OK)
            mcomp_lock_release(lock);
    }
    mcomp_close(grid);
    return 0;
}
