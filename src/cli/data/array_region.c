/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/array_region.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "core/regions/format.h"
#include "mcomp_txn.h"

#define FIELDS_TYPE_PREFIX ">S"
#define ALIGNED_SUFFIX " # aligned" /* may follow the fields; a .npy file has no such flag */

/** Opens the region that would list the fields of array `name`. On OK, the caller closes *region. */
static enum mcomp_status open_fields(const struct cli *cli, struct mcomp *grid, const char *name,
                                     struct mcomp_region **region, struct mcomp_error *error)
{
    char fields_name[FIELDS_NAME_BYTES];
    snprintf(fields_name, sizeof fields_name, "%s" FIELDS_SUFFIX, name);
    return mcomp_region_open(grid, fields_name, region, cli_timeout_ms(cli), error);
}

bool array_region_lists_fields(const struct mcomp_region_info *info)
{
    return strncmp(info->type, FIELDS_TYPE_PREFIX, 2) == 0 && info->dimensions == 0 &&
           info->bytes <= NPY_FIELDS_BYTES_MAX;
}

void array_region_strip_aligned_suffix(char *fields)
{
    char *bracket = strrchr(fields, ']');
    if (bracket && strcmp(bracket + 1, ALIGNED_SUFFIX) == 0)
        bracket[1] = 0;
}

enum cli_exit array_region_read_fields(const struct cli *cli, struct mcomp *grid, const char *name,
                                       char fields[NPY_FIELDS_BYTES_MAX + 1])
{
    struct mcomp_region *region;
    struct mcomp_error error;
    memset(fields, 0, NPY_FIELDS_BYTES_MAX + 1);
    enum mcomp_status status = open_fields(cli, grid, name, &region, &error);
    if (status == MCOMP_OK) {
        if (array_region_lists_fields(mcomp_region_info(region)))
            status =
                mcomp_region_read(region, 0, fields, mcomp_region_info(region)->bytes, cli_timeout_ms(cli), &error);
        mcomp_region_close(region);
    }
    return status == MCOMP_OK || status == MCOMP_NOT_FOUND ? CLI_DONE : cli_fail(cli, &error, false);
}

enum cli_exit array_region_describe(const struct cli *cli, struct mcomp *grid, const struct mcomp_region_info *info,
                                    struct npy_array *array)
{
    if (!info->type[0])
        return cli_quit(cli, CLI_FAILED,
                        "region %s has no type and shape: use another region, or omit --npy to copy bytes", info->name);
    memset(array, 0, sizeof *array);
    memcpy(array->type, info->type, sizeof array->type);
    memcpy(array->shape, info->shape, sizeof array->shape);
    array->dimensions = info->dimensions;
    if (strncmp(info->type, NPY_RECORD_PREFIX, 2) != 0)
        return CLI_DONE;
    enum cli_exit code = array_region_read_fields(cli, grid, info->name, array->fields);
    if (code != CLI_DONE)
        return code;
    array_region_strip_aligned_suffix(array->fields);
    if (npy_record_bytes(array->fields) != region_type_bytes(info->type))
        return cli_quit(cli, CLI_FAILED, FIELDS_MISSING_FORMAT, info->name);
    return CLI_DONE;
}

enum cli_exit array_region_drop_fields(const struct cli *cli, struct mcomp *grid, const char *name)
{
    struct mcomp_region *region;
    struct mcomp_error error;
    if (mcomp_region_open(grid, name, &region, cli_timeout_ms(cli), &error) == MCOMP_OK) {
        mcomp_region_close(region);
        return CLI_DONE;
    }
    if (open_fields(cli, grid, name, &region, &error) != MCOMP_OK)
        return CLI_DONE;
    const struct mcomp_region_info *info = mcomp_region_info(region);
    enum mcomp_status status =
        array_region_lists_fields(info) ? mcomp_region_drop(grid, info->name, cli_timeout_ms(cli), &error) : MCOMP_OK;
    mcomp_region_close(region);
    return status == MCOMP_OK || status == MCOMP_NOT_FOUND ? CLI_DONE : cli_fail(cli, &error, false);
}

/** Writes the fields to their region if it is still empty. Returns ALREADY_EXISTS, without setting *error, if it has
 *  other fields. */
