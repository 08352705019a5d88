// SPDX-License-Identifier: Apache-2.0
// All calls against real servers: what they do, and what becomes of them when nodes die, stop and come back.
import assert from "node:assert/strict";
import {randomBytes} from "node:crypto";
import {getEventListeners} from "node:events";
import {pipeline} from "node:stream/promises";
import {describe, test} from "node:test";
import type {CommitOptions, Grid, McompError} from "../src/index.js";
import {failure, TestGrid} from "./lib.js";
import {Late, repeatIfStalled} from "./stalls.js";

const MIB = 1 << 20;

/** Returns the error of a call whose timeout expires after its request was sent. */
function untilSent(call: (timeoutMs: number) => Promise<unknown>): Promise<McompError> {
    return repeatIfStalled("call that times out", 100, async (scale) => {
        const error = await failure(call(200 * scale));
        if (!error.isOutcomeUnknown)
            throw new Late("the timeout expired before the request was sent");
        return error;
    });
}

describe("calls", () => {
    const shared = TestGrid.shared({nodes: 3});

    test("on one node and across the border of two", shared(async (grid) => {
        assert.equal(grid.size, 3n * BigInt(MIB));
        const data = randomBytes(2 * MIB + 77);
        await grid.write(MIB / 2, data);
        assert.deepEqual(await grid.read(BigInt(MIB / 2), data.length), data);
        assert.deepEqual(await grid.readAtomic(MIB - 3, 6), data.subarray(MIB / 2 - 3, MIB / 2 + 3));
        const target = new Uint8Array(5);
        await grid.readInto(MIB / 2 + 1, target);
        assert.deepEqual(Buffer.from(target), data.subarray(1, 6));
        await grid.writeAtomic(MIB - 2, Buffer.from("abcd"));
        assert.equal((await grid.read(MIB - 2, 4)).toString(), "abcd");
        assert.equal((await grid.read(grid.size, 0)).length, 0);
    }));

    test("on words", shared(async (grid) => {
        assert.equal(await grid.fetchAdd(3, 5), 0n);
        assert.equal(await grid.fetchAdd(3, -6n), 5n);
        assert.equal(await grid.fetchAdd(3, 0), 2n ** 64n - 1n);
        assert.deepEqual(await grid.compareAndSwap(3, -1, 7), {swapped: true, found: 2n ** 64n - 1n});
        assert.deepEqual(await grid.compareAndSwap(3, -1, 8), {swapped: false, found: 7n});
        assert.equal(await grid.mcas([{address: 3, expected: 7, desired: 1}, {address: MIB, expected: 0, desired: 2}]), true);
        assert.equal(await grid.mcas([{address: 3, expected: 1, desired: 3}, {address: MIB, expected: 0, desired: 3}]), false);
        assert.deepEqual([await grid.fetchAdd(3, 0), await grid.fetchAdd(MIB, 0)], [1n, 2n]);
    }));

    test("on several ranges, more than one request takes", () => TestGrid.withClient({nodes: 2, server: 'max_message = "4KiB"'}, async (grid) => {
        const ranges = Array.from({length: 3000}, (_, i) => ({address: i * 600, data: randomBytes(i % 7)}));
        await grid.multi(ranges);
        const read = await grid.multi(ranges.map(({address, data}) => ({address, length: data.length})));
        assert.deepEqual(read, ranges.map(({data}) => data));
        const swapped = await grid.multi([{address: 0, data: Buffer.from("new")}, {address: 0, length: 3}]);
        assert.deepEqual(swapped, [Buffer.concat([ranges[0]!.data, Buffer.alloc(3)]).subarray(0, 3)]);
        const error = await failure(grid.multi([{address: 0, data: Buffer.alloc(8)}, {address: 7, data: Buffer.alloc(8)}]));
        assert.deepEqual([error.status, error.ranges[0]?.outcome], ["INVALID_ARGUMENT", "notDone"]);
    }));

    test("in transactions", shared(async (grid) => {
        await grid.write(MIB - 4, Buffer.from("12345678"));
        const transfer = grid.transaction().compare(MIB - 4, Buffer.from("12345678")).read(MIB - 4, 8).write(MIB - 4, Buffer.from("abcdefgh"))
            .add(2 * MIB, 40).add(0, -40);
        assert.deepEqual(await transfer.commit(), {committed: true, reads: [Buffer.from("12345678")], befores: [0n, 0n]});
        const second = await transfer.commit();
        assert.ok(!second.committed);
        assert.equal(second.compares[0]!.result, "differed");
        assert.deepEqual([await grid.fetchAdd(2 * MIB, 0), await grid.fetchAdd(0, 0)], [40n, 2n ** 64n - 40n]);
        assert.equal((await failure(grid.transaction().write(0, Buffer.alloc(9)).add(8, 1).commit())).status, "INVALID_ARGUMENT");
        assert.deepEqual(await grid.transaction().commit(), {committed: true, reads: [], befores: []});
    }));

    test("that wait for their compares", shared(async (grid) => {
        const take = (options: CommitOptions) => grid.transaction().compareWord(64, 1).writeWord(64, 2).commit(options), taken = take({waitMs: 60000});
        await grid.fetchAdd(64, 1);
        assert.ok((await taken).committed);
        assert.equal((await take({waitMs: 0.5})).committed, false);
        const cancel = new AbortController(), waiting = failure(take({waitMs: 60000, signal: cancel.signal}));
        await grid.read(0, 1);
        cancel.abort();
        assert.equal((await waiting).status, "CANCELLED");
        assert.equal((await failure(grid.transaction().compareWord(0, 1).add(MIB, 1).commit({waitMs: 1}))).status, "INVALID_ARGUMENT");
        await assert.rejects(grid.transaction().commit({waitMs: -1}), RangeError);
    }));

    test("as streams", shared(async (grid) => {
        const data = randomBytes(2 * MIB + 5);
        await pipeline([data.subarray(0, 10), data.subarray(10, MIB), data.subarray(MIB)], grid.createWriteStream(3));
        const parts: Buffer[] = [];
        for await (const part of grid.createReadStream(3, data.length))
            parts.push(part as Buffer);
        assert.equal(Buffer.compare(Buffer.concat(parts), data), 0);
        await assert.rejects(pipeline([data], grid.createWriteStream(MIB)), {status: "OUT_OF_RANGE"});
        const cancel = new AbortController(), endless = grid.createReadStream(0, data.length, {signal: cancel.signal});
        cancel.abort();
        await assert.rejects(async () => { for await (const _part of endless); }, {name: "AbortError"});
    }));

    test("about a node", shared(async (grid) => {
        const status = await grid.nodeStatus(1);
        assert.equal(status.segmentSize, BigInt(MIB));
        assert.ok(status.roundTripMs > 0);
        assert.equal((await failure(grid.nodeStatus(3))).status, "OUT_OF_RANGE");
    }));

    test("that can never succeed", shared(async (grid) => {
        for (const call of [grid.read(3 * MIB, 1), grid.read(-1, 1), grid.write(3 * MIB - 1, Buffer.alloc(2)), grid.fetchAdd(2n ** 64n, 1)])
            assert.equal((await failure(call)).status, "OUT_OF_RANGE");
        await assert.rejects(grid.read(1.5, 1), RangeError);
        await assert.rejects(grid.read("0" as unknown as number, 1), TypeError);
        await assert.rejects(grid.write(0, "text" as unknown as Buffer), TypeError);
        await assert.rejects(grid.fetchAdd(0, 2n ** 64n), RangeError);
        await assert.rejects(grid.read(0, 1, {timeoutMs: 0}), RangeError);
        await assert.rejects(grid.read(0, -1), RangeError);
    }));
});

