// SPDX-License-Identifier: Apache-2.0
// A transaction's items, cut by node, and what the nodes' answers bring to them.
import type {MessageInitShape} from "@bufbuild/protobuf";
import type {Context} from "../base/context.js";
import {McompError, MEMORY_GONE, type Outcome, type RangeOutcome} from "../base/errors.js";
import type {ItemsSchema, TransactionResult} from "../gen/mcomp_pb.js";
import type {TxnId} from "../wire/packer.js";
import {append} from "../base/lists.js";
import {readUint64} from "../wire/packer.js";
import {RANGES_MAX} from "../conn/piece.js";
import {allWith} from "../base/ranges.js";
import {bytesOf, findOverlap, nodeOf, splitRange, WORD_BYTES} from "../base/split.js";

/** What became of one compare of a transaction. `unknown`: another one failed before its node said anything about this one. */
export interface CompareResult {
    readonly result: "held" | "differed" | "unknown";
    /** The bytes that were there, if it differed and the node told them: it does of compares of at most 64 bytes on one node, as a rule. */
    readonly found: Buffer | undefined;
}

interface Range {
    readonly address: bigint;
    readonly length: number;
}

/** What a transaction consists of, each kind in the order of the calls. */
export interface Items {
    readonly compares: readonly (Range & {readonly expected: Uint8Array})[];
    readonly reads: readonly Range[];
    readonly writes: readonly (Range & {readonly data: Uint8Array})[];
    readonly adds: readonly (Range & {readonly delta: bigint})[];
}

/** A part of an item, on one node. */
interface Part extends Range {
    /** Number of the item among those of its kind. */
    readonly number: number;
}

const NONE: readonly never[] = [];

/** The parts on one node. Those of compares, writes and adds are sent as they are. */
export class Share {
    readonly compares: (Part & {readonly expected: Uint8Array})[] = [];
    /** offset: bytes from the beginning of the item. */
    readonly reads: (Part & {readonly offset: number})[] = [];
    readonly writes: (Range & {readonly data: Uint8Array})[] = [];
    adds: (Part & {readonly delta: bigint})[] = [];
    /** Bytes that stand for what steps change: two that change the same have the same. */
    readonly touched: readonly Range[] = NONE;
    bytes = 0;

    constructor(readonly node: number) {}

    get ranges(): number {
        return this.compares.length + this.reads.length + this.writes.length + this.adds.length;
    }

    /** The caller waits for something that the node tells when it commits. */
    get hasAnswer(): boolean {
        return this.reads.length + this.adds.length > 0;
    }

    /** Of what is read, and of the values before additions. */
    get answerBytes(): number {
        return this.reads.reduce((sum, part) => sum + part.length, 0) + this.adds.length * WORD_BYTES;
    }
}

/** What is known of a compare: it holds when all of its parts do. */
interface Verdict {
    readonly parts: number;
    partsLeft: number;
    result: CompareResult["result"];
    found: Buffer | undefined;
}

/** What a run carries out. */
export abstract class Work {
    /** The request of a transaction on one node. */
    readonly request: "execute" | "executeSteps" = "execute";
    /** Called if it is committed after the call has ended with an error. */
    readonly onLate: (() => void) | undefined = undefined;
    /** Called whenever it is sent to its only node. */
    readonly onSend: ((name: TxnId) => void) | undefined = undefined;
    abstract readonly shares: readonly Share[];

    /** The request for a vote on a share. */
    prepare(_share: Share): "prepare" | "prepareSteps" {
        return "prepare";
    }

    /** What it changes, with one outcome. */
    abstract changes(outcome: Outcome): RangeOutcome[];
    /** What is to be sent to a node. */
    abstract message(share: Share): MessageInitShape<typeof ItemsSchema>;
    /** A node says PREPARED or COMMITTED. False: its data does not fit. */
    abstract takeData(share: Share, result: TransactionResult): boolean;
    /** A node refuses it, and says which compares found other bytes, or which step it refuses. False: that is invalid. */
    abstract takeFailed(share: Share, result: TransactionResult): boolean;

    /** What earlier attempts brought is of no interest. */
    forget(): void {}

    compares(): CompareResult[] {
        return [];
    }
}

export class Plan extends Work {
    /** In order of nodes. */
    override shares: Share[] = [];
    /** Filled when it is committed. */
    readonly reads: Buffer[] = [];
    readonly befores: bigint[];
    /** The writes and the adds. */
    private readonly changed: readonly Range[];
    private readonly verdicts: Verdict[] = [];

    /** The bytes must never change, since they may be sent again. The word of an add lies on one node. Errors: McompError INVALID_ARGUMENT: writes or adds
     *  overlap, a node's share is too large, or the memory of an item was taken away. */
    constructor({compares = NONE, reads = NONE, writes = NONE, adds = NONE}: Partial<Items>, context: Context) {
        super();
        this.befores = adds.map(() => 0n);
        this.changed = writes.length === 0 ? adds.slice() : [...writes, ...adds];
        for (const item of compares)
            this.addCompare(item, context);
        for (const item of reads)
            this.addRead(item, context);
        for (const item of writes)
            this.addWrite(item, context);
        adds.forEach((item, number) => this.addAdd(item, number, context));
        this.check(context.config.maxMessage, compares.some(({expected, length}) => expected.length !== length)
            || writes.some(({data, length}) => data.length !== length));
    }

