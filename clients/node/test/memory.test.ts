// SPDX-License-Identifier: Apache-2.0
// Memory that its owner takes away while a call uses it: only that call may feel it.
import assert from "node:assert/strict";
import {randomBytes} from "node:crypto";
import {createServer, connect, type Server, type Socket} from "node:net";
import {test} from "node:test";
import type {Grid, McompError} from "../src/index.js";
import {disableProbe, failure, TestGrid} from "./lib.js";

const MIB = 1 << 20;

/** Give the memory to somebody else, as postMessage() does. */
function transfer(bytes: Uint8Array): void {
    structuredClone(bytes.buffer, {transfer: [bytes.buffer as ArrayBuffer]});
    assert.equal(bytes.length, 0);
}

/** The call fails for this reason alone, and says what became of its bytes. */
async function isTakenAway(call: Promise<unknown>): Promise<McompError["ranges"]> {
    const error = await failure(call);
    assert.deepEqual([error.status, error.node], ["INVALID_ARGUMENT", undefined], error.message);
    assert.match(error.message, /memory .* was transferred/);
    return error.ranges;
}

/** A way to a node that lets as many bytes of its answers through as the test says. */
class Gate {
    private readonly server: Server;
    private client: Socket | undefined;
    private held = Buffer.alloc(0);
    private open = Infinity;
    private onHeld = () => {};

    constructor(to: {host: string; port: number}) {
        this.server = createServer((client) => {
            const node = connect(to);
            this.client = client;
            client.pipe(node);
            node.on("data", (bytes: Buffer) => {
                this.held = Buffer.concat([this.held, bytes]);
                this.pass();
            });
            for (const [one, other] of [[client, node], [node, client]] as const)
                one.on("error", () => {}).on("close", () => other.destroy());
        });
    }

    private pass(onTaken?: () => void): void {
        const bytes = this.held.subarray(0, this.open);
        this.held = this.held.subarray(bytes.length);
        this.open -= bytes.length;
        this.client!.write(bytes, onTaken);
        this.onHeld();
    }

    /** From now on, let so many bytes through. Those that are held have reached the client, as far as they may, when it returns. */
    async let(bytes: number): Promise<void> {
        this.open = bytes;
        await new Promise<void>((resolve) => this.pass(resolve));
        for (let i = 0; i < 3; i++) // the client looks at its socket in this loop, too
            await new Promise(setImmediate);
    }

    /** So many bytes have come that were not let through. */
    async holds(bytes: number): Promise<void> {
        while (this.held.length < bytes)
            await new Promise<void>((resolve) => (this.onHeld = resolve));
    }

    /** Use a grid of one node through a gate. Its only connection is kept to the end. */
    static async with(options: object, use: (grid: Grid, gate: Gate, servers: TestGrid) => Promise<void>): Promise<void> {
        await TestGrid.withClient(options, async (direct, servers) => {
            const gate = new Gate(direct.config.nodes[0]!);
            await new Promise<void>((resolve) => gate.server.listen(0, "127.0.0.1", resolve));
            const {port} = gate.server.address() as {port: number};
            const grid = await servers.open({config: {...direct.config, nodes: [{host: "127.0.0.1", port}]}});
            disableProbe(grid);
            try {
                await use(grid, gate, servers);
                assert.equal((await grid.nodeStatus(0)).connectionsAccepted, 1n);
            } finally {
                await grid.close();
                gate.server.close();
            }
        });
    }
}

test("before anything is sent", () => Gate.with({}, async (grid) => {
    const data = Array.from({length: 4}, () => Buffer.alloc(8, "x")), target = new Uint8Array(8);
    const calls = [grid.write(0, data[0]!), grid.multi([{address: 16, data: data[1]!}, {address: 0, length: 8}]), grid.readInto(0, target)];
    const atomic = [grid.writeAtomic(32, data[2]!), grid.transaction().compare(48, Buffer.alloc(8)).write(48, data[3]!).commit()];
    const neighbours = [grid.write(64, Buffer.from("neighbour")), grid.read(0, 8)];
    [...data, target].forEach(transfer);
    for (const ranges of await Promise.all(calls.map(isTakenAway)))
        assert.ok(ranges.length > 0 && ranges.every((range) => range.outcome === "notDone"));
    await Promise.all([...atomic, ...neighbours]); // transactions have a copy: they may have to send it again
    assert.equal((await grid.read(0, 73)).toString("latin1").replaceAll("\0", "."), `${".".repeat(32)}xxxxxxxx........xxxxxxxx........neighbour`);
    for (const call of [grid.write(0, data[0]!), grid.readInto(0, target), grid.multi([{address: 0, data: data[1]!}]), grid.writeAtomic(0, data[2]!)])
        await isTakenAway(call);
}));

