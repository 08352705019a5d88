// SPDX-License-Identifier: Apache-2.0
// See test/clients/addresses.py.
import {createRequire} from "node:module";
import {createInterface} from "node:readline";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT);
const SEGMENT_BYTES = 1 << 20;
let grid;
for await (const line of createInterface({input: process.stdin})) {
    const [command, milliseconds, argument] = line.split(" "),
        timeoutMs = Number(milliseconds);
    try {
        if (command === "open") {
            grid = await Grid.open({config: argument, timeoutMs});
        } else if (command === "close") {
            await grid.close();
        } else if (command === "snapshot") {
            await grid.takeSnapshot({timeoutMs});
        } else if (command === "holders") {
            console.log((await grid.snapshots({timeoutMs})).files[0].nodes.join());
            continue;
        } else {
            if (Number(argument) >= grid.totalNodes) await grid.refreshNodes();
            await grid.fetchAdd(Number(argument) * SEGMENT_BYTES, 1, {timeoutMs});
        }
        console.log("ok");
    } catch (error) {
        console.log(error.message);
    }
}
