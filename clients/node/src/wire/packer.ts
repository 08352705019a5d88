// SPDX-License-Identifier: Apache-2.0
// Minimal protobuf writer and reader for the most frequent messages. The generated code takes ten times as long.
import type {Part, TransactionId} from "../gen/mcomp_pb.js";

const BUFFER_BYTES = 65536;
// space reserved for what precedes the payload in a frame: tags, lengths and the transaction id
const RESERVED_BYTES = 256;
const VARINT = 0,
    FIXED = 1,
    BYTES = 2; // protobuf wire types

// Views of one 64-bit scratch word. Converting through them is faster than bigint arithmetic.
const word = BigUint64Array.of(1n),
    halves = new Uint32Array(word.buffer),
    wordView = new DataView(word.buffer);
const LOW = halves.indexOf(1); // index of the low half, which depends on the CPU's byte order

/** Writes a message back to front, so that each length is known before its prefix is written. */
export class Packer {
    private readonly buffer = new Uint8Array(BUFFER_BYTES);
    private readonly view = new DataView(this.buffer.buffer);
    private at = BUFFER_BYTES;

    begin(): void {
        this.at = BUFFER_BYTES;
    }

    /** The current offset. Pass it to message() after writing a nested message's fields. */
    get end(): number {
        return this.at;
    }

    /** Returns true if `bytes` bytes and a few short fields still fit into the buffer. */
    hasSpace(bytes: number): boolean {
        return this.at >= bytes + RESERVED_BYTES;
    }

    private varint(value: number): void {
        const {buffer} = this;
        if (value < 128) {
            buffer[--this.at] = value;
            return;
        }
        if (value > 0xffffffff) this.longVarint(value >>> 0, Math.floor(value / 2 ** 32));
        else this.longVarint(value, 0);
    }

    /** Writes a varint of 128 or more, given as two 32-bit halves. */
    private longVarint(low: number, high: number): void {
        const {buffer} = this,
            last = this.at - 1,
            bits = high === 0 ? 32 - Math.clz32(low) : 64 - Math.clz32(high);
        for (let at = (this.at -= Math.ceil(bits / 7)); at < last; at++) {
            buffer[at] = (low & 127) | 128;
            low = (low >>> 7) | (high << 25);
            high >>>= 7;
        }
        buffer[last] = low;
    }

    /** Writes a varint field with a value below 2^53. Omits the field if the value is 0. */
    number(field: number, value: number): void {
        if (value === 0) return;
        this.varint(value);
        this.varint((field << 3) | VARINT);
    }

    /** Writes a uint64 varint field. Omits the field if the value is 0. */
    word(field: number, value: bigint): void {
        word[0] = value;
        const low = halves[LOW]!,
            high = halves[1 - LOW]!;
        if (high === 0) {
            this.number(field, low);
            return;
        }
        this.longVarint(low, high);
        this.varint((field << 3) | VARINT);
    }

    /** Writes a sint64 field of a oneof, even if the value is 0. */
    signed(field: number, value: bigint): void {
        if (value !== 0n) {
            this.word(field, (value << 1n) ^ (value >> 63n));
            return;
        }
        this.varint(0);
        this.varint((field << 3) | VARINT);
    }

    fixed(field: number, value: bigint): void {
        if (value === 0n) return;
        this.view.setBigUint64((this.at -= 8), value, true);
        this.varint((field << 3) | FIXED);
    }

    bytes(field: number, data: Uint8Array): void {
        this.at -= data.length;
        this.buffer.set(data, this.at);
        this.varint(data.length);
        this.varint((field << 3) | BYTES);
    }

    /** Wraps everything written since `end` as a length-delimited field. Its length includes `trailingBytes`, which are
     *  sent separately after the frame. */
    message(field: number, end: number, trailingBytes = 0): void {
        this.varint(end - this.at + trailingBytes);
        this.varint((field << 3) | BYTES);
    }

    /** Returns a copy of everything written since `end`. */
    copySince(end: number): Uint8Array {
        return this.buffer.slice(this.at, end);
    }

    /** Discards everything written since `end`. */
    reset(end: number): void {
        this.at = end;
    }

    /** Prepends the length, including `trailingBytes`, and returns the frame. It is valid until the next begin(). */
    frame(trailingBytes: number): Uint8Array {
        this.varint(BUFFER_BYTES - this.at + trailingBytes);
        return this.buffer.subarray(this.at);
    }
}

/** The packer that all requests share. Each frame must be copied before the next one is started. */
export const packer = new Packer();

/** Prepends the request's header fields and length to its operation, and returns the frame. It is valid until the next
 *  begin(). */
