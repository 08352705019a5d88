/* SPDX-License-Identifier: Apache-2.0 */
/** What is wrong with the dictionaries, queues and logs of a grid, for mcomp doctor. */
#ifndef CLI_STRUCTURES_STRUCTURE_CHECK_H
#define CLI_STRUCTURES_STRUCTURE_CHECK_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "mcomp.h"

enum structure_grade { STRUCTURE_WELL, STRUCTURE_HINT, STRUCTURE_BAD };

/** check: "dictionaries", "queues" or "logs". */
typedef void structure_tell(void *arg, enum structure_grade grade, const char *check, const char *text);

/** Tell what was found, or one line for all that are well; nothing if there are none, or if they cannot be read. */
void structure_check(struct mcomp *grid, uint32_t timeout_ms, structure_tell *tell, void *arg);

#endif
