/* SPDX-License-Identifier: Apache-2.0 */
/** What the commands on snapshots share. */
#ifndef CLI_SNAPSHOT_SNAPSHOT_H
#define CLI_SNAPSHOT_SNAPSHOT_H

#include <jansson.h>

#include "cli/cli.h"
#include "config/config.h"
#include "snapclient/exchange.h"
#include "snapclient/fetch.h"
#include "snapshot.pb-c.h"

/** Read the configuration that --config names, or the default one. Failures are told. Owns: on OK the caller calls config_free(). */
MUST_CHECK enum mcomp_status snapshot_configure(const struct cli *cli, struct config *config);

/** Like snapshot_configure(), but if the grid was selected by address, also gets the addresses of the snapshot processes. Connects first if necessary.
 *  Reports failures. On CLI_DONE, the caller calls config_free(). */
MUST_CHECK enum cli_exit snapshot_configure_snapd(const struct cli *cli, struct config *config);

/** Like snapshot_configure_snapd(), for a command that can do without the grid. Returns false, and prints nothing, if that cannot be reached. */
MUST_CHECK bool snapshot_try_configure_snapd(const struct cli *cli, struct config *config);

/** Takes a snapshot of data that was just restored, and reports its name or the failure. Takes none unless the grid takes periodic ones, since scripts may
 *  then rely on which files exist. Also takes none if a node has the restored one, since retention would then delete that or another file that the user
 *  may want to try next. Returns true if the nodes have a snapshot of the data. Blocks. */
bool snapshot_take_after_restore(const struct cli *cli, const Mcomp__Snapshot__V1__Header *restored);

/** The node that --node names: its number, or "self" for the one that config_self() finds. Tells what is wrong: CLI_USAGE no such node, CLI_FAILED
 *  "self" cannot be told. */
MUST_CHECK enum cli_exit snapshot_pick_node(const struct cli *cli, const struct config *config, const char *text, uint32_t *node);

/** The time-out for each question, nanoseconds, 0 = none: that of --timeout, else the command's. */
uint64_t snapshot_timeout_ns(const struct cli *cli);

/** Bytes of the array in a second while chunks were collected; 0 when it cannot be told. */
uint64_t snapshot_rate(const Mcomp__Snapshot__V1__Header *header);

/** "idle", "freeze", "cut", "collect", "commit"; "unknown" for what this version does not know. */
const char *snapshot_phase_name(Mcomp__Snapshot__V1__RoundStatus__Phase phase);

/** All fields of a header. */
json_t *snapshot_header_json(const Mcomp__Snapshot__V1__Header *header);

/** What follows from the numbers of a round that runs. */
struct snapshot_estimate {
    uint64_t done, total, rate, left_ns; /* bytes of addresses; bytes per second; left_ns 0: cannot be told */
};

/** total: bytes of the grid. */
struct snapshot_estimate snapshot_estimate_of(const Mcomp__Snapshot__V1__RoundStatus *status, uint64_t total);

/** All that a snapshot process says of its rounds. */
json_t *snapshot_status_json(const struct config *config, const Mcomp__Snapshot__V1__RoundStatus *status);

/** Ask a node's snapshot process: the same and "state": "up"; or "state" and "error": what is wrong with it. null: the node has no
 *  snapshot_address. timeout_ns: 0 = none. Blocks; any thread. */
json_t *snapshot_ask_node(const struct config *config, uint32_t node, uint64_t timeout_ns);

#endif
