// SPDX-License-Identifier: Apache-2.0
// Logs of events: docs/logs.md.
import {create} from "@bufbuild/protobuf";
import {now} from "../base/context.js";
import {fail, hasStatus} from "../base/errors.js";
import type {Integer} from "../base/split.js";
import {type CallOptions, checkTimeout} from "../conn/call.js";
import {LogAppendSchema, type LogReadResult, type LogState as Found, type OpenPartResult} from "../gen/mcomp_pb.js";
import type {Access} from "./backing_regions.js";
import {pauseForRetry, requestWaitMs} from "./long_poll.js";
import type {StepItem} from "./step_transaction.js";
import {Structure} from "./structure.js";
import {decode, encode} from "./values.js";

const PREFIX = "log/"; // of the regions' names

/** Options of {@link Grid.log}. */
export interface LogOptions {
    /** Bytes of a new log. Default: a sixteenth of the free memory of its node, from 1 to 256 MiB. */
    readonly size?: Integer | undefined;
}

/** Options of {@link Log.read}. */
export interface ReadOptions extends CallOptions {
    /** Number of the last entry that the reader has seen. Default 0: it begins with the oldest. */
    readonly after?: number | undefined;
    /** Milliseconds to wait for another entry when there are no more; 0: do not wait. A node that is down is waited for during that time, too.
     *  Default Infinity: until the signal fires. */
    readonly waitMs?: number | undefined;
}

/** An entry of a {@link Log}. */
export interface LogEntry<Value = unknown> {
    /** From 1 on, without gaps. */
    readonly number: number;
    /** When it was appended, by the node's clock. */
    readonly time: Date;
    /** What was appended. */
    readonly data: Value;
}

/** What a {@link Log} has. */
export interface LogState {
    /** Number of the oldest entry that is there. */
    readonly first: number;
    /** Number of the newest; `first - 1`: there is none. */
    readonly last: number;
    /** When the oldest was appended; undefined: there is none. */
    readonly firstTime: Date | undefined;
    /** Bytes that the entries take. */
    readonly used: number;
    /** Bytes that there are for them. */
    readonly room: number;
}

/** The entry that a reader has seen last. The node compares its time, to detect a log that was replaced or restored. */
interface Position {
    readonly number: number;
    /** 0: unknown. */
    readonly timeMs: bigint;
}

const START: Position = {number: 0, timeMs: 0n};

/** What a log does at its node. */
export class Events extends Structure {
    /** Of the latest reader, so that a later read from there is checked, too. */
    position = START;

    constructor(access: Access, name: string, {size}: LogOptions) {
        super(access, name, PREFIX + name, size, {log: {}});
    }

    get defaultMs(): number {
        return this.access.defaultMs;
    }

    protected override check({log}: OpenPartResult): void {
        if (!log)
            throw fail("FAILED_PRECONDITION", `the region ${PREFIX}${this.name} holds no log`);
    }

    async append(value: unknown, options: CallOptions): Promise<number> {
        return Number((await this.step(this.appending(value).step, options)).number);
    }

    /** As a part of a transaction. */
    appending(value: unknown): StepItem {
        const append = create(LogAppendSchema, {value: {value: encode(value)}});
        return {structure: this, step: {case: "logAppend", value: append}, text: `a new entry of ${this.name}`, value: ({number}) => Number(number)};
    }

    /** The next entries, as many as one answer has, or none after `waitMs`. */
    async next({number, timeMs}: Position, waitMs: number, options: CallOptions): Promise<LogReadResult> {
        this.access.checkOpen();
        const read = {after: BigInt(number), afterTimeMs: timeMs, waitMs: Math.ceil(waitMs)};
        try {
            return await this.look<LogReadResult>((part) => ({case: "logRead", value: {part, ...read}}), "logRead", options);
        } catch (error) {
            if (hasStatus(error, "OUT_OF_RANGE")) // the program has been told, and may now read the new log from anywhere
                this.position = START;
            throw error;
        }
    }

    async state(options: CallOptions): Promise<Found> {
        return (await this.find(options, true))[0].log!;
    }
}

/** Events in the grid, in the order in which they happened, made by {@link Grid.log}. Programs in all languages append to it, and each reader gets all entries.
 *  Values are as in a {@link Dictionary}, up to 60000 bytes. When the log is full, its oldest entries make room. */
export class Log<Value = unknown> {
    /** @internal */
    constructor(private readonly events: Events) {}

    /** @internal As a part of a transaction. */
    appending(value: Value): StepItem {
        return this.events.appending(value);
    }

    /** Add an entry. Returns its number. */
    append(value: Value, options: CallOptions = {}): Promise<number> {
        return this.events.append(value, options);
    }

    /** The entries after a number, the oldest first, and then new ones as they come:
     *
     *  ```ts
     *  for await (const {number, data} of orders.read({after: seen, signal}))
     *      console.log(number, data);
     *  ```
     *
     *  If the first number is not `after + 1`, the entries between were overwritten. It ends when the signal fires, or no entry has come for `waitMs`.
     *  Errors: OUT_OF_RANGE: the log was dropped or restored, and does not have the entry that was read last. */
    async *read({after = 0, waitMs = Infinity, timeoutMs = this.events.defaultMs, signal}: ReadOptions = {}): AsyncGenerator<LogEntry<Value>, void, undefined> {
        if (!(Number.isSafeInteger(after) && after >= 0))
            throw new RangeError(`after = ${after}: give the number of an entry, or 0 for the oldest`);
        if (!(waitMs >= 0))
            throw new RangeError(`waitMs = ${waitMs} is no time: give milliseconds from 0 on`);
        checkTimeout(timeoutMs);
        const {events} = this;
        let last = events.position.number === after ? events.position : {number: after, timeMs: 0n};
        let needsTime = after > 0 && last.timeMs === 0n; // only a request that does not wait returns it
        for (let end = now() + waitMs; !signal?.aborted;) {
            const part = needsTime ? 0 : requestWaitMs(end);
            let found: LogReadResult;
            try {
                found = await events.next(last, part, {timeoutMs: part + timeoutMs, signal});
            } catch (error) {
                if (signal?.aborted && hasStatus(error, "CANCELLED"))
                    return;
                await pauseForRetry(error, end);
                continue;
            }
            if (needsTime && found.entries.length === 0)
                events.position = last = {number: after, timeMs: found.afterTimeMs};
            needsTime = false;
            if (found.entries.length === 0 && now() >= end)
                return;
            for (const {number, timeMs, value} of found.entries) {
                if (signal?.aborted)
                    return;
                events.position = last = {number: Number(number), timeMs};
                yield {number: last.number, time: new Date(Number(timeMs)), data: decode(value) as Value};
            }
            if (found.entries.length > 0)
                end = now() + waitMs;
        }
    }

    /** `for await (const {data} of orders)`: all entries, and then new ones. */
    [Symbol.asyncIterator](): AsyncGenerator<LogEntry<Value>, void, undefined> {
        return this.read();
    }

    /** Which entries there are, and how much room they take. */
    async state(options: CallOptions = {}): Promise<LogState> {
        const {first, next, firstMs, usedBytes, roomBytes} = await this.events.state(options);
        return {first: Number(first), last: Number(next) - 1, firstTime: firstMs > 0n ? new Date(Number(firstMs)) : undefined, used: Number(usedBytes),
            room: Number(roomBytes)};
    }
}
