/* SPDX-License-Identifier: Apache-2.0 */
/* Checks the socket options: one lost probe must not close an idle connection, and unacknowledged data is retransmitted
 * soon. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/keep_alive.h"

static int option(int fd, int name)
{
    int value = 0;
    socklen_t bytes = sizeof value;
    return getsockopt(fd, IPPROTO_TCP, name, &value, &bytes) == 0 ? value : -1;
}

static void tolerates_several_lost_probes(void **state)
{
    static const int silent_s[] = {6, 10, 60, 900};
    (void)state;
    for (size_t i = 0; i < sizeof silent_s / sizeof *silent_s; i++) {
        int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
        assert_true(enable_tcp_keepalive(fd, silent_s[i]));
        assert_int_equal(option(fd, TCP_USER_TIMEOUT), 1000 * silent_s[i]);
        assert_in_range(option(fd, TCP_KEEPIDLE) + 2 * option(fd, TCP_KEEPINTVL), 3, silent_s[i] - 1);
        close(fd);
    }
}

static void retransmission_timeout_is_capped(void **state)
{
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0), before = option(fd, TCP_RTO_MAX_MS);
    (void)state;
    assert_true(enable_tcp_keepalive(fd, 60));
    /* kernels before 6.15 lack this option */
    assert_int_equal(option(fd, TCP_RTO_MAX_MS), before < 0 ? -1 : RESEND_MS);
    close(fd);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(tolerates_several_lost_probes),
        cmocka_unit_test(retransmission_timeout_is_capped),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