    private addCompare({address, length, expected}: Items["compares"][number], context: Context): void {
        const number = this.verdicts.length, slices = splitRange(context, address, length);
        this.verdicts.push({parts: slices.length, partsLeft: slices.length, result: length === 0 ? "held" : "unknown", found: undefined});
        for (const slice of slices)
            this.shareOn(slice.node, slice.length).compares.push({number, address: slice.address, length: slice.length, expected: bytesOf(expected, slice)});
    }

    private addRead(item: Range, context: Context): void {
        const number = this.reads.push(Buffer.alloc(item.length)) - 1;
        for (const {node, address, length, offset} of splitRange(context, item.address, item.length))
            this.shareOn(node, length).reads.push({number, address, length, offset});
    }

    private addWrite(item: Items["writes"][number], context: Context): void {
        for (const slice of splitRange(context, item.address, item.length))
            this.shareOn(slice.node, slice.length).writes.push({address: slice.address, length: slice.length, data: bytesOf(item.data, slice)});
    }

    private addAdd({address, length, delta}: Items["adds"][number], number: number, context: Context): void {
        const share = this.shareOn(nodeOf(context, address), length);
        share.adds = append(share.adds, {number, address, length, delta});
    }

    /** The share of a node, which gets so many more bytes. */
    protected shareOn(node: number, bytes: number): Share {
        let at = this.shares.length;
        while (at > 0 && this.shares[at - 1]!.node >= node)
            at--;
        if (at === this.shares.length)
            this.shares = append(this.shares, this.makeShare(node));
        else if (this.shares[at]!.node !== node)
            this.shares.splice(at, 0, this.makeShare(node));
        const share = this.shares[at]!;
        share.bytes += bytes;
        return share;
    }

    protected makeShare(node: number): Share {
        return new Share(node);
    }

    private check(maxMessage: number, isMemoryGone: boolean): void {
        for (const {node, ranges, bytes} of this.shares) {
            if (ranges > RANGES_MAX)
                throw this.refuse(`the transaction has ${ranges} ranges on node ${node}; the maximum is ${RANGES_MAX}`, node);
            if (bytes > maxMessage)
                throw this.refuse(`the transaction has ${bytes} bytes on node ${node}; the maximum is ${maxMessage} (max_message)`, node);
        }
        if (isMemoryGone)
            throw new McompError({...MEMORY_GONE, ranges: this.changes("notDone")});
        const at = findOverlap(this.changed);
        if (at !== undefined)
            throw this.refuse(`two of the transaction's writes and adds overlap at 0x${at.toString(16)}`);
    }

    private refuse(text: string, node?: number): McompError {
        return new McompError({status: "INVALID_ARGUMENT", text, node, ranges: this.changes("notDone")});
    }

    /** The ranges of the writes and adds. */
    override changes(outcome: Outcome): RangeOutcome[] {
        return allWith(outcome, this.changed);
    }

    override forget(): void {
        for (const verdict of this.verdicts) {
            verdict.partsLeft = verdict.parts;
            verdict.result = verdict.parts === 0 ? "held" : "unknown";
            verdict.found = undefined;
        }
    }

    override compares(): CompareResult[] {
        return this.verdicts.map(({result, found}) => ({result, found}));
    }

    override message({compares, reads, writes, adds}: Share): MessageInitShape<typeof ItemsSchema> {
        return {compares, reads: reads.map(({address, length}) => ({address, length: BigInt(length)})), writes, adds};
    }

    override takeData(share: Share, {answer}: TransactionResult): boolean {
        if (answer.length !== share.answerBytes)
            return false;
        for (const part of share.compares) {
            const verdict = this.verdicts[part.number]!;
            if (--verdict.partsLeft === 0 && verdict.result === "unknown")
                verdict.result = "held";
        }
        let at = 0;
        for (const part of share.reads) {
            this.reads[part.number]!.set(answer.subarray(at, at + part.length), part.offset);
            at += part.length;
        }
        for (const part of share.adds) {
            this.befores[part.number] = readUint64(answer, at);
            at += WORD_BYTES;
        }
        return true;
    }

    override takeFailed(share: Share, {failedCompares, found}: TransactionResult): boolean {
        return failedCompares.every((index, i) => {
            const part = share.compares[index], bytes = found[i] ?? new Uint8Array();
            if (!part || (bytes.length > 0 && bytes.length !== part.length))
                return false;
            const verdict = this.verdicts[part.number]!;
            verdict.result = "differed";
            if (verdict.parts === 1 && bytes.length > 0)
                verdict.found = Buffer.from(bytes);
            return true;
        });
    }
}
