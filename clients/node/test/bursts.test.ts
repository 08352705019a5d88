// SPDX-License-Identifier: Apache-2.0
// Bursts of each kind of call succeed, with a bounded number of requests. $MCOMP_BURST sets their size.
import assert from "node:assert/strict";
import {test} from "node:test";
import {MessagePiece, type Piece} from "../src/conn/piece.js";
import {CALLS_MAX} from "../src/conn/window.js";
import type {Grid} from "../src/index.js";
import {failure, PATIENCE, TestGrid, until} from "./lib.js";

const COUNT = Number(process.env["MCOMP_BURST"] ?? 4 * CALLS_MAX);
const NODE_BYTES = 256 << 20;
const WORDS = NODE_BYTES / 2; // an offset in each node that no region of these tests reaches
const VALUE = "x".repeat(3e6 / COUNT); // so that new structures grow
const SETTINGS = {nodes: 2, segment_size: "256MiB"};
const LOOKUPS = ["lookUp", "openPart", "createRegion", "growRegion", "status", "map"];

type BurstCall = (i: number) => Promise<unknown>;

function burst<Result>(call: (i: number) => Promise<Result>, count = COUNT): Promise<Result[]> {
    return Promise.all(Array.from({length: count}, (_, i) => call(i)));
}

function on<Target>(target: Target, call: (target: Target, i: number) => Promise<unknown>): BurstCall {
    return (i) => call(target, i);
}

function transfer(grid: Grid, offset: number) {
    return grid
        .transaction()
        .add(WORDS + offset, -1)
        .add(NODE_BYTES + WORDS + offset, 1)
        .commit();
}

/** For each kind: the requests that one call needs, and a function that returns call number i, given a new name. */
const KINDS: Record<string, [number, (grid: Grid, name: string) => BurstCall | Promise<BurstCall>]> = {
    set: [1, (grid, name) => on(grid.dict(name), (d, i) => d.set(`${i}`, VALUE))],
    "set on two nodes": [1, (grid, name) => on(grid.dict(name, {nodes: 2}), (d, i) => d.set(`${i}`, VALUE))],
    "set by new handles": [1, (grid, name) => (i) => grid.dict(name).set(`${i}`, VALUE)],
    "set on one key": [0.1, (grid, name) => on(grid.dict(name), (d, i) => d.set("key", i))],
    get: [1, (grid, name) => on(grid.dict(name), (d, i) => d.get(`${i}`))],
    add: [0.1, (grid, name) => on(grid.dict(name), (d) => d.add("key"))],
    update: [2, (grid, name) => on(grid.dict<number>(name), (d) => d.update("key", (old = 0) => old + 1))],
    setMany: [1, (grid, name) => on(grid.dict(name), (d, i) => d.setMany({[`a${i}`]: VALUE, [`b${i}`]: i}))],
    getMany: [1, (grid, name) => on(grid.dict(name), (d, i) => d.getMany([`a${i}`, `b${i}`]))],
    "job put": [0.1, (grid, name) => on(grid.jobs(name), (jobs) => jobs.put(VALUE))],
    "job take": [1, (grid, name) => on(grid.jobs(name), (jobs) => jobs.take())],
    worker: [
        3,
        (grid, name) =>
            on(grid.jobs(name), async (jobs, i) => {
                await jobs.put(i);
                await (await jobs.take({waitMs: PATIENCE}))!.done();
            }),
    ],
    log: [0.1, (grid, name) => on(grid.log(name, {size: 1 << 20}), (log, i) => log.append(i))],
    limiter: [1, (grid, name) => on(grid.limiter(name, 5), (limiter, i) => limiter.allow(`${i}`))],
    steps: [2, (grid, name) => on(grid.dict(name), (d, i) => grid.transaction().set(d, `${i}`, VALUE).commit())],
    "steps on two nodes": [
        5,
        (grid, name) =>
            on(grid.dict(name), (d, i) =>
                grid
                    .transaction()
                    .set(d, `${i}`, i)
                    .add(WORDS + 64 * i, 1)
                    .add(NODE_BYTES + WORDS + 64 * i, 1)
                    .commit(),
            ),
    ],
    "region read": [
        1,
        async (grid, name) => on(await grid.createRegion(name, {length: 64 * COUNT}), (r, i) => r.read(64 * i, 64)),
    ],
    "region add": [1, async (grid, name) => on(await grid.createRegion(name, {length: 64}), (r) => r.fetchAdd(0, 1))],
    read: [1, (grid) => (i) => grid.read(WORDS + 64 * i, 64)],
    write: [1, (grid) => (i) => grid.write(WORDS + 64 * i, Buffer.alloc(64))],
    transfer: [4, (grid) => (i) => transfer(grid, 64 * i)],
    "transfer on one word": [4, (grid) => () => transfer(grid, 0)],
    "one lock": [0, (grid) => async () => (await grid.lock("lock")).release()],
    "many locks": [0, (grid) => async (i) => (await grid.lock(`lock${i}`)).release()],
};

