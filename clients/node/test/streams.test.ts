// SPDX-License-Identifier: Apache-2.0
// Tests how streams are aborted and closed.
import assert from "node:assert/strict";
import {getEventListeners, once} from "node:events";
import {Readable, Writable} from "node:stream";
import {pipeline} from "node:stream/promises";
import {test} from "node:test";
import type {Grid} from "../src/index.js";
import {TestGrid} from "./lib.js";

const MIB = 1 << 20,
    SIZE = 12 * MIB;

const shared = TestGrid.shared({segment_size: "16MiB"});

/** Aborts a stream with a signal, and checks the error that it emits. */
async function assertAborts(
    create: (signal: AbortSignal) => Readable | Writable,
    prepare: (stream: Readable & Writable) => unknown = () => {},
): Promise<void> {
    const control = new AbortController(),
        {signal} = control,
        stream = create(signal);
    await prepare(stream as Readable & Writable);
    const failed = once(stream, "error") as Promise<[Error]>,
        closed = new Promise((resolve) => stream.once("close", resolve));
    control.abort("enough");
    const [error] = await failed;
    await closed;
    assert.deepEqual(
        [error.name, (error as Error & {status: string}).status, error.cause],
        ["AbortError", "CANCELLED", "enough"],
    );
    assert.equal(getEventListeners(signal, "abort").length, 0);
}

test(
    "a signal aborts streams in any state",
    shared(async (grid, servers) => {
        const read = (signal: AbortSignal) => grid.createReadStream(0, SIZE, {signal}),
            write = (signal: AbortSignal) => grid.createWriteStream(0, {signal});
        await assertAborts(read);
        await assertAborts(read, (stream) =>
            once(
                stream.on("data", () => stream.pause()),
                "data",
            ),
        );
        await assertAborts(read, (stream) => once(stream, "readable"));
        await assertAborts(write);
        await assertAborts(write, (stream) => new Promise((written) => stream.write("first", written)));
        await assertAborts(write, (stream) => stream.cork());
        const fired = AbortSignal.abort("enough");
        for (const create of [read, write])
            assert.equal(((await once(create(fired), "error")) as [Error])[0].cause, "enough");
        await servers.do("signal", 0, "SIGSTOP");
        await assertAborts(read, (stream) => stream.resume());
        await assertAborts(write, (stream) => stream.write("never answered"));
        await servers.do("signal", 0, "SIGCONT");
    }),
);

test(
    "a signal that fires after the end changes nothing",
    shared(async (grid) => {
        const control = new AbortController(),
            {signal} = control;
        await pipeline(Readable.from([Buffer.from("whole")]), grid.createWriteStream(0, {signal}));
        assert.equal(
            Buffer.concat((await grid.createReadStream(0, 5, {signal}).toArray()) as Buffer[]).toString(),
            "whole",
        );
        assert.equal(getEventListeners(signal, "abort").length, 0);
        control.abort();
        assert.equal((await grid.read(0, 5)).toString(), "whole");
    }),
);

/** Checks that abandoning a stream cancels its reads at once, even if the node is unresponsive. */
async function assertCancelsReads(
    grid: Grid,
    servers: TestGrid,
    abandon: (stream: Readable) => Promise<unknown>,
): Promise<void> {
    const stream = grid.createReadStream(0, SIZE),
        closed = new Promise((resolve) => stream.once("close", resolve));
    await once(stream, "readable");
    await servers.do("signal", 0, "SIGSTOP");
    await abandon(stream);
    await closed;
    await servers.do("signal", 0, "SIGCONT");
}

test(
    "abandoning a stream cancels its reads and writes",
    shared(async (grid, servers) => {
        await assertCancelsReads(grid, servers, async (stream) => {
            for await (const _part of stream) break;
        });
        await assertCancelsReads(grid, servers, async (stream) => stream.destroy());
        const full = new Writable({write: (_data, _encoding, done) => done(new Error("full"))});
        await assertCancelsReads(grid, servers, (stream) => assert.rejects(pipeline(stream, full), /full/));
        await servers.do("signal", 0, "SIGSTOP");
        const target = grid.createWriteStream(0);
        target.write("never answered");
        target.destroy();
        await once(target, "close");
        await servers.do("signal", 0, "SIGCONT");
    }),
);
