/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/load_snapshot.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/signals.h"
#include "restore/image.h"
#include "storage/snapshot/file.h"

#define PIECE_BYTES (1u << 20)            /* bytes per read and write, unless max_message is smaller */
#define VERIFY_BYTES (UINT64_C(64) << 20) /* address range verified between checks for signals */
#define WRITER 0u                         /* writer slot to use; no other thread is running yet */

/** Overwrites the entire segment with the node's part of the image. */
static enum mcomp_status load_all(struct segment *segment, const struct config *config, uint32_t node,
                                  struct image *image, struct err *err)
{
    uint64_t k = config->segment_size;
    uint64_t piece = MIN(config->server.max_message, PIECE_BYTES);
    uint8_t *buf = malloc(piece);
    if (!buf)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the restore");
    enum mcomp_status code = MCOMP_OK;
    for (uint64_t offset = 0; code == MCOMP_OK && offset < k; offset += piece) {
        uint64_t length = MIN(k - offset, piece);
        code = image_read(image, node * k + offset, length, buf, err);
        if (code == MCOMP_OK) {
            enum segment_outcome outcome = segment_write(segment, WRITER, offset, length, buf, true);
            /* the segment cannot be frozen, because the snapshot agent has not started */
            MC_ASSERT(outcome == SEGMENT_DONE);
        }
        if (code == MCOMP_OK && signals_stop_pending())
            code = err_set(err, MCOMP_ABORTED, "the process was asked to stop");
    }
    free(buf);
    return code;
}

enum mcomp_status load_snapshot_verify(struct snapshot_reader *reader, const char *path, struct err *err)
{
    uint64_t size = snapshot_reader_grid_bytes(reader);
    enum mcomp_status code = MCOMP_OK;
    for (uint64_t at = 0; code == MCOMP_OK && at < size; at += VERIFY_BYTES) {
        code = snapshot_reader_check(reader, at, MIN(size - at, VERIFY_BYTES), err);
        if (code == MCOMP_OK && signals_stop_pending())
            code = err_set(err, MCOMP_ABORTED, "the process was asked to stop");
    }
    return code == MCOMP_OK ? code : err_wrap(err, code, "restore from %s: nothing was changed", path);
}

enum mcomp_status load_snapshot(struct segment *segment, const struct config *config, uint32_t node,
                                struct snapshot_reader *reader, const char *path, struct err *err)
{
    struct image image;
    uint64_t begin_ns = clock_mono_ns();
    uint32_t round = snapshot_reader_header(reader)->round;
    enum mcomp_status code =
        image_open(&image, reader, config->segment_size, config->nodes, config_node_count(config), err);
    if (image.problem[0])
        log_line(LOG_WARN, "segment", "restore", "", "%s", image.problem);
    if (code == MCOMP_OK)
        code = load_all(segment, config, node, &image, err);
    image_close(&image);
    if (strcmp(snapshot_reader_header(reader)->grid, config->grid) == 0)
        segment_raise_max_round(segment, round);
    if (code != MCOMP_OK)
        return err_wrap(err, code, "restore from %s", path);
    segment_restored(segment);
    /* Set last: after a crash before this point, the next server repeats the restore, and no client has written yet. */
    segment_set_start_file(segment, snapshot_identity_of_copies(snapshot_reader_identity(reader)));
    char keys[96];
    snprintf(keys, sizeof keys, "round=%" PRIu32 " bytes=%" PRIu64 " duration_ns=%" PRIu64, round, config->segment_size,
             clock_mono_ns() - begin_ns);
    log_line(LOG_INFO, "segment", "restore", keys, "its bytes are those of %s", path);
    return MCOMP_OK;
}
