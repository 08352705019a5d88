// SPDX-License-Identifier: Apache-2.0
// See test/clients/across_nodes.py.
import assert from "node:assert/strict";
import {createRequire} from "node:module";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT),
    [, , task, name, count] = process.argv;
const grid = await Grid.open({timeoutMs: 300000}),
    any = (limit) => Math.floor(Math.random() * limit);
const tasks = {
    /** Transfers money between banks on different nodes, and counts the transfer at both. */
    async transfer() {
        for (let i = 0; i < Number(count); i++) {
            const banks = [grid.dict("north"), grid.dict("south")],
                [one, other] = any(2) ? banks : banks.reverse(),
                amount = 1 + any(99);
            const {committed} = await grid
                .transaction()
                .add(one, String(any(20)), -amount)
                .add(other, String(any(20)), amount)
                .add(one, name, 1)
                .add(other, name, 1)
                .commit();
            assert.ok(committed);
        }
    },
    /** Enqueues jobs, and counts each in a dictionary on another node. */
    async put() {
        const mails = grid.jobs("mails", {attempts: 10000}),
            noted = grid.dict("noted");
        for (let i = 0; i < Number(count); i++)
            assert.ok((await grid.transaction().put(mails, `${name} ${i}`).add(noted, name, 1).commit()).committed);
    },
    /** Move each job to a dictionary and a log on another node. */
    async work() {
        const sent = grid.dict("sent"),
            history = grid.log("history");
        for await (const job of grid.jobs("mails", {attempts: 10000, leaseMs: 2000})) {
            const {committed, refused} = await grid
                .transaction()
                .done(job)
                .add(sent, job.data, 1)
                .append(history, job.data)
                .commit();
            assert.ok(committed || refused?.reason === "jobLost", JSON.stringify(refused));
        }
    },
};
await tasks[task]();
await grid.close();
