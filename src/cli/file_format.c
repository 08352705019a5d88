/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/file_format.h"

#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "cli/data/npy_header.h"
#include "storage/snapshot/format.h"

#define RESTORE_REMEDY "use 'mcomp snapshot restore'"
#define FETCH_REMEDY "use 'mcomp snapshot fetch'"

static const struct file_format formats[] = {
    {"a .npy file", NPY_MAGIC, ".npy", "use 'mcomp load --npy' to load its array",
     "add --npy to save an array with its type and shape", false},
    {"a .npz or zip archive", "PK\3\4", ".npz",
     "load each array with 'unzip -p FILE KEY.npy | mcomp load --npy - NAME'",
     "save each array to a .npy file with --npy", false},
    {"a snapshot", FORMAT_MAGIC, ".mcsnap", RESTORE_REMEDY, FETCH_REMEDY, true},
    {"a differential snapshot", FORMAT_DIFFERENTIAL_MAGIC, ".mcdiff", RESTORE_REMEDY, FETCH_REMEDY, true},
};
#define FORMAT_COUNT (sizeof formats / sizeof *formats)

const struct file_format *file_format_from_head(const void *head, size_t bytes)
{
    for (size_t i = 0; i < FORMAT_COUNT; i++)
        if (bytes >= strlen(formats[i].magic) && memcmp(head, formats[i].magic, strlen(formats[i].magic)) == 0)
            return &formats[i];
    return NULL;
}

const struct file_format *file_format_from_fd(int fd)
{
    char head[FILE_FORMAT_HEAD_BYTES];
    ssize_t bytes = pread(fd, head, sizeof head, lseek(fd, 0, SEEK_CUR));
    return bytes > 0 ? file_format_from_head(head, (size_t)bytes) : NULL;
}

const struct file_format *file_format_from_output(const char *path)
{
    char target[PATH_MAX];
    struct stat st;
    if (strcmp(path, "-") == 0)
        path = realpath("/proc/self/fd/1", target) ? target : "";
    const char *suffix = strrchr(path, '.');
    for (size_t i = 0; suffix && i < FORMAT_COUNT; i++)
        if (strcasecmp(suffix, formats[i].suffix) == 0)
            return &formats[i];
    int fd = stat(path, &st) == 0 && S_ISREG(st.st_mode) ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0)
        return NULL;
    const struct file_format *format = file_format_from_fd(fd);
    close(fd);
    return format;
}
