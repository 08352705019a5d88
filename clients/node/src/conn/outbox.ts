// SPDX-License-Identifier: Apache-2.0
// What goes to a socket is copied into buffers first, each frame as a whole when it is begun. So neither we nor the socket need memory of a caller for what is
// still to be sent: he may change it as soon as his call has ended, and if he takes it away before, the frames stay whole, and with them the connection that
// his call shares with others. That takes the memory of one request, until it is sent. Many short requests leave with one system call; and no more is handed
// over than the socket takes soon, so that what it has not taken is known not to have been sent.
import {writeSync} from "node:fs";
import type {Socket} from "node:net";
import {IS_NODE} from "../base/runtime.js";
import type {Content} from "../wire/text.js";

const BUFFER_BYTES = 128 * 1024;
const BUFFERS = 4; // that the socket has at once
const FREE = 33;   // that are kept to be used again: a frame of the usual max_message
const NOTHING = Buffer.alloc(0);
const HAS_DESCRIPTORS = process.platform === "linux" && IS_NODE;

/** Writes the first `bytes` bytes without the stream machinery, which costs more than the rest of a call. Nothing may be queued. Returns how many were
 *  accepted; the caller passes the rest to write(), which also reports any error. */
function tryWrite(socket: Socket, buffer: Uint8Array, bytes: number): number {
    const fd = (socket as {_handle?: {fd?: number} | null})._handle?.fd ?? -1; // not a documented property, so it may be missing
    try {
        return fd < 0 || !HAS_DESCRIPTORS ? 0 : writeSync(fd, buffer, 0, bytes);
    } catch {
        return 0;
    }
}

interface Filled {
    readonly buffer: Buffer;
    readonly bytes: number;
}

export class Outbox {
    private readonly free: Buffer[] = [];
    private current: Buffer | undefined;
    private filled = 0;
    /** The end of the last frame, until the socket has room. */
    private readonly held: Filled[] = [];
    /** Buffers that the socket has not yet taken. */
    inFlight = 0;
    /** Then the socket never takes a buffer at once. */
    private readonly isEncrypted: boolean;

    /** onRoom: a buffer that was in flight has come free. */
    constructor(private readonly socket: Socket, private readonly onRoom: () => void) {
        this.isEncrypted = "encrypted" in socket;
    }

    /** Another frame may begin. */
    isOpen(): boolean {
        return this.inFlight < BUFFERS;
    }

    /** The end of the last frame was not handed over, so that the node cannot have all of it. */
    get isBehind(): boolean {
        return this.held.length > 0;
    }

    /** Copy a frame, or the next bytes of it. */
    put(bytes: Content): void {
        for (let taken = 0; taken < bytes.length;) {
            const here = Math.min(BUFFER_BYTES - this.filled, bytes.length - taken);
            this.current ??= this.free.pop() ?? Buffer.allocUnsafeSlow(BUFFER_BYTES);
            if (typeof bytes === "string")
                this.current.write(bytes.slice(taken), this.filled, here, "latin1");
            else
                this.current.set(here === bytes.length ? bytes : bytes.subarray(taken, taken + here), this.filled);
            this.filled += here;
            taken += here;
            if (this.filled === BUFFER_BYTES)
                this.flush();
        }
    }

    /** Hand over what was put, as far as there is room. */
    flush(): void {
        if (!this.current)
            return;
        this.held.push({buffer: this.current, bytes: this.filled});
        this.current = undefined;
        this.filled = 0;
        this.handOver();
    }

    /** Give back the memory that is not in use. */
    trim(): void {
        this.free.length = 0;
    }

    private handOver(): void {
        while (this.held.length > 0 && this.inFlight < BUFFERS) {
            const {buffer, bytes} = this.held.shift()!, {socket} = this;
            const written = this.inFlight === 0 && !this.isEncrypted ? tryWrite(socket, buffer, bytes) : 0;
            if (written === bytes) {
                this.recycle(buffer);
                continue;
            }
            const data = buffer.subarray(written, bytes);
            if (this.inFlight > 0 || this.isEncrypted) {
                this.writeAndWait(data, buffer);
                continue;
            }
            socket.write(data); // it usually takes all at once, and a callback would cost a tick
            if (socket.writableLength === 0)
                this.recycle(buffer);
            else
                this.writeAndWait(NOTHING, buffer);
        }
    }

    /** The buffer is in use until the socket has taken data, and all that came before. */
    private writeAndWait(data: Uint8Array, buffer: Buffer): void {
        this.inFlight++;
        this.socket.write(data, (error) => {
            this.inFlight--;
            this.recycle(buffer);
            if (error)
                return;
            this.handOver();
            this.onRoom();
        });
    }

    private recycle(buffer: Buffer): void {
        if (this.free.length < FREE)
            this.free.push(buffer);
    }
}
