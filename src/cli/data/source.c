/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/source.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/text.h"
#include "base/units.h"
#include "cli/data/local_file.h"
#include "cli/grid_nodes.h"
#include "cli/overwrite.h"
#include "cli/place.h"

enum mcomp_status source_open_file(struct source *source, const char *path, struct err *err)
{
    char quoted[TEXT_QUOTE_BYTES];
    *source = (struct source){.fd = -1};
    bool standard = strcmp(path, "-") == 0;
    snprintf(source->name, sizeof source->name, "%s", standard ? "standard input" : text_quote(path, quoted));
    enum mcomp_status status = input_file_open(path, &source->fd, &source->length, err);
    if (status == MCOMP_OK && source->length != TRANSFER_UNTIL_END)
        source->has_head = pread(source->fd, source->head, sizeof source->head, lseek(source->fd, 0, SEEK_CUR)) >= 0;
    return status;
}

enum mcomp_status source_open_memory(struct source *source, const void *bytes, size_t length, struct err *err)
{
    *source = (struct source){.fd = -1, .name = "memory", .length = length, .memory = malloc(length + 1)};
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
        if (reason == 0 && !source->has_head && *length >= sizeof source->head)
            memcpy(source->head, bytes, sizeof source->head);
        source->has_head = true;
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

static void warn_if_npy(const struct cli *cli, const struct source *source)
{
    if (memcmp(source->head, NPY_MAGIC, NPY_MAGIC_BYTES) == 0)
        cli_message(cli, "warning: %s is a .npy file, and its header counts as data: to load only its array, use 'mcomp load --npy'", source->name);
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
    if (placed != CLI_DONE && is_named)
        warn_if_npy(cli, source);
    if (placed != CLI_DONE)
        return placed;
    if (!overwrite_check_source(cli, region, at.address, source)) {
        mcomp_region_close(region);
        return CLI_FAILED;
    }
    if (interrupt_open(&interrupt, &err) != MCOMP_OK) {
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
    if (region && mcomp_region_info(region)->type[0])
        warn_if_npy(cli, source);
    interrupt_close(&interrupt);
    mcomp_region_close(region);
    return code;
}
