/* SPDX-License-Identifier: Apache-2.0 */
/** Locates the node's journal for the snapshot process. */
#ifndef SNAPD_PAST_JOURNAL_SOURCE_H
#define SNAPD_PAST_JOURNAL_SOURCE_H

#include "config/config.h"
#include "storage/journal/journal.h"

struct journal_source {
    enum config_journal mode;
    char directory[CONFIG_PATH_BYTES];
    char name[JOURNAL_NAME_BYTES];
};

/** Reads the journal's settings from the configuration file again, since only the server has to be restarted when they change. If the file names no journal
 *  or cannot be read, the settings in `config` apply. Blocks on file I/O; any thread. Errors: FAILED_PRECONDITION, the grid has no journal. */
MUST_CHECK enum mcomp_status journal_source_find(struct journal_source *source, const struct config *config, uint32_t node, struct err *err);

#endif
