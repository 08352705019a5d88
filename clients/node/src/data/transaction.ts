// SPDX-License-Identifier: Apache-2.0
// The builder of transactions.
import {describe} from "../base/arguments.js";
import type {CallOptions} from "../conn/call.js";
import type {Context} from "../base/context.js";
import {type AddOptions, checkDeltaGiven, type DeleteOptions, Dictionary, type Key, type SetOptions} from "../structures/dictionary.js";
import {CompareFailed, McompError, MEMORY_GONE, type Why} from "../base/errors.js";
import type {Job, RetryOptions} from "../structures/job.js";
import type {PutOptions, Queue} from "../structures/jobs.js";
import type {Log} from "../structures/logs.js";
import {BufferCopies} from "./buffer_copies.js";
import type {Lock} from "./locks.js";
import {type CompareResult, type Items, Plan} from "../txn/plan.js";
import type {ByteRange, Region} from "../regions/region.js";
import {type CommitOptions, Run} from "../txn/run.js";
import {checkRange, checkWord, type Integer, toBigInt, toLength, toWord, WORD_BYTES} from "../base/split.js";
import {commitInOrder, commitWithSteps, type RefusedStep, type StepCommitResult, type StepItem} from "../structures/step_transaction.js";
import {checkOptions, OPTIONS} from "../base/options.js";

/** What became of a transaction. */
export type CommitResult = {
    readonly committed: true;
    /** One for each read, in the order in which they were added: the bytes before the writes and adds. */
    readonly reads: Buffer[];
    /** One for each add: the value before it. */
    readonly befores: bigint[];
    /** Of a transaction that changes dictionaries or queues, one for each change: what the method of this name returns there. */
    readonly steps?: unknown[];
} | {
    /** A compare found other bytes, or a dictionary or queue refused a change; nothing was changed. */
    readonly committed: false;
    /** One for each compare. */
    readonly compares: CompareResult[];
    /** What a dictionary or queue refused, and why; absent: a compare failed. */
    readonly refused?: RefusedStep;
};

/** The 8 bytes of a word, little-endian. */
export function wordBytes(word: bigint): Buffer {
    const bytes = Buffer.allocUnsafe(WORD_BYTES);
    bytes.writeBigUInt64LE(word);
    return bytes;
}

/** Errors: TypeError; McompError INVALID_ARGUMENT: its memory was taken away. */
export function checkBytes(data: Uint8Array, what = "data"): Uint8Array {
    if (!(data instanceof Uint8Array))
        throw new TypeError(`${what} is ${data === null ? "null" : typeof data}: give a Buffer or another Uint8Array`);
    if (data.length === 0 && !isThere(data))
        throw new McompError(MEMORY_GONE);
    return data;
}

/** Without its memory an array is as long as an empty one, but refuses to be looked at. */
function isThere(data: Uint8Array): boolean {
    try {
        data.at(0);
        return true;
    } catch {
        return false;
    }
}

/** A minitransaction: compares, reads, writes and adds anywhere in the grid, all or nothing, at one instant.
 *
 *  If each compare finds the bytes that it expects, all reads are taken and all writes and adds are made; else nothing is. Reads show the state before the
 *  writes and adds. Nobody ever sees a part of it, and the death of a client or of a server changes none of this.
 *
 *  Items lie anywhere, and may span nodes, but for the words of adds. At most 1024 ranges and `maxMessage` bytes lie on one node. Bytes that are given are
 *  copied, so one scratch buffer can serve several items. A transaction may be committed again and again; any other buffer is read anew by each commit().
 *
 *  ```ts
 *  const {committed} = await grid.transaction().compareWord(from, 100n).add(from, -40n).add(to, 40n).commit();
 *  ```
 *
 *  Errors of all items: McompError OUT_OF_RANGE, and INVALID_ARGUMENT for a word that spans two nodes, or a dictionary, queue, job or log of
 *  another grid. The item was not added then. */
export class Transaction {
    private readonly items: {readonly [Kind in keyof Items]: Items[Kind][number][]} = {compares: [], reads: [], writes: [], adds: []};
    private readonly steps: StepItem[] = [];
    private readonly fences: {readonly compare: number; readonly why: Why; readonly lock?: Lock}[] = []; // why: what is wrong when that compare differs
    private copies: BufferCopies | undefined;

    private readonly places: ByteRange[] = []; // in the region, with addresses

    /** @internal Use {@link Grid.transaction} or {@link Region.transaction}. region: items get offsets into it. */
    constructor(private readonly context: Context, private readonly defaultMs: number, private readonly region?: Region) {}

