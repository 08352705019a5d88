/* SPDX-License-Identifier: Apache-2.0 */
/** The files of the page, which are in the program. */
#ifndef CLI_WEB_FILES_H
#define CLI_WEB_FILES_H

#include <stddef.h>

struct web_file {
    const char *path, *type; /* "/map.js", "text/javascript" */
    const char *text, *end;
};

/** NULL: there is none. */
const struct web_file *web_file_find(const char *path);

#endif
