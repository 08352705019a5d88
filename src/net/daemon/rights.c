/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/rights.h"

#include <ctype.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/name.h"
#include "base/time_units.h"
#include "config/addresses.h"
#include "config/file_status.h"
#include "config/patterns.h"
#include "mcomp_region.h"
#include "net/tls/channel.h"
#include "net/tls/tag.h"

#define RANGES_BYTES 200u /* maximum length of a range list in an error message; longer lists are elided */

_Atomic uint32_t rights_version = 1;
_Atomic bool rights_patterns_exist;

/** Settings that a reload has read. They are freed with their last reference. */
struct reloaded_config {
    struct config config;
    _Atomic uint32_t references;
};

struct counted_rights {
    struct rights rights;
    _Atomic uint32_t references;
};

static struct {
    pthread_mutex_t lock; /* guards the fields below */
    /* most recent valid configuration: `started`, or a reference to a struct reloaded_config */
    const struct config *config;
    const struct config *started; /* borrowed; the configuration at startup */
    uint32_t hash;    /* config.hash of the last file read that differs from `started` only in reloadable settings */
    struct stat file; /* file status just before the last read */
} rules = {.lock = PTHREAD_MUTEX_INITIALIZER};

void rights_init(const struct config *config)
{
    rules.config = rules.started = config;
    rules.hash = config->hash;
    (void)config_stat(config->path, &rules.file);
    atomic_store(&rights_patterns_exist, config->security.on && config_has_patterns(config));
}

static const struct config *acquire_config_locked(void)
{
    if (rules.config != rules.started)
        atomic_fetch_add(&((struct reloaded_config *)rules.config)->references, 1);
    return rules.config;
}

const struct config *rights_acquire_config(void)
{
    LOCK_GUARD(&rules.lock);
    return acquire_config_locked();
}

void rights_release_config(const struct config *config)
{
    struct reloaded_config *reloaded = (struct reloaded_config *)config;
    if (!config || config == rules.started || atomic_fetch_sub(&reloaded->references, 1) > 1)
        return;
    config_free(&reloaded->config);
    free(reloaded);
}

/* ---- computing rights ---- */

static bool copy_ranges(struct config_ranges *to, const struct config_ranges *from)
{
    *to = (struct config_ranges){0};
    if (from->count == 0)
        return true;
    to->item = malloc(from->count * sizeof *to->item);
    if (!to->item)
        return false;
    memcpy(to->item, from->item, from->count * sizeof *to->item);
    to->count = from->count;
    return true;
}

static bool covers_grid(const struct config_ranges *ranges, uint64_t grid_bytes)
{
    return ranges->count == 1 && ranges->item[0].from == 0 && ranges->item[0].to >= grid_bytes;
}

static const char *config_file_name(void)
{
    const char *path = rules.config->path, *slash = strrchr(path, '/');
    return slash ? slash + 1 : path;
}

/** Returns true if mcomp.cfg is generated from the values of the Helm chart. */
static bool is_run_by_helm(void)
{
    const char *runner = getenv("MCOMP_RUNNER");
    return runner && strcmp(runner, "helm") == 0;
}

/** Returns the user's section, after checking the certificate's serial number if the section specifies one. The caller
 *  holds the lock. */
static const struct config_user *find_user(const struct identity *identity, struct err *err)
{
    const struct config_user *user = config_user_find(rules.config, identity->name);
    if (!user && is_run_by_helm()) {
        err_set(err, MCOMP_UNAUTHENTICATED,
                "user \"%s\" has no rights: add it to the chart's value 'users' with 'helm upgrade'", identity->name);
        return NULL;
    }
    if (!user) {
        err_set(
            err, MCOMP_UNAUTHENTICATED,
            "user \"%s\" has no rights: add  user \"%s\" { names = \"%s:*\"  quota = \"1GiB\" }  or the like to %s, and send "
            "the servers SIGHUP",
            identity->name, identity->name, isalpha((unsigned char)identity->name[0]) ? identity->name : "app",
            config_file_name());
        return NULL;
    }
    if (user->serial[0] && strcmp(user->serial, identity->serial) != 0) {
        err_set(err, MCOMP_UNAUTHENTICATED,
                "user \"%s\" comes with the certificate %s, and %s:%" PRIu32
                " lets in only %s: use that one, or correct serial",
                identity->name, identity->serial, config_file_name(), user->line, user->serial);
        return NULL;
    }
    return user;
}

