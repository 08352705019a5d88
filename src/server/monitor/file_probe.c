/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/file_probe.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/minmax.h"
#include "base/text.h"
#include "base/time_units.h"
#include "config/access_hash.h"
#include "config/addresses.h"
#include "config/file_status.h"
#include "net/daemon/listener.h"
#include "net/daemon/rights.h"
#include "net/tls/files.h"
#include "server/monitor/periodic.h"

#define INTERVAL_NS UINT64_C(5000000000)
#define RETRY_NS UINT64_C(1000000000)
#define FAILURES_MAX 5u /* Consecutive failures after which a file is reported. Files are copied one by one. */

/** A summary of the rights and revocations in one configuration. */
struct access_summary {
    uint32_t hash, revocations;
};

static char path[CONFIG_PATH_BYTES], state_directory[CONFIG_PATH_BYTES], journal_directory[CONFIG_PATH_BYTES];
static uint32_t self;
static enum config_process process;
static struct config_endpoint own_address; /* Empty with --listen. */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* Guards the variables below. Never held during I/O. */
static const struct config *started;                     /* NULL once stopped. */
static uint32_t failures;
static struct err problem;
static bool is_config_bad; /* Otherwise `problem` is about the certificate, key or CA. */
static struct access_summary in_effect, on_disk;
static uint64_t ca_hash;    /* Of the CAs in effect. */
static uint64_t changed_ns; /* When either summary or `ca_hash` last changed. */

static void update_summary_locked(struct access_summary *summary, const struct config *config)
{
    struct access_summary fresh = {.hash = config_hash_access(config)};
    for (const char *at = config->security.revoked; *at; at++)
        fresh.revocations += *at == ' ';
    if (fresh.hash != summary->hash)
        changed_ns = clock_mono_ns();
    *summary = fresh;
}

static void update_in_effect_locked(void)
{
    const struct config *config = rights_acquire_config();
    update_summary_locked(&in_effect, config);
    rights_release_config(config);
    struct tls_context *context = tls_context_get_default();
    const uint64_t fresh = context ? tls_context_get_ca_hash(context) : 0;
    changed_ns = fresh != ca_hash ? clock_mono_ns() : changed_ns;
    ca_hash = fresh;
}

static enum mcomp_status check_settings(const struct config *config, struct err *err)
{
    LOCK_GUARD(&lock);
    enum mcomp_status code = started ? rights_check_fixed_settings(started, config, err) : MCOMP_OK;
    if (started && code == MCOMP_OK && started->security.on)
        update_summary_locked(&on_disk, config);
    return code;
}

/** Applies the rule of tls_context_refresh(): an invalid certificate must not replace a valid one. */
static enum mcomp_status check_credentials(const struct config *config, struct err *err)
{
    struct tls_context *current = tls_context_get_default(), *next = NULL;
    enum mcomp_status code = current ? tls_files_open_node(&next, config, self, err) : MCOMP_OK;
    if (next && tls_context_check_usable(current, NULL) == MCOMP_OK)
        code = tls_context_check_usable(next, err);
    tls_context_close(next);
    return code;
}

/** Checks that the server could create files in a directory, or else in its nearest ancestor that exists. A read-only
 *  mount passes, because systemd applies a new ReadWritePaths= only at the next start. */
static enum mcomp_status check_directory(const char *key, const char *directory, struct err *err)
{
    char at[CONFIG_PATH_BYTES + 2];
    snprintf(at, sizeof at, "%s/.", directory);
    while (access(at, W_OK) != 0 && errno != EROFS) {
        char *slash = strrchr(at, '/');
        if (errno != ENOENT || !slash)
            return err_sys(err, errno, "%s: %s = \"%s\" is not writable", path, key, directory);
        slash[slash == at] = 0;
    }
    return MCOMP_OK;
}

