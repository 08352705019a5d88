// SPDX-License-Identifier: Apache-2.0
// Event logs. See docs/use/logs.md.
import {create} from "@bufbuild/protobuf";
import {now} from "../base/context.js";
import {fail, hasStatus, ignoreStatus, type McompError} from "../base/errors.js";
import {checkOptions, OPTIONS} from "../base/options.js";
import type {Integer} from "../base/split.js";
import {Admission} from "../conn/admission.js";
import {type CallOptions, checkTimeout} from "../conn/call.js";
import type {Window} from "../conn/window.js";
import {
    LogAppendSchema,
    type LogReadResult,
    type LogState as LogStateMessage,
    LogStateSchema,
    type OpenPartResult,
} from "../gen/mcomp_pb.js";
import type {GridAccess} from "./access.js";
import {pauseForRetry, pauseForSpace, requestWaitMs} from "./long_poll.js";
import type {StepItem} from "./step_transaction.js";
import {Structure} from "./structure.js";
import {decode, encode} from "./values.js";

const PREFIX = "log/"; // prefix of the region name

/** Options of {@link Grid.log}. */
export interface LogOptions {
    /** Size in bytes of a new log. Default: a sixteenth of its node's free memory, from 1 to 256 MiB. */
    readonly size?: Integer | undefined;
}

/** Options of {@link Log.read}. */
export interface ReadOptions extends CallOptions {
    /** Number of the last entry that the reader has seen. Default 0, which starts at the oldest entry. */
    readonly after?: number | undefined;
    /** Milliseconds to wait for a new entry at the end of the log, or 0 not to wait. The wait continues while the node
     *  is down. Default Infinity, which waits until the signal fires. */
    readonly waitMs?: number | undefined;
    /** Continue at the oldest entry if the next one was overwritten. Default: fail with OUT_OF_RANGE. */
    readonly skipGaps?: boolean | undefined;
}

/** An entry of a {@link Log}. */
export interface LogEntry<Value = unknown> {
    /** Sequence number, starting at 1, without gaps. */
    readonly number: number;
    /** When the entry was appended, by the node's clock. */
    readonly time: Date;
    /** The value passed to {@link Log.append}. */
    readonly data: Value;
}

/** The extent and space usage of a {@link Log}. */
export interface LogState {
    /** Number of the oldest retained entry. */
    readonly first: number;
    /** Number of the newest entry, or `first - 1` if the log is empty. */
    readonly last: number;
    /** When the oldest entry was appended, or undefined if the log is empty. */
    readonly firstTime: Date | undefined;
    /** Bytes used by the entries. */
    readonly used: number;
    /** Capacity for entries, in bytes. */
    readonly room: number;
}

/** The last entry that a reader has seen. The node checks its timestamp to detect a log that was replaced or
 *  restored. */
interface Position {
    readonly number: number;
    /** The entry's timestamp, or 0 if it is unknown. */
    readonly timeMs: bigint;
}

const START: Position = {number: 0, timeMs: 0n};

/** The storage behind a log: sends its operations to the node. */
export class LogStore extends Structure {
    /** Position of the most recent reader, so that a later read that resumes there is checked too. */
    position = START;
    /** Numbers of entries that the log has lost. It reuses them, so resuming after one would skip the new entries up
     *  to it. A number is removed when a reader gets its new entry. */
    readonly lostNumbers = new Set<number>();

    constructor(access: GridAccess, name: string, {size}: LogOptions) {
        super(access, name, PREFIX + name, size, {log: {}});
    }

    get defaultMs(): number {
        return this.access.defaultMs;
    }

    protected override checkKind({log}: OpenPartResult): void {
        if (!log) throw fail("FAILED_PRECONDITION", `the region ${PREFIX}${this.name} holds no log`);
    }

    async append(value: unknown, options: CallOptions): Promise<number> {
        return Number((await this.step(this.appendStep(value).step, options)).number);
    }

