// SPDX-License-Identifier: Apache-2.0

/** Returns the edit distance between two strings: the number of insertions, deletions, substitutions and adjacent
 *  transpositions. */
export function editDistance(a: string, b: string): number {
    const rows = [Array.from({length: b.length + 1}, (_, j) => j)];
    for (let i = 1; i <= a.length; i++) {
        const row = [i],
            last = rows[i - 1]!;
        for (let j = 1; j <= b.length; j++) {
            const best = Math.min(last[j - 1]! + (a[i - 1] === b[j - 1] ? 0 : 1), last[j]! + 1, row[j - 1]! + 1);
            const isSwapped = i > 1 && j > 1 && a[i - 1] === b[j - 2] && a[i - 2] === b[j - 1];
            row.push(isSwapped ? Math.min(best, rows[i - 2]![j - 2]! + 1) : best);
        }
        rows.push(row);
    }
    return rows[a.length]![b.length]!;
}
