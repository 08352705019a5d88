/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/init_export.h"

#include <arpa/inet.h>
#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/file_permissions.h"
#include "base/minmax.h"
#include "base/text.h"
#include "cli/admin/cert_files.h"
#include "cli/admin/needs.h"
#include "cli/admin/node_keys.h"
#include "cli/run/process.h"
#include "config/addresses.h"

#define URL_ADDRESSES_MAX 3u
#define NO_OWNER UINT32_MAX
#define NAME_BYTES (CONFIG_HOST_BYTES + 64) /* of a path relative to the directory */

/* ---- machines ---- */

static bool is_on_host(const struct config *config, uint32_t daemon, const char *host)
{
    const struct config_endpoint *address = process_get_address(config, process_get_daemon(daemon));
    return address && strcmp(address->host, host) == 0;
}

const char *init_next_host(const struct config *config, uint32_t *cursor)
{
    while (*cursor < DAEMONS_MAX) {
        uint32_t daemon = (*cursor)++, first = 0;
        const struct config_endpoint *address = process_get_address(config, process_get_daemon(daemon));
        while (address && !is_on_host(config, first, address->host))
            first++;
        if (address && first == daemon)
            return address->host;
    }
    return NULL;
}

void init_print_needs(const struct config *config)
{
    const char *host;
    for (uint32_t cursor = 0; (host = init_next_host(config, &cursor));)
        needs_print_machine(config, host);
    needs_print_shared(config);
}

void init_format_url(const struct config *config, char url[INIT_URL_BYTES])
{
    char *end = stpcpy(url, "mcomp://");
    for (uint32_t i = 0; i < config->nodes && i < URL_ADDRESSES_MAX; i++) {
        if (i > 0)
            *end++ = ',';
        for (const char *c = config->node[i].address.text; *c; c++) {
            if (strchr("%#&@?,'", *c)) /* possible in the zone of an IPv6 address */
                end += snprintf(end, sizeof "%00", "%%%02X", (unsigned char)*c);
            else
                *end++ = *c;
        }
    }
    snprintf(end, INIT_URL_BYTES - (size_t)(end - url), "/%s", config->grid);
}

/* ---- files ---- */

/** Returns DIRECTORY/NAME.crt and DIRECTORY/NAME.key, where `format` gives the name. */
static struct cert_paths PRINTF_LIKE(2, 3) locate_pair(const char *directory, const char *format, ...)
{
    struct cert_paths paths;
    char name[NAME_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(name, sizeof name, format, args);
    va_end(args);
    snprintf(paths.cert, sizeof paths.cert, "%s/%s.crt", directory, name);
    snprintf(paths.key, sizeof paths.key, "%s/%s.key", directory, name);
    return paths;
}

static bool is_missing(const char *path)
{
    struct stat info;
    return lstat(path, &info) != 0 && errno == ENOENT;
}

/** Reads a text file into a zeroed buffer, which the caller frees in any case. */
static enum mcomp_status read_file(const char *path, struct pem_buffer *content, struct err *err)
{
    size_t capacity = 0;
    FILE *file = fopen(path, "re");
    if (!file)
        return err_path(err, errno, path, "cannot read %s", path);
    ssize_t bytes = getdelim(&content->text, &capacity, '\0', file);
    int reason = ferror(file) ? errno : ENODATA;
    fclose(file);
    content->bytes = (size_t)MAX(bytes, 0);
    return bytes > 0 ? MCOMP_OK : err_sys(err, reason, "cannot read %s", path);
}

/** Atomically replaces the public file to->cert, and with `has_key` also the private one. */
static enum mcomp_status copy_pair(const struct cert_paths *from, const struct cert_paths *to, bool has_key,
                                   struct err *err)
{
    struct pem_buffer cert = {0}, key = {0};
    enum mcomp_status code = read_file(from->cert, &cert, err);
    if (code == MCOMP_OK && has_key)
        code = read_file(from->key, &key, err);
    if (code == MCOMP_OK)
        code = cert_files_write(to, &cert, has_key ? &key : NULL, true, NO_OWNER, err);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
    return code;
}

/* ---- the originals ---- */

/** Checks that the certificates have their default paths, which stay valid wherever a machine's directory is copied. */
static enum mcomp_status check_paths(const struct config *config, struct err *err)
{
    static const char text[] =
        "grid = \"g\" segment_size = \"1MiB\" nodes = 1 node 0 { address = \"a:1\" } security { }\n";
    struct config plain;
    enum mcomp_status code = config_parse(&plain, config->path, text, strlen(text), NULL, err);
    if (code == MCOMP_OK && (strcmp(plain.security.ca, config->security.ca) != 0 ||
                             strcmp(plain.security.cert, config->security.cert) != 0 ||
                             strcmp(plain.security.key, config->security.key) != 0))
        code = err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "%s has its own paths for certificates: remove ca, cert and key from its security section, or use 'mcomp cert'",
            config->path);
    config_free(&plain);
    return code;
}

