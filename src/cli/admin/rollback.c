/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/rollback.h"

#include <dirent.h>
#include <libgen.h>
#include <stdlib.h>
#include <string.h>

#include "base/crc32c.h"
#include "cli/admin/cert_files.h"
#include "cli/admin/node_keys.h"
#include "config/patterns.h"

/* Followed by a count, a hyphen, and a checksum that tells apart two changes of the same file. */
#define CHANGE_COMMENT "# Last change by 'mcomp machine', which mcomp-setup compares: "

/* ---- access ---- */

static const struct config_user *find_user(const struct config *config, const char *name)
{
    for (size_t i = 0; i < config->users; i++)
        if (strcmp(config->user[i].name, name) == 0)
            return &config->user[i];
    return NULL;
}

static bool has_range(const struct config_ranges *ranges, const struct config_range *range)
{
    for (size_t i = 0; i < ranges->count; i++)
        if (ranges->item[i].from <= range->from && range->to <= ranges->item[i].to)
            return true;
    return false;
}

static bool regains_range(const struct config_ranges *earlier, const struct config_ranges *current,
                          const struct config_ranges *next)
{
    for (size_t i = 0; i < earlier->count; i++)
        if (!has_range(current, &earlier->item[i]) && has_range(next, &earlier->item[i]))
            return true;
    return false;
}

static bool has_pattern(const struct config_user *user, const struct config_pattern *pattern, bool only_reads)
{
    return patterns_include(&user->names, pattern) || (only_reads && patterns_include(&user->read_names, pattern));
}

static bool regains_right(const struct config_user *earlier, const struct config_user *current,
                          const struct config_user *next)
{
    for (int only_reads = 0; only_reads < 2; only_reads++) {
        const struct config_patterns *patterns = only_reads ? &earlier->read_names : &earlier->names;
        for (size_t i = 0; i < patterns->count; i++)
            if (!has_pattern(current, &patterns->item[i], only_reads) &&
                has_pattern(next, &patterns->item[i], only_reads))
                return true;
    }
    return regains_range(&earlier->read, &current->read, &next->read) ||
           regains_range(&earlier->write, &current->write, &next->write) ||
           (earlier->snapshots && !current->snapshots && next->snapshots) ||
           (earlier->monitor && !current->monitor && next->monitor);
}

/** `earlier` and `current` are NULL if those files lack the user. */
static enum mcomp_status check_user(const struct config_user *earlier, const struct config_user *current,
                                    const struct config_user *next, struct err *err)
{
    bool admits_old_key = !next->serial[0] || (earlier && strcmp(earlier->serial, next->serial) == 0);
    if (earlier && !current && admits_old_key)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it lets the removed user %s back in with an old key",
                       next->name);
    if (current && current->serial[0] && strcmp(current->serial, next->serial) != 0 && admits_old_key)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "it lacks serial = \"%s\", which shuts out the old keys of the user %s", current->serial,
                       next->name);
    if (earlier && current && regains_right(earlier, current, next))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it gives the user %s rights that were withdrawn", next->name);
    return MCOMP_OK;
}

enum mcomp_status rollback_check_access(const struct config *earlier, const struct config *current,
                                        const struct config *next, struct err *err)
{
    char revoked[CONFIG_REVOKED_BYTES], *rest;
    if (!current->security.on)
        return MCOMP_OK;
    if (!next->security.on)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it lacks the section security, and so lets everybody in");
    memcpy(revoked, current->security.revoked, sizeof revoked);
    for (const char *serial = strtok_r(revoked, " ", &rest); serial; serial = strtok_r(NULL, " ", &rest))
        if (!node_keys_is_shut_out(next, serial))
            return err_set(err, MCOMP_FAILED_PRECONDITION, "it lacks the revocation of the certificate %s", serial);
    for (size_t i = 0; i < next->users; i++) {
        const struct config_user *user = &next->user[i];
        if (check_user(find_user(earlier, user->name), find_user(current, user->name), user, err) != MCOMP_OK)
            return err->code;
    }
    return MCOMP_OK;
}

/** Runs rollback_check_access() for each valid backup NAME.~N~ of the current file. */
static enum mcomp_status check_backups(const struct config *current, const struct config *next, struct err *err)
{
    char parent[CONFIG_PATH_BYTES], path[CONFIG_PATH_BYTES + sizeof(struct dirent)];
    const char *slash = strrchr(current->path, '/'), *name = slash ? slash + 1 : current->path;
    enum mcomp_status code = MCOMP_OK;
    snprintf(parent, sizeof parent, "%s", current->path);
    DIR *entries = opendir(dirname(parent));
    for (const struct dirent *entry; entries && code == MCOMP_OK && (entry = readdir(entries));) {
        struct config earlier = {0};
        if (strncmp(entry->d_name, name, strlen(name)) != 0 || strncmp(entry->d_name + strlen(name), ".~", 2) != 0)
            continue;
        snprintf(path, sizeof path, "%s%s", current->path, entry->d_name + strlen(name));
        if (config_load(&earlier, path, NULL, err) == MCOMP_OK && strcmp(earlier.grid, current->grid) == 0)
            code = rollback_check_access(&earlier, current, next, err);
        config_free(&earlier);
    }
    if (entries)
        closedir(entries);
    return code;
}

