// SPDX-License-Identifier: Apache-2.0
// Tests that ordinary mistakes cause an error, or do what was meant.
import assert from "node:assert/strict";
import {once} from "node:events";
import {describe, test} from "node:test";
import {inspect} from "node:util";
import {Grid, parseConfig, SnapshotFile} from "../src/index.js";
import {KeyvMcomp} from "../src/plugins/keyv.js";
import {failure, PATIENCE, TestGrid} from "./lib.js";

/** A valid value, some wrong ones, and the calls that must tell them apart. */
type Row = [valid: unknown, wrong: unknown[], ...calls: ((x: never) => unknown)[]];

const PROMISE = Promise.resolve(1);
const NO_NUMBER = [NaN, PROMISE, new Date(), "5s", {}];
const NO_DURATION = [...NO_NUMBER, Date.now() + 60000, true];
const NO_INTEGER = [...NO_NUMBER, 1.5];
const NO_NAME = [undefined, null, NaN, "", PROMISE, {}];
const BYTES = Buffer.alloc(8);
const RAW = 24 << 20; // an address that no region has

function structureRows(grid: Grid): Row[] {
    const dict = grid.dict("d"),
        queue = grid.jobs("q"),
        log = grid.log("l"),
        limiter = grid.limiter("d", 1000);
    const keyv = new KeyvMcomp(dict),
        txn = () => grid.transaction();
    const take = async () => (await queue.put(1).then(() => queue.take()))!;
    return [
        [
            "undefined",
            NO_NAME,
            (x) => grid.dict(x),
            (x) => grid.cache(x),
            (x) => grid.limiter(x, 1),
            (x) => grid.jobs(x),
            (x) => grid.log(x),
            (x) => grid.worker(x),
        ],
        [
            "key",
            NO_NAME,
            ...(["get", "entry", "ttlMs", "has", "add", "persist", "pop", "delete"] as const).map(
                (name) => (x: never) => dict[name](x),
            ),
            ...(["allow", "peek", "reset"] as const).map((name) => (x: never) => limiter[name](x)),
            (x) => dict.set(x, 1),
            (x) => dict.update(x, () => 1),
            (x) => dict.renew(x, 1000),
            (x) => dict.getMany([x]),
            (x) => dict.setMany([[x, 1]]),
            (x) => dict.deleteMany([x]),
            (x) => txn().set(dict, x, 1).commit(),
            (x) => txn().delete(dict, x).commit(),
            (x) => queue.putUnique(x, 1),
            (x) => queue.putPeriodic(x, 1, 1000),
            (x) => queue.get(x),
            (x) => queue.cancel(x),
            (x) => keyv.set(x, 1),
            (x) => keyv.get(x),
            (x) => keyv.delete(x),
        ],
        [
            1,
            [undefined, PROMISE, new Map([[1, 2]]), () => 1, dict.keys()],
            (x) => dict.set("v", x),
            (x) => dict.setMany({v: x}),
            (x) => queue.put(x),
            (x) => log.append(x),
            (x) => txn().append(log, x),
        ],
        [
            [],
            [undefined, "ab", PROMISE, new Date(), dict.entries(), dict],
            (x) => dict.setMany(x),
            (x) => dict.getMany(x),
            (x) => dict.deleteMany(x),
            (x) => grid.multi(x),
            (x) => grid.mcas(x),
        ],
        [0.5, [...NO_NUMBER, undefined, null, Infinity], (x) => dict.add("n", x), (x) => txn().add(dict, "n", x)],
        [
            1,
            [...NO_INTEGER, undefined, null, -1],
            (x) => grid.limiter("d", x).allow("a"),
            (x) => dict.set("v", 1, {ifVersion: x}),
            (x) => dict.delete("v", {ifVersion: x}),
            (x) => txn().check(dict, "v", x),
        ],
        [
            1,
            [...NO_INTEGER, -1],
            (x) => limiter.allow("a", x),
            (x) => limiter.peek("a", x),
            (x) => grid.dict("d", {nodes: x}),
            (x) => grid.jobs("q", {attempts: x}),
            (x) => queue.failedPage({limit: x}),
            (x) => log.read({after: x, waitMs: 0}).next(),
        ],
        [
            "5000",
            NO_DURATION,
            (x) => dict.set("v", 1, {expireMs: x}),
            (x) => dict.setMany({v: 1}, {expireMs: x}),
            (x) => dict.add("n", 1, {expireMs: x}),
            (x) => dict.update("v", () => 1, {expireMs: x}),
            (x) => grid.cache("c", {expireMs: x}),
            (x) => grid.limiter("d", 1, {perMs: x}),
            (x) => queue.put(1, {delayMs: x}),
            (x) => txn().put(queue, 1, {delayMs: x}),
            async (x) => (await take()).retry({delayMs: x}),
            (x) => queue.put(1).then(() => queue.take({waitMs: x})),
            (x) => log.read({waitMs: x}).next(),
            ...["leaseMs", "pauseMs", "maxPauseMs"].map((name) => (x: never) => grid.jobs("q", {[name]: x})),
            (x) => grid.worker("q", {graceMs: x}),
            (x) => keyv.set("v", 1, x),
        ],
        [5000, [...NO_DURATION, undefined, null], (x) => dict.renew("v", x), (x) => queue.putPeriodic("p", 1, x)],
        [
            true,
            ["false", PROMISE],
            ...["ifAbsent", "ifPresent", "keepExpiry"].map((name) => (x: never) => dict.set("v", 1, {[name]: x})),
            (x) => grid.limiter("d", 1, {strict: x}),
            (x) => log.read({skipGaps: x, waitMs: 0}).next(),
            (x) => new KeyvMcomp(dict, {ignoreOutages: x}),
        ],
        [
            () => 1,
            [PROMISE, {}],
            (x) => dict.update("v", x),
            (x) => dict.forEach(x),
            (x) => grid.jobs("q", {onError: x}),
        ],
        [dict, [undefined, grid, "d"], (x) => new KeyvMcomp(x).get("v"), (x) => txn().set(x, "v", 1)],
        ["a", [null, NaN, PROMISE, /a/], (x) => dict.keys({prefix: x}).next(), (x) => queue.put(1, {key: x})],
    ];
}

