// SPDX-License-Identifier: Apache-2.0
// A multi-node dictionary consists of parts, each stored in its own region. See "Dictionaries on several nodes" in docs/reference/protocol.md.
import {crc32} from "../base/crc32.js";
import type {RegionInfo} from "../regions/directory.js";

export const PARTS_MAX = 256;
const ALIGNMENT = 65536n; // minimum alignment that every client gives these regions
const FIRST_PREFIX = "dict/", LATER_PART_NAME = /^dict-([1-9]\d{0,2})\/(.+)$/s;

/** Returns the number of the part that stores the key. */
export function partOf(key: Uint8Array, parts: number): number {
    return parts <= 1 ? 0 : Math.floor(crc32(key) * parts / 2 ** 32);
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

/** Given the region name of a part after the first, returns the region name of part 0. Returns undefined for other names. */
export function firstPartOf(region: string): string | undefined {
    return numberOfPart(region) > 0 ? FIRST_PREFIX + region.slice(region.indexOf("/") + 1) : undefined;
}

/** Like firstPartOf(), but also checks the region's attributes, because a program may have used such a name for its own data. */
export function owningDictionary({name, oneNode, inPlace, type, alignment}: RegionInfo): string | undefined {
    return oneNode && !inPlace && type === "" && alignment >= ALIGNMENT ? firstPartOf(name) : undefined;
}
