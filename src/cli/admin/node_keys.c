/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/node_keys.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/admin/cert_files.h"
#include "config/addresses.h"
#include "config/edit.h"

#define RECORD_PATH_BYTES (CONFIG_PATH_BYTES + sizeof NODE_KEYS_FILE)
#define HOSTS_BYTES (2 * ISSUE_NAMES_BYTES + CONFIG_HOST_BYTES)
#define OWNER_BYTES 24
#define NO_NODE GRID_NODES_MAX
#define CLOCK_MARGIN_S (UINT64_C(30) * S_PER_DAY)

struct record {
    bool replaces_key, retires_key;
    uint64_t node, expiry_s; /* `node` is NO_NODE for a user or administrator */
    char owner[OWNER_BYTES], serial[CONFIG_SERIAL_BYTES];
};

static FILE *open_records(const struct config *config, const char *mode, char path[RECORD_PATH_BYTES])
{
    const char *ca = config->security.ca, *slash = strrchr(ca, '/');
    snprintf(path, RECORD_PATH_BYTES, "%.*s" NODE_KEYS_FILE, slash ? (int)(slash + 1 - ca) : 0, ca);
    return fopen(path, mode);
}

static const char *format_owner(const struct certificate_info *info, char owner[OWNER_BYTES])
{
    if (info->identity.role == IDENTITY_NODE)
        snprintf(owner, OWNER_BYTES, "%" PRIu32, info->identity.node);
    else
        snprintf(owner, OWNER_BYTES, "key-%016" PRIx64, info->key_id);
    return owner;
}

enum mcomp_status node_keys_record(const struct config *config, const struct certificate_info *old, bool replaces_key,
                                   struct err *err)
{
    char path[RECORD_PATH_BYTES], owner[OWNER_BYTES];
    FILE *file = open_records(config, "ae", path);
    if (!file)
        return err_sys(err, errno, "cannot open %s", path);
    const char *kind = !replaces_key ? "renewed" : old->identity.role == IDENTITY_NODE ? "replaced" : "retired";
    /* The first line break ends a line that a crash has cut short. */
    fprintf(file, "\n%s %s %s %" PRId64 "\n", kind, format_owner(old, owner), old->identity.serial,
            old->identity.not_after_s);
    enum mcomp_status code =
        fflush(file) == 0 && fsync(fileno(file)) == 0 ? MCOMP_OK : err_sys(err, errno, "cannot write %s", path);
    fclose(file);
    return code;
}

/** Reads the next complete record. Returns false at the end of the file. */
static bool read_record(FILE *file, struct record *record)
{
    char line[256], kind[16], expiry[24];
    while (fgets(line, sizeof line, file)) {
        if (sscanf(line, "%15s %23s %64[0-9a-f] %23s", kind, record->owner, record->serial, expiry) == 4 &&
            units_parse_integer(expiry, &record->expiry_s, NULL) == MCOMP_OK) {
            if (units_parse_integer(record->owner, &record->node, NULL) != MCOMP_OK || record->node > NO_NODE)
                record->node = NO_NODE;
            record->replaces_key = strcmp(kind, "replaced") == 0;
            record->retires_key = strcmp(kind, "retired") == 0;
            return true;
        }
    }
    return false;
}

/** Finds an item in a list that is separated by commas or spaces. */
static char *find_item(char *list, const char *item)
{
    for (size_t bytes; *list; list += bytes + (list[bytes] != 0)) {
        bytes = strcspn(list, ", ");
        if (bytes == strlen(item) && strncasecmp(list, item, bytes) == 0)
            return list;
    }
    return NULL;
}

