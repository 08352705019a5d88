/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/restore_io.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "cli/data/transfer.h"
#include "cli/output/progress.h"
#include "mcomp_txn.h"

enum cli_exit restore_find_live(const struct cli *cli, struct mcomp *grid, const char *name, struct live_region *live)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct mcomp_error error;
    struct err ignored;
    *live = (struct live_region){.header_status = MCOMP_NOT_FOUND};
    /* The header counts only if the region is still at the same address afterwards. A structure may have migrated in
     * between. */
    for (bool has_header = false;;) {
        struct mcomp_region *region;
        enum mcomp_status status = mcomp_region_open(grid, name, &region, cli_timeout_ms(cli), &error);
        if (status != MCOMP_OK)
            return status == MCOMP_NOT_FOUND ? CLI_DONE : cli_fail(cli, &error, false);
        bool is_confirmed = has_header && mcomp_region_info(region)->address == live->info.address;
        live->info = *mcomp_region_info(region);
        if (!is_confirmed) {
            memset(header, 0, sizeof header);
            status =
                mcomp_region_read(region, 0, header, MIN(live->info.bytes, sizeof header), cli_timeout_ms(cli), &error);
        }
        mcomp_region_close(region);
        if (is_confirmed)
            break;
        if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
            return cli_fail(cli, &error, false);
        has_header = status == MCOMP_OK;
    }
    live->exists = true;
    /* The region may have grown since the lookup. */
    live->header_status = dict_parse_header(header, DICT_ANY_LENGTH, &live->dict, &ignored);
    return CLI_DONE;
}

enum cli_exit restore_verify_range(const struct cli *cli, const struct restore_part *part, uint64_t address,
                                   uint64_t length)
{
    struct err err;
    if (snapshot_reader_check(part->reader, address, length, &err) == MCOMP_OK)
        return CLI_DONE;
    err_append(&err, "; nothing was changed");
    return cli_fail_err(cli, &err);
}

/** The snapshot range that a transfer has not read yet. */
struct cursor {
    struct snapshot_reader *reader;
    uint64_t address, left;
};

static enum mcomp_status read_next_piece(void *self, uint8_t *bytes, size_t *length, struct err *err)
{
    struct cursor *cursor = self;
    *length = (size_t)MIN(cursor->left, *length);
    enum mcomp_status status =
        *length ? snapshot_reader_read(cursor->reader, cursor->address, *length, bytes, err) : MCOMP_OK;
    cursor->address += *length;
    cursor->left -= *length;
    return status;
}

static enum cli_exit write_pieces(const struct cli *cli, const struct restore_part *part, uint64_t from, uint64_t to,
                                  uint64_t length)
{
    struct interrupt interrupt;
    struct err err;
    struct cursor cursor = {part->reader, from, length};
    struct transfer_result result;
    if (interrupt_open(&interrupt, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    const struct transfer_plan plan = {.direction = TRANSFER_TO_GRID,
                                       .address = to,
                                       .length = length,
                                       .room = length,
                                       .title = "restore",
                                       .piece = transfer_piece_bulk(part->grid),
                                       .interrupt = &interrupt,
                                       .move = read_next_piece,
                                       .self = &cursor};
    enum cli_exit code = transfer_run(cli, part->grid, &plan, &result) != MCOMP_OK ? CLI_FAILED
                         : result.end == TRANSFER_DONE                             ? CLI_DONE
                                                                                   : transfer_fail(cli, &plan, &result);
    interrupt_close(&interrupt);
    return code;
}

static enum cli_exit write_atomically(const struct cli *cli, const struct restore_part *part, uint64_t from,
                                      uint64_t to, uint64_t length)
{
    uint8_t *bytes = malloc(length);
    struct mcomp_error error;
    struct err err;
    enum cli_exit code = CLI_DONE;
    if (!bytes)
        return cli_quit(cli, CLI_FAILED, "out of memory: %" PRIu64 " bytes are needed", length);
    if (snapshot_reader_read(part->reader, from, length, bytes, &err) != MCOMP_OK)
        code = cli_fail_err(cli, &err);
    else if (mcomp_write_atomic(part->grid, to, bytes, length, cli_timeout_ms(cli), &error) != MCOMP_OK)
        code = cli_fail(cli, &error, true);
    free(bytes);
    return code;
}

bool restore_is_atomic(const struct restore_part *part, uint64_t length)
{
    return length <= transfer_piece_atomic(part->grid);
}

enum cli_exit restore_copy(const struct cli *cli, const struct restore_part *part, uint64_t from, uint64_t to,
                           uint64_t length)
{
    return length == 0
               ? CLI_DONE
               : (restore_is_atomic(part, length) ? write_atomically : write_pieces)(cli, part, from, to, length);
}

/** Writes to a region atomically, even across nodes. */
static enum mcomp_status write_region_piece(const struct cli *cli, struct mcomp *grid, struct mcomp_region *region,
                                            uint64_t offset, const uint8_t *bytes, size_t length,
                                            struct mcomp_error *error)
{
    uint64_t address = mcomp_region_info(region)->address + offset, segment = mcomp_segment_size(grid);
    struct mcomp_txn *txn;
    struct mcomp_txn_result result;
    if (address / segment == (address + length - 1) / segment)
        return mcomp_region_write(region, offset, bytes, length, cli_timeout_ms(cli), error);
    enum mcomp_status status = mcomp_region_txn_begin(region, &txn, error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_write(txn, offset, bytes, length, error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, cli_timeout_ms(cli), &result, error);
    mcomp_txn_end(txn);
    return status;
}

enum cli_exit restore_copy_to_region(const struct cli *cli, const struct restore_part *part, uint64_t from,
                                     const char *name, uint64_t offset, uint64_t length)
{
    struct mcomp_region *region;
    struct mcomp_error error;
    struct progress progress;
    struct err err;
    if (mcomp_region_open(part->grid, name, &region, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    uint64_t piece = restore_is_atomic(part, length) ? length : transfer_piece_bulk(part->grid), done = 0;
    uint8_t *bytes = malloc(piece + 1);
    enum mcomp_status read_status = bytes ? MCOMP_OK : err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory"),
                      status = MCOMP_OK;
    progress_begin(&progress, "restore", length, cli->err_terminal && piece < length, clock_mono_ns());
    for (; done < length && read_status == MCOMP_OK && status == MCOMP_OK; done += piece) {
        piece = MIN(length - done, piece);
        read_status = snapshot_reader_read(part->reader, from + done, piece, bytes, &err);
        if (read_status == MCOMP_OK)
            status = write_region_piece(cli, part->grid, region, offset + done, bytes, piece, &error);
        progress_update(&progress, done, clock_mono_ns());
    }
    progress_end(&progress);
    free(bytes);
    mcomp_region_close(region);
    if (read_status == MCOMP_OK && status == MCOMP_OK)
        return CLI_DONE;
    if (done > piece)
        cli_message(cli, "region %s is only partly restored: run the same command again", name);
    return read_status != MCOMP_OK ? cli_fail_err(cli, &err) : cli_fail(cli, &error, false);
}
