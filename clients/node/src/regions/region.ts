// SPDX-License-Identifier: Apache-2.0
// An open region. Epochs ensure that it accesses its memory only while it still owns it; see base/epochs.ts.
import {type Context, now} from "../base/context.js";
import {Epochs} from "../base/epochs.js";
import {fail, hasStatus, ignoreStatus, McompError} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import {checkOptions, OPTIONS} from "../base/options.js";
import {type Integer, nodeOf, splitRange, toBigInt, toLength, WORD_BYTES} from "../base/split.js";
import {type CallOptions, checkTimeout, DEADLINE, type TimedOptions} from "../conn/call.js";
import {ReadPiece, WritePiece} from "../conn/piece.js";
import {Retries} from "../conn/retries.js";
import {shareWork} from "../conn/shared_work.js";
import {checkBytes, Transaction} from "../data/transaction.js";
import type {Watch} from "../data/watch.js";
import type {Grid, SwapResult} from "../grid.js";
import type {CommitOptions} from "../txn/run.js";
import {encodeEntry, type Entry, EXTENDED_FIELDS, type RegionInfo, slotAddress} from "./directory.js";

export function infoOf(entry: Entry): RegionInfo {
    const {
        slot: _slot,
        state: _state,
        isProtected: _isProtected,
        isSuspect: _isSuspect,
        hashes: _hashes,
        placeholder: _placeholder,
        ...info
    } = entry;
    return withJSON(info);
}

/** Returns the byte ranges [from, to) of a directory entry that identify a region: id, state, flags, address and
 *  creation time. */
function identityRanges({placeholder}: Entry): (readonly [number, number])[] {
    return [
        [0, 24],
        [40, 48],
        ...(placeholder === undefined ? [] : [[EXTENDED_FIELDS.address, EXTENDED_FIELDS.length] as const]),
    ];
}

const WAIT_MAX_MS = 60000; // longest time that a node waits in one request
const WAIT_MARGIN_MS = 400; // the wait ends up to this long before the deadline, to leave time for the response

let lastNumber = 0;

/** @internal A range of the grid. */
export interface ByteRange {
    readonly address: bigint;
    readonly length: number;
}

/** Returns the options for the requests of a call, with one deadline for all. */
function startCall(options: TimedOptions, defaultMs: number): TimedOptions {
    const timeoutMs = checkTimeout(options.timeoutMs ?? defaultMs);
    const deadline = options[DEADLINE] ?? {at: now() + timeoutMs, isDefault: options.timeoutMs === undefined};
    return {timeoutMs, signal: options.signal, [DEADLINE]: deadline};
}

/** A named range of the grid. Access beyond its end fails with OUT_OF_RANGE. Once the region has been dropped, or
 *  removed by restoring an older snapshot, calls fail with NOT_FOUND and change nothing, because its memory may belong
 *  to another region. A raw {@link address} has no such protection. */
export class Region {
    readonly info: RegionInfo;
    /** @internal The nodes' epochs when the region was last verified in the directory. */
    readonly epochs = new Epochs();
    /** The region's node, if it is stored on only one. */
    private readonly onlyNode: readonly [number] | undefined;
    /** Identifies this object, once it has been verified. */
    private number = 0;

    /** @internal Use {@link Grid.region} or {@link Grid.createRegion}. */
    constructor(
        private readonly grid: Grid,
        private readonly context: Context,
        private readonly defaultMs: number,
        /** @internal The directory entry when the region was opened. */
        readonly entry: Entry,
    ) {
        const node = nodeOf(context, entry.address);
        this.info = infoOf(entry);
        this.onlyNode = node === nodeOf(context, entry.address + entry.length - 1n) ? [node] : undefined;
    }

    /** Converts an offset to a grid address, for calls that take addresses. A transaction on several regions should add
     *  a {@link Transaction.fence} for each. Errors: McompError OUT_OF_RANGE. */
    address(offset: Integer = 0n, length: Integer = 0n): bigint {
        // eslint-disable-next-line prefer-rest-params
        if (arguments.length > 0 && arguments[0] === undefined)
            throw new TypeError("an offset in a region is undefined: pass a number");
        const from = toBigInt(offset, "offset"),
            bytes = toBigInt(length, "length"),
            {info} = this;
        if (from < 0n || bytes < 0n || from + bytes > info.length)
            throw fail(
                "OUT_OF_RANGE",
                `${bytes} bytes from byte ${from} on are not within region ${info.name}, which has ${info.length} bytes`,
            );
        return info.address + from;
    }

    /** Reads `length` bytes, by default up to the end of the region. */
    async read(offset: Integer = 0n, length?: Integer, options: CallOptions = {}): Promise<Buffer> {
        checkOptions("read", options);
        const bytes = length ?? this.info.length - toBigInt(offset, "offset"),
            address = this.address(offset, bytes);
        const target = Buffer.allocUnsafe(toLength(bytes));
        await this.transfer(ReadPiece, address, target, options);
        return target;
    }

