// SPDX-License-Identifier: Apache-2.0
// Tests near caches, on clocks that only the tests advance. MCOMP_TEST_SEED selects other random operations.
import assert from "node:assert/strict";
import {test} from "node:test";
import {CACHES_MAX} from "../src/base/near_cache.js";
import type {CachedDictionary, Dictionary, Grid, SnapshotInfo} from "../src/index.js";
import {failure, TestGrid, until} from "./lib.js";

const MAX_AGE = 10,
    KEYS = ["a", "b", "c", "d"];

/** One dictionary on two Grids. */
class Fixture {
    readonly time = {monotonic: 0, wall: 0};
    readonly own: Dictionary;
    readonly foreign: Dictionary;
    readonly view: CachedDictionary;
    private seed = Number(process.env["MCOMP_TEST_SEED"] ?? 1);

    constructor(
        readonly grid: Grid,
        readonly other: Grid,
    ) {
        this.own = grid.dict("near");
        this.foreign = other.dict("near");
        this.view = this.cached(MAX_AGE);
    }

    static async with(servers: TestGrid, use: (fixture: Fixture) => Promise<void>): Promise<void> {
        const fixture = new Fixture(await servers.open({retryWrites: true}), await servers.open({retryWrites: true}));
        try {
            await fixture.own.clear();
            await use(fixture);
        } finally {
            await Promise.all([fixture.grid.close(), fixture.other.close()]);
        }
    }

    cached(maxAgeMs: number, maxBytes?: number): CachedDictionary {
        const view = this.grid.dict("near").cached({maxAgeMs, maxBytes});
        Object.assign(view["reader"].clocks, {monotonic: () => this.time.monotonic, wall: () => this.time.wall});
        return view;
    }

    private random(count: number): number {
        this.seed = (Math.imul(this.seed, 1664525) + 1013904223) >>> 0;
        return (this.seed >>> 16) % count;
    }

    /** Returns the keys that were written. */
    private async writeRandomly(grid: Grid, value: string): Promise<string[]> {
        const dict = grid.dict("near"),
            key = KEYS[this.random(KEYS.length)]!;
        const write = [
            () => dict.set(key, value),
            () => dict.setMany({[key]: value}),
            () => dict.setMany({[key]: value.padEnd(5000)}),
            () => grid.transaction().set(dict, key, value).commit(),
            () => dict.delete(key),
            () => dict.deleteMany([key]),
            () => this.foreign.set(key, value).then(() => failure(dict.add(key))), // the key changes, and the call fails
        ][this.random(15) >> 1];
        await (write ? write() : dict.clear());
        return write ? [key] : KEYS;
    }

    /** Checks the view after each random write. The event replaces two writes, one for each Grid, and returns the keys
     *  that it has written. */
    async checkPromise(event: (grid: Grid) => Promise<string[]>): Promise<void> {
        // when each value since the key's last own write was last current
        const lastCurrent = new Map(KEYS.map((key) => [key, new Map<unknown, number>()]));
        let current = await this.foreign.getMany(KEYS),
            outdated = 0;
        for (let step = 0; step < 150; step++) {
            const now = (this.time.monotonic += this.random(3)),
                grid = step % 2 ? this.other : this.grid;
            for (const [key, times] of lastCurrent) times.set(current.get(key), now);
            const isEvent = step === 50 || step === 101;
            const [, written] = await Promise.all([
                !isEvent && this.random(4) === 0 && this.cached(0).getMany(KEYS),
                isEvent ? event(grid) : this.writeRandomly(grid, String(step)),
            ]);
            if (grid === this.grid) for (const key of written) lastCurrent.get(key)!.clear();
            current = await this.foreign.getMany(KEYS);
            const batch = this.random(2) ? await this.view.getMany(KEYS) : undefined;
            for (const [key, times] of lastCurrent) {
                const found = batch ? batch.get(key) : await this.view.get(key);
                if (found === current.get(key)) continue;
                assert.ok(now - (times.get(found) ?? -Infinity) < MAX_AGE, `step ${step}, key ${key}`);
                outdated++;
            }
        }
        assert.ok(outdated > 0);
    }
}

