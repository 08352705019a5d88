// SPDX-License-Identifier: Apache-2.0
// See test/clients/under_faults.py.
import assert from "node:assert/strict";
import {createRequire} from "node:module";

const {Grid} = createRequire(import.meta.url)(process.env.MCOMP_CLIENT),
    [, , task, name, count] = process.argv;
const grid = await Grid.open({timeoutMs: 300000});

const tasks = {
    async cache() {
        const pages = grid.cache("pages", {size: 1 << 20, expireMs: 3600000});
        for (let number = 0; number < count; number++) {
            const page = (await pages.get(`/${number}`)) ?? `page ${number} ${"x".repeat(2000)}`;
            await pages.set(`/${number}`, page);
            assert.ok(page.startsWith(`page ${number} `));
        }
    },

    async limiter() {
        const logins = grid.limiter("logins", 100, {perMs: 3600000000});
        for (let number = 0; number < count; number++) if ((await logins.allow("ana")).allowed) console.log("allowed");
    },

    async sessions() {
        const sessions = grid.dict("sessions");
        for (let number = 0; number < count; number++) {
            await sessions.set(name, {number});
            await sessions.add("visits", 1);
            assert.deepEqual(await sessions.get(name), {number});
        }
    },

    async log() {
        const orders = grid.log("orders");
        for (let number = 0; number < count; number++) await orders.append(`${name} ${number}`);
    },

    async put() {
        const mails = grid.jobs("mails", {attempts: 10000});
        for (let number = 0; number < count; number++) await mails.put(`${name} ${number}`);
    },

    async work() {
        const sent = grid.dict("sent");
        for await (const job of grid.jobs("mails", {attempts: 10000, leaseMs: 2000})) {
            await sent.add(job.data, 1);
            if (await job.done()) console.log("done", job.data);
        }
    },
};

await tasks[task]();
await grid.close();
