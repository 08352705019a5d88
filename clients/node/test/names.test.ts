// SPDX-License-Identifier: Apache-2.0
// Tests users with rights by name, and the requests with which a client asks the directory's node to create, grow and
// drop regions.
import assert from "node:assert/strict";
import {test} from "node:test";
import {type Grid, McompError, type StatusName} from "../src/index.js";
import {KeyvMcomp} from "../src/plugins/keyv.js";
import {Directory, encodeEntry, State} from "../src/regions/directory.js";
import {listWithFullNames} from "../src/regions/full_names.js";
import {failure, TestGrid} from "./lib.js";

const MIB = 1 << 20;
const USERS = {
    shop: `names = "shop:*"  quota = "12MiB"  max_names = 20`,
    small: `names = "small:*"  quota = "3MiB"`,
    viewer: `read_names = "shop:*"`,
};

async function assertFails(call: Promise<unknown>, status: StatusName, text = /./): Promise<void> {
    const error = await failure(call);
    assert.equal(error.status, status, error.message);
    assert.match(error.message, text);
}

/** Passes the client's requests to the directory's node through a function. */
function intercept(grid: Grid, handle: (kind: string, send: () => Promise<unknown>) => Promise<unknown>): void {
    const ask = grid["ask"].bind(grid) as (
        node: number,
        op: unknown,
        kind: string,
        ...rest: unknown[]
    ) => Promise<unknown>;
    const intercepted: typeof ask = (node, op, kind, ...rest) => {
        const send = () => ask(node, op, kind, ...rest);
        return /Region$|^checkName$/.test(kind) ? handle(kind, send) : send();
    };
    Object.assign(grid, {ask: intercepted});
}

async function checkHiddenNames(admin: Grid, shop: Grid): Promise<void> {
    for (let round = 0; round < 2; round++) {
        // first the grid has no directory
        await assertFails(shop.region("shop:none"), "NOT_FOUND");
        for (const call of [
            () => shop.region("payroll"),
            () => shop.growRegion("payroll", 8192),
            () => shop.dropRegion("payroll"),
            () => shop.lock("payroll"),
        ])
            await assertFails(call(), "PERMISSION_DENIED", /names/);
        assert.deepEqual(await shop.regions(), []);
        await admin.createRegion("payroll", {length: 64, orOpen: true});
    }
}

