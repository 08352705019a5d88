/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp's grid as a network block device: a plugin of nbdkit. */
#define NBDKIT_API_VERSION 2
#include <nbdkit-plugin.h>

#include <errno.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#include "client/end_use.h"
#include "client/regions/range.h"
#include "config/config.h"
#include "config/url.h"
#include "core/regions/format.h"
#include "nbdkit/access.h"
#include "nbdkit/disk.h"
#include "nbdkit/settings.h"

#define THREAD_MODEL NBDKIT_THREAD_MODEL_PARALLEL
#define TIMEOUT_MS_DEFAULT 120000u
#define GREETING_MS 2000u
#define BLOCK_PREFERRED 4096u
#define BLOCK_MAX (64u << 20) /* nbdkit refuses longer reads and writes */
#define DESCRIPTION_BYTES 256u
#define WHAT_BYTES 80u
#define CLIENT_NAME "nbdkit-mcomp/" MCOMP_VERSION

static struct settings settings;
static char *config_path; /* absolute, or a connection string; NULL: there is neither */
static struct mcomp *grid; /* this and the next two: NULL before the fork */
static struct mcomp_region *region;
static struct disk *disk;
static bool verifies_tls_clients;

/* ---- the command line ---- */

/** nbdkit leaves the folder that it was started in, and the path is used behind that, too. */
static int keep_config_path(const char *path)
{
    config_path = is_url(path) ? strdup(path) : nbdkit_absolute_path(path);
    return config_path ? 0 : -1;
}

static int plugin_config(const char *key, const char *value)
{
    struct err err;
    if (strcmp(key, "config") != 0) {
        if (settings_take(&settings, key, value, &err) == MCOMP_OK)
            return 0;
        nbdkit_error("%s", err.text);
        return -1;
    }
    if (config_path) {
        nbdkit_error("config: \"%s\" is the second one; one nbdkit serves one grid", value);
        return -1;
    }
    return keep_config_path(value);
}

static int plugin_config_complete(void)
{
    struct err err;
    config_read_pipes_once(); /* the grid is opened twice */
    if (settings_check(&settings, &err) != MCOMP_OK) {
        nbdkit_error("%s", err.text);
        return -1;
    }
    verifies_tls_clients = access_verifies_tls_clients();
    if (!settings.has_timeout)
        settings.timeout_ms = TIMEOUT_MS_DEFAULT;
    const char *usual = config_default_path();
    /* Where there is none, mcomp_open() tries the default address. */
    return config_path || url_from_env() || access(usual, F_OK) != 0 ? 0 : keep_config_path(usual);
}

static void plugin_dump_plugin(void)
{
    printf("mcomp_library=%s\n", mcomp_version());
}

/* ---- the grid ---- */

static void close_grid(void)
{
    mcomp_region_close(region);
    mcomp_close(grid);
    region = NULL;
    grid = NULL;
}

/** Find the bytes of the disk. Only for a region by its name, nodes are asked. */
static enum mcomp_status find_bytes(struct mcomp_error *error)
{
    struct err err;
    if (settings.has_region) {
        enum mcomp_status status = mcomp_region_open(grid, settings.region, &region, settings.timeout_ms, error);
        if (status == MCOMP_OK) {
            settings.offset = mcomp_region_info(region)->address;
            settings.size = mcomp_region_info(region)->bytes;
        }
        return status;
    }
    if (settings_fit(&settings, mcomp_name(grid), mcomp_size(grid), &err) == MCOMP_OK)
        return region_open_range(grid, settings.offset, settings.size, &region, error);
    snprintf(error->text, sizeof error->text, "%s", err.text);
    return err.code;
}

/** Read mcomp.cfg and hold the settings against it. -1: the user was told why. */
static int open_grid(void)
{
    const struct mcomp_options options = {.client_name = CLIENT_NAME, .same_memory = 1};
    struct mcomp_error error;
    if (mcomp_open(&grid, config_path, &options, &error) == MCOMP_OK && find_bytes(&error) == MCOMP_OK)
        return 0;
    nbdkit_error("%s", error.text);
    close_grid();
    return -1;
}

