/* SPDX-License-Identifier: Apache-2.0 */
/** Drops structures and resets limiters, without harming other data under the same name. */
#include "client/handle.h"
#include "client/regions/remote.h"
#include "client/structures/open.h"

/** Errors: as region_remote_drop(). */
static enum mcomp_status drop_if_kind(struct mcomp_dict *dict, enum region_drop_kind kind, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    struct mcomp_error ignored;
    const struct region_call call = {.grid = dict->grid, .timeout_ms = timeout_ms, .error = error ? error : &ignored};
    enum mcomp_status status = region_drop_remotely(&call, dict->region, kind);
    if (status == MCOMP_NOT_FOUND)
        status = region_remote_confirm_missing(&call, dict->region);
    return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
}

enum mcomp_status mcomp_dict_drop(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error)
{
    if (dict->cache)
        return drop_if_kind(dict, REGION_DROP_CACHE, timeout_ms, error);
    enum mcomp_status status = mcomp_region_drop(dict->grid, dict->region, timeout_ms, error);
    return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
}

/** Removes the key if it is a limiter's. Returns ALREADY_EXISTS if it holds another value. */
static enum mcomp_status remove_limit(struct mcomp_dict *dict, const void *key, size_t key_bytes, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    enum mcomp_status status =
        mcomp_dict_remove_if_version(dict, key, key_bytes, DICT_VERSION_ANY_LIMITER, timeout_ms, error);
    return status == MCOMP_ABORTED ? MCOMP_ALREADY_EXISTS : status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
}

enum mcomp_status mcomp_dict_reset(struct mcomp_dict *dict, const void *key, size_t key_bytes, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    enum mcomp_status status = remove_limit(dict, key, key_bytes, timeout_ms, error);
    if (status != MCOMP_ALREADY_EXISTS)
        return status;
    return error_set(
        error, MCOMP_FAILED_PRECONDITION, 0, MCOMP_NO_NODE,
        "the key's value does not belong to a limiter; nothing was changed: to delete it, remove it from the dictionary");
}

struct limit_removal {
    struct mcomp_dict *dict;
    uint32_t timeout_ms;
    enum mcomp_status status;
    struct mcomp_error *error;
};

static int remove_if_limit(void *arg, const struct mcomp_dict_entry *entry)
{
    struct limit_removal *removal = arg;
    if (entry->value.type != MCOMP_VALUE_LIMIT)
        return 0;
    enum mcomp_status status =
        remove_limit(removal->dict, entry->key, entry->key_bytes, removal->timeout_ms, removal->error);
    removal->status = status == MCOMP_ALREADY_EXISTS ? MCOMP_OK : status;
    return removal->status != MCOMP_OK;
}

enum mcomp_status dict_drop_limiter(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct limit_removal removal = {dict, timeout_ms, MCOMP_OK, error};
    enum mcomp_status status = drop_if_kind(dict, REGION_DROP_LIMITER, timeout_ms, error);
    if (status != MCOMP_FAILED_PRECONDITION)
        return status;
    status = mcomp_dict_scan(dict, 0, remove_if_limit, &removal, timeout_ms, error);
    return status == MCOMP_OK ? removal.status : status;
}
