// SPDX-License-Identifier: Apache-2.0
// Snapshot files, from their description: docs/reference/snapshot-format.md.
import {fromBinary} from "@bufbuild/protobuf";
import {type FileHandle, open} from "node:fs/promises";
import {zstdDecompressSync} from "node:zlib";
import {crc32c} from "../base/crc32c.js";
import {McompError} from "../base/errors.js";
import {getVarint} from "../wire/frame.js";
import {type Chunk, Compression, type Header, type Index, type IndexBlock, type Record as FileRecord, RecordSchema} from "../gen/snapshot_pb.js";
import {withJSON} from "../base/json.js";
import {checkRange, type Integer, type Shape, toBigInt, toLength} from "../base/split.js";

/** What a snapshot file says of itself: message Header of snapshot.proto. */
export type SnapshotHeader = Omit<Header, "$typeName" | "$unknown" | "padding">;

export const MAGIC = "MCSNAP1\n", END = "MCSEND1\n", FORMAT = 1;
export const HEAD_BYTES = 4096, TRAILER_BYTES = 64, BLOCK_MAX = 1024;
export const PAGE = 4096;
const WINDOW = 262144;
const RECORD_MAX = WINDOW + 128, FIRST_READ = 8192;

export function headerOf({$typeName: _name, $unknown: _rest, padding: _padding, ...fields}: Header): SnapshotHeader {
    return withJSON(fields);
}

/** A part of the file in which damage can show. */
type Part = "magic" | "version" | "trailer" | "header" | "index" | "block" | "chunk";
type Kind = Extract<FileRecord["kind"], {case: string}>;
type Values = {[Each in Kind as Each["case"]]: Each["value"]};

/** The pages of a window that are not all zero. */
interface Window {
    readonly pages: bigint;
    readonly data: Uint8Array;
}

/** A snapshot file: what the whole grid held at one instant. Needs no grid. All that is read is checked, from the trailer down.
 *
 *  ```ts
 *  const file = await SnapshotFile.open("snapshots/demo-00000100-20260101T000000Z.mcsnap");
 *  const bytes = await file.read(4096n, 16);
 *  await file.close();
 *  ``` */
export class SnapshotFile implements Shape {
    /** What the file says of itself. */
    readonly header: SnapshotHeader;
    /** k: bytes of each node. */
    readonly segmentSize: bigint;
    /** Bytes of the whole array, k·N. */
    readonly size: bigint;
    /** @internal Bytes of the initial nodes. The region directory ends at this address. */
    readonly initialSize: bigint;
    /** Tells this file from others. */
    readonly identity: bigint;
    private readonly indexOffset: number;
    private lastBlock: {readonly offset: number; readonly block: IndexBlock} | undefined;
    private lastWindow: {readonly start: bigint; readonly window: Window | undefined} | undefined;

    private constructor(private readonly file: RecordFile, header: Header, private readonly index: Index,
        {headCrc, indexCrc, indexOffset}: {headCrc: number; indexCrc: number; indexOffset: number}) {
        this.header = headerOf(header);
        this.segmentSize = header.segmentSize;
        this.size = header.segmentSize * BigInt(header.nodes);
        this.initialSize = header.segmentSize * BigInt(header.initialNodes || header.nodes);
        this.identity = BigInt(headCrc) << 32n | BigInt(indexCrc);
        this.indexOffset = indexOffset;
    }

