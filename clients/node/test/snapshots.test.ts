// SPDX-License-Identifier: Apache-2.0
// Tests taking, listing, fetching and restoring snapshots, and compares the results with the command line's.
import {create} from "@bufbuild/protobuf";
import {sizeDelimitedDecodeStream, sizeDelimitedEncode} from "@bufbuild/protobuf/wire";
import assert from "node:assert/strict";
import {randomBytes} from "node:crypto";
import {once} from "node:events";
import {existsSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync} from "node:fs";
import {type AddressInfo, createServer} from "node:net";
import {tmpdir} from "node:os";
import {join} from "node:path";
import {test} from "node:test";
import {setTimeout as sleep} from "node:timers/promises";
import {crc32c} from "../src/base/crc32c.js";
import {type RestoreData, RestoreEnd_Phase as Phase} from "../src/gen/mcomp_pb.js";
import {ChunkSchema, Compression, HeaderSchema, RequestSchema, ResponseSchema, Status} from "../src/gen/snapshot_pb.js";
import {type Endpoint, Grid, McompError, SnapshotFile, type SnapshotInfo} from "../src/index.js";
import {Restore} from "../src/snapshots/restore.js";
import {SnapshotWriter} from "../src/snapshots/writer.js";
import {failure, PATIENCE, SOURCE, TestGrid, until} from "./lib.js";
import {Late, repeatIfLate, repeatIfStalled, ROUND_MARGIN_MS} from "./stalls.js";

const MIB = 1 << 20,
    PAGE = 4096,
    zeros = (pages: number) => Buffer.alloc(pages * PAGE);

function takeSnapshot(grid: Grid, label?: string): Promise<SnapshotInfo> {
    return repeatIfLate(() => grid.takeSnapshot(label === undefined ? {} : {label}));
}

async function testLabels(grid: Grid, servers: TestGrid): Promise<void> {
    await grid.write(0, Buffer.from("before"));
    const taken = await takeSnapshot(grid, "best");
    await grid.write(0, Buffer.from("after!"));
    await takeSnapshot(grid);
    assert.equal(await grid.resolveLabel("best"), taken.name);
    await until(async () => (await grid.snapshots()).files[1]?.labels.join() === "best");
    assert.equal(await grid.fetchSnapshot("best", servers.directory), join(servers.directory, taken.name));
    const previous = process.cwd();
    process.chdir(servers.directory);
    try {
        for (const name of ["best", "newest"]) {
            await grid.fetchSnapshot("best", name);
            await assert.rejects(grid.restoreSnapshot(name), {
                status: "INVALID_ARGUMENT",
                message: /both a local file/,
            });
        }
    } finally {
        process.chdir(previous);
    }
    await grid.restoreSnapshot("best");
    assert.equal((await grid.read(0, 6)).toString(), "before");
    assert.equal((await failure(grid.takeSnapshot({label: ""}))).status, "INVALID_ARGUMENT");
    assert.equal((await failure(grid.deleteLabel("best\0other"))).status, "INVALID_ARGUMENT");
    rmSync(join(servers.directory, "snapshots", taken.name));
    const lost = (await grid.snapshots()).files.at(-1)!;
    assert.deepEqual([lost.name, lost.labels, lost.nodes, lost.header], [taken.name, ["best"], [], undefined]);
    await grid.deleteLabel("best");
    assert.equal((await failure(grid.resolveLabel("best"))).status, "NOT_FOUND");
}

/** Writes a .npy file of zeros, with four bytes for each element. */
function writeArray(path: string, type: string, shape: string): string {
    const header = `{'descr': '${type}', 'fortran_order': False, 'shape': (${shape}), }`.padEnd(117) + "\n";
    writeFileSync(path, Buffer.from(`\x93NUMPY\x01\x00\x76\x00${header}\0\0\0\0`, "latin1"));
    return path;
}

