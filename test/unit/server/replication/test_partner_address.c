/* SPDX-License-Identifier: Apache-2.0 */
/** Tests when a home process's address counts as new, with a fake clock and name service. */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include <netinet/in.h>
#include <sched.h>

#include "net/link/resolver.h"
#include "server/replication/partner_address.h"

static const struct config_endpoint home = {"pod", 7100, "pod:7100"};
static _Atomic uint32_t published; /* one byte for each address of the name */
static _Atomic uint32_t lookups;
static struct partner_address partner;

__typeof__(config_resolve) __wrap_config_resolve;
enum mcomp_status __wrap_config_resolve(const struct config_endpoint *endpoint UNUSED, bool passive UNUSED,
                                        struct sockaddr_storage *out, socklen_t *out_len, size_t max UNUSED,
                                        size_t *count, struct err *err)
{
    lookups++;
    *count = 0;
    for (uint32_t rest = published; rest; rest >>= 8) {
        *(struct sockaddr_in *)&out[*count] = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = {rest & 0xff}};
        out_len[(*count)++] = sizeof(struct sockaddr_in);
    }
    return *count ? MCOMP_OK : err_set(err, MCOMP_UNAVAILABLE, "no address");
}

/** Changes the name's addresses, and waits until a lookup has returned them. */
static void publish(uint32_t addresses)
{
    published = addresses;
    for (uint32_t before = lookups; lookups < before + 2; sched_yield())
        (void)resolver_count_moves(&home);
}

static enum address_state check(uint64_t start_id, bool has_backup, uint64_t now_s)
{
    const struct council_row row = {.has_backup = has_backup, .start_id[COUNCIL_HOME] = start_id};
    return partner_address_check(&partner, &home, &row, now_s * 1000000000u);
}

static void only_a_new_address_delays_the_failback(void **state UNUSED)
{
    publish(0x0102);
    assert_int_equal(check(1, true, 0), ADDRESS_UNCHANGED);
    assert_int_equal(check(1, true, 100), ADDRESS_SETTLED);

    /* The name disappears, and returns with the same addresses in another order. */
    publish(0);
    publish(0x0201);
    assert_int_equal(check(2, true, 200), ADDRESS_UNCHANGED);

    /* The name moves long before the process has started. */
    publish(3);
    assert_int_equal(check(2, false, 300), ADDRESS_NEW);
    assert_int_equal(check(3, false, 400), ADDRESS_NEW);
    assert_int_equal(check(3, true, 431), ADDRESS_NEW);
    assert_int_equal(check(3, true, 400 + ADDRESS_SETTLE_S), ADDRESS_SETTLED);

    /* Our own cache is stale, which does not lengthen the delay. */
    assert_int_equal(check(4, false, 500), ADDRESS_UNCHANGED);
    publish(4);
    assert_int_equal(check(4, true, 520), ADDRESS_NEW);
    assert_int_equal(check(4, true, 500 + ADDRESS_SETTLE_S), ADDRESS_SETTLED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(only_a_new_address_delays_the_failback)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
