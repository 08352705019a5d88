// SPDX-License-Identifier: Apache-2.0
// Tests statistics, discovery, tracing and watches.
import assert from "node:assert/strict";
import {subscribe, tracingChannel, unsubscribe} from "node:diagnostics_channel";
import {getEventListeners, once} from "node:events";
import {type AddressInfo, createServer} from "node:net";
import {describe, test} from "node:test";
import type {Connection} from "../src/conn/connection.js";
import {
    type CallInfo,
    type Change,
    type ConnectionInfo,
    Grid,
    Latency,
    openTelemetry,
    type Watch,
} from "../src/index.js";
import {WatchPart} from "../src/data/watch.js";
import {failure, PATIENCE, TestGrid} from "./lib.js";

const MIB = 1 << 20,
    PAGE = 4096;

/** Returns the next event of this kind from this node. Skips others, which a slow machine may produce. */
async function next<Kind extends Change["kind"]>(
    watch: Watch,
    kind: Kind,
    node: number,
): Promise<Change & {kind: Kind}> {
    for (;;) {
        const {value} = await watch.next();
        assert.ok(value, `the watch is over before ${kind} of node ${node}`);
        if (value.kind === kind && value.node === node) return value as Change & {kind: Kind};
    }
}

async function testStatistics(grid: Grid): Promise<void> {
    const map = () => grid.map(MIB, 10 * PAGE, 2 * PAGE),
        before = await map();
    await grid.write(MIB + 2 * PAGE - 1, Buffer.from("ab"));
    const after = await map(),
        second = after.cells[1]!;
    assert.deepEqual(
        after.cells.map(({writes}, i) => writes - before.cells[i]!.writes),
        [1n, 1n, 0n, 0n, 0n],
    );
    assert.ok(second.lastWriteS > 0 && second.lastWriteS <= after.nowS);
    assert.deepEqual([second.pagesWritten, second.pagesChanged], [1, 1]);
    for (const [address, length, cellBytes] of [
        [0, PAGE, PAGE - 1],
        [0, 0, PAGE],
        [0, 2 * MIB, PAGE],
        [0, PAGE, -PAGE],
    ] as const)
        assert.equal((await failure(grid.map(address, length, cellBytes))).status, "INVALID_ARGUMENT");
    const write = (await grid.nodeStats(1)).find(({operation}) => operation === "write")!;
    assert.deepEqual([write.latency.count, write.errors], [write.count, 0n]);
    assert.match(JSON.stringify(write), /"latency":\{"sumNs":"[0-9]+","buckets":\[\{"belowNs":"[0-9]+"/);
    const found = await grid.nodeDiagnose(0);
    assert.deepEqual(
        [found.peers.map(({node, problem}) => [node, problem]), found.configHash],
        [[[1, ""]], (await grid.nodeDiagnose(1)).configHash],
    );
    assert.deepEqual(await grid.nodePrepared(0), []);
    assert.equal((await failure(grid.nodeStats(2))).status, "OUT_OF_RANGE");
}

async function testDiscovery(ours: Grid): Promise<void> {
    const {config} = ours,
        addresses = config.nodes.map(({host, port}) => `${host}:${port}`),
        options = {timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE};
    const rejecting = createServer((socket) => socket.destroy())
        .unref()
        .listen(0, "127.0.0.1");
    await once(rejecting, "listening");
    const deadAddress = `127.0.0.1:${(rejecting.address() as AddressInfo).port}`;
    for (const given of [addresses[1]!, addresses, [...addresses].reverse(), [deadAddress, ...addresses]]) {
        const grid = await Grid.connect(given, options);
        assert.deepEqual({...config, ...grid.config}, config);
        await grid.fetchAdd(64, 1);
        await grid.close();
    }
    await assert.rejects(Grid.connect([]), {status: "INVALID_ARGUMENT"});
    await assert.rejects(Grid.connect("nowhere"), /write HOST:PORT/);
    await assert.rejects(
        Grid.connect(deadAddress, {timeoutMs: 100}),
        /^McompError: 127\.0\.0\.1:[0-9]+: cannot be reached within 100 ms/,
    );
    rejecting.close();
    assert.equal(await ours.fetchAdd(64, 0), 4n);
}

async function testTracing(grid: Grid): Promise<void> {
    const events: unknown[] = [],
        spans: unknown[] = [],
        durations: unknown[] = [];
    const tracer = {
        startSpan: (name: string, {attributes}: {attributes?: object} = {}) => {
            const span = {name, ...attributes};
            const add = (more: object) => Object.assign(span, more);
            return {setAttributes: add, setStatus: add, end: () => spans.push(span)};
        },
    };
    const record = (seconds: number, {"db.operation.name": name}: Record<string, unknown> = {}) =>
        durations.push([name, seconds > 0]);
    const meter = {
        createHistogram(_name: string, options?: {advice?: {explicitBucketBoundaries?: number[]}}) {
            assert.equal(options?.advice?.explicitBucketBoundaries?.[0], 0.001);
            return {record};
        },
    };
    const end = openTelemetry({tracer, meter}),
        subscriber = {
            asyncEnd: ({operation, ranges, node, error}: CallInfo) =>
                events.push([operation, ranges.map(({address, length}) => [address, length]), node, error]),
        };
    tracingChannel<CallInfo>("mcomp:call").subscribe(subscriber);
    await grid.write(MIB - 1, Buffer.from("ab"));
    await grid.read(MIB, 2);
    await grid.fetchAdd(8, 1);
    await grid.multi([{address: 0, length: 1}]);
    await grid.transaction().add(8, 1).commit();
    await grid.nodeStatus(1);
    const cancelled = await failure(grid.read(0, 1, {signal: AbortSignal.abort()}));
    tracingChannel<CallInfo>("mcomp:call").unsubscribe(subscriber);
    end();
    await grid.read(0, 1);
    const at = BigInt(MIB);
    assert.deepEqual(events, [
        ["write", [[at - 1n, 2n]], undefined, undefined],
        ["read", [[at, 2n]], 1, undefined],
        ["fetch_add", [[8n, 8n]], 0, undefined],
        ["multi", [[0n, 1n]], 0, undefined],
        ["transaction", [[8n, 8n]], 0, undefined],
        ["status", [], 1, undefined],
        ["read", [[0n, 1n]], 0, cancelled],
    ]);
    assert.deepEqual(
        durations,
        events.map((item) => [(item as unknown[])[0], true]),
    );
    const {
            grid: name,
            nodes: [node],
        } = grid.config,
        common = {"db.system.name": "mcomp", "db.namespace": name, "db.operation.name": "read"};
    assert.deepEqual(spans[6], {
        name: `read ${name}`,
        ...common,
        "server.address": node!.host,
        "server.port": node!.port,
        "error.type": "AbortError",
        "db.response.status_code": "CANCELLED",
        code: 2,
        message: cancelled.message,
    });
}

async function testLostMemory(grid: Grid, servers: TestGrid): Promise<void> {
    const same = await servers.open({sameMemory: true}),
        watch = grid.watch(MIB, 1, {timeoutMs: 300});
    await same.write(MIB, Buffer.from("x"));
    await next(watch, "begin", 1);
    const lost = once(same, "disconnected") as Promise<[ConnectionInfo]>,
        events: unknown[] = [],
        record = (info: unknown) => events.push(info);
    subscribe("mcomp:connected", record);
    await servers.do("kill", 1);
    const [{node, error}] = await lost;
    assert.deepEqual([node, error!.status], [1, "UNAVAILABLE"]);
    await servers.do("reset", 1);
    await servers.do("start", 1);
    const {before, after, writes} = await next(watch, "bytes", 1);
    assert.deepEqual([String(before), after[0], writes], ["x", 0, 0n]);
    watch.close();
    for (const _time of [1, 2]) assert.match((await failure(same.read(MIB, 1))).message, /lost its memory/);
    assert.ok(events.some((info) => (info as ConnectionInfo).node === 1));
    unsubscribe("mcomp:connected", record);
    await same.read(0, 1);
    await same.close();
}

async function testWatchOnTwoNodes(grid: Grid, servers: TestGrid): Promise<void> {
    await grid.write(MIB - 2, Buffer.alloc(4));
    const watch = grid.watch(MIB - PAGE - 4, 2 * PAGE + 8, {timeoutMs: 300}),
        begun: [bigint, bigint][] = [];
    for await (const {kind, node, address, length} of {[Symbol.asyncIterator]: () => ({next: () => watch.next()})}) {
        if (kind === "begin") begun[node] = [address, length];
        if (begun[0] && begun[1]) break;
    }
    assert.deepEqual(begun, [
        [BigInt(MIB - PAGE - 4), BigInt(PAGE + 4)],
        [BigInt(MIB), BigInt(PAGE + 4)],
    ]);
    await grid.write(MIB - 2, Buffer.from("over"));
    assert.deepEqual(
        {...(await next(watch, "bytes", 1))},
        {
            kind: "bytes",
            node: 1,
            address: BigInt(MIB),
            length: 2n,
            before: Buffer.alloc(2),
            after: Buffer.from("er"),
            writes: 1n,
        },
    );
    await servers.do("kill", 1);
    const {error} = await next(watch, "lost", 1);
    assert.equal(error.node, 1);
    await servers.do("start", 1);
    await grid.write(MIB, Buffer.from("e2"));
    const {before, after, writes} = await next(watch, "bytes", 1);
    assert.deepEqual([String(before), String(after), writes], ["r", "2", 1n]);
    while (watch.bytes[PAGE + 2] === 0)
        // node 0 may report its half of the first write later
        await next(watch, "bytes", 0);
    assert.equal(watch.bytes.toString("latin1", PAGE + 2, PAGE + 6), "ove2");
    watch.close();
    assert.deepEqual(await watch.next(), {done: true, value: undefined});
}

async function testWatchClose(grid: Grid): Promise<void> {
    const cancel = new AbortController(),
        {signal} = cancel,
        watch = grid.watch(0, 8, {signal, timeoutMs: Infinity});
    await next(watch, "begin", 0);
    const first = failure(watch.next()),
        second = watch.next();
    cancel.abort("enough");
    assert.deepEqual(
        [(await first).name, (await first).cause, await second],
        ["AbortError", "enough", {done: true, value: undefined}],
    );
    assert.equal((await failure(grid.watch(0, 8, {signal}).next())).cause, "enough");
    const unused = new AbortController().signal;
    for await (const {kind} of grid.watch(0, 8, {signal: unused, timeoutMs: Infinity})) {
        assert.equal(kind, "begin");
        break;
    }
    assert.equal(getEventListeners(unused, "abort").length, 0);
    const region = await grid.createRegion("watched", {length: 100}),
        ofRegion = region.watch(90, undefined, {timeoutMs: Infinity});
    assert.equal((await next(ofRegion, "begin", 0)).length, 10n);
    assert.throws(() => region.watch(90, 11), {status: "OUT_OF_RANGE"});
    assert.throws(() => grid.watch(2 * MIB - 1, 2), {status: "OUT_OF_RANGE"});
    assert.throws(() => grid.watch(0, 0), {status: "INVALID_ARGUMENT"});
    const last = failure(ofRegion.next());
    await grid.close();
    assert.match((await last).message, /the grid was closed/);
}

test("a running grid", async (t) => {
    await TestGrid.withClient({nodes: 2}, async (grid, servers) => {
        await t.test("reports its write map, latencies and diagnostics", () => testStatistics(grid));
        await t.test("is discovered from a node's address", () => testDiscovery(grid));
        await t.test("publishes its calls to tracing subscribers", () => testTracing(grid));
        await t.test("a watch follows a range on two nodes, even while one is down", () =>
            testWatchOnTwoNodes(grid, servers),
        );
        await t.test("rejects a node that lost its memory if sameMemory is set", () => testLostMemory(grid, servers));
        await t.test("a watch is closed by its signal, by break, and by closing the grid", () => testWatchClose(grid));
    });
});

test("latencies of several nodes are added", () => {
    const of = (sumNs: bigint, ...buckets: [bigint, bigint][]) =>
        new Latency(
            sumNs,
            buckets.map(([belowNs, count]) => ({belowNs, count})),
        );
    const some = of(100n, [10n, 98n], [1000n, 2n]),
        more = of(7n, [5n, 1n], [10n, 1n]),
        both = some.add(more);
    assert.deepEqual(
        [0, 50, 98, 99, 100].map((percent) => some.percentile(percent)),
        [10n, 10n, 10n, 1000n, 1000n],
    );
    assert.equal(new Latency().percentile(50), 0n);
    assert.deepEqual(both, of(107n, [5n, 1n], [10n, 99n], [1000n, 2n]));
    assert.deepEqual([both.since(some), some.since(both)], [more, some]);
});

describe("a received page", () => {
    const part = new WatchPart(
        {deliver: () => {}, cancel: () => {}},
        {node: 3} as Connection,
        4096n,
        Buffer.alloc(PAGE),
    );
    const receive = (segmentId: bigint, version: bigint, set: number[]) => {
        const data = Buffer.alloc(PAGE);
        set.forEach((i) => (data[i] = 1));
        const pages = [{$typeName: "mcomp.v1.WatchedPage" as const, index: 0, version, data}];
        assert.ok(part.take({$typeName: "mcomp.v1.WatchResult", pages, segmentId}));
        const events: Change[] = [];
        for (let change; (change = part.next());) events.push(change);
        return events.map((item) =>
            item.kind === "bytes" ? [Number(item.address) - PAGE, Number(item.length), item.writes] : [item.kind],
        );
    };

    test("is reported as ranges of changed bytes", () => {
        assert.deepEqual(receive(1n, 7n, []), [["begin"]]);
        // a gap of 8 equal bytes is merged, 9 is not
        assert.deepEqual(receive(1n, 9n, [0, 9, 19, 30]), [
            [0, 10, 2n],
            [19, 1, 2n],
            [30, 1, 2n],
        ]);
        assert.deepEqual(receive(1n, 10n, [0, 9, 19, 30]), []);
        // In a new segment, the number of writes is unknown.
        assert.deepEqual(receive(2n, 3n, [0, 9, 19, 30, 100, 200, 300, 400, 4095]), [
            [100, 1, 0n],
            [200, 1, 0n],
            [300, 1, 0n],
            [400, 3696, 0n],
        ]);
    });

    test("is rejected if it is malformed", () => {
        const result = (index: number, version: bigint, bytes: number) => ({
            $typeName: "mcomp.v1.WatchResult" as const,
            segmentId: 1n,
            pages: [{$typeName: "mcomp.v1.WatchedPage" as const, index, version, data: Buffer.alloc(bytes)}],
        });
        assert.deepEqual(
            [result(1, 1n, PAGE), result(0, 0n, PAGE), result(0, 1n, 9)].map((item) => part.take(item)),
            [false, false, false],
        );
    });
});
