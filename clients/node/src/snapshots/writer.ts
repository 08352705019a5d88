// SPDX-License-Identifier: Apache-2.0
// Writes a snapshot file from chunks that a node has: docs/snapshot-format.md.
import {create, type MessageInitShape, toBinary} from "@bufbuild/protobuf";
import {BinaryWriter} from "@bufbuild/protobuf/wire";
import {type FileHandle, open, rename, rm} from "node:fs/promises";
import {dirname} from "node:path";
import {crc32c} from "../base/crc32c.js";
import {McompError} from "../base/errors.js";
import {type Chunk, type Header, RecordSchema} from "../gen/snapshot_pb.js";
import {BLOCK_MAX, countBits, END, FORMAT, HEAD_BYTES, MAGIC, TRAILER_BYTES} from "./snapshot.js";

interface Block {
    readonly node: number;
    readonly address: bigint[];
    readonly offset: bigint[];
    readonly crc32c: number[];
}

function recordOf(kind: MessageInitShape<typeof RecordSchema>["kind"]): Uint8Array {
    return new BinaryWriter().bytes(toBinary(RecordSchema, create(RecordSchema, {kind}))).finish();
}

/** The first bytes of a file: padding makes the header fill them. */
function beginOf(header: Header): Buffer {
    const room = HEAD_BYTES - MAGIC.length, record = (padding: number) =>
        recordOf({case: "header", value: {...header, formatVersion: FORMAT, padding: new Uint8Array(padding)}});
    let padding = room - record(0).length - 8;
    while (record(padding).length < room)
        padding++;
    return Buffer.concat([Buffer.from(MAGIC), record(padding)]);
}

/** Without this, a file that was just given its name may be gone after a power cut. */
async function syncFolder(path: string): Promise<void> {
    const ignore = (...codes: string[]) => (error: unknown) => {
        if (!codes.includes((error as NodeJS.ErrnoException).code ?? ""))
            throw error;
        return undefined;
    };
    const folder = await open(path, "r").catch(ignore("EACCES", "EPERM")); // files may be put there, but the folder cannot be read
    try {
        await folder?.sync().catch(ignore("EINVAL", "EPERM")); // the file system cannot, or Windows
    } finally {
        await folder?.close();
    }
}

/** The file gets its name with the last byte. */
export class SnapshotWriter {
    private at = HEAD_BYTES;
    private parts: Uint8Array[] = []; // not written yet
    private readonly blocks: {first: bigint; last: bigint; offset: bigint; crc32c: number}[] = [];
    private readonly open = new Map<number, Block>(); // of each node the one that is not full
    private chunks = 0n;
    private pages = 0n;
    private isCommitted = false;

    private constructor(private readonly path: string, private readonly unfinished: string, private readonly handle: FileHandle,
        private readonly header: Header, private readonly blockChunks: number) {}

    /** blockChunks: of a full index block. */
    static async create(path: string, header: Header, blockChunks = BLOCK_MAX): Promise<SnapshotWriter> {
        const unfinished = `${path}.${process.pid}.tmp`;
        return new SnapshotWriter(path, unfinished, await open(unfinished, "w", 0o600), header, blockChunks);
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

    /** Chunks as they stand in the file that the node has, in the order of their addresses. */
    async add(chunks: readonly Chunk[]): Promise<void> {
        for (const chunk of chunks) {
            const node = Number(chunk.address / this.header.segmentSize), block = this.open.get(node) ?? {node, address: [], offset: [], crc32c: []};
            this.open.set(node, block);
            block.address.push(chunk.address);
            block.offset.push(BigInt(this.at));
            block.crc32c.push(chunk.crc32c);
            this.put(recordOf({case: "chunk", value: chunk}));
            this.chunks++;
            this.pages += BigInt(countBits(chunk.pages));
            if (block.address.length === this.blockChunks)
                this.endBlock(block);
        }
        await this.flush();
    }

    private endBlock(block: Block): void {
        const record = recordOf({case: "indexBlock", value: block}), {address} = block;
        this.open.delete(block.node);
        this.blocks.push({first: address[0]!, last: address[address.length - 1]!, offset: BigInt(this.at), crc32c: crc32c(record)});
        this.put(record);
    }

    /** All chunks have come. */
    async commit(): Promise<void> {
        const {header, blocks, handle} = this;
        if (this.pages !== header.pagesStored)
            throw new McompError({status: "DATA_LOSS", text: `${this.pages} pages came, and the file has ${header.pagesStored}`});
        for (const block of [...this.open.values()].sort((a, b) => a.node - b.node))
            this.endBlock(block);
        blocks.sort((a, b) => (a.first < b.first ? -1 : 1));
        const index = recordOf({case: "index", value: {firstAddress: blocks.map((one) => one.first), lastAddress: blocks.map((one) => one.last),
            offset: blocks.map((one) => one.offset), crc32c: blocks.map((one) => one.crc32c), chunks: this.chunks}});
        const begin = beginOf(header), trailer = Buffer.alloc(TRAILER_BYTES), indexAt = this.at;
        trailer.write(END, "latin1");
        trailer.writeUInt32LE(FORMAT, 8);
        trailer.writeUInt32LE(crc32c(begin), 12);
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
        await this.write(0, begin);
        await handle.sync();
        await handle.close();
        await rename(this.unfinished, this.path);
        this.isCommitted = true;
        await syncFolder(dirname(this.path));
    }

    /** Leave nothing behind, unless it was committed. */
    async discard(): Promise<void> {
        if (this.isCommitted)
            return;
        await this.handle.close().catch(() => {}); // perhaps it is
        await rm(this.unfinished, {force: true});
    }
}