    /** Returns the transaction step for append(). */
    appendStep(value: unknown): StepItem {
        const append = create(LogAppendSchema, {value: {value: encode(value, this.strictValues)}});
        return {
            structure: this,
            step: {case: "logAppend", value: append},
            text: `a new entry of ${this.name}`,
            value: ({number}) => Number(number),
        };
    }

    /** Returns the window that a waiting reader must leave, or undefined if its wait has ended before it got a slot.
     *  Readers at one position wait for the same entry, so only a few need to wait at the node, which has limited
     *  memory for them. */
    enterReaders(at: Position, timeoutMs: number, signal?: AbortSignal): Window | Promise<Window | undefined> {
        const {context} = this.access,
            window = context.windows.get(`read ${at.number} ${at.timeMs} ${this.region}`);
        if (window.tryEnter()) return window;
        return new Admission(context, {timeoutMs, signal}, Infinity, window)
            .run()
            .catch(ignoreStatus("DEADLINE_EXCEEDED"));
    }

    /** Reads as many of the next entries as fit into one response. Returns none if `waitMs` elapses first, and
     *  undefined as query() does. */
    async next({number, timeMs}: Position, waitMs: number, options: CallOptions): Promise<LogReadResult | undefined> {
        this.access.checkOpen();
        const read = {after: BigInt(number), afterTimeMs: timeMs},
            end = now() + waitMs;
        // the wait does not start over when the log moves
        const remainingMs = () => Math.ceil(Math.max(0, Math.min(waitMs, end - now())));
        try {
            const result = await this.query<LogReadResult>(
                ({part}) => ({case: "logRead", value: {part, ...read, waitMs: remainingMs()}}),
                "logRead",
                options,
            );
            if (!result && number > 0) throw this.lostError(number);
            return result;
        } catch (error) {
            if (hasStatus(error, "OUT_OF_RANGE") && number > 0) this.lostNumbers.add(number);
            throw error;
        }
    }

    /** Returns the error for a reader whose last entry the log has lost. */
    lostError(number: number): McompError {
        return fail("OUT_OF_RANGE", `${this.name} has lost or never had entry ${number}: read it again from the start`);
    }

    /** Throws OUT_OF_RANGE if a response starts after the entry that the reader expects. */
    checkGap(expected: number, {entries: [first]}: LogReadResult): void {
        if (first && first.number > expected)
            throw fail(
                "OUT_OF_RANGE",
                `${this.name} has overwritten entry ${expected}, and now starts at entry ${first.number}: ` +
                    "pass skipGaps: true to continue there, or give the log more space",
            );
    }

    async state(options: CallOptions): Promise<LogStateMessage> {
        return (await this.inspect(options))?.log ?? create(LogStateSchema, {first: 1n, next: 1n});
    }
}

/** An append-only event log in the grid. Open one with {@link Grid.log}. Clients in any language can append to it, and
 *  every reader gets all entries in order. Values are the same as in a {@link Dictionary}, up to 60000 bytes. A full
 *  log overwrites its oldest entries. */
export class Log<Value = unknown> {
    /** @internal */
    constructor(private readonly store: LogStore) {}

    /** Deletes the log, if it exists, and frees its memory. Using it again creates an empty one. */
    async drop(options: CallOptions = {}): Promise<void> {
        checkOptions("drop", options);
        await this.store.drop(options);
    }

    /** @internal Returns the transaction step for append(). */
    appendStep(value: Value): StepItem {
        return this.store.appendStep(value);
    }

    /** Appends an entry and returns its number. */
    append(value: Value, options: CallOptions = {}): Promise<number> {
        checkOptions("append", options);
        return this.store.append(value, options);
    }