describe("many calls at once", () => {
    test("thousands of each kind", () => TestGrid.withClient({nodes: 3}, async (grid) => {
        const calls = Array.from({length: 3000}, (_, i) => i), some = calls.slice(0, 300);
        await Promise.all(calls.map((i) => grid.write(i * 100, Buffer.from([i, i >> 8]))));
        const read = await Promise.all(calls.map((i) => grid.read(i * 100, 2)));
        assert.ok(read.every((bytes, i) => bytes.readUInt16LE() === (i & 0xffff)));
        const before = await Promise.all(some.map(() => grid.fetchAdd(2 * MIB, 1)));
        assert.equal(new Set(before).size, some.length);
        await grid.write(0, Buffer.alloc(2 * MIB));
        await Promise.all(some.map((i) => grid.transaction().add(64 * i, i).add(MIB + 64 * i, -i).commit()));
        const moved = await Promise.all(some.map(async (i) => await grid.fetchAdd(64 * i, 0) + await grid.fetchAdd(MIB + 64 * i, 0)));
        assert.ok(moved.every((sum, i) => sum === (i === 0 ? 0n : 1n << 64n)));
    }));

    test("more bytes than a connection holds", () => TestGrid.withClient({segment_size: "64MiB"}, async (grid) => {
        const data = randomBytes(64 * MIB);
        const [, short] = await Promise.all([grid.write(0, data), grid.read(0, 1)]); // the short one need not wait for all of it
        assert.equal(short.length, 1);
        const halves = await Promise.all([grid.read(0, 32 * MIB), grid.read(32 * MIB, 32 * MIB)]);
        assert.equal(Buffer.compare(Buffer.concat(halves), data), 0);
    }));
});

