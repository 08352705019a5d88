/* SPDX-License-Identifier: Apache-2.0 */
#include <stdlib.h>
#include <string.h>

#include "base/test_defects.h"

int test_defect_is_on(const char *name)
{
    const char *chosen = getenv("MCOMP_TEST_DEFECT");
    return chosen && strcmp(chosen, name) == 0;
}