/** What is wrong with settings and mcomp.cfg is found here, where the user still sees it. A handle must not be used behind a fork, so it is opened again
 *  there. */
static int plugin_get_ready(void)
{
    int result = open_grid();
    close_grid();
    return result;
}

/** nbdkit_nanosleep() fails when nbdkit is told to end; in a thread that serves a client, also when that has gone. */
static void *go_on_main(void *arg)
{
    return nbdkit_nanosleep(0, 1) == 0 ? arg : NULL;
}

/** A client that has gone still wants what it has sent: that may be the last write before it was switched off. Also says why not, to the log. */
static bool request_is_wanted(void)
{
    static char yes;
    pthread_t thread;
    void *said = &yes;
    if (pthread_create(&thread, NULL, go_on_main, &yes) == 0)
        pthread_join(thread, &said);
    return said != NULL;
}

static void say(const char *text)
{
    nbdkit_error("%s", text);
}

/** Each request under way has a connection to each of its nodes: as many as we are allowed. */
static void raise_descriptors(void)
{
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0 || limit.rlim_cur == limit.rlim_max)
        return;
    limit.rlim_cur = limit.rlim_max;
    if (setrlimit(RLIMIT_NOFILE, &limit) != 0)
        nbdkit_debug("setrlimit: %s", strerror(errno));
}

/** The library tells programs to open the region again. Here that is the operator's task, who restarts nbdkit. */
static void say_failure(const char *what, enum mcomp_status status, const struct mcomp_error *error)
{
    if (status != MCOMP_NOT_FOUND)
        nbdkit_error("%s%s", what, error->text);
    else if (settings.has_region)
        nbdkit_error("%sregion %s was dropped, or an older snapshot was restored: restart nbdkit to use the region that has this name now, or restore a "
                     "snapshot that has the disk", what, settings.region);
    else
        nbdkit_error("%s%s. Restore a snapshot that has the disk, or restart nbdkit with other bytes", what, error->text);
}

static int plugin_after_fork(void)
{
    const struct disk_host host = {.wanted = request_is_wanted, .say = say};
    struct mcomp_error error;
    raise_descriptors();
    if (open_grid() != 0)
        return -1;
    if (disk_open(&disk, grid, region, settings.timeout_ms, &host, &error) == MCOMP_OK)
        return 0;
    nbdkit_error("%s", error.text);
    return -1;
}

static void plugin_unload(void)
{
    disk_close(disk);
    close_grid();
    free(config_path);
}

/* ---- a client connects ---- */

/** Returns true if the client may use the disk. Logs a refusal. */
static bool admit_client(void)
{
    struct sockaddr_storage peer = {0};
    socklen_t bytes = sizeof peer;
    if (settings.trusted_network || (verifies_tls_clients && nbdkit_is_tls() == 1))
        return true;
    /* With nbdkit -s, the client may be on a pipe. */
    if (nbdkit_peer_name((struct sockaddr *)&peer, &bytes) != 0)
        return errno == ENOTSOCK;
    if (!access_is_local(&peer)) {
        nbdkit_error("refused a client on another machine: authenticate clients with --tls=require and --tls-verify-peer or --tls-psk, "
                     "or add trusted_network=true if everyone who can reach this port may use the disk");
        return false;
    }
    if (peer.ss_family == AF_UNIX || settings.trusted_users || access_is_own_user(&peer, bytes))
        return true;
    nbdkit_error("refused a client that belongs neither to nbdkit's user nor to root: serve it on a Unix socket with -U, "
                 "or add trusted_users=true if every user of this machine may use the disk");
    return false;
}

/** Returns true if the grid has a region directory, even a damaged one. Sets *slots if it is valid. */
static bool has_directory(uint32_t *slots)
{
    uint8_t bytes[REGION_HEADER_BYTES];
    struct region_header header;
    struct mcomp_error error;
    struct err err;
    if (mcomp_read(grid, region_header_address(mcomp_size(grid)), bytes, sizeof bytes, GREETING_MS, &error) != MCOMP_OK)
        return false;
    enum mcomp_status status = region_header_decode(bytes, mcomp_segment_size(grid), &header, &err);
    if (status == MCOMP_OK)
        *slots = header.slots;
    return status != MCOMP_NOT_FOUND;
}

