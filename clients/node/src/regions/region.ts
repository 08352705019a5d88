// SPDX-License-Identifier: Apache-2.0
// A region that was opened. It uses its bytes only as long as they are its own: see epochs.ts.
import {type Context, now} from "../base/context.js";
import {Epochs} from "../base/epochs.js";
import {fail, hasStatus, McompError} from "../base/errors.js";
import {withJSON} from "../base/json.js";
import {type Integer, nodeOf, splitRange, toBigInt, toLength, WORD_BYTES} from "../base/split.js";
import {type CallOptions, checkTimeout} from "../conn/call.js";
import {ReadPiece, WritePiece} from "../conn/piece.js";
import {checkBytes, Transaction} from "../data/transaction.js";
import type {Watch} from "../data/watch.js";
import type {Grid, SwapResult} from "../grid.js";
import type {CommitOptions} from "../txn/run.js";
import {Directory, encodeEntry, type Entry, ENTRY_BYTES, HEADER_BYTES, PAGE, type RegionInfo} from "./directory.js";

export function infoOf({place: _place, state: _state, ...info}: Entry): RegionInfo {
    return withJSON(info);
}

/** Bytes [from, to) of an entry that no other region has, together: id, state, flags and address; time of creation; name. */
const OWN: readonly (readonly [number, number])[] = [[0, 24], [40, 48], [80, 144]];

const WAIT_MAX = 60000;   // ms: that a node waits
const WAIT_MARGIN = 400;  // ms: so long before the caller's time is over it says that the bytes are still others, at most
const LENGTH_AT = 24;     // of an entry

/** @internal A range of the grid. */
export interface Place {
    readonly address: bigint;
    readonly length: number;
}

/** The options for a part of a call that has to end at the deadline. */
function until(deadline: number, {signal, attempts, waitMs}: CommitOptions, epochs?: Epochs): CommitOptions {
    return {timeoutMs: Math.max(1, deadline - now()), signal, attempts, waitMs, epochs};
}

/** A range of the grid with a name. What lies beyond it is refused with OUT_OF_RANGE. When it was dropped, or an older snapshot was restored that does not have
 *  it, calls fail with NOT_FOUND and change nothing: its bytes may belong to another region by then. An {@link address} notices nothing. */
export class Region {
    readonly info: RegionInfo;
    /** @internal What the nodes had when the directory was seen to have it. */
    readonly epochs = new Epochs();
    /** Its node, if it lies on a single one. */
    private readonly onlyNode: readonly [number] | undefined;

    /** @internal Use {@link Grid.region} or {@link Grid.createRegion}. */
    constructor(private readonly grid: Grid, private readonly context: Context, private readonly defaultMs: number, private readonly entry: Entry) {
        const node = nodeOf(context, entry.address);
        this.info = infoOf(entry);
        this.onlyNode = node === nodeOf(context, entry.address + entry.length - 1n) ? [node] : undefined;
    }

    /** The address of a part of it, for calls that take addresses, such as a transaction on several regions, which should have a {@link Transaction.fence} for
     *  each. Errors: McompError OUT_OF_RANGE. */
    address(offset: Integer = 0n, length: Integer = 0n): bigint {
        const from = toBigInt(offset, "offset"), bytes = toBigInt(length, "length"), {info} = this;
        if (from < 0n || bytes < 0n || from + bytes > info.length)
            throw fail("OUT_OF_RANGE", `${bytes} bytes from byte ${from} on do not lie in region ${info.name}, which has ${info.length} bytes`);
        return info.address + from;
    }

    /** Read so many bytes, or all that follow. */
    async read(offset: Integer = 0n, length?: Integer, options: CallOptions = {}): Promise<Buffer> {
        const bytes = length ?? this.info.length - toBigInt(offset, "offset"), address = this.address(offset, bytes);
        const target = Buffer.allocUnsafe(toLength(bytes));
        await this.move(ReadPiece, address, target, options);
        return target;
    }

    /** As {@link Grid.write}. */
    async write(offset: Integer, data: Uint8Array, options: CallOptions = {}): Promise<void> {
        await this.move(WritePiece, this.address(offset, checkBytes(data).length), data, options);
    }

