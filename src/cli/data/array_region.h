/* SPDX-License-Identifier: Apache-2.0 */
/** Regions that hold arrays. An array of records has a second region, NAME.dtype, which lists its fields; see "Element
 *  types" in docs/internals/regions.md. Functions that return an exit code report their errors. */
#ifndef CLI_DATA_ARRAY_REGION_H
#define CLI_DATA_ARRAY_REGION_H

#include "cli/cli.h"
#include "cli/data/npy_header.h"

#define FIELDS_SUFFIX ".dtype"
#define FIELDS_NAME_BYTES (MCOMP_REGION_NAME_BYTES + sizeof FIELDS_SUFFIX)
#define FIELDS_MISSING_FORMAT \
    "region %s" FIELDS_SUFFIX \
    ", which lists the fields of the records, is missing or damaged: restore it from a snapshot"

/** Removes the flag that may follow a stored list of fields. */
void array_region_strip_aligned_suffix(char *fields);

/** Distinguishes a list of fields from a user's region that happens to have its name. */
bool array_region_lists_fields(const struct mcomp_region_info *info);

/** Reads the list of fields of array `name` as it is stored. Sets `fields` to "" if there is none. */
MUST_CHECK enum cli_exit array_region_read_fields(const struct cli *cli, struct mcomp *grid, const char *name,
                                                  char fields[NPY_FIELDS_BYTES_MAX + 1]);

/** Gets the type, fields and shape of a region. Fails if it holds no array. */
MUST_CHECK enum cli_exit array_region_describe(const struct cli *cli, struct mcomp *grid,
                                               const struct mcomp_region_info *info, struct npy_array *array);

/** Creates a region for the array. If there is one with this name, checks that it has the same type, fields and shape.
 */
MUST_CHECK enum cli_exit array_region_prepare(const struct cli *cli, struct mcomp *grid, const char *name,
                                              const struct npy_array *array);

/** Drops the list of fields for this name, if there is one, unless the array exists. */
enum cli_exit array_region_drop_fields(const struct cli *cli, struct mcomp *grid, const char *name);

#endif
