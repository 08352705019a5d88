/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/standby_copy.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/clock.h"
#include "base/test_defects.h"
#include "config/addresses.h"
#include "server/journal/follower.h"
#include "server/recovery/saved_table.h"
#include "server/replication/backup.h"

struct standby_copy standby_copy_describe(const struct backup *backup)
{
    struct journal_writer *writer = backup->journal.node.writer;
    struct journal_writer_status status;
    if (!writer) /* the journal may be unread yet, or unreadable */
        return (struct standby_copy){.may_exist = backup->config->journal.mode != CONFIG_JOURNAL_OFF};
    journal_writer_get_status(writer, &status);
    bool has_checkpoint = journal_writer_get_stamp(writer).history != 0,
         has_memory = !journal_follower_is_attaching(writer) && backup_is_complete(backup);
    return (struct standby_copy){.may_exist = (has_checkpoint || has_memory) && !DEFECT(OTHER_COPY_IGNORED),
                                 .is_usable = has_memory && status.state == JOURNAL_STATE_WHOLE,
                                 .last_change_ns = has_checkpoint ? status.last_change_ns : 0};
}

enum mcomp_status standby_copy_accept(struct backup *backup, struct err *err)
{
    struct journal_writer *writer = backup->journal.node.writer;
    if (journal_writer_refuses_changes(writer))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the disk of the node's other process fails: repair it first");
    if (!standby_copy_describe(backup).is_usable || backup->row.has_backup || backup->partner)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the node's other process has no older copy that it could serve now: see 'mcomp copies'");
    if (!journal_writer_set_flag(writer, JOURNAL_FLAG_STALE, true))
        return err_set(err, MCOMP_ABORTED, "the disk of the node's other process has not answered yet");
    /* A copy that was catching up may have a name table that is newer than its data. */
    if (backup->segment)
        saved_table_remove(backup->segment);
    return MCOMP_OK;
}

void standby_copy_explain_wait(const struct backup *backup, char *text, size_t bytes)
{
    const struct config_node *node = config_addresses(backup->config, backup->node);
    const struct standby_copy copy = standby_copy_describe(backup);
    bool second = backup->row.side == COUNCIL_SECOND;
    char when[CLOCK_TEXT_BYTES];
    snprintf(text, bytes,
             "node %" PRIu32
             " waits for its %s process at %s, which served it alone. %s%s. Start it, or replace its machine and run "
             "'mcomp recover'",
             backup->node, second ? "second" : "home", second ? node->second_address.text : node->address.text,
             copy.last_change_ns ? "This one has the data up to "
             : copy.may_exist    ? "This one has older data"
                                 : "This one has no copy",
             copy.last_change_ns ? clock_format_utc(copy.last_change_ns, when) : "");
}
