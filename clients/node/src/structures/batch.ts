// SPDX-License-Identifier: Apache-2.0
// Gets, puts or removes many keys of a dictionary. All parts are served concurrently, and each gets its keys in order.
// A request with long values is a transaction, because programs rely on these being stored exactly once.
import {create} from "@bufbuild/protobuf";
import type {Context} from "../base/context.js";
import {fail, type Failure} from "../base/errors.js";
import {operationName} from "../base/hooks.js";
import {type CallOptions, PlainCall} from "../conn/call.js";
import {type Frame, Piece, type PieceOwner} from "../conn/piece.js";
import {Retries, withExplicitDeadline} from "../conn/retries.js";
import {DictRemoveSchema, type Part, type Response} from "../gen/mcomp_pb.js";
import {Run} from "../txn/run.js";
import {
    BatchItems,
    type BatchKind,
    decodeValues,
    encodeBatchHead,
    type ItemValue,
    SHORT_BYTES_MAX,
} from "../wire/batches.js";
import {type Content, contentOf, totalLength} from "../wire/text.js";
import {ignoreMissing} from "./long_poll.js";
import type {PartLocation} from "./opener.js";
import {findPart} from "./parts.js";
import {awaitAll, type StepOp, StepWork, type Structure} from "./structure.js";
import {VALUE_DECODER} from "./values.js";

const KEYS_MAX = 1024; // in one request
const KEY_BYTES_MAX = 1024;
const REQUEST_BYTES_MAX = 1 << 20; // a node hands much longer requests to a worker thread
const TRANSACTION_KEYS_MAX = 100;
const TRANSACTION_BYTES_MAX = 512 << 10; // it needs space for both the old and the new values
const SAFE_BYTES = 60000; // a request of this length fits any node's max_message

/** The progress that one request has made. */
interface Progress {
    /** Number of keys that were processed. */
    readonly done: number;
    /** Number of keys after the processed ones that must be changed one at a time. */
    readonly unbatched: number;
}

/** One batch request. A change is like a plain write: it has no session, so it is not repeated after a lost response
 *  unless `retryWrites` is set. */
class BatchPiece extends Piece {
    readonly bytes: number;
    readonly mayRepeat: boolean;
    progress: Progress | undefined;

    constructor(
        owner: PieceOwner,
        private readonly batch: Batch,
        private readonly part: Part,
        private readonly indexes: readonly number[],
        private readonly data: readonly Content[],
    ) {
        super(owner);
        this.bytes = totalLength(data);
        this.mayRepeat = batch.kind === "dictGetMany";
    }

    override get onlyWrites(): boolean {
        return !this.mayRepeat;
    }

    encode(id: number, timeoutMs: number): Frame {
        return {
            head: encodeBatchHead(id, timeoutMs, this.batch.kind, this.part, this.batch.expireMs, this.bytes),
            data: this.data,
        };
    }

    take({result}: Response): boolean {
        this.progress = result.case === this.batch.kind ? this.batch.takeResult(result, this.indexes) : undefined;
        return this.progress !== undefined;
    }
}

/** The call for one request that changes keys. As for a step, its error reports one outcome for the whole part. */
class ChangeCall extends PlainCall {
    constructor(
        context: Context,
        options: CallOptions,
        defaultMs: number,
        private readonly part: Part,
        operation: string,
    ) {
        super(context, options, defaultMs, [{address: part.address, length: Number(part.length)}], operation);
    }

    protected override fail(failure: Failure): void {
        const {address, length} = this.part;
        super.fail({...failure, ranges: [{address, length, outcome: failure.ranges![0]!.outcome}]});
    }
}

/** A batch of one kind. Add all keys, which validates them, and then call run(). */
export class Batch {
    /** For a get: the value of each key, or undefined if it is missing. */
    readonly values: unknown[] = [];
    /** For a change: the number of keys that existed before. */
    found = 0;
    private readonly items = new BatchItems();
    /** Why a part last had to be located again. */
    private lastError: unknown;