    /** As {@link Grid.fetchAdd}. */
    async fetchAdd(offset: Integer, delta: Integer, options: CallOptions = {}): Promise<bigint> {
        const address = this.address(offset, WORD_BYTES);
        return await this.change([{address, length: WORD_BYTES}], options, (within) => this.grid.fetchAdd(address, delta, within));
    }

    /** As {@link Grid.compareAndSwap}. */
    async compareAndSwap(offset: Integer, expected: Integer, desired: Integer, options: CallOptions = {}): Promise<SwapResult> {
        const address = this.address(offset, WORD_BYTES);
        return await this.change([{address, length: WORD_BYTES}], options, (within) => this.grid.compareAndSwap(address, expected, desired, within));
    }

    /** As {@link Grid.transaction}, with offsets instead of addresses:
     *
     *  ```ts
     *  const {committed} = await region.transaction().compareWord(0, 100).add(0, -40).add(8, 40).commit();
     *  ``` */
    transaction(): Transaction {
        return new Transaction(this.context, this.defaultMs, this);
    }

    /** Wait until the bytes there are these, which have to be on one node. Writers are not slowed down. Errors: DEADLINE_EXCEEDED: they are others. */
    async wait(offset: Integer, expected: Uint8Array, {timeoutMs = this.defaultMs, signal}: CallOptions = {}): Promise<void> {
        const transaction = this.transaction().compare(offset, expected), deadline = now() + checkTimeout(timeoutMs);
        for (let waitMs = Infinity; waitMs > WAIT_MAX;) {
            const left = Math.max(1, deadline - now());
            waitMs = left - (left < Infinity ? Math.min(left / 2, WAIT_MARGIN) : 0);
            if ((await transaction.commit({waitMs, timeoutMs: left, signal})).committed)
                return;
        }
        throw fail("DEADLINE_EXCEEDED", `the ${expected.length} bytes from byte ${offset} of region ${this.info.name} on are not the expected ones yet`);
    }

    /** Follow so many bytes, or all that follow, as {@link Grid.watch}. It ends with NOT_FOUND as soon as the region is gone. */
    watch(offset: Integer = 0n, length?: Integer, options: CallOptions = {}): Watch {
        const bytes = length ?? this.info.length - toBigInt(offset, "offset");
        return this.grid.watchRegion(this, this.address(offset, bytes), bytes, options);
    }

    /** What a node does not do because its epoch is another one by now is done once the region was seen to be there. */
    private async move(Kind: typeof ReadPiece | typeof WritePiece, address: bigint, data: Uint8Array, options: CallOptions): Promise<void> {
        const deadline = now() + checkTimeout(options.timeoutMs ?? this.defaultMs);
        for (let parts = [{address, length: data.length, data}], part; (part = parts.pop());) {
            const {address: at, data} = part;
            if (!this.isUsable(part))
                await this.ensure([part], deadline, options);
            try {
                await this.grid.transfer(Kind, at, data, until(deadline, options), this.epochs);
            } catch (error) {
                if (!hasStatus(error, "ABORTED"))
                    throw error;
                const {message: text, node, ranges} = error;
                if (error.isOutcomeUnknown) // of a write whose connection was lost besides
                    throw new McompError({status: "UNAVAILABLE", text, node, ranges});
                parts = ranges.filter(({outcome}) => outcome === "notDone").map(({address: from, length}) =>
                    ({address: from, length: Number(length), data: data.subarray(Number(from - at), Number(from - at + length))})).concat(parts);
            }
        }
    }

    /** A range that was in the region can be used without a look at the directory. */
    private isUsable({address, length}: Place): boolean {
        return this.info.length === this.entry.length && this.isCurrent(address, length);
    }

    /** The region is there, and has these ranges. Errors: NOT_FOUND; OUT_OF_RANGE: an older snapshot was restored, in which it is shorter. */
    private async ensure(places: readonly Place[], deadline: number, options: CallOptions): Promise<void> {
        for (const {address, length} of places) {
            if (!this.isCurrent(address, length))
                await this.confirm(address, length, until(deadline, options));
            this.address(address - this.info.address, length);
        }
    }

