/* SPDX-License-Identifier: Apache-2.0 */
/** Authorization: derives a peer's rights from its certificate and the `user` sections of mcomp.cfg. Rights are
 *  computed once per connection, and again after the file is reloaded.
 *
 *  Without a `security` section nothing is checked: a connection whose rights are NULL may do everything. */
#ifndef NET_DAEMON_RIGHTS_H
#define NET_DAEMON_RIGHTS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "net/tls/identity.h"

/* seconds after its certificate expires at which a client is disconnected, even if it is busy */
#define RIGHTS_EXPIRY_GRACE_S 60

enum privilege {
    MAY_MONITOR = 1 << 0,  /* view counters, latencies, diagnostics and connected clients */
    MAY_SNAPSHOT = 1 << 1, /* take and list snapshots */
    MAY_FETCH = 1 << 2,    /* download snapshot files */
    MAY_RESTORE = 1 << 3,  /* overwrite the entire grid */
    MAY_BE_NODE = 1 << 4   /* send node-to-node requests */
};

/** The rights of one connection. Immutable, and reference-counted. */
struct rights {
    struct identity identity;
    /* the node that impersonates `identity`; its role is IDENTITY_NONE if the peer acts for itself */
    struct identity via;
    unsigned privileges;              /* enum privilege */
    struct config_ranges read, write; /* owned; the rights by range */
    bool reads_all, writes_all;       /* the rights by range cover the whole grid */
    /* the settings from which these rights were computed; holds a reference, see rights_acquire_config() */
    const struct config *config;
    const struct config_user *user; /* the user's section in `config`; NULL for an administrator or a node */
    /** Set only in a temporary copy: makes rights_check() pass on what the ranges do not cover. Errors:
     *  PERMISSION_DENIED. */
    enum mcomp_status (*check_by_name)(void *arg, bool write, uint64_t from, uint64_t to, struct err *err);
    void *check_arg;
    uint64_t owner;   /* identity tag that marks this user's sessions; never 0 */
    uint32_t version; /* value of rights_version when these rights were computed */
};

/** Initializes the module. Call before starting other threads. `config` is borrowed for the life of the process. */
void rights_init(const struct config *config);

/** Reloads the `user` sections and the nodes' addresses. If the file has errors, logs them and keeps the old ones.
 *  Blocks on file I/O. Returns true if the rights were reloaded. */
bool rights_reload(void);

/** Checks that `config` keeps the settings that are fixed while a process runs. Errors: FAILED_PRECONDITION. */
MUST_CHECK enum mcomp_status rights_check_fixed_settings(const struct config *started, const struct config *config,
                                                         struct err *err);

/** Calls rights_reload() if the file has changed since it was last read, at the cost of one stat(2). This lets a
 *  process with few requests notice revoked rights even if only the servers were sent SIGHUP. Thread-safe. */
void rights_reload_if_changed(void);

/** Returns the settings in effect. They stay valid and unchanged until rights_release_config(), even across a reload.
 *  Use them only for what a reload changes, such as the users. Returns NULL before rights_init(). Thread-safe. */
const struct config *rights_acquire_config(void);
void rights_release_config(const struct config *config); /* NULL is allowed */

extern _Atomic bool rights_patterns_exist;

/** Returns true if any user in the settings in effect has `names` or `read_names`. */
static inline bool rights_use_patterns(void)
{
    return atomic_load_explicit(&rights_patterns_exist, memory_order_acquire);
}

/** Computes the rights of an authenticated peer. Owns: on OK the caller calls rights_free(). Thread-safe.
 *  Errors: UNAUTHENTICATED if the peer has no rights at all (the message names what mcomp.cfg lacks);
 *  RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status rights_create(struct rights **rights, const struct identity *identity, struct err *err);

/** Adds a reference, and returns its argument. Accepts NULL. Thread-safe. */
struct rights *rights_hold(struct rights *rights);
/** Releases a reference. Accepts NULL. Thread-safe. */
void rights_free(struct rights *rights);

/** Computes the rights that the current mcomp.cfg gives the holder of `old`. Otherwise like rights_create(); an
 *  impersonating node is checked, too. */
MUST_CHECK enum mcomp_status rights_renew(struct rights **rights, const struct rights *old, struct err *err);

