/* SPDX-License-Identifier: Apache-2.0 */
#include "net/tls/files.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static enum mcomp_status report_path_too_long(struct err *err)
{
    return err_set(err, MCOMP_INVALID_ARGUMENT, "the path of a certificate is longer than %u bytes",
                   CONFIG_PATH_BYTES - 1);
}

static void copy_settings(struct tls_context_files *files, const struct config *config)
{
    memcpy(files->revoked, config->security.revoked, sizeof files->revoked);
    files->records = config->security.records;
}

enum mcomp_status tls_files_locate_node(struct tls_context_files *files, const struct config *config, uint32_t node,
                                        struct err *err)
{
    memcpy(files->ca, config->security.ca, sizeof files->ca);
    copy_settings(files, config);
    if (!config_security_file(config->security.cert, node, files->cert) ||
        !config_security_file(config->security.key, node, files->key))
        return report_path_too_long(err);
    return MCOMP_OK;
}

enum mcomp_status tls_files_open_node(struct tls_context **context, const struct config *config, uint32_t node,
                                      struct err *err)
{
    struct tls_context_files files;
    struct identity self;
    *context = NULL;
    if (!config->security.on)
        return MCOMP_OK;
    enum mcomp_status code = tls_files_locate_node(&files, config, node, err);
    if (code == MCOMP_OK)
        code = tls_context_open(context, &files, config->grid, err);
    if (code != MCOMP_OK)
        return code;
    tls_context_get_identity(*context, &self);
    if (self.role == IDENTITY_NODE && self.node == node)
        return MCOMP_OK;
    char text[IDENTITY_TEXT_BYTES];
    tls_context_close(*context);
    *context = NULL;
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "%s is the certificate of %s, not of node %" PRIu32 ": make one with 'mcomp cert node %" PRIu32 "'",
                   files.cert, identity_text(&self, text), node, node);
}

/** Returns an environment variable, or NULL if it is unset or empty. */
static const char *getenv_nonempty(const char *name)
{
    const char *value = getenv(name);
    return value && *value ? value : NULL;
}

static bool copy_path(char out[CONFIG_PATH_BYTES], const char *path)
{
    return (size_t)snprintf(out, CONFIG_PATH_BYTES, "%s", path) < CONFIG_PATH_BYTES;
}

/** Fills in the default client paths, ~/.config/mcomp/GRID.crt and GRID.key. */
static enum mcomp_status set_default_paths(struct tls_context_files *files, const char *grid, struct err *err)
{
    const char *base = getenv_nonempty("XDG_CONFIG_HOME"), *home = getenv_nonempty("HOME");
    const char *suffix = base ? "" : "/.config";
    base = base ? base : home;
    if (!base)
        return err_set(
            err, MCOMP_NOT_FOUND,
            "grid \"%s\" wants a certificate, and HOME is not set: name its files by MCOMP_CERT and MCOMP_KEY", grid);
    size_t cert = (size_t)snprintf(files->cert, sizeof files->cert, "%s%s/mcomp/%s.crt", base, suffix, grid);
    size_t key = (size_t)snprintf(files->key, sizeof files->key, "%s%s/mcomp/%s.key", base, suffix, grid);
    return cert < sizeof files->cert && key < sizeof files->key ? MCOMP_OK : report_path_too_long(err);
}

static tls_files_fallback_fn *find_fallback;

void tls_files_set_fallback(tls_files_fallback_fn *find)
{
    find_fallback = find;
}

enum mcomp_status tls_files_open_client(struct tls_context **context, const struct config *config,
                                        const struct url *url, struct err *err)
{
    struct tls_context_files files;
    bool given = url && url->cert;
    const char *cert = given ? url->cert : getenv_nonempty("MCOMP_CERT"),
               *key = given ? url->key : getenv_nonempty("MCOMP_KEY");
    const char *ca = url && url->ca ? url->ca : getenv_nonempty("MCOMP_CA");
    *context = NULL;
    if (!config->security.on)
        return MCOMP_OK;
    if (tls_context_get_default()) {
        *context = tls_context_hold(tls_context_get_default());
        return MCOMP_OK;
    }
    if (!cert != !key)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is set, but %s is not: a certificate and its key belong together",
                       cert ? "MCOMP_CERT" : "MCOMP_KEY", cert ? "MCOMP_KEY" : "MCOMP_CERT");
    if (!copy_path(files.ca, ca ? ca : config->security.ca) ||
        (cert && (!copy_path(files.cert, cert) || !copy_path(files.key, key))))
        return report_path_too_long(err);
    copy_settings(&files, config);
    enum mcomp_status code = cert ? MCOMP_OK : set_default_paths(&files, config->grid, err);
    if (!cert && find_fallback && (code != MCOMP_OK || access(files.cert, F_OK) != 0) && find_fallback(config, &files))
        code = MCOMP_OK;
    return code == MCOMP_OK ? tls_context_open(context, &files, config->grid, err) : code;
}
