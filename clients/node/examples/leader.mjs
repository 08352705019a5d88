// SPDX-License-Identifier: Apache-2.0
// Leader election. Start it several times: one process leads and counts while the others wait. If the leader is killed,
// another one continues the count.
//
//     node leader.mjs NAME
import {setTimeout} from "node:timers/promises";
import {Grid, McompError} from "mcomp";

const name = process.argv[2];
if (!name) {
    console.error("usage: node leader.mjs NAME");
    process.exit(2);
}
const grid = await Grid.open();
const counter = await grid.createRegion("count", {length: 8, orOpen: true});
for (;;) {
    const leader = await grid.election("counter", {name}); // waits until this process is the leader
    while (await count(leader)) await setTimeout(100);
    leader.release();
    console.log(`${name} no longer leads`);
}

/** Increments the counter. Returns false, and changes nothing, if another process has become the leader.
 *  @param {import("mcomp").Lock} leader */
async function count(leader) {
    const next = (await counter.read()).readBigUInt64LE() + 1n;
    try {
        await counter.transaction().fence(leader).writeWord(0, next).commit();
    } catch (error) {
        if (error instanceof McompError && error.status === "ABORTED") return false;
        throw error;
    }
    console.log(`${name} ${next}`);
    return true;
}
