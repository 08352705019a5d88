/* SPDX-License-Identifier: Apache-2.0 */
/** The formulas are those of PyTorch's SGD, Adagrad and SparseAdam. */
#include "core/tables/optimizer.h"

#include <float.h>
#include <math.h>

#define ADAM_COUNT_MAX 0x1p24f
#define PARTIAL_SUMS 8u

uint32_t row_change_floats(const struct row_change *change)
{
    return change->operation == TABLE_REMOVE ? 0
           : change->operation == TABLE_LOAD ? table_row_floats(change->format)
                                             : change->format->width;
}

static ALWAYS_INLINE void add_scaled(size_t width, float factor, table_float *restrict to,
                                     const table_float *restrict old, const table_float *restrict values)
{
    for (size_t i = 0; i < width; i++)
        to[i] = old[i] + factor * values[i];
}

static ALWAYS_INLINE void accumulate(size_t width, float *restrict sum, const table_float *restrict values)
{
    for (size_t i = 0; i < width; i++)
        sum[i] += values[i];
}

static ALWAYS_INLINE void step_adagrad(const struct row_change *change, table_float *restrict to,
                                       table_float *restrict sums, const table_float *restrict old,
                                       const table_float *restrict gradient)
{
    float rate = (float)change->learning_rate, epsilon = (float)change->format->epsilon;
    for (size_t i = 0, width = change->format->width; i < width; i++) {
        float sum = old[width + i] + gradient[i] * gradient[i];
        sums[i] = sum;
        to[i] = old[i] - rate * (gradient[i] / (sqrtf(sum) + epsilon));
    }
}

static ALWAYS_INLINE void step_rowwise_adagrad(const struct row_change *change, table_float *restrict to,
                                               const table_float *restrict old, const table_float *restrict gradient)
{
    size_t width = change->format->width, at = 0;
    float partial[PARTIAL_SUMS] = {0}, squares = 0;
    for (; at + PARTIAL_SUMS <= width; at += PARTIAL_SUMS)
        for (size_t i = 0; i < PARTIAL_SUMS; i++)
            partial[i] += gradient[at + i] * gradient[at + i];
    for (; at < width; at++)
        squares += gradient[at] * gradient[at];
    for (size_t i = 0; i < PARTIAL_SUMS; i++)
        squares += partial[i];
    float sum = old[width] + squares / (float)width;
    add_scaled(width, -(float)change->learning_rate / (sqrtf(sum) + (float)change->format->epsilon), to, old, gradient);
    to[width] = sum;
}

/** Counts a step in the row, and returns its learning rate with the bias correction. */
static float count_adam_step(struct row_change *change, table_float *to, const table_float *old)
{
    const struct table_format *format = change->format;
    float count = old[3 * format->width];
    count = count >= ADAM_COUNT_MAX ? ADAM_COUNT_MAX : count > 0 ? count + 1 : 1;
    to[3 * format->width] = count;
    uint64_t step = change->step_number ? change->step_number : (uint64_t)count;
    struct cached_rate *cached = &change->cached_rates[step % ROW_CHANGE_CACHED_RATES];
    if (step != cached->step)
        cached->rate = (float)(change->learning_rate * sqrt(1 - pow(format->beta2, (double)step)) /
                               (1 - pow(format->beta1, (double)step)));
    cached->step = step;
    return cached->rate;
}

static ALWAYS_INLINE void step_adam(const struct row_change *change, float rate, table_float *restrict to,
                                    table_float *restrict means, table_float *restrict squares,
                                    const table_float *restrict old, const table_float *restrict gradient)
{
    const struct table_format *format = change->format;
    float epsilon = (float)format->epsilon;
    float first = (float)(1 - format->beta1), second = (float)(1 - format->beta2);
    for (size_t i = 0, width = format->width; i < width; i++) {
        float mean = old[width + i] + first * (gradient[i] - old[width + i]);
        float square = old[2 * width + i] + second * (gradient[i] * gradient[i] - old[2 * width + i]);
        means[i] = mean;
        squares[i] = square;
        to[i] = old[i] - rate * (mean / (sqrtf(square) + epsilon));
    }
}

/** Like table_is_finite(), but the compiler vectorizes it for the caller's instruction set. */
static ALWAYS_INLINE bool is_finite(const table_float *floats, size_t count)
{
    int32_t outside = 0;
    for (size_t i = 0; i < count; i++)
        outside |= !(fabsf(floats[i]) <= FLT_MAX);
    return !outside;
}

/** Executes OPTIMIZE or ADD. Returns false if the new row is not finite. */
static ALWAYS_INLINE bool compute(struct row_change *change, const table_float *old, const table_float *values,
                                  uint32_t count, float *sum, table_float *to)
{
    const struct table_format *format = change->format;
    size_t width = format->width;
    if (count > 1) {
        memcpy(sum, values, width * sizeof(float));
        for (size_t i = 1; i < count; i++)
            accumulate(width, sum, values + i * width);
        values = sum;
    }
    if (change->operation == TABLE_ADD) {
        add_scaled(width, 1, to, old, values);
        memcpy(to + width, old + width, (table_row_floats(format) - width) * sizeof(float));
    } else if (format->optimizer == TABLE_ADAGRAD) {
        step_adagrad(change, to, to + width, old, values);
    } else if (format->optimizer == TABLE_ROWWISE_ADAGRAD) {
        step_rowwise_adagrad(change, to, old, values);
    } else if (format->optimizer == TABLE_ADAM) {
        step_adam(change, count_adam_step(change, to, old), to, to + width, to + 2 * width, old, values);
    } else {
        add_scaled(width, -(float)change->learning_rate, to, old, values);
    }
    return is_finite(to, table_row_floats(format));
}

#ifdef __x86_64__
/* Without FMA, it rounds like the portable code. */
static __attribute__((target("avx2"))) bool compute_avx2(struct row_change *change, const table_float *old,
                                                         const table_float *values, uint32_t count, float *sum,
                                                         table_float *to)
{
    return compute(change, old, values, count, sum, to);
}
#endif

bool row_change_apply(struct row_change *change, const table_float *old, const table_float *values, uint32_t count,
                      float *scratch, uint8_t *row)
{
    const struct table_format *format = change->format;
    table_float *to = (table_float *)row;
    if (change->operation == TABLE_ASSIGN || change->operation == TABLE_LOAD) {
        size_t given = row_change_floats(change), kept = table_row_floats(format) - given;
        if (kept > 0)
            memcpy(to + given, old + given, kept * sizeof(float));
        return table_encode(format->weight_type, values + (count - 1) * given, given, row);
    }
#ifdef __x86_64__
    if (__builtin_cpu_supports("avx2"))
        return compute_avx2(change, old, values, count, scratch, to);
#endif
    return compute(change, old, values, count, scratch, to);
}
