// SPDX-License-Identifier: Apache-2.0
// Frames: a varint with the length of a message, and the message. What carries bytes of the grid is written and read without the generated code, so that
// they are copied once, and short requests cost less.
import {create, fromBinary, type MessageInitShape, toBinary} from "@bufbuild/protobuf";
import {BinaryWriter, WireType} from "@bufbuild/protobuf/wire";
import {type DictGet, RequestSchema, type Response, ResponseSchema, Status, WriteResultSchema} from "../gen/mcomp_pb.js";
import {encodeDecide, encodeVote} from "./items.js";
import {encodeRelease, encodeTake} from "./locks.js";
import {packer, packHeader} from "./packer.js";
import {decodeDictResponse, encodeGet} from "./steps.js";

/** What a request asks for. */
export type Op = MessageInitShape<typeof RequestSchema>["op"];
export type ResultKind = NonNullable<Response["result"]["case"]>;
export type ResultOf<Kind extends ResultKind> = Extract<Response["result"], {case: Kind}>["value"];

/** A message may be so much longer than the data in it. */
export const FRAME_OVERHEAD = 65536;

const ID = 1, STATUS = 2, READ = 9, WRITE = 10; // fields of requests and answers

/** Converts the time that is left to a request's timeout_ms, in which 0 means no limit. */
export function toTimeout(ms: number): number {
    return ms === Infinity ? 0 : Math.min(0xffffffff, Math.max(1, Math.ceil(ms)));
}

/** The frame of any request. It is valid until the next call. */
export function encodeRequest(id: number, timeoutMs: number, op: Op, regionEpoch = 0n): Uint8Array {
    const packed = encodeByHand(id, timeoutMs, op, regionEpoch);
    if (packed)
        return packed;
    return new BinaryWriter().bytes(toBinary(RequestSchema, create(RequestSchema, {id: BigInt(id), timeoutMs, regionEpoch, op}))).finish();
}

/** Returns undefined if the generated code must encode the request. */
function encodeByHand(id: number, timeoutMs: number, op: Op, regionEpoch: bigint): Uint8Array | undefined {
    switch (op?.case) {
        case "execute": case "executeSteps": case "prepare": case "prepareSteps": return encodeVote(id, timeoutMs, op.case, op.value, regionEpoch);
        case "decide": return encodeDecide(id, timeoutMs, op.value);
        case "take": return encodeTake(id, timeoutMs, op.value);
        case "release": return encodeRelease(id, timeoutMs, op.value);
        case "dictGet": return regionEpoch === 0n ? encodeGet(id, timeoutMs, op.value as DictGet) : undefined;
        default: return undefined;
    }
}

/** The frame of a Read, or that of a Write up to its data, which is to follow. It is valid until the next call. */
export function encodeRange(kind: "read" | "write", id: number, timeoutMs: number, address: bigint, length: number,
    regionEpoch = 0n): Uint8Array {
    packer.begin();
    const {end} = packer, behind = kind === "write" ? length : 0;
    if (behind > 0)
        packer.message(2, end, behind);
    else
        packer.number(2, length);
    packer.word(1, address);
    packer.message(kind === "write" ? WRITE : READ, end, behind);
    return packHeader(id, timeoutMs, regionEpoch, behind);
}

const WRITTEN = [STATUS << 3, Status.OK, WRITE << 3 | WireType.LengthDelimited, 0]; // behind the id, in an answer OK to a write
const written = create(WriteResultSchema);

/** The memory of body may be used again at once: the response has its own. Only the `answer` of a transaction and the entries of a batch may still be
 *  a part of body.
 *  Errors: what fromBinary() throws when the bytes are no such message. */
export function decodeResponse(body: Uint8Array): Response {
    const {value: id, end} = getVarint(body, 1, body.length), isExact = id >= 0 && id <= Number.MAX_SAFE_INTEGER;
    if (body[0] === ID << 3 && isExact && body.length === end + WRITTEN.length && WRITTEN.every((byte, i) => body[end + i] === byte))
        return {$typeName: "mcomp.v1.Response", id: BigInt(id), status: Status.OK, message: "", reason: 0, result: {case: "write", value: written}};
    return decodeDictResponse(body) ?? fromBinary(ResponseSchema, Buffer.from(body));
}

/** A varint read from bytes. value is -1 when more bytes must come, -2 when it is none of 64 bits; above 2^53 it is not exact. */
export interface VarintRead {
    value: number;
    end: number;
}

export function getVarint(bytes: Uint8Array, at: number, end: number): VarintRead {
    let value = 0, scale = 1;
    for (let i = 0; at + i < end; i++, scale *= 128) {
        const byte = bytes[at + i]!;
        if (i === 9 && byte > 1)
            return {value: -2, end: at};
        value += (byte & 127) * scale;
        if (byte < 128)
            return {value, end: at + i + 1};
    }
    return {value: -1, end: at};
}

/** An answer to a read in its usual shape. */
export interface ReadAnswer {
    id: number;
    /** Where its data begins, in the message. */
    dataAt: number;
    dataBytes: number;
}

/** What the beginning of a message of `total` bytes says if it is an answer OK to a read in its usual shape; undefined: it is not, or the beginning is too
 *  short to tell. */