/** Grants the rights from a user's section. The caller holds the lock. Returns false if out of memory. */
static bool grant_user_rights(struct rights *rights, const struct config_user *user)
{
    uint64_t grid_bytes = config_total_bytes(rules.started);
    bool reads_all = covers_grid(&user->read, grid_bytes), writes_all = covers_grid(&user->write, grid_bytes);
    rights->user = user;
    rights->reads_all = reads_all;
    rights->writes_all = writes_all;
    rights->privileges = (user->monitor || reads_all ? MAY_MONITOR : 0u) | (user->snapshots ? MAY_SNAPSHOT : 0u) |
                         (user->snapshots && reads_all ? MAY_FETCH : 0u) |
                         (user->snapshots && writes_all ? MAY_RESTORE : 0u);
    return copy_ranges(&rights->read, &user->read) && copy_ranges(&rights->write, &user->write);
}

/** Grants the rights of an admin or a node. Nodes read and write all bytes, because they migrate structures. */
static bool grant_role_rights(struct rights *rights)
{
    struct config_range all = {0, rules.config->segment_size * config_listed_nodes(rules.config)};
    const struct config_ranges whole = {&all, 1};
    rights->reads_all = rights->writes_all = true;
    rights->privileges = MAY_MONITOR | MAY_SNAPSHOT | MAY_FETCH | MAY_RESTORE;
    if (rights->identity.role == IDENTITY_NODE)
        rights->privileges |= MAY_BE_NODE;
    return copy_ranges(&rights->read, &whole) && copy_ranges(&rights->write, &whole);
}

static enum mcomp_status compute_rights(struct rights **out, const struct identity *identity,
                                        const struct identity *via, struct err *err)
{
    const struct config_user *user = NULL;
    struct counted_rights *counted = calloc(1, sizeof *counted);
    struct rights *rights = counted ? &counted->rights : NULL;
    enum mcomp_status code = rights ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
    pthread_mutex_lock(&rules.lock);
    if (rights) {
        counted->references = 1;
        rights->config = acquire_config_locked();
        code = identity_check_revoked(identity, rules.config->security.revoked, err);
    }
    if (code == MCOMP_OK && via->role != IDENTITY_NONE)
        code = identity_check_revoked(via, rules.config->security.revoked, err);
    if (code == MCOMP_OK && identity->role == IDENTITY_USER && !(user = find_user(identity, err)))
        code = MCOMP_UNAUTHENTICATED;
    if (code == MCOMP_OK) {
        rights->identity = *identity;
        rights->via = *via;
        rights->owner = identity_tag(identity);
        rights->version = atomic_load_explicit(&rights_version, memory_order_relaxed);
        if (!(user ? grant_user_rights(rights, user) : grant_role_rights(rights)))
            code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
    }
    pthread_mutex_unlock(&rules.lock);
    if (code == MCOMP_OK)
        *out = rights;
    else
        rights_free(rights);
    return code;
}

enum mcomp_status rights_create(struct rights **out, const struct identity *identity, struct err *err)
{
    return compute_rights(out, identity, &(struct identity){0}, err);
}

enum mcomp_status rights_renew(struct rights **out, const struct rights *old, struct err *err)
{
    return compute_rights(out, &old->identity, &old->via, err);
}

/** Returns true if a serial number has the one spelling that struct identity allows. Any other would not match the list
 *  of revoked certificates. */
static bool is_canonical_serial(const char *serial)
{
    size_t digits = strspn(serial, "0123456789abcdef");
    return digits > 0 && digits <= 2 * IDENTITY_SERIAL_BYTES_MAX && !serial[digits] &&
           (serial[0] != '0' || digits == 1);
}

