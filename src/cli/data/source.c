/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/source.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/text.h"
#include "base/units.h"
#include "cli/array/element.h"
#include "cli/data/local_file.h"
#include "cli/file_format.h"
#include "cli/grid_nodes.h"
#include "cli/overwrite.h"
#include "cli/place.h"
#include "client/regions/directory_access.h"

#define DIRECTORY_TIMEOUT_MS 5000u /* A plain address must stay usable while the directory's node is down. */

enum mcomp_status source_open_file(struct source *source, const char *path, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    *source = (struct source){.fd = -1};
    bool standard = strcmp(path, "-") == 0;
    snprintf(source->name, sizeof source->name, "%s", standard ? "standard input" : text_quote(path, quoted));
    return input_file_open(path, &source->fd, &source->length, err);
}

enum mcomp_status source_open_memory(struct source *source, const void *bytes, size_t length, struct err *err)
{
    *source = (struct source){.fd = -1, .name = "memory", .length = length, .is_raw = true, .memory = malloc(length + 1)};
    if (!source->memory)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory: %zu bytes are needed", length);
    memcpy(source->memory, bytes, length);
    return MCOMP_OK;
}

static int hex_digit(char c)
{
    if (c >= '0' && c <= '9')
        return c - '0';
    if (c >= 'a' && c <= 'f')
        return c - 'a' + 10;
    return c >= 'A' && c <= 'F' ? c - 'A' + 10 : -1;
}

static bool is_blank(char c)
{
    return c == ' ' || c == '\t' || c == '\n' || c == '\r';
}

enum mcomp_status source_check_hex(const char *digits, struct err *err)
{
    for (const char *at = digits; *at; at++) {
        if (is_blank(*at))
            continue;
        if (hex_digit(*at) < 0 || hex_digit(at[1]) < 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "expected two hexadecimal digits at character %zu: write bytes as 00 to ff, without 0x",
                           (size_t)(at - digits) + 1);
        at++;
    }
    return MCOMP_OK;
}

enum mcomp_status source_open_hex(struct source *source, const char *digits, struct err *err)
{
    enum mcomp_status status = source_open_memory(source, digits, strlen(digits), err);
    if (status != MCOMP_OK)
        return status;
    source->length = 0;
    for (const char *at = digits; *at; at++) {
        if (!is_blank(*at)) {
            source->memory[source->length++] = (uint8_t)(hex_digit(at[0]) << 4 | hex_digit(at[1]));
            at++;
        }
    }
    return MCOMP_OK;
}

void source_close(struct source *source)
{
    if (source->fd >= 0)
        input_file_close(source->fd);
    free(source->memory);
    *source = (struct source){.fd = -1};
}

static enum mcomp_status give_bytes(void *self, uint8_t *bytes, size_t *length, struct err *err)
{
    struct source *source = self;
    if (source->fd >= 0) {
        int reason = transfer_read_all(source->fd, bytes, length);
        if (reason == 0 && source->filter)
            return source->filter(source->filter_arg, bytes, length, err);
        return reason == 0 ? MCOMP_OK : err_sys(err, reason, "cannot read %s", source->name);
    }
    size_t left = (size_t)source->length - source->taken;
    *length = left < *length ? left : *length;
    memcpy(bytes, source->memory + source->taken, *length);
    source->taken += *length;
    return MCOMP_OK;
}

enum mcomp_status source_peek(struct source *source, uint64_t max_length, uint8_t *bytes, size_t count, struct err *err)
{
    if (source->length == TRANSFER_UNTIL_END) {
        size_t length = max_length + 1;
        if (!(source->memory = malloc(length)))
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for %s: give the data as a file", source->name);
        if (give_bytes(source, source->memory, &length, err) != MCOMP_OK)
            return err->code;
        if (length > max_length)
            return err_set(err, MCOMP_OUT_OF_RANGE, "%s does not fit in the region, which has %" PRIu64 " bytes; nothing was changed",
                           source->name, max_length);
        input_file_close(source->fd);
        source->fd = -1;
        source->length = length;
    }
    if (source->fd < 0)
        memcpy(bytes, source->memory, count < source->length ? count : source->length);
    else if (pread(source->fd, bytes, count, lseek(source->fd, 0, SEEK_CUR)) < 0)
        return err_sys(err, errno, "cannot read %s", source->name);
    return MCOMP_OK;
}

static enum cli_exit run_transfer(const struct cli *cli, struct mcomp *grid, const struct transfer_plan *plan, struct source *source)
{
    struct transfer_result result;
    char what[48];
    if (transfer_run(cli, grid, plan, &result) != MCOMP_OK)
        return CLI_FAILED;
    source->stored = result.done;
    snprintf(what, sizeof what, "written at 0x%" PRIx64, plan->address);
    return result.end == TRANSFER_DONE ? transfer_done(cli, plan, &result, what) : transfer_fail(cli, plan, &result);
}

/** The destination of a source, for checking its format. */
struct destination {
    const struct cli *cli;
    struct mcomp *grid;
    const struct mcomp_region *region; /* NULL for a plain address */
    uint64_t address;
    struct source *source;
};

