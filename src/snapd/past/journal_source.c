/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/journal_source.h"

#include <stdio.h>
#include <sys/stat.h>

static void copy_settings(struct journal_source *source, const struct config *config)
{
    source->mode = config->journal.mode;
    snprintf(source->directory, sizeof source->directory, "%s", config->journal.directory);
}

enum mcomp_status journal_source_find(struct journal_source *source, const struct config *config, uint32_t node, struct err *err)
{
    struct config current;
    struct stat st;
    copy_settings(source, config);
    journal_name(source->name, config->grid, node);
    /* read only a regular file, since reading a pipe again would block */
    if (stat(config->path, &st) == 0 && S_ISREG(st.st_mode) && config_load(&current, config->path, NULL, err) == MCOMP_OK) {
        if (current.journal.mode != CONFIG_JOURNAL_OFF)
            copy_settings(source, &current);
        config_free(&current);
    }
    if (source->mode != CONFIG_JOURNAL_OFF)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION, "the grid has no journal, so the past is known only from snapshots: 'mcomp snapshot list' shows them, "
                   "and journal = \"always\" in mcomp.cfg keeps each moment from then on");
}
