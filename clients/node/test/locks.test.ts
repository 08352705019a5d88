// SPDX-License-Identifier: Apache-2.0
// Tests locks against real servers, including holder and server crashes.
import assert from "node:assert/strict";
import {spawn} from "node:child_process";
import {once} from "node:events";
import {type AddressInfo, connect, createServer, type Socket} from "node:net";
import {resolve} from "node:path";
import {createInterface} from "node:readline";
import {test} from "node:test";
import {setTimeout as sleep} from "node:timers/promises";
import {type Grid, loadConfig, type LockState} from "../src/index.js";
import {failure, PATIENCE, TestGrid} from "./lib.js";
import {Late, repeatIfStalled} from "./stalls.js";

const MIB = 1 << 20;
const RECLAIM_MS = 5000; // a restarted node keeps a lock for its holder this long
const WAITER_GAP_MS = 100; // a restarted node knows a waiter's age only up to its request's transit time

/** Waits until the lock's state satisfies the predicate, and returns that state. */
async function waitForState(
    grid: Grid,
    target: string | number,
    predicate: (state: LockState) => boolean,
): Promise<LockState> {
    for await (const state of typeof target === "string" ? grid.watchLock(target) : grid.watchLockAt(target)) {
        if (predicate(state)) return state;
    }
    return assert.fail();
}

/** Polls until the lock has `count` waiters. A change in that number does not trigger a watch event. */
async function untilWaiting(grid: Grid, target: string, count: number): Promise<void> {
    while ((await waitForState(grid, target, () => true)).waiting !== count);
}

/** Two clients increment a counter under a lock while the lock's server is killed. */
async function testMutualExclusion(servers: TestGrid, grids: readonly Grid[]): Promise<void> {
    const target = await grids[0]!.findLock("counter.lock"),
        node = Number(target / BigInt(MIB)),
        counter = MIB + 4096;
    let rounds = 0,
        committed = 0n,
        lost = 0;
    await grids[0]!.write(counter, Buffer.alloc(8));
    await Promise.all(
        [0, 1, 2, 3, 4, 5].map(async (i) => {
            const grid = grids[i % 2]!;
            for (let j = 0; j < 10; j++) {
                const lock = await grid.lockAt(target, {leaseMs: 30000});
                if (++rounds === 30) {
                    await servers.do("kill", node);
                    await servers.do("start", node);
                }
                const seen = (await grid.read(counter, 8)).readBigUInt64LE();
                try {
                    assert.ok(
                        (
                            await grid
                                .transaction()
                                .fence(lock)
                                .writeWord(counter, seen + 1n)
                                .commit()
                        ).committed,
                    );
                    committed++;
                    lost += Number(!lock.isHeld);
                } catch (error) {
                    assert.match(String(error), /the lock at \w+ is lost/);
                    lost++;
                }
                lock.release();
                assert.ok(!lock.isHeld);
            }
        }),
    );
    assert.equal(await grids[0]!.fetchAdd(counter, 0), committed);
    if (lost > 0) throw new Late("a holder did not reclaim its lock in time");
}

const HOLDER_PROGRAM = `const {Grid} = require("mcomp");
Grid.open({config: process.argv[1], timeoutMs: ${PATIENCE}}).then(async (grid) => {
    const lock = await grid.election("leader", {name: "first", leaseMs: 9000}); // must not expire before the test stops this process
    lock.lost.addEventListener("abort", async () => {
        const came = await grid.transaction().fence(lock).add(${MIB + 8192}, 1).commit().catch((error) => error.status);
        console.log(JSON.stringify([came, lock.isHeld]));
    });
    console.log(String(lock.number));
    process.stdin.resume();
});`;

/** The holder is a child process that is stopped, resumed and then killed. */
async function testHolderFailure(servers: TestGrid, [grid, other]: readonly Grid[]): Promise<void> {
    const holder = spawn(process.execPath, ["--eval", HOLDER_PROGRAM, servers.config], {
        cwd: resolve(__dirname, "..", ".."),
        stdio: ["pipe", "pipe", "inherit"],
    });
    const lines = createInterface({input: holder.stdout})[Symbol.asyncIterator]();
    const readLine = async () => JSON.parse((await lines.next()).value as string) as unknown;
    try {
        const number = BigInt((await readLine()) as number),
            state = await waitForState(grid!, "leader", () => true);
        assert.deepEqual(
            [state.holders.map(({name}) => name), state.number, state.shared, state.total],
            [["first"], number, false, 1],
        );
        assert.match((await failure(grid!.election("leader", {wait: false}))).message, /held by others/);
        holder.kill("SIGSTOP");
        const second = await grid!.election("leader", {name: "second"});
        assert.ok(second.number > number);
        holder.kill("SIGCONT");
        assert.deepEqual(await readLine(), ["ABORTED", false]);
        second.release();
    } finally {
        holder.kill("SIGKILL");
    }
    await once(holder, "exit");
    (await other!.election("leader")).release();
    assert.equal(await grid!.fetchAdd(MIB + 8192, 0), 0n);
}