    /** `expireMs` is that of DictPutMany. `decode` converts the response to a get into `values`. */
    constructor(
        private readonly store: Structure,
        readonly kind: BatchKind,
        readonly expireMs = 0n,
        private readonly decode = decodeValues,
    ) {}

    /** Adds a key, with a value if this is a put. Errors: INVALID_ARGUMENT. */
    add(key: Content, value?: ItemValue): void {
        const {items} = this;
        if (key.length === 0 || key.length > KEY_BYTES_MAX)
            throw fail(
                "INVALID_ARGUMENT",
                `key ${items.count} of the batch has ${key.length} bytes: keys have 1 to ${KEY_BYTES_MAX} bytes`,
            );
        if (!value) {
            items.addKey(key);
            return;
        }
        const length = contentOf(value)?.length ?? 0;
        if (length > SHORT_BYTES_MAX) this.store.checkValueLength(length);
        items.addItem(key, value);
    }

    run(options: CallOptions): Promise<void> {
        const timed = withExplicitDeadline(options);
        const isRead = this.kind === "dictGetMany";
        return this.store.order.run(this.items, isRead, timed, async () => {
            const own = this.store.window,
                window = own.tryEnter() ? own : await this.store.awaitPlace(own, undefined, timed);
            await window.leaveAfterward(isRead ? this.runLocked(timed) : this.changeLocked(timed));
        });
    }

    private async changeLocked(options: CallOptions): Promise<void> {
        try {
            await this.runLocked(options);
        } finally {
            const cache = this.store.nearCache();
            for (let index = 0; cache && index < this.items.count; index++) cache.invalidate(this.items.keyOf(index));
        }
    }

    private async runLocked(options: CallOptions): Promise<void> {
        let pending: number[] = [];
        for (let index = 0; index < this.items.count; index++) pending.push(index);
        const {context, defaultMs} = this.store.access;
        for (let retries: Retries | undefined; pending.length > 0;) {
            const before = pending.length;
            const locations = await this.store.locateAll(options, this.kind === "dictGetMany").catch(ignoreMissing);
            if (!locations) return;
            pending =
                locations.length === 1
                    ? await this.runOnPart(locations[0]!, pending, options)
                    : (
                          await awaitAll(
                              [...this.groupByPart(locations, pending)].map(([location, indexes]) =>
                                  this.runOnPart(location, indexes, options),
                              ),
                          )
                      ).flat();
            if (pending.length < before) retries = undefined;
            else await (retries ??= new Retries(context, options, defaultMs)).pause(this.lastError);
        }
    }

    private groupByPart(locations: readonly PartLocation[], indexes: readonly number[]): Map<PartLocation, number[]> {
        const groups = new Map<PartLocation, number[]>();
        for (const index of indexes) {
            const location = findPart(locations, this.items.hashOf(index))!,
                group = groups.get(location);
            if (group) group.push(index);
            else groups.set(location, [index]);
        }
        return groups;
    }

    /** Processes these items in order. Returns those that remain if the part has moved or been split. */
    private async runOnPart(
        location: PartLocation,
        indexes: readonly number[],
        options: CallOptions,
    ): Promise<number[]> {
        for (let at = 0; at < indexes.length;) {
            let progress: Progress;
            try {
                progress = await this.sendFirst(
                    location,
                    indexes.length > KEYS_MAX || at > 0 ? indexes.slice(at, at + KEYS_MAX) : indexes,
                    options,
                );
            } catch (error) {
                this.store.invalidateIfMoved(location, error);
                this.lastError = error;
                return indexes.slice(at);
            }
            at += progress.done;
            for (const end = Math.min(indexes.length, at + progress.unbatched); at < end; at++)
                if ((await this.store.step(this.stepFor(indexes[at]!), options, false)).found) this.found++;
        }
        return [];
    }

