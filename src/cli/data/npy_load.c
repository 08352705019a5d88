/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/npy_load.h"

#include <errno.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/minmax.h"
#include "cli/data/array_region.h"
#include "cli/data/temp_file.h"
#include "core/regions/format.h"

/** Reads an array that is stored in Fortran order, in C order. */
struct transposer {
    const struct npy_array *array;
    const uint8_t *data;
    uint64_t position; /* bytes produced so far */
};

/** A source's filter that replaces each piece with the next bytes in C order. */
static enum mcomp_status transpose_piece(void *arg, uint8_t *bytes, size_t *length, struct err *err)
{
    struct transposer *transposer = arg;
    const struct npy_array *array = transposer->array;
    const uint64_t size = region_type_bytes(array->type);
    (void)err;
    for (size_t done = 0; done < *length;) {
        uint64_t index = transposer->position / size, skipped = transposer->position % size, stored_index = 0;
        for (uint32_t axis = array->dimensions; axis-- > 0;) {
            stored_index = stored_index * array->shape[axis] + index % array->shape[axis];
            index /= array->shape[axis];
        }
        size_t count = MIN(size - skipped, *length - done);
        memcpy(bytes + done, transposer->data + stored_index * size + skipped, count);
        done += count;
        transposer->position += count;
    }
    return MCOMP_OK;
}

/** Loads the source, whose contents are mapped at `file`. */
static enum cli_exit load_mapped(const struct cli *cli, struct mcomp *grid, struct source source, const uint8_t *file,
                                 struct arg_place at)
{
    static struct npy_array array;
    struct err err;
    size_t data_at;
    uint64_t bytes;
    if (npy_header_parse(file, source.length, &array, &data_at, &err) != MCOMP_OK ||
        region_array_bytes(array.type, array.shape, array.dimensions, &bytes, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_FAILED, "%s: %s", source.name, err.text);
    if (lseek(source.fd, (off_t)data_at, SEEK_SET) < 0)
        return cli_quit(cli, CLI_FAILED, "cannot read %s: %s", source.name, strerror(errno));
    struct transposer transposer = {.array = &array, .data = file + data_at};
    source.length -= data_at;
    source.is_raw = true;
    source.filter = array.is_fortran_order ? transpose_piece : NULL;
    source.filter_arg = &transposer;
    enum cli_exit code = array_region_prepare(cli, grid, at.region, &array);
    return code == CLI_DONE ? source_to_grid(cli, grid, &source, at, transfer_piece_bulk(grid), "load") : code;
}

enum cli_exit npy_load(const struct cli *cli, struct mcomp *grid, struct source *source, struct arg_place at)
{
    struct err err;
    /* Copy a pipe first, so that truncated input is detected before the first write. */
    if ((source->length == TRANSFER_UNTIL_END || lseek(source->fd, 0, SEEK_CUR) != 0) &&
        temp_file_spool(&source->fd, source->name, &source->length, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (source->length == 0)
        return cli_quit(cli, CLI_FAILED, "%s is empty, so it is not a .npy file", source->name);
    void *file = mmap(NULL, source->length, PROT_READ, MAP_PRIVATE, source->fd, 0);
    if (file == MAP_FAILED)
        return cli_quit(cli, CLI_FAILED, "cannot map %s: %s; send it through a pipe", source->name, strerror(errno));
    enum cli_exit code = load_mapped(cli, grid, *source, file, at);
    munmap(file, source->length);
    return code;
}
