// SPDX-License-Identifier: Apache-2.0
// Tests JavaScript idioms: `using`, console.log() and exceptions.
import assert from "node:assert/strict";
import {test} from "node:test";
import {inspect} from "node:util";
import {CompareFailed, Grid} from "../src/index.js";
import {failure, PATIENCE, TestGrid} from "./lib.js";

test("using releases locks and closes grids at the end of a block", {skip: !Symbol.asyncDispose}, () =>
    TestGrid.with({nodes: 1}, async (servers) => {
        const open = () => Grid.open({config: servers.config, timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE});
        let closedGrid: Grid;
        await using other = await open();
        {
            await using grid = await open();
            closedGrid = grid;
            {
                using lock = await grid.lock("using");
                assert.ok(lock.isHeld);
            }
            (await other.lock("using")).release(); // the first grid is still open
        }
        assert.equal((await failure(closedGrid.read(0, 1))).status, "CANCELLED");
    }),
);

test("console.log() prints each object on one line", () =>
    TestGrid.withClient({nodes: 2}, async (grid) => {
        const region = await grid.createRegion("table", {length: 100}),
            lock = await grid.lock("mine"),
            held = inspect(lock);
        lock.release();
        const printed = [
            grid,
            region,
            grid.dict("people"),
            grid.cache("pages"),
            grid.limiter("calls", 5),
            grid.jobs("mail"),
            grid.transaction().add(0, 1),
            grid.watch(64, 8),
        ].map((object) => inspect(object));
        assert.deepEqual(printed, [
            `Grid { name: '${grid.config.grid}', nodes: 2, size: ${grid.size}n }`,
            `Region { name: 'table', address: ${region.info.address}n, length: 100n }`,
            "Dictionary { name: 'people' }",
            "Dictionary { name: 'pages' }",
            "Limiter { name: 'calls' }",
            "Queue { name: 'mail' }",
            "Transaction { compares: 0, reads: 0, writes: 0, adds: 1 }",
            "Watch { address: 64n, length: 8 }",
        ]);
        assert.match(held, /^Lock \{ name: '.*', address: \d+n, shared: false, isHeld: true \}$/);
        assert.match(inspect({grid}, {depth: 0}), /^\{ grid: Grid \{ name/);
    }));

test("commitOrThrow() throws if a compare fails", () =>
    TestGrid.withClient({nodes: 1, segment_size: "4MiB"}, async (grid) => {
        assert.deepEqual((await grid.transaction().compareWord(64, 0).add(64, 5).commitOrThrow()).befores, [0n]);
        const error = await failure(
            grid.transaction().compareWord(72, 0).compareWord(64, 0).add(64, 1).commitOrThrow(),
        );
        assert.ok(error instanceof CompareFailed);
        assert.deepEqual(
            [error.status, error.mismatches],
            ["ABORTED", [{compare: 1, found: Buffer.from([5, 0, 0, 0, 0, 0, 0, 0])}]],
        );
        assert.match(error.message, /^compare 1 found other bytes than it expects; nothing was changed$/);
        assert.deepEqual((JSON.parse(JSON.stringify(error)) as {mismatches: unknown}).mismatches, [
            {compare: 1, found: "0500000000000000"},
        ]);
        await grid.dict("people").set("ana", 1);
        const refused = await failure(
            grid.transaction().set(grid.dict("people"), "ana", 2, {ifAbsent: true}).commitOrThrow(),
        );
        assert.ok(
            refused instanceof CompareFailed && /ana.*[^d]; nothing was changed$/.test(refused.message),
            refused.message,
        );
    }));