    /** The address in the grid of the next item of a kind. */
    private place(kind: keyof Items, address: Integer, length: number): bigint {
        const at = this.region ? this.region.address(address, length) : toBigInt(address, "address"), what = `${kind}[${this.items[kind].length}]: `;
        if (kind === "adds")
            checkWord(this.context, at, what);
        else
            checkRange(this.context, at, length, what);
        if (this.region)
            this.places.push({address: at, length});
        return at;
    }

    /** The bytes at address must be these. */
    compare(address: Integer, expected: Uint8Array): this {
        const {length} = checkBytes(expected, "expected");
        const {compares} = this.items, index = compares.length, at = this.place("compares", address, length);
        const store = (bytes: Uint8Array) => (compares[index] = {address: at, length, expected: bytes});
        store((this.copies ??= new BufferCopies()).add(expected, store));
        return this;
    }

    /** The 64-bit little-endian integer at address must have this value; negative ones in two's complement. */
    compareWord(address: Integer, expected: Integer): this {
        const bytes = wordBytes(toWord(expected, "expected"));
        this.items.compares.push({address: this.place("compares", address, WORD_BYTES), length: WORD_BYTES, expected: bytes});
        return this;
    }

    /** Let the commit fail with ABORTED if the lock is lost: a holder that does not know it yet changes nothing. Do not release the lock before the commit is
     *  at its end. Or with NOT_FOUND if the region is gone, whose bytes may be another's by now. */
    fence(held: Lock | Region): this {
        if (!("fenceBytes" in Object(held) || "fences" in Object(held)))
            throw new TypeError(`the argument of fence() is ${describe(held)}: pass a lock or a region`);
        const why: Why = "fenceBytes" in held ? {status: "ABORTED", text: `the lock at 0x${held.address.toString(16)} is lost; nothing was changed`}
            : {status: "NOT_FOUND", text: `region ${held.info.name} was dropped, or an older snapshot was restored; nothing was changed`};
        for (const {address, bytes} of "fenceBytes" in held ? [held.fenceBytes] : held.fences) {
            this.fences.push({compare: this.items.compares.length, why, lock: "fenceBytes" in held ? held : undefined});
            this.items.compares.push({address, length: bytes.length, expected: bytes});
        }
        return this;
    }

    /** Read bytes; they are in `reads` of the result. */
    read(address: Integer, length: Integer): this {
        const bytes = toLength(length);
        this.items.reads.push({address: this.place("reads", address, bytes), length: bytes});
        return this;
    }

    /** Write bytes. */
    write(address: Integer, data: Uint8Array): this {
        const {length} = checkBytes(data);
        const {writes} = this.items, index = writes.length, at = this.place("writes", address, length);
        const store = (bytes: Uint8Array) => (writes[index] = {address: at, length, data: bytes});
        store((this.copies ??= new BufferCopies()).add(data, store));
        return this;
    }

    /** Store a 64-bit little-endian integer. */
    writeWord(address: Integer, value: Integer): this {
        const data = wordBytes(toWord(value, "value"));
        this.items.writes.push({address: this.place("writes", address, WORD_BYTES), length: WORD_BYTES, data});
        return this;
    }

    /** Add to the 64-bit little-endian integer at address, modulo 2^64; its value before is in `befores` of the result. The word need not be aligned, but
     *  lies on one node. */
    add(address: Integer, delta: Integer): this;
    /** Add to a number in a dictionary, as {@link Dictionary.add}; the sum is in `steps` of the result. */
    add<K extends Key>(dictionary: Dictionary<unknown, K>, key: K, delta?: Integer, options?: Omit<AddOptions, keyof CallOptions>): this;
    add(where: Integer | Dictionary<unknown, Key>, what: Key | Integer, by: Integer = 1, options: AddOptions = {}): this {
        checkOptions("add", options, OPTIONS.addStep);
        checkDeltaGiven(arguments, 2); // eslint-disable-line prefer-rest-params
        if (where instanceof Dictionary)
            return this.step(where.addStep(what as Key, by, options));
        const address = where, delta = what as Integer;
        this.items.adds.push({address: this.place("adds", address, WORD_BYTES), length: WORD_BYTES, delta: toWord(delta, "delta")});
        return this;
    }

    // ---- dictionaries, queues and logs: the methods are named as theirs ----

    private step(item: StepItem): this {
        if (!item.structure.belongsTo(this.context))
            throw new McompError({status: "INVALID_ARGUMENT",
                text: `${item.structure.name} was opened with another Grid, whose name or node addresses differ: open it with that of the transaction`});
        this.steps.push(item);
        return this;
    }

    /** Store a value in a dictionary. If `ifAbsent`, `ifPresent` or `ifVersion` does not hold, nothing of the transaction happens. */
    set<Value, K extends Key>(dictionary: Dictionary<Value, K>, key: K, value: Value, options: Omit<SetOptions, keyof CallOptions> = {}): this {
        checkOptions("set", options, OPTIONS.setStep);
        return this.step(dictionary.setStep(key, value, options));
    }

