// SPDX-License-Identifier: Apache-2.0
// Snapshots are taken, found, read and restored, side by side with the command line.
import {create} from "@bufbuild/protobuf";
import {sizeDelimitedDecodeStream, sizeDelimitedEncode} from "@bufbuild/protobuf/wire";
import assert from "node:assert/strict";
import {randomBytes} from "node:crypto";
import {existsSync, mkdtempSync, readFileSync, rmSync, statSync} from "node:fs";
import {type AddressInfo, createServer} from "node:net";
import {tmpdir} from "node:os";
import {join} from "node:path";
import {test} from "node:test";
import {crc32c} from "../src/base/crc32c.js";
import {type RestoreData, RestoreEnd_Phase as Phase} from "../src/gen/mcomp_pb.js";
import {ChunkSchema, Compression, HeaderSchema, RequestSchema, ResponseSchema, Status} from "../src/gen/snapshot_pb.js";
import {type Endpoint, Grid, McompError, SnapshotFile, type SnapshotInfo} from "../src/index.js";
import {Restore} from "../src/snapshots/restore.js";
import {SnapshotWriter} from "../src/snapshots/writer.js";
import {failure, LATE, PATIENCE, SOURCE, TestGrid} from "./lib.js";

const MIB = 1 << 20, PAGE = 4096, zeros = (pages: number) => Buffer.alloc(pages * PAGE);

async function take(grid: Grid): Promise<SnapshotInfo> {
    for (;;) {
        try {
            return await grid.takeSnapshot();
        } catch (error) {
            if (!LATE.test((error as Error).message))
                throw error;
        }
    }
}

async function isTakenAndRestored(grid: Grid, servers: TestGrid): Promise<void> {
    await grid.write(MIB - 3, Buffer.from("before"));
    await grid.write(5 * PAGE, Buffer.concat([Buffer.alloc(PAGE, "a"), Buffer.alloc(PAGE), Buffer.alloc(PAGE, "b")]));
    const before = await grid.read(0, 2 * MIB), taken = await take(grid), path = join(servers.directory, "snapshots", taken.name);
    assert.deepEqual([taken.bytes, taken.header!.grid], [BigInt(statSync(path).size), grid.config.grid]);
    let found = await grid.snapshots();
    while (found.silent.length > 0) // where the machine stands still
        found = await grid.snapshots();
    const listed = JSON.parse(await servers.do("mcomp", "--json", "snapshot", "list")) as {file: string; nodes: number[]}[];
    assert.deepEqual(found.files.map(({name, nodes}) => [name, nodes]), listed.map(({file, nodes}) => [file, nodes]));
    await grid.write(0, randomBytes(2 * MIB));
    const copy = await grid.fetchSnapshot(taken.name, servers.directory), theirs = join(servers.directory, "theirs");
    await servers.do("mcomp", "snapshot", "fetch", taken.name, theirs);
    assert.equal(Buffer.compare(readFileSync(copy), readFileSync(theirs)), 0);
    const file = await SnapshotFile.open(copy);
    assert.equal(Buffer.compare(await file.read(0, file.size), before), 0);
    await file.close();
    assert.equal((await failure(grid.fetchSnapshot(taken.name.replace("-0000", "-1111"), join(servers.directory, "none")))).status, "NOT_FOUND");
    assert.ok(!existsSync(join(servers.directory, "none")));
    const stored = taken.header!.pagesStored * BigInt(PAGE);
    assert.deepEqual({...await grid.restoreSnapshot(path)}, {storedBytes: stored, zeroedBytes: grid.size - stored, finishedEarlierRun: false});
    assert.equal(Buffer.compare(await grid.read(0, 2 * MIB), before), 0);
}

async function isRestoredFromAnotherGrid(grid: Grid): Promise<void> {
    const file = await SnapshotFile.open(join(SOURCE, "test", "compat", "golden", "snapshot-v1.mcsnap")), wanted = await file.read(0, file.size);
    await grid.write(0, randomBytes(2 * MIB));
    await isCut(file, 7);
    await grid.restoreSnapshot(file);
    assert.equal(Buffer.compare(await grid.read(0, 2 * MIB), Buffer.concat([wanted, Buffer.alloc(2 * MIB - wanted.length)])), 0);
    await file.close();
}

