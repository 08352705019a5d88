// SPDX-License-Identifier: Apache-2.0
// A piece: one request to one node, or, as long as it waits to be sent, the bytes of a call on that node which are not yet cut into requests.
//
//     idle -> waiting --flush--> sent --answer--> owner.pieceDone(), owner.pieceFailed()
//                ^                |  \--its call ends first--> ghost --answer--> forgotten
//                +-- lost, may --+
//                     repeat
//
// A ghost keeps its id taken until the answer has come, so that a late answer is never taken for another's, and its data never lands in memory that the
// caller has back.
import type {Connection} from "./connection.js";
import {now} from "../base/context.js";
import type {Epochs} from "../base/epochs.js";
import type {Why} from "../base/errors.js";
import {encodeRange, encodeRequest, type Op} from "../wire/frame.js";
import type {Content} from "../wire/text.js";
import type {Response} from "../gen/mcomp_pb.js";
import {List, type Listed} from "../base/lists.js";

/** Ranges of one Multi, or of the items of a transaction on one node. */
export const RANGES_MAX = 1024;

export type PieceState = "idle" | "waiting" | "sent" | "ghost";

/** Whose pieces they are. */
export interface PieceOwner {
    pieceDone(piece: Piece): void;
    /** It failed for good. notDone: it is certain that nothing was done. */
    pieceFailed(piece: Piece, notDone: boolean, why: Why): void;
    /** The connection was lost with it under way. partly: the node cannot have got all of it. True: the owner has dealt with it; else it is sent again
     *  if it may be, or fails. */
    pieceLost?(piece: Piece, partly: boolean, why: Why): boolean;
    /** It has been cut in two: the first part is new. */
    pieceCut?(first: Piece): void;
}

/** A frame to be sent: the bytes of head, and then those of data, which are the caller's. */
export interface Frame {
    readonly head: Uint8Array;
    readonly data?: readonly Content[];
}

export abstract class Piece implements Listed<Piece> {
    state: PieceState = "idle";
    /** It may have been obeyed: it was sent on a connection that was lost, and waits to be sent again. */
    sentBefore = false;
    /** On the wire, while it is sent or a ghost. */
    id = 0;
    conn: Connection | undefined = undefined;
    /** When the node need not begin any more, on the clock of now(). */
    deadline = Infinity;
    next: Piece | undefined = undefined; // of those that wait
    previous: Piece | undefined = undefined;

    /** at: where its bytes begin, counted over the ranges of the call. */
    constructor(public owner: PieceOwner, public at = 0) {}

    /** Bytes of the grid that it moves. */
    abstract readonly bytes: number;
    /** May it be sent again though it may have been obeyed? */
    abstract readonly mayRepeat: boolean;
    /** A second time changes nothing more, unless others have written there meanwhile. */
    get onlyWrites(): boolean {
        return false;
    }

    /** True if RESOURCE_EXHAUSTED means that the grid or a quota is full. Otherwise it means that the node is busy, and the request is repeated. */
    get needsSpace(): boolean {
        return false;
    }

    abstract encode(id: number, timeoutMs: number): Frame;
    /** The caller's memory that it still needs is there: what is to be sent, or the place for what is read. */
    hasMemory(): boolean {
        return true;
    }

    /** Take what an answer OK brings; false: it does not fit the request. */
    abstract take(response: Response): boolean;

    /** How many of its bytes go in one request. */
    requestBytes(_maxMessage: number): number {
        return this.bytes;
    }

    /** Take over its first bytes as a piece of its own. */
    cut(_bytes: number): Piece {
        throw new Error("this piece cannot be cut");
    }
}

/** Pieces that wait, in order. */
export class Queue extends List<Piece> {
    override add(piece: Piece, inFront = false): void {
        super.add(piece, inFront);
        piece.state = "waiting";
    }

    override remove(piece: Piece): void {
        super.remove(piece);
        piece.state = "idle";
    }
}

/** A range of one node. data: the bytes to be written, or the place for those that are read. */
abstract class RangePiece extends Piece {
    bytes: number;

    /** epochs: of the region that it lies in. */
    constructor(owner: PieceOwner, public address: bigint, public data: Uint8Array, at: number, private readonly epochs?: Epochs) {
        super(owner, at);
        this.bytes = data.length;
    }

    override hasMemory(): boolean {
        return this.data.length === this.bytes; // what is taken away has no length any more
    }

    override requestBytes(maxMessage: number): number {
        return Math.min(this.bytes, maxMessage);
    }

    protected get epoch(): bigint {
        return this.epochs?.forRequest(this.conn!.node) ?? 0n;
    }

