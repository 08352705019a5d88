// SPDX-License-Identifier: Apache-2.0
// Puts the full names of structures into a listing, where the directory has only their hashes.
import {hasStatus} from "../base/errors.js";
import {applyLabel, hasLabel, LABEL_AT, LABEL_BYTES} from "../base/names.js";
import type {RegionInfo} from "./directory.js";

/** Returns the regions with the names that `read` finds. If it fails, they keep their stored names. */
export async function withFullNames(
    all: RegionInfo[],
    read: (ranges: {address: bigint; length: number}[]) => Promise<Buffer[]>,
): Promise<RegionInfo[]> {
    const hashed = all.filter((info) => hasLabel(info.name) && info.length >= LABEL_AT + LABEL_BYTES);
    if (hashed.length === 0) return all;
    try {
        const labels = await read(
            hashed.map((info) => ({address: info.address + BigInt(LABEL_AT), length: LABEL_BYTES})),
        );
        hashed.forEach((info, i) => Object.assign(info, {name: applyLabel(info.name, labels[i]!)}));
    } catch (error) {
        if (hasStatus(error, "CANCELLED")) throw error;
    }
    return all;
}
