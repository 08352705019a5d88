/* SPDX-License-Identifier: Apache-2.0 */
/** Files on the local side of load and save. */
#ifndef CLI_DATA_LOCAL_FILE_H
#define CLI_DATA_LOCAL_FILE_H

#include <limits.h>
#include <stdbool.h>
#include <stdint.h>

#include <sys/types.h>

#include "base/err.h"

/** A file that appears under its name when it is whole and on disk: a temporary file beside it, fsync, rename, fsync of the folder. An existing
 *  regular file is replaced and keeps its owner, group, permissions and access control list; where the system does not allow that, the new bytes
 *  are copied into it at the end. Of symbolic links, the file they lead to is made or replaced. Pipes, terminals, devices and descriptors
 *  (/dev/fd/3) are written directly. "-" is standard output. */
struct output_file {
    int fd;                   /* owned, -1 = closed; STDOUT_FILENO for "-" */
    bool direct;              /* no temporary file */
    bool exists;              /* there is a file to replace */
    bool in_place;            /* it must not be replaced by another, but gets new bytes */
    char path[PATH_MAX];      /* where it is to appear */
    char temporary[PATH_MAX];
};

/** Begin, which for a pipe takes until somebody reads it. Expected bytes are reserved on disk where the file system can do that, so that a full
 *  one is found before work begins. mode: permissions of a new file, of which the umask takes its part. Errors: those of the system calls, with the name.
 *  After a failure there is nothing to close. */
MUST_CHECK enum mcomp_status output_file_open(struct output_file *file, const char *path, uint64_t expected, mode_t mode, struct err *err);

/** Wait until what was written is on disk. It stays open, also on failure. */
MUST_CHECK enum mcomp_status output_file_sync(struct output_file *file, struct err *err);

/** Put it, synced, under its name, and close. On failure the temporary file is gone. */
MUST_CHECK enum mcomp_status output_file_commit(struct output_file *file, struct err *err);

/** Remove the temporary file, and close. */
void output_file_discard(struct output_file *file);

/** Creates or replaces a file with this text, by the steps above. */
MUST_CHECK enum mcomp_status output_file_write_text(const char *path, const char *text, mode_t mode, struct err *err);

/** Open for reading. *length: bytes from here to the end of a regular file or block device, else UINT64_MAX. "-" is standard input.
 *  Owns: on OK the caller closes *fd, unless it is STDIN_FILENO. Errors: those of the system calls; INVALID_ARGUMENT for a directory. */
MUST_CHECK enum mcomp_status input_file_open(const char *path, int *fd, uint64_t *length, struct err *err);

/** Close what input_file_open() gave. */
void input_file_close(int fd);

#endif