enum mcomp_status rights_impersonate(struct rights **out, const struct rights *sender, const char *uri,
                                     const char *serial, uint64_t expiry_s, struct err *err)
{
    struct identity user;
    char name[IDENTITY_TEXT_BYTES];
    *out = NULL;
    if (!sender && (*uri || *serial || expiry_s))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the grid has no section security, and so no users: leave the fields of Impersonate empty");
    if (!sender)
        return MCOMP_OK;
    if (rights_check_privilege(sender, MAY_BE_NODE, "act for a user", err) != MCOMP_OK)
        return MCOMP_PERMISSION_DENIED;
    if (identity_parse(&user, uri, strlen(uri), err) != MCOMP_OK)
        return err_wrap(err, MCOMP_INVALID_ARGUMENT, "identity");
    if (!is_canonical_serial(serial) || expiry_s > INT64_MAX)
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "serial must be 1 to 40 lower-case hexadecimal digits without leading zeros, and expiry_s less than 2^63");
    if (user.role == IDENTITY_NODE)
        return err_set(err, MCOMP_PERMISSION_DENIED, "a node cannot be impersonated: name a user or an administrator");
    if (strcmp(user.grid, sender->identity.grid) != 0)
        return err_set(err, MCOMP_UNAUTHENTICATED, "%s belongs to the grid \"%s\": use a certificate of \"%s\"",
                       identity_text(&user, name), user.grid, sender->identity.grid);
    if (expiry_s < clock_utc_ns() / NS_PER_S)
        return err_set(err, MCOMP_UNAUTHENTICATED, "the certificate %s of %s has expired: renew it with 'mcomp cert'",
                       serial, identity_text(&user, name));
    snprintf(user.serial, sizeof user.serial, "%s", serial);
    user.not_after_s = (int64_t)expiry_s;
    return compute_rights(out, &user, &sender->identity, err);
}

struct rights *rights_hold(struct rights *rights)
{
    if (rights)
        atomic_fetch_add_explicit(&((struct counted_rights *)rights)->references, 1, memory_order_relaxed);
    return rights;
}

void rights_free(struct rights *rights)
{
    if (!rights || atomic_fetch_sub(&((struct counted_rights *)rights)->references, 1) > 1)
        return;
    rights_release_config(rights->config);
    free(rights->read.item);
    free(rights->write.item);
    free(rights);
}

bool rights_admit(void *unused UNUSED, const struct identity *identity, struct err *err)
{
    struct rights *rights;
    if (rights_create(&rights, identity, err) != MCOMP_OK)
        return false;
    rights_free(rights);
    return true;
}

bool rights_admit_monitor(void *unused UNUSED, const struct identity *identity, struct err *err)
{
    struct rights *rights;
    if (rights_create(&rights, identity, err) != MCOMP_OK)
        return false;
    bool privilege = rights_check_privilege(rights, MAY_MONITOR, "see metrics", err) == MCOMP_OK;
    rights_free(rights);
    return privilege;
}

bool rights_readmit(struct channel *channel, uint32_t *version, struct err *err)
{
    const uint32_t current = atomic_load(&rights_version);
    if (!channel->tls || *version == current)
        return true;
    *version = current;
    return channel_recheck_peer(channel, err) == MCOMP_OK && rights_admit(NULL, channel_peer(channel), err);
}

/* ---- reloading ---- */

void rights_invalidate(void)
{
    atomic_fetch_add(&rights_version, 1);
}

static void reload_addresses(const struct config *fresh)
{
    if (!config_reload_addresses(rules.started, fresh))
        log_line(LOG_ERROR, "main", "config", "", "out of memory for the nodes' new addresses: reload again");
}

/** Rereads the addresses and the hash of a process without TLS. Warns if the file has gained a `security` section. */
static void reload_without_security(void)
{
    struct config config;
    if (!rules.started || config_load_again(&config, rules.started->path, NULL) != MCOMP_OK)
        return;
    reload_addresses(&config);
    if (config.security.on)
        log_line(LOG_WARN, "rights", "reload", "",
                 "%s has a section security now: restart this process to switch TLS on", config.path);
    pthread_mutex_lock(&rules.lock);
    if (!config.security.on && config.hash_start == rules.started->hash_start)
        rules.hash = config.hash;
    pthread_mutex_unlock(&rules.lock);
    config_free(&config);
}

