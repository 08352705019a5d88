// SPDX-License-Identifier: Apache-2.0
// Writes and reads messages without the generated code, which takes ten times as long, for those that are sent and received most.
import type {TransactionId} from "../gen/mcomp_pb.js";

const ROOM = 65536;
const SPARE = 256; // more than stands in front of what hasRoom() was asked for: tags, lengths, the name of a transaction
const VARINT = 0, FIXED = 1, BYTES = 2; // types of fields

// One word, seen in several ways: arithmetic with bigints takes longer.
const word = BigUint64Array.of(1n), halves = new Uint32Array(word.buffer), wordView = new DataView(word.buffer);
const LOW = halves.indexOf(1); // depends on the processor

/** Writes a message from its last byte to the first, so that all lengths are known. */
export class Packer {
    private readonly room = new Uint8Array(ROOM);
    private readonly view = new DataView(this.room.buffer);
    private at = ROOM;

    begin(): void {
        this.at = ROOM;
    }

    /** A mark for message(). */
    get end(): number {
        return this.at;
    }

    /** A few short fields and so many bytes can still be written. */
    hasRoom(bytes: number): boolean {
        return this.at >= bytes + SPARE;
    }

    private varint(value: number): void {
        const {room} = this;
        if (value < 128) {
            room[--this.at] = value;
            return;
        }
        if (value > 0xffffffff)
            this.long(value >>> 0, Math.floor(value / 2 ** 32));
        else
            this.long(value, 0);
    }

    /** A varint of 128 or more, given as two halves of 32 bits. */
    private long(low: number, high: number): void {
        const {room} = this, last = this.at - 1, bits = high === 0 ? 32 - Math.clz32(low) : 64 - Math.clz32(high);
        for (let at = this.at -= Math.ceil(bits / 7); at < last; at++) {
            room[at] = low & 127 | 128;
            low = low >>> 7 | high << 25;
            high >>>= 7;
        }
        room[last] = low;
    }

    /** Below 2^53. 0 is left out. */
    number(field: number, value: number): void {
        if (value === 0)
            return;
        this.varint(value);
        this.varint(field << 3 | VARINT);
    }

    /** From 0 to 2^64 - 1. 0 is left out. */
    word(field: number, value: bigint): void {
        word[0] = value;
        const low = halves[LOW]!, high = halves[1 - LOW]!;
        if (high === 0) {
            this.number(field, low);
            return;
        }
        this.long(low, high);
        this.varint(field << 3 | VARINT);
    }

    fixed(field: number, value: bigint): void {
        if (value === 0n)
            return;
        this.view.setBigUint64(this.at -= 8, value, true);
        this.varint(field << 3 | FIXED);
    }

    bytes(field: number, data: Uint8Array): void {
        this.at -= data.length;
        this.room.set(data, this.at);
        this.varint(data.length);
        this.varint(field << 3 | BYTES);
    }

    /** What was written since `end` is this field, together with so many bytes that are sent behind the frame. */
    message(field: number, end: number, behind = 0): void {
        this.varint(end - this.at + behind);
        this.varint(field << 3 | BYTES);
    }

    /** A copy of what was written since `end`. */
    since(end: number): Uint8Array {
        return this.room.slice(this.at, end);
    }

    /** Without what was written since `end`. */
    reset(end: number): void {
        this.at = end;
    }

    /** With its length in front, which includes so many bytes behind it. It is valid until the next begin(). */
    frame(behind: number): Uint8Array {
        this.varint(ROOM - this.at + behind);
        return this.room.subarray(this.at);
    }
}

/** The one for requests: a frame is copied before the next is begun. */
export const packer = new Packer();

/** What stands in front of the operation of a request, and its length. It is valid until the next begin(). */
export function packHead(id: number, timeoutMs: number, regionEpoch = 0n, behind = 0): Uint8Array {
    packer.fixed(3, regionEpoch);
    packer.number(2, timeoutMs);
    packer.number(1, id);
    return packer.frame(behind);
}

/** Name of a transaction. */
export type TxnName = Pick<TransactionId, "session" | "lane" | "generation" | "sequence">;

/** Execute.id. */
export function packName(name: TxnName): void {
    const {end} = packer;
    packer.word(4, name.sequence);
    packer.fixed(3, name.generation);
    packer.number(2, name.lane);
    packer.number(1, name.session);
    packer.message(1, end);
}

/** The 64-bit little-endian integer at a place. */
export function takeWord(data: Uint8Array, at: number): bigint {
    for (let i = 0; i < 8; i++)
        wordView.setUint8(i, data[at + i]!);
    return wordView.getBigUint64(0, true);
}

/** A message is not as Unpacker takes it: the generated code has to. */
export class Unusual extends Error {}
export const unusual = new Unusual(); // made once: its stack is of no interest

/** Reads the fields of a message one after the other. Errors: Unusual. */
export class Unpacker {
    private field = 0;  // the current one
    private value = 0;  // of a varint; else its length, and it ends at `at`
    private isBytes = false;

    constructor(private readonly data: Uint8Array, private at: number, private readonly end: number) {}

    private varint(): number {
        const first = this.data[this.at]!;
        if (first < 128 && this.at < this.end) {
            this.at++;
            return first;
        }
        let value = 0;
        for (let scale = 1; this.at < this.end && scale < 2 ** 53; scale *= 128) {
            const byte = this.data[this.at++]!;
            value += (byte & 127) * scale;
            if (byte < 128 && value <= Number.MAX_SAFE_INTEGER)
                return value;
        }
        throw unusual;
    }

    /** False: that was the last one. */
    next(): boolean {
        if (this.at === this.end)
            return false;
        const tag = this.varint(), type = tag & 7;
        this.field = tag >>> 3;
        if (type !== VARINT && type !== BYTES)
            throw unusual;
        this.value = this.varint();
        if (type === BYTES && (this.at += this.value) > this.end)
            throw unusual;
        this.isBytes = type === BYTES;
        return true;
    }

    /** The current field has this number. */
    is(field: number): boolean {
        return this.field === field;
    }

    number(): number {
        if (this.isBytes)
            throw unusual;
        return this.value;
    }

    /** A part of what was received, whose memory is used again when the event loop goes on. */
    bytes(): Uint8Array {
        if (!this.isBytes)
            throw unusual;
        return this.data.subarray(this.at - this.value, this.at);
    }

    message(): Unpacker {
        if (!this.isBytes)
            throw unusual;
        return new Unpacker(this.data, this.at - this.value, this.at);
    }
}
