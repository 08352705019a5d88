/* SPDX-License-Identifier: Apache-2.0 */
#include "config/config.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

#include "base/file_permissions.h"
#include "config/addresses.h"
#include "config/file_status.h"
#include "config/first_nodes.h"
#include "config/internal.h"

#define DEFAULT_PATH "mcomp.cfg"
#define SYSTEM_PATH "/etc/mcomp/mcomp.cfg"

void config_free(struct config *config)
{
    for (size_t i = 0; i < config->users; i++)
        users_free_one(&config->user[i]);
    free(config->user);
    free(config->node);
    free(config->growth);
    config_address_table_release(config->address_table);
    memset(config, 0, sizeof *config);
}

bool config_security_file(const char *path, uint32_t node, char out[CONFIG_PATH_BYTES])
{
    size_t used = 0;
    while (*path && used < CONFIG_PATH_BYTES) {
        bool number = path[0] == '%' && path[1] == 'n';
        int n = number ? snprintf(out + used, CONFIG_PATH_BYTES - used, "%u", node) : snprintf(out + used, CONFIG_PATH_BYTES - used, "%c", *path);
        used += (size_t)n;
        path += number ? 2 : 1;
    }
    return used < CONFIG_PATH_BYTES;
}

/** Returns true only if the path certainly does not exist. A dangling symbolic link, or a file in an inaccessible directory, is not missing. */
static bool is_missing(const char *path)
{
    struct stat info;
    return lstat(path, &info) != 0 && errno == ENOENT;
}

bool config_is_absent(void)
{
    const char *path = getenv("MCOMP_CONFIG");
    return !(path && *path) && is_missing(DEFAULT_PATH) && is_missing(SYSTEM_PATH);
}

const char *config_default_path(void)
{
    const char *path = getenv("MCOMP_CONFIG");
    if (path && *path)
        return path;
    return access(DEFAULT_PATH, F_OK) != 0 && !is_missing(SYSTEM_PATH) ? SYSTEM_PATH : DEFAULT_PATH;
}

/** What a file is read for. */
struct purpose {
    enum check_for reader;
    FILE *problems; /* may be NULL */
    uint32_t nodes; /* if not 0, added nodes from this number on are ignored */
};

/** The three steps of internal.h. */
static enum mcomp_status parse(struct config *config, const char *text, size_t bytes, const struct purpose *purpose, struct problems *problems,
                               struct err *err)
{
    struct reading reading;
    enum mcomp_status status = parser_read(text, bytes, &reading, problems, err);
    if (status != MCOMP_OK)
        return status;
    status = check_settings(config, &reading, purpose->reader, problems, err);
    bool sound = status == MCOMP_OK && problems->count == 0;
    if (sound && purpose->nodes >= config->nodes && purpose->nodes < config_listed_nodes(config))
        atomic_store(&config->growth->listed, purpose->nodes);
    if (sound && purpose->reader != CHECK_FOR_CLIENT)
        print_hashes(config, &reading);
    reading_free(&reading);
    return status;
}