async function testTables(grid: Grid, servers: TestGrid): Promise<void> {
    const ids = writeArray(join(servers.directory, "ids.npy"), "<i4", "1,"),
        rows = writeArray(join(servers.directory, "rows.npy"), "<f4", "1, 1");
    await servers.do("mcomp", "table", "load", "items", ids, rows);
    const taken = await takeSnapshot(grid, "v1");
    await grid.dict("newer").set("key", 1);
    assert.deepEqual((await grid.restoreSnapshot("v1", {tables: {items: "live"}, dtype: "float16"})).rows, {live: 1});
    assert.deepEqual((await grid.restoreSnapshot(taken.name, {tables: ["items"]})).rows, {items: 1});
    assert.deepEqual((await grid.restoreSnapshot("v1", {tables: new Set(["items"])})).rows, {items: 1});
    await assert.rejects(grid.restoreSnapshot("v1", {tables: ["items"], dtype: "f16" as never}), /dtype is 'f16'/);
    assert.equal((await failure(grid.restoreSnapshot(taken, {tables: ["missing"]}))).status, "NOT_FOUND");
    for (const options of [{tables: []}, {tables: undefined}, {tables: "items"}, {table: "items"}, {dtype: "float16"}])
        await assert.rejects(grid.restoreSnapshot("v1", options as never));
    assert.equal(await grid.dict("newer").get("key"), 1);
}

async function testRoundTrip(grid: Grid, servers: TestGrid): Promise<void> {
    await grid.write(MIB - 3, Buffer.from("before"));
    await grid.write(5 * PAGE, Buffer.concat([Buffer.alloc(PAGE, "a"), Buffer.alloc(PAGE), Buffer.alloc(PAGE, "b")]));
    const before = await grid.read(0, 2 * MIB),
        taken = await takeSnapshot(grid),
        path = join(servers.directory, "snapshots", taken.name);
    assert.deepEqual([taken.bytes, taken.header!.grid], [BigInt(statSync(path).size), grid.config.grid]);
    const found = await repeatIfStalled("list of snapshots", ROUND_MARGIN_MS, async () => {
        const list = await grid.snapshots();
        if (list.silent.length > 0) throw new Late("a node did not respond");
        return list;
    });
    const listed = JSON.parse(await servers.do("mcomp", "--json", "snapshot", "list")) as {
        file: string;
        nodes: number[];
    }[];
    assert.deepEqual(
        found.files.map(({name, nodes}) => [name, nodes]),
        listed.map(({file, nodes}) => [file, nodes]),
    );
    await grid.write(0, randomBytes(2 * MIB));
    const copy = await grid.fetchSnapshot(taken.name, servers.directory),
        theirs = join(servers.directory, "theirs");
    await servers.do("mcomp", "snapshot", "fetch", taken.name, theirs);
    assert.equal(Buffer.compare(readFileSync(copy), readFileSync(theirs)), 0);
    const file = await SnapshotFile.open(copy);
    assert.equal(Buffer.compare(await file.read(0, file.size), before), 0);
    await file.close();
    assert.equal(
        (await failure(grid.fetchSnapshot(taken.name.replace("-0000", "-1111"), join(servers.directory, "none"))))
            .status,
        "NOT_FOUND",
    );
    assert.ok(!existsSync(join(servers.directory, "none")));
    const stored = taken.header!.pagesStored * BigInt(PAGE);
    assert.deepEqual(
        {...(await grid.restoreSnapshot(path))},
        {storedBytes: stored, zeroedBytes: grid.size - stored, finishedEarlierRun: false},
    );
    assert.equal(Buffer.compare(await grid.read(0, 2 * MIB), before), 0);
    const abandoned = await takeSnapshot(grid);
    await grid.restoreSnapshot(copy);
    const [warning] = await Promise.all([once(process, "warning"), grid.fetchSnapshot(abandoned, theirs)]);
    assert.match(String(warning), /is abandoned/);
}

async function testForeignSnapshot(grid: Grid): Promise<void> {
    const file = await SnapshotFile.open(join(SOURCE, "test", "compat", "golden", "snapshot-v1.mcsnap")),
        expected = await file.read(0, file.size);
    await grid.write(0, randomBytes(2 * MIB));
    await assertSplitRestore(file, 7);
    await grid.restoreSnapshot(file);
    assert.equal(
        Buffer.compare(await grid.read(0, 2 * MIB), Buffer.concat([expected, Buffer.alloc(2 * MIB - expected.length)])),
        0,
    );
    await file.close();
}