    /** Open a file, and check its trailer, header and index.
     *  Errors: McompError DATA_LOSS, which says which part is damaged; that of Node's `open()` when it cannot be opened. */
    static async open(path: string): Promise<SnapshotFile> {
        const handle = await open(path, "r");
        try {
            const {size} = await handle.stat(), file = new RecordFile(path, handle, size), head = await file.bytes(0, HEAD_BYTES);
            if (head.toString("latin1", 0, 8) !== MAGIC)
                throw file.damaged("magic", 0, "it does not begin like a snapshot file");
            const trailer = await file.readTrailer(), {indexOffset, indexBytes, segmentSize, nodes} = trailer;
            if (crc32c(head) !== trailer.headCrc)
                throw file.damaged("header", 0, "the checksum of the first 4096 bytes is wrong");
            const header = file.decode("header", 8, head.subarray(8), "header");
            if (header.formatVersion !== FORMAT)
                throw file.damaged("version", 8, `format ${header.formatVersion} is not known to this version, which reads format ${FORMAT}`);
            if (header.segmentSize !== segmentSize || header.nodes !== nodes || header.pageBytes !== PAGE || header.chunkBytes !== WINDOW
                || nodes < 1 || nodes > 256 || header.initialNodes > nodes || segmentSize === 0n || segmentSize % BigInt(PAGE) !== 0n
                || segmentSize * BigInt(nodes) >= 1n << 63n)
                throw file.damaged("header", 8, "its numbers are impossible, or differ from those of the trailer");
            const raw = await file.bytes(indexOffset, indexBytes);
            if (crc32c(raw) !== trailer.indexCrc)
                throw file.damaged("index", indexOffset, "its checksum is wrong");
            const index = file.decode("index", indexOffset, raw, "index");
            if (!isSound(index, segmentSize * BigInt(nodes), indexOffset))
                throw file.damaged("index", indexOffset, "its lists do not agree with each other and with the file");
            return new SnapshotFile(file, header, index, trailer);
        } catch (error) {
            await handle.close();
            throw error;
        }
    }

    /** Close the file. Nothing may be read any more. */
    close(): Promise<void> {
        return this.file.handle.close();
    }

    /** For `await using`: {@link close}. */
    [Symbol.asyncDispose](): Promise<void> {
        return this.close();
    }

    /** The bytes that the grid held at [address, address + length).
     *  Errors: McompError OUT_OF_RANGE; DATA_LOSS when a part is damaged that is needed. */
    async read(address: Integer, length: Integer): Promise<Buffer> {
        const from = toBigInt(address, "address"), bytes = toLength(length);
        checkRange(this, from, bytes);
        const target = Buffer.alloc(bytes);
        for (let done = 0; done < bytes;) {
            const at = from + BigInt(done), inNode = at % this.segmentSize, skip = Number(inNode % BigInt(WINDOW)), start = at - BigInt(skip);
            const here = Math.min(this.windowBytes(start) - skip, bytes - done);
            copyPages(await this.readWindow(start), skip, target.subarray(done, done + here));
            done += here;
        }
        return target;
    }

    /** Read and check all of the file. Errors: McompError DATA_LOSS at the first damage; `mcomp snapshot verify` tells of all, and what is lost. */
    async verify(): Promise<void> {
        let chunks = 0n;
        for await (const _window of this.windows(0n, this.size))
            chunks++;
        if (chunks !== this.index.chunks)
            throw this.file.damaged("index", this.indexOffset, `the file has ${chunks} chunks, and should have ${this.index.chunks}`);
    }

    /** @internal The windows with bytes of [from, to) that are not all zero, in order of addresses. */
    async *windows(from: bigint, to: bigint): AsyncGenerator<Window & {readonly address: bigint}> {
        const {firstAddress, offset} = this.index;
        for (let i = Math.max(0, findLast(firstAddress, from)); i < firstAddress.length && firstAddress[i]! < to; i++) {
            const block = await this.readBlock(i);
            for (let j = Math.max(0, findLast(block.address, from)); j < block.address.length && block.address[j]! < to; j++) {
                const address = block.address[j]!;
                if (address % this.segmentSize % BigInt(WINDOW) !== 0n)
                    throw this.file.damaged("block", Number(offset[i]!), `no window begins at 0x${address.toString(16)}`);
                yield {address, ...await this.readChunk(block, j)};
            }
        }
    }

    /** The last window of a node may be shorter. */
    private windowBytes(start: bigint): number {
        const left = this.segmentSize - start % this.segmentSize;
        return left < BigInt(WINDOW) ? Number(left) : WINDOW;
    }

