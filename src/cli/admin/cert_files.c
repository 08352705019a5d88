/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/cert_files.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/durable_file.h"
#include "base/file_permissions.h"
#include "cli/output/out.h"

#define KEY_MODE 0600
#define CERT_MODE 0644
#define DIRECTORY_MODE 0755

/* ---- paths ---- */

static enum mcomp_status fail_path_too_long(struct err *err)
{
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "the path of a certificate is longer than %u bytes: give it a shorter one in the section security",
                   CONFIG_PATH_BYTES - 1);
}

/** Returns the length of the path's directory part, including the trailing slash. */
static int dirname_length(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash ? (int)(slash + 1 - path) : 0;
}

enum mcomp_status cert_files_ca_paths(const struct config *config, struct cert_paths *paths, struct err *err)
{
    const char *ca = config->security.ca, *dot = strrchr(ca + dirname_length(ca), '.');
    int stem = dot ? (int)(dot - ca) : (int)strlen(ca);
    snprintf(paths->cert, sizeof paths->cert, "%s", ca);
    int n = snprintf(paths->key, sizeof paths->key, "%.*s.key", stem, ca);
    if (strcmp(paths->key, ca) == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "security.ca = \"%s\" is to hold a certificate, and its name is that of a key: write ca.crt",
                       ca);
    return (size_t)n < sizeof paths->key ? MCOMP_OK : fail_path_too_long(err);
}

enum mcomp_status cert_files_identity_paths(const struct config *config, const struct identity *identity,
                                            struct cert_paths *paths, struct err *err)
{
    if (identity->role == IDENTITY_NODE)
        return config_security_file(config->security.cert, identity->node, paths->cert) &&
                       config_security_file(config->security.key, identity->node, paths->key)
                   ? MCOMP_OK
                   : fail_path_too_long(err);
    const char *role = identity->role == IDENTITY_ADMIN ? "admin" : "user";
    int dir = dirname_length(config->security.ca);
    int cert =
        snprintf(paths->cert, sizeof paths->cert, "%.*s%s-%s.crt", dir, config->security.ca, role, identity->name);
    int key = snprintf(paths->key, sizeof paths->key, "%.*s%s-%s.key", dir, config->security.ca, role, identity->name);
    return (size_t)cert < sizeof paths->cert && (size_t)key < sizeof paths->key ? MCOMP_OK : fail_path_too_long(err);
}

enum mcomp_status cert_files_default_paths(const char *grid, struct cert_paths *paths, struct err *err)
{
    const char *dir = getenv("XDG_CONFIG_HOME"), *home = getenv("HOME");
    bool given = dir && *dir;
    if (!given && !(home && *home))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "HOME is not set, so there is no directory for your own certificate: omit --mine");
    const char *base = given ? dir : home, *below = given ? "" : "/.config";
    int cert = snprintf(paths->cert, sizeof paths->cert, "%s%s/mcomp/%s.crt", base, below, grid);
    int key = snprintf(paths->key, sizeof paths->key, "%s%s/mcomp/%s.key", base, below, grid);
    return (size_t)cert < sizeof paths->cert && (size_t)key < sizeof paths->key ? MCOMP_OK : fail_path_too_long(err);
}

static bool locate_node(const struct config *config, uint32_t node, struct cert_paths *paths)
{
    return cert_files_identity_paths(config, &(struct identity){.role = IDENTITY_NODE, .node = node}, paths, NULL) ==
           MCOMP_OK;
}

bool cert_files_find_node_certificate(const struct config *config, struct tls_context_files *files)
{
    struct cert_paths paths;
    struct certificate_info info;
    bool is_found = false;
    if (cert_files_ca_paths(config, &paths, NULL) != MCOMP_OK || access(paths.key, F_OK) == 0)
        return false;
    for (uint32_t node = 0; node < config_listed_nodes(config); node++) {
        if (!locate_node(config, node, &paths) || access(paths.key, R_OK) != 0 ||
            certificate_inspect(paths.cert, files->ca, config->grid, &info, NULL) != MCOMP_OK)
            continue;
        memcpy(files->cert, paths.cert, sizeof files->cert);
        memcpy(files->key, paths.key, sizeof files->key);
        is_found = true;
        if (!info.problem[0] && identity_check_revoked(&info.identity, config->security.revoked, NULL) == MCOMP_OK)
            break;
    }
    return is_found;
}

/** Returns true if the file with the formatted name exists in the configuration's directory. */
static bool PRINTF_LIKE(2, 3) exists_beside(const struct config *config, const char *format, ...)
{
    char path[2 * CONFIG_PATH_BYTES];
    int used = snprintf(path, sizeof path, "%.*s", dirname_length(config->path), config->path);
    va_list args;
    va_start(args, format);
    vsnprintf(path + used, sizeof path - (size_t)used, format, args);
    va_end(args);
    return access(path, F_OK) == 0;
}

