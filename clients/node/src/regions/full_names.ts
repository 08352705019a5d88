// SPDX-License-Identifier: Apache-2.0
// Puts the full names of structures into a listing, where the directory has only their hashes.
import {hasStatus} from "../base/errors.js";
import {applyLabel, hasLabel, LABEL_AT, LABEL_BYTES} from "../base/names.js";
import type {RegionInfo} from "./directory.js";

const ATTEMPTS = 4;

function needsLabel(info: RegionInfo): boolean {
    return hasLabel(info.name) && info.length >= LABEL_AT + LABEL_BYTES;
}

function ignoreUnlessCancelled(error: unknown): undefined {
    if (hasStatus(error, "CANCELLED")) throw error;
    return undefined;
}

/** Returns the regions with the names that `read` finds. If it fails, they keep their stored names. Lists again if a
 *  structure has moved before its label was read. */
export async function listWithFullNames(
    list: () => Promise<RegionInfo[]>,
    read: (ranges: {address: bigint; length: number}[]) => Promise<Buffer[]>,
): Promise<RegionInfo[]> {
    let all = await list();
    for (let attempt = 1; ; attempt++) {
        const hashed = all.filter(needsLabel);
        if (hashed.length === 0) return all;
        const ranges = hashed.map((info) => ({address: info.address + BigInt(LABEL_AT), length: LABEL_BYTES}));
        const labels = await read(ranges).catch(ignoreUnlessCancelled);
        if (labels) hashed.forEach((info, i) => Object.assign(info, {name: applyLabel(info.name, labels[i]!)}));
        const unnamed = hashed.filter(needsLabel);
        if (unnamed.length === 0 || attempt === ATTEMPTS) return all;
        const current = (await list().catch(ignoreUnlessCancelled)) ?? all;
        const addresses = new Map(current.map((info) => [info.name, info.address]));
        if (unnamed.every((info) => addresses.get(info.name) === info.address)) return all;
        all = current;
    }
}