static enum mcomp_status write_fields_once(struct mcomp_region *region, const char *fields, uint32_t timeout_ms,
                                           struct mcomp_error *error)
{
    static char stored[NPY_FIELDS_BYTES_MAX];
    struct mcomp_txn *txn;
    struct mcomp_txn_result result = {0};
    size_t length = strlen(fields);
    enum mcomp_status status = mcomp_region_txn_begin(region, &txn, error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_compare(txn, 0, "", 1, error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, 0, fields, length, error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, timeout_ms, &result, error);
    mcomp_txn_end(txn);
    if (result.outcome != MCOMP_TXN_COMPARE_FAILED)
        return status;
    status = mcomp_region_read(region, 0, stored, length, timeout_ms, error);
    return status == MCOMP_OK && memcmp(stored, fields, length) != 0 ? MCOMP_ALREADY_EXISTS : status;
}

/** Stores a record array's field list. Fails if a different list exists, so the first of several creators wins. */
static enum cli_exit store_fields(const struct cli *cli, struct mcomp *grid, const char *name, const char *fields)
{
    char fields_name[FIELDS_NAME_BYTES], type[MCOMP_REGION_TYPE_BYTES];
    struct mcomp_region *region;
    struct mcomp_error error;
    snprintf(fields_name, sizeof fields_name, "%s" FIELDS_SUFFIX, name);
    snprintf(type, sizeof type, FIELDS_TYPE_PREFIX "%zu", strlen(fields));
    const struct mcomp_region_options options = {.type = type, .shape = (const uint64_t[]){0}};
    enum mcomp_status status =
        mcomp_region_create(grid, fields_name, 0, &options, &region, cli_timeout_ms(cli), &error);
    if (status == MCOMP_ALREADY_EXISTS)
        status = open_fields(cli, grid, name, &region, &error);
    if (status == MCOMP_OK) {
        const struct mcomp_region_info *info = mcomp_region_info(region);
        status = array_region_lists_fields(info) && info->bytes == strlen(fields)
                     ? write_fields_once(region, fields, cli_timeout_ms(cli), &error)
                     : MCOMP_ALREADY_EXISTS;
        mcomp_region_close(region);
    }
    if (status == MCOMP_ALREADY_EXISTS)
        return cli_quit(cli, CLI_FAILED,
                        "region %s exists already, with other fields: choose another name, or drop that region if no "
                        "other client has created or is creating %s",
                        fields_name, name);
    return status == MCOMP_OK ? CLI_DONE : cli_fail(cli, &error, false);
}

static enum cli_exit check_existing(const struct cli *cli, struct mcomp *grid, const struct mcomp_region_info *info,
                                    const struct npy_array *array)
{
    static struct npy_array existing;
    if (array_region_describe(cli, grid, info, &existing) != CLI_DONE)
        return CLI_FAILED;
    bool has_type = strcmp(existing.type, array->type) == 0 && strcmp(existing.fields, array->fields) == 0;
    if (has_type && existing.dimensions == array->dimensions &&
        memcmp(existing.shape, array->shape, array->dimensions * sizeof *array->shape) == 0)
        return CLI_DONE;
    return cli_quit(cli, CLI_FAILED, "region %s has another %s than the file: drop it first, or choose another name",
                    info->name, has_type ? "shape" : "element type");
}

enum cli_exit array_region_prepare(const struct cli *cli, struct mcomp *grid, const char *name,
                                   const struct npy_array *array)
{
    struct mcomp_region *region;
    struct mcomp_error error;
    enum mcomp_status status = mcomp_region_open(grid, name, &region, cli_timeout_ms(cli), &error);
    if (status == MCOMP_OK) {
        enum cli_exit code = check_existing(cli, grid, mcomp_region_info(region), array);
        mcomp_region_close(region);
        return code;
    }
    if (status != MCOMP_NOT_FOUND)
        return cli_fail(cli, &error, false);
    if (array->fields[0] && store_fields(cli, grid, name, array->fields) != CLI_DONE)
        return CLI_FAILED;
    const struct mcomp_region_options options = {
        .type = array->type, .shape = array->shape, .dimensions = array->dimensions};
    status = mcomp_region_create(grid, name, 0, &options, NULL, cli_timeout_ms(cli), &error);
    if (status == MCOMP_RESOURCE_EXHAUSTED && array->fields[0])
        (void)array_region_drop_fields(cli, grid, name);
    if (status != MCOMP_OK)
        return cli_fail(cli, &error, false);
    /* A creator that failed may have dropped the fields meanwhile. */
    return array->fields[0] ? store_fields(cli, grid, name, array->fields) : CLI_DONE;
}
