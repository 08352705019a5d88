// SPDX-License-Identifier: Apache-2.0
// Hand-written codec for dictionary batches. The generated code would cost several times as much as the rest of the
// call.
import {create, fromBinary} from "@bufbuild/protobuf";
import {crc32} from "../base/crc32.js";
import {type DictGetManyResult, DictGetManyResultSchema, type Part, type Value, ValueSchema} from "../gen/mcomp_pb.js";
import {packer, packHeader, packPart, Unpacker, unsupported} from "./packer.js";
import {asBuffer, AsciiValue, type Content, contentOf, copyBytes} from "./text.js";

/** The field numbers of the batch operations, in both Request and Response. */
export const BATCH_FIELDS = {dictGetMany: 69, dictPutMany: 70, dictRemoveMany: 71} as const;
export type BatchKind = keyof typeof BATCH_FIELDS;

const BYTES = 2; // protobuf wire type
// the repeated field of each batch request, and the fields of DictItem
const ITEM_TAG = (2 << 3) | BYTES,
    KEY_TAG = (1 << 3) | BYTES,
    VALUE_TAG = (2 << 3) | BYTES;
const VALUE_TAGS = {
    data: (1 << 3) | BYTES,
    text: (2 << 3) | BYTES,
    integer: 3 << 3,
    real: (4 << 3) | 1,
    json: (5 << 3) | BYTES,
} as const;
const PENDING_MAX = 1 << 20; // characters, far below the longest string that V8 allows
const GROWTH_MAX = 1 << 26; // bytes by which the buffer grows at once
/** Longer values go into transactions. */
export const SHORT_BYTES_MAX = 4000;
const MESSAGE_OVERHEAD_BYTES = 4096; // what a node needs of max_message besides a long value

/** Returns the length of the longest value that fits into a message of a node with this max_message. */
export function longestValue(maxMessage: number): number {
    return Math.max(maxMessage - MESSAGE_OVERHEAD_BYTES, SHORT_BYTES_MAX);
}

/** A value to be stored: as in the message Value, but text may be an ASCII string. */
export type ItemValue = Value["value"] | {readonly case: "text"; readonly value: string};

/** Returns a field's tag and length, with one character for each byte. */
function encodeHeader(tag: number, length: number): string {
    let header = String.fromCharCode(tag);
    for (; length >= 128; length >>>= 7) header += String.fromCharCode((length & 127) | 128);
    return header + String.fromCharCode(length);
}

const shortHeaders = new Array<string | undefined>((VALUE_TAGS.json + 1) << 8); // by tag and length

/** Like encodeHeader(), but caches the headers of short fields. */
function headerOf(tag: number, length: number): string {
    return length < 256 ? (shortHeaders[(tag << 8) | length] ??= encodeHeader(tag, length)) : encodeHeader(tag, length);
}

/** The encoded items of a batch, which are either all keys or all DictItems. Callers may change their data after adding
 *  it. */
export class BatchItems {
    private buffer = Buffer.alloc(0);
    /** The last bytes, which are not in the buffer yet, as a Latin-1 string. Joining strings is much faster than
     *  copying each one. */
    private pending = "";
    private length = 0; // including the pending bytes
    private readonly starts = [0]; // offset of each item, and of the end
    private readonly keyStarts: number[] = [];
    private readonly keyEnds: number[] = [];
    /** The long values, by index. Of these items, the buffer has only the key. */
    readonly longValues = new Map<number, Value["value"]>();

    get count(): number {
        return this.keyStarts.length;
    }

    /** A buffer that starts with all items. */
    private get data(): Buffer {
        if (this.pending.length > 0) this.flush(0);
        return this.buffer;
    }

    /** Moves the pending bytes to the buffer, and makes space for `extraBytes` after them. */
    private flush(extraBytes: number): void {
        const {buffer, pending, length} = this,
            at = length - pending.length;
        if (length + extraBytes > buffer.length) {
            this.buffer = Buffer.allocUnsafe(length + extraBytes + Math.min(3 * buffer.length, GROWTH_MAX));
            buffer.copy(this.buffer, 0, 0, at);
        }
        this.buffer.write(pending, at, "latin1");
        this.pending = "";
    }

    /** Appends bytes, or a string with one character for each byte. */
    private append(content: Content): void {
        if (typeof content === "string") {
            this.pending += content;
        } else {
            this.flush(content.length);
            this.buffer.set(content, this.length);
        }
        this.length += content.length;
    }

    private appendKey(key: Content): void {
        this.keyStarts.push(this.length);
        this.append(key);
        this.keyEnds.push(this.length);
    }

    private endItem(): void {
        this.starts.push(this.length);
        if (this.pending.length > PENDING_MAX) this.flush(0);
    }

    addKey(key: Content): void {
        this.append(headerOf(ITEM_TAG, key.length));
        this.appendKey(key);
        this.endItem();
    }

    addItem(key: Content, value: ItemValue): void {
        const isNumber = value.case === "integer" || value.case === "real",
            content = isNumber ? encodeNumber(value.value) : contentOf(value)!;
        if (content.length > SHORT_BYTES_MAX) {
            const kind = value.case as "text" | "json";
            this.longValues.set(
                this.count,
                typeof content === "string" ? new AsciiValue(kind, content) : {case: kind, value: copyBytes(content)},
            );
            this.addKey(key);
            return;
        }
        const tag = VALUE_TAGS[value.case as keyof typeof VALUE_TAGS],
            typeHeader = isNumber ? String.fromCharCode(tag) : headerOf(tag, content.length);
        const keyHeader = headerOf(KEY_TAG, key.length),
            valueHeader = headerOf(VALUE_TAG, typeHeader.length + content.length) + typeHeader;
        this.append(
            headerOf(ITEM_TAG, keyHeader.length + key.length + valueHeader.length + content.length) + keyHeader,
        );
        this.appendKey(key);
        this.append(valueHeader);
        this.append(content);
        this.endItem();
    }

