/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves a command's snapshot argument, which is either a local file or a snapshot stored on the grid. */
#ifndef CLI_SNAPSHOT_SNAPSHOT_ARGUMENT_H
#define CLI_SNAPSHOT_SNAPSHOT_ARGUMENT_H

#include <limits.h>

#include "cli/cli.h"
#include "cli/snapshot/file_fetch.h"
#include "cli/snapshot/snapshot_part.h"

#define SNAPSHOT_ARGUMENT_HELP \
    "a snapshot file, or - for standard input; or the\nname or label of one that a node has, 'newest',\nor a time: @16:44:10, @-5min"

struct snapshot_argument {
    char path[PATH_MAX];           /* Path for reading the snapshot. Valid until it is closed. */
    char name[PATH_MAX];           /* Display name. */
    int fd;                        /* The fetched file, owned, or -1 for a local file. */
    struct snapshot_ranges ranges; /* Address ranges that the file contains, if it was fetched. */
    struct file_summary summary;
    bool is_denied; /* With snapshot_part.has_fallback: the user may not fetch the label. No error was reported. */
};

/** Resolves `text`. An existing file takes precedence, but is refused if its name is also a label, "newest" or @TIME.
 * Otherwise "newest", a snapshot name, a label or @TIME (past_time.h) is fetched from the grid (file_fetch.h), and "-"
 * is the standard input. Anything else is treated as a path, which will fail when it is opened. Reports any error. On
 * CLI_DONE, the caller must call snapshot_argument_close(). */
MUST_CHECK enum cli_exit snapshot_argument_open(const struct cli *cli, const char *text,
                                                struct snapshot_argument *argument);

/** Like snapshot_argument_open(), but always fetches from the grid. For `max_age_ns`, see struct download. */
MUST_CHECK enum cli_exit snapshot_argument_open_remote(const struct cli *cli, const char *text, uint64_t max_age_ns,
                                                       struct snapshot_argument *argument);

/** Like snapshot_argument_open(), but fetches only what is needed to read `part` (everything if NULL), and opens
 *  *reader, which rejects addresses that were not fetched. On CLI_DONE, the caller must close the reader and then the
 *  argument. */
MUST_CHECK enum cli_exit snapshot_argument_open_reader(const struct cli *cli, const char *text,
                                                       const struct snapshot_part *part,
                                                       struct snapshot_argument *argument,
                                                       struct snapshot_reader **reader);

/** Like cli_fail_err(), but replaces the temporary path in the message with the snapshot's display name. */
enum cli_exit snapshot_argument_fail(const struct cli *cli, const struct snapshot_argument *argument,
                                     const struct err *err);

void snapshot_argument_close(struct snapshot_argument *argument);

#endif
