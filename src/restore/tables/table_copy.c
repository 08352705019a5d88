/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/tables/table_copy.h"

#include <inttypes.h>
#include <stdlib.h>

#include "client/call.h"

#define COPY_BATCH_BYTES (4u << 20)
#define TABLE_BYTES_MIN (UINT64_C(1) << 20)

struct table_copy {
    struct table_staging *staging;
    uint32_t floats, id_bytes_max; /* Of one row. */
    size_t count, capacity;        /* Rows in the batch, which the next three fields hold. */
    struct table_id *ids;
    uint8_t *id_bytes;
    float *values;
    uint64_t rows;
    bool has_failed;
    struct mcomp_error *error;
};

struct table_format table_copy_format(const struct stored_table *source, enum table_weight_type weight_type)
{
    const struct table_format *format = &source->format;
    return !weight_type ? *format
                        : (struct table_format){.width = format->width,
                                                .id_type = format->id_type,
                                                .weight_type = weight_type,
                                                .track_idle = format->track_idle,
                                                .seed = format->seed,
                                                .scale = format->scale};
}

static void write_batch(struct table_copy *copy)
{
    if (!copy->has_failed && copy->count > 0)
        copy->has_failed = table_staging_write(copy->staging, TABLE_LOAD, copy->ids, copy->count, copy->values,
                                               copy->error) != MCOMP_OK;
    copy->count = 0;
}

/** Implements table_row_visitor. */
static void add_row(void *arg, struct table_id id, const float *row)
{
    struct table_copy *copy = arg;
    const enum table_weight_type type = copy->staging->table->format.weight_type;
    uint8_t halves[2 * TABLE_WIDTH_MAX];
    if (type != TABLE_FLOAT32 && !table_encode(type, row, copy->floats, halves) && !copy->has_failed) {
        copy->has_failed = true;
        (void)error_set(copy->error, MCOMP_OUT_OF_RANGE, 0, MCOMP_NO_NODE,
                        "a weight is too large for this type of float: use bfloat16 or float32");
    }
    copy->ids[copy->count] =
        (struct table_id){memcpy(copy->id_bytes + copy->count * copy->id_bytes_max, id.data, id.bytes), id.bytes};
    memcpy(copy->values + copy->count * copy->floats, row, copy->floats * sizeof *row);
    copy->rows++;
    if (++copy->count == copy->capacity)
        write_batch(copy);
}

/** Checks that the temporary table still has all rows. A node may have lost its memory, or have been restored. */
static enum mcomp_status check_row_count(const struct table_copy *copy)
{
    struct mcomp_dict_state state;
    const enum mcomp_status status =
        mcomp_dict_status(&copy->staging->table->dict, &state, copy->staging->timeout_ms, copy->error);
    if (status != MCOMP_OK || state.entries == copy->rows)
        return status;
    return error_set(copy->error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                     "the temporary table has %" PRIu64 " rows instead of %" PRIu64
                     ", as after a recovery of the grid: try again",
                     state.entries, copy->rows);
}

static enum mcomp_status stage_and_switch(struct table_copy *copy, const struct stored_table *source,
                                          const struct table_format *format, uint64_t bytes)
{
    const struct stored_table_walk walk = {.range = {0, UINT32_MAX},
                                           .floats = copy->floats,
                                           .visit = add_row,
                                           .arg = copy,
                                           .is_stopped = &copy->has_failed};
    struct err err;
    copy->rows = copy->count = 0;
    copy->has_failed = false;
    enum mcomp_status status = table_staging_open(copy->staging, format, bytes, copy->error);
    if (status == MCOMP_OK && stored_table_walk(source, &walk, &err) != MCOMP_OK)
        status = region_set_error(&(struct region_call){.error = copy->error}, &err);
    if (status == MCOMP_OK) {
        write_batch(copy);
        status = copy->has_failed ? copy->error->status : check_row_count(copy);
    }
    if (status == MCOMP_OK)
        status = table_staging_commit(copy->staging, true, copy->error);
    table_staging_close(copy->staging);
    return status;
}

/** Returns about the least size of a table that takes the copy without growing. */
static uint64_t estimate_bytes(const struct stored_table *source, const struct table_format *format)
{
    const double overhead = 32 + TABLE_INTEGER_BYTES; /* an entry's header and key */
    uint64_t bytes = 0;
    for (const struct stored_table_part *part = source->parts; part < source->parts + source->part_count; part++)
        bytes += dict_block_offset(&part->dict, part->dict.used);
    const double ratio = (table_row_bytes(format) + overhead) / (table_row_bytes(&source->format) + overhead);
    return MAX((uint64_t)((double)bytes * ratio), TABLE_BYTES_MIN);
}

enum mcomp_status table_copy_run(const struct stored_table *source, const struct table_format *format,
                                 struct table_staging *staging, uint64_t *rows, struct mcomp_error *error)
{
    struct table_copy copy = {.staging = staging,
                              .floats = table_row_floats(format),
                              .id_bytes_max = table_listed_bytes_max(format),
                              .error = error};
    copy.capacity = COPY_BATCH_BYTES / (copy.floats * sizeof(float) + copy.id_bytes_max + sizeof *copy.ids);
    copy.ids = calloc(copy.capacity, sizeof *copy.ids);
    copy.id_bytes = calloc(copy.capacity, copy.id_bytes_max);
    copy.values = calloc(copy.capacity, copy.floats * sizeof *copy.values);
    enum mcomp_status status = table_report_no_memory(error);
    if (copy.ids && copy.id_bytes && copy.values) {
        status = stage_and_switch(&copy, source, format, 0);
        /* A growing table needs spare memory for its moves, and takes some ahead of need. One with a size does not, but
         * it never shrinks below that size, so it is only the second choice. */
        if (status == MCOMP_RESOURCE_EXHAUSTED && !staging->is_in_doubt)
            status = stage_and_switch(&copy, source, format, estimate_bytes(source, format));
    }
    free(copy.ids);
    free(copy.id_bytes);
    free(copy.values);
    *rows = copy.rows;
    return status;
}