async function testMembership(servers: TestGrid, [grid, other]: readonly Grid[]): Promise<void> {
    const third = await servers.open(),
        first = await grid!.membership("workers", {name: "a"}),
        second = await third.membership("workers", {name: "b"});
    const state = await waitForState(other!, "workers", ({total}) => total === 2);
    assert.deepEqual(
        [new Set(state.holders.map(({id}) => id)), state.shared],
        [new Set([first.holderId, second.holderId]), true],
    );
    assert.ok((await grid!.transaction().fence(first).fence(second).add(MIB, 1).commit()).committed);
    const cancel = new AbortController(),
        waiting = failure(other!.lock("workers", {signal: cancel.signal}));
    await untilWaiting(grid!, "workers", 1);
    cancel.abort("enough");
    assert.equal((await waiting).cause, "enough");
    assert.equal((await failure(other!.lock("workers", {timeoutMs: 20}))).status, "DEADLINE_EXCEEDED");
    const last = failure(third.lock("workers"));
    await untilWaiting(grid!, "workers", 1);
    await third.close(); // releases all its locks
    assert.deepEqual([(await last).status, second.isHeld, second.lost.aborted], ["CANCELLED", false, false]);
    await waitForState(grid!, "workers", ({total}) => total === 1);
    await untilWaiting(grid!, "workers", 0);
    first.release();
}

async function testOverwrittenLock(servers: TestGrid, [grid]: readonly Grid[]): Promise<void> {
    const client = await servers.open(),
        lock = await client.lockAt(MIB + 64, {leaseMs: 1000}),
        lost = once(lock.lost, "abort");
    await grid!.write(lock.address, Buffer.alloc(8));
    const next = await grid!.lockAt(lock.address); // makes the node notice the overwrite
    await lost;
    next.release();
    assert.ok(!lock.isHeld);
    const error = await failure(
        client
            .transaction()
            .compareWord(MIB + 128, 0)
            .fence(lock)
            .add(MIB, 1)
            .commit(),
    );
    assert.deepEqual([error.status, error.isOutcomeUnknown], ["ABORTED", false]);
    assert.match(error.message, /the lock at 0x100040 is lost/);
    // an ordinary failed compare does not throw
    assert.ok(
        !(
            await client
                .transaction()
                .compareWord(MIB + 128, 1)
                .add(MIB, 1)
                .commit()
        ).committed,
    );
    await client.close();
}

/** An idle holder whose connection is cut must reconnect within a second, before the node grants the lock to the next
 *  waiter. */
async function testReconnect(servers: TestGrid, [grid]: readonly Grid[]): Promise<void> {
    const config = await loadConfig(servers.config),
        sockets = new Set<Socket>(),
        {host, port} = config.nodes[0]!;
    const relay = createServer((client) => {
        const server = connect(port, host);
        for (const [from, to] of [
            [client, server],
            [server, client],
        ] as const)
            sockets.add(
                from
                    .on("error", () => {})
                    .on("close", () => to.destroy())
                    .pipe(to) && from,
            );
    }).listen(0, "127.0.0.1");
    await once(relay, "listening");
    const nodes = [{host: "127.0.0.1", port: (relay.address() as AddressInfo).port}, ...config.nodes.slice(1)];
    const own = await servers.open({config: {...config, nodes}});
    await repeatIfStalled("lock on an idle connection", 1000, async () => {
        const lock = await own.lockAt(8192, {name: "first", leaseMs: 30000}),
            cancel = new AbortController();
        const next = grid!.lockAt(8192, {signal: cancel.signal}).then(
                (taken) => taken.release(),
                () => {},
            ),
            again = once(relay, "connection");
        sockets.forEach((socket) => socket.destroy());
        await again;
        const state = await waitForState(grid!, 8192, ({unclaimed}) => unclaimed === 0);
        const isKept = state.holders[0]?.name === "first" && lock.isHeld;
        lock.release();
        cancel.abort();
        await next;
        if (!isKept) throw new Late("the holder did not reconnect within a second");
    });
    await own.close();
    relay.close();
}