enum mcomp_status cert_files_check_lost_ca(const struct config *config, struct err *err)
{
    struct cert_paths paths;
    bool had_ca = false;
    if (access(config->security.ca, F_OK) == 0 || errno != ENOENT)
        return MCOMP_OK;
    for (uint32_t node = 0; node < config_listed_nodes(config); node++)
        had_ca |= (locate_node(config, node, &paths) && access(paths.cert, F_OK) == 0) ||
                  exists_beside(config, "machines/%s/tls/ca.crt", config->node[node].address.host);
    for (size_t i = 0; i < config->users; i++)
        had_ca |= exists_beside(config, "users/%s/ca.crt", config->user[i].name);
    if (!had_ca)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "%s is missing, but the grid already has certificates: put it back, or invalidate them all with "
                   "'mcomp cert init --replace'",
                   config->security.ca);
}

uint32_t cert_files_daemon_uid(const struct config *config)
{
    struct stat dir;
    return stat(config->state, &dir) == 0 && dir.st_uid != 0 ? dir.st_uid : UINT32_MAX;
}

/* ---- writing ---- */

/** A temporary file that will be renamed to `path`. */
struct temp_file {
    const char *path;
    char temporary[CONFIG_PATH_BYTES + 32];
    bool written;
};

static enum mcomp_status create_parent_directories(const char *path, struct err *err)
{
    char dir[CONFIG_PATH_BYTES];
    snprintf(dir, sizeof dir, "%s", path);
    for (char *slash = strchr(dir + 1, '/'); slash; slash = strchr(slash + 1, '/')) {
        *slash = 0;
        if (mkdir(dir, DIRECTORY_MODE) != 0 && errno != EEXIST)
            return err_path(err, errno, dir, "cannot create the directory %s", dir);
        *slash = '/';
    }
    return MCOMP_OK;
}

/** If running as root, gives the file the owner of the file that it replaces, or else `owner`. Returns false on
 *  error. */
static bool set_owner(int fd, const char *path, uint32_t owner)
{
    struct stat old;
    if (geteuid() != 0)
        return true;
    if (stat(path, &old) == 0)
        return fchown(fd, old.st_uid, old.st_gid) == 0;
    return owner == UINT32_MAX || fchown(fd, owner, (gid_t)-1) == 0;
}

static enum mcomp_status write_temp_file(struct temp_file *temp_file, const struct pem_buffer *pem, mode_t mode,
                                         uint32_t owner, struct err *err)
{
    enum mcomp_status code = create_parent_directories(temp_file->path, err);
    if (code != MCOMP_OK)
        return code;
    snprintf(temp_file->temporary, sizeof temp_file->temporary, "%s.XXXXXX", temp_file->path);
    int fd = mkostemp(temp_file->temporary, O_CLOEXEC); /* Created with mode 0600, so the key is never exposed. */
    if (fd < 0)
        return err_path(err, errno, temp_file->path, "cannot create a file next to %s", temp_file->path);
    temp_file->written = true;
    int reason = out_write_all(fd, pem->text, pem->bytes);
    if (reason == 0 && !(set_owner(fd, temp_file->path, owner) && fchmod(fd, mode) == 0 && fsync(fd) == 0))
        reason = errno;
    close(fd);
    return reason == 0 ? MCOMP_OK : err_sys(err, reason, "cannot write %s", temp_file->path);
}

static enum mcomp_status publish_temp_file(struct temp_file *temp_file, bool replace, struct err *err)
{
    enum durable_result result = durable_file_publish(temp_file->temporary, temp_file->path, replace);
    temp_file->written = result == DURABLE_NOT_RENAMED;
    if (result == DURABLE_NOT_RENAMED && errno == EEXIST)
        return err_set(err, MCOMP_ALREADY_EXISTS, "%s is there already", temp_file->path);
    return result == DURABLE_OK ? MCOMP_OK
                                : err_path(err, errno, temp_file->path, "cannot give %s its name", temp_file->path);
}

static enum mcomp_status refuse_existing(const char *path, struct err *err)
{
    struct stat info;
    return lstat(path, &info) == 0 ? err_set(err, MCOMP_ALREADY_EXISTS, "%s is there already", path) : MCOMP_OK;
}

