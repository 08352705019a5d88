/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes what a table does with untrusted bytes: a list of ids, the values of a change, and a damaged block.
 * Input: the width, id type, optimizer and operation as a byte each, and then the bytes. */
#include <stdlib.h>
#include <string.h>

#include "core/structures/table_block.h"
#include "core/tables/optimizer.h"
#include "core/tables/score.h"

enum { WIDTH, ID_TYPE, OPTIMIZER, OPERATION, HEAD_BYTES };

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

static void check_ids(const struct table_format *format, const uint8_t *list, size_t bytes)
{
    struct err err;
    size_t count;
    if (table_count_ids(format, list, bytes, &count, &err) != MCOMP_OK)
        return;
    const uint8_t *at = list;
    while (count-- > 0)
        MC_ASSERT(table_id_is_valid(format, table_next_id(format, &at)));
    MC_ASSERT(at == list + bytes);
}

static void check_change(struct row_change *change, const uint8_t *values, size_t bytes)
{
    static float old[TABLE_FLOATS_MAX], row[TABLE_FLOATS_MAX], scratch[TABLE_WIDTH_MAX];
    uint32_t floats = table_row_floats(change->format), count = (uint32_t)(bytes / 4 / row_change_floats(change));
    table_init_row(change->format, (struct table_id){values, (uint32_t)bytes}, floats, old);
    if (count > 0 && row_change_apply(change, old, (const table_float *)values, count, scratch, (uint8_t *)row))
        MC_ASSERT(table_is_finite(row, floats));
}

static void check_block(const struct table_format *format, const uint8_t *data, size_t bytes)
{
    static const float query[TABLE_WIDTH_MAX] = {1, -2};
    const uint8_t *rows[DICT_BLOCK_ENTRIES_MAX];
    uint16_t key_bytes[DICT_BLOCK_ENTRIES_MAX];
    struct table_best best;
    struct scorer scorer;
    uint8_t *block = calloc(1, DICT_BLOCK_BYTES);
    MC_ASSERT(block);
    for (size_t at = 0; at < DICT_BLOCK_BYTES && bytes > 0; at++)
        block[at] = data[at % bytes];
    int count = table_block_list(format, block, format->width * 4, rows, key_bytes);
    MC_ASSERT(table_best_init(&best, format, 1, 1) &&
              scorer_init(&scorer, format->width, query, 1, (enum table_metric)(bytes % 3)));
    for (int i = 0; i < count; i++) {
        MC_ASSERT(rows[i] - key_bytes[i] >= block && rows[i] + format->width * 4 <= block + DICT_BLOCK_BYTES);
        (void)scorer_run(&scorer, rows + i, 1, (uint32_t)(count - i), &best);
    }
    scorer_free(&scorer);
    table_best_free(&best);
    free(block);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    if (count < HEAD_BYTES)
        return 0;
    const struct table_format format = {.width = 1u + bytes[WIDTH],
                                        .id_type = TABLE_INT64 + bytes[ID_TYPE] % 3,
                                        .weight_type = TABLE_FLOAT32,
                                        .optimizer = TABLE_SGD + bytes[OPTIMIZER] % 4,
                                        .scale = 1,
                                        .epsilon = 1e-8,
                                        .beta1 = 0.9,
                                        .beta2 = 0.999};
    struct row_change change = {
        .format = &format, .operation = TABLE_OPTIMIZE + bytes[OPERATION] % 4, .learning_rate = 0.1};
    check_ids(&format, bytes + HEAD_BYTES, count - HEAD_BYTES);
    check_change(&change, bytes + HEAD_BYTES, count - HEAD_BYTES);
    check_block(&format, bytes + HEAD_BYTES, count - HEAD_BYTES);
    return 0;
}
