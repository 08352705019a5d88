// SPDX-License-Identifier: Apache-2.0
// Tests event logs against real servers.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import type {LogEntry} from "../src/index.js";
import {failure, PATIENCE, TestGrid, until} from "./lib.js";

async function collect(entries: AsyncIterable<LogEntry>): Promise<LogEntry[]> {
    const found: LogEntry[] = [];
    for await (const entry of entries) found.push(entry);
    return found;
}

describe("logs", () => {
    const shared = TestGrid.shared({nodes: 2, segment_size: "8MiB"});

    test(
        "return all appended entries in order",
        shared(async (grid) => {
            const orders = grid.log("orders"),
                values = ["gr\u00fcn", Buffer.from([255]), 7, 0.5, null, {who: "ana"}, "x".repeat(59000)];
            const {room, ...empty} = await orders.state();
            assert.ok(room > 0);
            assert.deepEqual(empty, {first: 1, last: 0, firstTime: undefined, used: 0});
            assert.deepEqual(await collect(orders.read({waitMs: 0})), []);
            for (const [i, value] of values.entries()) assert.equal(await orders.append(value), i + 1);
            const found = await collect(orders.read({waitMs: 0}));
            assert.deepEqual(
                found.map(({number, data}) => [number, data]),
                values.map((value, i) => [i + 1, value]),
            );
            const {first, last, firstTime, used} = await orders.state();
            assert.deepEqual([first, last, firstTime], [1, 7, found[0]!.time]);
            assert.ok(used > 59000);
            assert.deepEqual(
                (await collect(orders.read({after: 5, waitMs: 0}))).map(({number}) => number),
                [6, 7],
            );
            assert.equal((await failure(collect(orders.read({after: 8, waitMs: 0})))).status, "OUT_OF_RANGE");
            assert.equal((await failure(orders.append("x".repeat(60001)))).status, "INVALID_ARGUMENT");
            await assert.rejects(collect(orders.read({after: -1})), RangeError);
            await assert.rejects(collect(orders.read({waitMs: -1})), RangeError);
            assert.throws(() => grid.log("small", {size: 1000}), {status: "INVALID_ARGUMENT"});
        }),
    );

    test(
        "wake readers for new entries",
        shared(async (grid) => {
            const orders = grid.log<number>("orders", {size: 1 << 20}),
                end = new AbortController(),
                seen: number[] = [];
            const sum = (async () => {
                for await (const {data} of orders.read({signal: end.signal})) {
                    seen.push(data);
                    if (data < 3) await orders.append(data + 1);
                    else end.abort();
                }
            })();
            assert.equal(await orders.append(1), 1);
            await sum;
            assert.deepEqual(seen, [1, 2, 3]);
            for await (const {number} of orders) {
                assert.equal(number, 1);
                break;
            }
        }),
    );

    test(
        "report being replaced, even if the new log has grown past the reader's position",
        shared(async (grid) => {
            const orders = grid.log("orders"),
                running = grid.log("orders").read({waitMs: 0});
            assert.deepEqual(await collect(orders.read({after: await orders.append("old"), waitMs: 0})), []);
            const {time} = (await running.next()).value!;
            await until(() => Date.now() > time.getTime() + 1);
            await grid.dropRegion("log/orders");
            for (let i = 0; i < 5; i++) await grid.log("orders").append("new");
            assert.equal((await failure(running.next())).status, "OUT_OF_RANGE");
            // a polling reader
            for (const skipGaps of [false, false, true])
                await assert.rejects(collect(orders.read({after: 1, waitMs: 0, skipGaps})), {status: "OUT_OF_RANGE"});
            assert.equal((await collect(orders.read({waitMs: 0}))).length, 5);
            assert.equal((await collect(orders.read({after: 1, waitMs: 0}))).length, 4);
            // a stored number that the new log reaches only after the first error
            await assert.rejects(collect(orders.read({after: 6, waitMs: 0})), {status: "OUT_OF_RANGE"});
            for (let i = 0; i < 2; i++) await orders.append("new");
            await assert.rejects(collect(orders.read({after: 6, waitMs: 0})), /has lost or never had entry 6/);
        }),
    );

    test("keep readers and workers waiting while their node is down", () =>
        TestGrid.withClient({nodes: 1, segment_size: "8MiB"}, async (grid, servers) => {
            const orders = grid.log("orders"),
                mails = grid.jobs("mails"),
                timeoutMs = 200;
            await orders.append("seen");
            await servers.do("kill", 0);
            const waiting = Promise.all([
                orders.read({after: 1, timeoutMs}).next(),
                mails.take({waitMs: PATIENCE, timeoutMs}),
            ]);
            for (let i = 0; i < 3; i++) await failure(grid.read(0, 1, {timeoutMs}));
            await servers.do("start", 0);
            await Promise.all([orders.append("x"), mails.put("y")]);
            assert.deepEqual(
                (await waiting).map((result) => result && ("value" in result ? result.value!.data : result.data)),
                ["x", "y"],
            );
        }));

    test(
        "drop the oldest entries when they are full, and report the gap",
        shared(async (grid) => {
            const orders = grid.log("orders", {size: 1 << 20});
            await orders.append("seen");
            const running = orders.read({waitMs: 0});
            await running.next();
            for (let i = 1; i < 40; i++) await orders.append(Buffer.alloc(50000));
            const {first, last} = await orders.state(),
                gap = {status: "OUT_OF_RANGE", message: new RegExp(`entry 2,.* entry ${first}: pass skipGaps`)};
            assert.equal(last, 40);
            assert.ok(first > 2);
            await assert.rejects(running.next(), gap);
            for (const log of [orders, orders, grid.log("orders")])
                await assert.rejects(log.read({after: 1}).next(), gap);
            for (const options of [{after: 1, skipGaps: true}, {after: first - 1}, {}])
                assert.equal((await orders.read(options).next()).value?.number, first);
        }),
    );
});