enum mcomp_status node_keys_list_serials(const struct config *config, const struct certificate_info *current,
                                         char **serials, struct err *err)
{
    char path[RECORD_PATH_BYTES], owner[OWNER_BYTES];
    struct record record;
    *serials = strdup(current->identity.serial);
    FILE *file = open_records(config, "re", path);
    if (!file && errno != ENOENT)
        return err_sys(err, errno, "cannot read %s", path);
    while (file && *serials && read_record(file, &record)) {
        char *list = *serials;
        if (strcmp(record.owner, format_owner(current, owner)) != 0 || find_item(list, record.serial))
            continue;
        if (record.replaces_key) { /* the lines so far belong to earlier keys */
            list[strcspn(list, ",")] = '\0';
        } else if (record.expiry_s + CLOCK_MARGIN_S >= clock_utc_ns() / NS_PER_S) {
            if (asprintf(serials, "%s,%s", list, record.serial) < 0)
                *serials = NULL;
            free(list);
        }
    }
    if (file)
        fclose(file);
    return *serials ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

enum mcomp_status node_keys_replace(const struct issuer *issuer, const struct config *before,
                                    const struct config *after, uint32_t node, struct err *err)
{
    char hosts[HOSTS_BYTES], old_hosts[HOSTS_BYTES], implied[GRID_NAME_BYTES_MAX + sizeof ".mcomp"], *rest;
    struct certificate_spec spec = {
        .identity = {.role = IDENTITY_NODE, .node = node}, .hosts = hosts, .days = ISSUE_DAYS};
    struct pem_buffer cert = {0}, key = {0};
    struct certificate_info old;
    struct cert_paths paths;
    memcpy(spec.identity.grid, after->grid, sizeof spec.identity.grid);
    if (cert_files_identity_paths(after, &spec.identity, &paths, err) != MCOMP_OK ||
        certificate_inspect(paths.cert, after->security.ca, after->grid, &old, err) != MCOMP_OK)
        return err->code;
    config_list_hosts(after, node, hosts, sizeof hosts);
    config_list_hosts(before, node, old_hosts, sizeof old_hosts);
    snprintf(implied, sizeof implied, "%s.mcomp", after->grid);
    for (const char *name = strtok_r(old.names, ",", &rest); name; name = strtok_r(NULL, ",", &rest))
        if (strcmp(name, implied) != 0 && !find_item(old_hosts, name) && !find_item(hosts, name))
            snprintf(hosts + strlen(hosts), sizeof hosts - strlen(hosts), ",%s", name);
    enum mcomp_status code = issue_certificate(issuer, &spec, &cert, &key, err);
    if (code == MCOMP_OK)
        code = node_keys_record(after, &old, true, err);
    if (code == MCOMP_OK)
        code = cert_files_write(&paths, &cert, &key, true, UINT32_MAX, err);
    pem_buffer_free(&cert);
    pem_buffer_free(&key);
    return code;
}

enum mcomp_status node_keys_retire(const struct config *config, uint32_t node, struct err *err)
{
    struct certificate_info old;
    struct cert_paths paths;
    if (cert_files_identity_paths(config, &(struct identity){.role = IDENTITY_NODE, .node = node}, &paths, err) !=
        MCOMP_OK)
        return err->code;
    if (access(paths.cert, F_OK) != 0)
        return MCOMP_OK;
    if (certificate_inspect(paths.cert, config->security.ca, config->grid, &old, err) != MCOMP_OK ||
        node_keys_record(config, &old, true, err) != MCOMP_OK)
        return err->code;
    (void)unlink(paths.key);
    return unlink(paths.cert) == 0 ? MCOMP_OK : err_sys(err, errno, "cannot remove %s", paths.cert);
}

/** Returns the latest recorded expiry of a serial number, which a renewal may have kept, or 0. */
static uint64_t find_expiry(const struct config *config, const char *serial)
{
    char path[RECORD_PATH_BYTES];
    struct record record;
    uint64_t expiry_s = 0;
    FILE *file = open_records(config, "re", path);
    while (file && read_record(file, &record))
        if (strcmp(record.serial, serial) == 0 && record.expiry_s > expiry_s)
            expiry_s = record.expiry_s;
    if (file)
        fclose(file);
    return expiry_s;
}

bool node_keys_is_shut_out(const struct config *config, const char *serial)
{
    char revoked[CONFIG_REVOKED_BYTES];
    const uint64_t expiry_s = find_expiry(config, serial);
    memcpy(revoked, config->security.revoked, sizeof revoked);
    return find_item(revoked, serial) || (expiry_s && expiry_s < clock_utc_ns() / NS_PER_S);
}

/** Returns true if any record retires the key of a user or administrator. */
static bool is_retired(const struct config *config, const char *owner)
{
    char path[RECORD_PATH_BYTES];
    struct record record;
    bool is_found = false;
    FILE *file = open_records(config, "re", path);
    while (file && !is_found && read_record(file, &record))
        is_found = record.retires_key && strcmp(record.owner, owner) == 0;
    if (file)
        fclose(file);
    return is_found;
}

/** Computes the new value of security.revoked for node_keys_revoke(), in the form that struct config has. */
static enum mcomp_status list_revoked(const struct config *config, bool includes_users,
                                      char revoked[CONFIG_REVOKED_BYTES], uint32_t *added, struct err *err)
{
    char path[RECORD_PATH_BYTES];
    uint32_t last_replaced[GRID_NODES_MAX] = {0}; /* a record's number, from 1 */
    struct record record;
    memcpy(revoked, config->security.revoked, CONFIG_REVOKED_BYTES);
    *added = 0;
    FILE *file = open_records(config, "re", path);
    if (!file)
        return errno == ENOENT ? MCOMP_OK : err_sys(err, errno, "cannot read %s", path);
    for (uint32_t i = 1; read_record(file, &record); i++)
        if (record.replaces_key && record.node != NO_NODE)
            last_replaced[record.node] = i;
    enum mcomp_status code =
        !ferror(file) && fseek(file, 0, SEEK_SET) == 0 ? MCOMP_OK : err_sys(err, errno, "cannot read %s", path);
    for (uint32_t i = 1; code == MCOMP_OK && read_record(file, &record); i++) {
        bool has_expired = record.expiry_s + CLOCK_MARGIN_S < clock_utc_ns() / NS_PER_S;
        size_t bytes = strlen(record.serial) + 1, used = strlen(revoked);
        char *listed = find_item(revoked, record.serial);
        if (listed && has_expired && find_expiry(config, record.serial) == record.expiry_s)
            memmove(listed, listed + bytes, strlen(listed + bytes) + 1);
        if (listed || has_expired ||
            !(record.node == NO_NODE ? includes_users && is_retired(config, record.owner)
                                     : i <= last_replaced[record.node]))
            continue;
        ++*added;
        if ((size_t)snprintf(revoked + used, CONFIG_REVOKED_BYTES - used, "%s ", record.serial) >=
            CONFIG_REVOKED_BYTES - used)
            code = err_set(
                err, MCOMP_RESOURCE_EXHAUSTED,
                "security.revoked is full: remove the serial numbers of keys that were destroyed from it, and from %s",
                path);
    }
    fclose(file);
    return code;
}

enum mcomp_status node_keys_revoke(const struct config *config, bool includes_users, char **text, uint32_t *added,
                                   struct err *err)
{
    char list[CONFIG_REVOKED_BYTES];
    enum mcomp_status code = list_revoked(config, includes_users, list, added, err);
    if (code != MCOMP_OK || !*added)
        return code;
    for (char *space; (space = strchr(list, ' '));)
        *space = space[1] ? ',' : '\0';
    return config_edit_set(text, "security", 0, "revoked", list)
               ? MCOMP_OK
               : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}
