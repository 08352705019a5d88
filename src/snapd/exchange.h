/* SPDX-License-Identifier: Apache-2.0 */
/** The messages that snapshot processes exchange (the second half of snapshot.proto) as frames.
 *
 *  Most go through the generated code. Answers to Pull, which carry the grid's bytes, are written and read here, since the generated code would copy the
 *  data once more on each side; unit tests hold the two against each other. */
#ifndef SNAPD_EXCHANGE_H
#define SNAPD_EXCHANGE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "net/link/outgoing.h"
#include "snapshot.pb-c.h"
#include "storage/snapshot/chunk.h"

#define EXCHANGE_REQUEST_BYTES_MAX 1024u /* no request of the exchange comes near */
#define EXCHANGE_TEXT_BYTES_MAX 512u     /* of Response.message */
#define EXCHANGE_PULL_CHUNKS 4u
#define EXCHANGE_PULL_BYTES (EXCHANGE_PULL_CHUNKS * SNAPSHOT_CHUNK_BYTES) /* of addresses that one Pull covers at most */
#define EXCHANGE_PULL_OVERHEAD_BYTES 1024u                                /* of a frame, besides the pages */
#define EXCHANGE_FRAME_BYTES_MAX (EXCHANGE_PULL_BYTES + EXCHANGE_PULL_OVERHEAD_BYTES) /* of an answer */

_Static_assert(EXCHANGE_FRAME_BYTES_MAX >= 64 * 1024, "other answers, of which RoundStatus is the longest, fit too");
_Static_assert(EXCHANGE_PULL_CHUNKS + 2 <= OUTGOING_PARTS, "an answer to Pull has a part for each chunk and two more");

/** Numbers of both lists agree; what snapshot.proto does not have becomes its nearest. */
Mcomp__Snapshot__V1__Status exchange_status_put(enum mcomp_status status);
enum mcomp_status exchange_status_get(uint64_t number);

/** The status of work that failed. What the operating system refuses is nothing that rights in the grid would change, so it is not PERMISSION_DENIED. */
static inline enum mcomp_status exchange_status_of_work(enum mcomp_status status)
{
    return status == MCOMP_PERMISSION_DENIED ? MCOMP_FAILED_PRECONDITION : status;
}

/** An answer without a result. NULL: out of memory. */
struct outgoing *exchange_answer(uint64_t id, enum mcomp_status status, const char *text);

/** An answer that consists of response, whose id and status are filled in here. NULL: out of memory. */
struct outgoing *exchange_result(uint64_t id, Mcomp__Snapshot__V1__Response *response);

/* ---- answers, read ---- */

struct exchange_pull;

struct exchange_response {
    uint64_t id;
    enum mcomp_status status;
    const char *text; /* borrowed, not terminated */
    size_t text_bytes;
    uint32_t result;  /* field number in Response.result; 0: none */
    const uint8_t *data; /* of the result; borrowed */
    size_t bytes;
    const struct exchange_pull *pull; /* borrowed; the result, from within this process. NULL: it is in data */
};

/** false: not a Response. */
bool exchange_response_decode(struct exchange_response *response, const uint8_t *body, size_t bytes);

/** Of a RoundStatus, what snapshot processes ask each other for. */
struct exchange_round {
    uint32_t node, leader;
    bool has_directory_problem;
};

/** false: the answer is no RoundStatus. */
bool exchange_round_decode(struct exchange_round *round, const struct exchange_response *response);

/** What one snapshot process asks another first, a RoundQuery: is it the node that is meant? Its address may have gone to another one. */
struct outgoing *exchange_greeting(const char *grid);
enum mcomp_status exchange_check_greeting(uint32_t node, const struct exchange_response *response, struct err *err);

/* ---- PullResult ---- */

/** Begin an answer to a Pull of up to `windows` windows. NULL: out of memory. */
struct outgoing *exchange_pull_begin(uint32_t windows);
/** Where the pages of the next chunk go: SNAPSHOT_CHUNK_BYTES. */
uint8_t *exchange_pull_room(const struct outgoing *out);
/** The next chunk, whose data is in exchange_pull_room. */
void exchange_pull_add(struct outgoing *out, const Mcomp__Snapshot__V1__Chunk *chunk);

struct exchange_pull {
    uint64_t next_offset, pages_preserved, paced_ns;
    uint64_t cut_utc_ns; /* time of rebuilt past data, or 0; it is encoded as a header, and not decoded */
    uint64_t stamp_token;
    uint32_t unchanged_windows;
    bool complete;
    uint32_t chunks;
    Mcomp__Snapshot__V1__Chunk chunk[EXCHANGE_PULL_CHUNKS]; /* data points into the frame */
};

/** The answer ends: chunks are in it already, the other members of pull are put to them. */
void exchange_pull_end(struct outgoing *out, uint64_t id, const struct exchange_pull *pull);

/** Read the result of a response. false: malformed. What chunks say is not checked: chunk_open does. */
bool exchange_pull_decode(struct exchange_pull *pull, const uint8_t *data, size_t bytes);

#endif