describe("a node that dies", () => {
    test("reads, adds and transactions go on, each done once", () => TestGrid.withClient({nodes: 2}, async (grid, servers) => {
        const stop = {now: false};
        const worker = async (work: () => Promise<unknown>) => {
            let done = 0n;
            for (; !stop.now; done++)
                await work();
            return done;
        };
        const adds = Array.from({length: 8}, () => worker(() => grid.fetchAdd(MIB + 8, 1)));
        const transfers = Array.from({length: 8}, () => worker(() => grid.transaction().add(0, 1).add(MIB, 1).commit()));
        const reads = Array.from({length: 8}, () => worker(() => grid.read(MIB - 4, 8)));
        for (let i = 0; i < 3; i++) {
            const before = await grid.fetchAdd(MIB + 8, 0);
            await servers.do("kill", 1);
            await servers.do("start", 1);
            while (await grid.fetchAdd(MIB + 8, 0) < before + 100n); // it goes on
        }
        stop.now = true;
        const [added, moved] = await Promise.all([adds, transfers, reads].map(async (counts) => (await Promise.all(counts)).reduce((a, b) => a + b)));
        assert.deepEqual([await grid.fetchAdd(MIB + 8, 0), await grid.fetchAdd(0, 0), await grid.fetchAdd(MIB, 0)], [added, moved, moved]);
    }));

    test("writes that were sent are unknown, and never repeated", () => TestGrid.withClient({nodes: 2}, async (grid, servers) => {
        await grid.write(MIB, Buffer.from("old"));
        await servers.do("signal", 1, "SIGSTOP");
        const write = failure(grid.write(MIB - 3, Buffer.from("newnew")));
        await untilSent((timeoutMs) => grid.write(MIB + 100, Buffer.alloc(1), {timeoutMs})); // behind it, so it is sent, too
        await servers.do("kill", 1);
        const error = await write;
        assert.deepEqual([error.status, error.node, error.isOutcomeUnknown], ["UNAVAILABLE", 1, true]);
        assert.deepEqual(error.ranges, [{address: BigInt(MIB - 3), length: 3n, outcome: "done"}, {address: BigInt(MIB), length: 3n, outcome: "unknown"}]);
        await servers.do("start", 1);
        assert.equal((await grid.read(MIB - 3, 6)).toString().slice(0, 3), "new");
    }));

    test("calls to it fail in time, and those to others do not", () => TestGrid.withClient({nodes: 2}, async (grid, servers) => {
        await servers.do("kill", 1);
        const {timeoutMs, error} = await repeatIfStalled("write across a node that is down", 200, async (scale) => {
            const timeoutMs = 400 * scale, error = await failure(grid.write(MIB - 1, Buffer.from("ab"), {timeoutMs}));
            assert.equal(error.ranges.at(-1)!.outcome, "notDone");
            if (error.ranges[0]!.outcome !== "done" || !error.message.includes("ECONNREFUSED"))
                throw new Late(error.message);
            return {timeoutMs, error};
        });
        assert.equal(error.status, "UNAVAILABLE");
        assert.match(error.message, /node 1 \(127\.0\.0\.1:[0-9]+\): cannot be reached within [0-9]+ ms; attempts: [0-9]+, last error: connect: ECONNREFUSED/);
        assert.match(error.message, new RegExp(`within ${timeoutMs} ms`));
        assert.deepEqual(error.ranges.map((range) => range.outcome), ["done", "notDone"]);
        assert.equal((await failure(grid.transaction().add(0, 1).add(MIB, 1).commit({timeoutMs}))).isOutcomeUnknown, false);
        assert.equal(await grid.fetchAdd(0, 0), 0n);
    }));
});