/** Regions keep their names, and their directory is where the command line puts it. */
async function keepsRegions(grid: Grid, servers: TestGrid): Promise<void> {
    const path = join(SOURCE, "test", "compat", "golden", "snapshot-regions.mcsnap");
    await grid.write(0, randomBytes(2 * MIB));
    assert.equal((await grid.restoreSnapshot(path)).regionsLost, undefined);
    assert.deepEqual((await grid.regions()).map(({name}) => name), ["jobs", "prices", "last"]);
    assert.equal((await (await grid.region("last")).read(0, 10)).toString(), "last bytes");
    const found = await grid.read(0, 2 * MIB);
    await servers.do("mcomp", "snapshot", "restore", "--yes", path);
    assert.equal(Buffer.compare(found, await grid.read(0, 2 * MIB)), 0);
    const file = await SnapshotFile.open(path);
    assert.match((await sendTo(file, 1, 64)).regionsLost!, /room for only 0/);
    await file.close();
    await grid.write(0, Buffer.alloc(2 * MIB));
}

async function isCut(file: SnapshotFile, pages: number): Promise<void> {
    const wanted = await file.read(0, file.size), {found} = await sendTo(file, pages, Math.ceil(wanted.length / (pages * PAGE)));
    assert.equal(Buffer.compare(found, Buffer.concat([wanted, Buffer.alloc(found.length - wanted.length)])), 0);
}

/** Into a grid of so many nodes with so many pages each, which only remember what they are sent. */
async function sendTo(file: SnapshotFile, pages: number, count: number): Promise<{found: Buffer; regionsLost?: string}> {
    const bytes = pages * PAGE, found = Buffer.alloc(count * bytes, "?");
    const config = (nodes: number) => ({grid: "", segmentSize: BigInt(bytes), nodes: new Array<Endpoint>(nodes).fill({host: "", port: 1}), maxMessage: 1});
    const state = {restoreState: 0, restoreId: 0n, restoreFile: 0n}, restore = new Restore(file, config(count), () => 2 * PAGE + 1, (node, op) => {
        if (op?.case === "restoreData") {
            const {address, data, zeros} = op.value as RestoreData, at = Number(address), end = at + data.length + Number(zeros);
            assert.ok(data.length <= 2 * PAGE && at >= node * bytes && end <= (node + 1) * bytes);
            found.set(data, at);
            found.fill(0, at + data.length, end);
        }
        return Promise.resolve();
    });
    const {regionsLost} = await restore.run(() => Promise.resolve(state));
    return {found, regionsLost};
    assert.throws(() => new Restore(file, config(1), () => PAGE, () => Promise.resolve()), {status: "OUT_OF_RANGE"});
}

/** Chunks of two nodes, mixed, and index blocks that are full at once. */
async function isWritten(): Promise<void> {
    const folder = mkdtempSync(join(tmpdir(), "mcomp-")), path = join(folder, "file"), segmentSize = BigInt(MIB), pages = 0b1011110n;
    const header = create(HeaderSchema, {grid: "two", segmentSize, nodes: 2, pageBytes: PAGE, chunkBytes: 1 << 18, pagesStored: 15n});
    const writer = await SnapshotWriter.create(path, header, 1), chunks = [segmentSize, 0n, segmentSize + (1n << 18n)].map((address) => {
        const front = Buffer.alloc(16), data = randomBytes(5 * PAGE);
        front.writeBigUInt64LE(address);
        front.writeBigUInt64LE(pages, 8);
        return create(ChunkSchema, {address, pages, crc32c: crc32c(data, crc32c(front)), compression: Compression.NONE, data});
    });
    await writer.add(chunks.slice(0, 2));
    await assert.rejects(writer.commit(), {status: "DATA_LOSS"});
    await writer.add(chunks.slice(2));
    await writer.commit();
    await writer.discard();
    const file = await SnapshotFile.open(path);
    await file.verify();
    for (const {address, data} of chunks) {
        const wanted = [zeros(1), data.subarray(0, 4 * PAGE), zeros(1), data.subarray(4 * PAGE), zeros(1)];
        assert.deepEqual(await file.read(address, 8 * PAGE), Buffer.concat(wanted));
    }
    await isCut(file, 3);
    await file.close();
    rmSync(folder, {recursive: true});
}