/** Regions keep their names, and the directory is placed where the command line places it. */
async function testRegionNames(grid: Grid, servers: TestGrid): Promise<void> {
    const path = join(SOURCE, "test", "compat", "golden", "snapshot-regions.mcsnap");
    await servers.overwrite(0, randomBytes(2 * MIB));
    assert.equal((await grid.restoreSnapshot(path)).regionsLost, undefined);
    assert.deepEqual(
        (await grid.regions()).map(({name}) => name),
        ["jobs", "prices", "last"],
    );
    assert.equal((await (await grid.region("last")).read(0, 10)).toString(), "last bytes");
    const found = await grid.read(0, 2 * MIB);
    await servers.do("mcomp", "snapshot", "restore", "--yes", path);
    assert.equal(Buffer.compare(found, await grid.read(0, 2 * MIB)), 0);
    const file = await SnapshotFile.open(path);
    await assert.rejects(restoreToFakeGrid(file, 1, 64), {status: "FAILED_PRECONDITION", message: /space for only 0/});
    await file.close();
    await servers.overwrite(0, Buffer.alloc(2 * MIB));
}

async function assertSplitRestore(file: SnapshotFile, pages: number): Promise<void> {
    const expected = await file.read(0, file.size),
        {found} = await restoreToFakeGrid(file, pages, Math.ceil(expected.length / (pages * PAGE)));
    assert.equal(Buffer.compare(found, Buffer.concat([expected, Buffer.alloc(found.length - expected.length)])), 0);
}

/** Restores into a fake grid of `count` nodes with `pages` pages each, which only records what it is sent. */
async function restoreToFakeGrid(
    file: SnapshotFile,
    pages: number,
    count: number,
): Promise<{found: Buffer; regionsLost?: string}> {
    const bytes = pages * PAGE,
        found = Buffer.alloc(count * bytes, "?");
    const config = (nodes: number) => ({
        grid: "",
        segmentSize: BigInt(bytes),
        nodes: new Array<Endpoint>(nodes).fill({host: "", port: 1}),
        maxMessage: 1,
    });
    const state = {restoreState: 0, restoreId: 0n, restoreFile: 0n},
        restore = new Restore(
            file,
            config(count),
            count,
            () => 2 * PAGE + 1,
            (node, op) => {
                if (op?.case === "restoreData") {
                    const {address, data, zeros} = op.value as RestoreData,
                        at = Number(address),
                        end = at + data.length + Number(zeros);
                    assert.ok(data.length <= 2 * PAGE && at >= node * bytes && end <= (node + 1) * bytes);
                    found.set(data, at);
                    found.fill(0, at + data.length, end);
                }
                return Promise.resolve();
            },
        );
    const {regionsLost} = await restore.run(() => Promise.resolve(state));
    assert.throws(
        () =>
            new Restore(
                file,
                config(1),
                1,
                () => PAGE,
                () => Promise.resolve(),
            ),
        {status: "OUT_OF_RANGE"},
    );
    return {found, regionsLost};
}

/** Writes interleaved chunks of two nodes, with one chunk per index block. */
async function testWriter(): Promise<void> {
    const directory = mkdtempSync(join(tmpdir(), "mcomp-")),
        path = join(directory, "file"),
        segmentSize = BigInt(MIB),
        pages = 0b1011110n;
    const header = create(HeaderSchema, {
        grid: "two",
        segmentSize,
        nodes: 2,
        pageBytes: PAGE,
        chunkBytes: 1 << 18,
        pagesStored: 15n,
    });
    const writer = await SnapshotWriter.create(path, header, 1),
        chunks = [segmentSize, 0n, segmentSize + (1n << 18n)].map((address) => {
            const front = Buffer.alloc(16),
                data = randomBytes(5 * PAGE);
            front.writeBigUInt64LE(address);
            front.writeBigUInt64LE(pages, 8);
            return create(ChunkSchema, {
                address,
                pages,
                crc32c: crc32c(data, crc32c(front)),
                compression: Compression.NONE,
                data,
            });
        });
    await writer.add(chunks.slice(0, 2));
    await assert.rejects(writer.commit(), {status: "DATA_LOSS"});
    await writer.add(chunks.slice(2));
    await writer.commit();
    await writer.discard();
    const file = await SnapshotFile.open(path);
    await file.verify();
    for (const {address, data} of chunks) {
        const expected = [zeros(1), data.subarray(0, 4 * PAGE), zeros(1), data.subarray(4 * PAGE), zeros(1)];
        assert.deepEqual(await file.read(address, 8 * PAGE), Buffer.concat(expected));
    }
    await assertSplitRestore(file, 3);
    await file.close();
    rmSync(directory, {recursive: true});
}

