/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/files.h"

#include <string.h>

/* The assembler takes the file in. It is found in the folder that the build names. */
#define FILE_IN_PROGRAM(name, file)                                                                    \
    __asm__(".section .rodata\n"                                                                       \
            ".global web_" #name "_begin, web_" #name "_end\n"                                         \
            "web_" #name "_begin: .incbin \"" WEB_PAGE_FOLDER "/" file "\"\n"                          \
            "web_" #name "_end: .byte 0\n"                                                             \
            ".previous\n");                                                                            \
    extern const char web_##name##_begin[], web_##name##_end[];

FILE_IN_PROGRAM(index, "index.html")
FILE_IN_PROGRAM(style, "style.css")
FILE_IN_PROGRAM(main, "main.js")
FILE_IN_PROGRAM(grid, "grid.js")
FILE_IN_PROGRAM(layout, "layout.js")
FILE_IN_PROGRAM(changes, "changes.js")
FILE_IN_PROGRAM(colours, "colours.js")
FILE_IN_PROGRAM(map, "map.js")
FILE_IN_PROGRAM(memory, "memory.js")
FILE_IN_PROGRAM(panel, "panel.js")
FILE_IN_PROGRAM(snapshots, "snapshots.js")
FILE_IN_PROGRAM(text, "text.js")
FILE_IN_PROGRAM(time, "time.js")
FILE_IN_PROGRAM(bytes, "bytes.js")
FILE_IN_PROGRAM(clients, "clients.js")
FILE_IN_PROGRAM(data, "data.js")
FILE_IN_PROGRAM(health, "health.js")
FILE_IN_PROGRAM(history, "history.js")
FILE_IN_PROGRAM(overview, "overview.js")
FILE_IN_PROGRAM(rows, "rows.js")

#define ENTRY(name, path, type) {path, type, web_##name##_begin, web_##name##_end}
#define SCRIPT "text/javascript; charset=utf-8"

static const struct web_file files[] = {
    ENTRY(index, "/", "text/html; charset=utf-8"),
    ENTRY(style, "/style.css", "text/css; charset=utf-8"),
    ENTRY(main, "/main.js", SCRIPT),
    ENTRY(grid, "/grid.js", SCRIPT),
    ENTRY(layout, "/layout.js", SCRIPT),
    ENTRY(changes, "/changes.js", SCRIPT),
    ENTRY(colours, "/colours.js", SCRIPT),
    ENTRY(map, "/map.js", SCRIPT),
    ENTRY(memory, "/memory.js", SCRIPT),
    ENTRY(panel, "/panel.js", SCRIPT),
    ENTRY(snapshots, "/snapshots.js", SCRIPT),
    ENTRY(text, "/text.js", SCRIPT),
    ENTRY(time, "/time.js", SCRIPT),
    ENTRY(bytes, "/bytes.js", SCRIPT),
    ENTRY(clients, "/clients.js", SCRIPT),
    ENTRY(data, "/data.js", SCRIPT),
    ENTRY(health, "/health.js", SCRIPT),
    ENTRY(history, "/history.js", SCRIPT),
    ENTRY(overview, "/overview.js", SCRIPT),
    ENTRY(rows, "/rows.js", SCRIPT),
};

const struct web_file *web_file_find(const char *path)
{
    for (size_t i = 0; i < sizeof files / sizeof *files; i++)
        if (strcmp(files[i].path, path) == 0)
            return &files[i];
    return NULL;
}
