// SPDX-License-Identifier: Apache-2.0
// Increments counters until it is killed, with default options. See test/platform/kubernetes/counters.py.
import {createRequire} from "node:module";
import {performance} from "node:perf_hooks";
import {setTimeout} from "node:timers/promises";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT);
const counters = (await Grid.open()).dict("counters");

for (;;) {
    for (const key of process.argv.slice(2)) {
        const start = performance.now();
        const result = await counters.add(key, 1).catch(String);
        console.log(`${key} ${Math.round(performance.now() - start)} ${result}`);
        await setTimeout(20);
    }
}
