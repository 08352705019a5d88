// SPDX-License-Identifier: Apache-2.0
// Tests JavaScript idioms: `using`, console.log() and exceptions.
import assert from "node:assert/strict";
import {test} from "node:test";
import {inspect} from "node:util";
import {CompareFailed, Grid} from "../src/index.js";
import {failure, PATIENCE, TestGrid} from "./lib.js";

test("using releases locks and closes grids at the end of a block", () =>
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
    }));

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

test("options are never ignored silently", (t) =>
    TestGrid.withClient({nodes: 2, segment_size: "16MiB"}, async (grid) => {
        const warnings: string[] = [],
            size = 1 << 20;
        t.mock.method(process, "emitWarning", (text: string) => warnings.push(text));
        const dict = grid.dict("d", {size, nodes: 1}),
            queue = grid.jobs("q", {size, attempts: 2});
        await grid
            .transaction()
            .put(queue, 1, {delayMs: 1})
            .append(grid.log("l", {size: 2 * size}), 1)
            .commit({attempts: 9});
        await dict.update("a", () => 1, {expireMs: 3600000});
        await (await grid.createRegion("r", {length: 8, node: 0})).fetchAdd(0, 1);
        await grid.jobs("q").counts();
        await Promise.all([1, 2].map(queue.put.bind(queue) as never));
        await Promise.all(["x", "y"].map(dict.delete.bind(dict) as never));
        await dict.set("a", 1, {ttl: null} as never);
        assert.equal(warnings.join(), "");
        for (const call of [
            () => dict.set("a", 2, 60 as never),
            () => dict.set("a", 2, {NX: true} as never),
            () => dict.setMany({a: 2}, {ifAbsent: true} as never),
            () => dict.set("a", 2, {version: 1n} as never),
            () => dict.set("a", 2, {overwrite: false} as never),
            () => dict.pop("a", {ifVersion: 1n} as never),
            () => dict.clear({prefix: "b"} as never),
            () => dict.clear("b" as never),
            () => dict.clear(["b"] as never),
            () => dict.clear({dry_run: true} as never),
            () => dict.set("a", 2, {version: 0} as never),
            () => queue.put(1, 5 as never),
            () => queue.removeFailed({olderThanMs: 1} as never),
            () => queue.removeFailed({limit: 1} as never),
            () => dict.keys("prefix" as never).next(),
            () => grid.transaction().put(queue, 1, {delay: 5} as never),
            () => grid.cache("c", {ttl: 5} as never),
            () => grid.limiter("logins", 1, {windowMs: 5} as never),
            () => dict.set("a", 2, {requestId: 5} as never),
            () => dict.get("a", "default" as never),
        ])
            await assert.rejects(async () => call(), TypeError);
        assert.equal(await dict.get("a"), 1);
        await assert.rejects(dict.get("a", {timeout: 5} as never), /no option "timeout": use timeoutMs/);
        await assert.rejects(dict.set("a", 2, {ttl: 5} as never), /no option "ttl": use expireMs/);
        await assert.rejects(grid.jobs("q", {attempts: 5}).counts(), /exists with attempts = 2, not 5/);
        for (const [call, expected] of [
            [() => grid.dict("d", {nodes: 2}).count(), /exists with nodes = 1/],
            [() => grid.dict("d", {size: 2 * size}).count(), /exists with size = 1048576/],
            [() => grid.log("l", {size}).state(), /exists with size = 2097152/],
            [() => grid.createRegion("r", {length: 8, node: 1, orOpen: true}), /region r already exists/],
        ] as const) {
            await call();
            await call();
            assert.equal(warnings.length, 1, String(expected));
            assert.match(warnings.pop()!, expected);
        }
    }));
