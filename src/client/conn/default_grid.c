/* SPDX-License-Identifier: Apache-2.0 */
#include "client/conn/default_grid.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include "client/conn/discover.h"

#define DEFAULT_GRID_PORT 7100
#define PROBE_TIMEOUT_S 2
#define REMEDY "start a local grid with 'mcomp dev', or name another in MCOMP_URL or MCOMP_CONFIG"

bool default_grid_applies(void)
{
    return !url_from_env() && config_is_absent();
}

/** Returns true if a connection to the default address fails. Discovery alone would retry until its timeout. */
static bool is_port_closed(void)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(DEFAULT_GRID_PORT), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    struct timeval timeout = {.tv_sec = PROBE_TIMEOUT_S};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0)
        return false; /* discovery reports the cause */
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof timeout);
    bool is_closed = connect(fd, (const struct sockaddr *)&address, sizeof address) != 0 && errno != EINTR;
    close(fd);
    return is_closed;
}

enum mcomp_status default_grid_discover(const struct mcomp_options *options, char **text, struct mcomp_error *error)
{
    if (is_port_closed())
        return error_set(
            error, MCOMP_NOT_FOUND, ENOENT, MCOMP_NO_NODE,
            "no configuration (looked at $MCOMP_URL, $MCOMP_CONFIG, ./mcomp.cfg and /etc/mcomp/mcomp.cfg), and nothing answers at " DEFAULT_GRID_ADDRESS
            ": " REMEDY);
    enum mcomp_status status = discover_config(&(struct url){.addresses = DEFAULT_GRID_ADDRESS}, options, text, error);
    if (status != MCOMP_OK && error) {
        size_t length = strlen(error->text);
        snprintf(error->text + length, sizeof error->text - length,
                 "; this address is the default without a configuration: " REMEDY);
    }
    return status;
}