enum mcomp_status rights_check_fixed_settings(const struct config *started, const struct config *config,
                                              struct err *err)
{
    if (strcmp(config->grid, started->grid) != 0 || config->segment_size != started->segment_size ||
        config->nodes != started->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "%s: it describes another grid than the one that is served",
                       config->path);
    if (config_listed_nodes(config) < config_node_count(started))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "%s: it has no added_node %" PRIu32 ", which has joined",
                       config->path, config_listed_nodes(config));
    if (started->security.on && !config->security.on)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s: the section security is gone: restart the server to serve everybody without TLS",
                       config->path);
    return MCOMP_OK;
}

/** Records the file's current status. Returns true if it has changed. */
static bool update_file_status(void)
{
    struct stat now = {0};
    (void)config_stat(rules.started->path, &now);
    pthread_mutex_lock(&rules.lock);
    const struct stat *seen = &rules.file;
    bool same = now.st_ino == seen->st_ino && now.st_dev == seen->st_dev && now.st_size == seen->st_size &&
                now.st_mtim.tv_sec == seen->st_mtim.tv_sec && now.st_mtim.tv_nsec == seen->st_mtim.tv_nsec;
    rules.file = now;
    pthread_mutex_unlock(&rules.lock);
    return !same;
}

void rights_reload_if_changed(void)
{
    if (rules.started && rules.started->security.on && update_file_status())
        (void)rights_reload();
}

bool rights_reload(void)
{
    struct err err;
    if (!rules.started || !rules.started->security.on) {
        reload_without_security();
        return false;
    }
    (void)update_file_status();
    struct reloaded_config *reloaded = calloc(1, sizeof *reloaded);
    const struct config *unused = reloaded ? &reloaded->config : NULL;
    enum mcomp_status code =
        reloaded ? config_load_again(&reloaded->config, rules.started->path, &err)
                 : err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for reading %s", rules.started->path);
    size_t users = code == MCOMP_OK ? reloaded->config.users : 0;
    if (reloaded)
        reloaded->references = 1;
    pthread_mutex_lock(&rules.lock);
    if (code == MCOMP_OK)
        code = rights_check_fixed_settings(rules.started, &reloaded->config, &err);
    if (code == MCOMP_OK) {
        reload_addresses(&reloaded->config);
        unused = rules.config;
        rules.config = &reloaded->config;
        rules.hash = rules.config->hash;
        atomic_store(&rights_patterns_exist, config_has_patterns(rules.config));
        atomic_fetch_add(&rights_version, 1);
    }
    pthread_mutex_unlock(&rules.lock);
    rights_release_config(unused);
    if (code == MCOMP_OK) {
        log_line(LOG_INFO, "rights", "reload", "", "%zu users have rights", users);
        return true;
    }
    err_append(&err, ". All rights stay as they were");
    log_err(LOG_ERROR, "rights", "reload", "", &err);
    return false;
}

uint32_t rights_config_hash(const struct config *config)
{
    pthread_mutex_lock(&rules.lock);
    /* identical except for rights, which take effect on reload */
    bool same = rules.config && rules.config->hash_start == config->hash_start;
    uint32_t hash = same ? rules.hash : config->hash;
    pthread_mutex_unlock(&rules.lock);
    return hash;
}

/* ---- checking ---- */

/** Narrows [*from, *to) to its first part that `ranges` do not cover. Returns false if it is fully covered. */
static bool find_uncovered_range(const struct config_ranges *ranges, uint64_t *from, uint64_t *to)
{
    size_t low = 0, high = ranges->count; /* binary search for the first range that ends after *from */
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (ranges->item[middle].to <= *from)
            low = middle + 1;
        else
            high = middle;
    }
    if (low < ranges->count && ranges->item[low].from <= *from)
        *from = ranges->item[low++].to;
    if (*from >= *to)
        return false;
    if (low < ranges->count && ranges->item[low].from < *to)
        *to = ranges->item[low].from;
    return true;
}