/** The first run fails after all nodes have their data, but before any resumes service. */
async function testResumedRestore(grid: Grid, servers: TestGrid): Promise<void> {
    await grid.write(MIB - 2, Buffer.from("abcd"));
    const taken = await takeSnapshot(grid),
        path = await grid.fetchSnapshot(taken, servers.directory),
        file = await SnapshotFile.open(path),
        client = await servers.open();
    await grid.write(MIB - 2, Buffer.from("lost"));
    const first = new Restore(
        file,
        grid.config,
        grid.totalNodes,
        () => PAGE,
        (node, op, kind) => {
            if (op?.case === "restoreEnd" && op.value.phase === Phase.SERVE)
                return Promise.reject(new McompError({status: "UNAVAILABLE", text: "killed"}));
            return client["ask"](node, op, kind!, () => true, {});
        },
    );
    assert.match(
        (await failure(first.run((node) => client.nodeStatus(node)))).message,
        /killed; the nodes refuse requests until/,
    );
    await client.close();
    await file.close();
    await failure(grid.read(MIB, 1, {timeoutMs: 10}));
    assert.deepEqual(
        {...(await grid.restoreSnapshot(path))},
        {storedBytes: 0n, zeroedBytes: 0n, finishedEarlierRun: true},
    );
    assert.equal((await grid.read(MIB - 2, 4)).toString(), "abcd");
}

/** A server that restarts during a restore forgets which bytes it has received. */
async function testServerRestart(grid: Grid, servers: TestGrid): Promise<void> {
    await grid.write(0, randomBytes(2 * MIB));
    const before = await grid.read(0, 2 * MIB),
        taken = await takeSnapshot(grid),
        client = await servers.open();
    // number of messages after which each node is killed
    const file = await SnapshotFile.open(await grid.fetchSnapshot(taken, servers.directory)),
        left = [8, 12];
    await grid.write(0, randomBytes(2 * MIB));
    const restore = new Restore(
        file,
        grid.config,
        grid.totalNodes,
        () => 16 * PAGE,
        async (node, op, kind) => {
            if (op?.case === "restoreData" && --left[node]! === 0) {
                await servers.do("kill", node);
                await servers.do("start", node);
            }
            return client["ask"](node, op, kind!, () => true, {});
        },
    );
    await restore.run((node) => client.nodeStatus(node));
    assert.ok(left.every((count) => count < 0));
    assert.equal(Buffer.compare(await grid.read(0, 2 * MIB), before), 0);
    await client.close();
    await file.close();
}

async function testDiscoveredAddresses({config}: Grid): Promise<void> {
    const [node] = config.nodes,
        grid = await Grid.connect(`${node!.host}:${node!.port}`, {timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE});
    assert.deepEqual(grid.config.snapshotAddresses, config.snapshotAddresses);
    await takeSnapshot(grid);
    const fired = AbortSignal.abort("enough");
    assert.equal((await failure(grid.snapshots({signal: fired}))).cause, "enough");
    await grid.close();
}

test("a snapshot file is written, and split for a grid of another shape", testWriter);

test("a snapshot", async (t) => {
    await TestGrid.withClient({nodes: 2, snapd: true}, async (grid, servers) => {
        await t.test("is taken, listed, fetched and restored", () => testRoundTrip(grid, servers));
        await t.test("has a label until that is deleted", () => testLabels(grid, servers));
        await t.test("of another grid is restored", () => testForeignSnapshot(grid));
        await t.test("of another grid keeps its regions", () => testRegionNames(grid, servers));
        await t.test("is restored in two runs", () => testResumedRestore(grid, servers));
        await t.test("is restored though servers are restarted", () => testServerRestart(grid, servers));
        await t.test("is taken without a configuration file", () => testDiscoveredAddresses(grid));
    });
});

test("tables are published and rolled back", () =>
    TestGrid.withClient({nodes: 2, snapd: true, segment_size: 8 * MIB}, testTables));

test("a snapshot is taken and restored after a failover", () =>
    TestGrid.withClient({nodes: 3, segment_size: "1MiB", copies: 2, snapd: true}, async (grid, servers) => {
        await grid.write(MIB - 3, Buffer.from("before"));
        await servers.do("lose", 0, "SIGKILL");
        const taken = await takeSnapshot(grid);
        // a listing omits nodes that are slow to respond
        await until(async () => (await grid.snapshots()).files[0]?.name === taken.name);
        await grid.write(MIB - 3, Buffer.from("behind"));
        await grid.restoreSnapshot(await grid.fetchSnapshot(taken, servers.directory));
        assert.equal((await grid.read(MIB - 3, 6)).toString(), "before");
    }));

