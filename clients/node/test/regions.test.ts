// SPDX-License-Identifier: Apache-2.0
// Tests the region directory against the test vectors, and regions against real servers.
import assert from "node:assert/strict";
import {describe, test} from "node:test";
import {isPlainName} from "../src/base/names.js";
import {
    canonicalType,
    Directory,
    encodeEntry,
    type Entry,
    ENTRY_BYTES,
    HEADER_BYTES,
    PAGE,
    shownName,
    State,
    storedName,
    typeBytes,
} from "../src/regions/directory.js";
import {crc32} from "../src/base/crc32.js";
import {findPart, listSplitParts, toggleId} from "../src/structures/parts.js";
import {type Grid, McompError, type Region} from "../src/index.js";
import {createAnyRegion, failure, PATIENCE, TestGrid, unhex, vectors} from "./lib.js";

interface RegionJson {
    name: string;
    type: string;
    address: string;
    length: string;
    id: string;
    alignment: string;
    created_ns: string;
    shape: string[];
    in_place: boolean;
    one_node: boolean;
}
interface RegionCase {
    name: string;
    segment_size: string;
    nodes: number;
    tail?: string;
    error?: string;
    regions?: RegionJson[];
    names?: {name: string; valid: boolean}[];
    types?: {type: string; bytes: string}[];
    spellings?: {given: string; shown: string; stored: string}[];
    type_names?: {name: string; type: string}[];
    split?: {region: string; seed: string; keys?: {key: string; region: string; id: string}[]};
}

function toVectorJson(entry: Entry): RegionJson {
    const {name, type, address, length, id, alignment, createdNs, shape, inPlace, oneNode} = entry;
    return {
        name,
        type,
        in_place: inPlace,
        one_node: oneNode,
        address: `${address}`,
        length: `${length}`,
        id: `${id}`,
        alignment: `${alignment}`,
        created_ns: `${createdNs}`,
        shape: shape.map(String),
    };
}

function checkSplit(entries: readonly Entry[], {region, seed, keys}: NonNullable<RegionCase["split"]>): void {
    if (!keys) assert.throws(() => listSplitParts(region, entries), {status: "DATA_LOSS"});
    for (const wanted of keys ?? []) {
        const {entry} = findPart(
            listSplitParts(region, entries).map((item) => ({...item.hashes!, entry: item})),
            crc32(unhex(wanted.key)),
        )!;
        assert.deepEqual({key: wanted.key, region: entry.name, id: `${toggleId(BigInt(seed), entry)}`}, wanted);
    }
}

function checkDirectory({segment_size, nodes, error, regions, split}: RegionCase, tail: Buffer): void {
    const k = BigInt(segment_size),
        headerAt = tail.length - Number(PAGE);
    const decode = () =>
        Directory.fromHeader(k * BigInt(nodes), k, tail.subarray(headerAt, headerAt + HEADER_BYTES)).decode(
            tail.subarray(0, headerAt),
        );
    if (error) {
        assert.throws(decode, (thrown) => thrown instanceof McompError && thrown.status === error);
        return;
    }
    const directory = decode(),
        again = Buffer.alloc(headerAt);
    assert.deepEqual(directory.entries.filter((entry) => entry.state === State.IN_USE).map(toVectorJson), regions);
    for (const entry of directory.entries) encodeEntry(entry).copy(again, headerAt - (entry.slot + 1) * ENTRY_BYTES);
    assert.deepEqual(Buffer.concat([again, directory.header()]), tail.subarray(0, headerAt + HEADER_BYTES));
    if (split) checkSplit(directory.entries, split);
}

describe("regions.json", () => {
    for (const vector of vectors<RegionCase>("regions.json")) {
        test(vector.name, () => {
            if (vector.tail !== undefined) checkDirectory(vector, unhex(vector.tail));
            for (const {name, valid} of vector.names ?? []) assert.equal(isPlainName(name), valid, name);
            for (const {given, shown, stored} of vector.spellings ?? [])
                assert.deepEqual([shownName(given), storedName(given)], [shown, stored]);
            for (const {type, bytes} of vector.types ?? []) assert.equal(`${typeBytes(type)}`, bytes, type);
            for (const {name, type} of vector.type_names ?? []) assert.equal(canonicalType(name), type, name);
        });
    }
});

