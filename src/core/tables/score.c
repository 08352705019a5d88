/* SPDX-License-Identifier: Apache-2.0 */
#include "core/tables/score.h"

#include <float.h>
#include <math.h>
#include <stdlib.h>

#define GROUP 4u /* Rows that are scored together. */
#define LINE_BYTES 64u
#define PREFETCH_BYTES 4096u
#define PANEL_QUERIES_MIN 7u /* With fewer, too many lanes of a panel would be unused. */

typedef float quad __attribute__((vector_size(GROUP * sizeof(float))));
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

/** Returns the inverse norms of four rows. Their squares may have overflowed, or lost their precision near zero. */
static ALWAYS_INLINE quad invert_norms(quad squares, const table_float *const row[GROUP], uint32_t width)
{
    for (size_t i = 0; i < GROUP; i++)
        squares[i] = squares[i] >= FLT_MIN / FLT_EPSILON && squares[i] <= FLT_MAX
                         ? 1 / sqrtf(squares[i])
                         : (float)fmin(inverse_norm(row[i], width), (double)FLT_MAX);
    return squares;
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

bool scorer_init(struct scorer *scorer, uint32_t width, const table_float *queries, uint32_t count, bool cosine)
{
    *scorer = (struct scorer){.width = width, .query_count = count, .cosine = cosine};
    uint32_t lanes = choose_kernel(scorer);
    scorer->panel = count >= PANEL_QUERIES_MIN ? 2 * lanes : 0;
    size_t group = scorer->panel ? scorer->panel : 1;
    scorer->stride = (uint32_t)((count + group - 1) / group * group);
    scorer->queries = allocate_floats((size_t)scorer->stride * width);
    scorer->scores = allocate_floats((size_t)scorer->stride * SCORER_ROWS);
    if (!scorer->queries || !scorer->scores)
        return false;
    for (size_t query = 0; query < count; query++, queries += width) {
        double factor = cosine ? inverse_norm(queries, width) : 1;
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