    /** Yields the entries that follow `after`, oldest first, and then new ones as they arrive:
     *
     *  ```ts
     *  for await (const {number, data} of orders.read({after: seen, signal}))
     *      console.log(number, data);
     *  ```
     *
     *  Iteration stops when the signal fires, or when no entry arrives for `waitMs`. Errors: OUT_OF_RANGE if the next
     *  entry was overwritten, unless `skipGaps` is set; or if the log was dropped or restored, and no longer has the
     *  last entry read. Repeating such a read fails again. */
    async *read(options: ReadOptions = {}): AsyncGenerator<LogEntry<Value>, void, undefined> {
        checkOptions("read", options, OPTIONS.read);
        const {after = 0, waitMs = Infinity, timeoutMs = this.store.defaultMs, signal, skipGaps} = options;
        if (!(Number.isSafeInteger(after) && after >= 0))
            throw new RangeError(`after = ${after}: give the number of an entry, or 0 for the oldest`);
        if (!(waitMs >= 0))
            throw new RangeError(`waitMs = ${waitMs} is not a valid duration: use milliseconds from 0 on`);
        checkTimeout(timeoutMs);
        const {store} = this;
        // a read that waits will get the entry of an earlier append anyway
        if (!waitMs) await store.order.awaitChanges({timeoutMs: options.timeoutMs});
        if (store.lostNumbers.has(after)) throw store.lostError(after);
        let expected = after > 0 ? after + 1 : Infinity; // from 0, any entry may be the first
        let last = store.position.number === after ? store.position : {number: after, timeMs: 0n};
        let needsTime = after > 0 && last.timeMs === 0n; // only a non-blocking read returns the timestamp
        for (let deadline = now() + Number(waitMs); !signal?.aborted;) {
            let batch: LogReadResult | undefined, window: Window | undefined;
            try {
                const leftMs = needsTime ? 0 : deadline - now();
                if (leftMs > 0) {
                    const place = store.enterReaders(last, leftMs, signal);
                    window = place instanceof Promise ? await place : place;
                }
                const pollMs = window ? requestWaitMs(deadline) : 0;
                batch = await store.next(last, pollMs, {
                    timeoutMs: pollMs > 0 ? pollMs + timeoutMs : options.timeoutMs,
                    signal,
                });
                if (!batch) {
                    if (now() >= deadline) return;
                    await pauseForSpace(store, deadline, signal);
                    continue;
                }
            } catch (error) {
                if (signal?.aborted && hasStatus(error, "CANCELLED")) return;
                await pauseForRetry(error, deadline);
                continue;
            } finally {
                window?.leave();
            }
            if (!skipGaps) store.checkGap(expected, batch);
            if (expected === Infinity && batch.entries.length === 0) expected = Number(batch.next);
            if (needsTime && batch.entries.length === 0)
                store.position = last = {number: after, timeMs: batch.afterTimeMs};
            needsTime = false;
            if (batch.entries.length === 0 && now() >= deadline) return;
            for (const {number, timeMs, value} of batch.entries) {
                if (signal?.aborted) return;
                store.position = last = {number: Number(number), timeMs};
                store.lostNumbers.delete(last.number);
                expected = last.number + 1;
                yield {number: last.number, time: new Date(Number(timeMs)), data: decode(value) as Value};
            }
            if (batch.entries.length > 0) deadline = now() + Number(waitMs);
        }
    }

    /** Supports `for await (const {data} of orders)`, which yields all entries and then new ones. */
    [Symbol.asyncIterator](): AsyncGenerator<LogEntry<Value>, void, undefined> {
        return this.read();
    }

    /** Returns the range of retained entries and the space that they use. */
    async state(options: CallOptions = {}): Promise<LogState> {
        checkOptions("state", options);
        const {first, next, firstMs, usedBytes, roomBytes} = await this.store.state(options);
        return {
            first: Number(first),
            last: Number(next) - 1,
            firstTime: firstMs > 0n ? new Date(Number(firstMs)) : undefined,
            used: Number(usedBytes),
            room: Number(roomBytes),
        };
    }
}
