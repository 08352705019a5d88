/* SPDX-License-Identifier: Apache-2.0 */
/** Bugs that a test build of mcompd injects into the rules for adding a node, to show that the tests detect them. The environment variable MCOMP_JOIN_BUG names
 *  one. Installed builds have none. */
#ifndef SERVER_JOIN_TEST_BUGS_H
#define SERVER_JOIN_TEST_BUGS_H

#ifdef JOIN_TEST_BUGS
#include <stdlib.h>
#include <string.h>
#define JOIN_BUG(name) (getenv("MCOMP_JOIN_BUG") && strcmp(getenv("MCOMP_JOIN_BUG"), name) == 0)
#else
#define JOIN_BUG(name) 0
#endif

#endif