    /** Sends one request with the first of these items. */
    private sendFirst(location: PartLocation, indexes: readonly number[], options: CallOptions): Promise<Progress> {
        const {context} = this.store.access,
            {longValues} = this.items;
        this.store.access.checkOpen();
        const maxMessage = Math.min(
            context.config.maxMessage,
            Number(context.conn(location.node).hello?.maxMessage ?? SAFE_BYTES),
        );
        const firstLong = longValues.size > 0 ? indexes.findIndex((index) => longValues.has(index)) : -1;
        if (firstLong >= 0) {
            const fitting = this.selectFitting(
                indexes.slice(0, TRANSACTION_KEYS_MAX),
                Math.min(TRANSACTION_BYTES_MAX, maxMessage / 2),
            );
            if (firstLong < fitting.length) return this.sendTransaction(location, fitting, options);
            indexes = indexes.slice(0, firstLong);
        }
        return this.sendBatch(location, this.selectFitting(indexes, Math.min(REQUEST_BYTES_MAX, maxMessage)), options);
    }

    /** Returns the first items that fit into `maxBytes`, at least one. */
    private selectFitting(indexes: readonly number[], maxBytes: number): readonly number[] {
        for (let at = 0; at < indexes.length; at++)
            if ((maxBytes -= this.items.bytesOf(indexes[at]!)) < 0 && at > 0) return indexes.slice(0, at);
        return indexes;
    }

    /** Puts all items or, if the part is full, none. */
    private async sendTransaction(
        location: PartLocation,
        indexes: readonly number[],
        options: CallOptions,
    ): Promise<Progress> {
        const {context, defaultMs} = this.store.access,
            work = new StepWork(
                location,
                indexes.map((index) => this.stepFor(index)),
                options,
            );
        return (await new Run(context, work, options, defaultMs, false, operationName(this.kind)).run())
            ? {done: indexes.length, unbatched: 0}
            : {done: 0, unbatched: indexes.length};
    }

    private async sendBatch(
        {node, part}: PartLocation,
        indexes: readonly number[],
        options: CallOptions,
    ): Promise<Progress> {
        const {context, defaultMs} = this.store.access,
            operation = operationName(this.kind);
        const call =
            this.kind === "dictGetMany"
                ? new PlainCall(context, options, defaultMs, [], operation)
                : new ChangeCall(context, options, defaultMs, part, operation);
        const piece = new BatchPiece(call, this, part, indexes, this.items.select(indexes));
        call.add(node, piece);
        await call.run();
        return piece.progress!;
    }

    /** Records the response to a request for these items. Returns undefined if it is malformed, or would lead to an
     *  endless loop. */
    takeResult(result: Response["result"], indexes: readonly number[]): Progress | undefined {
        if (result.case === "dictPutMany" || result.case === "dictRemoveMany") {
            const {done, found, needsStep} = result.value;
            this.found += found;
            return done <= indexes.length && (done > 0 || needsStep) ? {done, unbatched: Number(needsStep)} : undefined;
        }
        const values = result.case === "dictGetMany" ? this.decode(result.value, VALUE_DECODER) : [];
        if (values.length === 0 || values.length > indexes.length) return undefined;
        for (let i = 0; i < values.length; i++) this.values[indexes[i]!] = values[i];
        return {done: values.length, unbatched: 0};
    }

    private stepFor(index: number): StepOp {
        if (this.kind === "dictRemoveMany")
            return {case: "dictRemove", value: create(DictRemoveSchema, {key: this.items.keyOf(index)})};
        const {items, expireMs} = this; // build a literal, because create() would convert long text
        return {
            case: "dictPut",
            value: {
                $typeName: "mcomp.v1.DictPut",
                key: items.keyOf(index),
                value: items.valueAt(index),
                expireMs,
                only: {case: undefined},
                wantBefore: false,
            },
        };
    }
}
