/* SPDX-License-Identifier: Apache-2.0 */
#include "nbdkit/settings.h"

#include <inttypes.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include "base/name.h"
#include "base/time_units.h"
#include "base/units.h"
#include "core/regions/format.h"

static enum mcomp_status take_offset(struct settings *settings, const char *value, struct err *err)
{
    return units_parse_bytes(value, &settings->offset, err);
}

static enum mcomp_status take_size(struct settings *settings, const char *value, struct err *err)
{
    enum mcomp_status status = units_parse_bytes(value, &settings->size, err);
    if (status == MCOMP_OK && settings->size == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a disk of 0 bytes is not possible; without size=, the disk extends to the end of the grid");
    return status;
}

static enum mcomp_status take_region(struct settings *settings, const char *value, struct err *err)
{
    char stored[MCOMP_REGION_NAME_BYTES];
    value = name_encode_if_valid(value, stored);
    enum mcomp_status status = region_check_name(value, err);
    if (status == MCOMP_OK)
        snprintf(settings->region, sizeof settings->region, "%s", value);
    return status;
}

static enum mcomp_status take_timeout(struct settings *settings, const char *value, struct err *err)
{
    uint64_t ns;
    enum mcomp_status status = units_parse_duration(value, &ns, err);
    if (status != MCOMP_OK)
        return status;
    if (ns > (uint64_t)(MCOMP_NO_TIMEOUT - 1) * NS_PER_MS)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"%s\" is longer than 49 days; 0 means no limit", value);
    settings->timeout_ms = ns == 0 ? MCOMP_NO_TIMEOUT : (uint32_t)((ns + NS_PER_MS - 1) / NS_PER_MS);
    return MCOMP_OK;
}

static enum mcomp_status parse_flag(const char *value, bool *flag, struct err *err)
{
    *flag = strcmp(value, "true") == 0;
    if (*flag || strcmp(value, "false") == 0)
        return MCOMP_OK;
    return err_set(err, MCOMP_INVALID_ARGUMENT, "\"%s\" is neither true nor false", value);
}

static enum mcomp_status take_trusted_network(struct settings *settings, const char *value, struct err *err)
{
    return parse_flag(value, &settings->trusted_network, err);
}

static enum mcomp_status take_trusted_users(struct settings *settings, const char *value, struct err *err)
{
    return parse_flag(value, &settings->trusted_users, err);
}

static const struct setting {
    const char *key;
    enum mcomp_status (*take)(struct settings *settings, const char *value, struct err *err);
    size_t given; /* place in struct settings of the flag that it was there */
} table[] = {
    {"offset", take_offset, offsetof(struct settings, has_offset)},
    {"size", take_size, offsetof(struct settings, has_size)},
    {"region", take_region, offsetof(struct settings, has_region)},
    {"timeout", take_timeout, offsetof(struct settings, has_timeout)},
    {"trusted_network", take_trusted_network, offsetof(struct settings, has_trusted_network)},
    {"trusted_users", take_trusted_users, offsetof(struct settings, has_trusted_users)},
};

enum mcomp_status settings_take(struct settings *settings, const char *key, const char *value, struct err *err)
{
    for (size_t i = 0; i < sizeof table / sizeof *table; i++) {
        if (strcmp(key, table[i].key) != 0)
            continue;
        bool *given = (bool *)((char *)settings + table[i].given);
        if (*given)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: it is there twice", key);
        *given = true;
        enum mcomp_status status = table[i].take(settings, value, err);
        return status == MCOMP_OK ? status : err_wrap(err, status, "%s", key);
    }
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "there is no setting \"%s\"; there are config, region, offset, size, timeout, trusted_users and trusted_network", key);
}

enum mcomp_status settings_check(const struct settings *settings, struct err *err)
{
    if (settings->has_region && (settings->has_offset || settings->has_size))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: region= says where the disk is, and how long: leave out one of them",
                       settings->has_offset ? "offset" : "size");
    return MCOMP_OK;
}

enum mcomp_status settings_fit(struct settings *settings, const char *grid_name, uint64_t grid_bytes, struct err *err)
{
    char bytes[UNITS_TEXT_BYTES];
    uint64_t left = settings->offset < grid_bytes ? grid_bytes - settings->offset : 0;
    if (left == 0)
        return err_set(err, MCOMP_OUT_OF_RANGE, "offset: %" PRIu64 " lies behind the last byte of grid \"%s\", which has %" PRIu64 " bytes (%s)",
                       settings->offset, grid_name, grid_bytes, units_format_bytes(grid_bytes, bytes));
    if (settings->size > left)
        return err_set(err, MCOMP_OUT_OF_RANGE, "size: %" PRIu64 " bytes from %" PRIu64 " on are more than grid \"%s\" has, which is %" PRIu64
                       " bytes (%s); at most %" PRIu64 " are possible there", settings->size, settings->offset, grid_name, grid_bytes,
                       units_format_bytes(grid_bytes, bytes), left);
    if (settings->size == 0)
        settings->size = left;
    return MCOMP_OK;
}
