/* SPDX-License-Identifier: Apache-2.0 */
#include "base/suggest.h"

#include <stdint.h>
#include <string.h>

#include "base/minmax.h"

/* Restricted Damerau-Levenshtein distance: no letter is edited twice. */
unsigned suggest_distance(const char *a, const char *b)
{
    size_t a_length = strlen(a), b_length = strlen(b);
    if (a_length >= SUGGEST_WORD_MAX || b_length >= SUGGEST_WORD_MAX)
        return SUGGEST_WORD_MAX;
    uint8_t rows[SUGGEST_WORD_MAX][SUGGEST_WORD_MAX];
    for (size_t i = 0; i <= a_length; i++)
        rows[i][0] = (uint8_t)i;
    for (size_t j = 0; j <= b_length; j++)
        rows[0][j] = (uint8_t)j;
    for (size_t i = 1; i <= a_length; i++) {
        for (size_t j = 1; j <= b_length; j++) {
            int replace = rows[i - 1][j - 1] + (a[i - 1] != b[j - 1]);
            int best = MIN(replace, MIN(rows[i - 1][j], rows[i][j - 1]) + 1);
            if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
                best = MIN(best, rows[i - 2][j - 2] + 1);
            rows[i][j] = (uint8_t)best;
        }
    }
    return rows[a_length][b_length];
}

void suggest_consider(struct suggestion *best, const char *typed, const char *known)
{
    size_t letters = strlen(typed);
    unsigned distance = suggest_distance(typed, known);
    unsigned allowed = letters < 3 ? 1 : (unsigned)(letters + 2) / 3;
    if (distance <= allowed && (!best->word || distance < best->distance)) {
        best->word = known;
        best->distance = distance;
    }
}