/** Creates the CA unless it exists. */
static enum mcomp_status create_ca(const char *directory, const struct config *config, struct err *err)
{
    const struct cert_paths ca = locate_pair(directory, "tls/ca");
    struct pem_buffer cert = {0}, key = {0};
    if (!is_missing(ca.cert))
        return MCOMP_OK;
    enum mcomp_status code = issue_ca_certificate(config->grid, ISSUE_AUTHORITY_DAYS, &cert, &key, err);
    if (code == MCOMP_OK)
        code = cert_files_write(&ca, &cert, &key, false, NO_OWNER, err);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
    return code;
}

/** Checks an existing node certificate, so that no machine gets one that its peers refuse. */
static enum mcomp_status check_node(const struct config *config, const char *path, uint32_t node, struct err *err)
{
    struct certificate_info info;
    enum mcomp_status code = certificate_inspect(path, config->security.ca, config->grid, &info, err);
    if (code == MCOMP_OK && info.identity.grid[0] && strcmp(info.identity.grid, config->grid) != 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s belongs to the grid \"%s\": keep that name, or use a new directory", path,
                       info.identity.grid);
    if (code == MCOMP_OK && info.problem[0])
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s is unusable (%s): run 'mcomp cert node %" PRIu32 " --replace'", path, info.problem, node);
    return code;
}

/** Checks that an identity has a usable certificate, or that one can be issued. */
static enum mcomp_status check_identity(const char *directory, const struct config *config, struct identity identity,
                                        struct err *err)
{
    const struct cert_paths ca = locate_pair(directory, "tls/ca");
    struct issuer *issuer = NULL;
    struct cert_paths paths;
    enum mcomp_status code = cert_files_identity_paths(config, &identity, &paths, err);
    if (code != MCOMP_OK || is_missing(ca.cert))
        return code;
    if (!is_missing(paths.cert))
        return identity.role == IDENTITY_NODE ? check_node(config, paths.cert, identity.node, err) : MCOMP_OK;
    code = issuer_open(&issuer, ca.cert, ca.key, err);
    issuer_close(issuer);
    return code;
}

/** Issues a certificate unless it exists. Only then is the CA's key needed. */
static enum mcomp_status issue_if_missing(const char *directory, const struct config *config, struct identity identity,
                                          struct err *err)
{
    const struct cert_paths ca = locate_pair(directory, "tls/ca");
    struct pem_buffer cert = {0}, key = {0};
    struct issuer *issuer = NULL;
    struct cert_paths paths;
    char hosts[ISSUE_NAMES_BYTES + CONFIG_HOST_BYTES] = "";
    memcpy(identity.grid, config->grid, sizeof identity.grid);
    enum mcomp_status code = cert_files_identity_paths(config, &identity, &paths, err);
    if (code != MCOMP_OK || !is_missing(paths.cert))
        return code;
    if (identity.role == IDENTITY_NODE)
        config_list_hosts(config, identity.node, hosts, sizeof hosts);
    const struct certificate_spec spec = {.identity = identity, .hosts = hosts[0] ? hosts : NULL, .days = ISSUE_DAYS};
    code = issuer_open(&issuer, ca.cert, ca.key, err);
    if (code == MCOMP_OK)
        code = issue_certificate(issuer, &spec, &cert, &key, err);
    if (code == MCOMP_OK)
        code = cert_files_write(&paths, &cert, &key, false, NO_OWNER, err);
    issuer_close(issuer);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
    return code;
}