/** Checks the directories that `config` changes. The disk probe tests those in use. */
static enum mcomp_status check_new_directories(const struct config *config, struct err *err)
{
    enum mcomp_status code = MCOMP_OK;
    if (strcmp(config->state, state_directory) != 0)
        code = check_directory("state", config->state, err);
    if (code == MCOMP_OK && config->journal.mode != CONFIG_JOURNAL_OFF &&
        strcmp(config->journal.directory, journal_directory) != 0)
        code = check_directory("journal_directory", config->journal.directory, err);
    return code;
}

/** Checks that the server could listen at its address, if `config` changes the host. */
static enum mcomp_status check_new_address(const struct config *config, struct err *err)
{
    if (!own_address.host[0] || self >= config_listed_nodes(config))
        return MCOMP_OK;
    const struct config_endpoint *address = config_endpoint_of(&config->node[self], process);
    if (!address->host[0] || strcmp(address->host, own_address.host) == 0)
        return MCOMP_OK;
    enum mcomp_status code = listener_check_host(address, err);
    return code == MCOMP_OK ? code : err_wrap(err, code, "%s", path);
}

static uint64_t check_files(void)
{
    struct config config;
    struct err err = {0};
    enum mcomp_status code = config_load_again(&config, path, &err);
    bool has_settings = false;
    if (code == MCOMP_OK) {
        code = check_settings(&config, &err);
        code = code == MCOMP_OK ? check_new_directories(&config, &err) : code;
        code = code == MCOMP_OK ? check_new_address(&config, &err) : code;
        has_settings = code == MCOMP_OK;
        code = has_settings ? check_credentials(&config, &err) : code;
        config_free(&config);
    }
    LOCK_GUARD(&lock);
    if (started)
        update_in_effect_locked();
    failures = code == MCOMP_OK ? 0 : failures + 1;
    problem = err;
    is_config_bad = !has_settings;
    return failures ? RETRY_NS : INTERVAL_NS;
}

static struct periodic task = {.name = "file-probe", .run = check_files};

bool file_probe_start(const struct config *config, uint32_t node, bool second, bool has_listen_option)
{
    struct stat info;
    started = config;
    self = node;
    process = second ? CONFIG_SECOND : CONFIG_HOME;
    if (!has_listen_option)
        own_address = *config_endpoint_of(&config->node[node], process);
    snprintf(path, sizeof path, "%s", config->path);
    snprintf(state_directory, sizeof state_directory, "%s", config->state);
    if (config->journal.mode != CONFIG_JOURNAL_OFF)
        snprintf(journal_directory, sizeof journal_directory, "%s", config->journal.directory);
    update_summary_locked(&on_disk, config);
    const bool is_pipe = config_stat(path, &info) && !S_ISREG(info.st_mode); /* cannot be read again */
    return is_pipe || periodic_start(&task);
}

void file_probe_stop(void)
{
    periodic_stop(&task);
    LOCK_GUARD(&lock);
    started = NULL;
}

void file_probe_fill(Mcomp__V1__StatusResult *status)
{
    static _Thread_local char text[ERR_TEXT_BYTES];
    LOCK_GUARD(&lock);
    if (!started)
        return;
    update_in_effect_locked();
    status->access_hash = in_effect.hash;
    if (failures < FAILURES_MAX)
        return;
    text_show(text, sizeof text, problem.text, strlen(problem.text));
    *(is_config_bad ? &status->config_problem : &status->certificate_problem) = text;
}

void file_probe_fill_access(Mcomp__V1__StatusResult *status)
{
    LOCK_GUARD(&lock);
    if (!started || !on_disk.hash)
        return;
    status->access_hash = in_effect.hash;
    status->file_access_hash = (on_disk.hash + (uint32_t)ca_hash) | 1u;
    status->access_age_ms = (clock_mono_ns() - changed_ns) / NS_PER_MS;
    status->revocations = MIN(in_effect.revocations, on_disk.revocations);
}