describe("regions", () => {
    const shared = TestGrid.shared({nodes: 2});

    test(
        "are created, grown, used and dropped",
        shared(async (grid) => {
            assert.deepEqual(await grid.regions(), []);
            await grid.write(5000, Buffer.from("mine"));
            const jobs = await grid.createRegion("jobs", {length: 100000});
            await jobs.write(99995, Buffer.from("hello"));
            assert.equal((await jobs.read(99995)).toString(), "hello");
            assert.match(
                (await failure(jobs.write(99996, Buffer.from("hello")))).message,
                /region jobs, which has 100000 bytes/,
            );
            assert.equal((await failure(grid.createRegion("jobs", {length: 1}))).status, "ALREADY_EXISTS");
            assert.equal((await grid.createRegion("jobs", {length: 100000, orOpen: true})).info.id, jobs.info.id);
            assert.match((await failure(grid.region("job"))).message, /did you mean jobs\?/);
            assert.match((await failure(grid.createRegion("a\tb", {length: 1}))).message, /control characters/);
            await grid.createRegion("prices", {type: "<f8", shape: [100, 3], node: 1});
            assert.deepEqual((await grid.growRegion("prices", 200 * 24)).info.shape, [200n, 3n]);
            assert.equal((await failure(grid.growRegion("prices", 4801))).status, "INVALID_ARGUMENT");
            const reopen = (shape: number[]) => grid.createRegion("prices", {type: "<f8", shape, orOpen: true});
            assert.deepEqual((await reopen([100, 3])).info.shape, [200n, 3n]);
            assert.match((await failure(reopen([201, 3]))).message, /shape \[200, 3\], not .*\[201, 3\]: grow it/);
            assert.match((await failure(reopen([100, 2]))).message, /drop it/);
            assert.match(
                (await failure(grid.createRegion("weights", {type: "<f1", shape: [4]}))).message,
                /"<f1" is not the type/,
            );
            assert.match((await failure(grid.createRegion("all", {length: grid.size}))).message, /no 2 MiB in a row/);
            await grid.dropRegion("jobs");
            assert.deepEqual(await grid.read(jobs.info.address, 100000), Buffer.alloc(100000));
            assert.equal((await grid.read(5000, 4)).toString(), "mine");
            assert.deepEqual(
                (await grid.regions()).map(({name, address}) => [name, address]),
                [["prices", grid.config.segmentSize]],
            );
        }),
    );

    test(
        "take offsets in atomic operations and transactions",
        shared(async (grid) => {
            // the region spans both nodes
            const first = await grid.createRegion("first", {length: 4096}),
                jobs = await grid.createRegion("jobs", {length: (1 << 20) + 8192});
            assert.deepEqual([await jobs.fetchAdd(8, 5), await jobs.fetchAdd(8, -1)], [0n, 5n]);
            assert.deepEqual(await jobs.compareAndSwap(8, 4, 7), {swapped: true, found: 4n});
            assert.deepEqual(await jobs.compareAndSwap(8, 4, 9), {swapped: false, found: 7n});
            const lock = await grid.lock("jobs.lock"),
                text = Buffer.from("hello"),
                end = jobs.info.length;
            const done = await jobs
                .transaction()
                .fence(lock)
                .fence(first)
                .compareWord(8, 7)
                .add(8, 1)
                .write(1 << 20, text)
                .read(1 << 20, 5)
                .commit();
            assert.deepEqual(done, {committed: true, reads: [Buffer.alloc(5)], befores: [7n]});
            assert.deepEqual(await jobs.read(1 << 20, 5), text);
            const late = await jobs.transaction().compareWord(8, 7).add(8, 1).commit();
            assert.equal(late.committed ? undefined : late.compares[0]?.found?.readBigUInt64LE(), 8n);
            lock.release();
            await grid.dropRegion("first");
            assert.equal((await failure(jobs.transaction().fence(first).write(0, text).commit())).status, "NOT_FOUND");
            for (const use of [
                () => jobs.fetchAdd(end - 7n, 1),
                () => jobs.compareAndSwap(-1, 0, 1),
                () => jobs.wait(end - 4n, text),
            ])
                assert.equal((await failure(use())).status, "OUT_OF_RANGE");
            for (const use of [
                () => jobs.transaction().compare(end - 4n, text),
                () => jobs.transaction().read(end, 1),
                () => jobs.transaction().add(-8, 1),
            ])
                assert.throws(use, {status: "OUT_OF_RANGE"});
            assert.equal(
                (await failure(jobs.fetchAdd((1n << 20n) - jobs.info.address - 4n, 1))).status,
                "INVALID_ARGUMENT",
            );
        }),
    );

    test(
        "fail with a stack trace that includes the caller",
        shared(async (grid) => {
            const region = await grid.createRegion("stacks", {length: 100}),
                options = {signal: AbortSignal.abort()};
            await region.read(); // later calls skip the directory check
            for (const use of [
                () => region.read(0, 8, options),
                () => region.write(0, Buffer.alloc(8), options),
                () => region.fetchAdd(0, 1, options),
                () => region.compareAndSwap(0, 0, 1, options),
                () => region.transaction().add(0, 1).commit(options),
            ]) {
                const caller = async () => void (await use()),
                    {status, stack} = await failure(caller());
                assert.equal(status, "CANCELLED");
                assert.match(stack!, /at async caller /);
            }
        }),
    );

    test(
        "wait for expected bytes",
        shared(async (grid) => {
            const jobs = await grid.createRegion("jobs", {length: 100}),
                done = Buffer.from("done");
            await jobs.wait(8, Buffer.alloc(4));
            assert.equal((await failure(jobs.wait(8, done, {timeoutMs: 100}))).status, "DEADLINE_EXCEEDED");
            const waiting = jobs.wait(8, done, {timeoutMs: Infinity});
            assert.equal(await jobs.fetchAdd(8, 1), 0n);
            await jobs.write(8, done);
            await waiting;
            const gone = failure(jobs.wait(8, Buffer.from("never"), {timeoutMs: Infinity}));
            await grid.dropRegion("jobs");
            assert.equal((await gone).status, "NOT_FOUND");
        }),
    );

    test("shrink when an older snapshot is restored", () =>
        TestGrid.with({nodes: 2, snapd: true}, async (servers) => {
            const grid = await servers.open();
            try {
                await grid.createRegion("jobs", {length: 4096});
                await servers.do("mcomp", "snapshot", "now");
                const jobs = await grid.growRegion("jobs", 8192);
                await jobs.write(4096, Buffer.from("lost"));
                await servers.do("mcomp", "snapshot", "restore", "newest", "--yes");
                const users = await grid.createRegion("users", {length: 4096});
                for (const use of [
                    () => jobs.write(4096, Buffer.from("lost")),
                    () => jobs.read(4096, 1),
                    () => jobs.fetchAdd(4096, 1),
                ]) {
                    const {status, message} = await failure(use());
                    assert.equal(status, "OUT_OF_RANGE");
                    assert.match(message, /region jobs, which has 4096 bytes/);
                }
                assert.deepEqual(await users.read(), Buffer.alloc(4096));
                assert.equal(await jobs.fetchAdd(4088, 1), 0n);
            } finally {
                await grid.close();
            }
        }));

    test(
        "skip many small unnamed ranges with few reads",
        shared(async (grid) => {
            const reads = async () =>
                (await grid.nodeStats(0)).find(({operation}) => operation === "read")?.count ?? 0n;
            const small = Buffer.alloc(100 * 8192);
            for (let at = 0; at < small.length; at += 8192) small[at] = 1;
            await grid.write(0, small);
            const before = await reads(),
                {
                    info: {address},
                } = await grid.createRegion("large", {length: 100 << 10});
            assert.equal(Number(address), 99 * 8192 + 4096);
            assert.ok((await reads()) - before < 30n);
        }),
    );

    test(
        "do not overlap when created concurrently",
        shared(async (grid) => {
            const created = await Promise.all(
                Array.from({length: 12}, (_, i) => grid.createRegion(`r${i >> 1}`, {length: 5000, orOpen: true})),
            );
            assert.equal(new Set(created.map(({info}) => info.address)).size, 6);
            assert.equal((await grid.regions()).length, 6);
        }),
    );

    test("cannot modify other regions after being dropped", () =>
        TestGrid.with({nodes: 2, snapd: true}, async (servers) => {
            // `other` acts as a second client
            const grid = await servers.open(),
                other = await servers.open(),
                length = 1 << 20;
            const createTagged = async (by: Grid, name: string) => {
                const created = await by.createRegion(name, {length: length + 8192});
                await created.write(0, Buffer.from(name));
                return created;
            };
            const assertDropped = async (region: Region, successor: string) => {
                const {address} = region.info,
                    watch = region.watch(length, 8, {timeoutMs: PATIENCE});
                for (const use of [
                    () => region.write(length - 4, Buffer.from("on both nodes")),
                    () => region.read(0, 8),
                    () => watch.next(),
                    () => grid.transaction().fence(region).write(address, Buffer.from("lost")).commit(),
                    () => region.fetchAdd(length, 1),
                    () => region.compareAndSwap(64, 0, 1),
                    () => region.wait(64, Buffer.from("never")),
                    () => region.transaction().write(64, Buffer.from("lost")).add(length, 1).commit(),
                ]) {
                    const {status, message} = await failure(use());
                    assert.equal(status, "NOT_FOUND");
                    assert.match(message, /was dropped, or an older snapshot was restored/);
                }
                const found = await grid.read(address, length + 8192);
                assert.equal(found.toString("latin1").replace(/\0+$/, ""), successor);
            };
            try {
                const prices = await createTagged(other, "prices");
                await servers.do("mcomp", "snapshot", "now");
                await other.dropRegion("prices");
                const jobs = await createTagged(grid, "jobs"),
                    watch = jobs.watch(0, 8, {timeoutMs: PATIENCE});
                assert.equal((await watch.next()).value?.kind, "begin");
                await other.dropRegion("jobs");
                for (
                    let ended = false;
                    !ended; // the watch may first report the zeroing
                )
                    ended = await watch.next().then(
                        () => false,
                        ({status}: McompError) => status === "NOT_FOUND",
                    );
                const users = await createTagged(other, "users"),
                    reopened = await grid.region("users");
                await assertDropped(jobs, "users");
                for (const node of [0, 1]) {
                    await servers.do("kill", node);
                    await servers.do("start", node);
                }
                await reopened.write(0, Buffer.from("users")); // the region still exists
                assert.equal((await users.read(0, 5)).toString(), "users");
                assert.ok((await grid.transaction().fence(reopened).add(reopened.address(64), 0).commit()).committed);
                await servers.do("mcomp", "snapshot", "restore", "newest", "--yes");
                await assertDropped(reopened, "prices");
                assert.equal((await prices.read(0, 6)).toString(), "prices"); // the restore has brought the region back
                // the watch survives another restore, and reports the snapshot's bytes
                for await (const change of prices.watch(0, 6)) {
                    if (change.kind === "begin") await prices.write(0, Buffer.from("PRICES"));
                    else if (change.kind === "bytes" && change.after.toString() === "PRICES")
                        await servers.do("mcomp", "snapshot", "restore", "newest", "--yes");
                    else if (change.kind === "bytes" && change.after.toString() === "prices") break;
                }
            } finally {
                await Promise.all([grid.close(), other.close()]);
            }
        }));

    test("can grow onto the next node even if named like a dictionary", () =>
        TestGrid.withClient({nodes: 2, segment_size: "16MiB"}, async (grid) => {
            await (await createAnyRegion(grid, "dict/own", {length: 10 << 20})).write(0, Buffer.from("own"));
            assert.equal((await grid.growRegion("dict/own", 20 << 20)).info.length, 20n << 20n);
            await grid.dropRegion("dict/own");
            await createAnyRegion(grid, "dict/words", {length: 10 << 20});
            await grid.dict("words").set("a", 1);
            assert.equal((await failure(grid.growRegion("dict/words", 20 << 20))).status, "RESOURCE_EXHAUSTED");
        }));
});