const CASES: Record<string, (f: Fixture, servers: TestGrid) => Promise<void>> = {
    async "results are copies, which all views share"(f) {
        const values = {é: "é", bytes: Buffer.of(200), big: 2n ** 60n, real: 0.5, null: null, list: ["x".repeat(9000)]};
        await f.foreign.setMany(values);
        await f.view.get("list");
        await f.view.getMany([...Object.keys(values), "absent"]);
        await f.foreign.clear();
        ((await f.view.get("list")) as unknown[]).pop();
        ((await f.view.get("bytes")) as Buffer).fill(0);
        assert.deepEqual([...(await f.cached(1).getMany(Object.keys(values)))], Object.entries(values));
        assert.deepEqual([await f.view.has("null"), await f.view.has("absent")], [true, false]);
        assert.equal(await f.view.entry("list"), undefined);
        assert.throws(() => f.own.cached({maxAge: 1} as never), /maxAgeMs/);
        await f.grid.close();
        await failure(f.view.get("list"));
    },

    async "age and expiry count from the request, on both clocks"(f) {
        for (const clock of ["monotonic", "wall"] as const) {
            for (const maxAgeMs of [MAX_AGE, Infinity]) {
                await f.own.set("a", "old", {expireMs: 1e8});
                const view = f.cached(maxAgeMs),
                    read = view.get("a"),
                    half = Math.min(maxAgeMs, 1e8) / 2;
                f.time[clock] += half;
                await read;
                await f.foreign.set("a", "new");
                assert.equal(await view.get("a"), "old");
                f.time[clock] += half;
                assert.equal(await view.get("a"), "new");
            }
        }
    },

    async "a hit does not overtake earlier calls"({view}) {
        await view.getMany(KEYS);
        const calls = [1, 2, 3].flatMap((value) => [view.set("a", value), view.get("a")]);
        assert.deepEqual(await Promise.all([...calls, view.has("b")]), [true, 1, true, 2, true, 3, false]);
        assert.deepEqual([view.stats().hits, await view.get("a")], [1, 3]);
        assert.deepEqual(await Promise.all([view.clear(), view.getMany(["a"])]), [undefined, new Map()]);
    },

    async "an overtaken response is not cached"({grid, other, own, foreign, view}) {
        const aborted = {signal: AbortSignal.abort()};
        for (const change of [
            () => foreign.clear().then(() => assert.rejects(own.deleteMany(["a"], aborted))),
            () => foreign.clear().then(() => assert.rejects(grid.transaction().delete(own, "a").commit(aborted))),
            () => grid.transaction().delete(foreign, "a").commit(),
            () => other.transaction().delete(view, "a").commit(),
            () => foreign.clear().then(() => view.invalidate("a")),
            () => foreign.clear().then(() => view.invalidate()),
            () => own.drop(),
        ]) {
            await own.set("a", 1);
            view["lookUp"] = (key, options) => own["lookUp"](key, options).finally(change);
            assert.equal(await view.get("a"), 1);
            view["lookUp"] = own["lookUp"];
            assert.equal(await view.get("a"), undefined);
        }
    },

    async "memory is bounded"(f) {
        await f.own.setMany({a: Buffer.alloc(3000), b: Buffer.alloc(3000), huge: Buffer.alloc(9000)});
        for (const key of ["a", "b", "huge", "b"]) await f.cached(1, 5000).get(key);
        const {bytes, ...counts} = f.view.stats();
        assert.deepEqual([bytes <= 5000, counts], [true, {hits: 1, misses: 3, evictions: 1, entries: 1}]);
        for (let i = 0; i < CACHES_MAX; i++) f.grid.dict(`user${i}`).cached({maxAgeMs: 1, maxBytes: 5000});
        assert.equal(f.view.stats().entries, 0);
    },

    async "the promise holds through restores"(f, servers) {
        let file: SnapshotInfo | undefined;
        await f.own.setMany(KEYS.map((key) => [key, "restored"] as const));
        await servers.do("mcomp", "snapshot", "now");
        await until(async () => (file = (await f.grid.snapshots()).files[0]) !== undefined);
        await f.checkPromise((grid) => grid.restoreSnapshot(file!).then(() => KEYS));
    },
};

test("near cache", (t) =>
    TestGrid.with({nodes: 1, segment_size: "16MiB", snapd: true}, async (servers) => {
        for (const [name, run] of Object.entries(CASES))
            await t.test(name, () => Fixture.with(servers, (fixture) => run(fixture, servers)));
    }));

test("the promise of a near cache holds through a failover", () =>
    TestGrid.with({nodes: 3, segment_size: "8MiB", copies: 2}, (servers) =>
        Fixture.with(servers, async (f) => {
            const {node} = await f.own["store"].locate(0, {});
            await f.checkPromise(async (grid) => {
                await (grid === f.grid ? servers.do("lose", node, "SIGKILL") : servers.do("return", node));
                return [];
            });
        }),
    ));
