// SPDX-License-Identifier: Apache-2.0
// Uses a grid during an upgrade. See test/compat/releases/running_programs.py.
import {createInterface} from "node:readline";
import {Grid} from "mcomp";

const grid = await Grid.open({config: process.argv[2], timeoutMs: 240000});
const values = grid.dict("values"),
    queue = grid.jobs("javascript"),
    log = grid.log("javascript");
for await (const line of createInterface({input: process.stdin})) {
    const number = Number(line),
        lock = await grid.lock("turn");
    await values.set(`javascript ${number}`, number);
    await lock.release();
    await queue.put(number);
    await log.append(number);
    console.log(String(await values.add("javascript", 1)));
}
await grid.close();
