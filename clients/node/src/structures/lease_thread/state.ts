// SPDX-License-Identifier: Apache-2.0
// The lease thread's view of the open grids and of the slots in shared memory.
import {mainTime} from "./clock.js";
import {type GridSettings, SLOT_WORDS, WORDS} from "./shared.js";

type Slot = Record<keyof typeof WORDS, bigint>;

/** A copy of a slot, with the thread's own state. */
export interface Lease extends Slot {
    /** Time of the next renewal, as from mainTime(). */
    next: bigint;
    /** True if the thread has resolved the take, so that the program has not seen the job. */
    isResolved: boolean;
    /** True if the current renewal or release needs no further request. */
    hasResult: boolean;
}

export const tables: BigUint64Array[] = [];
export const grids = new Map<bigint, GridSettings>();
const leases = new Map<number, Lease>(); // by the slot's offset in all tables

export function timeAfter(ms: bigint): bigint {
    return mainTime() + ms * 1000000n;
}

export function nodeOf(grid: GridSettings, address: bigint): number {
    return Number(address / grid.segmentSize);
}

/** Groups leases by grid and node. Omits those of closed grids. */
export function groupByNode(list: readonly Lease[]): Map<string, Lease[]> {
    const groups = new Map<string, Lease[]>();
    for (const lease of list) {
        const grid = grids.get(lease.grid);
        if (!grid) continue;
        const key = `${lease.grid} ${nodeOf(grid, lease.address)}`;
        groups.getOrInsert(key, []).push(lease);
    }
    return groups;
}

/** Returns the lease in a slot, or undefined if the slot is being changed. */
function readSlot(table: BigUint64Array, at: number, key: number): Lease | undefined {
    const version = Atomics.load(table, at + WORDS.version);
    if (leases.get(key)?.version !== version) {
        const words = Object.entries(WORDS).map(([name, word]) => [name, Atomics.load(table, at + word)]);
        if (version % 2n || Atomics.load(table, at + WORDS.version) !== version) return undefined;
        leases.set(key, {...(Object.fromEntries(words) as Slot), next: 0n, isResolved: false, hasResult: false});
    }
    return leases.get(key);
}

/** Returns the leases that are due at the given time. */
export function findDue(now: bigint): Lease[] {
    const found: Lease[] = [];
    for (const [index, table] of tables.entries()) {
        for (let at = 0; at < table.length; at += SLOT_WORDS) {
            const due = Atomics.load(table, at + WORDS.due);
            if (due === 0n || due > now) continue;
            const lease = readSlot(table, at, index * table.length + at);
            if (lease && lease.next <= now) found.push(lease);
        }
    }
    return found;
}