for (const end of ["", ", and the call is ended"]) {
    test(`while it is sent${end}`, () => Gate.with({segment_size: "32MiB"}, async (grid, _gate, servers) => {
        const data = Buffer.alloc(16 * MIB, "a"), length = data.length, cancel = new AbortController();
        await grid.read(0, 1);
        await servers.do("signal", 0, "SIGSTOP");
        const before = grid.write(24 * MIB, Buffer.from("before")), write = grid.write(0, data, {signal: cancel.signal});
        const ended = end ? failure(write).then((error) => error.ranges) : isTakenAway(write);
        await new Promise(setImmediate); // a part of it is on its way; the rest does not fit
        transfer(data);
        const behind = grid.write(25 * MIB, Buffer.from("behind"));
        if (end)
            cancel.abort();
        await servers.do("signal", 0, "SIGCONT");
        await Promise.all([before, behind]);
        const ranges = await ended;
        assert.deepEqual([(await grid.read(24 * MIB, 6)).toString(), (await grid.read(25 * MIB, 6)).toString()], ["before", "behind"]);
        assert.equal(ranges.reduce((sum, range) => sum + range.length, 0n), BigInt(length));
        assert.equal(ranges.at(-1)!.outcome, "notDone");
        for (const {address, length, outcome} of ranges) {
            const found = new Set(await grid.read(address, length));
            assert.ok(outcome === "unknown" || (found.size === 1 && found.has(outcome === "done" ? 97 : 0)), `${outcome}: ${[...found].join()}`);
        }
    }));
}

test("while the answer comes", () => Gate.with({}, async (grid, gate) => {
    const data = randomBytes(MIB);
    await grid.write(0, data);
    for (const [length, passes] of [[MIB / 2, 100000], [MIB / 2, 0], [5, 3], [5, 0]] as const) {
        const target = new Uint8Array(length);
        await gate.let(passes);
        const read = isTakenAway(grid.readInto(0, target)), neighbour = grid.read(1, length);
        await gate.holds(2 * length - passes);
        while (passes > 5 && target[passes / 2] !== data[passes / 2])
            await new Promise(setImmediate);
        transfer(target);
        await gate.let(Infinity);
        assert.deepEqual(await read, [{address: 0n, length: BigInt(length), outcome: "notDone"}]);
        assert.deepEqual(await neighbour, data.subarray(1, length + 1));
    }
}));

test("memory that shrinks, and grows again", () => Gate.with({}, async (grid, gate) => {
    const data = randomBytes(MIB), make = (bytes: number) => new ArrayBuffer(bytes, {maxByteLength: MIB});
    const source = make(100), write = grid.write(0, new Uint8Array(source));
    source.resize(99);
    assert.deepEqual(await isTakenAway(write), [{address: 0n, length: 100n, outcome: "notDone"}]);
    await grid.write(0, data);
    const target = make(MIB), bytes = new Uint8Array(target);
    await gate.let(100000);
    const read = isTakenAway(grid.readInto(0, bytes));
    while (bytes[50000] !== data[50000])
        await new Promise(setImmediate);
    await gate.holds(MIB - 100000);
    target.resize(10);
    await gate.let(100000);
    target.resize(MIB);
    await gate.let(Infinity);
    assert.deepEqual(await read, [{address: 0n, length: BigInt(MIB), outcome: "notDone"}]);
}));

test("when it is to be done again", () => TestGrid.withClient({}, async (grid, servers) => {
    const target = new Uint8Array(8), data = new Uint8Array(8), writer = await servers.open({retryWrites: true});
    await Promise.all([grid.read(0, 1), writer.read(0, 1)]);
    await servers.do("signal", 0, "SIGSTOP");
    const read = isTakenAway(grid.readInto(0, target)), neighbour = grid.read(0, 8), write = isTakenAway(writer.write(8, data));
    for (let i = 0; i < 10; i++) // an idle connection is looked at before something is written
        await new Promise(setImmediate);
    [target, data].forEach(transfer);
    await servers.do("kill", 0);
    await servers.do("start", 0);
    assert.equal((await neighbour).length, 8);
    await read;
    assert.deepEqual(await write, [{address: 8n, length: 8n, outcome: "unknown"}]);
    await writer.close();
}));
