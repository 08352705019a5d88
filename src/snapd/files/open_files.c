/* SPDX-License-Identifier: Apache-2.0 */
/** The snapshot files that are open for clients and other nodes. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "snapd/files/copying.h"

#define IDLE_NS 60000000000ull /* idle time after which an open file is closed */

char *files_path(const struct files *files, const char *name)
{
    char *path;
    return asprintf(&path, "%s/%s", files->config->snapshot.directory, name) < 0 ? NULL : path;
}

void files_close_snapshot(struct open_file *file)
{
    snapshot_reader_close(file->reader);
    *file = (struct open_file){0};
}

/** Closes the files that are not being transferred, since they may be deleted ones that hold disk space. Returns a free
 *  slot, if necessary the least recently used one. */
static struct open_file *free_slot(struct files *files)
{
    struct open_file *oldest = files->open_file;
    for (struct open_file *file = files->open_file; file < files->open_file + OPEN_FILES_MAX; file++) {
        if (!file->is_in_transfer)
            files_close_snapshot(file);
        if (file->used_ns < oldest->used_ns)
            oldest = file;
    }
    files_close_snapshot(oldest);
    return oldest;
}

enum mcomp_status files_open_snapshot(struct files *files, const char *name, struct open_file **out, struct err *err)
{
    struct open_file *file = files->open_file, *end = file + OPEN_FILES_MAX;
    struct stat st = {0};
    enum mcomp_status code = MCOMP_OK;
    char *path = files_path(files, name);
    if (!path)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    bool exists = snapshot_stat(path, &st);
    while (file < end && !(file->reader && strcmp(file->name, name) == 0))
        file++;
    if (file < end && exists && file->inode != st.st_ino) { /* a damaged file was replaced */
        files_close_snapshot(file);
        file = end;
    }
    if (file == end) {
        file = free_slot(files);
        code = snapshot_reader_open(&file->reader, path, err);
    }
    free(path);
    if (code != MCOMP_OK)
        return code;
    snprintf(file->name, sizeof file->name, "%s", name);
    file->inode = exists ? st.st_ino : file->inode;
    file->used_ns = clock_mono_ns();
    *out = file;
    return MCOMP_OK;
}

uint64_t files_close_idle(struct files *files, uint64_t now_ns)
{
    uint64_t next_ns = UINT64_MAX;
    for (struct open_file *file = files->open_file; file < files->open_file + OPEN_FILES_MAX; file++) {
        if (now_ns >= file->used_ns + IDLE_NS)
            files_close_snapshot(file);
        else if (file->reader && file->used_ns + IDLE_NS < next_ns)
            next_ns = file->used_ns + IDLE_NS;
    }
    return next_ns;
}
