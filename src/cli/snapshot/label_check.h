/* SPDX-License-Identifier: Apache-2.0 */
/** The doctor's check of labeled snapshots. */
#ifndef CLI_SNAPSHOT_LABEL_CHECK_H
#define CLI_SNAPSHOT_LABEL_CHECK_H

#include "cli/inspect/findings.h"

/** Lists the files of all snapshot processes, and reports each label that has no intact copy, and each damaged table
 *  of labels. `responds` has an element for each node; the others are not asked. Blocks. */
void label_check_files(struct findings *findings, const bool *responds, uint32_t timeout_ms);

#endif
