/* SPDX-License-Identifier: Apache-2.0 */
/** The page's HTML, CSS and JavaScript files, embedded in the executable. */
#ifndef CLI_WEB_FILES_H
#define CLI_WEB_FILES_H

#include <stddef.h>

struct web_file {
    const char *path, *type; /* URL path and MIME type, such as "/map.js" and "text/javascript" */
    const char *text, *end;
};

/** Returns the embedded file with this URL path, or NULL. */
const struct web_file *web_file_find(const char *path);

#endif