typedef enum mcomp_status identity_fn(const char *directory, const struct config *config, struct identity identity,
                                      struct err *err);

static enum mcomp_status visit_identities(const char *directory, const struct config *config, identity_fn *visit,
                                          struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    for (uint32_t i = 0; code == MCOMP_OK && i < config_listed_nodes(config); i++)
        code = visit(directory, config, (struct identity){.role = IDENTITY_NODE, .node = i}, err);
    for (size_t i = 0; code == MCOMP_OK && i < config->users; i++) {
        struct identity user = {.role = IDENTITY_USER};
        snprintf(user.name, sizeof user.name, "%s", config->user[i].name);
        code = visit(directory, config, user, err);
    }
    return code != MCOMP_OK
               ? code
               : visit(directory, config, (struct identity){.role = IDENTITY_ADMIN, .name = INIT_ADMIN}, err);
}

static enum mcomp_status issue_certificates(const char *directory, const struct config *config, struct err *err)
{
    enum mcomp_status code = create_ca(directory, config, err);
    return code == MCOMP_OK ? visit_identities(directory, config, issue_if_missing, err) : code;
}

/* ---- the copies ---- */

/** Gives a machine the certificates of its nodes, and removes the copies for nodes that have moved away. */
static enum mcomp_status export_node_keys(const char *directory, const struct config *config, const char *host,
                                          struct err *err)
{
    struct cert_paths from = locate_pair(directory, "tls/ca"), to = locate_pair(directory, "machines/%s/tls/ca", host);
    enum mcomp_status code = copy_pair(&from, &to, false, err);
    /* This tells mcomp-setup which revocations are no longer needed. */
    snprintf(from.cert, sizeof from.cert, "%s/tls/" NODE_KEYS_FILE, directory);
    snprintf(to.cert, sizeof to.cert, "%s/machines/%s/tls/" NODE_KEYS_FILE, directory, host);
    if (code == MCOMP_OK && !is_missing(from.cert))
        code = copy_pair(&from, &to, false, err);
    for (uint32_t node = 0; code == MCOMP_OK && node < GRID_NODES_MAX; node++) {
        bool is_hosted = false;
        for (uint32_t i = 0; i < DAEMONS_PER_NODE; i++)
            is_hosted |= is_on_host(config, node * DAEMONS_PER_NODE + i, host);
        from = locate_pair(directory, "tls/node-%" PRIu32, node);
        to = locate_pair(directory, "machines/%s/tls/node-%" PRIu32, host, node);
        if (is_hosted)
            code = copy_pair(&from, &to, true, err);
        else if ((unlink(to.key) != 0 || unlink(to.cert) != 0) && errno != ENOENT)
            code = err_sys(err, errno, "cannot remove %s", to.key);
    }
    return code;
}

static enum mcomp_status export_machine(const char *directory, const struct config *config, const char *host,
                                        struct err *err)
{
    struct cert_paths from = {0}, to = {0};
    char size[32];
    enum mcomp_status code = config->security.on ? export_node_keys(directory, config, host, err) : MCOMP_OK;
    snprintf(size, sizeof size, "%" PRIu64 "\n", needs_estimate(config, host).shm_mib);
    snprintf(to.cert, sizeof to.cert, "%s/machines/%s/shm-mib", directory, host); /* for mcomp-setup */
    if (code == MCOMP_OK)
        code = cert_files_write(&to, &(struct pem_buffer){size, strlen(size)}, NULL, true, NO_OWNER, err);
    /* The configuration comes last, because a container that mounts this directory starts added nodes at once. */
    snprintf(from.cert, sizeof from.cert, "%s", config->path);
    snprintf(to.cert, sizeof to.cert, "%s/machines/%s/mcomp.cfg", directory, host);
    return code == MCOMP_OK ? copy_pair(&from, &to, false, err) : code;
}

void init_remove_export(const char *directory, const char *host)
{
    static const char *const names[] = {"tls/ca.crt", ("tls/" NODE_KEYS_FILE), "tls", "mcomp.cfg", "shm-mib", ""};
    char path[CONFIG_PATH_BYTES];
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++) {
        const struct cert_paths paths = locate_pair(directory, "machines/%s/tls/node-%" PRIu32, host, node);
        (void)unlink(paths.key);
        (void)unlink(paths.cert);
    }
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        snprintf(path, sizeof path, "%s/machines/%s/%s", directory, host, names[i]);
        (void)remove(path);
    }
}

