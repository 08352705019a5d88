/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/describe.h"

#include <stdio.h>

#include "base/clock.h"

const char *describe_restore(char text[RECOVERY_TEXT_BYTES], const char *subject, const struct local_snapshot *snapshot)
{
    char when[CLOCK_TEXT_BYTES];
    if (snapshot)
        snprintf(text, RECOVERY_TEXT_BYTES, "%s the snapshot of %s", subject, clock_format_utc(snapshot->cut_ns, when));
    else
        snprintf(text, RECOVERY_TEXT_BYTES, "%s zeros", subject);
    return text;
}

const char *describe_choice(enum mcomp_recover_choice choice)
{
    switch (choice) {
    case MCOMP_RECOVER_ALL:
        return "all nodes lost their memory, and get";
    case MCOMP_RECOVER_REWIND:
        return "as chosen, all nodes go back to";
    case MCOMP_RECOVER_UNCHANGED:
        return "no other node has changed since, so the nodes that lost their memory get";
    default:
        return "as chosen, the nodes that lost their memory get";
    }
}
