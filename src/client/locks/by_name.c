/* SPDX-License-Identifier: Apache-2.0 */
#include "client/locks/by_name.h"

#include "base/name.h"
#include "client/handle.h"
#include "client/locks/lock_session.h"
#include "client/regions/lock_place.h"
#include "client/regions/region_io.h"
#include "client/regions/strict_names.h"
#include "core/regions/lock_table.h"

static bool is_name(const char *place)
{
    return (place[0] >= 'a' && place[0] <= 'z') || (place[0] >= 'A' && place[0] <= 'Z');
}

enum mcomp_status mcomp_lock_take_named(struct mcomp *grid, const char *place, const struct mcomp_lock_options *options,
                                        struct mcomp_lock **lock, uint32_t timeout_ms, struct mcomp_error *error)
{
    if (!place)
        return error_null(error, "the name");
    char stored[MCOMP_REGION_NAME_BYTES];
    uint64_t deadline_ns = region_io_deadline_ns(grid, timeout_ms), address;
    enum mcomp_status status = options ? lock_check_options(options, error) : MCOMP_OK;
    if (status == MCOMP_OK)
        status = strict_names_check(grid, place, NAME_OF_LOCK_OR_ADDRESS, error);
    if (status != MCOMP_OK)
        return status;
    place = name_is_address(place) ? place : name_encode_lock(place, stored);
    do {
        status = is_name(place) ? lock_take(grid, place, 0, options, lock, region_io_remaining_ms(deadline_ns), error)
                                : MCOMP_INVALID_ARGUMENT;
        if (status != MCOMP_INVALID_ARGUMENT)
            continue;
        status = lock_place_find(grid, place, !grid->skips_name_checks, &address, region_io_remaining_ms(deadline_ns),
                                 error);
        if (status != MCOMP_OK)
            return status;
        status = lock_take(grid, NULL, address, options, lock, region_io_remaining_ms(deadline_ns), error);
    } while (status == MCOMP_NOT_FOUND && is_name(place) && clock_mono_ns() < deadline_ns);
    return status;
}

static Mcomp__V1__Holders holders_by_name(const struct mcomp *grid, const char *place)
{
    Mcomp__V1__Holders request = MCOMP__V1__HOLDERS__INIT;
    request.address = lock_by_name_address(mcomp_size(grid));
    request.lock = (char *)place;
    return request;
}

enum mcomp_status mcomp_lock_watch_named(struct mcomp *grid, const char *place, uint64_t seen, uint32_t wait_ms,
                                         struct mcomp_lock_state *state, struct mcomp_lock_holder *list,
                                         size_t capacity, struct mcomp_error *error)
{
    if (!place)
        return error_null(error, "the name");
    char stored[MCOMP_REGION_NAME_BYTES];
    enum mcomp_status status = strict_names_check(grid, place, NAME_OF_LOCK_OR_ADDRESS, error);
    if (status != MCOMP_OK)
        return status;
    place = name_is_address(place) ? place : name_encode_lock(place, stored);
    struct lock_holders holders = {.state = state, .list = list, .capacity = capacity};
    Mcomp__V1__Holders request = holders_by_name(grid, place);
    status =
        is_name(place) ? lock_query_holders(grid, &request, seen, wait_ms, &holders, error) : MCOMP_INVALID_ARGUMENT;
    if (status != MCOMP_INVALID_ARGUMENT)
        return status;
    status = lock_place_find(grid, place, !grid->skips_name_checks, &holders.address, MCOMP_TIMEOUT_DEFAULT, error);
    return status == MCOMP_OK ? mcomp_lock_watch(grid, holders.address, seen, wait_ms, state, list, capacity, error)
                              : status;
}

enum mcomp_status lock_list_holders(struct mcomp *grid, const char *place, struct lock_holders *holders,
                                    struct mcomp_error *error)
{
    Mcomp__V1__Holders request = holders_by_name(grid, place);
    request.must_exist = true;
    return lock_query_holders(grid, &request, 0, 0, holders, error);
}
