/* SPDX-License-Identifier: Apache-2.0 */
/** Detects voters whose disks were rolled back, for example to an image of a virtual machine.
 *
 *  Such a voter cannot notice this itself. So each voter records the newest version of the others' logs that it has
 *  seen, in the file `peers` next to its own log. The file is only a lower bound, and is therefore not synced. */
#ifndef SERVER_COUNCIL_RAFT_WITNESS_H
#define SERVER_COUNCIL_RAFT_WITNESS_H

#include "server/council/raft/consensus.h"

/** Also the content of the file, little-endian. */
struct witness {
    struct witness_peer {
        uint64_t run, version; /* As in struct store. */
        uint64_t rolled_back;  /* 1 if this run started with an old log. */
    } peer[CONSENSUS_VOTERS_MAX];
    uint64_t checksum; /* CRC-32C of `peer` when it was last saved. */
};

/** Reads the file. A missing or damaged file counts as empty. */
void witness_load(struct witness *witness, int directory_fd);

/** Writes the file if anything has changed. Best effort. */
void witness_save(struct witness *witness, int directory_fd);

/** Records a Join. Returns true if the voter has opened an older log than it had before. */
bool witness_record_join(struct witness *witness, uint32_t node, uint64_t run, uint64_t opened_version);

/** Records the version in a message from the run of the node's last Join. */
void witness_record_version(struct witness *witness, uint32_t node, uint64_t version);

#endif
