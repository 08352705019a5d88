// SPDX-License-Identifier: Apache-2.0
// A multi-node dictionary consists of parts, each stored in its own region. See "Dictionaries on several nodes" and
// "Split dictionaries" in docs/reference/protocol.md.
import {fail} from "../base/errors.js";
import type {Entry, HashRange, RegionInfo} from "../regions/directory.js";

export const PARTS_MAX = 256;
const ALIGNMENT = 65536n; // minimum alignment that every client gives these regions
const FIRST_PREFIX = "dict/",
    LATER_PART_NAME = /^dict-([1-9]\d{0,2})\/(.+)$/s;

const HASHES = 2 ** 32; // number of values of crc32

/** Returns the hashes of a part of a dictionary that was created with this many parts, and has never been split. */
export function equalRange(part: number, parts: number): HashRange {
    return {first: Math.ceil((part * HASHES) / parts), last: Math.ceil(((part + 1) * HASHES) / parts) - 1};
}

/** Returns the part that has a hash. `parts` must be sorted, and cover all hashes. */
export function findPart<Part extends HashRange>(parts: readonly Part[], hash: number): Part | undefined {
    let low = 0;
    for (let high = parts.length - 1; low < high;) {
        const middle = (low + high) >> 1;
        if (parts[middle]!.last < hash) low = middle + 1;
        else high = middle;
    }
    return parts[low];
}

/** Converts a dictionary's seed to the id of the part in this region, or that id back to the seed. Without a hash
 *  range, both are the same. */
export function toggleId(seedOrId: bigint, {hashes}: Entry): bigint {
    return hashes ? seedOrId ^ ((BigInt(hashes.first) << 32n) | BigInt(hashes.last)) : seedOrId;
}

/** Returns the entries of the split dictionary whose first region has this name, sorted by hash range. Errors:
 *  DATA_LOSS. */
export function listSplitParts(name: string, entries: readonly Entry[]): Entry[] {
    const parts = entries
        .filter((entry) => entry.hashes && (entry.name === name || owningDictionary(entry) === name))
        .sort((a, b) => a.hashes!.first - b.hashes!.first);
    const starts = [0, ...parts.map(({hashes}) => hashes!.last + 1)];
    if (starts.pop() !== HASHES || parts.some(({hashes}, i) => hashes!.first !== starts[i]))
        throw fail(
            "DATA_LOSS",
            `the parts of ${name} in the region directory do not cover each key once: drop it, then restore it by name from a snapshot`,
        );
    return parts;
}

/** Returns the name of a part's region, given that of part 0. */
export function regionOfPart(first: string, part: number): string {
    return part === 0 ? first : `dict-${part}/${first.slice(FIRST_PREFIX.length)}`;
}

/** Returns the part number in a region name, or 0 unless it names a part after the first. */
export function numberOfPart(region: string): number {
    const part = Number(LATER_PART_NAME.exec(region)?.[1] ?? 0);
    return part < PARTS_MAX ? part : 0;
}

/** Given the region name of a part after the first, returns the region name of part 0. Returns undefined for other
 *  names. */
export function firstPartOf(region: string): string | undefined {
    return numberOfPart(region) > 0 ? FIRST_PREFIX + region.slice(region.indexOf("/") + 1) : undefined;
}

/** Like firstPartOf(), but also checks the region's attributes, because a program may have used such a name for its own
 *  data. */
export function owningDictionary({name, oneNode, inPlace, type, alignment}: RegionInfo): string | undefined {
    return oneNode && !inPlace && type === "" && alignment >= ALIGNMENT ? firstPartOf(name) : undefined;
}
