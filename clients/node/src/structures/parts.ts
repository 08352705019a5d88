// SPDX-License-Identifier: Apache-2.0
// A dictionary on several nodes consists of parts, each of which is a region: docs/protocol.md, "Dictionaries on several nodes".
import {crc32} from "../base/crc32.js";
import type {RegionInfo} from "../regions/directory.js";

export const PARTS_MAX = 256;
const ALIGNMENT = 65536n; // that all clients give such regions, or more
const WHOLE = "dict/", LATER = /^dict-([1-9]\d{0,2})\/(.+)$/s;

/** Number of the part that has a key. */
export function partOf(key: Uint8Array, parts: number): number {
    return parts <= 1 ? 0 : Math.floor(crc32(key) * parts / 2 ** 32);
}

/** The region of a part. first: that of part 0. */
export function regionOfPart(first: string, part: number): string {
    return part === 0 ? first : `dict-${part}/${first.slice(WHOLE.length)}`;
}

/** 0: it is no later part. */
export function numberOfPart(region: string): number {
    const part = Number(LATER.exec(region)?.[1] ?? 0);
    return part < PARTS_MAX ? part : 0;
}

/** The region of part 0 of the dictionary that a region is a later part of; undefined: it is none. */
export function firstPartOf(region: string): string | undefined {
    return numberOfPart(region) > 0 ? WHOLE + region.slice(region.indexOf("/") + 1) : undefined;
}

/** The same for a region that exists: programs may have chosen such a name for data of their own, and that is no part. */
export function wholeOf({name, oneNode, inPlace, type, alignment}: RegionInfo): string | undefined {
    return oneNode && !inPlace && type === "" && alignment >= ALIGNMENT ? firstPartOf(name) : undefined;
}
