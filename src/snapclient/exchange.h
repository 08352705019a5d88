/* SPDX-License-Identifier: Apache-2.0 */
/** A client of the exchange (snapshot.proto): connections to snapshot processes, one request at a time on each. Blocks, but never beyond a deadline.
 *  Look-ups of host names are the exception: they take what the system's resolver takes. */
#ifndef SNAPCLIENT_EXCHANGE_H
#define SNAPCLIENT_EXCHANGE_H

#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"
#include "net/link/blocking.h"
#include "snapshot.pb-c.h"

#define EXCHANGE_ANSWER_BYTES_MAX (8u << 20) /* a list of 4096 files takes half of it */
#define EXCHANGE_NO_DEADLINE UINT64_MAX

typedef Mcomp__Snapshot__V1__Request exchange_request;
typedef Mcomp__Snapshot__V1__Response exchange_response;

/** message: of the kind's own type; it must live as long as the request. */
static inline exchange_request exchange_request_of(Mcomp__Snapshot__V1__Request__OpCase kind, void *message)
{
    exchange_request request = MCOMP__SNAPSHOT__V1__REQUEST__INIT;
    request.op_case = kind;
    request.list = message; /* all messages of the union are pointers */
    return request;
}

/** Lets a node connect on behalf of a user. Wherever a function takes a proxy, NULL means that the program connects as itself. */
struct exchange_proxy {
    struct tls_context *tls;               /* the node's; NULL if the grid has no TLS */
    Mcomp__Snapshot__V1__Impersonate user; /* the first request of each connection; if zeroed, the node acts as itself */
    int cancel_fd;                         /* once this is readable, every wait fails with CANCELLED */
};

/** A connection. One thread. Zeroed, or after a failed exchange_open: may be closed. */
struct exchange {
    const struct config *config; /* borrowed; NULL: not open */
    const struct exchange_proxy *proxy; /* borrowed; may be NULL */
    uint32_t node;
    bool second;            /* it is to the snapshot process beside the node's second server */
    bool is_probe;          /* see exchange_probe_process() */
    struct channel channel; /* owned */
    uint64_t id;          /* of the last request */
    struct blocking_input input;
};

/** Connect to a node's snapshot process until deadline_ns (monotonic).
 *  Errors: UNAVAILABLE, DEADLINE_EXCEEDED naming node and address; FAILED_PRECONDITION the node has no snapshot_address; those of tls_files_open_client();
 *  UNAUTHENTICATED. With a proxy: its refusal of the user. */
MUST_CHECK enum mcomp_status exchange_open(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy, uint32_t node,
                                           uint64_t deadline_ns, struct err *err);
/** Like exchange_open(), but for a node with two snapshot processes, connects to the given one, whether or not it acts for the node. */
MUST_CHECK enum mcomp_status exchange_open_process(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy, uint32_t node,
                                                   bool second, uint64_t deadline_ns, struct err *err);
/** Like exchange_open_process(), but gives up with DEADLINE_EXCEEDED after a fraction of a second if the machine does not respond at all. The kernel
 *  responds even for a busy process, but the machine may also be far away, so a caller that needs the process must try again with the other function. */
MUST_CHECK enum mcomp_status exchange_probe_process(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy, uint32_t node,
                                                    bool second, uint64_t deadline_ns, struct err *err);
void exchange_close(struct exchange *exchange);

/** Send a request; its id and grid are filled in here. Errors: as of open; the connection is of no more use. */
MUST_CHECK enum mcomp_status exchange_send(struct exchange *exchange, exchange_request *request, uint64_t deadline_ns, struct err *err);

/** Wait for the answer to the request that was sent last. OK: *response is there, whatever status it has; the caller frees it by
 *  mcomp__snapshot__v1__response__free_unpacked. Errors: DEADLINE_EXCEEDED (the call may be repeated, nothing is lost); UNAVAILABLE the connection
 *  broke; DATA_LOSS the answer makes no sense. */
MUST_CHECK enum mcomp_status exchange_receive(struct exchange *exchange, uint64_t deadline_ns, exchange_response **response, struct err *err);

/** The status of an answer as an error of ours, with node and address; UNIMPLEMENTED when it is OK and the result is not `result`. */
MUST_CHECK enum mcomp_status exchange_judge(const struct exchange *exchange, const exchange_response *response,
                                            Mcomp__Snapshot__V1__Response__ResultCase result, struct err *err);

/** Send, receive and judge; on OK the caller frees *response. Errors: those of the three. */
MUST_CHECK enum mcomp_status exchange_ask(struct exchange *exchange, exchange_request *request, Mcomp__Snapshot__V1__Response__ResultCase result,
                                          uint64_t deadline_ns, exchange_response **response, struct err *err);

/** Ask for the state of the round; newest: with the newest file in its folder, which it has to read for that. As exchange_ask. */
MUST_CHECK enum mcomp_status exchange_ask_round(struct exchange *exchange, bool newest, uint64_t deadline_ns, exchange_response **response, struct err *err);

/** Connect to the leader: node 0 is asked who leads, and the next one if it cannot be reached. *round: what the leader says of its round; the caller
 *  frees it. timeout_ns: for each connection with its question, 0 = none.
 *  Errors: UNAVAILABLE or DEADLINE_EXCEEDED when no node, or none that leads, can be reached; what else a node answered. */
MUST_CHECK enum mcomp_status exchange_open_leader(struct exchange *exchange, const struct config *config, const struct exchange_proxy *proxy,
                                                  uint64_t timeout_ns, exchange_response **round, struct err *err);

/** Waits for `pause_ms` between two attempts. Returns false, early, if the proxy is cancelled. */
bool exchange_pause(const struct exchange_proxy *proxy, int pause_ms);

/** timeout_ns from now; 0 = no deadline. */
uint64_t exchange_deadline(uint64_t timeout_ns);

#endif
