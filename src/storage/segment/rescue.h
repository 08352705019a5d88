/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps the data of shared memory whose file was deleted while it was open, as systemd-logind does with RemoveIPC. */
#ifndef STORAGE_SEGMENT_RESCUE_H
#define STORAGE_SEGMENT_RESCUE_H

#include <stdbool.h>

/** Returns true if the open file has no name any more. Returns false if `fd` is negative. */
bool rescue_is_needed(int fd);

/** Returns false if rescue_file() would fail for a segment's file or its companions: /dev/shm is full or lacks a
 *  feature, or another file has taken the segment's `name`. */
bool rescue_is_possible(int fd, const char *name);

/** Moves the contents of such a file into a new one under its old `name`, which linkat(2) cannot restore. Needs
 *  little additional memory, and may leave only the first page in the old file. Nothing may change that meanwhile.
 *  Logs the result. */
void rescue_file(int fd, const char *name);

#endif