static bool ranges_include(const struct config_ranges *ranges, const struct config_ranges *others)
{
    for (size_t i = 0; i < others->count; i++) {
        uint64_t from = others->item[i].from, to = others->item[i].to;
        if (find_uncovered_range(ranges, &from, &to))
            return false;
    }
    return true;
}

static bool includes_patterns(const struct config_user *user, const struct config_user *other)
{
    bool includes = true;
    for (size_t i = 0; other && i < other->names.count; i++)
        includes &= user && patterns_include(&user->names, &other->names.item[i]);
    for (size_t i = 0; other && i < other->read_names.count; i++)
        includes &= user && (patterns_include(&user->read_names, &other->read_names.item[i]) ||
                             patterns_include(&user->names, &other->read_names.item[i]));
    return includes;
}

bool rights_include(const struct rights *rights, const struct rights *others)
{
    return !(others->privileges & ~rights->privileges) && ranges_include(&rights->read, &others->read) &&
           ranges_include(&rights->write, &others->write) && includes_patterns(rights->user, others->user);
}

enum coverage { COVERS_NONE, COVERS_PART, COVERS_ALL };

static enum coverage get_coverage(const struct config_ranges *ranges, uint64_t from, uint64_t to)
{
    for (size_t i = 0; i < ranges->count; i++)
        if (ranges->item[i].from < to && from < ranges->item[i].to)
            return ranges->item[i].from <= from && to <= ranges->item[i].to ? COVERS_ALL : COVERS_PART;
    return COVERS_NONE;
}

bool rights_are_same(uint64_t from, uint64_t to, uint64_t other_from, uint64_t other_to)
{
    bool same = true;
    pthread_mutex_lock(&rules.lock);
    for (size_t i = 0; rules.config && i < 2 * rules.config->users && same; i++) {
        const struct config_user *user = &rules.config->user[i / 2];
        const struct config_ranges *ranges = i % 2 ? &user->write : &user->read;
        enum coverage coverage = get_coverage(ranges, from, to);
        same = coverage != COVERS_PART && coverage == get_coverage(ranges, other_from, other_to);
    }
    pthread_mutex_unlock(&rules.lock);
    return same;
}

bool rights_writers_may_write(uint64_t from, uint64_t to, uint64_t other_from, uint64_t other_to)
{
    bool may = true;
    pthread_mutex_lock(&rules.lock);
    for (size_t i = 0; rules.config && i < rules.config->users && may; i++) {
        const struct config_ranges *ranges = &rules.config->user[i].write;
        may = get_coverage(ranges, from, to) == COVERS_NONE || get_coverage(ranges, other_from, other_to) == COVERS_ALL;
    }
    pthread_mutex_unlock(&rules.lock);
    return may;
}

/** Formats the current ranges plus the missing one, e.g. "0..64MiB, 4096..8192". A missing range inside the region
 *  directory is widened to the whole directory, because named regions and locks need all of it. The caller holds the
 *  lock. */
static void format_required_ranges(const struct config_ranges *ranges, uint64_t from, uint64_t to,
                                   char out[RANGES_BYTES])
{
    uint64_t end = config_grid_bytes(rules.config), directory = end - directory_bytes_for(rules.config->segment_size);
    uint64_t enlarged =
        ((uint64_t)rules.config->max_regions / 16 + 1 + (rules.config->max_regions % 16 != 0)) * PAGE_BYTES;
    uint64_t limit = rules.config->segment_size / 16 / PAGE_BYTES * PAGE_BYTES;
    if (limit > DIRECTORY_BYTES_MAX && enlarged > DIRECTORY_BYTES_MAX) /* as in region_configured_slots() */
        directory = end - MIN(enlarged, limit);
    if (from >= directory && to <= end) {
        from = directory;
        to = end;
    }
    char text[RANGES_BYTES - 64] = "";
    FILE *file = ranges->count ? fmemopen(text, sizeof text, "w") : NULL;
    if (file) {
        config_ranges_print(ranges, 0, file);
        bool fits = fflush(file) == 0 && ftell(file) < (long)sizeof text - 1;
        fclose(file);
        if (!fits)
            snprintf(text, sizeof text, "...");
    }
    snprintf(out, RANGES_BYTES, "%s%s0x%" PRIx64 "..0x%" PRIx64, text, *text ? ", " : "", from, to);
}

