/* SPDX-License-Identifier: Apache-2.0 */
/** Converts between libraft's messages and those of proto/council.proto. */
#ifndef SERVER_COUNCIL_RAFT_MESSAGE_H
#define SERVER_COUNCIL_RAFT_MESSAGE_H

#include <raft.h>

#include "net/link/outgoing.h"
#include "server/council/raft/store.h"

#define COUNCIL_MESSAGE_BYTES (16u << 20)

/** Encodes a message as a frame, including its entries or snapshot. Returns NULL if out of memory or if there is
 *  nothing to send. */
struct outgoing *raft_message_encode(const struct raft_message *message, const struct store *store, uint32_t sync_ms);

/** The state of a voter's log, as sent in heartbeats. */
struct log_progress {
    uint64_t term, last_index, last_term;
    uint64_t applied;  /* Index of the last applied entry if the voter is the leader, otherwise 0. */
    uint32_t checksum; /* CRC-32C of the state machine at `applied`. */
};

/** Encodes a heartbeat. A nonzero `to` also tells that voter that the sender is blank (see struct message_in).
 * `progress` may be NULL. */
struct outgoing *raft_message_encode_heartbeat(uint64_t to, uint64_t version, uint32_t sync_ms,
                                               const struct log_progress *progress);

struct message_in {
    bool is_empty; /* A heartbeat, or addressed to another voter. There is nothing to process. */
    /* The sender's log is empty, and it accepts messages only from us, not from an earlier voter of our node. */
    bool is_blank;
    uint64_t version; /* Version of the sender's store, or 0. */
    uint32_t sync_ms; /* The sender's engine_sync_ms(). */
    bool has_progress;
    struct log_progress progress;
    /* Sender and entry `batch` fields are unset. libraft takes ownership of snapshot data. */
    struct raft_message message;
    void *unpacked; /* owned; the entries point into it */
};

/** Decodes a frame body for the voter with ID `self`. Returns false if it is malformed. */
MUST_CHECK bool raft_message_decode(struct message_in *in, uint64_t self, const uint8_t *body, size_t bytes);

/** Frees a decoded message after libraft has processed it. */
void message_free(struct message_in *in);

/** Frees a message that was not passed to libraft, including the buffers that libraft would have taken over. */
void message_discard(struct message_in *in);

/** Returns true if the bytes are a well-formed libraft configuration. libraft does not validate them itself. */
MUST_CHECK bool message_is_configuration(const void *bytes, size_t count);

#endif
