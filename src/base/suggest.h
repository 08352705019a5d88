/* SPDX-License-Identifier: Apache-2.0 */
/** Spelling suggestions ("did you mean") for mistyped words. */
#ifndef BASE_SUGGEST_H
#define BASE_SUGGEST_H

#include <stddef.h>

#define SUGGEST_WORD_MAX 66u /* longer words are not compared */

/** Returns the edit distance from a to b (insertions, deletions, substitutions and adjacent swaps), or SUGGEST_WORD_MAX
 *  if a word is too long. */
unsigned suggest_distance(const char *a, const char *b);

struct suggestion {
    const char *word; /* best match so far, initially NULL */
    unsigned distance;
};

/** Updates `best` if `known` is a closer match for `typed`. A match may differ in at most a third of the letters, or in
 *  one. */
void suggest_consider(struct suggestion *best, const char *typed, const char *known);

#endif
