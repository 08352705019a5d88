// SPDX-License-Identifier: Apache-2.0
// A job queue. Start any number of workers and kill them at any time: no job is lost, and none is counted twice.
//
//     node job_queue.mjs put 1000    puts the numbers from 1 to 1000
//     node job_queue.mjs work        adds the square of each to a total, until it is killed
import {Grid} from "mcomp";

const [command, count] = process.argv.slice(2);
const grid = await Grid.open();
/** @type {import("mcomp").Queue<number>} */
const squares = grid.jobs("squares");
const totals = grid.dict("squares");
if (command === "work") {
    // atomically completes and counts
    for await (const job of squares)
        await job.run((number) =>
            grid
                .transaction()
                .done(job)
                .add(totals, "total", number ** 2)
                .commit(),
        );
}
for (let number = 1; number <= Number(count); number++) await squares.put(number);
await grid.close();