test("a past state is fetched from the journals and restored", () =>
    TestGrid.withClient({nodes: 2, segment_size: "1MiB", journal: "always", snapd: true}, async (grid, servers) => {
        /** Waits until both journals cover the current time, and returns a later one. The snapshot processes mark a
         *  point about once a second. Each journal starts with a copy of the memory. */
        const waitForJournals = async () => {
            for (const startNs = BigInt(Date.now()) * 1000000n; ; await sleep(100)) {
                const path = await grid.fetchSnapshot(new Date(), servers.directory).catch((error: McompError) => {
                    assert.equal(error.status, "INVALID_ARGUMENT", error.message);
                });
                const file = path ? await SnapshotFile.open(path) : undefined;
                const isLater = file && file.header.cutUtcNs > startNs;
                await file?.close();
                if (isLater) return new Date();
            }
        };
        const addresses = [100, MIB + 100],
            write = (text: string) => Promise.all(addresses.map((address) => grid.write(address, Buffer.from(text))));
        await write("first");
        const first = await waitForJournals(),
            since = (await grid.snapshots()).pastSince;
        assert.ok(since && since < first);
        await write("other");
        await waitForJournals();
        const path = await grid.fetchSnapshot(first, servers.directory),
            file = await SnapshotFile.open(path);
        assert.match(path, /-00000000-\d{8}T\d{6}Z\.mcsnap$/);
        assert.deepEqual(
            await Promise.all(addresses.map(async (address) => (await file.read(address, 5)).toString())),
            ["first", "first"],
        );
        await file.close();
        await grid.restoreSnapshot(first);
        assert.deepEqual(
            await Promise.all(addresses.map(async (address) => (await grid.read(address, 5)).toString())),
            ["first", "first"],
        );
        for (const [moment, pattern] of [
            [new Date(0), /journal/],
            [new Date(NaN), /invalid/],
            ["@-5min", /use a Date/],
        ] as const)
            assert.match((await failure(grid.fetchSnapshot(moment, servers.directory))).message, pattern);
    }));

/** Starts a fake snapshot process that has one file and responds to round queries with `status`. If that is undefined,
 *  it closes every connection. */
async function startFakeSnapd(status: Status | undefined, name: string) {
    const server = createServer(async (socket) => {
        socket.on("error", () => {}); // the client has disconnected
        for await (const {id, op} of status === undefined ? [] : sizeDelimitedDecodeStream(RequestSchema, socket)) {
            const response = create(
                ResponseSchema,
                op.case === "roundQuery"
                    ? {id, status: status!, result: {case: "roundStatus", value: {}}}
                    : {id, status: Status.OK, result: {case: "list", value: {file: [{name}]}}},
            );
            socket.write(sizeDelimitedEncode(ResponseSchema, response));
        }
        socket.destroy();
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    return {name, server, endpoint: {host: "127.0.0.1", port: (server.address() as AddressInfo).port}};
}

test("listing uses the active process, or one that denies the query, or else any reachable one", async () => {
    const closing = await startFakeSnapd(undefined, ""),
        inactive = await startFakeSnapd(Status.UNAVAILABLE, "away");
    const active = await startFakeSnapd(Status.OK, "acts"),
        denying = await startFakeSnapd(Status.PERMISSION_DENIED, "denies");
    for (const [first, second, expected] of [
        [active, inactive, active],
        [inactive, active, active],
        [closing, active, active],
        [inactive, denying, denying],
        [inactive, closing, inactive],
    ] as const) {
        const grid = await Grid.open({
            timeoutMs: PATIENCE,
            config: {
                grid: "g",
                segmentSize: 4096n,
                nodes: [{host: "127.0.0.1", port: 1}],
                maxMessage: 4096,
                snapshotAddresses: [first.endpoint],
                secondSnapshotAddresses: [second.endpoint],
            },
        });
        // A process that takes a second to respond counts as unreachable.
        await repeatIfStalled("choice of the snapshot process", 1000, async () => {
            const names = await grid.snapshots().then(({files}) => files.map(({name}) => name).join(), String);
            if (names !== expected.name) throw new Late(names);
        });
        await grid.close();
    }
    for (const {server} of [closing, inactive, active, denying]) server.close();
});
