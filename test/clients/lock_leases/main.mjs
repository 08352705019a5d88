// SPDX-License-Identifier: Apache-2.0
// See test/clients/lock_leases.py.
import {createRequire} from "node:module";
import {createInterface} from "node:readline";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT);
const grid = await Grid.open({timeoutMs: 300000});
let previous;
for await (const line of createInterface({input: process.stdin})) {
    const [, name, length] = line.split(" ");
    const lock = await grid.lock(name, length === "default,swap" ? {} : {leaseMs: length === "long" ? 30000 : 1000});
    if (length.endsWith(",swap")) previous.release();
    previous = lock;
    console.log(`taken ${lock.number}`);
}
await grid.close();
