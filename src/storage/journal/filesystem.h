/* SPDX-License-Identifier: Apache-2.0 */
/** Properties of the file system that holds a journal. A journal needs two things from it: that synced data survives a
 *  power cut, and that a write to allocated space cannot fail for lack of space. */
#ifndef STORAGE_JOURNAL_FILESYSTEM_H
#define STORAGE_JOURNAL_FILESYSTEM_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/stat.h>

struct journal;

/** Identifies the last block of a sync, so that a file elsewhere can record how far the journal has been. */
struct journal_sync_point {
    uint64_t id;       /* ID of the journal. */
    uint64_t position; /* Position after the block's records. */
    uint64_t offset;   /* Offset of the block in the file. */
};

/** Gets the point of the last sync. Returns false if there is none, or a replay would stop before it. */
bool journal_get_sync_point(const struct journal *journal, struct journal_sync_point *point);

/** Returns true if the point belongs to this journal, but its block has never been written to this file. A damaged
 *  block counts as written if its header is still recognizable. Reads at most one page. */
bool journal_lacks_sync_point(const struct journal *journal, const struct journal_sync_point *point);

/** Calls fstat(2) on the journal's file. Returns false on failure. */
bool journal_stat(const struct journal *journal, struct stat *file);

/** Returns true if `directory`, or its nearest existing ancestor, is on tmpfs or ramfs. */
bool journal_filesystem_is_volatile(const char *directory);

/** Returns a static text that describes a risk of keeping the existing file `name` in `directory`, with the remedy, or
 *  NULL if none is known. */
const char *journal_filesystem_warning(const char *directory, const char *name);

/** Makes btrfs overwrite the file in place, so that its allocation lasts beyond the first write. The file must be
 *  empty. Does nothing on other file systems. */
void journal_filesystem_disable_cow(int fd);

#endif