/** The first run fails when all nodes have their bytes, and before one serves them. */
async function isRestoredInTwoRuns(grid: Grid, servers: TestGrid): Promise<void> {
    await grid.write(MIB - 2, Buffer.from("abcd"));
    const taken = await take(grid), file = await SnapshotFile.open(await grid.fetchSnapshot(taken, servers.directory)), own = await servers.open();
    await grid.write(MIB - 2, Buffer.from("lost"));
    const first = new Restore(file, grid.config, () => PAGE, (node, op, kind) => {
        if (op?.case === "restoreEnd" && op.value.phase === Phase.SERVE)
            return Promise.reject(new McompError({status: "UNAVAILABLE", text: "killed"}));
        return own["ask"](node, op, kind!, () => true, {});
    });
    assert.match((await failure(first.run((node) => own.nodeStatus(node)))).message, /killed; the nodes refuse requests until/);
    await own.close();
    await file.close();
    await failure(grid.read(MIB, 1, {timeoutMs: 10}));
    assert.deepEqual({...await grid.restoreSnapshot(taken)}, {storedBytes: 0n, zeroedBytes: 0n, finishedEarlierRun: true});
    assert.equal((await grid.read(MIB - 2, 4)).toString(), "abcd");
}

/** A server that is started anew in the middle has forgotten which bytes it was sent. */
async function outlivesServers(grid: Grid, servers: TestGrid): Promise<void> {
    await grid.write(0, randomBytes(2 * MIB));
    const before = await grid.read(0, 2 * MIB), taken = await take(grid), own = await servers.open();
    const file = await SnapshotFile.open(await grid.fetchSnapshot(taken, servers.directory)), left = [8, 12]; // messages to each node
    await grid.write(0, randomBytes(2 * MIB));
    const restore = new Restore(file, grid.config, () => 16 * PAGE, async (node, op, kind) => {
        if (op?.case === "restoreData" && --left[node]! === 0) {
            await servers.do("kill", node);
            await servers.do("start", node);
        }
        return own["ask"](node, op, kind!, () => true, {});
    });
    await restore.run((node) => own.nodeStatus(node));
    assert.ok(left.every((count) => count < 0));
    assert.equal(Buffer.compare(await grid.read(0, 2 * MIB), before), 0);
    await own.close();
    await file.close();
}

async function needsSnapshotProcesses({config}: Grid): Promise<void> {
    const [node] = config.nodes, grid = await Grid.connect(`${node!.host}:${node!.port}`, {timeoutMs: PATIENCE, connectTimeoutMs: PATIENCE});
    for (const error of await Promise.all([grid.takeSnapshot(), grid.snapshots(), grid.fetchSnapshot("one")].map(failure)))
        assert.match(error.message, /has no snapshot_address in mcomp\.cfg/);
    const fired = AbortSignal.abort("enough");
    assert.equal((await failure(grid.snapshots({signal: fired}))).cause, "enough");
    await grid.close();
}

test("a snapshot file is written, and cut for other nodes", isWritten);

test("a snapshot", async (t) => {
    await TestGrid.withClient({nodes: 2, snapd: true}, async (grid, servers) => {
        await t.test("is taken, listed, fetched and restored", () => isTakenAndRestored(grid, servers));
        await t.test("of another grid is restored", () => isRestoredFromAnotherGrid(grid));
        await t.test("of another grid brings its regions", () => keepsRegions(grid, servers));
        await t.test("is restored in two runs", () => isRestoredInTwoRuns(grid, servers));
        await t.test("is restored though servers are restarted", () => outlivesServers(grid, servers));
        await t.test("needs processes that take it", () => needsSnapshotProcesses(grid));
    });
});