    /** @internal Do a transaction that has these ranges of the region. */
    async change<Result>(places: readonly Place[], options: CommitOptions, run: (within: CommitOptions) => Promise<Result>): Promise<Result> {
        const deadline = now() + checkTimeout(options.timeoutMs ?? this.defaultMs + (options.waitMs ?? 0));
        for (;;) {
            if (!places.every((place) => this.isUsable(place)))
                await this.ensure(places, deadline, options);
            const sent = this.epochsOf(places); // another call may confirm newer ones before this one sees its answer
            try {
                return await run(until(deadline, options, sent));
            } catch (error) { // ABORTED: a node has another epoch by now, or others were in the way
                if (!hasStatus(error, "ABORTED") || error.isOutcomeUnknown || sent.agreesWith(this.context.epochs))
                    throw error;
            }
        }
    }

    /** Those of the nodes of these ranges, and of no other node, such as that of a lock. */
    private epochsOf(places: readonly Place[]): Epochs {
        const epochs = new Epochs();
        for (const {address, length} of places) {
            for (const node of this.nodesOf(address, length))
                epochs.set(node, this.epochs.get(node)!);
        }
        return epochs;
    }

    /** Of a range of the region. */
    private nodesOf(address: bigint, length: number): readonly number[] {
        return this.onlyNode && length > 0 ? this.onlyNode : splitRange(this.context, address, length).map(({node}) => node);
    }

    /** @internal Nothing has happened since it was confirmed. */
    isCurrent(address: bigint, length: number): boolean {
        const {epochs} = this.context;
        return this.nodesOf(address, length).every((node) => epochs.get(node) !== undefined && epochs.get(node) === this.epochs.get(node));
    }

    /** @internal Know the epochs of the nodes of a range, and then see that the region is still there. Errors: NOT_FOUND. */
    async confirm(address: bigint, length: number, options: CallOptions): Promise<void> {
        const {grid, context, entry} = this, {epochs, size, segmentSize} = context, top = size - PAGE, nodes = this.nodesOf(address, length);
        await Promise.all(nodes.filter((node) => epochs.get(node) === undefined).map((node) => grid.nodeStatus(node, options))); // each connection tells it
        const fresh = nodes.map((node) => epochs.get(node)!), [header, data] = await grid.multi([{address: top, length: HEADER_BYTES},
            {address: this.entryAt, length: ENTRY_BYTES}], options) as [Buffer, Buffer];
        const isThere = () => entry.place < Directory.of(size, segmentSize, header).used
            && OWN.every(([from, to]) => data.subarray(from, to).equals(encodeEntry(entry).subarray(from, to)));
        let isMine = false;
        try {
            isMine = isThere();
        } catch (error) {
            if (!hasStatus(error, "NOT_FOUND"))
                throw error;
        }
        if (!isMine)
            throw await this.gone(options);
        const bytes = data.readBigUInt64LE(LENGTH_AT);
        if (bytes < this.info.length)
            (this as {info: RegionInfo}).info = withJSON({...this.info, length: bytes});
        nodes.forEach((node, i) => this.epochs.set(node, fresh[i]!));
    }

    private async gone(options: CallOptions): Promise<McompError> {
        const {name} = this.info, heir = (await this.grid.regions(options)).some((one) => one.name === name);
        return fail("NOT_FOUND", `region ${name} was dropped, or an older snapshot was restored`
            + (heir ? "; there is another region of that name: open it" : ""));
    }

    private get entryAt(): bigint {
        return this.context.size - PAGE - BigInt((this.entry.place + 1) * ENTRY_BYTES);
    }

    /** @internal Bytes that differ when it is gone. */
    get fences(): {address: bigint; bytes: Uint8Array}[] {
        const data = encodeEntry(this.entry);
        return OWN.slice(0, 2).map(([from, to]) => ({address: this.entryAt + BigInt(from), bytes: data.subarray(from, to)}));
    }
}