/** Returns true if the destination is in an array, or `if_unknown` if the region directory cannot be read. */
static bool is_in_array(const struct destination *to, bool if_unknown)
{
    struct mcomp_error error;
    struct region_directory directory;
    if (to->region)
        return mcomp_region_info(to->region)->type[0];
    const struct region_call call = {.grid = to->grid, .timeout_ms = MIN(cli_timeout_ms(to->cli), DIRECTORY_TIMEOUT_MS), .error = &error};
    enum mcomp_status status = region_load_directory(&call, &directory);
    if (status != MCOMP_OK)
        return status != MCOMP_NOT_FOUND && if_unknown;
    bool is_array = false;
    for (size_t i = 0; i < directory.count; i++) {
        const struct mcomp_region_info *info = &directory.entries[i].info;
        is_array |= info->type[0] && to->address - info->address < info->bytes;
    }
    region_directory_free(&directory);
    return is_array;
}

/** Refuses a file that would become the elements of an array, and a snapshot at a plain address. Elsewhere, storing a file as it is loses nothing.
 *  `format` is NULL if it is unknown. */
static enum mcomp_status check_format(const struct destination *to, const struct file_format *format, struct err *err)
{
    const struct source *source = to->source;
    if (format && ((format->is_snapshot && !to->region) || is_in_array(to, true)))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is %s, whose header would be stored as data: %s, or add --raw to copy the bytes as they are",
                       source->name, format->description, format->load_remedy);
    if (!format && (to->region || !source->trusts_address) && is_in_array(to, false))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s would be stored as the elements of an array: use 'mcomp load --npy' with a file from "
                       "numpy.save(), or add --raw if it has only elements of the array's type", source->name);
    return MCOMP_OK;
}

/** Refuses text for a named array of numbers, whose elements would get the codes of its characters. An array of uint8 may hold text.
 *  Returns false after reporting a refusal. */
static bool check_text(const struct cli *cli, const struct mcomp_region *region)
{
    char type_name[ELEMENT_NAME_BYTES];
    if (!region || !mcomp_region_info(region)->type[0])
        return true;
    const struct element_type type = element_type_parse(mcomp_region_info(region)->type);
    if (!element_is_numeric(&type) || type.number == NUMBER_UINT8)
        return true;
    cli_message(cli, "the characters would be stored as the elements of an array of %s: assign numbers from Python, use 'mcomp load --npy', "
                "or add --raw to store the characters", element_type_name(&type, type_name));
    return false;
}

/** A filter that checks the first piece of a pipe, and then removes itself. */
static enum mcomp_status check_first_piece(void *arg, uint8_t *bytes, size_t *length, struct err *err)
{
    const struct destination *to = arg;
    to->source->filter = NULL;
    return check_format(to, file_format_from_head(bytes, *length), err);
}

enum cli_exit source_to_grid(const struct cli *cli, struct mcomp *grid, struct source *source, struct arg_place at, uint64_t piece, const char *title)
{
    struct interrupt interrupt;
    struct err err;
    uint64_t length = source->length == TRANSFER_UNTIL_END ? 0 : source->length;
    if (source->length == TRANSFER_UNTIL_END && !at.region)
        grid_nodes_cover(cli, grid, UINT64_MAX);
    struct mcomp_region *region;
    bool is_named = at.region != NULL;
    enum cli_exit placed = place_open(cli, grid, &at, &length, &region);
    const struct file_format *format = source->is_raw ? NULL : file_format_from_fd(source->fd);
    if (placed != CLI_DONE && is_named && format)
        cli_message(cli, "%s is %s: %s", source->name, format->description, format->load_remedy);
    if (placed != CLI_DONE)
        return placed;
    if ((source->is_text && !check_text(cli, region)) || !overwrite_check_source(cli, region, at.address, source)) {
        mcomp_region_close(region);
        return CLI_FAILED;
    }
    struct destination to = {cli, grid, region, at.address, source};
    if (source->length == TRANSFER_UNTIL_END && !source->is_raw) {
        source->filter = check_first_piece;
        source->filter_arg = &to;
    }
    bool is_file = source->length != TRANSFER_UNTIL_END && !source->is_raw;
    if ((is_file && check_format(&to, format, &err) != MCOMP_OK) || interrupt_open(&interrupt, &err) != MCOMP_OK) {
        mcomp_region_close(region);
        return cli_fail_err(cli, &err);
    }
    struct transfer_plan plan = {
        .direction = TRANSFER_TO_GRID,
        .region = region,
        .address = at.address,
        .room = at.room,
        .length = source->length,
        .piece = piece,
        .title = title,
        .interrupt = &interrupt,
        .move = give_bytes,
        .self = source,
    };
    enum cli_exit code = run_transfer(cli, grid, &plan, source);
    source->filter = source->filter == check_first_piece ? NULL : source->filter;
    interrupt_close(&interrupt);
    mcomp_region_close(region);
    return code;
}