async function memoryRows(grid: Grid): Promise<Row[]> {
    const region = await grid.createRegion("r", {length: 64}),
        txn = () => grid.transaction();
    const lock = async (...given: Parameters<Grid["lock"]>) => (await grid.lock(...given)).release();
    const create = (spec: object) => grid.createRegion("new", {length: 8, ...spec}).then(() => grid.dropRegion("new"));
    const open = async (options: object) => (await Grid.open({config: grid.config, ...options})).close();
    return [
        [
            "name",
            NO_NAME,
            (x) => grid.createRegion(x, {length: 8}),
            (x) => grid.region(x),
            (x) => grid.growRegion(x, 16),
            (x) => grid.dropRegion(x),
            lock,
            (x) => grid.watchLock(x).next(),
            (x) => grid.findLock(x),
        ],
        [
            RAW,
            [...NO_INTEGER, undefined, null, -1],
            (x) => grid.read(x, 1),
            (x) => grid.write(x, BYTES),
            (x) => grid.fetchAdd(x, 1),
            (x) => grid.compareAndSwap(x, 1, 2),
            (x) => grid.readAtomic(x, 1),
            (x) => grid.writeAtomic(x, BYTES),
            (x) => grid.multi([{address: x, length: 1}]),
            (x) => grid.watch(x, 1),
            (x) => grid.map(x, 4096, 4096),
            (x) => grid.createReadStream(x, 1),
            (x) => grid.createWriteStream(x),
            async (x) => (await grid.lockAt(x)).release(),
            (x) => grid.watchLockAt(x).next(),
        ],
        [
            8,
            [...NO_INTEGER, undefined, null],
            (x) => grid.read(RAW, x),
            (x) => region.write(x, BYTES),
            (x) => region.fetchAdd(0, x),
            (x) => region.fetchAdd(x, 1),
            (x) => region.compareAndSwap(0, x, 1),
            (x) => region.compareAndSwap(x, 0, 1),
            (x) => region.transaction().writeWord(x, 1),
            (x) => txn().writeWord(RAW, x),
            (x) => txn().add(RAW, x),
            (x) => create({length: x}),
        ],
        [
            0,
            [...NO_INTEGER, -1],
            (x) => grid.nodeStatus(x),
            (x) => grid.nodeStats(x),
            (x) => grid.nodePrepared(x),
            (x) => create({node: x}),
            (x) => region.read(x),
            (x) => grid.map(RAW, 4096, 4096, {sinceRound: x}),
        ],
        [
            BYTES,
            [undefined, "text", PROMISE, [1], new Float64Array(1)],
            (x) => grid.write(RAW, x),
            (x) => grid.readInto(RAW, x),
            (x) => region.write(0, x),
            (x) => region.wait(0, x),
            (x) => txn().compare(RAW, x),
            (x) => txn().write(RAW, x),
        ],
        [
            30000,
            NO_NUMBER,
            (x) => region.read(0, 1, {timeoutMs: x}),
            (x) => lock("a", {timeoutMs: x}),
            (x) => lock("a", {leaseMs: x}),
            (x) => txn().commit({waitMs: x}),
            (x) => txn().commit({attempts: x}),
            (x) => open({timeoutMs: x}),
            (x) => open({connectTimeoutMs: x}),
        ],
        [
            true,
            ["false", PROMISE, 5000],
            (x) => lock("a", {wait: x}),
            (x) => lock("a", {shared: x}),
            (x) => create({orOpen: x}),
            (x) => open({retryWrites: x}),
        ],
        [new AbortController().signal, [new AbortController(), 5000], (x) => grid.regions({signal: x})],
        [{}, [PROMISE, 5000, () => {}], (x) => grid.regions(x), (x) => grid.dict("d", x)],
        [region, [undefined, PROMISE, "r"], (x) => txn().fence(x)],
    ];
}