enum mcomp_status cert_files_write(const struct cert_paths *paths, const struct pem_buffer *cert,
                                   const struct pem_buffer *key, bool replace, uint32_t owner, struct err *err)
{
    struct temp_file certificate = {.path = paths->cert}, secret = {.path = paths->key};
    enum mcomp_status code = replace ? MCOMP_OK : refuse_existing(paths->cert, err);
    if (code == MCOMP_OK && key && !replace)
        code = refuse_existing(paths->key, err);
    if (code == MCOMP_OK && key)
        code = write_temp_file(&secret, key, KEY_MODE, owner, err);
    if (code == MCOMP_OK)
        code = write_temp_file(&certificate, cert, CERT_MODE, owner, err);
    if (code == MCOMP_OK && key)
        code = publish_temp_file(&secret, replace, err);
    if (code == MCOMP_OK) {
        code = publish_temp_file(&certificate, replace, err);
        if (code != MCOMP_OK && key && !replace)
            unlink(paths->key); /* We created the key, and it is useless without its certificate. */
    }
    if (certificate.written)
        unlink(certificate.temporary);
    if (secret.written)
        unlink(secret.temporary);
    return code;
}

/* ---- searching ---- */

struct cert_search {
    const struct config *config;
    struct cert_file *found; /* Owned. */
    size_t count, capacity;
};

/** Adds the certificate at `path` to the results, unless it is a duplicate or unreadable. Returns false if out of
 *  memory. */
static bool add_certificate(struct cert_search *search, const char *path)
{
    for (size_t i = 0; i < search->count; i++) {
        if (strcmp(search->found[i].path, path) == 0)
            return true;
    }
    if (search->count == search->capacity) {
        size_t more = search->capacity ? 2 * search->capacity : 16;
        struct cert_file *bigger = realloc(search->found, more * sizeof *bigger);
        if (!bigger)
            return false;
        search->found = bigger;
        search->capacity = more;
    }
    struct cert_file *cert_file = &search->found[search->count];
    if ((size_t)snprintf(cert_file->path, sizeof cert_file->path, "%s", path) < sizeof cert_file->path &&
        cert_files_inspect(search->config, path, &cert_file->info, NULL) == MCOMP_OK)
        search->count++;
    return true;
}

enum mcomp_status cert_files_inspect(const struct config *config, const char *path, struct certificate_info *info,
                                     struct err *err)
{
    struct err reason;
    enum mcomp_status code = certificate_inspect(path, config->security.ca, config->grid, info, err);
    if (code == MCOMP_OK && !info->problem[0] &&
        identity_check_revoked(&info->identity, config->security.revoked, &reason) != MCOMP_OK)
        memcpy(info->problem, reason.text, sizeof info->problem);
    return code;
}

static int sort_rank(const struct certificate_info *info)
{
    return info->authority ? 0 : info->identity.role == IDENTITY_NONE ? IDENTITY_USER + 1 : (int)info->identity.role;
}

static int compare_certificates(const void *a, const void *b)
{
    const struct cert_file *left = a, *right = b;
    const struct identity *one = &left->info.identity, *other = &right->info.identity;
    int order = sort_rank(&left->info) - sort_rank(&right->info);
    order = order ? order : (one->node > other->node) - (one->node < other->node);
    order = order ? order : strcmp(one->name, other->name);
    return order ? order : strcmp(left->path, right->path);
}

/** Adds all *.crt files in the CA certificate's directory. Returns false if out of memory. */
static bool add_ca_directory(struct cert_search *search)
{
    char pattern[2 * CONFIG_PATH_BYTES];
    const char *ca = search->config->security.ca;
    size_t used = 0;
    for (int i = 0; i < dirname_length(ca); i++) {
        if (strchr("*?[\\", ca[i]))
            pattern[used++] = '\\';
        pattern[used++] = ca[i];
    }
    snprintf(pattern + used, sizeof pattern - used, "*.crt");
    glob_t names;
    bool ok = true;
    if (glob(pattern, 0, NULL, &names) != 0)
        return true;
    for (size_t i = 0; i < names.gl_pathc && ok; i++)
        ok = add_certificate(search, names.gl_pathv[i]);
    globfree(&names);
    return ok;
}

enum mcomp_status cert_files_find(const struct config *config, struct cert_file **cert_file, size_t *count,
                                  struct err *err)
{
    struct cert_search search = {.config = config};
    struct cert_paths paths;
    bool ok = add_certificate(&search, config->security.ca) && add_ca_directory(&search);
    for (uint32_t i = 0; i < config_listed_nodes(config) && ok; i++) {
        if (cert_files_identity_paths(config, &(struct identity){.role = IDENTITY_NODE, .node = i}, &paths, NULL) ==
            MCOMP_OK)
            ok = add_certificate(&search, paths.cert);
    }
    if (ok && cert_files_default_paths(config->grid, &paths, NULL) == MCOMP_OK)
        ok = add_certificate(&search, paths.cert);
    if (!ok) {
        free(search.found);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    if (search.count > 0)
        qsort(search.found, search.count, sizeof *search.found, compare_certificates);
    *cert_file = search.found;
    *count = search.count;
    return MCOMP_OK;
}
