/* SPDX-License-Identifier: Apache-2.0 */
/** The header of NumPy's .npy files, versions 1 to 3. Does no I/O. */
#ifndef CLI_DATA_NPY_HEADER_H
#define CLI_DATA_NPY_HEADER_H

#include <stdbool.h>

#include "base/err.h"
#include "mcomp_region.h"

#define NPY_MAGIC "\x93NUMPY"
#define NPY_MAGIC_BYTES 6u
#define NPY_FIELDS_BYTES_MAX 65536u
#define NPY_HEADER_BYTES_MAX (NPY_FIELDS_BYTES_MAX + 512u) /* of a header that npy_header_format() writes */
#define NPY_RECORD_PREFIX ">V"                             /* starts the type of a region that holds records */

/** The type and shape of an array. */
struct npy_array {
    char type[MCOMP_REGION_TYPE_BYTES];    /* element type, as the region directory stores it */
    char fields[NPY_FIELDS_BYTES_MAX + 1]; /* for records, their fields as a Python list in UTF-8; otherwise "" */
    uint64_t shape[MCOMP_REGION_DIMENSIONS_MAX];
    uint32_t dimensions;
    bool is_fortran_order;
};

/** Parses the header of a complete file, and checks that the rest is exactly the array's data. Sets *data_at to the
 *  offset of that data. Errors: INVALID_ARGUMENT, also for an array that no region can hold. */
MUST_CHECK enum mcomp_status npy_header_parse(const uint8_t *file, size_t length, struct npy_array *array,
                                              size_t *data_at, struct err *err);

/** Writes the header for an array in C order, and returns its length. */
size_t npy_header_format(const struct npy_array *array, uint8_t header[NPY_HEADER_BYTES_MAX]);

/** Returns the size of a record with these fields, or 0 if they are malformed. */
uint64_t npy_record_bytes(const char *fields);

/** A field of a record, or the record itself. */
struct npy_field {
    const char *name; /* borrowed from the list of fields; not terminated, and with Python's escapes */
    size_t name_bytes;
    char type[MCOMP_REGION_TYPE_BYTES];                 /* "" for a record */
    uint64_t offset, bytes;                             /* in the enclosing record; size of one value */
    uint64_t shape[MCOMP_REGION_DIMENSIONS_MAX], count; /* A subarray's shape, and its number of values or 1. */
    uint32_t dimensions;
    const struct npy_field *first,
        *next;    /* a record's first field; the next field. Padding and empty fields are left out */
    size_t nodes; /* only in the root: length of the array that holds the tree */
};

/** Parses a list of fields into a tree. Returns its root, which the caller frees, or NULL if the list is malformed or
 *  memory is short. */
struct npy_field *npy_parse_record(const char *fields);

#endif
