// SPDX-License-Identifier: Apache-2.0
// Tests that data stays intact until the socket accepts it, including short requests, which are written without a
// callback.
import assert from "node:assert/strict";
import type {Socket} from "node:net";
import {Writable} from "node:stream";
import {test} from "node:test";
import {setImmediate} from "node:timers/promises";
import {Outbox} from "../src/conn/outbox.js";

test("short requests are queued while the socket is full", async () => {
    let written = "",
        isFull = false,
        resume: (() => void) | undefined,
        drainCalls = 0;
    const socket = new Writable({
        write: (data: Buffer, _encoding, done) => {
            const accept = () => {
                written += data.toString();
                done();
            };
            if (isFull) resume = accept;
            else accept();
        },
    });
    const outbox = new Outbox(socket as Socket, () => drainCalls++),
        send = (text: string) => {
            outbox.put(Buffer.from(text));
            outbox.flush();
        };
    send("0");
    assert.deepEqual([written, outbox.inFlight], ["0", 0]);
    isFull = true;
    for (const text of "1234") send(text);
    assert.deepEqual([written, outbox.isOpen(), drainCalls], ["0", false, 0]);
    isFull = false;
    resume!();
    await setImmediate();
    assert.deepEqual([written, outbox.inFlight, drainCalls], ["01234", 0, 4]);
});