    /** Like {@link Grid.write}, at an offset in the region. */
    async write(offset: Integer, data: Uint8Array, options: CallOptions = {}): Promise<void> {
        checkOptions("write", options);
        await this.transfer(WritePiece, this.address(offset, checkBytes(data).length), data, options);
    }

    /** Like {@link Grid.fetchAdd}, at an offset in the region. */
    async fetchAdd(offset: Integer, delta: Integer, options: CallOptions = {}): Promise<bigint> {
        checkOptions("fetchAdd", options, OPTIONS.commit);
        const address = this.address(offset, WORD_BYTES);
        return await this.runTransaction([{address, length: WORD_BYTES}], options, (callOptions) =>
            this.grid.fetchAdd(address, delta, callOptions),
        );
    }

    /** Like {@link Grid.compareAndSwap}, at an offset in the region. */
    async compareAndSwap(
        offset: Integer,
        expected: Integer,
        desired: Integer,
        options: CallOptions = {},
    ): Promise<SwapResult> {
        checkOptions("compareAndSwap", options, OPTIONS.commit);
        const address = this.address(offset, WORD_BYTES);
        return await this.runTransaction([{address, length: WORD_BYTES}], options, (callOptions) =>
            this.grid.compareAndSwap(address, expected, desired, callOptions),
        );
    }

    /** Like {@link Grid.transaction}, with offsets instead of addresses:
     *
     *  ```ts
     *  const {committed} = await region.transaction().compareWord(0, 100).add(0, -40).add(8, 40).commit();
     *  ``` */
    transaction(): Transaction {
        return new Transaction(this.context, this.defaultMs, this);
    }

    /** Waits until the bytes at `offset` equal `expected`. They must be on one node. Waiting does not slow down
     *  writers. Errors: DEADLINE_EXCEEDED if they still differ. */
    async wait(offset: Integer, expected: Uint8Array, options: CallOptions = {}): Promise<void> {
        checkOptions("wait", options);
        const {timeoutMs = this.defaultMs, signal} = options;
        const transaction = this.transaction().compare(offset, expected),
            deadline = now() + checkTimeout(timeoutMs);
        for (let waitMs = Infinity; waitMs > WAIT_MAX_MS;) {
            const remainingMs = Math.max(1, deadline - now());
            waitMs = remainingMs - (remainingMs < Infinity ? Math.min(remainingMs / 2, WAIT_MARGIN_MS) : 0);
            try {
                if ((await transaction.commit({waitMs, timeoutMs: remainingMs, signal})).committed) return;
            } catch (error) {
                // ABORTED means that the time ran out before the node could compare the bytes
                if (!hasStatus(error, "ABORTED")) throw error;
            }
        }
        throw fail(
            "DEADLINE_EXCEEDED",
            `the ${expected.length} bytes from byte ${offset} of region ${this.info.name} on are not the expected ones yet`,
        );
    }

    /** Like {@link Grid.watch}, by default up to the end of the region. The watch fails with NOT_FOUND as soon as the
     *  region no longer exists. */
    watch(offset: Integer = 0n, length?: Integer, options: CallOptions = {}): Watch {
        checkOptions("watch", options);
        const bytes = length ?? this.info.length - toBigInt(offset, "offset");
        return this.grid.watchRegion(this, this.address(offset, bytes), bytes, options);
    }

    /** Reads or writes a range. If a node rejects a part because its epoch has changed, verifies the region and retries
     *  that part. */
    private async transfer(
        Kind: typeof ReadPiece | typeof WritePiece,
        address: bigint,
        data: Uint8Array,
        options: CallOptions,
    ): Promise<void> {
        const timed = startCall(options, this.defaultMs);
        let retries: Retries | undefined,
            isRepeated = false; // an unanswered attempt may have written some bytes
        try {
            for (let parts = [{address, length: data.length, data}], part; (part = parts.pop());) {
                const {address: at, data} = part;
                if (!this.isUsable(part)) await this.checkRanges([part], timed);
                try {
                    await this.grid.transfer(Kind, at, data, timed, this.epochs);
                } catch (error) {
                    if (!hasStatus(error, "ABORTED")) throw error;
                    const {message: text, node, ranges} = error;
                    // A write that also lost its connection may have happened. A failover causes both.
                    if (error.isOutcomeUnknown && !this.context.retryWrites)
                        throw new McompError({status: "UNAVAILABLE", text, node, ranges});
                    isRepeated ||= error.isOutcomeUnknown;
                    parts = ranges
                        .filter(({outcome}) => outcome !== "done")
                        .map(({address: from, length}) => ({
                            address: from,
                            length: Number(length),
                            data: data.subarray(Number(from - at), Number(from - at + length)),
                        }))
                        .concat(parts);
                    await (retries ??= new Retries(this.context, timed, this.defaultMs)).pause(error);
                }
            }
        } catch (error) {
            if (!isRepeated || !(error instanceof McompError)) throw error;
            const {status, message: text, node, cause} = error,
                ranges = [{address, length: BigInt(data.length), outcome: "unknown"} as const];
            throw new McompError({status, text, node, cause, ranges});
        }
    }

