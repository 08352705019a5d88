/* SPDX-License-Identifier: Apache-2.0 */
/** Fetches a snapshot or point-in-time data from the snapshot processes into an unlinked file.
 *
 *  The functions block. They verify each chunk, and switch to another node if one fails or has a corrupt copy. */
#ifndef SNAPCLIENT_FETCH_H
#define SNAPCLIENT_FETCH_H

#include "snapclient/exchange.h"
#include "storage/snapshot/file.h"

#define FILE_FETCH_NEWEST "newest"

/** Pointers are borrowed. All callbacks get `arg`. */
struct fetch_options {
    const struct config *config;        /* Its node count must not change. */
    const struct exchange_proxy *proxy; /* May be NULL. */
    const char *directory;              /* Its file system holds the file. */
    uint64_t timeout_ns, max_age_ns;    /* As in struct download. */
    bool summary_only;                  /* No data is needed. See struct file_summary. */
    bool without_counts; /* With summary_only: do not rebuild all data of a point in time just to count its pages. */
    /** Sets the addresses to fetch first. `grid_bytes` covers all nodes, and `initial_bytes` those up to the region
     *  directory. NULL fetches everything. */
    void (*select_ranges)(const void *arg, uint64_t grid_bytes, uint64_t initial_bytes, struct snapshot_ranges *ranges);
    /** Required with select_ranges. `excerpt` has the addresses in *ranges. If more are needed, adds them and returns
     *  true. */
    bool (*extend_ranges)(const void *arg, struct snapshot_reader *excerpt, struct snapshot_ranges *ranges);
    void (*warn)(const void *arg, const char *text);
    /** Optional. Reports how many bytes of a phase are done. A NULL title ends the phase. */
    void (*report_progress)(void *arg, const char *title, uint64_t done, uint64_t total);
    void *arg;
};

/** The sizes of a snapshot of which only the header was fetched. All zero if a node could not report them, in which
 *  case all data was fetched. */
struct file_summary {
    uint64_t pages, chunks, bytes;
};

struct fetched_file {
    int fd; /* The caller closes it after a successful fetch. */
    /* The snapshot's name, once it is known. Point-in-time data is named like a snapshot of round 0. */
    char name[SNAPSHOT_NAME_BYTES];
    struct snapshot_ranges ranges; /* Address ranges that the file contains. */
    struct file_summary summary;
};

/** Fetches a snapshot by its name, its label, or FILE_FETCH_NEWEST.
 *  Errors: NOT_FOUND if no node has it; UNAVAILABLE or DEADLINE_EXCEEDED if a node is unreachable; FAILED_PRECONDITION
 *  if the newest snapshot is abandoned; DATA_LOSS; write errors. */
MUST_CHECK enum mcomp_status fetch_named(const struct fetch_options *options, const char *name,
                                         struct fetched_file *file, struct err *err);

/** Fetches the data of a time, in nanoseconds since 1970. `is_relative` says that it was computed from the present.
 *  Errors: those of fetch_named(); FAILED_PRECONDITION if the journals lack the time. */
MUST_CHECK enum mcomp_status fetch_past(const struct fetch_options *options, uint64_t time_ns, bool is_relative,
                                        struct fetched_file *file, struct err *err);

/** Sets *now_ns to the clock of the first node that reports it. Leaves it unchanged if none does. */
void fetch_read_grid_clock(const struct fetch_options *options, uint64_t *now_ns);

/** Formats a time such as "2026-02-03 10:11:12.345 UTC", and returns `buf`. */
#define SNAPSHOT_TIME_BYTES 40u
const char *snapshot_format_time(uint64_t utc_ns, char buf[SNAPSHOT_TIME_BYTES]);

#endif
