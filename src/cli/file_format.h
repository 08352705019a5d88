/* SPDX-License-Identifier: Apache-2.0 */
/** Recognizes file formats that must not be confused with the raw bytes of a region. */
#ifndef CLI_FILE_FORMAT_H
#define CLI_FILE_FORMAT_H

#include <stdbool.h>
#include <stddef.h>

#define FILE_FORMAT_HEAD_BYTES 8u /* The bytes from which a format is recognized. */

struct file_format {
    const char *description; /* For example, "a .npy file". */
    const char *magic, *suffix;
    const char *load_remedy, *save_remedy; /* How to read and write this format. */
    bool is_snapshot;
};

/** Returns the format of data that starts with these bytes, or NULL. */
const struct file_format *file_format_from_head(const void *head, size_t bytes);

/** Returns the format of a regular file from its current offset on, or NULL. */
const struct file_format *file_format_from_fd(int fd);

/** Returns the format that readers of an output file expect, or NULL. Goes by the file's name, and otherwise by its
 *  current contents. "-" is the file to which standard output is redirected. */
const struct file_format *file_format_from_output(const char *path);

#endif
