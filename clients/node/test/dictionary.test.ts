// SPDX-License-Identifier: Apache-2.0
// Tests dictionaries, caches and limiters against real servers, including server crashes.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import type {Dictionary, Grid} from "../src/index.js";
import {createAnyRegion, failure, PATIENCE, TestGrid, until} from "./lib.js";

const MIB = 1 << 20,
    options = {timeoutMs: PATIENCE};

/** Runs `action` just before the client sends its nth OpenPart request, counting from 1. */
function beforeOpenPart(grid: Grid, number: number, action: () => Promise<void>): void {
    const ask = grid["ask"].bind(grid);
    let sent = 0;
    grid["ask"] = async (node, op, ...rest) => {
        if (op?.case === "openPart" && ++sent === number) await action();
        return ask(node, op, ...rest);
    };
}

describe("dictionaries", () => {
    const shared = TestGrid.shared({nodes: 2, segment_size: 16 * MIB});

    test(
        "preserve the types of values",
        shared(async (grid) => {
            const dict = grid.dict("types"),
                min = -(2n ** 63n);
            const values = [
                "grün",
                "",
                5,
                0,
                -7,
                0.1,
                -0,
                Infinity,
                2 ** 53,
                true,
                null,
                {cart: [3, 7]},
                [1, "a"],
                min,
                2n ** 63n - 1n,
                Buffer.from([0, 255]),
                "x".repeat(300000),
                Buffer.alloc(70000, 7),
                {page: "<p>".repeat(5000)},
            ];
            for (const value of values) {
                assert.ok(await dict.set("x", value, options));
                assert.deepEqual(await dict.get("x", options), value);
            }
            await dict.set("x", 5n, options);
            assert.equal(await dict.get("x", options), 5);
            for (const value of [undefined, () => 1, new Float64Array(1), Symbol("x")])
                await assert.rejects(dict.set("x", value, options), TypeError);
            for (const value of [2n ** 63n, "x".repeat((16 << 20) + 1)])
                assert.equal((await failure(dict.set("x", value, options))).status, "INVALID_ARGUMENT");
            await assert.rejects(dict.get(5 as unknown as string, options), TypeError);
            assert.equal((await failure(dict.set("", 1, options))).status, "INVALID_ARGUMENT");
            const binary = grid.dict<number>("binary", {keys: "bytes"});
            await binary.set(Buffer.from([255]), 1, options);
            assert.deepEqual((await binary.keys(options).next()).value, Buffer.from([255]));
            await assert.rejects(binary.get("x" as unknown as Uint8Array), TypeError);
        }),
    );

    test(
        "have the methods of a Map",
        shared(async (grid) => {
            const dict = grid.dict<number | string>("one");
            assert.deepEqual(
                [await dict.get("ana", options), await dict.has("ana", options), await dict.delete("ana", options)],
                [undefined, false, false],
            );
            assert.equal(await dict.set("ana", 1, {...options, ifPresent: true}), false);
            assert.equal(await dict.set("ana", 1, {...options, ifAbsent: true}), true);
            assert.equal(await dict.set("ana", 2, {...options, ifAbsent: true}), false);
            assert.equal(await dict.renew("ana", 0.5, options), 1);
            await until(async () => !(await dict.has("ana", options))); // expiry follows the node's clock
            assert.equal(await dict.renew("ana", 1000, options), undefined);
            assert.equal((await failure(dict.set("ana", 1, {...options, expireMs: 0}))).status, "INVALID_ARGUMENT");
            assert.deepEqual(
                [
                    await dict.add("n", -5, options),
                    await dict.add("n", 2n, options),
                    await dict.add("r", 0.5, options),
                    await dict.add("r", 1, options),
                ],
                [-5, -3, 0.5, 1.5],
            );
            await dict.set("text", "x", options);
            assert.equal((await failure(dict.add("text", 1, options))).status, "FAILED_PRECONDITION");
            assert.equal((await failure(dict.add("n", -(2n ** 63n), options))).status, "INVALID_ARGUMENT");
            assert.deepEqual([await dict.pop("n", options), await dict.pop("n", options)], [-3, undefined]);
            const all = new Map<string, number | string>();
            for await (const [key, value] of dict) all.set(key, value);
            assert.deepEqual(
                all,
                new Map<string, number | string>(
                    [
                        ["r", 1.5],
                        ["text", "x"],
                    ].sort() as [string, number | string][],
                ),
            );
            const visited = new Map<string, number | string>();
            await dict.forEach((value, key) => visited.set(key, value));
            assert.deepEqual(visited, all);
            await dict.clear(options);
            assert.ok((await dict.values(options).next()).done);
            assert.match((await failure(grid.cache("one").get("x", options))).message, /grid\.dict\(\)/);
            assert.throws(() => grid.dict("small", {size: 65536}), /1 MiB or more/);
            await grid.dropRegion("dict/one", options); // this region may occupy the middle of the grid
            await createAnyRegion(grid, "dict/long", {length: 17 * MIB});
            assert.match((await failure(grid.dict("long").get("x", options))).message, /--node/);
            assert.equal((await failure(grid.dict("no\tnames").get("x", options))).status, "INVALID_ARGUMENT");
        }),
    );

    test(
        "can be iterated while the loop makes other calls",
        shared(async (grid) => {
            const dict = grid.dict<string>("one"),
                stored = new Map(["ana", "bo", "cy"].map((key) => [key, `value of ${key}`])),
                found = new Map<string, string>();
            for (const [key, value] of stored) await dict.set(key, value, options);
            for await (const [key, value] of dict) {
                found.set(key, value);
                await grid.read(0, 1000, options); // reuses the receive buffer that held the entries
            }
            assert.deepEqual(found, stored);
        }),
    );

    test(
        "enforce a token-bucket rate limit",
        shared(async (grid) => {
            const logins = grid.limiter("logins", 3, {perMs: 1e9, strict: false});
            for (let left = 2; left >= 0; left--)
                assert.deepEqual(await logins.allow("address", 1, options), {allowed: true, left, retryAfterMs: 0});
            const {allowed, retryAfterMs} = await logins.allow("address", 1, options);
            assert.ok(!allowed && retryAfterMs > 0 && retryAfterMs < 0.5e9, `${retryAfterMs}`);
            await grid.dict("logins").set("text", "x", options);
            assert.equal((await failure(logins.allow("text", 1, options))).status, "FAILED_PRECONDITION");
        }),
    );

    test(
        "enforce a strict rate limit by default",
        shared(async (grid) => {
            const logins = grid.limiter("strict", 3, {perMs: 1e9});
            assert.deepEqual(await logins.allow("address", 3, options), {allowed: true, left: 0, retryAfterMs: 0});
            const {allowed, retryAfterMs} = await logins.allow("address", 1, options);
            assert.ok(!allowed && retryAfterMs > 0.9e9, `${retryAfterMs}`);
        }),
    );

    test(
        "are reopened after they were dropped, recreated or grown",
        shared(async (grid) => {
            const dict = grid.dict("moves", {size: MIB}),
                other = grid.dict("moves");
            const changes = [
                () => grid.dropRegion("dict/moves", options),
                async () => {
                    await grid.dropRegion("dict/moves", options);
                    await other.get("ana", options);
                },
                () => grid.growRegion("dict/moves", 2 * MIB, options),
            ];
            for (const [i, change] of changes.entries()) {
                await other.set("ana", 1, options);
                await dict.set("bo", 1, options);
                await change();
                assert.equal(await dict.add("bo", 1, options), i === 2 ? 2 : 1);
                assert.equal(await other.has("ana", options), i === 2);
            }
        }),
    );

    test(
        "are not created in another region that reuses their address",
        shared(async (grid, servers) => {
            const length = MIB,
                first = await createAnyRegion(grid, "dict/one", {length, node: 0});
            const other = await servers.open();
            beforeOpenPart(other, 2, async () => {
                // the first request only checks for existence
                await grid.dropRegion("dict/one", options);
                await grid.createRegion("data", {length, node: 0}, options);
            });
            await other
                .dict("one")
                .set("x", 1, options)
                .finally(() => other.close());
            const replacement = await grid.region("data", options);
            assert.equal(replacement.info.address, first.info.address);
            assert.ok((await replacement.read()).equals(Buffer.alloc(length)), "the other region was written to");
            assert.equal(await grid.dict("one").get("x", options), 1);
        }),
    );

    test(
        "are not confused with another dictionary that reuses their address",
        shared(async (grid, servers) => {
            const length = MIB,
                first = await createAnyRegion(grid, "dict/one", {length, node: 0});
            const other = await servers.open();
            beforeOpenPart(other, 1, async () => {
                await grid.dropRegion("dict/one", options);
                await createAnyRegion(grid, "dict/two", {length, node: 0});
                await grid.dict("two").set("y", 2, options);
            });
            await other
                .dict("one")
                .set("x", 1, options)
                .finally(() => other.close());
            assert.equal((await grid.region("dict/two", options)).info.address, first.info.address);
            assert.deepEqual([await grid.dict("one").count(options), await grid.dict("two").count(options)], [1, 1]);
        }),
    );

    test("grow, and caches evict their oldest entries", () =>
        TestGrid.withClient({nodes: 1, segment_size: 8 * MIB}, async (grid) => {
            const dict = grid.dict("one", {size: MIB}),
                cache = grid.cache("cache", {size: MIB}),
                data = Buffer.alloc(1000);
            const fill = async (into: Dictionary, from: number, to: number) => {
                for (let i = from; i < to; i += 50)
                    await Promise.all(Array.from({length: 50}, (_, n) => into.set(String(i + n), data, options)));
            };
            await fill(cache, 0, 3000); // enough to overflow every block, for any hash values
            assert.deepEqual([await cache.has("0", options), await cache.has("2999", options)], [false, true]);
            await grid.dropRegion("dict/cache", options);
            await fill(dict, 0, 3000);
            assert.equal(await dict.count(options), 3000);
            const full = await failure(fill(dict, 3000, 10000));
            assert.deepEqual([full.status, /one is full/.test(full.message)], ["RESOURCE_EXHAUSTED", true]);
        }));

    test("are placed with space to grow without migration", () =>
        TestGrid.withClient({nodes: 1, segment_size: 64 * MIB, migration: "off"}, async (grid) => {
            for (const name of ["one", "two"]) await grid.dict(name).set("x", 1, options);
            const dict = (await grid.region("dict/one")).info,
                two = (await grid.region("dict/two")).info;
            assert.ok(two.address >= dict.address + 4n * dict.length);
        }));

    test("can span several nodes", () =>
        TestGrid.withClient({nodes: 3, segment_size: 16 * MIB}, async (grid, servers) => {
            const spread = grid.dict<number>("spread", {nodes: "all", size: 3 * MIB}),
                keys = Array.from({length: 300}, (_, i) => `key ${i}`);
            const names = async () => (await grid.regions()).map(({name}) => name).sort();
            await Promise.all(keys.map((key, i) => spread.set(key, i, options)));
            assert.deepEqual(await names(), ["dict-1/spread", "dict-2/spread", "dict/spread"]);
            assert.equal(
                new Set((await grid.regions()).map(({address}) => (Number(address) / (16 * MIB)) >> 0)).size,
                3,
            );
            const second = await servers.open();
            try {
                const other = second.dict<number>("spread"); // discovers the parts by itself
                assert.equal(await other.count(options), 300);
                assert.deepEqual(
                    await Promise.all(keys.map((key) => other.get(key, options))),
                    keys.map((_, i) => i),
                );
                const found = new Map<string, number>();
                for await (const [key, value] of other) found.set(key, value);
                assert.deepEqual(
                    new Map([...found].sort(([, a], [, b]) => a - b)),
                    new Map(keys.map((key, i) => [key, i])),
                );
                assert.match(
                    (await failure(grid.dropRegion("dict-1/spread"))).message,
                    /part of the dictionary in dict\/spread: drop that/,
                );
                await grid.dropRegion("dict/spread");
                assert.deepEqual(await names(), []);
                await grid.dict("spread", {nodes: 2, size: 3 * MIB}).set("x", 1, options);
                assert.deepEqual(await Promise.all(["x", ...keys].map((key) => other.has(key, options))), [
                    true,
                    ...keys.map(() => false),
                ]);
            } finally {
                await second.close();
            }
            assert.ok((await grid.limiter("limits", 1, {nodes: "all"}).allow("ana")).allowed);
            assert.throws(() => grid.dict("x", {nodes: 4}), /1 to 3 nodes/);
            assert.throws(() => grid.dict("x".repeat(56), {nodes: 2}), /up to 55 characters/);
        }));

    test("keep working after a node has lost its part", () =>
        TestGrid.withClient({nodes: 3, segment_size: 8 * MIB}, async (grid, servers) => {
            const keys = Array.from({length: 300}, (_, i) => `key ${i}`);
            for (const lost of ["dict/one", "dict-1/one"]) {
                const dict = grid.dict("one", {nodes: 3, size: 3 * MIB});
                await Promise.all(keys.map((key, i) => dict.set(key, i, options)));
                const {
                    info: {address, length},
                } = await grid.region(lost);
                await servers.overwrite(address, Buffer.alloc(Number(length)));
                const second = await servers.open();
                try {
                    const left = await second.dict("one").count(options);
                    assert.ok(left > 150 && left < 250, `${lost}: ${left}`);
                } finally {
                    await second.close();
                }
                await dict.set("key 0", 0, options);
            }
        }));

    test(
        "ignore ordinary regions with similar names",
        shared(async (grid) => {
            const names = async () =>
                (await grid.regions()).map(({name}) => name).filter((name) => name.endsWith("/words"));
            for (const [first, second] of [
                ["dict/words", "dict-1/words"],
                ["dict-1/words", "dict/words"],
            ] as const) {
                await createAnyRegion(grid, first, {length: 1000, node: 0});
                await createAnyRegion(grid, second, {length: 1000, node: 0});
                await grid.dropRegion(first);
                assert.deepEqual(await names(), [second]);
                await grid.dropRegion(second);
            }
        }),
    );

    test(
        "complete an interrupted creation, and reject leftover parts of another dictionary",
        shared(async (grid) => {
            const createPart = async (name: string, node: number, part: object, dict: object) => {
                const {
                    info: {address, length},
                } = await createAnyRegion(grid, name, {length: MIB, alignment: 65536, node});
                await grid["access"]().request(
                    node,
                    {case: "openPart", value: {part: {address, length, ...part}, dict}},
                    "openPart",
                    options,
                );
            };
            await createPart("dict/half", 1, {}, {parts: 2});
            await grid.dict("half").set("a", 1, options);
            assert.equal((await grid.region("dict-1/half")).info.length, 256n << 10n); // the default size of a part
            await createPart("dict-1/left", 1, {id: 5n}, {});
            const left = grid.dict("left", {nodes: 2});
            assert.match(
                (await failure(left.set("a", 1, options))).message,
                /dict-1\/left is left from an earlier dictionary.*mcomp region drop dict\/left/,
            );
            await grid.dropRegion("dict/left");
            await left.set("a", 1, options);
            for (const name of ["dict/half", "dict/left"]) await grid.dropRegion(name);
        }),
    );

    test("apply each add exactly once across server crashes", () =>
        TestGrid.withClient({nodes: 1, segment_size: 8 * MIB}, async (grid, servers) => {
            const visits = grid.dict<number>("visits"),
                adds = 400;
            let counted = 0;
            const counting = Promise.all(
                Array.from({length: 10}, async () => {
                    for (let i = 0; i < adds; i++)
                        counted = Math.max(counted, Number(await visits.add("n", 1, options)));
                }),
            );
            for (let part = 1; part <= 5; part++) {
                await Promise.race([counting, until(() => counted >= part * adds)]);
                await servers.do("kill", 0);
                await servers.do("start", 0);
            }
            await counting;
            assert.equal(await visits.get("n", options), 10 * adds);
        }));
});