export function peekReadAnswer(bytes: Uint8Array, at: number, end: number, total: number): ReadAnswer | undefined {
    if (bytes[at] !== ID << 3)
        return undefined;
    const id = getVarint(bytes, at + 1, end);
    if (id.value < 0 || id.value > Number.MAX_SAFE_INTEGER || end - id.end < 4 || bytes[id.end] !== STATUS << 3 || bytes[id.end + 1] !== Status.OK
        || bytes[id.end + 2] !== (READ << 3 | WireType.LengthDelimited))
        return undefined;
    const inner = getVarint(bytes, id.end + 3, end);
    if (inner.value < 0 || inner.end - at + inner.value !== total)
        return undefined;
    if (inner.value === 0)
        return {id: id.value, dataAt: total, dataBytes: 0};
    if (inner.end >= end || bytes[inner.end] !== (1 << 3 | WireType.LengthDelimited))
        return undefined;
    const data = getVarint(bytes, inner.end + 1, end);
    if (data.value < 0 || data.end - at + data.value !== total)
        return undefined;
    return {id: id.value, dataAt: data.end - at, dataBytes: data.value};
}

/** Who takes what a FrameReader finds. */
export interface FrameSink {
    /** Longest message to take, bytes. */
    limit(): number;
    /** A message, whose bytes are valid during the call. Returns whether more is to be read. */
    message(body: Uint8Array): boolean;
    /** An answer to a read has begun. Returns where its data goes; undefined: nowhere; false: no more is to be read. */
    beginRead(id: number, bytes: number): Uint8Array | undefined | false;
    /** Its data is complete. isThere: and all of it is where it belongs. */
    endRead(id: number, isThere: boolean): void;
    /** No frame, or one that is too long. */
    breakOff(why: string): void;
}

const DIRECT_BYTES = 4096; // from here on the data of an incomplete answer goes straight to its place
const PEEK_BYTES = 64;     // what stands before the data of an answer to a read is shorter
const NOTHING = Buffer.alloc(0);
const SPARE_BYTES_MAX = 2 << 20;

/** Held the last long message of any reader. New memory would cost page faults and garbage collections. */
let spare: ArrayBufferLike | undefined;

/** Cuts a stream of bytes into messages. */
export class FrameReader {
    private held: Buffer = NOTHING;
    private frame: Uint8Array | undefined;
    private frameAt = 0;
    private direct: {id: number; to: Uint8Array | undefined; at: number; bytes: number} | undefined;

    constructor(private readonly sink: FrameSink) {}

    /** Take the next bytes of the stream; they are the caller's again afterwards. */
    feed(bytes: Uint8Array): void {
        let chunk = bytes, at = 0;
        if (this.held.length > 0) {
            chunk = Buffer.concat([this.held, bytes]);
            this.held = NOTHING;
        }
        while (at >= 0 && at < chunk.length)
            at = this.direct ? this.feedDirect(chunk, at) : this.frame ? this.feedFrame(chunk, at) : this.begin(chunk, at);
    }

    private feedDirect(chunk: Uint8Array, at: number): number {
        const direct = this.direct!, here = Math.min(direct.bytes - direct.at, chunk.length - at);
        if (direct.to?.length !== direct.bytes)
            direct.to = undefined; // its owner has taken it away
        direct.to?.set(chunk.subarray(at, at + here), direct.at);
        direct.at += here;
        if (direct.at < direct.bytes)
            return at + here;
        this.direct = undefined;
        this.sink.endRead(direct.id, direct.to !== undefined);
        return at + here;
    }

    private feedFrame(chunk: Uint8Array, at: number): number {
        const frame = this.frame!, here = Math.min(frame.length - this.frameAt, chunk.length - at);
        frame.set(chunk.subarray(at, at + here), this.frameAt);
        this.frameAt += here;
        if (this.frameAt < frame.length)
            return at + here;
        this.frame = undefined;
        const wantsMore = this.sink.message(frame);
        if (frame.length <= SPARE_BYTES_MAX)
            spare = frame.buffer;
        return wantsMore ? at + here : -1;
    }

    /** The caller answers for a read that was in this stream no more: drop its data. */
    forget(id: number): void {
        if (this.direct?.id === id)
            this.direct.to = undefined;
    }

    private begin(chunk: Uint8Array, at: number): number {
        const end = chunk.length, prefix = getVarint(chunk, at, end);
        if (prefix.value === -2) {
            this.sink.breakOff("not a valid frame");
            return -1;
        }
        if (prefix.value >= 0 && prefix.value > this.sink.limit()) {
            this.sink.breakOff(`a message of ${prefix.value} bytes exceeds the limit of ${this.sink.limit()}`);
            return -1;
        }
        const there = end - prefix.end;
        if (prefix.value >= 0 && there >= prefix.value)
            return this.sink.message(chunk.subarray(prefix.end, prefix.end + prefix.value)) ? prefix.end + prefix.value : -1;
        if (prefix.value < DIRECT_BYTES || there < PEEK_BYTES) {
            this.held = Buffer.from(chunk.subarray(at, end));
            return end;
        }
        return this.beginLong(chunk, prefix.end, prefix.value);
    }

    private beginLong(chunk: Uint8Array, at: number, total: number): number {
        const read = peekReadAnswer(chunk, at, chunk.length, total);
        if (!read) {
            this.frame = spare && spare.byteLength >= total ? new Uint8Array(spare, 0, total) : new Uint8Array(total);
            spare = undefined;
            this.frameAt = 0;
            return at;
        }
        const to = this.sink.beginRead(read.id, read.dataBytes);
        if (to === false)
            return -1;
        this.direct = {id: read.id, to, at: 0, bytes: read.dataBytes};
        return at + read.dataAt;
    }
}
