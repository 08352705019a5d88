/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/dict_image.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "cli/snapshot/restore_dict.h"
#include "core/regions/format.h"
#include "core/structures/dict.h"

static bool is_part(const struct dict *dict)
{
    return dict->parts > 1 || hash_range_is_set(dict->range);
}

static enum mcomp_status read_source(void *self, uint64_t address, uint64_t length, void *bytes, struct err *err)
{
    const struct source *source = self;
    if (address > source->length || length > source->length - address)
        return err_set(err, MCOMP_DATA_LOSS, "%s is incomplete", source->name);
    if (source->fd < 0) {
        memcpy(bytes, source->memory + address, length);
        return MCOMP_OK;
    }
    ssize_t done = pread(source->fd, bytes, length, lseek(source->fd, 0, SEEK_CUR) + (off_t)address);
    return done == (ssize_t)length ? MCOMP_OK : err_sys(err, done < 0 ? errno : EIO, "cannot read %s", source->name);
}

/** Returns true if the name is that of a dictionary's first region. Other code reports any error. */
static bool find_dictionary(const struct cli *cli, struct mcomp *grid, const char *name, struct mcomp_region_info *info,
                            struct dict *dict)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    uint8_t header[DICT_HEADER_BYTES];
    struct mcomp_region *region;
    struct err ignored;
    if (mcomp_region_open(grid, name, &region, cli_timeout_ms(cli), NULL) != MCOMP_OK)
        return false;
    bool is_read = mcomp_region_read(region, 0, header, sizeof header, cli_timeout_ms(cli), NULL) == MCOMP_OK;
    *info = *mcomp_region_info(region);
    mcomp_region_close(region);
    return is_read && !region_part_number(info, base_name) &&
           dict_parse_header(header, DICT_ANY_LENGTH, dict, &ignored) == MCOMP_OK &&
           dict_kind(dict) == DICTIONARY_PLAIN;
}

bool dict_image_load(const struct cli *cli, struct mcomp *grid, struct source *source, const char *name,
                     enum cli_exit *code)
{
    uint8_t header[DICT_HEADER_BYTES] = {0};
    struct mcomp_region_info info;
    struct dict live, image;
    struct err err;
    if (strncmp(name, REGION_DICT_PREFIX, strlen(REGION_DICT_PREFIX)) != 0 || isatty(source->fd) ||
        !find_dictionary(cli, grid, name, &info, &live))
        return false;
    if (!is_part(&live) && (source->length == TRANSFER_UNTIL_END || source->length <= info.bytes))
        return false;
    if (source_peek(source, info.bytes, header, sizeof header, &err) != MCOMP_OK) {
        *code = cli_fail_err(cli, &err);
        return true;
    }
    if (dict_parse_header(header, source->length, &image, &err) != MCOMP_OK || dict_kind(&image) != DICTIONARY_PLAIN ||
        is_part(&image) || (!is_part(&live) && image.seed != live.seed))
        return false;
    const struct transfer_plan plan = {.address = info.address};
    uint64_t start_ns = clock_mono_ns();
    info.address = 0;
    info.bytes = source->length;
    *code = restore_dict_image(cli, grid, &info, read_source, source);
    const struct transfer_result result = {.done = source->length, .elapsed_ns = clock_mono_ns() - start_ns};
    if (*code == CLI_DONE)
        *code = transfer_done(cli, &plan, &result, "loaded entry by entry");
    return true;
}
