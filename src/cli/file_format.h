/* SPDX-License-Identifier: Apache-2.0 */
/** Recognizes file formats that must not be confused with the raw bytes of a region. */
#ifndef CLI_FILE_FORMAT_H
#define CLI_FILE_FORMAT_H

#include <stdbool.h>
#include <stddef.h>

#define FILE_FORMAT_HEAD_BYTES 512u /* The bytes from which a format is recognized. */

struct file_format {
    const char *description; /* For example, "a .npy file". */
    const char *magic, *suffix;
    const char *load_remedy, *save_remedy; /* How to read and write this format. */
    bool is_snapshot, has_no_header;
};

/** Returns the format of data that starts with these bytes, or NULL. */
const struct file_format *file_format_from_head(const void *head, size_t bytes);

/** Like file_format_from_head(), for the input of a command, which may also be compressed, a container, or a table of
 * text. `name` is that of the file. With `expects_numbers`, lines of text count as such a table whatever their name. */
const struct file_format *file_format_from_input(const char *name, const void *head, size_t bytes,
                                                 bool expects_numbers);

/** Returns the format that readers of an output file expect, or NULL. Goes by the file's name, and otherwise by its
 *  current contents. "-" is the file to which standard output is redirected. */
const struct file_format *file_format_from_output(const char *path);

#endif