describe("a node that stands still", () => {
    const shared = TestGrid.shared({});

    const SILENT = 2000; // ms: after that a client looks whether the node answers on another connection

    function whileStopped(use: (grid: Grid) => Promise<void>): () => Promise<void> {
        return shared(async (grid, servers) => {
            const begun = performance.now();
            await grid.fetchAdd(0, 1);
            const {connectionsAccepted} = await grid.nodeStatus(0);
            await servers.do("signal", 0, "SIGSTOP");
            try {
                await use(grid);
            } finally {
                await servers.do("signal", 0, "SIGCONT");
            }
            assert.equal((await grid.read(8, 5)).length, 5); // on the same connection
            const after = await grid.nodeStatus(0);
            if (performance.now() - begun < SILENT)
                assert.equal(after.connectionsAccepted, connectionsAccepted);
        });
    }

    test("calls end with their time, and the connection is kept", whileStopped(async (grid) => {
        const write = await untilSent((timeoutMs) => grid.write(8, Buffer.from("maybe"), {timeoutMs}));
        assert.deepEqual([write.status, write.ranges], ["DEADLINE_EXCEEDED", [{address: 8n, length: 5n, outcome: "unknown"}]]);
        assert.match(write.stack!, /grid\.test/); // it leads to who has called
        assert.equal((await failure(grid.read(8, 5, {timeoutMs: 50}))).isOutcomeUnknown, false);
        assert.equal((await untilSent((timeoutMs) => grid.fetchAdd(16, 1, {timeoutMs}))).status, "DEADLINE_EXCEEDED");
    }));

    test("a signal ends calls", whileStopped(async (grid) => {
        const cancel = new AbortController(), {signal} = cancel;
        const calls = [grid.read(0, 8, {signal}), grid.write(0, Buffer.alloc(8), {signal}), grid.fetchAdd(0, 1, {signal}),
            grid.multi([{address: 0, length: 1}], {signal})];
        const errors = Promise.all(calls.map(failure));
        await untilSent((timeoutMs) => grid.write(64, Buffer.alloc(1), {timeoutMs}));
        cancel.abort(new Error("enough"));
        for (const error of await errors)
            assert.deepEqual([error.name, error.status, (error.cause as Error).message], ["AbortError", "CANCELLED", "enough"]);
        assert.deepEqual((await errors).map((error) => error.isOutcomeUnknown), [false, true, true, false]);
        const late = await failure(grid.write(0, Buffer.alloc(8), {signal}));
        assert.deepEqual([late.status, late.ranges[0]!.outcome], ["CANCELLED", "notDone"]);
    }));

    test("thousands of calls share a signal", whileStopped(async (grid) => {
        const cancel = new AbortController(), {signal} = cancel, warnings: Error[] = [], onWarning = (warning: Error) => warnings.push(warning);
        process.on("warning", onWarning);
        const calls = Array.from({length: 5000}, () => failure(grid.read(0, 8, {signal})));
        assert.equal(getEventListeners(signal, "abort").length, 1);
        const one = failure(grid.read(0, 8, {signal, timeoutMs: 1}));
        assert.equal((await one).status, "DEADLINE_EXCEEDED");
        assert.equal(getEventListeners(signal, "abort").length, 1);
        cancel.abort();
        assert.ok((await Promise.all(calls)).every((error) => error.status === "CANCELLED"));
        assert.equal(getEventListeners(signal, "abort").length, 0);
        process.off("warning", onWarning);
        assert.deepEqual(warnings.filter((warning) => warning.name === "MaxListenersExceededWarning"), []);
    }));

    test("memory is the caller's again, whatever is still being sent", () => TestGrid.withClient({segment_size: "32MiB"}, async (grid, servers) => {
        const data = Buffer.alloc(16 * MIB, "a");
        await grid.read(0, 1);
        await servers.do("signal", 0, "SIGSTOP");
        const error = await untilSent((timeoutMs) => grid.write(0, data, {timeoutMs}));
        data.fill("b");
        await servers.do("signal", 0, "SIGCONT");
        const found = await grid.read(0, data.length);
        assert.ok(found.every((byte) => byte === 0 || byte === 97), "bytes were sent that nobody had asked to write");
        for (const {address, length, outcome} of error.ranges) {
            if (outcome === "notDone")
                assert.ok(found.subarray(Number(address), Number(address + length)).every((byte) => byte === 0));
        }
    }));
});