    /** Returns the encoded length of an item. */
    bytesOf(index: number): number {
        const longBytes = this.longValues.size > 0 ? (contentOf(this.longValues.get(index))?.length ?? 0) : 0;
        return this.starts[index + 1]! - this.starts[index]! + longBytes;
    }

    keyOf(index: number): Uint8Array {
        return this.data.subarray(this.keyStarts[index], this.keyEnds[index]);
    }

    hashOf(index: number): number {
        return crc32(this.data, this.keyStarts[index], this.keyEnds[index]);
    }

    /** Returns the value of an item that was added with addItem(). */
    valueAt(index: number): Value {
        const long = this.longValues.get(index);
        if (long) return {$typeName: "mcomp.v1.Value", value: long};
        const reader = new Unpacker(this.data, this.keyEnds[index]!, this.starts[index + 1]!);
        reader.next();
        return fromBinary(ValueSchema, reader.bytes());
    }

    /** Returns the encoding of these items, in this order. None may have a long value. */
    select(indexes: readonly number[]): Uint8Array[] {
        const {data, starts} = this,
            selected: Uint8Array[] = [];
        for (let i = 0, first = indexes[0]!; i < indexes.length; i++) {
            const index = indexes[i]!;
            if (indexes[i + 1] === index + 1) continue;
            selected.push(data.subarray(starts[first], starts[index + 1]));
            first = indexes[i + 1]!;
        }
        return selected;
    }
}

/** Encodes a bigint as sint64, and a number as double. */
function encodeNumber(value: bigint | number): Uint8Array {
    const bytes = Buffer.allocUnsafe(10);
    if (typeof value === "number") return bytes.subarray(0, bytes.writeDoubleLE(value));
    let length = 0,
        rest = (value << 1n) ^ (value >> 63n);
    for (; rest >= 128n; rest >>= 7n) bytes[length++] = Number(rest & 127n) | 128;
    bytes[length++] = Number(rest);
    return bytes.subarray(0, length);
}

/** Encodes a batch request up to its items, which must follow with `itemBytes` bytes. The result is valid until the
 *  next frame is encoded. */
export function encodeBatchHead(
    id: number,
    timeoutMs: number,
    kind: BatchKind,
    part: Part,
    expireMs: bigint,
    itemBytes: number,
): Uint8Array {
    packer.begin();
    const {end} = packer;
    packer.word(3, expireMs);
    packPart(part);
    packer.message(BATCH_FIELDS[kind], end, itemBytes);
    return packHeader(id, timeoutMs, 0n, itemBytes);
}

// ---- responses ----

/** A DictGetManyResult whose entries are still encoded, in `encoded`. */
interface EncodedEntries extends DictGetManyResult {
    readonly encoded?: Buffer;
}

/** Wraps an encoded DictGetManyResult for decodeValues(), which must run before the memory of `message` is reused.
 *  The result's `entries` is empty. */
export function deferEntries(message: Uint8Array): DictGetManyResult {
    const encoded = asBuffer(message);
    const result: EncodedEntries = {$typeName: "mcomp.v1.DictGetManyResult", entries: [], encoded};
    return result;
}

/** Converts stored values to those that the caller gets. */
export interface ValueDecoder {
    /** Decodes the content in bytes [start, end) of `data`. */
    content(type: "text" | "json", data: Buffer, start: number, end: number): unknown;
    message(value: Value | undefined): unknown;
}

/** Decodes the value of the entry in the reader's current field. Returns undefined if the key is missing. Errors:
 *  UnsupportedEncoding. */
function decodeEntryValue(reader: Unpacker, source: {data: Buffer; copy?: Buffer}, decoder: ValueDecoder): unknown {
    const entry = reader.message();
    if (!entry.next()) return undefined;
    const value = entry.is(2) ? entry.message() : undefined;
    if (!value?.next()) throw unsupported;
    if (value.is(3)) {
        const zigzag = value.number();
        return zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2;
    }
    if (value.is(1)) return (source.copy ??= copyBytes(source.data)).subarray(value.fieldStart, value.fieldEnd);
    const type = value.is(2) ? "text" : value.is(5) ? "json" : undefined;
    if (!type) throw unsupported;
    return decoder.content(type, source.data, value.fieldStart, value.fieldEnd);
}

function decodeOrEmpty(encoded: Buffer): DictGetManyResult {
    try {
        return fromBinary(DictGetManyResultSchema, encoded);
    } catch {
        return create(DictGetManyResultSchema);
    }
}

/** Like decodeValues(), but returns entries that own their memory. That of a missing key has version 0. */
export function decodeEntries(result: EncodedEntries): DictGetManyResult["entries"] {
    return (result.encoded ? decodeOrEmpty(copyBytes(result.encoded)) : result).entries;
}

/** Returns the value of each entry, or undefined for a missing key. Returns an empty array if the message is
 *  malformed. */
export function decodeValues(result: EncodedEntries, decoder: ValueDecoder): unknown[] {
    const {encoded} = result,
        values: unknown[] = [];
    if (!encoded)
        return result.entries.map(({version, value}) => (version === 0n ? undefined : decoder.message(value)));
    try {
        for (const reader = new Unpacker(encoded, 0, encoded.length), source = {data: encoded}; reader.next();) {
            if (reader.is(1)) values.push(decodeEntryValue(reader, source, decoder));
        }
        return values;
    } catch {
        // reals, integers beyond 2^52 and unusual field orders need the generated code
        return decodeValues(decodeOrEmpty(encoded), decoder);
    }
}
