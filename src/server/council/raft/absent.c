/* SPDX-License-Identifier: Apache-2.0 */
/* Stubs that replace the rest of this directory in builds without libraft. */
#include "server/council/raft/consensus.h"

bool consensus_is_built(void)
{
    return false;
}

enum mcomp_status consensus_open(struct consensus **consensus, const struct consensus_options *options UNUSED,
                                 struct err *err)
{
    *consensus = NULL;
    return err_set(err, MCOMP_UNIMPLEMENTED,
                   "this build of mcomp cannot keep two copies, because libraft 0.22.x was missing: run "
                   "scripts/install-deps or install libraft 0.22.1, and build it again");
}

bool consensus_propose(struct consensus *consensus UNUSED, const void *bytes UNUSED, size_t count UNUSED)
{
    return false;
}

void consensus_accept(struct consensus *consensus UNUSED, struct channel *channel, const uint8_t *join UNUSED,
                      size_t count UNUSED)
{
    channel_close(channel);
}

bool consensus_is_formed(struct consensus *consensus UNUSED, char text[ERR_TEXT_BYTES], enum reason *code UNUSED)
{
    text[0] = '\0';
    return false;
}

bool consensus_can_recover(struct consensus *consensus UNUSED)
{
    return false;
}

void consensus_recover(struct consensus *consensus UNUSED)
{
}

uint64_t consensus_count_events(struct consensus *consensus UNUSED)
{
    return 0;
}

void consensus_step_down(struct consensus *consensus UNUSED)
{
}

bool consensus_was_rolled_back(struct consensus *consensus UNUSED)
{
    return false;
}

void consensus_close(struct consensus *consensus UNUSED)
{
}
