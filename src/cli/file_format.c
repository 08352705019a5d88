/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/file_format.h"

#include <ctype.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/minmax.h"
#include "cli/data/npy_header.h"
#include "storage/snapshot/format.h"

#define RESTORE_REMEDY "use 'mcomp snapshot restore'"
#define UNPACK_REMEDY(program) "unpack it, as in '" program " -dc FILE | mcomp load --npy - NAME'"
#define CONVERT_REMEDY "read it with Python, write it with numpy.save(), and use 'mcomp load --npy'"
#define TEXT_BYTES_MIN 16u /* Fewer raw bytes may look like text by chance. */
#define FETCH_REMEDY "use 'mcomp snapshot fetch'"

static const struct file_format formats[] = {
    {"a .npy file", NPY_MAGIC, ".npy", "use 'mcomp load --npy' to load its array",
     "add --npy to save an array with its type and shape", false, false},
    {"a .npz or zip archive", "PK\3\4", ".npz",
     "load each array with 'unzip -p FILE KEY.npy | mcomp load --npy - NAME'",
     "save each array to a .npy file with --npy", false, false},
    {"a snapshot", FORMAT_MAGIC, ".mcsnap", RESTORE_REMEDY, FETCH_REMEDY, true, false},
    {"a differential snapshot", FORMAT_DIFFERENTIAL_MAGIC, ".mcdiff", RESTORE_REMEDY, FETCH_REMEDY, true, false},
};
#define FORMAT_COUNT (sizeof formats / sizeof *formats)

static const struct file_format pickle = {.description = "a pickle", .load_remedy = CONVERT_REMEDY};
static const struct file_format text = {.description = "text", .load_remedy = CONVERT_REMEDY, .has_no_header = true};

#define FORMAT(name, remedy) &(const struct file_format){.description = (name), .load_remedy = (remedy)}
#define SIGNATURE(offset, magic, format) {offset, sizeof(magic) - 1, magic, format}

/* These formats are only recognized in an input. A pickle's signature includes its first opcode, so that few arrays of
 * numbers have it by chance. */
static const struct {
    size_t offset, bytes;
    const char *magic;
    const struct file_format *format;
} signatures[] = {
    SIGNATURE(0, "\x1f\x8b\x08", FORMAT("a gzip file", UNPACK_REMEDY("gzip"))),
    SIGNATURE(0, "\x28\xb5\x2f\xfd", FORMAT("a zstd file", UNPACK_REMEDY("zstd"))),
    SIGNATURE(0, "\3757zXZ", FORMAT("an xz file", UNPACK_REMEDY("xz"))),
    SIGNATURE(0, "BZh9", FORMAT("a bzip2 file", UNPACK_REMEDY("bzip2"))),
    SIGNATURE(257, "ustar", FORMAT("a tar archive", "unpack it")),
    SIGNATURE(0, "\x89HDF\r\n", FORMAT("an HDF5 file", CONVERT_REMEDY)),
    SIGNATURE(0, "PAR1", FORMAT("a Parquet file", CONVERT_REMEDY)),
    SIGNATURE(4, "\0\0\0\0{\"", FORMAT("a safetensors file", CONVERT_REMEDY)),
    SIGNATURE(0, "cnumpy", &pickle),
    SIGNATURE(0, "\200\2cnumpy", &pickle),
    SIGNATURE(0, "\200\3cnumpy", &pickle),
    SIGNATURE(0, "\x80\x02\x8a\x0a", &pickle), /* of torch.save() before its zip format */
    SIGNATURE(0, "\x80\x04\x95", &pickle),
    SIGNATURE(0, "\x80\x05\x95", &pickle),
    SIGNATURE(0, "\xef\xbb\xbf", &text),
};

const struct file_format *file_format_from_head(const void *head, size_t bytes)
{
    for (size_t i = 0; i < FORMAT_COUNT; i++)
        if (bytes >= strlen(formats[i].magic) && memcmp(head, formats[i].magic, strlen(formats[i].magic)) == 0)
            return &formats[i];
    return NULL;
}

/** Returns true if the bytes are text with a digit, and with a comma or a line break. The text may be UTF-16 with a
 * byte order mark, and an eighth of its bytes may be outside ASCII, as in the names of columns. */
static bool is_table_of_text(const unsigned char *head, size_t bytes)
{
    if (bytes < TEXT_BYTES_MIN)
        return false;
    bool is_utf16 = memcmp(head, "\xff\xfe", 2) == 0 || memcmp(head, "\xfe\xff", 2) == 0;
    bool has_digit = false, has_separator = false;
    size_t end = MIN(bytes, FILE_FORMAT_HEAD_BYTES), others = 0;
    for (size_t i = is_utf16 ? 2 : 0; i < end; i++) {
        bool is_control = head[i] < ' ' && !isspace(head[i]);
        if (is_control && !is_utf16)
            return false;
        others += head[i] > '~' || (is_control && head[i] != 0);
        has_digit |= isdigit(head[i]) != 0;
        has_separator |= head[i] == ',' || head[i] == '\n';
    }
    return others <= end / 8 && has_digit && has_separator;
}

const struct file_format *file_format_from_input(const char *name, const void *head, size_t bytes, bool expects_numbers)
{
    const struct file_format *format = file_format_from_head(head, bytes);
    const char *suffix = strrchr(name, '.') ? strrchr(name, '.') : "";
    for (size_t i = 0; i < sizeof signatures / sizeof *signatures; i++)
        if (bytes >= signatures[i].offset + signatures[i].bytes &&
            memcmp((const char *)head + signatures[i].offset, signatures[i].magic, signatures[i].bytes) == 0)
            return signatures[i].format;
    if (format)
        return format;
    if (strcasecmp(suffix, ".pkl") == 0 || strcasecmp(suffix, ".pickle") == 0)
        return &pickle;
    return strcasecmp(suffix, ".csv") == 0 || strcasecmp(suffix, ".tsv") == 0 ||
                   (expects_numbers && is_table_of_text(head, bytes))
               ? &text
               : NULL;
}

static const struct file_format *file_format_from_fd(int fd)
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