/** Give the bytes up to `end` a name, so that no region or lock is placed where the disk is zero. If a region has some of them already, or if there is no
 *  room for names or no right to create them, nothing needs to be done. Returns false after logging any other failure. */
static bool name_bytes(uint64_t end)
{
    static atomic_bool was_named;
    const struct mcomp_region_options in_place = {.in_place = 1, .at = settings.offset};
    struct mcomp_error error;
    char name[MCOMP_REGION_NAME_BYTES];
    snprintf(name, sizeof name, "disk-%" PRIx64, settings.offset);
    enum mcomp_status status = mcomp_region_create(grid, name, end - settings.offset, &in_place, NULL, GREETING_MS, &error);
    if (status == MCOMP_OK || status == MCOMP_ALREADY_EXISTS || status == MCOMP_FAILED_PRECONDITION || status == MCOMP_PERMISSION_DENIED)
        atomic_store(&was_named, true);
    if (atomic_load(&was_named))
        return true;
    nbdkit_error("refused a client, because new regions and locks could be placed in this disk until its bytes are reserved: %s", error.text);
    return false;
}

/** Regions and locks must not get bytes of a disk that was chosen by its address. It may even take the bytes where their names would be. Nodes let none be put
 *  there from then on. Returns false after logging why the disk must not be written. */
static bool keep_names_out(void)
{
    uint32_t slots = region_default_slots(mcomp_segment_size(grid));
    uint64_t end = settings.offset + settings.size;
    if (end + region_directory_bytes(slots) > mcomp_size(grid))
        grid_set_end_usage(grid, END_USE_OWN);
    bool exists = end + region_directory_bytes(REGION_SLOTS_MAX) > mcomp_size(grid) && has_directory(&slots);
    uint64_t directory = mcomp_size(grid) - region_directory_bytes(slots);
    if (end <= directory)
        return name_bytes(end);
    if (exists)
        nbdkit_error("refused a client, because this disk covers the names of the grid's regions and locks, and writing would destroy them: "
                     "make the disk a region, end it at address %" PRIu64 " with size=, or serve it read-only with -r", directory);
    return !exists;
}

static void *plugin_open(int readonly)
{
    struct mcomp_error error;
    if (!admit_client() || (!readonly && !settings.has_region && !keep_names_out()))
        return NULL;
    enum mcomp_status status = disk_greet(disk, settings.offset, settings.size, &error);
    if (status == MCOMP_OK && region_check_part(region, 0, 1, GREETING_MS, &error) == MCOMP_NOT_FOUND)
        status = MCOMP_NOT_FOUND;
    if (status == MCOMP_OK)
        return disk;
    say_failure("", status, &error);
    return NULL;
}

static const char *plugin_export_description(void *handle UNUSED)
{
    char text[DESCRIPTION_BYTES];
    snprintf(text, sizeof text, "bytes %" PRIu64 " to %" PRIu64 " of mcomp grid %s", settings.offset, settings.offset + settings.size - 1,
             mcomp_name(grid));
    return nbdkit_strdup_intern(text);
}

static int64_t plugin_get_size(void *handle UNUSED)
{
    return (int64_t)settings.size;
}

/** Nothing is kept here: a write that was answered is in the memory of its nodes, and every connection reads it there. */
static int plugin_can_multi_conn(void *handle UNUSED)
{
    return 1;
}

static int plugin_can_fua(void *handle UNUSED)
{
    return NBDKIT_FUA_NATIVE;
}

static int plugin_can_fast_zero(void *handle UNUSED)
{
    return 1; /* it is refused fast */
}

static int plugin_block_size(void *handle UNUSED, uint32_t *minimum, uint32_t *preferred, uint32_t *maximum)
{
    *minimum = 1;
    *preferred = BLOCK_PREFERRED;
    *maximum = BLOCK_MAX;
    return 0;
}

/* ---- requests ---- */

