// SPDX-License-Identifier: Apache-2.0
// See test/clients/shutdown.py.
import {writeSync} from "node:fs";
import {createRequire} from "node:module";
import {setTimeout} from "node:timers/promises";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT),
    [, , task, ...args] = process.argv,
    DAY_MS = 86400000;
const grid = await Grid.open({timeoutMs: 300000, connectTimeoutMs: 1000 * (process.env.CONNECT_TIMEOUT_S ?? 300)});

if (task === "schedule") {
    await grid.jobs("ticks").schedule("tick", args[0], Number(args[1]));
} else {
    await grid
        .worker(
            args.map((name) => grid.jobs(name, {leaseMs: DAY_MS})),
            {graceMs: DAY_MS},
        )
        .run(async (number) => {
            writeSync(1, `start ${number}\n`);
            await setTimeout(number % 3);
            writeSync(1, `end ${number}\n`);
        });
}
await grid.close();
