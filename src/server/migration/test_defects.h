/* SPDX-License-Identifier: Apache-2.0 */
/** Bugs that a test build can insert into migrations, to verify that the tests detect them. Installed builds have none. */
#ifndef SERVER_MIGRATION_TEST_DEFECTS_H
#define SERVER_MIGRATION_TEST_DEFECTS_H

#ifdef MIGRATION_TEST_DEFECTS
#include <stdlib.h>
#include <string.h>

/** True if $MCOMP_DEFECT is this name. */
#define MIGRATION_BROKEN(name) (getenv("MCOMP_DEFECT") && strcmp(getenv("MCOMP_DEFECT"), #name) == 0)
#else
#define MIGRATION_BROKEN(name) 0
#endif

#endif
