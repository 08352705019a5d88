/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/disks_status.h"

#include <stdio.h>
#include <string.h>

#include "base/text.h"
#include "server/replication/primary.h"

#define TEXT_BYTES 256u

void disks_status_fill(struct primary *primary, Mcomp__V1__StatusResult *status)
{
    static _Thread_local char refusal[TEXT_BYTES];
    struct primary_partner_status partner;
    char full[2 * ERR_TEXT_BYTES];
    primary_get_partner_status(primary, &partner);
    if (primary_mode(primary) == PARTNER_ALONE && partner.refusal[0] && !primary_replication_is_disabled(primary)) {
        snprintf(full, sizeof full, "the node's other process refuses to follow: %s", partner.refusal);
        text_show(refusal, sizeof refusal, full, strlen(full));
        status->copy_text = refusal;
        status->copy_reason = reason_to_wire(partner.reason > REASON_OTHER ? partner.reason : REASON_PARTNER_REFUSES);
    }
    bool has_own = status->journal_state == MCOMP__V1__JOURNAL_STATE__JOURNAL_STATE_WHOLE,
         has_other = status->copies == 2 && partner.has_journal;
    status->disks = (uint32_t)has_own + has_other;
    status->recent_resyncs = partner.recent_resyncs;
    if (status->journal_state == MCOMP__V1__JOURNAL_STATE__JOURNAL_STATE_FAILS)
        status->disks_text = (char *)"the journal of the process that serves it fails";
    else if (!has_own)
        status->disks_text = (char *)"the journal of the process that serves it does not have all data yet";
    else if (status->copies < 2)
        status->disks_text = status->copy_text;
    else if (!has_other)
        status->disks_text =
            (char *)"its backup has no journal: set journal = \"always\" on that machine, and restart the process";
}
