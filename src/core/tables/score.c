/* SPDX-License-Identifier: Apache-2.0 */
#include "core/tables/score.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>

#define GROUP 4u /* Rows that are scored together. */
#define LINE_BYTES 64u
#define PREFETCH_BYTES 4096u
#define PANEL_QUERIES_MIN 7u                /* With fewer, too many lanes of a panel would be unused. */
#define SQUARES_MIN (FLT_MIN / FLT_EPSILON) /* A smaller sum of squares may have lost its precision by underflow. */

/* What two weights, or vectors of them, add to a dot product or to a squared distance. */
#define TERM(a, b, is_distance) ((is_distance) ? ((a) - (b)) * ((a) - (b)) : (a) * (b))

typedef float quad __attribute__((vector_size(GROUP * sizeof(float))));
typedef int32_t quad_mask __attribute__((vector_size(sizeof(quad))));
#define QUAD_AT(vector, at) ((quad){(vector)[at], (vector)[(at) + 1], (vector)[(at) + 2], (vector)[(at) + 3]})

/** Returns the sum of the lanes of each argument. */
static ALWAYS_INLINE quad add_across(quad a, quad b, quad c, quad d)
{
    const quad ab = (quad){a[0], b[0], a[1], b[1]} + (quad){a[2], b[2], a[3], b[3]};
    const quad cd = (quad){c[0], d[0], c[1], d[1]} + (quad){c[2], d[2], c[3], d[3]};
    return (quad){ab[0], ab[1], cd[0], cd[1]} + (quad){ab[2], ab[3], cd[2], cd[3]};
}

static double inverse_norm(const table_float *vector, uint32_t width)
{
    double squares = 0;
    for (uint32_t i = 0; i < width; i++)
        squares += (double)vector[i] * (double)vector[i];
    return squares > 0 ? 1 / sqrt(squares) : 0;
}

/** Returns the inverse norms of four rows, 0 for a row of zeros, and NaN if its squares are out of range. */
static ALWAYS_INLINE quad invert_norms(quad squares, const table_float *const row[GROUP], uint32_t width)
{
    for (size_t i = 0; i < GROUP; i++)
        squares[i] = squares[i] >= SQUARES_MIN && squares[i] <= FLT_MAX ? 1 / sqrtf(squares[i])
                     : inverse_norm(row[i], width) == 0                 ? 0
                                                                        : NAN;
    return squares;
}

/** Turns sums of terms into scores. A sum that may have overflowed or underflowed gives NaN. */
static ALWAYS_INLINE quad finish_quad(quad sum, quad factor, bool is_distance)
{
    quad score = sum * factor;
    for (size_t i = 0; is_distance && i < GROUP; i++)
        score[i] = -sqrtf(sum[i]);
    if (is_distance)
        score = (quad)((quad_mask)score | (sum < SQUARES_MIN)); /* All bits set is a NaN. */
    return score + score * 0;                                   /* So is infinity times zero. */
}

#define LANES 4u
#define TARGET
#define NAME(name) name##_portable
#include "core/tables/score_kernel.h"

#ifdef __x86_64__
#define LANES 8u
#define TARGET __attribute__((target("avx2,fma")))
#define NAME(name) name##_avx2
#include "core/tables/score_kernel.h"

#define LANES 16u
#define TARGET __attribute__((target("avx512f,avx512dq,avx512vl,fma")))
#define NAME(name) name##_avx512
#include "core/tables/score_kernel.h"
#endif

/** Sets the best kernel that the CPU has, and returns its number of lanes. Narrow rows leave wide vectors empty. */
static uint32_t choose_kernel(struct scorer *scorer)
{
#ifdef __x86_64__
    uint32_t useful = scorer->query_count >= PANEL_QUERIES_MIN ? (scorer->query_count + 1) / 2 : scorer->width / 2;
    if (useful > 8 && __builtin_cpu_supports("avx512dq") && __builtin_cpu_supports("avx512vl")) {
        scorer->kernel = score_avx512;
        return 16;
    }
    if (useful > 4 && __builtin_cpu_supports("avx2") && __builtin_cpu_supports("fma")) {
        scorer->kernel = score_avx2;
        return 8;
    }
#endif
    scorer->kernel = score_portable;
    return 4;
}

/** Returns zeroed floats that start at a cache line, or NULL. */
static float *allocate_floats(size_t count)
{
    size_t bytes = (count * sizeof(float) + LINE_BYTES - 1) / LINE_BYTES * LINE_BYTES;
    float *floats = aligned_alloc(LINE_BYTES, bytes);
    return floats ? memset(floats, 0, bytes) : NULL;
}

bool scorer_init(struct scorer *scorer, uint32_t width, const table_float *queries, uint32_t count,
                 enum table_metric metric)
{
    *scorer = (struct scorer){.width = width, .query_count = count, .metric = metric, .given_queries = queries};
    uint32_t lanes = choose_kernel(scorer);
    scorer->panel = count >= PANEL_QUERIES_MIN ? 2 * lanes : 0;
    size_t group = scorer->panel ? scorer->panel : 1;
    scorer->stride = (uint32_t)((count + group - 1) / group * group);
    scorer->queries = allocate_floats((size_t)scorer->stride * width);
    scorer->scores = allocate_floats((size_t)scorer->stride * SCORER_ROWS);
    if (!scorer->queries || !scorer->scores)
        return false;
    for (size_t query = 0; query < count; query++, queries += width) {
        double factor = metric == TABLE_COSINE ? inverse_norm(queries, width) : 1;
        float *to = scorer->queries + query / group * group * width + query % group;
        for (size_t at = 0; at < width; at++)
            to[at * group] = (float)((double)queries[at] * factor);
    }
    return true;
}

void scorer_free(struct scorer *scorer)
{
    free(scorer->queries);
    free(scorer->scores);
}

float scorer_compute_slowly(const struct scorer *scorer, const uint8_t *row, uint32_t query)
{
    const table_float *a = (const table_float *)row, *b = scorer->given_queries + (size_t)query * scorer->width;
    double sum = 0;
    for (uint32_t i = 0; i < scorer->width; i++)
        sum += TERM((double)a[i], (double)b[i], scorer->metric == TABLE_EUCLIDEAN);
    if (scorer->metric == TABLE_COSINE)
        sum *= inverse_norm(a, scorer->width) * inverse_norm(b, scorer->width);
    return (float)(scorer->metric == TABLE_EUCLIDEAN ? -sqrt(sum) : sum);
}