static enum mcomp_status parse_or_tell(struct config *config, const char *name, const char *text, size_t bytes, const struct purpose *purpose,
                                       struct err *err)
{
    memset(config, 0, sizeof *config);
    if (strlen(name) >= sizeof config->path)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%.64s...: the path is too long: at most %zu bytes", name, sizeof config->path - 1);
    if (bytes > CONFIG_FILE_BYTES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: larger than %u bytes: is this a mcomp.cfg?", name, CONFIG_FILE_BYTES_MAX);
    memcpy(config->path, name, strlen(name) + 1);
    struct problems found = {0};
    enum mcomp_status status = parse(config, text, bytes, purpose, &found, err);
    if (status == MCOMP_OK)
        status = problems_report(&found, name, purpose->problems, err);
    else
        err_wrap(err, status, "%s", name);
    problems_free(&found);
    if (status != MCOMP_OK)
        config_free(config);
    return status;
}

enum mcomp_status config_parse(struct config *config, const char *name, const char *text, size_t bytes, FILE *problems, struct err *err)
{
    return parse_or_tell(config, name, text, bytes, &(struct purpose){.problems = problems}, err);
}

enum mcomp_status config_parse_client(struct config *config, const char *name, const char *text, size_t bytes, struct err *err)
{
    return parse_or_tell(config, name, text, bytes, &(struct purpose){.reader = CHECK_FOR_CLIENT}, err);
}

/** All of the file, but not more than CONFIG_FILE_BYTES_MAX + 1 bytes, which tell that it is too large. */
static enum mcomp_status read_all(int fd, const char *path, char *text, size_t *bytes, struct err *err)
{
    *bytes = 0;
    while (*bytes <= CONFIG_FILE_BYTES_MAX) {
        ssize_t n = read(fd, text + *bytes, CONFIG_FILE_BYTES_MAX + 1 - *bytes);
        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return err_sys(err, errno, "%s: cannot read the configuration", path);
        if (n == 0)
            break;
        *bytes += (size_t)n;
    }
    return MCOMP_OK;
}

/** usual: nobody named the file. */
static enum mcomp_status tell_unopened(const char *path, bool usual, int reason, struct err *err)
{
    enum mcomp_status status = err_path(err, reason, path, "%s: cannot open the configuration", path);
    struct err why = *err;
    const char *named = getenv("MCOMP_CONFIG");
    if (reason == ENOENT && usual && !(named && *named))
        err_set(err, status,
                "%s: looked at $MCOMP_CONFIG (not set), ./" DEFAULT_PATH " and " SYSTEM_PATH ": name an existing file with --config or MCOMP_CONFIG",
                why.text);
    else if (reason == ENOENT)
        err_set(err, status, "%s: name an existing file with --config or MCOMP_CONFIG%s", why.text, usual ? ", which names this one" : "");
    err->sys_errno = reason;
    return status;
}

/** If the directory has a name like "mcomp.cfg", opens the file of the same name in it. Otherwise returns -1 with errno set to ENOENT.
 *
 *  This lets a container mount the file's directory in place of the file: a mounted file goes stale when an editor replaces it on the host. */
static int open_in_mounted_directory(int directory_fd, const char *path)
{
    const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path, *suffix = strrchr(name, '.');
    errno = ENOENT;
    return suffix && strcmp(suffix, ".cfg") == 0 ? openat(directory_fd, name, O_RDONLY | O_CLOEXEC | O_NOCTTY) : -1;
}

bool config_stat(const char *path, struct stat *info)
{
    if (stat(path, info) != 0)
        return false;
    if (!S_ISDIR(info->st_mode))
        return true;
    int directory_fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (directory_fd < 0)
        return false;
    const char *slash = strrchr(path, '/');
    bool is_found = fstatat(directory_fd, slash ? slash + 1 : path, info, 0) == 0;
    close(directory_fd);
    return is_found;
}

#define FIFO_TIMEOUT_MS 3000

/** Fails and closes the FIFO if it is a named one that stays empty, since it may have no writer. */
static enum mcomp_status await_writer(const char *path, int fd, struct err *err)
{
    struct statfs system;
    int ready;
    if (fstatfs(fd, &system) != 0 || system.f_type == PIPEFS_MAGIC)
        return MCOMP_OK;
    do
        ready = poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, FIFO_TIMEOUT_MS);
    while (ready < 0 && errno == EINTR);
    if (ready > 0)
        return MCOMP_OK;
    close(fd);
    return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: is a FIFO to which nothing is written: use a regular file", path);
}

static enum mcomp_status open_file(const char *path, bool usual, int *fd, struct err *err)
{
    do {
        *fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    } while (*fd < 0 && errno == EINTR);
    if (*fd < 0)
        return tell_unopened(path, usual, errno, err);
    struct stat stat;
    (void)fcntl(*fd, F_SETFL, 0); /* only open() must not block */
    if (fstat(*fd, &stat) != 0)
        return MCOMP_OK;
    if (!S_ISDIR(stat.st_mode))
        return S_ISFIFO(stat.st_mode) ? await_writer(path, *fd, err) : MCOMP_OK;
    int directory_fd = *fd;
    *fd = open_in_mounted_directory(directory_fd, path);
    int reason = errno;
    close(directory_fd);
    if (*fd < 0 && reason == ENOENT)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: is a directory: name the file, such as %s/mcomp.cfg", path, path);
    return *fd < 0 ? tell_unopened(path, usual, reason, err) : MCOMP_OK;
}

/** What came from a pipe, for config_read_pipes_once(), or from config_keep(). */
static struct {
    bool wanted;
    char *path, *text; /* owned */
    size_t bytes;
} kept;

