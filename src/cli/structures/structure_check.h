/* SPDX-License-Identifier: Apache-2.0 */
/** Health checks of a grid's dictionaries, job queues and event logs, for mcomp doctor. */
#ifndef CLI_STRUCTURES_STRUCTURE_CHECK_H
#define CLI_STRUCTURES_STRUCTURE_CHECK_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "cli/admin/processes.h"
#include "config/config.h"
#include "mcomp.h"

enum structure_grade { STRUCTURE_GRADE_OK, STRUCTURE_GRADE_HINT, STRUCTURE_GRADE_BAD };

/** Receives one finding. `check` is "dictionaries", "queues", "logs" or "capacity". If the cause is a lack of free
 * memory, and only then, `text` has the marker REMEDY (findings.h). */
typedef void structure_report_fn(void *arg, enum structure_grade grade, const char *check, const char *text);

/** Reports each problem, and one summary line for each kind of structure that has no problems. Reports nothing if there
 *  are no structures or the grid is unreachable. Free memory is checked only if the user `sees_all_regions`. */
void structure_check(const struct process_survey *survey, bool sees_all_regions, uint32_t timeout_ms,
                     structure_report_fn *report, void *arg);

#endif
