/* SPDX-License-Identifier: Apache-2.0 */
#include "net/tls/files.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static enum mcomp_status too_long(struct err *err)
{
    return err_set(err, MCOMP_INVALID_ARGUMENT, "the path of a certificate is longer than %u bytes", CONFIG_PATH_BYTES - 1);
}

static void take_settings(struct context_files *files, const struct config *config)
{
    memcpy(files->revoked, config->security.revoked, sizeof files->revoked);
    files->records = config->security.records;
}

enum mcomp_status files_of_node(struct context_files *files, const struct config *config, uint32_t node, struct err *err)
{
    memcpy(files->ca, config->security.ca, sizeof files->ca);
    take_settings(files, config);
    if (!config_security_file(config->security.cert, node, files->cert) || !config_security_file(config->security.key, node, files->key))
        return too_long(err);
    return MCOMP_OK;
}

enum mcomp_status files_open_node(struct context **context, const struct config *config, uint32_t node, struct err *err)
{
    struct context_files files;
    struct identity self;
    *context = NULL;
    if (!config->security.on)
        return MCOMP_OK;
    enum mcomp_status code = files_of_node(&files, config, node, err);
    if (code == MCOMP_OK)
        code = context_open(context, &files, config->grid, err);
    if (code != MCOMP_OK)
        return code;
    context_self(*context, &self);
    if (self.role == IDENTITY_NODE && self.node == node)
        return MCOMP_OK;
    char text[IDENTITY_TEXT_BYTES];
    context_close(*context);
    *context = NULL;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is the certificate of %s, not of node %" PRIu32 ": make one with 'mcomp cert node %" PRIu32 "'", files.cert,
                   identity_text(&self, text), node, node);
}

/** An environment variable that is set and not empty; else NULL. */
static const char *variable(const char *name)
{
    const char *value = getenv(name);
    return value && *value ? value : NULL;
}

static bool put_path(char out[CONFIG_PATH_BYTES], const char *path)
{
    return (size_t)snprintf(out, CONFIG_PATH_BYTES, "%s", path) < CONFIG_PATH_BYTES;
}

/** ~/.config/mcomp/GRID.crt and GRID.key */
static enum mcomp_status find_own(struct context_files *files, const char *grid, struct err *err)
{
    const char *folder = variable("XDG_CONFIG_HOME"), *home = variable("HOME");
    const char *below = folder ? "" : "/.config";
    folder = folder ? folder : home;
    if (!folder)
        return err_set(err, MCOMP_NOT_FOUND, "grid \"%s\" wants a certificate, and HOME is not set: name its files by MCOMP_CERT and MCOMP_KEY", grid);
    size_t cert = (size_t)snprintf(files->cert, sizeof files->cert, "%s%s/mcomp/%s.crt", folder, below, grid);
    size_t key = (size_t)snprintf(files->key, sizeof files->key, "%s%s/mcomp/%s.key", folder, below, grid);
    return cert < sizeof files->cert && key < sizeof files->key ? MCOMP_OK : too_long(err);
}

enum mcomp_status files_open_client(struct context **context, const struct config *config, const struct url *url, struct err *err)
{
    struct context_files files;
    bool given = url && url->cert;
    const char *cert = given ? url->cert : variable("MCOMP_CERT"), *key = given ? url->key : variable("MCOMP_KEY");
    const char *ca = url && url->ca ? url->ca : variable("MCOMP_CA");
    *context = NULL;
    if (!config->security.on)
        return MCOMP_OK;
    if (!cert != !key)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is set, but %s is not: a certificate and its key belong together", cert ? "MCOMP_CERT" : "MCOMP_KEY",
                       cert ? "MCOMP_KEY" : "MCOMP_CERT");
    if (!put_path(files.ca, ca ? ca : config->security.ca) || (cert && (!put_path(files.cert, cert) || !put_path(files.key, key))))
        return too_long(err);
    take_settings(&files, config);
    enum mcomp_status code = cert ? MCOMP_OK : find_own(&files, config->grid, err);
    return code == MCOMP_OK ? context_open(context, &files, config->grid, err) : code;
}