async function testWaiterOrder(servers: TestGrid, [grid]: readonly Grid[], gapMs: number): Promise<void> {
    const holder = await grid!.lockAt(16384, {leaseMs: 30000}),
        order: number[] = [],
        waiting: Promise<void>[] = [];
    for (let i = 0; i < 8; i++) {
        const [client] = await Promise.all([servers.open(), sleep(gapMs)]);
        waiting.push(
            client.lockAt(16384).then((lock) => {
                order.push(i);
                lock.release();
                return client.close();
            }),
        );
        while ((await waitForState(grid!, 16384, () => true)).waiting !== i + 1);
    }
    await servers.do("kill", 0);
    await servers.do("start", 0);
    while ((await waitForState(grid!, 16384, () => true)).waiting !== 8 && order.length === 0);
    const isLost = order.length > 0;
    holder.release();
    await Promise.all(waiting);
    if (isLost) throw new Late("the holder did not reclaim its lock in time");
    if (order.some((waiter, i) => waiter !== i))
        throw new Late(`the waiters got the lock in the order ${order.join()}`);
}

/** The lock's region is dropped and another one reuses its address. The new region must not be modified. */
async function testMovedLock([grid, other]: readonly Grid[]): Promise<void> {
    await grid!.findLock("moved");
    const holder = await grid!.lock("moved", {leaseMs: 30000}),
        waiting = other!.lock("moved", {name: "next"});
    await untilWaiting(grid!, "moved", 1);
    const watched = waitForState(grid!, "moved", ({holders: [leader]}) => leader?.name === "next");
    await grid!.dropRegion("moved");
    const replacement = await grid!.createRegion("instead", {length: 64, node: 1});
    assert.equal(replacement.address(0), holder.address);
    holder.release();
    const lock = await waiting;
    assert.deepEqual(await replacement.read(0, 64), Buffer.alloc(64));
    assert.equal(lock.address, await grid!.findLock("moved"));
    assert.equal((await watched).number, lock.number);
    lock.release();
}

async function testInvalidArguments([grid]: readonly Grid[]): Promise<void> {
    const wrong = [
        grid!.lockAt(4),
        grid!.lockAt(0, {leaseMs: 30001}),
        grid!.lockAt(0, {name: "x".repeat(257)}),
        grid!.lock("some+\t"),
    ];
    const errors = await Promise.all([...wrong, grid!.lockAt(2 * MIB), grid!.lock("some+64")].map(failure));
    assert.deepEqual(
        errors.map(({status}) => status),
        [...wrong.map(() => "INVALID_ARGUMENT"), "OUT_OF_RANGE", "NOT_FOUND"],
    );
    assert.equal(
        (await grid!.regions()).some(({name}) => name === "some"),
        false,
    );
    const data = await grid!.createRegion("data", {length: 8});
    assert.match((await failure(grid!.lock("data"))).message, /data\.lock/);
    assert.equal(await grid!.findLock("data+0"), data.address(0));
    assert.equal(await grid!.findLock("some+56"), (await grid!.region("some")).address(56));
}

async function testManyNames(grid: Grid): Promise<void> {
    for (let i = 0; i < 300; i++) (await grid.lock(`order:${i}`)).release();
    const lock = await grid.lock("last", {leaseMs: 30000});
    assert.ok((await grid.regions()).some(({name}) => name === "last"));
    assert.equal((await grid.region("last")).address(0), lock.address);
    lock.release();
    await grid.dropRegion("last");
}

test("locks", (t) =>
    TestGrid.withClient({nodes: 2}, async (grid, servers) => {
        const other = await servers.open(),
            grids = [grid, other];
        await t.test("are mutually exclusive, even across a server crash", () =>
            repeatIfStalled("mutual exclusion", RECLAIM_MS, () => testMutualExclusion(servers, grids)),
        );
        await t.test("are released when their holder stops responding", () => testHolderFailure(servers, grids));
        await t.test("track group membership", () => testMembership(servers, grids));
        await t.test("are lost when the lock word is overwritten", () => testOverwrittenLock(servers, grids));
        await t.test("survive the loss of an idle connection", () => testReconnect(servers, grids));
        await t.test("are granted in order, even after a server restart", () =>
            repeatIfStalled("order of waiters", WAITER_GAP_MS, (scale) =>
                testWaiterOrder(servers, grids, WAITER_GAP_MS * scale),
            ),
        );
        await t.test("follow their name to a new address", () => testMovedLock(grids));
        await t.test("reject invalid addresses and options", () => testInvalidArguments(grids));
        await t.test("can have more names than the directory", () => testManyNames(grid));
        await other.close();
    }));