/* ---- certificates ---- */

/** Checks that a certificate is no older than the installed one, unless that is unusable with `next`. */
static enum mcomp_status check_certificate(const char *installed_path, const char *path, const struct config *next,
                                           struct err *err)
{
    struct certificate_info installed, found;
    if (cert_files_inspect(next, installed_path, &installed, NULL) != MCOMP_OK || installed.problem[0] ||
        cert_files_inspect(next, path, &found, NULL) != MCOMP_OK)
        return MCOMP_OK;
    bool is_older = found.not_before_s == installed.not_before_s
                        ? found.identity.not_after_s < installed.identity.not_after_s
                        : found.not_before_s < installed.not_before_s;
    return is_older ? err_set(err, MCOMP_FAILED_PRECONDITION, "%s is older than %s", path, installed_path) : MCOMP_OK;
}

static enum mcomp_status check_certificates(const struct config *current, const struct config *next, struct err *err)
{
    char installed[CONFIG_PATH_BYTES], path[CONFIG_PATH_BYTES];
    enum mcomp_status code = check_certificate(current->security.ca, next->security.ca, next, err);
    for (uint32_t node = 0; code == MCOMP_OK && node < config_listed_nodes(next); node++)
        if (config_security_file(current->security.cert, node, installed) &&
            config_security_file(next->security.cert, node, path))
            code = check_certificate(installed, path, next, err);
    return code;
}

/* ---- machines ---- */

struct change_mark {
    unsigned long count, checksum;
    size_t start, end; /* offsets of the comment, or both the text's length */
};

static struct change_mark parse_mark(char *text)
{
    char *at = strstr(text, CHANGE_COMMENT), *end;
    if (!at)
        return (struct change_mark){.start = strlen(text), .end = strlen(text)};
    struct change_mark mark = {.start = (size_t)(at - text), .count = strtoul(at + strlen(CHANGE_COMMENT), &end, 10)};
    mark.checksum = *end == '-' ? strtoul(end + 1, &end, 10) : 0;
    mark.end = (size_t)(end - text);
    return mark;
}

bool rollback_count_change(char **text)
{
    char *old = *text, *fresh;
    const struct change_mark mark = parse_mark(old);
    const char *gap = mark.start < mark.end ? "" : strstr(old, "\r\n") ? "\r\n" : strchr(old, '\r') ? "\r" : "\n";
    if (asprintf(&fresh, "%.*s%s" CHANGE_COMMENT "%lu-%u%s%s", (int)mark.start, old, gap, mark.count + 1,
                 crc32c(0, old, strlen(old)), gap, old + mark.end) < 0)
        return false;
    free(old);
    *text = fresh;
    return true;
}

static struct change_mark read_mark(const char *path)
{
    struct change_mark mark = {0};
    char *text = NULL;
    size_t capacity = 0;
    FILE *file = fopen(path, "re");
    if (file && getdelim(&text, &capacity, '\0', file) > 0)
        mark = parse_mark(text);
    free(text);
    if (file)
        fclose(file);
    return mark;
}

static enum mcomp_status check_machines(const struct config *current, const struct config *next, struct err *err)
{
    /* Servers refuse such a file themselves, unless the operator has reset them to resize the grid. */
    if (current->nodes != next->nodes || current->segment_size != next->segment_size)
        return MCOMP_OK;
    if (config_listed_nodes(next) < config_listed_nodes(current))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it lacks the added node %u", config_listed_nodes(next));
    const struct change_mark installed = read_mark(current->path), found = read_mark(next->path);
    if (found.count < installed.count || (found.count == installed.count && found.checksum != installed.checksum))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it lacks the last change by 'mcomp machine'");
    return MCOMP_OK;
}

enum mcomp_status rollback_check_file(const char *installed_path, const struct config *next, struct err *err)
{
    struct config current = {0};
    enum mcomp_status code = config_load(&current, installed_path, NULL, err);
    if (code == MCOMP_OK && (check_machines(&current, next, err) != MCOMP_OK ||
                             rollback_check_access(&current, &current, next, err) != MCOMP_OK ||
                             check_backups(&current, next, err) != MCOMP_OK))
        code = err_wrap(err, err->code, "%s would undo a change in %s", next->path, installed_path);
    if (code == MCOMP_OK && current.security.on)
        code = check_certificates(&current, next, err);
    config_free(&current);
    return code;
}