    private async readWindow(start: bigint): Promise<Window | undefined> {
        if (this.lastWindow?.start === start)
            return this.lastWindow.window;
        const {firstAddress, lastAddress} = this.index, i = findLast(firstAddress, start);
        const block = i >= 0 && start <= lastAddress[i]! ? await this.readBlock(i) : undefined, j = block ? findLast(block.address, start) : -1;
        const window = block && block.address[j] === start ? await this.readChunk(block, j) : undefined;
        this.lastWindow = {start, window};
        return window;
    }

    private async readBlock(i: number): Promise<IndexBlock> {
        const {file, index} = this, offset = Number(index.offset[i]!);
        if (this.lastBlock?.offset === offset)
            return this.lastBlock.block;
        const raw = await file.record("block", offset);
        if (crc32c(raw) !== index.crc32c[i])
            throw file.damaged("block", offset, "its checksum is wrong");
        const block = file.decode("block", offset, raw, "indexBlock"), {address, crc32c: sums, offset: offsets} = block, count = address.length;
        if (count < 1 || count > BLOCK_MAX || offsets.length !== count || sums.length !== count || !isAscending(address)
            || !areInside(offsets, this.indexOffset) || address[0] !== index.firstAddress[i] || address[count - 1] !== index.lastAddress[i])
            throw file.damaged("block", offset, "its lists do not agree with each other and with the index");
        this.lastBlock = {offset, block};
        return block;
    }

    private async readChunk(block: IndexBlock, i: number): Promise<Window> {
        const offset = Number(block.offset[i]!), address = block.address[i]!, fail = (text: string) => this.file.damaged("chunk", offset, text);
        const chunk = this.file.decode("chunk", offset, await this.file.record("chunk", offset), "chunk");
        if (chunk.address !== address || chunk.crc32c !== block.crc32c[i])
            throw fail(`it is not the chunk of address 0x${address.toString(16)} that its index block means`);
        if (chunk.pages === 0n || chunk.pages >> BigInt(this.windowBytes(address) / PAGE) !== 0n)
            throw fail("it has no page, or pages that its window does not have");
        const data = unpack(chunk), front = Buffer.alloc(16);
        if (typeof data === "string")
            throw fail(data);
        front.writeBigUInt64LE(chunk.address, 0);
        front.writeBigUInt64LE(chunk.pages, 8);
        if (crc32c(data, crc32c(front)) !== chunk.crc32c)
            throw fail("its checksum is wrong");
        return {pages: chunk.pages, data};
    }
}

/** The file as bytes and records, and who says what is wrong with it. */
class RecordFile {
    constructor(private readonly path: string, readonly handle: FileHandle, private readonly size: number) {}

    damaged(part: Part, offset: number, text: string): McompError {
        return new McompError({status: "DATA_LOSS", text: `${this.path}: ${part} at byte ${offset}: ${text}`});
    }

    /** As many as there are. */
    async bytes(offset: number, length: number): Promise<Buffer> {
        const buffer = Buffer.allocUnsafe(Math.max(0, Math.min(length, this.size - offset)));
        let done = 0;
        for (let taken = -1; done < buffer.length && taken !== 0; done += taken)
            taken = (await this.handle.read(buffer, done, buffer.length - done, offset + done)).bytesRead;
        return buffer.subarray(0, done);
    }

    async readTrailer() {
        const at = this.size - TRAILER_BYTES, raw = at < HEAD_BYTES ? Buffer.alloc(0) : await this.bytes(at, TRAILER_BYTES);
        if (raw.toString("latin1", 0, 8) !== END || crc32c(raw.subarray(0, 60)) !== raw.readUInt32LE(60))
            throw this.damaged("trailer", Math.max(0, at), "the file does not end with a valid one: it was truncated, or its end is damaged");
        const version = raw.readUInt32LE(8), indexOffset = raw.readBigUInt64LE(16), indexBytes = raw.readBigUInt64LE(24);
        if (version !== FORMAT)
            throw this.damaged("version", at + 8, `format ${version} is not known to this version, which reads format ${FORMAT}`);
        if (raw.readBigUInt64LE(40) !== BigInt(this.size) || indexOffset < BigInt(HEAD_BYTES) || indexOffset + indexBytes !== BigInt(at))
            throw this.damaged("trailer", at, "it is not that of a file of this length");
        return {indexOffset: Number(indexOffset), indexBytes: Number(indexBytes), indexCrc: raw.readUInt32LE(32), headCrc: raw.readUInt32LE(12),
            nodes: raw.readUInt32LE(36), segmentSize: raw.readBigUInt64LE(48)};
    }