export function packHeader(id: number, timeoutMs: number, regionEpoch = 0n, trailingBytes = 0): Uint8Array {
    packer.fixed(3, regionEpoch);
    packer.number(2, timeoutMs);
    packer.number(1, id);
    return packer.frame(trailingBytes);
}

const packed = new WeakMap<Part, Uint8Array>(); // cache: a part's encoding is the same in every request

/** Writes a part as field 1. */
export function packPart(part: Part): void {
    let data = packed.get(part);
    if (!data) {
        const {end} = packer;
        packer.fixed(3, part.id);
        packer.word(2, part.length);
        packer.word(1, part.address);
        data = packer.copySince(end);
        packed.set(part, data);
        packer.reset(end);
    }
    packer.bytes(1, data);
}

/** The fields that identify a transaction. */
export type TxnId = Pick<TransactionId, "session" | "lane" | "generation" | "sequence">;

/** Writes a TransactionId, by default as the field Execute.id. */
export function packTxnId(id: TxnId, field = 1): void {
    const {end} = packer;
    packer.word(4, id.sequence);
    packer.fixed(3, id.generation);
    packer.number(2, id.lane);
    packer.number(1, id.session);
    packer.message(field, end);
}

/** Reads a little-endian 64-bit integer at offset `at`. */
export function readUint64(data: Uint8Array, at: number): bigint {
    for (let i = 0; i < 8; i++) wordView.setUint8(i, data[at + i]!);
    return wordView.getBigUint64(0, true);
}

/** Thrown if the hand-written decoder cannot handle a message. The caller falls back to the generated code. */
export class UnsupportedEncoding extends Error {}
export const unsupported = new UnsupportedEncoding(); // preallocated, because its stack trace is never used

/** Reads the fields of a message in order. Errors: UnsupportedEncoding. */
export class Unpacker {
    private field = 0; // number of the current field
    // value of the current field if it is a varint; otherwise its length, with `at` pointing past its end
    private value = 0;
    private isBytes = false;

    constructor(
        private readonly data: Uint8Array,
        private at: number,
        private readonly end: number,
    ) {}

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
            if (byte < 128 && value <= Number.MAX_SAFE_INTEGER) return value;
        }
        throw unsupported;
    }

    /** Advances to the next field. Returns false at the end of the message. */
    next(): boolean {
        if (this.at === this.end) return false;
        const tag = this.varint(),
            type = tag & 7;
        this.field = tag >>> 3;
        if (type !== VARINT && type !== BYTES) throw unsupported;
        this.value = this.varint();
        if (type === BYTES && (this.at += this.value) > this.end) throw unsupported;
        this.isBytes = type === BYTES;
        return true;
    }

    /** Consumes and returns the next field if it is this uint64 field, which must be below 16. Otherwise returns 0. */
    takeWord(field: number): bigint {
        if (this.at === this.end || this.data[this.at] !== ((field << 3) | VARINT)) return 0n;
        let low = 0,
            high = 0;
        for (let shift = 0, byte = 128; byte >= 128; shift += 7) {
            if (++this.at === this.end || shift > 63) throw unsupported;
            byte = this.data[this.at]!;
            if (shift < 32) low |= (byte & 127) << shift;
            if (shift >= 28) high |= shift === 28 ? (byte & 127) >> 4 : (byte & 127) << (shift - 32);
        }
        this.at++;
        halves[LOW] = low;
        halves[1 - LOW] = high;
        return word[0]!;
    }

    /** Like takeWord(), for a fixed64 field. */
    takeFixed(field: number): bigint {
        if (this.end - this.at < 9 || this.data[this.at] !== ((field << 3) | FIXED)) return 0n;
        return readUint64(this.data, (this.at += 9) - 8);
    }

    /** Returns true if the current field has this number. */
    is(field: number): boolean {
        return this.field === field;
    }

    number(): number {
        if (this.isBytes) throw unsupported;
        return this.value;
    }

    /** Returns a view into the receive buffer. It is valid only until control returns to the event loop. */
    bytes(): Uint8Array {
        if (!this.isBytes) throw unsupported;
        return this.data.subarray(this.at - this.value, this.at);
    }

    /** The offset at which the bytes of the current field start. */
    get fieldStart(): number {
        if (!this.isBytes) throw unsupported;
        return this.at - this.value;
    }

    /** The offset at which the current field ends. */
    get fieldEnd(): number {
        return this.at;
    }

    message(): Unpacker {
        if (!this.isBytes) throw unsupported;
        return new Unpacker(this.data, this.at - this.value, this.at);
    }
}
