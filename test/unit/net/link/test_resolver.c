/* SPDX-License-Identifier: Apache-2.0 */
/** Tests resolver_recall() with a name service whose behaviour depends on the port. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "net/link/resolver.h"

enum { ANSWERS = 1, FAILS, HANGS };

enum mcomp_status __wrap_config_resolve(const struct config_endpoint *endpoint, bool passive,
                                        struct sockaddr_storage *out, socklen_t *out_len, size_t max, size_t *count,
                                        struct err *err);
enum mcomp_status __wrap_config_resolve(const struct config_endpoint *endpoint, bool passive UNUSED,
                                        struct sockaddr_storage *out, socklen_t *out_len, size_t max UNUSED,
                                        size_t *count, struct err *err)
{
    const struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(ANSWERS)};
    if (endpoint->port == HANGS)
        pause();
    if (endpoint->port == FAILS)
        return err_set(err, MCOMP_UNAVAILABLE, "no address");
    memcpy(out, &address, sizeof address);
    *out_len = sizeof address;
    *count = 1;
    return MCOMP_OK;
}

static enum mcomp_status recall(const char *host, uint16_t port, int cancel_fd)
{
    struct config_endpoint endpoint = {.port = port};
    struct sockaddr_storage found = {0};
    struct sockaddr_in address;
    struct err err;
    snprintf(endpoint.host, sizeof endpoint.host, "%s", host);
    snprintf(endpoint.text, sizeof endpoint.text, "%s:%u", host, port);
    enum mcomp_status code = resolver_recall(&endpoint, cancel_fd, &found, &(socklen_t){0}, 1, &(size_t){0}, &err);
    memcpy(&address, &found, sizeof address);
    assert_int_equal(ntohs(address.sin_port), code == MCOMP_OK ? port : 0);
    return code;
}

static void known_name_needs_no_name_service(void **state UNUSED)
{
    assert_int_equal(recall("known.test", ANSWERS, -1), MCOMP_OK);
    assert_int_equal(recall("known.test", FAILS, -1), MCOMP_OK);
    assert_int_equal(recall("known.test", HANGS, -1), MCOMP_OK);
}

static void unknown_name_fails_or_is_cancelled(void **state UNUSED)
{
    int cancel_fd = eventfd(1, EFD_CLOEXEC);
    assert_int_equal(recall("unknown.test", FAILS, -1), MCOMP_UNAVAILABLE);
    assert_int_equal(recall("unknown.test", HANGS, cancel_fd), MCOMP_CANCELLED);
    close(cancel_fd);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(known_name_needs_no_name_service),
        cmocka_unit_test(unknown_name_fails_or_is_cancelled),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