    /** The record at an offset, its length included. */
    async record(part: Part, offset: number): Promise<Buffer> {
        const begin = await this.bytes(offset, FIRST_READ), {value, end} = getVarint(begin, 0, begin.length);
        if (value < 0 || value > RECORD_MAX || offset + end + value > this.size)
            throw this.damaged(part, offset, "its length is invalid");
        return end + value <= begin.length ? begin.subarray(0, end + value) : this.bytes(offset, end + value);
    }

    /** What a record holds that fills raw, and must be of this kind. */
    decode<Case extends keyof Values>(part: Part, offset: number, raw: Buffer, wanted: Case): Values[Case] {
        const {value, end} = getVarint(raw, 0, raw.length);
        let kind: FileRecord["kind"] = {case: undefined};
        try {
            if (value >= 0 && end + value === raw.length)
                ({kind} = fromBinary(RecordSchema, raw.subarray(end)));
        } catch {
            // it is no such message
        }
        if (kind.case !== wanted)
            throw this.damaged(part, offset, "there is no record of this kind");
        return kind.value as Values[Case];
    }
}

function isAscending(addresses: readonly bigint[]): boolean {
    return addresses.every((address, i) => i === 0 || address > addresses[i - 1]!);
}

function isSound({offset, crc32c: sums, firstAddress, lastAddress}: Index, size: bigint, end: number): boolean {
    return [sums, firstAddress, lastAddress].every((list) => list.length === offset.length)
        && isAscending(firstAddress.flatMap((first, i) => (first === lastAddress[i] ? [first] : [first, lastAddress[i]!])))
        && lastAddress.every((last) => last < size) && areInside(offset, end);
}

/** All records stand between the header and the index. */
function areInside(offsets: readonly bigint[], end: number): boolean {
    return offsets.every((offset) => offset >= BigInt(HEAD_BYTES) && offset < BigInt(end));
}

/** Index of the last address that is not above the wanted one; -1: all are. */
function findLast(addresses: readonly bigint[], wanted: bigint): number {
    let low = 0, high = addresses.length;
    while (low < high) {
        const middle = (low + high) >> 1;
        if (addresses[middle]! <= wanted)
            low = middle + 1;
        else
            high = middle;
    }
    return low - 1;
}

export function countBits(value: bigint): number {
    let bits = 0;
    for (; value > 0n; value &= value - 1n)
        bits++;
    return bits;
}

/** The stored pages of a chunk, or what is wrong with them. */
function unpack({compression, data, dataCrc32c, pages}: Chunk): Uint8Array | string {
    const bytes = countBits(pages) * PAGE;
    if (compression === Compression.NONE)
        return data.length === bytes ? data : `it has ${data.length} bytes in place of ${bytes}`;
    if (compression !== Compression.ZSTD)
        return `compression ${compression} is not known`;
    if (crc32c(data) !== dataCrc32c)
        return "the checksum of its compressed data is wrong";
    try {
        const unpacked = zstdDecompressSync(data, {maxOutputLength: bytes});
        return unpacked.length === bytes ? unpacked : `its data unpacks to ${unpacked.length} bytes in place of ${bytes}`;
    } catch (error) {
        return `its data cannot be unpacked: ${(error as Error).message}`;
    }
}

/** Bytes of a window from `skip` on to target, which is zero. */
function copyPages(window: Window | undefined, skip: number, target: Uint8Array): void {
    for (let done = 0; window && done < target.length;) {
        const at = skip + done, inside = at % PAGE, here = Math.min(PAGE - inside, target.length - done), bit = 1n << BigInt((at - inside) / PAGE);
        if (window.pages & bit) {
            const from = countBits(window.pages & (bit - 1n)) * PAGE + inside;
            target.set(window.data.subarray(from, from + here), done);
        }
        done += here;
    }
}