void config_read_pipes_once(void)
{
    kept.wanted = true;
}

enum mcomp_status config_keep(const char *path, const char *text, struct err *err)
{
    free(kept.path);
    free(kept.text);
    kept.path = strdup(path);
    kept.text = strdup(text);
    kept.bytes = strlen(text);
    return kept.path && kept.text ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

static void keep(const char *path, int fd, const char *text, size_t bytes)
{
    struct stat stat;
    if (!kept.wanted || kept.path || fstat(fd, &stat) != 0 || S_ISREG(stat.st_mode))
        return;
    char *copy = malloc(bytes + 1);
    if (!copy)
        return;
    memcpy(copy, text, bytes);
    kept.path = strdup(path);
    kept.text = copy;
    kept.bytes = bytes;
}

/** text: room for CONFIG_FILE_BYTES_MAX + 1 bytes. usual: nobody named the file. */
static enum mcomp_status read_file(const char *path, bool usual, char *text, size_t *bytes, struct err *err)
{
    int fd;
    if (kept.path && strcmp(path, kept.path) == 0) {
        memcpy(text, kept.text, kept.bytes);
        *bytes = kept.bytes;
        return MCOMP_OK;
    }
    enum mcomp_status status = open_file(path, usual, &fd, err);
    if (status != MCOMP_OK)
        return status;
    status = read_all(fd, path, text, bytes, err);
    if (status == MCOMP_OK)
        keep(path, fd, text, *bytes);
    close(fd);
    return status;
}

static enum mcomp_status load(struct config *config, const char *path, const struct purpose *purpose, struct err *err)
{
    struct err own;
    struct err *reason = err ? err : &own;
    size_t bytes = 0;
    bool usual = !path;
    path = path ? path : config_default_path();
    memset(config, 0, sizeof *config);
    char *text = malloc(CONFIG_FILE_BYTES_MAX + 1);
    enum mcomp_status status = text ? read_file(path, usual, text, &bytes, reason) : err_sys(reason, ENOMEM, "%s", path);
    bool parsed = status == MCOMP_OK && bytes <= CONFIG_FILE_BYTES_MAX;
    if (status == MCOMP_OK)
        status = parse_or_tell(config, path, text, bytes, purpose, reason);
    if (status != MCOMP_OK && !parsed && purpose->problems)
        fprintf(purpose->problems, "%s\n", reason->text);
    free(text);
    return status;
}

enum mcomp_status config_load(struct config *config, const char *path, FILE *problems, struct err *err)
{
    return load(config, path, &(struct purpose){.problems = problems}, err);
}

enum mcomp_status config_load_again(struct config *config, const char *path, struct err *err)
{
    struct stat info;
    struct err own;
    if (!config_stat(path, &info) || S_ISREG(info.st_mode))
        return config_load(config, path, NULL, err);
    memset(config, 0, sizeof *config);
    return err_set(err ? err : &own, MCOMP_FAILED_PRECONDITION, "%s cannot be read again, because it is not a regular file: use one, or restart", path);
}

enum mcomp_status config_load_from(struct config *config, const char *path, const char *source, FILE *copy, struct err *err)
{
    size_t bytes = 0;
    memset(config, 0, sizeof *config);
    char *text = malloc(CONFIG_FILE_BYTES_MAX + 1);
    if (!text)
        return err_sys(err, ENOMEM, "%s", path);
    enum mcomp_status status = read_file(source, false, text, &bytes, err);
    if (status == MCOMP_OK && copy && (fwrite(text, 1, bytes, copy) != bytes || fflush(copy) != 0))
        status = err_sys(err, errno, "cannot keep a copy of %s", path);
    if (status == MCOMP_OK)
        status = config_parse(config, path, text, bytes, NULL, err);
    free(text);
    return status;
}

enum mcomp_status config_load_first_nodes(struct config *config, const char *path, uint32_t nodes, struct err *err)
{
    return load(config, path, &(struct purpose){.nodes = nodes}, err);
}

enum mcomp_status config_load_strictly(struct config *config, const char *path, FILE *problems, struct err *err)
{
    return load(config, path, &(struct purpose){.reader = CHECK_FOR_AUTHOR, .problems = problems}, err);
}

enum mcomp_status config_load_client(struct config *config, const char *path, struct err *err)
{
    return load(config, path, &(struct purpose){.reader = CHECK_FOR_CLIENT}, err);
}
