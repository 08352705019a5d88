/* SPDX-License-Identifier: Apache-2.0 */
/** The snapshot that a command was given: a file, or the name that one has on the grid. */
#ifndef CLI_SNAPSHOT_SNAPSHOT_ARGUMENT_H
#define CLI_SNAPSHOT_SNAPSHOT_ARGUMENT_H

#include <limits.h>

#include "cli/cli.h"
#include "cli/snapshot/snapshot_part.h"

#define NAMED_HELP "a snapshot file; or the name of one that a node has,\n'newest', or a time: @16:44:10, @-5min"

struct snapshot_argument {
    char path[PATH_MAX]; /* to read it by, until it is closed */
    char name[PATH_MAX]; /* for people */
    int fd;              /* owned; -1: the file was here */
    struct snapshot_ranges ranges; /* the addresses that the file holds, if it was fetched */
};

/** A file of that name wins. If there is none, and the text is "newest", how a snapshot is called, or a time behind an @ (past_time.h), it is fetched from the
 *  grid (file_fetch.h). Other texts are taken for the path of a file that is missing, which opening it will tell. Failures are told. Owns: on CLI_DONE the
 *  caller calls snapshot_argument_close(). */
MUST_CHECK enum cli_exit snapshot_argument_open(const struct cli *cli, const char *text, struct snapshot_argument *argument);

/** The same, but always from the grid. */
MUST_CHECK enum cli_exit snapshot_argument_open_remote(const struct cli *cli, const char *text, struct snapshot_argument *argument);

/** As snapshot_argument_open(), but fetches only what is needed to read `part`, or all if that is NULL, and opens *reader, which refuses addresses that were
 *  not fetched. Owns: on CLI_DONE the caller closes the reader, and then the argument. */
MUST_CHECK enum cli_exit snapshot_argument_open_reader(const struct cli *cli, const char *text, const struct snapshot_part *part,
                                                       struct snapshot_argument *argument, struct snapshot_reader **reader);

/** As cli_fail_err(), for an error in which the path may stand: people are told the name. */
enum cli_exit snapshot_argument_fail(const struct cli *cli, const struct snapshot_argument *argument, const struct err *err);

void snapshot_argument_close(struct snapshot_argument *argument);

#endif
