/* SPDX-License-Identifier: Apache-2.0 */
#include "server/join/count_file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/file_permissions.h"
#include "base/log.h"
#include "base/minmax.h"

#define NAME_BYTES (GRID_NAME_BYTES_MAX + 32u)
#define PATH_BYTES (CONFIG_PATH_BYTES + NAME_BYTES)
#define TEXT_BYTES 160u

static const char *format_name(char name[NAME_BYTES], const struct config *config, uint32_t node, bool second)
{
    snprintf(name, NAME_BYTES, "%s.%" PRIu32 "%s.nodes", config->grid, node, second ? ".second" : "");
    return name;
}

/** Formats the file's text, and returns its length. */
static size_t format_text(char text[TEXT_BYTES], const struct count_file *contents)
{
    size_t body = (size_t)snprintf(text, TEXT_BYTES,
                                   "mcomp nodes 1\ninitial %" PRIu32 "\ncount %" PRIu32 "\njoined %" PRIu64 "\n",
                                   contents->initial_nodes, contents->count, contents->joined_ns);
    return body + (size_t)snprintf(text + body, TEXT_BYTES - body, "crc32c %08" PRIx32 "\n", crc32c(0, text, body));
}

static uint64_t find_number(const char *text, const char *key)
{
    const char *at = strstr(text, key);
    return at ? strtoull(at + strlen(key), NULL, 10) : 0;
}

static enum count_file_status read_copy(const char *directory, const char *name, struct count_file *contents)
{
    char path[PATH_BYTES], text[TEXT_BYTES] = "", expected[TEXT_BYTES];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    *contents = (struct count_file){0};
    int fd = open(path, O_RDONLY | O_NONBLOCK | O_CLOEXEC);
    if (fd < 0 && access(path, F_OK) != 0)
        return COUNT_FILE_NONE;
    ssize_t bytes = fd < 0 ? -1 : read(fd, text, sizeof text - 1);
    if (fd >= 0)
        close(fd);
    const struct count_file found = {(uint32_t)find_number(text, "\ninitial "), (uint32_t)find_number(text, "\ncount "),
                                     find_number(text, "\njoined ")};
    if (bytes != (ssize_t)format_text(expected, &found) || strcmp(text, expected) != 0 ||
        found.count > GRID_NODES_MAX) {
        log_line(LOG_WARN, "join", "read", "", "%s is damaged or unreadable: the node count must come from elsewhere",
                 path);
        return COUNT_FILE_DAMAGED;
    }
    *contents = found;
    return COUNT_FILE_VALID;
}

enum count_file_status count_file_read(const struct config *config, uint32_t node, bool second,
                                       struct count_file *contents)
{
    char name[NAME_BYTES];
    struct count_file copy;
    enum count_file_status status = read_copy(config->state, format_name(name, config, node, second), contents);
    enum count_file_status copy_status = read_copy(config->journal.directory, name, &copy);
    if (copy.count > contents->count)
        *contents = copy;
    return MAX(copy_status, status);
}

enum mcomp_status count_file_write(const struct config *config, uint32_t node, bool second,
                                   const struct count_file *contents, struct err *err)
{
    char name[NAME_BYTES], text[TEXT_BYTES];
    size_t bytes = format_text(text, contents);
    enum mcomp_status code =
        durable_file_write(config->state, format_name(name, config, node, second), text, bytes, err);
    if (code == MCOMP_OK && config->journal.mode != CONFIG_JOURNAL_OFF)
        code = durable_file_write(config->journal.directory, name, text, bytes, err);
    return code;
}

static enum mcomp_status remove_copy(const char *directory, const char *name, struct err *err)
{
    char path[PATH_BYTES];
    snprintf(path, sizeof path, "%s/%s", directory, name);
    if (access(path, F_OK) != 0)
        return MCOMP_OK;
    return unlink(path) == 0 && durable_file_sync_directory(directory)
               ? MCOMP_OK
               : err_path(err, errno, path, "cannot remove %s", path);
}

enum mcomp_status count_file_remove(const struct config *config, uint32_t node, bool second, struct err *err)
{
    char name[NAME_BYTES];
    enum mcomp_status code = remove_copy(config->journal.directory, format_name(name, config, node, second), err);
    return code == MCOMP_OK ? remove_copy(config->state, name, err) : code;
}