async function checkRefusedDictionaries(admin: Grid, shop: Grid, viewer: Grid): Promise<void> {
    await assertFails(shop.dict("shop:wide", {nodes: 2, size: 16 * MIB}).get("k"), "RESOURCE_EXHAUSTED", /quota/);
    assert.deepEqual(await shop.regions(), []);
    await assertFails(viewer.dict("shop:wide").get("k"), "PERMISSION_DENIED", /must create it first/);
    await assertFails(viewer.dict("prices").get("k"), "PERMISSION_DENIED", /in names \(or in read_names/);
    await admin.createRegion("filler", {length: 16 * MIB, node: 0});
    await assertFails(
        admin.dict("wide", {nodes: 2, size: 40 * MIB}).get("k"),
        "RESOURCE_EXHAUSTED",
        /is incomplete.*dict\/wide/,
    );
    await admin.dropRegion("dict/wide");
    await admin.dropRegion("filler");
}

async function checkRegions(shop: Grid, viewer: Grid): Promise<void> {
    const spec = {type: "<u8", shape: [4], orOpen: true},
        prices = await shop.createRegion("shop:prices", spec);
    await shop
        .transaction()
        .fence(prices)
        .write(prices.address(), Buffer.from([7]))
        .commitOrThrow();
    const seen = await viewer.createRegion("shop:prices", spec);
    assert.deepEqual([prices.info.name, ...(await seen.read(0, 1))], ["shop:prices", 7]);
    await assertFails(seen.write(0, Buffer.alloc(1)), "PERMISSION_DENIED");
    await assertFails(viewer.dropRegion("shop:prices"), "PERMISSION_DENIED", /names/);
    await assertFails(shop.createRegion("shop:prices", {length: 1}), "ALREADY_EXISTS");
    const grown = await shop.growRegion("shop:prices", 4096);
    assert.deepEqual(grown.info.shape, [512n]);
    await grown.write(4095, Buffer.alloc(1));
    await shop.dropRegion("shop:prices");
    await assertFails(grown.write(0, Buffer.alloc(1)), "NOT_FOUND", /was dropped/);
    await assertFails(seen.read(), "NOT_FOUND", /was dropped/);
}

async function checkStructures(shop: Grid, viewer: Grid): Promise<void> {
    const lock = await shop.lock("shop:leader"),
        pages = new KeyvMcomp(shop.cache("shop:pages"));
    await shop.dict("shop:cart", {nodes: 2}).set("apples", 3);
    assert.equal(await viewer.dict("shop:cart").get("apples"), 3);
    await assertFails(viewer.dict("shop:cart").set("apples", 4), "PERMISSION_DENIED");
    await assertFails(viewer.lock("shop:leader"), "PERMISSION_DENIED");
    lock.release();
    assert.equal(await shop.log("shop:events").append("sold"), 1);
    await pages.set("home", "<p>");
    assert.equal(await pages.get("home"), "<p>");
    await assertFails(new KeyvMcomp(shop.cache("pages")).get("home"), "PERMISSION_DENIED", /names/);
    await shop.dropRegion("dict/shop:cart");
    assert.deepEqual((await viewer.regions()).map(({name}) => name).sort(), [
        "dict/shop:pages",
        "log/shop:events",
        "shop:leader",
    ]);
}

async function checkQuota(small: Grid): Promise<void> {
    const fill = async () => {
        for (let i = 0; i < 40; i++) await small.dict("small:d").set(`${i}`, Buffer.alloc(200000));
    };
    await assertFails(small.createRegion("small:big", {length: 4 * MIB}), "RESOURCE_EXHAUSTED", /quota/);
    await assertFails(fill(), "RESOURCE_EXHAUSTED", /quota/);
    await assertFails(small.growRegion("dict/small:d", 4 * MIB), "RESOURCE_EXHAUSTED", /quota/);
}

async function checkRepeats(shop: Grid): Promise<void> {
    intercept(shop, (_kind, send) => send().then(send));
    await shop.createRegion("shop:twice", {length: 64});
    assert.equal((await shop.growRegion("shop:twice", 128)).info.length, 128n);
    await shop.dropRegion("shop:twice");
}

async function checkUpgradeAdvice(admin: Grid): Promise<void> {
    intercept(admin, () => Promise.reject(new McompError({status: "UNIMPLEMENTED", text: "unknown operation"})));
    for (const call of [
        () => admin.dict("new").set("k", 1),
        () => admin.createRegion("new", {length: 64}),
        () => admin.growRegion("payroll", 128),
        () => admin.dropRegion("payroll"),
    ])
        await assert.rejects(call, {status: "UNIMPLEMENTED", message: /upgrade the servers first/});
}

test("rights by name", (t) =>
    TestGrid.withClient({nodes: 2, segment_size: 32 * MIB, users: USERS}, async (admin, servers) => {
        const shop = await servers.openAs("shop"),
            small = await servers.openAs("small"),
            viewer = await servers.openAs("viewer");
        try {
            await t.test("a hidden name is not reported as missing", () => checkHiddenNames(admin, shop));
            await t.test("refused dictionaries", () => checkRefusedDictionaries(admin, shop, viewer));
            await t.test("regions", () => checkRegions(shop, viewer));
            await t.test("structures", () => checkStructures(shop, viewer));
            await t.test("a quota error is not retried", () => checkQuota(small));
            await t.test("requests can be repeated", () => checkRepeats(shop));
            await t.test("a server that lacks a request must be upgraded", () => checkUpgradeAdvice(admin));
        } finally {
            await Promise.all([shop, small, viewer].map((grid) => grid.close()));
        }
    }));

test("unwritten dictionaries give way", () =>
    TestGrid.withClient(
        {nodes: 2, segment_size: 32 * MIB, users: {shop: `names = "*"  quota = "all"  max_names = 1`}},
        async (_, servers) => {
            const shop = await servers.openAs("shop");
            try {
                const first = shop.dict("first"),
                    second = shop.dict("second");
                for (const dict of [first, second, first, second]) assert.equal(await dict.get("k"), undefined);
                await first.set("k", 1);
                await assertFails(second.set("k", 2), "RESOURCE_EXHAUSTED", /max_names/);
                assert.equal(await first.get("k"), 1);
                assert.ok((await shop.log("late").read({waitMs: 50}).next()).done);
                assert.equal(await shop.jobs("late").take({waitMs: 50}), undefined);
                const waiting = shop.log("late").read().next();
                assert.equal((await shop.log("late").state()).last, 0);
                await first.drop();
                await shop.log("late").append("x");
                assert.equal((await waiting).value?.data, "x");
            } finally {
                await shop.close();
            }
        },
    ));

test("an entry keeps the flag SUSPECT", () => {
    const data = encodeEntry({
        slot: 0,
        state: State.IN_USE,
        id: 1n,
        name: "shop:cart",
        address: 0n,
        length: 64n,
        type: "",
        shape: [],
        alignment: 64n,
        createdNs: 1n,
        inPlace: false,
        oneNode: false,
    });
    data[12] = 4 | 16;
    const entry = new Directory(1n << 20n, 1n << 20n, 16).decodeEntry(0, data)!;
    assert.ok(entry.isSuspect);
    assert.deepEqual(encodeEntry(entry), data);
});

test("a listing follows a structure that moves", () =>
    TestGrid.withClient({segment_size: 32 * MIB}, async (grid) => {
        const name = "é".repeat(60);
        await grid.dict(name).set("k", 1);
        const [current] = await grid["names"]({}).list();
        const listings = [[{...current!, address: current!.address + current!.length}], [current!]];
        const [listed] = await listWithFullNames(
            () => Promise.resolve(listings.shift()!),
            (ranges) => grid.multi(ranges),
        );
        assert.equal(listed!.name, `dict/${name}`);
    }));