    override cut(bytes: number): Piece {
        const Kind = this.constructor as new (...args: ConstructorParameters<typeof RangePiece>) => Piece;
        const first = new Kind(this.owner, this.address, this.data.subarray(0, bytes), this.at, this.epochs);
        this.address += BigInt(bytes);
        this.data = this.data.subarray(bytes);
        this.bytes -= bytes;
        this.at += bytes;
        return first;
    }
}

export class ReadPiece extends RangePiece {
    readonly mayRepeat = true;

    encode(id: number, timeoutMs: number): Frame {
        return {head: encodeRange("read", id, timeoutMs, this.address, this.bytes, this.epoch)};
    }

    take(response: Response): boolean {
        return response.result.case === "read" && this.takeData(response.result.value.data);
    }

    takeData(data: Uint8Array): boolean {
        if (data.length !== this.bytes)
            return false;
        this.data.set(data);
        return true;
    }
}

export class WritePiece extends RangePiece {
    readonly mayRepeat = false;

    override get onlyWrites(): boolean {
        return true;
    }

    override hasMemory(): boolean {
        return this.state !== "waiting" || super.hasMemory();
    }

    encode(id: number, timeoutMs: number): Frame {
        return {head: encodeRange("write", id, timeoutMs, this.address, this.bytes, this.epoch), data: [this.data]};
    }

    take(response: Response): boolean {
        return response.result.case === "write";
    }
}

/** A range of a multi on one node. */
export interface MultiPart {
    readonly write: boolean;
    readonly address: bigint;
    readonly length: number;
    /** Bytes to be written, or the place for those that are read. */
    readonly bytes: Uint8Array;
    /** Where they begin, counted over the ranges of the call. */
    readonly at: number;
}

/** Ranges of one node. */
export class MultiPiece extends Piece {
    constructor(owner: PieceOwner, public parts: MultiPart[]) {
        super(owner);
    }

    get bytes(): number {
        return this.parts.reduce((sum, part) => sum + part.length, 0);
    }

    override hasMemory(): boolean {
        return this.parts.every((part) => part.bytes.length === part.length || (part.write && this.state !== "waiting"));
    }

    get mayRepeat(): boolean {
        return !this.parts.some((part) => part.write);
    }

    override get onlyWrites(): boolean {
        return this.parts.every((part) => part.write);
    }

    /** As many whole ranges as fit, or else as much of the first. */
    override requestBytes(maxMessage: number): number {
        let taken = 0;
        for (const [i, part] of this.parts.entries()) {
            if (i === RANGES_MAX)
                return taken;
            if (part.length > maxMessage - taken)
                return i === 0 ? maxMessage : taken;
            taken += part.length;
        }
        return taken;
    }

    override cut(bytes: number): MultiPiece {
        const first: MultiPart[] = [];
        for (let left = bytes; left > 0;) {
            const part = this.parts[0]!, here = Math.min(left, part.length), rest = part.length - here;
            first.push({...part, length: here, bytes: part.bytes.subarray(0, here)});
            if (rest === 0)
                this.parts.shift();
            else
                this.parts[0] = {...part, address: part.address + BigInt(here), length: rest, bytes: part.bytes.subarray(here), at: part.at + here};
            left -= here;
        }
        return new MultiPiece(this.owner, first);
    }

    encode(id: number, timeoutMs: number): Frame {
        const reads = this.parts.filter((part) => !part.write).map((part) => ({address: part.address, length: BigInt(part.length)}));
        const writes = this.parts.filter((part) => part.write).map((part) => ({address: part.address, data: part.bytes}));
        return {head: encodeRequest(id, timeoutMs, {case: "multi", value: {reads, writes}})};
    }

    take(response: Response): boolean {
        const reads = this.parts.filter((part) => !part.write);
        if (response.result.case !== "multi")
            return false;
        const data = response.result.value.data;
        if (data.length !== reads.length || !reads.every((part, i) => part.length === data[i]!.length))
            return false;
        reads.forEach((part, i) => part.bytes.set(data[i]!));
        return true;
    }
}

/** A request without bytes of its caller's. */
export class MessagePiece extends Piece {
    readonly mayRepeat = true;
    readonly bytes = 0;
    sentAt = 0;

    /** onResult: takes the result; false: it does not fit. epochs: of the region that it is about. */
    constructor(owner: PieceOwner, private readonly op: Op, private readonly onResult: (result: Response["result"]) => boolean,
        private readonly epochs?: Epochs) {
        super(owner);
    }

    override get needsSpace(): boolean {
        return this.op?.case === "createRegion" || this.op?.case === "growRegion";
    }

    encode(id: number, timeoutMs: number): Frame {
        this.sentAt = now();
        return {head: encodeRequest(id, timeoutMs, this.op, this.epochs?.forRequest(this.conn!.node))};
    }

    take(response: Response): boolean {
        return this.onResult(response.result);
    }
}