    /** Remove a key from a dictionary, if it is there. If `ifVersion` does not hold, nothing of the transaction happens. */
    delete<K extends Key>(dictionary: Dictionary<unknown, K>, key: K, options: Pick<DeleteOptions, "ifVersion"> = {}): this {
        checkOptions("delete", options, OPTIONS.deleteStep);
        return this.step(dictionary.deleteStep(key, options));
    }

    /** Commit only if an entry has this version, as returned by {@link Dictionary.entry}. 0n means that the key must not exist. */
    check<K extends Key>(dictionary: Dictionary<unknown, K>, key: K, version: Integer): this {
        return this.step(dictionary.checkStep(key, version));
    }

    /** Add a job to a queue; its number is in `steps` of the result. If `key` is in use, the transaction commits without adding one. */
    put<Value>(queue: Queue<Value>, value: Value, options: Omit<PutOptions, keyof CallOptions> = {}): this {
        checkOptions("put", options, OPTIONS.putStep);
        return this.step(queue.putStep(value, options));
    }

    /** End a job of this program. If it is another worker's by now, nothing of the transaction happens. */
    done(job: Job): this {
        return this.step(job.finishStep());
    }

    /** Give a job back, under the same condition. */
    retry(job: Job, options: Omit<RetryOptions, keyof CallOptions> = {}): this {
        checkOptions("retry", options, OPTIONS.retryStep);
        const {delayMs = 0, error} = options;
        return this.step(job.finishStep({delayMs, error}));
    }

    /** Add an entry to a log; its number is in `steps` of the result. */
    append<Value>(log: Log<Value>, value: Value): this {
        return this.step(log.appendStep(value));
    }

    /** Commit. A failed compare is a result, not an error; look at `committed`, or use {@link commitOrThrow}. A lost lock is an error.
     *
     *  Errors: McompError ABORTED (a lock of a {@link fence} is lost, or others were in the way at each attempt), INVALID_ARGUMENT (writes and adds overlap,
     *  or a node's share is too large),
     *  DEADLINE_EXCEEDED, UNAVAILABLE and others. Unless `isOutcomeUnknown`, nothing was changed, and will not be; else it may have been committed, or may
     *  yet be, as a whole. */
    async commit(options: CommitOptions = {}): Promise<CommitResult> {
        checkOptions("commit", options, OPTIONS.commit);
        this.copies?.refresh();
        // a later commit may replace items while this one still opens its region or structures
        const items = this.copies ? {...this.items, compares: [...this.items.compares], writes: [...this.items.writes]} : this.items;
        return await (this.region ? this.region.runTransaction(this.places, options, (within) => this.commitNow(items, within))
            : this.commitNow(items, options));
    }

    /** Commit, where compares should hold: if one fails, that is an error, as in the other languages.
     *  Errors: {@link CompareFailed}; and as {@link commit}. */
    async commitOrThrow(options: CommitOptions = {}): Promise<Extract<CommitResult, {committed: true}>> {
        const result = await this.commit(options);
        if (result.committed)
            return result;
        const found = result.compares.map(({result: became, found: bytes}, compare) => ({became, compare, found: bytes}));
        throw new CompareFailed(found.filter(({became}) => became === "differed").map(({compare, found: bytes}) => ({compare, found: bytes})),
            result.refused?.text);
    }

    private async commitNow(items: Items, options: CommitOptions): Promise<CommitResult> {
        for (const {lock, why} of this.fences) {
            if (lock && lock.state !== "held") // its bytes may not show that: the release may be in flight, or others may share it
                throw new McompError({...why, ranges: new Plan(items, this.context).changes("notDone")});
        }
        const {context, defaultMs} = this;
        if (this.steps.length > 0) {
            const steps = [...this.steps];
            return this.resultOf(await commitInOrder(items, steps, context, options, defaultMs,
                (timed) => commitWithSteps(items, steps, context, timed, defaultMs)));
        }
        const plan = new Plan(items, context);
        return this.resultOf({plan, committed: await (context.windows.queuedCommits > 0 && !options.waitMs
            ? commitInOrder(items, [], context, options, defaultMs, async (timed) => await new Run(context, plan, timed, defaultMs).run())
            : new Run(context, plan, options, defaultMs).run())});
    }

    /** Errors: that of a fence which has not held. */
    private resultOf({plan, committed, steps, refused}: StepCommitResult): CommitResult {
        const {reads, befores} = plan;
        if (committed)
            return steps ? {committed, reads, befores, steps} : {committed, reads, befores};
        const compares = plan.compares();
        for (const {compare, why} of this.fences) {
            if (compares[compare]!.result === "differed")
                throw new McompError({...why, ranges: plan.changes("notDone")});
        }
        return {committed, compares, ...(refused && {refused})};
    }
}
