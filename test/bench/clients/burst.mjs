// SPDX-License-Identifier: Apache-2.0
// Runs puts and transactions with Promise.allSettled(). test/bench/bursts describes the input and output.
import {createRequire} from "node:module";
import {createInterface} from "node:readline";

const grid = await createRequire(import.meta.url)(process.env.MCOMP_CLIENT).Grid.open();
for await (const line of createInterface({input: process.stdin})) {
    const [kind, count, ...names] = line.split(" "),
        [first, second] = names.map((name) => grid.dict(name)),
        calls = [];
    for (let i = 0; i < Number(count); i++) {
        const key = `user${i}`;
        calls.push(
            kind === "puts" ? first.set(key, i) : grid.transaction().set(first, key, i).set(second, key, i).commit(),
        );
        if (kind === "loop") await calls[i];
    }
    const results = await Promise.allSettled(calls);
    const errors = results.filter(({status}) => status === "rejected");
    console.log(`${errors.length} ${errors[0]?.reason.message ?? ""}`);
}
await grid.close();
