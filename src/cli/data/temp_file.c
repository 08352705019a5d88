/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/temp_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cli/data/local_file.h"
#include "cli/data/transfer.h"
#include "cli/output/out.h"

const char *temp_file_directory(const char *preferred)
{
    const char *variable = getenv("TMPDIR"), *candidates[] = {preferred, "/var/tmp", "/tmp"};
    if (variable && *variable)
        return variable;
    for (size_t i = 0; i < sizeof candidates / sizeof *candidates; i++)
        if (access(candidates[i], W_OK) == 0)
            return candidates[i];
    return preferred;
}

enum mcomp_status temp_file_spool(int *fd, const char *name, uint64_t *length, struct err *err)
{
    static uint8_t buffer[256 << 10];
    char path[PATH_MAX];
    const char *directory = temp_file_directory("/var/tmp"); /* /tmp may be in memory */
    snprintf(path, sizeof path, "%s/mcomp-XXXXXX", directory);
    int copy = mkostemp(path, O_CLOEXEC), reason = copy < 0 || unlink(path) != 0 ? errno : 0;
    *length = 0;
    for (size_t bytes = sizeof buffer; reason == 0 && bytes == sizeof buffer; *length += bytes) {
        reason = transfer_read_all(*fd, buffer, &bytes);
        reason = reason ? reason : out_write_all(copy, buffer, bytes);
    }
    input_file_close(*fd);
    *fd = copy;
    return reason ? err_sys(err, reason, "cannot copy %s to a temporary file in %s (TMPDIR)", name, directory)
                  : MCOMP_OK;
}
