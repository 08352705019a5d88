// SPDX-License-Identifier: Apache-2.0
// Writes a snapshot file from chunks downloaded from the nodes. See docs/reference/snapshot-format.md.
import {create, type MessageInitShape, toBinary} from "@bufbuild/protobuf";
import {BinaryWriter} from "@bufbuild/protobuf/wire";
import {type FileHandle, open, rename, rm} from "node:fs/promises";
import {dirname} from "node:path";
import {crc32c} from "../base/crc32c.js";
import {McompError} from "../base/errors.js";
import {type Chunk, type Header, RecordSchema} from "../gen/snapshot_pb.js";
import {BLOCK_MAX, countBits, END, FORMAT, HEAD_BYTES, MAGIC, TRAILER_BYTES} from "./snapshot.js";

interface IndexBlock {
    readonly node: number;
    readonly address: bigint[];
    readonly offset: bigint[];
    readonly crc32c: number[];
}

function encodeRecord(kind: MessageInitShape<typeof RecordSchema>["kind"]): Uint8Array {
    return new BinaryWriter().bytes(toBinary(RecordSchema, create(RecordSchema, {kind}))).finish();
}

/** Returns the file's magic and header record, padded to HEAD_BYTES. */
function encodeFileHeader(header: Header): Buffer {
    const available = HEAD_BYTES - MAGIC.length,
        record = (padding: number) =>
            encodeRecord({case: "header", value: {...header, formatVersion: FORMAT, padding: new Uint8Array(padding)}});
    let padding = available - record(0).length - 8;
    while (record(padding).length < available) padding++;
    return Buffer.concat([Buffer.from(MAGIC), record(padding)]);
}

/** Syncs a directory, so that a rename in it survives a power failure. */
async function syncDirectory(path: string): Promise<void> {
    const ignore =
        (...codes: string[]) =>
        (error: unknown) => {
            if (!codes.includes((error as NodeJS.ErrnoException).code ?? "")) throw error;
            return undefined;
        };
    // the directory may be writable but not readable
    const directory = await open(path, "r").catch(ignore("EACCES", "EPERM"));
    try {
        await directory?.sync().catch(ignore("EINVAL", "EPERM")); // unsupported by the file system, or on Windows
    } finally {
        await directory?.close();
    }
}

/** Writes to a temporary file, which commit() renames to its final name. */
export class SnapshotWriter {
    private at = HEAD_BYTES;
    private parts: Uint8Array[] = []; // buffered output
    private readonly blocks: {first: bigint; last: bigint; offset: bigint; crc32c: number}[] = [];
    private readonly openBlocks = new Map<number, IndexBlock>(); // each node's partly filled index block
    private chunks = 0n;
    private pages = 0n;
    private isCommitted = false;

    private constructor(
        private readonly path: string,
        private readonly tempPath: string,
        private readonly handle: FileHandle,
        private readonly header: Header,
        private readonly blockChunks: number,
    ) {}

    /** Creates the temporary file. `blockChunks` is the number of chunks in a full index block. */
    static async create(path: string, header: Header, blockChunks = BLOCK_MAX): Promise<SnapshotWriter> {
        const tempPath = `${path}.${process.pid}.tmp`;
        return new SnapshotWriter(path, tempPath, await open(tempPath, "w", 0o600), header, blockChunks);
    }

    private put(part: Uint8Array): void {
        this.parts.push(part);
        this.at += part.length;
    }

    private async write(at: number, data: Uint8Array): Promise<void> {
        for (let done = 0; done < data.length;)
            done += (await this.handle.write(data, done, data.length - done, at + done)).bytesWritten;
    }

    private async flush(): Promise<void> {
        const data = Buffer.concat(this.parts);
        this.parts = [];
        await this.write(this.at - data.length, data);
    }

    /** Appends chunks as they are stored in the node's file. They must be in address order. */
    async add(chunks: readonly Chunk[]): Promise<void> {
        for (const chunk of chunks) {
            const node = Number(chunk.address / this.header.segmentSize),
                block = this.openBlocks.getOrInsert(node, {node, address: [], offset: [], crc32c: []});
            block.address.push(chunk.address);
            block.offset.push(BigInt(this.at));
            block.crc32c.push(chunk.crc32c);
            this.put(encodeRecord({case: "chunk", value: chunk}));
            this.chunks++;
            this.pages += BigInt(countBits(chunk.pages));
            if (block.address.length === this.blockChunks) this.endBlock(block);
        }
        await this.flush();
    }

    private endBlock(block: IndexBlock): void {
        const record = encodeRecord({case: "indexBlock", value: block}),
            {address} = block;
        this.openBlocks.delete(block.node);
        this.blocks.push({
            first: address[0]!,
            last: address[address.length - 1]!,
            offset: BigInt(this.at),
            crc32c: crc32c(record),
        });
        this.put(record);
    }

    /** Writes the index, trailer and header, then syncs and renames the file. Call it after all chunks have been
     *  added. */
    async commit(): Promise<void> {
        const {header, blocks, handle} = this;
        if (this.pages !== header.pagesStored)
            throw new McompError({
                status: "DATA_LOSS",
                text: `${this.pages} pages came, and the file has ${header.pagesStored}`,
            });
        for (const block of [...this.openBlocks.values()].sort((a, b) => a.node - b.node)) this.endBlock(block);
        blocks.sort((a, b) => (a.first < b.first ? -1 : 1));
        const index = encodeRecord({
            case: "index",
            value: {
                firstAddress: blocks.map((block) => block.first),
                lastAddress: blocks.map((block) => block.last),
                offset: blocks.map((block) => block.offset),
                crc32c: blocks.map((block) => block.crc32c),
                chunks: this.chunks,
            },
        });
        const fileHeader = encodeFileHeader(header),
            trailer = Buffer.alloc(TRAILER_BYTES),
            indexAt = this.at;
        trailer.write(END, "latin1");
        trailer.writeUInt32LE(FORMAT, 8);
        trailer.writeUInt32LE(crc32c(fileHeader), 12);
        trailer.writeBigUInt64LE(BigInt(indexAt), 16);
        trailer.writeBigUInt64LE(BigInt(index.length), 24);
        trailer.writeUInt32LE(crc32c(index), 32);
        trailer.writeUInt32LE(header.nodes, 36);
        trailer.writeBigUInt64LE(BigInt(indexAt + index.length + TRAILER_BYTES), 40);
        trailer.writeBigUInt64LE(header.segmentSize, 48);
        trailer.writeUInt32LE(crc32c(trailer.subarray(0, 60)), 60);
        this.put(index);
        this.put(trailer);
        await this.flush();
        await this.write(0, fileHeader);
        await handle.sync();
        await handle.close();
        await rename(this.tempPath, this.path);
        this.isCommitted = true;
        await syncDirectory(dirname(this.path));
    }

    /** Deletes the temporary file, unless it was committed. */
    async discard(): Promise<void> {
        if (this.isCommitted) return;
        await this.handle.close().catch(() => {}); // the file may be closed already
        await rm(this.tempPath, {force: true});
    }
}