    /** Returns true if a range of the region can be accessed without checking the directory. */
    private isUsable({address, length}: ByteRange): boolean {
        return this.info.length === this.entry.length && this.isCurrent(address, length);
    }

    /** Verifies that the region exists and contains these ranges. Errors: NOT_FOUND; OUT_OF_RANGE if restoring an older
     *  snapshot has shrunk it. */
    private async checkRanges(ranges: readonly ByteRange[], options: CallOptions): Promise<void> {
        for (const {address, length} of ranges) {
            if (!this.isCurrent(address, length)) await this.verify(address, length, options);
            this.address(address - this.info.address, length);
        }
    }

    /** @internal Runs a transaction on these ranges of the region, and retries it if an epoch has changed. */
    async runTransaction<Result>(
        ranges: readonly ByteRange[],
        options: CommitOptions,
        run: (callOptions: CommitOptions & TimedOptions) => Promise<Result>,
    ): Promise<Result> {
        const {attempts, waitMs} = options,
            timed = startCall(options, this.defaultMs + (waitMs ?? 0)),
            {timeoutMs, signal, [DEADLINE]: deadline} = timed;
        for (let retries: Retries | undefined; ;) {
            if (!ranges.every((range) => this.isUsable(range))) await this.checkRanges(ranges, timed);
            // copy the epochs, because another call may update them before the response arrives
            const sent = this.epochsOf(ranges);
            try {
                return await run({timeoutMs, signal, attempts, waitMs, epochs: sent, [DEADLINE]: deadline});
            } catch (error) {
                // ABORTED means that an epoch has changed, or that the transaction conflicted
                if (!hasStatus(error, "ABORTED") || error.isOutcomeUnknown || sent.matches(this.context.epochs))
                    throw error;
                await (retries ??= new Retries(this.context, timed, this.defaultMs)).pause(error);
            }
        }
    }

    /** Returns the epochs of only the nodes that store these ranges, and not, for example, that of a lock's node. */
    private epochsOf(ranges: readonly ByteRange[]): Epochs {
        const epochs = new Epochs();
        for (const {address, length} of ranges) {
            for (const node of this.nodesOf(address, length)) epochs.set(node, this.epochs.get(node)!);
        }
        return epochs;
    }

    /** Returns the nodes that store a range of the region. */
    private nodesOf(address: bigint, length: number): readonly number[] {
        return this.onlyNode && length > 0
            ? this.onlyNode
            : splitRange(this.context, address, length).map(({node}) => node);
    }

    /** @internal Returns true if the epochs of the range's nodes are unchanged since the region was last verified. */
    isCurrent(address: bigint, length: number): boolean {
        const {epochs} = this.context;
        return this.nodesOf(address, length).every(
            (node) => epochs.get(node) !== undefined && epochs.get(node) === this.epochs.get(node),
        );
    }

    /** @internal Gets the epochs of the range's nodes, and then verifies that the region is still in the directory.
     *  Errors: NOT_FOUND. */
    async verify(address: bigint, length: number, options: CallOptions): Promise<void> {
        const nodes = this.nodesOf(address, length),
            key = `verify ${(this.number ||= ++lastNumber)} ${nodes.join()}`;
        await shareWork(this.context, key, `look up region ${this.info.name}`, options, this.defaultMs, (timed) =>
            this.verifyOn(nodes, timed),
        );
    }

    private async verifyOn(nodes: readonly number[], options: CallOptions): Promise<void> {
        const {grid} = this,
            {epochs} = this.context;
        // the handshake reports the node's epoch
        await Promise.all(
            nodes.filter((node) => epochs.get(node) === undefined).map((node) => grid.nodeStatus(node, options)),
        );
        const fresh = nodes.map((node) => epochs.get(node)!),
            bytes = await grid.names(options).currentLength(this.info, nodes);
        if (bytes === undefined) throw await this.droppedError(options);
        if (bytes < this.info.length) (this as {info: RegionInfo}).info = withJSON({...this.info, length: bytes});
        nodes.forEach((node, i) => this.epochs.set(node, fresh[i]!));
    }

    /** Returns the error for a region that is no longer in the directory. Throws PERMISSION_DENIED if the user has lost
     *  the right to its name. */
    private async droppedError(options: CallOptions): Promise<McompError> {
        const {name} = this.info,
            isReplaced = await this.grid.region(name, options).catch(ignoreStatus("NOT_FOUND"));
        return fail(
            "NOT_FOUND",
            `region ${name} was dropped, or an older snapshot was restored` +
                (isReplaced ? "; there is another region of that name: open it" : ""),
        );
    }

    private get entryAddress(): bigint {
        return slotAddress(this.context.initialSize, this.entry.slot);
    }

    /** @internal The directory bytes that change if the region is dropped. */
    get fences(): {address: bigint; bytes: Uint8Array}[] {
        const data = encodeEntry(this.entry);
        return identityRanges(this.entry).map(([from, to]) => ({
            address: this.entryAddress + BigInt(from),
            bytes: data.subarray(from, to),
        }));
    }
}
