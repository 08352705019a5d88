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

/** Returns the dot products or squared distances of four pairs of vectors. */
static TARGET ALWAYS_INLINE quad NAME(sum_terms)(size_t width, const table_float *const a[GROUP],
                                                 const table_float *const b[GROUP], bool is_distance)
{
    VECTOR sum[GROUP] = {};
    size_t at = 0;
    for (; at + LANES <= width; at += LANES)
        for (size_t i = 0; i < GROUP; i++)
            sum[i] += TERM(*(const VECTOR *)(a[i] + at), *(const VECTOR *)(b[i] + at), is_distance);
    quad total = add_across(NAME(fold)(sum[0]), NAME(fold)(sum[1]), NAME(fold)(sum[2]), NAME(fold)(sum[3]));
    for (; at < width; at++) {
        const quad left = {a[0][at], a[1][at], a[2][at], a[3][at]}, right = {b[0][at], b[1][at], b[2][at], b[3][at]};
        total += TERM(left, right, is_distance);
    }
    return total;
}

/** Scores four rows, one query at a time. Returns a bit for each row that may reach a floor. */
static TARGET ALWAYS_INLINE uint32_t NAME(score_few)(const struct scorer *scorer, const table_float *const row[GROUP],
                                                     quad factor, const float *floor, float *scores, bool is_distance)
{
    uint32_t hits = 0;
    for (size_t query = 0; query < scorer->query_count; query++) {
        const table_float *weights = scorer->queries + query * scorer->width;
        const quad sum = NAME(sum_terms)(
            scorer->width, row, (const table_float *const[GROUP]){weights, weights, weights, weights}, is_distance);
        const quad score = finish_quad(sum, factor, is_distance);
        for (size_t i = 0; i < GROUP; i++) {
            scores[i * scorer->stride + query] = score[i];
            hits |= (uint32_t)!(score[i] < floor[query]) << i;
        }
    }
    return hits;
}

/** Like finish_quad(), for the sums of one row. */
static TARGET ALWAYS_INLINE VECTOR NAME(finish)(VECTOR sum, float factor, bool is_distance)
{
    VECTOR score = sum * factor;
    for (size_t lane = 0; is_distance && lane < LANES; lane++)
        score[lane] = -sqrtf(sum[lane]);
    if (is_distance)
        score = (VECTOR)((NAME(mask))score | (sum < SQUARES_MIN));
    return score + score * 0;
}

/** Like score_few(), as a matrix product. Each lane belongs to a query, so no lanes have to be added. */
static TARGET ALWAYS_INLINE uint32_t NAME(score_many)(const struct scorer *scorer, const table_float *const row[GROUP],
                                                      quad factor, const float *floor, float *scores, bool is_distance)
{
    NAME(mask) reaches = {};
    for (size_t first = 0, width = scorer->width; first < scorer->query_count; first += 2 * LANES) {
        const VECTOR *panel = (const VECTOR *)(scorer->queries + first * width);
        VECTOR sum[GROUP][2] = {};
        for (size_t at = 0; at < width; at++)
            for (size_t i = 0; i < GROUP; i++)
                for (size_t half = 0; half < 2; half++)
                    sum[i][half] += TERM(row[i][at], panel[2 * at + half], is_distance);
        for (size_t i = 0; i < GROUP; i++) {
            for (size_t half = 0; half < 2; half++) {
                const VECTOR score = NAME(finish)(sum[i][half], factor[i], is_distance);
                *(VECTOR *)(scores + i * scorer->stride + first + half * LANES) = score;
                reaches |= ~(score < *(const VECTOR *)(floor + first + half * LANES)) & (1 << i);
            }
        }
    }
    int32_t hits = 0;
    for (size_t lane = 0; lane < LANES; lane++)
        hits |= reaches[lane];
    return (uint32_t)hits;
}

static TARGET ALWAYS_INLINE uint64_t NAME(score_rows)(struct scorer *scorer, const uint8_t *const *rows, uint32_t count,
                                                      uint32_t known, const float *floor, bool is_distance)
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
        const quad factor = !is_distance && scorer->metric == TABLE_COSINE
                                ? invert_norms(NAME(sum_terms)(scorer->width, row, row, false), row, scorer->width)
                                : (quad){1, 1, 1, 1};
        float *scores = scorer->scores + first * scorer->stride;
        hits |= (uint64_t)(scorer->panel ? NAME(score_many)(scorer, row, factor, floor, scores, is_distance)
                                         : NAME(score_few)(scorer, row, factor, floor, scores, is_distance))
                << first;
    }
    return hits & UINT64_MAX >> (SCORER_ROWS - count);
}

static TARGET uint64_t NAME(score)(struct scorer *scorer, const uint8_t *const *rows, uint32_t count, uint32_t known,
                                   const float *floor)
{
    return scorer->metric == TABLE_EUCLIDEAN ? NAME(score_rows)(scorer, rows, count, known, floor, true)
                                             : NAME(score_rows)(scorer, rows, count, known, floor, false);
}

#undef VECTOR
#undef LANES
#undef TARGET
#undef NAME