describe("the end", () => {
    test("close() ends what is under way, and nothing can be called any more", () => TestGrid.with({}, async (servers) => {
        const grid = await servers.open();
        await grid.write(0, Buffer.from("x"));
        const read = failure(grid.read(0, 1));
        await grid.close();
        assert.equal((await read).status, "CANCELLED");
        for (const call of [grid.read(0, 1), grid.fetchAdd(0, 1), grid.nodeStatus(0), grid.readAtomic(0, 1)])
            assert.match((await failure(call)).message, /was closed/);
        await grid.close();
    }));

    test("another grid's node refuses us before a byte is written", () => TestGrid.with({}, async (servers) => {
        const ours = await servers.open(), {config} = ours;
        await ours.close();
        const grid = await servers.open({config: {...config, grid: "other"}});
        const error = await failure(grid.write(0, Buffer.from("x")));
        assert.deepEqual([error.status, error.isOutcomeUnknown], ["FAILED_PRECONDITION", false]);
        assert.match(error.message, /other/);
        assert.equal((await failure(grid.fetchAdd(0, 1))).status, "FAILED_PRECONDITION");
        await grid.close();
    }));
});

test("a node that is restarted in order fails no write", () => TestGrid.withClient({nodes: 1}, async (grid, servers) => {
    let written = 0, ended = false;
    const writers = Array.from({length: 16}, async (_, i) => {
        for (; !ended; written++)
            await grid.write(i, Buffer.from([1]));
    });
    const all = Promise.all(writers).finally(() => { ended = true; }); // the first failure ends it
    for (let i = 0; i < 4 && !ended; i++) {
        for (const before = written; written < before + 160 && !ended;)
            await new Promise(setImmediate);
        await servers.do("kill", 0, 15);
        await servers.do("start", 0);
    }
    ended = true;
    await all;
}));
