// SPDX-License-Identifier: Apache-2.0
// What a socket has not taken yet stays as it is, also of short requests, which are written without a callback.
import assert from "node:assert/strict";
import type {Socket} from "node:net";
import {Writable} from "node:stream";
import {test} from "node:test";
import {setImmediate} from "node:timers/promises";
import {Outbox} from "../src/conn/outbox.js";

test("short requests wait for a socket that is full", async () => {
    let taken = "", isFull = false, goOn: (() => void) | undefined, rooms = 0;
    const socket = new Writable({write: (data: Buffer, _encoding, done) => {
        const take = () => {
            taken += data.toString();
            done();
        };
        if (isFull)
            goOn = take;
        else
            take();
    }});
    const outbox = new Outbox(socket as Socket, () => rooms++), send = (text: string) => {
        outbox.put(Buffer.from(text));
        outbox.flush();
    };
    send("0");
    assert.deepEqual([taken, outbox.inFlight], ["0", 0]);
    isFull = true;
    for (const text of "1234")
        send(text);
    assert.deepEqual([taken, outbox.isOpen(), rooms], ["0", false, 0]);
    isFull = false;
    goOn!();
    await setImmediate();
    assert.deepEqual([taken, outbox.inFlight, rooms], ["01234", 0, 4]);
});
