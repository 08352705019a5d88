/* SPDX-License-Identifier: Apache-2.0 */
/** The calls on tables that the commands and the gateway use besides those of mcomp_table.h. `error` is never NULL. */
#ifndef CLIENT_TABLE_TABLE_H
#define CLIENT_TABLE_TABLE_H

#include "client/structures/open.h"
#include "mcomp_table.h"

#define TABLE_REQUESTS_MAX 16u /* Sent at once by one call. */
#define TABLE_REQUEST_BYTES (512u << 10)

struct mcomp_table {
    struct mcomp_dict dict; /* Must be first. */
    struct table_format format;
};

/** Opens a table. With a format, creates it on all nodes if it is missing. Errors: those of mcomp_table_open();
 *  FAILED_PRECONDITION also if it has another format. */
MUST_CHECK enum mcomp_status table_open(struct mcomp *grid, const char *name, const struct table_format *format,
                                        struct mcomp_table **table, uint32_t timeout_ms, struct mcomp_error *error);

/** Like table_open(), and gives a new table this size, or 0 for the default. */
MUST_CHECK enum mcomp_status table_create(struct mcomp *grid, const char *name, const struct table_format *format,
                                          uint64_t bytes, struct mcomp_table **table, uint32_t timeout_ms,
                                          struct mcomp_error *error);

/** Like mcomp_table_get(), for valid ids. */
MUST_CHECK enum mcomp_status table_gather(struct mcomp_table *table, const struct table_id *ids, size_t count,
                                          float *rows, uint8_t *found, uint32_t timeout_ms, struct mcomp_error *error);

/** Executes TABLE_ASSIGN, TABLE_LOAD or TABLE_REMOVE for valid ids. After an error, some rows may have changed. */
MUST_CHECK enum mcomp_status table_write(struct mcomp_table *table, enum table_operation operation,
                                         const struct table_id *ids, size_t count, const float *rows,
                                         uint32_t timeout_ms, struct mcomp_error *error);

/** Receives some ids, which are valid until it returns. It may use the table. An error stops the scan. */
typedef enum mcomp_status table_id_visitor(void *arg, struct table_id *ids, size_t count, struct mcomp_error *error);

/** Visits the id of each row that exists throughout the call once, and other ids at most once, in bounded memory. The
 *  ids come in the order of their hashes. Errors: ABORTED if the table was replaced; those of the visitor. */
MUST_CHECK enum mcomp_status table_scan_ids(struct mcomp_table *table, table_id_visitor *visit, void *arg,
                                            uint32_t timeout_ms, struct mcomp_error *error);

/** Returns the id of the table that the handle has last found under its name. A restore by name changes it. */
uint64_t table_get_seed(struct mcomp_table *table);

/** Errors: ABORTED if table_get_seed() is no longer `seed`. */
MUST_CHECK enum mcomp_status table_check_seed(struct mcomp_table *table, uint64_t seed, struct mcomp_error *error);

/** Orders two `struct table_id`s, for qsort() and bsearch(). */
int table_compare_ids(const void *a, const void *b);

/** Reports a lack of memory. Returns RESOURCE_EXHAUSTED. */
enum mcomp_status table_report_no_memory(struct mcomp_error *error);

#endif
