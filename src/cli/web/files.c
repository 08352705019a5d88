/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/files.h"

#include <string.h>

/* Embeds a file with the assembler's .incbin directive. The build defines WEB_PAGE_FOLDER. */
#define EMBED_FILE(name, file)                                                \
    __asm__(".section .rodata\n"                                              \
            ".global web_" #name "_begin, web_" #name "_end\n"                \
            "web_" #name "_begin: .incbin \"" WEB_PAGE_FOLDER "/" file "\"\n" \
            "web_" #name "_end: .byte 0\n"                                    \
            ".previous\n");                                                   \
    extern const char web_##name##_begin[], web_##name##_end[];

EMBED_FILE(index, "index.html")
EMBED_FILE(style, "style.css")
EMBED_FILE(main, "main.js")
EMBED_FILE(grid, "grid.js")
EMBED_FILE(layout, "layout.js")
EMBED_FILE(changes, "changes.js")
EMBED_FILE(colours, "colours.js")
EMBED_FILE(machines, "machines.js")
EMBED_FILE(map, "map.js")
EMBED_FILE(memory, "memory.js")
EMBED_FILE(panel, "panel.js")
EMBED_FILE(snapshots, "snapshots.js")
EMBED_FILE(text, "text.js")
EMBED_FILE(time, "time.js")
EMBED_FILE(array, "array.js")
EMBED_FILE(heatmap, "heatmap.js")
EMBED_FILE(location, "location.js")
EMBED_FILE(locks, "locks.js")
EMBED_FILE(search, "search.js")
EMBED_FILE(summary, "summary.js")
EMBED_FILE(bytes, "bytes.js")
EMBED_FILE(clients, "clients.js")
EMBED_FILE(data, "data.js")
EMBED_FILE(health, "health.js")
EMBED_FILE(history, "history.js")
EMBED_FILE(overview, "overview.js")
EMBED_FILE(rows, "rows.js")
EMBED_FILE(dialogs, "dialogs.js")
EMBED_FILE(table_controls, "table_controls.js")
EMBED_FILE(restore_button, "restore_button.js")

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
    ENTRY(machines, "/machines.js", SCRIPT),
    ENTRY(map, "/map.js", SCRIPT),
    ENTRY(memory, "/memory.js", SCRIPT),
    ENTRY(panel, "/panel.js", SCRIPT),
    ENTRY(snapshots, "/snapshots.js", SCRIPT),
    ENTRY(text, "/text.js", SCRIPT),
    ENTRY(time, "/time.js", SCRIPT),
    ENTRY(array, "/array.js", SCRIPT),
    ENTRY(heatmap, "/heatmap.js", SCRIPT),
    ENTRY(location, "/location.js", SCRIPT),
    ENTRY(locks, "/locks.js", SCRIPT),
    ENTRY(search, "/search.js", SCRIPT),
    ENTRY(summary, "/summary.js", SCRIPT),
    ENTRY(bytes, "/bytes.js", SCRIPT),
    ENTRY(clients, "/clients.js", SCRIPT),
    ENTRY(data, "/data.js", SCRIPT),
    ENTRY(health, "/health.js", SCRIPT),
    ENTRY(history, "/history.js", SCRIPT),
    ENTRY(overview, "/overview.js", SCRIPT),
    ENTRY(rows, "/rows.js", SCRIPT),
    ENTRY(dialogs, "/dialogs.js", SCRIPT),
    ENTRY(table_controls, "/table_controls.js", SCRIPT),
    ENTRY(restore_button, "/restore_button.js", SCRIPT),
};

const struct web_file *web_file_find(const char *path)
{
    for (size_t i = 0; i < sizeof files / sizeof *files; i++)
        if (strcmp(files[i].path, path) == 0)
            return &files[i];
    return NULL;
}
