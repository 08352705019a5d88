// SPDX-License-Identifier: Apache-2.0
// Fills one array from several processes and prints its sum. Start it four times: each process locks different rows. If
// one is killed, another fills its rows.
//
//     node share_array.mjs
import {Grid} from "mcomp";

const ROWS = 1000,
    COLUMNS = 1000,
    PARTS = 50,
    PART = (ROWS / PARTS) * COLUMNS;

const grid = await Grid.open();
const table = await grid.createRegion("table", {type: "<f8", shape: [ROWS, COLUMNS], orOpen: true});
// 1 for each part whose rows are filled
const done = await grid.createRegion("table.done", {type: "<u8", shape: [PARTS], orOpen: true});
await grid.createRegion("table.locks", {length: 8 * PARTS, orOpen: true});

for (let missing = await findMissing(); missing.length > 0; missing = await findMissing()) {
    for (const part of missing) await fill(part);
}
const all = new Float64Array(ROWS * COLUMNS);
new Uint8Array(all.buffer).set(await table.read());
console.log(all.reduce((sum, number) => sum + number)); // 249500250000
await grid.close();

/** Returns the parts that are not filled yet. */
async function findMissing() {
    const filled = await done.read();
    return Array.from({length: PARTS}, (_, part) => part).filter((part) => filled.readBigUInt64LE(8 * part) === 0n);
}

/** Fills a part, unless another process has locked it.
 *  @param {number} part */
async function fill(part) {
    const lock = await grid.lock(`table.locks+${8 * part}`, {wait: false}).catch((error) => {
        if (error.status !== "DEADLINE_EXCEEDED") throw error;
    });
    if (!lock) return;
    try {
        const first = part * PART,
            numbers = Float64Array.from({length: PART}, (_, i) => Math.floor((first + i) / COLUMNS) * (i % COLUMNS));
        await table.write(8 * first, new Uint8Array(numbers.buffer));
        await done
            .transaction()
            .fence(lock)
            .writeWord(8 * part, 1)
            .commit();
    } finally {
        lock.release();
    }
}
