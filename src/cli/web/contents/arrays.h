/* SPDX-License-Identifier: Apache-2.0 */
/** API endpoints for the array in the region `name`, or for the table in it if there is a parameter `table`.
 *
 *  Each response for an array has the region's "id". It is {"missing": true} if there is no such array. The caller
 * releases *json. Errors: INVALID_ARGUMENT; those of array_open() and array_read(). */
#ifndef CLI_WEB_ARRAYS_H
#define CLI_WEB_ARRAYS_H

#include <jansson.h>

#include "cli/web/query.h"
#include "mcomp.h"

/** Returns array_summarize(), with a picture of the field whose number is the parameter `field`. */
MUST_CHECK enum mcomp_status arrays_get_summary(struct mcomp *grid, const struct web_query *query, json_t **json,
                                                struct err *err);

/** Returns a table's "width", "ids", "dtype", "optimizer", "lr", "eps", "betas", "scale", "seed" and "track_idle".
 * Reads no rows. */
MUST_CHECK enum mcomp_status arrays_get_options(struct mcomp *grid, const struct web_query *query, json_t **json,
                                                struct err *err);

/** Returns {"value": TEXT} without cutting it. The parameter `number` is its row times "columns" plus its column, as
 *  arrays_get_elements() counts them. */
MUST_CHECK enum mcomp_status arrays_get_value(struct mcomp *grid, const struct web_query *query, json_t **json,
                                              struct err *err);

/** Returns a page of elements that starts at the parameter `index`. The columns of its table are the values of a
 * record, or else the last of several axes.
 *
 *      "axes", "columns"  the axes that the rows run through; the number of columns
 *      "row", "column"    where the page starts
 *      "headers", "rows"  the page: [TEXT], and [{"index": TEXT, "cells": [TEXT, or null if it is unknown]}]
 *      "numeric"          for each header, whether its column holds numbers
 *      "problem"          why the index is invalid, instead of the page; or why cells are unknown
 *
 *  For a table, this scans all ids, and the index is that of id_index_parse(). "start_id" is its id. If that has no
 *  row, there is a "problem" instead of the page, and "next_id" if a greater id has one. Each "index" is an id. "ids"
 *  is their type, and "row_ids" maps the first rows of this page and its neighbours to their ids. */
MUST_CHECK enum mcomp_status arrays_get_elements(struct mcomp *grid, const struct web_query *query, json_t **json,
                                                 struct err *err);

#endif
