// SPDX-License-Identifier: Apache-2.0
// Tests many concurrent transactions on a few words that span several nodes.
import assert from "node:assert/strict";
import {execFile} from "node:child_process";
import {resolve} from "node:path";
import {test} from "node:test";
import {promisify} from "node:util";
import {failure, PATIENCE, TestGrid} from "./lib.js";
import {Late, repeatIfStalled} from "./stalls.js";

const WORDS = 20,
    TASKS = 200,
    MIB = 1 << 20;

/** Program for the child processes: its tasks transfer money between 20 words. */
const TRANSFER_PROGRAM = `const {Grid} = require("mcomp"), word = (i) => i % 3 * ${MIB} + 64 * i;
Grid.open({config: process.argv[1], timeoutMs: ${PATIENCE}}).then(async (grid) => {
    await Promise.all(Array.from({length: process.argv[2]}, async () => {
        for (let i = 0; i < 5; i++) {
            const from = Math.floor(Math.random() * ${WORDS}), to = (from + 1 + Math.floor(Math.random() * ${WORDS - 1})) % ${WORDS};
            await grid.transaction().add(word(from), -1).add(word(to), 1).commit();
        }
    }));
    await grid.close();
});`;

test("contended transactions all commit, from one process or several", () =>
    TestGrid.withClient({nodes: 3}, async (grid, servers) => {
        const run = (tasks: number) =>
            promisify(execFile)(process.execPath, ["--eval", TRANSFER_PROGRAM, servers.config, String(tasks)], {
                cwd: resolve(__dirname, "..", ".."),
                timeout: PATIENCE,
            });
        const countBusy = async () =>
            (await Promise.all([0, 1, 2].map((node) => grid.nodeStatus(node)))).reduce(
                (sum, {transactionsAbortedBusy}) => sum + Number(transactionsAbortedBusy),
                0,
            );
        // line locks expire after a second, so a stalled node causes conflicts
        await repeatIfStalled("contended transactions", 1000, async () => {
            const before = await countBusy();
            await run(TASKS);
            const busy = (await countBusy()) - before;
            if (busy > (TASKS * 5) / 10)
                throw new Late(`1000 transactions of one client were in each other's way ${busy} times`);
        });
        await Promise.all([run(TASKS / 5), run(TASKS / 5)]);
        let sum = 0n;
        for (let i = 0; i < WORDS; i++) sum += await grid.fetchAdd((i % 3) * MIB + 64 * i, 0);
        assert.equal(BigInt.asIntN(64, sum), 0n);
    }));

test("a transaction that waits for line locks can be cancelled without blocking the others", () =>
    TestGrid.withClient({nodes: 2}, async (grid, servers) => {
        const both = () => grid.transaction().add(0, 1).add(MIB, 1);
        await both().commit();
        await servers.do("signal", 1, "SIGSTOP");
        const cancel = new AbortController(),
            first = both().commit(),
            second = failure(both().commit({signal: cancel.signal}));
        const third = failure(both().commit({timeoutMs: 20})),
            fourth = both().commit();
        assert.equal((await third).status, "ABORTED");
        assert.match((await third).message, /waiting for earlier transactions/);
        cancel.abort();
        assert.deepEqual([(await second).status, (await second).isOutcomeUnknown], ["CANCELLED", false]);
        await servers.do("signal", 1, "SIGCONT");
        assert.ok((await first).committed && (await fourth).committed);
        assert.equal(await grid.fetchAdd(0, 0), 3n);
    }));
