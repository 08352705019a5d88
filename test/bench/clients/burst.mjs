// SPDX-License-Identifier: Apache-2.0
// Puts entries with Promise.allSettled(). test/bench/bursts describes the input and output.
import {createRequire} from "node:module";
import {createInterface} from "node:readline";

const grid = await createRequire(import.meta.url)(process.env.MCOMP_CLIENT).Grid.open();
for await (const line of createInterface({input: process.stdin})) {
    const [name, count] = line.split(" "),
        entries = grid.dict(name);
    const results = await Promise.allSettled(Array.from({length: Number(count)}, (_, i) => entries.set(`user${i}`, i)));
    const errors = results.filter(({status}) => status === "rejected");
    console.log(`${errors.length} ${errors[0]?.reason.message ?? ""}`);
}
await grid.close();