/** Appends the missing setting to the error, with the location of the user's section ("mcomp.cfg:12"). */
static void PRINTF_LIKE(3, 4) add_remedy(const struct rights *rights, struct err *err, const char *format, ...)
{
    char setting[RANGES_BYTES + 32], text[ERR_TEXT_BYTES];
    va_list args;
    va_start(args, format);
    vsnprintf(setting, sizeof setting, format, args);
    va_end(args);
    pthread_mutex_lock(&rules.lock);
    const struct config_user *user = config_user_find(rules.config, rights->identity.name);
    snprintf(text, sizeof text, ": it takes  %s  in the section  user \"%s\"  (%.64s:%" PRIu32 ")", setting,
             rights->identity.name, config_file_name(), user ? user->line : 0);
    pthread_mutex_unlock(&rules.lock);
    if (is_run_by_helm())
        snprintf(text, sizeof text, ": it takes  %s  in the chart's value 'users.%s'", setting, rights->identity.name);
    err_append(err, text);
}

enum mcomp_status rights_check_range(const struct rights *rights, bool write, uint64_t from, uint64_t to,
                                     struct err *err)
{
    const struct config_ranges *ranges = write ? &rights->write : &rights->read;
    char identity[IDENTITY_TEXT_BYTES], required[RANGES_BYTES];
    if (from >= to || !find_uncovered_range(ranges, &from, &to))
        return MCOMP_OK;
    err_set(err, MCOMP_PERMISSION_DENIED, "%s may not %s 0x%" PRIx64 "..0x%" PRIx64,
            identity_text(&rights->identity, identity), write ? "write" : "read", from, to);
    if (rights->identity.role == IDENTITY_USER) {
        pthread_mutex_lock(&rules.lock);
        format_required_ranges(ranges, from, to, required);
        pthread_mutex_unlock(&rules.lock);
        add_remedy(rights, err, "%s = \"%s\"", write ? "write" : "read", required);
    } else {
        err_append(err, ": use the certificate of a user or administrator");
    }
    return MCOMP_PERMISSION_DENIED;
}

enum mcomp_status rights_check(const struct rights *rights, bool write, uint64_t from, uint64_t to, struct err *err)
{
    if (!rights->check_by_name)
        return rights_check_range(rights, write, from, to, err);
    enum mcomp_status code = MCOMP_OK;
    for (uint64_t end = to;
         code == MCOMP_OK && from < to && find_uncovered_range(write ? &rights->write : &rights->read, &from, &end);
         from = end, end = to)
        code = rights->check_by_name(rights->check_arg, write, from, end, err);
    return code;
}

bool rights_cover_range(const struct rights *rights, bool write, uint64_t from, uint64_t to)
{
    return from >= to || !find_uncovered_range(write ? &rights->write : &rights->read, &from, &to);
}

bool rights_match_name(const struct rights *rights, bool write, const char *region_name)
{
    const struct config_user *user = rights->user;
    return user &&
           (patterns_match(&user->names, region_name) || (!write && patterns_match(&user->read_names, region_name)));
}

