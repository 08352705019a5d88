// SPDX-License-Identifier: Apache-2.0
// Node streams over a grid.
import {Readable, Writable} from "node:stream";
import {type Abortable, type CallOptions, listen, stopListening} from "../conn/call.js";
import {McompError} from "../base/errors.js";
import type {Grid} from "../grid.js";
import {checkBytes} from "./transaction.js";

const CHUNK = 1 << 20; // bytes of one read or write
const AHEAD = 4;       // reads under way at once

/** The end that a signal makes of a stream, whatever it does then, and the end that a stream makes of its calls. */
class Ending implements Abortable {
    private readonly calls = new AbortController();
    private readonly signal: AbortSignal | undefined;
    /** Of each call of the stream. */
    readonly options: CallOptions;

    /** stop: the signal has fired; not called before the constructor has returned. */
    constructor({timeoutMs, signal}: CallOptions, private readonly stop: (reason: unknown) => void) {
        this.options = {timeoutMs, signal: this.calls.signal};
        this.signal = signal;
        if (signal?.aborted)
            process.nextTick(() => this.abort());
        else if (signal)
            listen(signal, this);
    }

    abort(): void {
        this.stop(this.signal!.reason);
    }

    /** The stream is at its end: what is under way for it ends, too, for the same reason. */
    close(reason: unknown): void {
        if (this.signal)
            stopListening(this.signal, this);
        this.calls.abort(reason ?? new Error("the stream was destroyed"));
    }
}

function cancelled(cause: unknown, address: bigint, length: bigint): McompError {
    return new McompError({status: "CANCELLED", text: "the stream was cancelled by its AbortSignal", cause,
        ranges: length > 0n ? [{address, length, outcome: "notDone"}] : []});
}

class GridReadable extends Readable {
    private readonly ending: Ending;
    private readonly ahead: Promise<Buffer>[] = [];
    private readonly chunk: number;
    private next: bigint;

    constructor(private readonly grid: Grid, private at: bigint, private readonly end: bigint, options: CallOptions) {
        super({highWaterMark: CHUNK});
        this.next = at;
        this.chunk = Math.min(CHUNK, grid.config.maxMessage);
        this.ending = new Ending(options, (reason) => this.destroy(cancelled(reason, this.at, this.end - this.at)));
    }

    override _read(): void {
        while (this.next < this.end && this.ahead.length < AHEAD) {
            const left = this.end - this.next, length = left < BigInt(this.chunk) ? Number(left) : this.chunk;
            const read = this.grid.read(this.next, length, this.ending.options);
            read.catch(() => {}); // told when it is its turn, if anybody still listens
            this.ahead.push(read);
            this.next += BigInt(length);
        }
        const first = this.ahead.shift();
        if (!first) {
            this.push(null);
            return;
        }
        first.then((bytes) => {
            if (this.destroyed)
                return;
            this.at += BigInt(bytes.length);
            this.push(bytes);
        }, (error: Error) => this.destroy(error));
    }

    override _destroy(error: Error | null, callback: (error?: Error | null) => void): void {
        this.ending.close(error);
        callback(error);
    }
}

/** What comes while a write is under way is gathered, and written at once. */
class GridWritable extends Writable {
    private readonly ending: Ending;
    private writing: Promise<void> | undefined;

    constructor(private readonly grid: Grid, private at: bigint, options: CallOptions) {
        super({highWaterMark: AHEAD * CHUNK});
        this.ending = new Ending(options, (reason) => this.stop(reason));
    }

    /** What is being written tells itself how far it came. */
    private stop(reason: unknown): void {
        if (this.writing)
            this.ending.close(reason);
        else
            this.destroy(cancelled(reason, this.at, 0n));
    }

    private async writeAll(chunks: readonly Buffer[]): Promise<void> {
        chunks.forEach((chunk) => checkBytes(chunk)); // one that was taken away would be left out
        const data = chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks);
        await this.grid.write(this.at, data, this.ending.options);
        this.at += BigInt(data.length);
    }

    private start(chunks: readonly Buffer[], callback: (error?: Error) => void): void {
        const end = (error?: Error) => {
            this.writing = undefined;
            callback(error);
        };
        this.writing = this.writeAll(chunks);
        this.writing.then(() => end(), end);
    }

    override _write(data: Buffer, _encoding: BufferEncoding, callback: (error?: Error) => void): void {
        this.start([data], callback);
    }

    override _writev(gathered: {chunk: Buffer}[], callback: (error?: Error) => void): void {
        this.start(gathered.map(({chunk}) => chunk), callback);
    }

    /** What is being written has its memory until it has ended. */
    override _destroy(error: Error | null, callback: (error?: Error | null) => void): void {
        this.ending.close(error);
        if (this.writing)
            this.writing.then(() => callback(error), () => callback(error));
        else
            callback(error);
    }
}

export function readStream(grid: Grid, address: bigint, length: number, options: CallOptions): Readable {
    return new GridReadable(grid, address, address + BigInt(length), options);
}

export function writeStream(grid: Grid, address: bigint, options: CallOptions): Writable {
    return new GridWritable(grid, address, options);
}
