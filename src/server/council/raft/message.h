/* SPDX-License-Identifier: Apache-2.0 */
/** The library's messages as those of proto/council.proto, and back. */
#ifndef SERVER_COUNCIL_RAFT_MESSAGE_H
#define SERVER_COUNCIL_RAFT_MESSAGE_H

#include <raft.h>

#include "net/link/outgoing.h"
#include "server/council/raft/store.h"

#define COUNCIL_MESSAGE_BYTES (16u << 20)

/** A message as a frame, with the entries or the snapshot that it is about. NULL: out of memory, or nothing that needs to be said. */
struct outgoing *message_make(const struct raft_message *message, const struct store *store);

/** The same without anything in it: the sender is there. `to` not 0: and it is blank, as below. */
struct outgoing *message_make_empty(uint64_t to);

struct message_in {
    bool is_empty;               /* the sender is there, or means another voter; that is all */
    bool is_blank;               /* and its folder is empty, and it hears us: from now on, nobody who spoke for our node before */
    struct raft_message message; /* without sender, and entries without `batch`. A snapshot's memory is the library's once that has it */
    void *unpacked;              /* owned: what its entries point to */
};

/** Read a frame's body, as the voter `self`. False: it is none, or makes no sense. */
MUST_CHECK bool message_take(struct message_in *in, uint64_t self, const uint8_t *body, size_t bytes);

/** After the library has had the message. */
void message_free(struct message_in *in);

/** The voters as the library writes them. False: these bytes are none. (The library itself relies on them.) */
MUST_CHECK bool message_are_voters(const void *bytes, size_t count);

#endif