/** One of the few numbers that NBD knows. Linux takes all for EIO. ENOMEM is none for servers by the protocol, and ENOSPC would make qemu stop its machine. */
static int errno_of(enum mcomp_status status)
{
    switch (status) {
    case MCOMP_OUT_OF_RANGE:
    case MCOMP_INVALID_ARGUMENT:
        return EINVAL;
    case MCOMP_PERMISSION_DENIED:
        return EPERM;
    case MCOMP_CANCELLED:
        return ESHUTDOWN;
    default: /* time-outs and want of memory, too */
        return EIO;
    }
}

static int perform(const char *verb, enum disk_action action, void *buffer, uint32_t count, uint64_t offset)
{
    struct mcomp_error error;
    uint64_t address = settings.offset + offset;
    enum mcomp_status status = disk_do(disk, action, address, buffer, count, &error);
    if (status == MCOMP_OK)
        return 0;
    char what[WHAT_BYTES];
    snprintf(what, sizeof what, "%s of %" PRIu32 " bytes at grid address 0x%" PRIx64 ": ", verb, count, address);
    say_failure(what, status, &error);
    nbdkit_set_error(errno_of(status));
    return -1;
}

static int plugin_pread(void *handle, void *buffer, uint32_t count, uint64_t offset, uint32_t flags)
{
    (void)handle, (void)flags;
    return perform("read", DISK_READ, buffer, count, offset);
}

/* What is done when these return is as safe as it gets, so neither FUA nor flush adds anything. */

static int plugin_pwrite(void *handle, const void *data, uint32_t count, uint64_t offset, uint32_t flags)
{
    (void)handle, (void)flags;
    return perform("write", DISK_WRITE, (void *)data, count, offset); /* not changed */
}

static int plugin_zero(void *handle UNUSED, uint32_t count, uint64_t offset, uint32_t flags)
{
    if (flags & NBDKIT_FLAG_FAST_ZERO) { /* zeros take their way to the nodes as other bytes do */
        nbdkit_set_error(EOPNOTSUPP);
        return -1;
    }
    return perform("zero", DISK_ZERO, NULL, count, offset);
}

/** Zeros, since those take no room in snapshots. */
static int plugin_trim(void *handle, uint32_t count, uint64_t offset, uint32_t flags)
{
    (void)handle, (void)flags;
    return perform("trim", DISK_ZERO, NULL, count, offset);
}

static int plugin_flush(void *handle, uint32_t flags)
{
    (void)handle, (void)flags;
    return 0;
}

#define CONFIG_HELP                                                                                    \
    "config=FILE       the grid's mcomp.cfg; default $MCOMP_CONFIG, ./mcomp.cfg, /etc/mcomp/mcomp.cfg\n" \
    "region=NAME       the region that is the disk; or choose it by address:\n"                          \
    "offset=ADDRESS    where in the grid the disk begins; default 0\n"                                   \
    "size=BYTES        how long it is; default: to the end of the grid\n"                                \
    "timeout=TIME      how long a node may leave a request unanswered before it fails;\n"                \
    "                  default 2min, 0: no limit\n"                                                      \
    "trusted_users=true    serve all users of this machine, not only root and nbdkit's own\n"           \
    "trusted_network=true  serve other machines without authentication"

static struct nbdkit_plugin plugin = {
    .name = "mcomp",
    .longname = "mcomp memory grid",
    .version = MCOMP_VERSION,
    .description = "The memory of several machines, or a part of it, as one disk.",
    .magic_config_key = "config",
    .config = plugin_config,
    .config_complete = plugin_config_complete,
    .config_help = CONFIG_HELP,
    .dump_plugin = plugin_dump_plugin,
    .get_ready = plugin_get_ready,
    .after_fork = plugin_after_fork,
    .unload = plugin_unload,
    .open = plugin_open,
    .export_description = plugin_export_description,
    .get_size = plugin_get_size,
    .can_multi_conn = plugin_can_multi_conn,
    .can_fua = plugin_can_fua,
    .can_fast_zero = plugin_can_fast_zero,
    .block_size = plugin_block_size,
    .pread = plugin_pread,
    .pwrite = plugin_pwrite,
    .zero = plugin_zero,
    .trim = plugin_trim,
    .flush = plugin_flush,
};

struct nbdkit_plugin *plugin_init(void); /* defined by the macro below */
NBDKIT_REGISTER_PLUGIN(plugin)
