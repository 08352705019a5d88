/* SPDX-License-Identifier: Apache-2.0 */
/** The kernels of score.c, which includes this file once for each instruction set. It defines LANES, TARGET and
 *  NAME(). */

typedef float NAME(vector) __attribute__((vector_size(LANES * sizeof(float)), aligned(1), may_alias));
typedef int32_t NAME(mask) __attribute__((vector_size(LANES * sizeof(float))));
#define VECTOR NAME(vector)

/** Adds the groups of four lanes. */
static TARGET ALWAYS_INLINE quad NAME(fold)(VECTOR sum)
{
#if LANES == 16
    return (QUAD_AT(sum, 0) + QUAD_AT(sum, 8)) + (QUAD_AT(sum, 4) + QUAD_AT(sum, 12));
#elif LANES == 8
    return QUAD_AT(sum, 0) + QUAD_AT(sum, 4);
#else
    return QUAD_AT(sum, 0);
#endif
}

/** Returns the dot products of four pairs of vectors. */
static TARGET ALWAYS_INLINE quad NAME(dot)(size_t width, const table_float *const a[GROUP],
                                           const table_float *const b[GROUP])
{
    VECTOR sum[GROUP] = {{0}};
    size_t at = 0;
    for (; at + LANES <= width; at += LANES)
        for (size_t i = 0; i < GROUP; i++)
            sum[i] += *(const VECTOR *)(a[i] + at) * *(const VECTOR *)(b[i] + at);
    quad total = add_across(NAME(fold)(sum[0]), NAME(fold)(sum[1]), NAME(fold)(sum[2]), NAME(fold)(sum[3]));
    for (; at < width; at++)
        total += (quad){a[0][at], a[1][at], a[2][at], a[3][at]} * (quad){b[0][at], b[1][at], b[2][at], b[3][at]};
    return total;
}

/** Scores four rows, one query at a time. Returns a bit for each row that may beat a floor. */
static TARGET ALWAYS_INLINE uint32_t NAME(score_few)(const struct scorer *scorer, const table_float *const row[GROUP],
                                                     quad factor, const float *floor, float *scores)
{
    uint32_t hits = 0;
    for (size_t query = 0; query < scorer->query_count; query++) {
        const table_float *weights = scorer->queries + query * scorer->width;
        const quad score =
            NAME(dot)(scorer->width, row, (const table_float *const[GROUP]){weights, weights, weights, weights}) *
            factor;
        for (size_t i = 0; i < GROUP; i++) {
            scores[i * scorer->stride + query] = score[i];
            hits |= (uint32_t)!(score[i] <= floor[query]) << i;
        }
    }
    return hits;
}

/** Like score_few(), as a matrix product. Each lane belongs to a query, so no lanes have to be added. */
static TARGET ALWAYS_INLINE uint32_t NAME(score_many)(const struct scorer *scorer, const table_float *const row[GROUP],
                                                      quad factor, const float *floor, float *scores)
{
    NAME(mask) beats = {0};
    for (size_t first = 0, width = scorer->width; first < scorer->query_count; first += 2 * LANES) {
        const VECTOR *panel = (const VECTOR *)(scorer->queries + first * width);
        VECTOR sum[GROUP][2] = {{{0}}};
        for (size_t at = 0; at < width; at++)
            for (size_t i = 0; i < GROUP; i++)
                for (size_t half = 0; half < 2; half++)
                    sum[i][half] += row[i][at] * panel[2 * at + half];
        for (size_t i = 0; i < GROUP; i++) {
            for (size_t half = 0; half < 2; half++) {
                const VECTOR score = sum[i][half] * factor[i];
                *(VECTOR *)(scores + i * scorer->stride + first + half * LANES) = score;
                beats |= ~(score <= *(const VECTOR *)(floor + first + half * LANES)) & (1 << i);
            }
        }
    }
    int32_t hits = 0;
    for (size_t lane = 0; lane < LANES; lane++)
        hits |= beats[lane];
    return (uint32_t)hits;
}

static TARGET uint64_t NAME(score)(struct scorer *scorer, const uint8_t *const *rows, uint32_t count, uint32_t known,
                                   const float *floor)
{
    size_t bytes = scorer->width * sizeof(float), ahead = GROUP + PREFETCH_BYTES / (bytes + LINE_BYTES);
    uint64_t hits = 0;
    for (size_t first = 0; first < count; first += GROUP) {
        const table_float *row[GROUP];
        for (size_t i = first; i < first + GROUP; i++) {
            row[i - first] = (const table_float *)rows[i < count ? i : first];
            for (size_t at = 0; i + ahead < known && at < bytes + LINE_BYTES - 1; at += LINE_BYTES)
                __builtin_prefetch(rows[i + ahead] + at);
        }
        const quad factor =
            scorer->cosine ? invert_norms(NAME(dot)(scorer->width, row, row), row, scorer->width) : (quad){1, 1, 1, 1};
        float *scores = scorer->scores + first * scorer->stride;
        hits |= (uint64_t)(scorer->panel ? NAME(score_many)(scorer, row, factor, floor, scores)
                                         : NAME(score_few)(scorer, row, factor, floor, scores))
                << first;
    }
    return hits & UINT64_MAX >> (SCORER_ROWS - count);
}

#undef VECTOR
#undef LANES
#undef TARGET
#undef NAME