/** The user may already have the only copy of its key. */
static enum mcomp_status export_user(const char *directory, const char *name, struct err *err)
{
    struct cert_paths from = locate_pair(directory, "tls/ca"), to = locate_pair(directory, "users/%s/ca", name);
    enum mcomp_status code = copy_pair(&from, &to, false, err);
    from = locate_pair(directory, "tls/user-%s", name);
    to = locate_pair(directory, "users/%s/user", name);
    return code == MCOMP_OK ? copy_pair(&from, &to, !is_missing(from.key), err) : code;
}

enum mcomp_status init_check_layout(const char *directory, const struct config *config, struct err *err)
{
    const char *host;
    if (strlen(directory) + NAME_BYTES + sizeof "/.crt" > CONFIG_PATH_BYTES)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the directory's path is too long: choose a shorter one");
    for (uint32_t cursor = 0; (host = init_next_host(config, &cursor));)
        if (strchr(host, '/'))
            return err_set(err, MCOMP_INVALID_ARGUMENT, "%s cannot name a directory: use a host name or an IP address",
                           host);
    return config->security.on ? check_paths(config, err) : MCOMP_OK;
}

enum mcomp_status init_check_export(const char *directory, const struct config *config, struct err *err)
{
    enum mcomp_status code = init_check_layout(directory, config, err);
    if (code != MCOMP_OK || !config->security.on)
        return code;
    code = cert_files_check_lost_ca(config, err);
    return code == MCOMP_OK ? visit_identities(directory, config, check_identity, err) : code;
}

enum mcomp_status init_export(const char *directory, const struct config *config, struct err *err)
{
    const char *host;
    enum mcomp_status code = init_check_export(directory, config, err);
    if (code == MCOMP_OK && config->security.on)
        code = issue_certificates(directory, config, err);
    for (uint32_t cursor = 0; code == MCOMP_OK && (host = init_next_host(config, &cursor));)
        code = export_machine(directory, config, host, err);
    for (size_t i = 0; code == MCOMP_OK && config->security.on && i < config->users; i++)
        code = export_user(directory, config->user[i].name, err);
    return code;
}

bool init_check_own_certificate(const struct cli *cli, const struct config *config)
{
    struct cert_paths own;
    struct certificate_info info;
    struct err ignored;
    if (!config->security.on || cert_files_default_paths(config->grid, &own, &ignored) != MCOMP_OK ||
        (is_missing(own.cert) && is_missing(own.key)))
        return false;
    if (cert_files_inspect(config, own.cert, &info, &ignored) == MCOMP_OK && !info.problem[0])
        return true;
    cli_message(cli,
                "warning: this grid will refuse your own certificate, %s. Unless an earlier grid of this name still "
                "needs it, run 'mcomp --config %s cert admin " INIT_ADMIN
                " --mine --replace'. Otherwise set MCOMP_CERT "
                "and MCOMP_KEY for each command",
                own.cert, config->path);
    return false;
}

bool init_export_own_certificate(const struct cli *cli, const char *directory, const struct config *config)
{
    struct cert_paths admin = locate_pair(directory, "tls/admin-" INIT_ADMIN), own;
    struct err ignored; /* if copying fails, the caller can use the certificate in `directory` */
    struct certificate_info info;
    if (!config->security.on)
        return false;
    const bool is_refused = cert_files_inspect(config, admin.cert, &info, &ignored) == MCOMP_OK && info.problem[0];
    const bool has_own = cert_files_default_paths(config->grid, &own, &ignored) == MCOMP_OK &&
                         (!is_missing(own.cert) || !is_missing(own.key) ||
                          (!is_refused && copy_pair(&admin, &own, true, &ignored) == MCOMP_OK)) &&
                         init_check_own_certificate(cli, config);
    if (is_refused && !has_own)
        cli_message(cli,
                    "warning: the steps below use %s, which this grid will refuse: first run 'mcomp --config %s cert "
                    "admin " INIT_ADMIN " --replace'",
                    admin.cert, config->path);
    return has_own;
}

