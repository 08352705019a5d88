/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/consensus.h"

uint32_t consensus_voters(const struct config *config)
{
    return config->nodes < 3 ? 1 : config->nodes < CONSENSUS_VOTERS_MAX ? 3 : CONSENSUS_VOTERS_MAX;
}