test("a snapshot of a node that its second process serves", () => TestGrid.withClient({nodes: 3, segment_size: "1MiB", copies: 2, snapd: true},
    async (grid, servers) => {
        await grid.write(MIB - 3, Buffer.from("before"));
        await servers.do("lose", 0, "SIGKILL");
        const taken = await take(grid), {files} = await grid.snapshots();
        assert.equal(files[0]?.name, taken.name);
        await grid.write(MIB - 3, Buffer.from("behind"));
        await grid.restoreSnapshot(await grid.fetchSnapshot(taken, servers.directory));
        assert.equal((await grid.read(MIB - 3, 6)).toString(), "before");
    }));

test("a moment that the journals have is fetched and restored", () => TestGrid.withClient({nodes: 2, segment_size: "1MiB", journal: "always", snapd: true},
    async (grid, servers) => {
        /** A moment from now on that both nodes have: the snapshot processes mark one about each second. The journals begin with a copy of the memory. */
        const known = async () => {
            for (const begun = BigInt(Date.now()) * 1000000n; ;) {
                const path = await grid.fetchSnapshot(new Date(), servers.directory).catch((error: McompError) => {
                    assert.equal(error.status, "INVALID_ARGUMENT", error.message);
                });
                const file = path ? await SnapshotFile.open(path) : undefined;
                const isLater = file && file.header.cutUtcNs > begun;
                await file?.close();
                if (isLater)
                    return new Date();
            }
        };
        const places = [100, MIB + 100], write = (text: string) => Promise.all(places.map((place) => grid.write(place, Buffer.from(text))));
        await write("first");
        const first = await known(), since = (await grid.snapshots()).pastSince;
        assert.ok(since && since < first);
        await write("other");
        await known();
        const path = await grid.fetchSnapshot(first, servers.directory), file = await SnapshotFile.open(path);
        assert.match(path, /-00000000-\d{8}T\d{6}Z\.mcsnap$/);
        assert.deepEqual(await Promise.all(places.map(async (place) => (await file.read(place, 5)).toString())), ["first", "first"]);
        await file.close();
        await grid.restoreSnapshot(first);
        assert.deepEqual(await Promise.all(places.map(async (place) => (await grid.read(place, 5)).toString())), ["first", "first"]);
        for (const [moment, why] of [[new Date(0), /journal/], [new Date(NaN), /invalid/], ["@-5min", /use a Date/]] as const)
            assert.match((await failure(grid.fetchSnapshot(moment, servers.directory))).message, why);
    }));

/** A snapshot process that has one file, and says this of its round; undefined: it closes each connection. */
async function play(status: Status | undefined, name: string) {
    const server = createServer(async (socket) => {
        socket.on("error", () => {}); // the client has gone
        for await (const {id, op} of status === undefined ? [] : sizeDelimitedDecodeStream(RequestSchema, socket)) {
            const response = create(ResponseSchema, op.case === "roundQuery" ? {id, status: status!, result: {case: "roundStatus", value: {}}}
                : {id, status: Status.OK, result: {case: "list", value: {file: [{name}]}}});
            socket.write(sizeDelimitedEncode(ResponseSchema, response));
        }
        socket.destroy();
    });
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    return {name, server, endpoint: {host: "127.0.0.1", port: (server.address() as AddressInfo).port}};
}

test("files are found with the process that acts, with one that denies to tell, and, where neither acts, with any that is there", async () => {
    const gone = await play(undefined, ""), away = await play(Status.UNAVAILABLE, "away");
    const acts = await play(Status.OK, "acts"), denies = await play(Status.PERMISSION_DENIED, "denies");
    for (const [first, second, wanted] of [[acts, away, acts], [away, acts, acts], [gone, acts, acts], [away, denies, denies], [away, gone, away]] as const) {
        const grid = await Grid.open({timeoutMs: PATIENCE, config: {grid: "g", segmentSize: 4096n, nodes: [{host: "127.0.0.1", port: 1}], maxMessage: 4096,
            snapshotAddresses: [first.endpoint], secondSnapshotAddresses: [second.endpoint]}});
        assert.deepEqual((await grid.snapshots()).files.map(({name}) => name), [wanted.name]);
        await grid.close();
    }
    for (const {server} of [gone, away, acts, denies])
        server.close();
});