/** Checks the fields of an Impersonate request from a peer that has the rights `sender`, and computes the rights of the
 *  user that they name. Without TLS, `sender` and the result are NULL. Owns: on OK the caller calls rights_free().
 *  Thread-safe.
 *  Errors: PERMISSION_DENIED unless a node impersonates a user or an administrator; INVALID_ARGUMENT; UNAUTHENTICATED
 *  if the user could not connect, either; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status rights_impersonate(struct rights **rights, const struct rights *sender, const char *uri,
                                                const char *serial, uint64_t expiry_s, struct err *err);

/** Returns when the first of the connection's certificates expires, in seconds since 1970. */
static inline int64_t rights_expiry_s(const struct rights *rights)
{
    bool node_expires_first =
        rights->via.role != IDENTITY_NONE && rights->via.not_after_s < rights->identity.not_after_s;
    return node_expires_first ? rights->via.not_after_s : rights->identity.not_after_s;
}

#define RIGHTS_NOT_VIA_GATEWAY_TEXT \
    "a gateway may not send this request for its caller: connect with a client of the native protocol"

/** Listener callback: returns true if the certificate's user may connect. */
bool rights_admit(void *unused, const struct identity *identity, struct err *err);
/** Like rights_admit(), for the metrics port: also requires the monitor right. */
bool rights_admit_monitor(void *unused, const struct identity *identity, struct err *err);

struct channel;

/** Returns true if the peer of an open connection would still be admitted. `*version` starts at 0, and records the
 *  last check, so that only a reload causes another. */
bool rights_readmit(struct channel *channel, uint32_t *version, struct err *err);

extern _Atomic uint32_t rights_version;

/** Makes all rights stale, so that each connection is checked again. */
void rights_invalidate(void);

/** Returns true if mcomp.cfg or the CA has been reloaded since these rights were computed. */
static inline bool rights_are_stale(const struct rights *rights)
{
    return rights->version != atomic_load_explicit(&rights_version, memory_order_relaxed);
}

/** Checks read or write access to all of [from, to). Errors: PERMISSION_DENIED; the message names the user, the range,
 *  and the setting that would allow it. */
MUST_CHECK enum mcomp_status rights_check(const struct rights *rights, bool write, uint64_t from, uint64_t to,
                                          struct err *err);

/** Like rights_check(), but ignores `check_by_name`. */
MUST_CHECK enum mcomp_status rights_check_range(const struct rights *rights, bool write, uint64_t from, uint64_t to,
                                                struct err *err);

/** Returns true if rights_check_range() would succeed. */
bool rights_cover_range(const struct rights *rights, bool write, uint64_t from, uint64_t to);

/** Returns true if the user has `names` or `read_names`. Accepts NULL. */
static inline bool rights_have_patterns(const struct rights *rights)
{
    return rights && rights->user && (rights->user->names.count || rights->user->read_names.count);
}

/** Returns true if the user's patterns allow reading, or with `write` changing, a region of this name. Ignores rights
 *  by range. */
bool rights_match_name(const struct rights *rights, bool write, const char *region_name);

/** Fails with PERMISSION_DENIED, and a message that names the user, the region and the setting that would allow the
 *  access. `action` is a verb: "create". */
enum mcomp_status rights_deny_name(const struct rights *rights, bool write, const char *action, const char *region_name,
                                   struct err *err);

/** Returns true if `rights` allow everything that `others` allow. */
bool rights_include(const struct rights *rights, const struct rights *others);

/** Returns true if each user has the same read and write access to all of [from, to) as to all of [other_from,
 *  other_to). A user with access to only a part of either range makes it false. Thread-safe. */
bool rights_are_same(uint64_t from, uint64_t to, uint64_t other_from, uint64_t other_to);

/** Returns true if each user who may write any byte of [from, to) may write all of [other_from, other_to).
 *  Thread-safe. */
bool rights_writers_may_write(uint64_t from, uint64_t to, uint64_t other_from, uint64_t other_to);

/** Checks for a privilege from enum privilege. `action` describes the request in the error, e.g. "list snapshots".
 *  Errors: PERMISSION_DENIED. */
MUST_CHECK enum mcomp_status rights_check_privilege(const struct rights *rights, enum privilege privilege,
                                                    const char *action, struct err *err);

/** Finds addresses in `target` where a structure from `source` would get other rights: a user who may read or write all
 *  of `source` lacks that right, or another user has it. Returns false if there are none. Otherwise sets *difference to
 *  the first such range, which may extend past the end of `target`. A user whose patterns match `region_name` keeps
 *  that right anywhere, so the structure may leave that user's ranges. Thread-safe. */
bool rights_find_difference(const char *region_name, struct config_range source, struct config_range target,
                            struct config_range *difference);

/** CRC-32C of the settings in effect, as `mcomp config check` prints them. */
uint32_t rights_config_hash(const struct config *config);

#endif
