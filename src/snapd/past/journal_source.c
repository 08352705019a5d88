/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/journal_source.h"

#include <stdio.h>
#include <sys/stat.h>

#include "config/file_status.h"
#include "snapd/snapd.h"

static void copy_settings(struct journal_source *source, const struct config *config)
{
    source->mode = config->journal.mode;
    snprintf(source->directory, sizeof source->directory, "%s", config->journal.directory);
}

enum mcomp_status journal_source_find(struct journal_source *source, const struct config *config, uint32_t process,
                                      struct err *err)
{
    struct config current;
    struct stat st;
    copy_settings(source, config);
    journal_name(source->name, config->grid, process);
    /* read only a regular file, since reading a pipe again would block */
    if (config_stat(config->path, &st) && S_ISREG(st.st_mode) &&
        config_load(&current, config->path, NULL, err) == MCOMP_OK) {
        if (current.journal.mode != CONFIG_JOURNAL_OFF)
            copy_settings(source, &current);
        config_free(&current);
    }
    if (source->mode != CONFIG_JOURNAL_OFF)
        return MCOMP_OK;
    return err_set(
        err, MCOMP_FAILED_PRECONDITION,
        "the grid has no journal, so the past is known only from snapshots: 'mcomp snapshot list' shows them, "
        "and journal = \"always\" in mcomp.cfg keeps each moment from then on");
}

enum mcomp_status journal_growth_find(struct journal_growth *growth, const struct snapd *snapd, struct err *err)
{
    const struct config *config = snapd->config;
    struct segment_found found = {0};
    *growth = (struct journal_growth){0};
    enum mcomp_status code = snapd_follow_node_count(snapd, &growth->nodes, err);
    /* Without a segment, the join time is unknown. */
    (void)!segment_find(config->grid, snapd_memory(snapd), &found, NULL);
    if (snapd->node >= config->nodes)
        growth->joined_ns = found.joined_ns;
    else if (config->nodes == 1)
        growth->marks_from_ns = growth->nodes > 1 ? found.joined_ns : UINT64_MAX;
    return code;
}