/** Counts the requests of a grid, except those for locks, and the most that a node had to answer at once. */
function countRequests(grid: Grid): {total: number; lookups: number; most: number} {
    const counts = {total: 0, lookups: 0, most: 0};
    for (const conn of [0, 1].map((node) => grid["context"].conn(node))) {
        const {underWay} = conn as unknown as {underWay: {size: number; add(piece: Piece): void}},
            add = underWay.add.bind(underWay);
        underWay.add = (piece) => {
            add(piece);
            counts.total++;
            if (piece instanceof MessagePiece && LOOKUPS.includes(piece["op"]!.case!)) counts.lookups++;
            counts.most = Math.max(counts.most, underWay.size);
        };
    }
    return counts;
}

/** Advances the library's clock by `stepMs` whenever `action` calls its argument. */
async function withFastClock(stepMs: number, action: (step: () => void) => Promise<void>): Promise<void> {
    const real = performance.now.bind(performance);
    let skipped = 0;
    performance.now = () => real() + skipped;
    await action(() => (skipped += stepMs)); // the clock stays ahead, since it must not go back
}

test("bursts", (context) =>
    TestGrid.with(SETTINGS, async (servers) => {
        const run = (name: string, use: (grid: Grid) => Promise<void>, timeoutMs = PATIENCE) =>
            context.test(name, async () => {
                const grid = await servers.open({timeoutMs});
                await use(grid).finally(() => grid.close());
            });
        const whileStopped = async (node: number, action: () => Promise<unknown>) => {
            await servers.do("signal", node, "SIGSTOP");
            await action().finally(() => servers.do("signal", node, "SIGCONT"));
        };

        for (const [number, [kind, [requests, open]]] of Object.entries(KINDS).entries())
            await run(kind, async (grid) => {
                const call = await open(grid, `burst${number}`),
                    counts = countRequests(grid);
                await burst(call);
                if (kind === "worker") return; // takes that wait are not limited, and are repeated when the queue moves
                assert.ok(counts.total < (1.1 * requests + 0.01) * COUNT + 20 * CALLS_MAX, `${counts.total} requests`);
                assert.ok(counts.lookups < CALLS_MAX / 2, `${counts.lookups} lookups`);
                assert.ok(counts.most <= 3 * CALLS_MAX, `${counts.most} requests at once`);
            });

        await run("transactions on the same words keep their order", async (grid) => {
            const found = await burst(() => transfer(grid, -64));
            found.forEach((result, i) => assert.equal(result.committed && result.befores[1], BigInt(i)));
        });

        await run("transactions on the same key keep their order among conflicts", async (grid) => {
            const entries = grid.dict("ordered");
            await entries.set("count", 0);
            const found = await burst((i) =>
                grid
                    .transaction()
                    .add(entries, i % 4 ? `${i}` : "count")
                    .add(WORDS + 64 * i, 1)
                    .add(NODE_BYTES + WORDS + 64 * i, 1)
                    .commit(),
            );
            found.forEach((result, i) => assert.equal(result.committed && result.steps?.[0], i % 4 ? 1 : i / 4 + 1));
        });

        await run("transactions without steps do not overtake those with steps", async (grid) => {
            const entries = grid.dict("mixed");
            await entries.set("count", 0);
            const found = await burst((i) => {
                const one = i % 2 ? grid.transaction().add(entries, "count") : grid.transaction();
                return one
                    .add(WORDS - 128, 1)
                    .add(NODE_BYTES + WORDS - 128, 1)
                    .commit();
            });
            found.forEach((result, i) => assert.equal(result.committed && result.befores[0], BigInt(i)));
        });

        await run("most readers of a log wait in the library", async (grid) => {
            const log = grid.log("readers", {size: 1 << 20});
            await log.state();
            const counts = countRequests(grid),
                readers = burst(() => log.read().next());
            assert.ok((await log.read({waitMs: 10}).next()).done);
            await log.append("news");
            for (const {value} of await readers) assert.equal(value?.data, "news");
            assert.ok(counts.most < 2 * CALLS_MAX, `${counts.most} requests at once`);
        });

        await run("waiting takes leave lanes for other calls", async (grid) => {
            const queues = [grid.jobs("waiting0"), grid.jobs("waiting1"), grid.jobs("waiting2")],
                pools = [0, 1].map((node) => grid["context"].conn(node).sessions);
            const takes = burst(async (i) => (await queues[i % 3]!.take({waitMs: PATIENCE}))!.done(), 3 * 1030);
            await until(() => pools[0]!["parked"] + pools[1]!["parked"] === 3 * 1024);
            assert.equal(await queues[0]!.take({waitMs: 10}), undefined);
            await burst((i) => queues[i % 3]!.put(i), 3 * 1030);
            await takes;
        });

        await run(
            "a node that is down delays only its own calls",
            async (grid) => {
                const entries = grid.dict("halves", {nodes: 2}),
                    keys: string[][] = [[], []];
                await entries.count();
                for (let i = 0; i < 2 * COUNT; i++)
                    keys[entries["store"].cachedLocation(Buffer.from(`${i}`))!.node]!.push(`${i}`);
                let stuck: Promise<unknown> | undefined;
                await whileStopped(1, () => {
                    stuck = Promise.all([
                        ...keys[1]!.map((key) => entries.get(key)),
                        burst((i) => transfer(grid, 64 * i)),
                    ]);
                    const options = {timeoutMs: PATIENCE};
                    return Promise.all([
                        ...keys[0]!.map((key) => entries.get(key, options)),
                        grid.read(WORDS - 4096, 8, options),
                    ]);
                });
                await stuck;
            },
            Infinity,
        );

        await run(
            "an outage fails all calls, and tells which were sent",
            async (grid) => {
                const start = WORDS - (16 << 20);
                let ahead: Promise<unknown> | undefined;
                await whileStopped(0, async () => {
                    ahead = burst(() => grid.read(WORDS, 8, {timeoutMs: Infinity}), CALLS_MAX);
                    for (const {ranges} of await burst((i) => failure(grid.write(start + i, Buffer.from("x")))))
                        assert.deepEqual(
                            ranges.map(({outcome}) => outcome),
                            ["notDone"],
                        );
                });
                await ahead;
                assert.deepEqual(await grid.read(start, COUNT, {timeoutMs: PATIENCE}), Buffer.alloc(COUNT));
            },
            200,
        );

        await run("cancelled and closed calls free their places", async (grid) => {
            const controller = new AbortController(),
                cancelled = burst(() => failure(grid.read(WORDS, 8, {signal: controller.signal})));
            controller.abort();
            await cancelled;
            assert.equal(grid["context"].windows.ofNode(0).free, CALLS_MAX);
            const closed = burst((i) => failure(grid.dict("closed").set(`${i}`, i)));
            await grid.close();
            for (const {status} of await closed) assert.equal(status, "CANCELLED");
        });

        await run("the default timeout does not run while the event loop is blocked", (grid) =>
            withFastClock(2 * PATIENCE, async (block) => {
                const word = NODE_BYTES + WORDS - 320;
                await transfer(grid, -256);
                let calls: Promise<unknown> | undefined;
                await whileStopped(1, async () => {
                    calls = Promise.all([grid.read(word, 8), grid.fetchAdd(word, 1), transfer(grid, -256)]);
                    const own = failure(grid.read(word, 8, {timeoutMs: 1000})); // its timer also checks the others
                    await grid.read(WORDS, 8);
                    block();
                    assert.equal((await own).status, "DEADLINE_EXCEEDED");
                });
                await calls;
            }),
        );

        await run("the default timeout does not run while calls start, or those ahead succeed", (grid) =>
            withFastClock(PATIENCE / (4 * CALLS_MAX), async (step) => {
                const entries = grid.dict("slow"),
                    count = 8 * CALLS_MAX;
                await burst((i) => (step(), entries.set(`${i}`, i).then(step)), count);
                await burst((i) => (step(), entries.get(i % 2 ? "0" : "1").then(step)), count);
                await burst((i) => entries.set("key", i, {ifAbsent: true}).then(step), count);
                const reads = burst(() => grid.read(WORDS, 8).then(step), count);
                assert.equal((await failure(grid.read(WORDS, 8, {timeoutMs: PATIENCE}))).status, "DEADLINE_EXCEEDED");
                await reads;
            }),
        );
    }));