async function isRefused(call: () => unknown): Promise<boolean> {
    try {
        await call();
    } catch {
        return true;
    }
    return false;
}

describe("mistakes", () => {
    const shared = TestGrid.shared({nodes: 1, segment_size: "32MiB"});

    test(
        "a wrong argument is refused",
        shared(async (grid) => {
            const problems: string[] = [];
            for (const [valid, wrong, ...calls] of [...structureRows(grid), ...(await memoryRows(grid))]) {
                for (const call of calls) {
                    for (const value of [valid, ...wrong]) {
                        if ((await isRefused(() => call(value as never))) === (value === valid))
                            problems.push(`${String(call)} with ${inspect(value)}`);
                    }
                }
            }
            assert.deepEqual(problems, []);
            for (const value of NO_NAME) {
                await assert.rejects(SnapshotFile.open(value as never));
                await assert.rejects(grid.restoreSnapshot(value as never));
            }
            assert.equal(await grid.jobs("empty").take({waitMs: "1" as never}), undefined);
        }),
    );

    test(
        "a slip changes nothing",
        shared(async (grid) => {
            const dict = grid.dict<unknown>("d"),
                region = await grid.createRegion("r", {length: 8}),
                missing = undefined as never;
            await dict.setMany({n: 1, cart: [1]}, {expireMs: 3600000});
            const read = async () => [(await dict.entry("n"))!.version, await dict.get("cart"), await dict.count()],
                before = await read();
            for (const [call, message] of [
                [() => dict.set("n", 2, {ifVersion: missing}), /ifVersion is undefined/],
                [() => dict.set("new", 2, {ifAbsent: true, ifPresent: true}), /one condition/],
                [() => dict.set("n", 2, {expireMs: Date.now() + 60000}), /point in time/],
                [() => dict.add("n", missing), /amount of add/],
                [() => dict.add("n", Infinity), /finite/],
                [() => dict.renew("n"), /needs a duration/],
                [() => dict.update("cart", (cart) => (cart as number[]).push(2)), /new length/],
                [() => grid.dict("d", {keys: "binary" as never}), /keys = binary/],
                [() => region.write(missing, Buffer.from([1])), /offset in a region is undefined/],
                [() => grid.createRegion("r", {length: 8, at: RAW, orOpen: true}), /exists already, at/],
                [() => Reflect.apply(Grid.open, Grid, [grid.config, {}]), /no second argument/],
            ] as const)
                await assert.rejects(async () => call(), message);
            assert.deepEqual([await read(), await region.read()], [before, Buffer.alloc(8)]);
            assert.ok((await dict.ttlMs("n"))! < Infinity);
            assert.equal(await dict.update("cart", (cart) => (cart as number[]).length), 1);
        }),
    );

    test(
        "values and keys that would change are refused, unless the program opts out",
        shared(async (grid, servers) => {
            const dict = grid.dict("d");
            for (const value of [{a: new Map()}, [new Set()], {a: BYTES}, [NaN], "a\ud83d", {"\ud83d": 1}]) {
                for (const call of [
                    () => dict.set("k", value),
                    () => dict.setMany({first: 1, k: value}),
                    () => grid.jobs("q").put(value),
                    () => grid.log("l").append(value),
                ])
                    assert.ok(await isRefused(call), `${String(call)} with ${inspect(value)}`);
            }
            for (const call of [() => dict.set("a\ud83d", 1), () => dict.has("a\ud83e")])
                await assert.rejects(call, /unpaired surrogate/);
            await dict.set("date", {at: new Date(0)});
            const lenient = await servers.open({strictValues: false});
            await lenient
                .dict("d")
                .set("k", [NaN, new Map()])
                .finally(() => lenient.close());
            assert.deepEqual(
                [await dict.get("date"), await dict.get("k"), await dict.count()],
                [{at: "1970-01-01T00:00:00.000Z"}, [null, {}], 2],
            );
        }),
    );

    test(
        "a number is not the name of a lock",
        shared(async (grid) => {
            await grid.write(RAW, BYTES);
            for (const id of [RAW, BigInt(RAW)] as never[]) {
                for (const method of ["lock", "election", "membership", "findLock"] as const)
                    await assert.rejects(grid[method](id), {name: "TypeError", message: /lockAt/});
                await assert.rejects(grid.watchLock(id).next(), {name: "TypeError", message: /watchLockAt/});
            }
            assert.notEqual((await grid.lock(String(RAW))).address, BigInt(RAW));
            assert.deepEqual(await grid.read(RAW, 8), BYTES);
            assert.equal((await grid.lockAt(RAW)).address, BigInt(RAW));
        }),
    );

    test("a name that could reach other data is refused without a server", async () => {
        const config = parseConfig(`grid = g segment_size = 1MiB nodes = 1 trusted_network = true
            node 0 { address = "127.0.0.1:1" }`);
        const grid = await Grid.open(config);
        grid["context"].conn = () => assert.fail("it connects");
        for (const [call, message] of [
            [() => grid.dict("ann_._QGV4YW1wbGUuY29t").get("card"), /stored spelling/],
            [() => grid.log("a.-b").drop(), /stored spelling/],
            [() => grid.lock("dict/a"), /reserved/],
            [() => grid.lock("a+08"), /decimal number/],
            [() => grid.createRegion("a.dtype", {length: 8}), /reserved/],
        ] as const)
            await assert.rejects(call, {status: "INVALID_ARGUMENT", message});
        await grid.close();
    });

    test(
        "a cache or limiter does not delete plain entries",
        shared(async (grid) => {
            await grid.dict("users").set("a", 1);
            for (const call of [() => grid.cache("users").drop(), () => grid.limiter("users", 1).reset("a")])
                await assert.rejects(call, {status: "FAILED_PRECONDITION"});
            assert.equal(await grid.dict("users").get("a"), 1);
        }),
    );

    test(
        "a transaction copies its buffers",
        shared(async (grid) => {
            await grid.createRegion("page", {length: 4});
            const page = await grid.region("page"),
                transaction = page.transaction(),
                scratch = Buffer.alloc(1),
                own = Buffer.from([4]);
            for (const i of [0, 1, 2]) transaction.write(i, scratch.fill(i + 1));
            const commit = transaction.write(3, own).commit();
            own.fill(5);
            await commit;
            assert.deepEqual([...(await page.read())], [1, 2, 3, 4]);
            assert.equal(await isRefused(() => transaction.commit()), false);
            assert.deepEqual([...(await page.read())], [1, 2, 3, 5]);
            const early = page.transaction().write(0, own);
            own.fill(6);
            for (let i = 0; i < 2; i++) assert.equal((await failure(early.commit())).status, "INVALID_ARGUMENT");
            assert.deepEqual([...(await page.read())], [1, 2, 3, 5]);
        }),
    );

    test(
        "a released lock does not pass for a held one",
        shared(async (grid) => {
            const staying = await grid.membership("group"),
                leaving = await grid.membership("group");
            const transaction = grid.transaction().fence(leaving).add(RAW, 1);
            const use = () => leaving[Symbol.dispose]();
            assert.deepEqual([await isRefused(use), await isRefused(use)], [false, true]);
            assert.equal((await failure(transaction.commit())).status, "ABORTED");
            assert.deepEqual((await grid.transaction().fence(staying).add(RAW, 1).commitOrThrow()).befores, [0n]);
        }),
    );

    test(
        "close() gives a stopped worker its grace period",
        shared(async (grid, servers) => {
            for (const isOverdue of [false, true]) {
                const service = await servers.open(),
                    queue = service.jobs("q", {onError: () => {}});
                const worker = service.worker(queue, {graceMs: isOverdue ? 1 : PATIENCE, releaseMs: PATIENCE});
                await queue.put(1);
                await worker.run(async (_, job) => {
                    await worker.stop();
                    void service.close();
                    await (isOverdue ? once(job.lost, "abort").then(() => service.close()) : queue.counts());
                });
                await service.close();
                assert.deepEqual(await grid.jobs("q").counts(), {
                    waiting: Number(isOverdue),
                    delayed: 0,
                    taken: 0,
                    failed: 0,
                });
            }
        }),
    );
});