/* ---- outdated files ---- */

static bool has_host(const struct config *config, const char *host)
{
    for (uint32_t i = 0; i < DAEMONS_MAX; i++)
        if (is_on_host(config, i, host))
            return true;
    return false;
}

static bool has_user(const struct config *config, const char *name)
{
    for (size_t i = 0; i < config->users; i++)
        if (strcmp(config->user[i].name, name) == 0)
            return true;
    return false;
}

/** Warns of the unused directories in `directory`/`kind`. Only those with the file `marker` come from init_export(). */
static void warn_unused(const struct cli *cli, const char *directory, const struct config *config, const char *kind,
                        const char *marker, bool (*is_used)(const struct config *, const char *))
{
    char path[CONFIG_PATH_BYTES], name[NAME_BYTES], quoted[TEXT_QUOTE_BYTES];
    snprintf(path, sizeof path, "%s/%s", directory, kind);
    DIR *entries = opendir(path);
    if (!entries)
        return;
    for (const struct dirent *entry; (entry = readdir(entries));) {
        snprintf(name, sizeof name, "%s/%s", entry->d_name, marker);
        if (entry->d_name[0] != '.' && !is_used(config, entry->d_name) && faccessat(dirfd(entries), name, F_OK, 0) == 0)
            cli_message(
                cli, "warning: %s still has %s, which is not in mcomp.cfg: delete it once you no longer need its keys",
                path, text_quote(entry->d_name, quoted));
    }
    closedir(entries);
}

static bool certifies_host(const struct certificate_info *info, const char *host)
{
    char canonical[INET6_ADDRSTRLEN];
    struct in6_addr address;
    if (inet_pton(AF_INET6, host, &address) == 1 && inet_ntop(AF_INET6, &address, canonical, sizeof canonical))
        host = canonical;
    for (const char *name = info->names; *name; name += strspn(name, ",")) {
        size_t bytes = strcspn(name, ",");
        if (bytes == strlen(host) && strncasecmp(name, host, bytes) == 0)
            return true;
        name += bytes;
    }
    return false;
}

/** Only warns, because a new certificate would lose any names that were added by hand. */
static void warn_missing_host(const struct cli *cli, const char *directory, const struct config *config, uint32_t node)
{
    const struct cert_paths paths = locate_pair(directory, "tls/node-%" PRIu32, node);
    char hosts[ISSUE_NAMES_BYTES + CONFIG_HOST_BYTES], *rest;
    struct certificate_info info;
    struct err ignored; /* init_export() has checked the file */
    if (certificate_inspect(paths.cert, config->security.ca, config->grid, &info, &ignored) != MCOMP_OK)
        return;
    config_list_hosts(config, node, hosts, sizeof hosts);
    const char *host = strtok_r(hosts, ",", &rest);
    while (host && certifies_host(&info, host))
        host = strtok_r(NULL, ",", &rest);
    if (host)
        cli_message(cli,
                    "warning: %s does not name %s, which gRPC clients and Prometheus check: "
                    "run 'mcomp --config %s cert node %" PRIu32 " --replace', and then 'mcomp init --production %s'",
                    paths.cert, host, config->path, node, directory);
}

/** Warns if the grid will refuse this user's certificate. It is no error, since the user may have a valid one. */
static void warn_refused_user(const struct cli *cli, const char *directory, const struct config *config,
                              const char *name)
{
    const struct cert_paths paths = locate_pair(directory, "tls/user-%s", name);
    struct certificate_info info;
    struct err ignored;
    if (cert_files_inspect(config, paths.cert, &info, &ignored) == MCOMP_OK && info.problem[0])
        cli_message(cli, "warning: this grid will refuse %s: %s", paths.cert, info.problem);
}

void init_warn_outdated(const struct cli *cli, const char *directory, const struct config *config)
{
    warn_unused(cli, directory, config, "machines", "shm-mib", has_host);
    warn_unused(cli, directory, config, "users", "ca.crt", has_user);
    for (uint32_t node = 0; config->security.on && node < config_listed_nodes(config); node++)
        warn_missing_host(cli, directory, config, node);
    for (size_t i = 0; config->security.on && i < config->users; i++)
        warn_refused_user(cli, directory, config, config->user[i].name);
}
