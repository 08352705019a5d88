/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/cert_files.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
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
#define FOLDER_MODE 0755

/* ---- names ---- */

static enum mcomp_status too_long(struct err *err)
{
    return err_set(err, MCOMP_INVALID_ARGUMENT, "the path of a certificate is longer than %u bytes: give it a shorter one in the section security",
                   CONFIG_PATH_BYTES - 1);
}

/** Bytes of the path in front of the file's name. */
static int folder_bytes(const char *path)
{
    const char *slash = strrchr(path, '/');
    return slash ? (int)(slash + 1 - path) : 0;
}

enum mcomp_status cert_files_authority(const struct config *config, struct cert_paths *paths, struct err *err)
{
    const char *ca = config->security.ca, *dot = strrchr(ca + folder_bytes(ca), '.');
    int stem = dot ? (int)(dot - ca) : (int)strlen(ca);
    snprintf(paths->cert, sizeof paths->cert, "%s", ca);
    int n = snprintf(paths->key, sizeof paths->key, "%.*s.key", stem, ca);
    if (strcmp(paths->key, ca) == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "security.ca = \"%s\" is to hold a certificate, and its name is that of a key: write ca.crt", ca);
    return (size_t)n < sizeof paths->key ? MCOMP_OK : too_long(err);
}

enum mcomp_status cert_files_of(const struct config *config, const struct identity *who, struct cert_paths *paths, struct err *err)
{
    if (who->role == IDENTITY_NODE)
        return config_security_file(config->security.cert, who->node, paths->cert) && config_security_file(config->security.key, who->node, paths->key)
                   ? MCOMP_OK
                   : too_long(err);
    const char *role = who->role == IDENTITY_ADMIN ? "admin" : "user";
    int folder = folder_bytes(config->security.ca);
    int cert = snprintf(paths->cert, sizeof paths->cert, "%.*s%s-%s.crt", folder, config->security.ca, role, who->name);
    int key = snprintf(paths->key, sizeof paths->key, "%.*s%s-%s.key", folder, config->security.ca, role, who->name);
    return (size_t)cert < sizeof paths->cert && (size_t)key < sizeof paths->key ? MCOMP_OK : too_long(err);
}

enum mcomp_status cert_files_own(const char *grid, struct cert_paths *paths, struct err *err)
{
    const char *folder = getenv("XDG_CONFIG_HOME"), *home = getenv("HOME");
    bool given = folder && *folder;
    if (!given && !(home && *home))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "HOME is not set, so there is no place for a certificate of one's own: leave out --mine");
    const char *base = given ? folder : home, *below = given ? "" : "/.config";
    int cert = snprintf(paths->cert, sizeof paths->cert, "%s%s/mcomp/%s.crt", base, below, grid);
    int key = snprintf(paths->key, sizeof paths->key, "%s%s/mcomp/%s.key", base, below, grid);
    return (size_t)cert < sizeof paths->cert && (size_t)key < sizeof paths->key ? MCOMP_OK : too_long(err);
}

uint32_t cert_files_daemon(const struct config *config)
{
    struct stat folder;
    return stat(config->state, &folder) == 0 && folder.st_uid != 0 ? folder.st_uid : UINT32_MAX;
}

/* ---- writing ---- */

/** A file on its way to its name. */
struct draft {
    const char *path;
    char temporary[CONFIG_PATH_BYTES + 32];
    bool written;
};

static enum mcomp_status make_folders(const char *path, struct err *err)
{
    char folder[CONFIG_PATH_BYTES];
    snprintf(folder, sizeof folder, "%s", path);
    for (char *slash = strchr(folder + 1, '/'); slash; slash = strchr(slash + 1, '/')) {
        *slash = 0;
        if (mkdir(folder, FOLDER_MODE) != 0 && errno != EEXIST)
            return err_path(err, errno, folder, "cannot make the folder %s", folder);
        *slash = '/';
    }
    return MCOMP_OK;
}

/** The owner of what is replaced, else the one that is wanted. Only root may give files away. */
static bool give(int fd, const char *path, uint32_t owner)
{
    struct stat old;
    if (geteuid() != 0)
        return true;
    if (stat(path, &old) == 0)
        return fchown(fd, old.st_uid, old.st_gid) == 0;
    return owner == UINT32_MAX || fchown(fd, owner, (gid_t)-1) == 0;
}

static enum mcomp_status write_draft(struct draft *draft, const struct issue_pem *pem, mode_t mode, uint32_t owner, struct err *err)
{
    enum mcomp_status code = make_folders(draft->path, err);
    if (code != MCOMP_OK)
        return code;
    snprintf(draft->temporary, sizeof draft->temporary, "%s.XXXXXX", draft->path);
    int fd = mkostemp(draft->temporary, O_CLOEXEC); /* readable by nobody else from the beginning */
    if (fd < 0)
        return err_path(err, errno, draft->path, "cannot make a file beside %s", draft->path);
    draft->written = true;
    int reason = out_write_all(fd, pem->text, pem->bytes);
    if (reason == 0 && !(give(fd, draft->path, owner) && fchmod(fd, mode) == 0 && fsync(fd) == 0))
        reason = errno;
    close(fd);
    return reason == 0 ? MCOMP_OK : err_sys(err, reason, "cannot write %s", draft->path);
}

