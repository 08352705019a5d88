/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/byte_view.h"

#include <stdio.h>
#include <string.h>

#include "base/minmax.h"
#include "cli/place.h"

enum cli_exit byte_view_open(struct byte_view *view, const struct cli *cli, const char *file)
{
    struct err err;
    *view = (struct byte_view){.timeout_ms = cli_timeout_ms(cli)};
    if (!file) {
        if (cli_open(cli, 0, &view->grid) != MCOMP_OK)
            return CLI_FAILED;
        /* if no node responds, the first read reports it */
        (void)!mcomp_refresh_nodes(view->grid, view->timeout_ms, NULL);
        view->size = mcomp_total_size(view->grid);
        view->directory_end = mcomp_size(view->grid);
        view->segment_size = mcomp_segment_size(view->grid);
        snprintf(view->name, sizeof view->name, "grid %.56s", mcomp_name(view->grid));
        return CLI_DONE;
    }
    if (snapshot_reader_open(&view->reader, file, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    const char *slash = strrchr(file, '/');
    view->size = snapshot_reader_grid_bytes(view->reader);
    view->segment_size = snapshot_reader_header(view->reader)->segment_size;
    view->directory_end = snapshot_initial_nodes(snapshot_reader_header(view->reader)) * view->segment_size;
    snprintf(view->name, sizeof view->name, "snapshot %.52s", slash ? slash + 1 : file);
    return CLI_DONE;
}

void byte_view_close(struct byte_view *view)
{
    mcomp_region_close(view->region);
    mcomp_close(view->grid);
    snapshot_reader_close(view->reader);
    *view = (struct byte_view){0};
}

enum mcomp_status byte_view_read(const struct byte_view *view, uint64_t address, void *bytes, uint64_t length,
                                 struct err *err)
{
    struct mcomp_error error;
    if (view->reader)
        return snapshot_reader_read(view->reader, address, length, bytes, err);
    uint64_t from = address, to = address; /* The part of the range that is in the region. */
    if (view->region) {
        const struct mcomp_region_info *info = mcomp_region_info(view->region);
        from = MAX(address, info->address);
        to = MIN(address + length, info->address + info->bytes);
    }
    enum mcomp_status status = MCOMP_OK;
    if (from != address || to != address + length)
        status = mcomp_read(view->grid, address, bytes, length, view->timeout_ms, &error);
    if (status == MCOMP_OK && from < to)
        status = place_read(view->grid, view->region, from, (uint8_t *)bytes + (from - address), to - from,
                            view->timeout_ms, &error);
    return status == MCOMP_OK ? status : err_set(err, status, "%s", error.text);
}
