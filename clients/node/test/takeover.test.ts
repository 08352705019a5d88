// SPDX-License-Identifier: Apache-2.0
// Runs additions continuously while primaries are killed or stopped, and checks that each is applied exactly once.
import assert from "node:assert/strict";
import {test} from "node:test";
import {setTimeout} from "node:timers/promises";
import {TestGrid} from "./lib.js";

const NODES = 3,
    K = 1 << 20;

const skip = process.env["MCOMP_TEST_TAKEOVER"] === "0";

test("takeover", {skip}, (t) =>
    TestGrid.withClient({nodes: NODES, segment_size: "1MiB", copies: 2}, async (grid, servers) => {
        const counts = new Array<number>(2 * NODES).fill(0);
        let isDone = false,
            longest = 0;
        const work = async (i: number) => {
            while (!isDone) {
                const begin = performance.now(),
                    node = i % NODES;
                await grid.fetchAdd(node * K, 1);
                await grid.read(node * K, 8);
                counts[i]!++;
                longest = Math.max(longest, performance.now() - begin);
            }
        };
        const injectFailures = async () => {
            try {
                for (const [i, signal] of ["SIGKILL", "SIGSTOP", "SIGKILL", "SIGSTOP"].entries()) {
                    longest = 0;
                    await servers.do("lose", i % NODES, signal);
                    await servers.do("return", i % NODES);
                    const before = [...counts];
                    while (counts.some((count, i) => count === before[i])) await setTimeout(1);
                    t.diagnostic(`${signal}: ${Math.round(longest)} ms for an addition and a read, at most`);
                }
            } finally {
                isDone = true;
            }
        };
        await Promise.all([injectFailures(), ...counts.map((_, i) => work(i))]);
        for (let node = 0; node < NODES; node++)
            assert.equal(await grid.fetchAdd(node * K, 0), BigInt(counts[node]! + counts[node + NODES]!));
    }),
);