static enum mcomp_status publish(struct draft *draft, bool replace, struct err *err)
{
    enum durable_result result = durable_file_publish(draft->temporary, draft->path, replace);
    draft->written = result == DURABLE_NOT_RENAMED;
    if (result == DURABLE_NOT_RENAMED && errno == EEXIST)
        return err_set(err, MCOMP_ALREADY_EXISTS, "%s is there already", draft->path);
    return result == DURABLE_OK ? MCOMP_OK : err_path(err, errno, draft->path, "cannot give %s its name", draft->path);
}

static enum mcomp_status refuse_existing(const char *path, struct err *err)
{
    struct stat info;
    return lstat(path, &info) == 0 ? err_set(err, MCOMP_ALREADY_EXISTS, "%s is there already", path) : MCOMP_OK;
}

enum mcomp_status cert_files_write(const struct cert_paths *paths, const struct issue_pem *cert, const struct issue_pem *key, bool replace, uint32_t owner,
                                   struct err *err)
{
    struct draft certificate = {.path = paths->cert}, secret = {.path = paths->key};
    enum mcomp_status code = replace ? MCOMP_OK : refuse_existing(paths->cert, err);
    if (code == MCOMP_OK && key && !replace)
        code = refuse_existing(paths->key, err);
    if (code == MCOMP_OK && key)
        code = write_draft(&secret, key, KEY_MODE, owner, err);
    if (code == MCOMP_OK)
        code = write_draft(&certificate, cert, CERT_MODE, owner, err);
    if (code == MCOMP_OK && key)
        code = publish(&secret, replace, err);
    if (code == MCOMP_OK) {
        code = publish(&certificate, replace, err);
        if (code != MCOMP_OK && key && !replace)
            unlink(paths->key); /* ours, and of no use alone */
    }
    if (certificate.written)
        unlink(certificate.temporary);
    if (secret.written)
        unlink(secret.temporary);
    return code;
}

/* ---- finding ---- */

struct search {
    const struct config *config;
    struct cert_found *found; /* owned */
    size_t count, capacity;
};

/** A certificate under that name, unless it was found already. false: out of memory. */
static bool take(struct search *search, const char *path)
{
    for (size_t i = 0; i < search->count; i++) {
        if (strcmp(search->found[i].path, path) == 0)
            return true;
    }
    if (search->count == search->capacity) {
        size_t more = search->capacity ? 2 * search->capacity : 16;
        struct cert_found *bigger = realloc(search->found, more * sizeof *bigger);
        if (!bigger)
            return false;
        search->found = bigger;
        search->capacity = more;
    }
    struct cert_found *found = &search->found[search->count];
    if ((size_t)snprintf(found->path, sizeof found->path, "%s", path) < sizeof found->path &&
        issue_look(path, search->config->security.ca, search->config->grid, &found->facts, NULL) == MCOMP_OK)
        search->count++;
    return true;
}

static int rank(const struct issue_facts *facts)
{
    return facts->authority ? 0 : facts->identity.role == IDENTITY_NONE ? IDENTITY_USER + 1 : (int)facts->identity.role;
}

static int compare(const void *a, const void *b)
{
    const struct cert_found *left = a, *right = b;
    const struct identity *one = &left->facts.identity, *other = &right->facts.identity;
    int order = rank(&left->facts) - rank(&right->facts);
    order = order ? order : (one->node > other->node) - (one->node < other->node);
    order = order ? order : strcmp(one->name, other->name);
    return order ? order : strcmp(left->path, right->path);
}

/** Everything that ends in .crt beside the authority's. */
static bool take_folder(struct search *search)
{
    char pattern[2 * CONFIG_PATH_BYTES];
    const char *ca = search->config->security.ca;
    size_t used = 0;
    for (int i = 0; i < folder_bytes(ca); i++) {
        if (strchr("*?[\\", ca[i]))
            pattern[used++] = '\\';
        pattern[used++] = ca[i];
    }
    snprintf(pattern + used, sizeof pattern - used, "*.crt");
    glob_t names;
    bool done = true;
    if (glob(pattern, 0, NULL, &names) != 0)
        return true;
    for (size_t i = 0; i < names.gl_pathc && done; i++)
        done = take(search, names.gl_pathv[i]);
    globfree(&names);
    return done;
}

enum mcomp_status cert_files_find(const struct config *config, struct cert_found **found, size_t *count, struct err *err)
{
    struct search search = {.config = config};
    struct cert_paths paths;
    bool done = take(&search, config->security.ca) && take_folder(&search);
    for (uint32_t i = 0; i < config->nodes && done; i++) {
        if (cert_files_of(config, &(struct identity){.role = IDENTITY_NODE, .node = i}, &paths, NULL) == MCOMP_OK)
            done = take(&search, paths.cert);
    }
    if (done && cert_files_own(config->grid, &paths, NULL) == MCOMP_OK)
        done = take(&search, paths.cert);
    if (!done) {
        free(search.found);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    if (search.count > 0)
        qsort(search.found, search.count, sizeof *search.found, compare);
    *found = search.found;
    *count = search.count;
    return MCOMP_OK;
}