enum mcomp_status rights_deny_name(const struct rights *rights, bool write, const char *action, const char *region_name,
                                   struct err *err)
{
    char identity[IDENTITY_TEXT_BYTES], name[MCOMP_REGION_NAME_BYTES];
    size_t length = 0;
    for (const char *at = region_name; *at && length + 1 < sizeof name; at++) {
        bool is_colon = at[0] == '.' && at[1] == '-';
        name[length++] = is_colon ? ':' : *at;
        at += is_colon;
    }
    name[length] = 0;
    const char *pattern = patterns_strip_prefix(name);
    err_set(err, MCOMP_PERMISSION_DENIED, "%s may not %s %s", identity_text(&rights->identity, identity), action, name);
    /* clients also create on a first read, so the user may not need to write at all */
    bool creates = strcmp(action, "create") == 0;
    if (creates && rights_match_name(rights, false, region_name))
        err_append(
            err,
            ": `read_names` lets this user only read it. If it does not exist yet, its owner or an administrator must create it first");
    else if (pattern && name_is_hashed(name))
        add_remedy(rights, err,
                   "a pattern for at most the first %u characters of this long name (a colon counts as two) in %s",
                   NAME_STEM_MAX, write ? "names" : "names or read_names");
    else if (pattern && name_get_stem(pattern, (char[MCOMP_REGION_NAME_BYTES]){0}))
        add_remedy(rights, err, "a pattern for the start of this name, or its stored spelling, in %s",
                   write ? "names" : "names or read_names");
    else if (creates && pattern)
        add_remedy(rights, err, "\"%s\" in names (or in read_names, to only read it)", pattern);
    else if (pattern)
        add_remedy(rights, err, write ? "\"%s\" in names" : "\"%s\" in names or read_names", pattern);
    else
        err_append(err, ": it belongs to the servers");
    return MCOMP_PERMISSION_DENIED;
}

/** Returns the setting that grants a privilege. If any of several would do, returns the first. */
static const char *setting_for_privilege(enum privilege privilege)
{
    if (privilege & MAY_SNAPSHOT)
        return "snapshots = true";
    if (privilege & MAY_MONITOR)
        return "monitor = true";
    return privilege & MAY_FETCH ? "snapshots = true  read = \"all\"" : "snapshots = true  write = \"all\"";
}

enum mcomp_status rights_check_privilege(const struct rights *rights, enum privilege privilege, const char *action,
                                         struct err *err)
{
    char identity[IDENTITY_TEXT_BYTES];
    if (rights->privileges & privilege)
        return MCOMP_OK;
    err_set(err, MCOMP_PERMISSION_DENIED, "%s may not %s", identity_text(&rights->identity, identity), action);
    if (privilege == MAY_BE_NODE)
        err_append(err, ": only nodes do that");
    else
        add_remedy(rights, err, "%s", setting_for_privilege(privilege));
    return MCOMP_PERMISSION_DENIED;
}

/* ---- comparing ranges ---- */

/** Returns the first run of addresses from `from` on that is inside the ranges, or with `!inside` outside them. It
 *  starts at UINT64_MAX if there is none. */
static struct config_range find_run(const struct config_ranges *ranges, uint64_t from, bool inside)
{
    for (const struct config_range *range = ranges->item; range < ranges->item + ranges->count; range++) {
        if (range->to <= from)
            continue;
        if (inside)
            return (struct config_range){MAX(range->from, from), range->to};
        if (range->from > from)
            return (struct config_range){from, range->from};
        from = range->to;
    }
    return (struct config_range){inside ? UINT64_MAX : from, UINT64_MAX};
}

bool rights_find_difference(const char *region_name, struct config_range source, struct config_range target,
                            struct config_range *difference)
{
    *difference = (struct config_range){UINT64_MAX, UINT64_MAX};
    pthread_mutex_lock(&rules.lock);
    for (size_t i = 0; rules.config && i < 2 * rules.config->users; i++) {
        const struct config_user *user = &rules.config->user[i / 2];
        const struct config_ranges *ranges = i % 2 ? &user->write : &user->read;
        bool has_source = ranges->count > 0 && find_run(ranges, source.from, false).from >= source.to;
        if (has_source && (patterns_match(&user->names, region_name) ||
                           (ranges == &user->read && patterns_match(&user->read_names, region_name))))
            continue;
        const struct config_range run = ranges->count > 0 ? find_run(ranges, target.from, !has_source) : *difference;
        if (run.from < difference->from)
            *difference = run;
    }
    pthread_mutex_unlock(&rules.lock);
    return difference->from < target.to;
}
