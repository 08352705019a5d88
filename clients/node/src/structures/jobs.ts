// SPDX-License-Identifier: Apache-2.0
// Job queues. Nodes execute each step atomically. See docs/use/jobs.md.
import {checkDuration} from "../base/arguments.js";
import {fail, hasStatus} from "../base/errors.js";
import {checkOptions, OPTIONS} from "../base/options.js";
import type {CallOptions} from "../conn/call.js";
import {type DelayOptions, Job, takeJob, type TakeOptions} from "./job.js";
import {pause, pauseForRetry} from "./long_poll.js";
import {doneStep, type JobCounts, type JobKey, type QueueStore, retryStep} from "./queue_store.js";
import type {StepItem} from "./step_transaction.js";
import type {StepOp} from "./structure.js";

/** Options of {@link Queue.put}. */
export interface PutOptions extends DelayOptions {
    /** A de-duplication key, as in {@link Queue.putUnique}. */
    readonly key?: JobKey | undefined;
}

/** Options of {@link Queue.failedPage}. */
export interface FailedPageOptions extends CallOptions {
    /** Maximum number of jobs. Default 100. */
    readonly limit?: number | undefined;
    /** The `cursor` of the previous page. Default: start at the first page. */
    readonly cursor?: string | undefined;
}

/** Result of {@link Queue.failedPage}. */
export interface FailedPage<Value = unknown> {
    readonly jobs: Job<Value>[];
    /** Identifies the next page, which may be empty. Undefined after the last page. */
    readonly cursor: string | undefined;
}

/** A job queue in the grid. Open one with {@link Grid.jobs}. Any number of clients, in any language, can put and take
 *  jobs. Values are the same as in a {@link Dictionary}.
 *
 *  No job is lost when a process is killed. A job may run twice if its worker dies or is disconnected for longer than
 *  the lease, but only one worker can complete it. */
export class Queue<Value = unknown> {
    /** @internal */
    constructor(private readonly store: QueueStore) {}

    /** @internal Returns the transaction step for put(). */
    putStep(value: Value, {delayMs = 0, key}: Omit<PutOptions, keyof CallOptions>): StepItem {
        return this.store.putStep(value, delayMs, key);
    }

    /** Adds a job and returns its number. If `key` is in use, adds nothing and returns the number of the job that has
     *  it. */
    async put(value: Value, options: PutOptions = {}): Promise<number> {
        checkOptions("put", options, OPTIONS.put, arguments[2]); // eslint-disable-line prefer-rest-params
        const {delayMs = 0, key} = options;
        return Number((await this.store.step(this.store.putStep(value, delayMs, key).step, options)).number);
    }

    /** Adds a job for each value, in order, and returns their numbers. One round trip adds up to 100 jobs. All values are
     *  validated first, but the call is not atomic: an error says how many jobs were added. */
    async putMany(values: Iterable<Value>, options: DelayOptions = {}): Promise<number[]> {
        checkOptions("putMany", options, OPTIONS.delay, arguments[2]); // eslint-disable-line prefer-rest-params
        if (
            typeof values === "string" ||
            values instanceof Uint8Array ||
            typeof values?.[Symbol.iterator] !== "function"
        )
            throw new TypeError("pass the values as an array, or another iterable");
        const {delayMs = 0} = options;
        return await this.store.putMany(
            Array.from(values, (value) => this.store.putStep(value, delayMs).step),
            options,
        );
    }

    /** Adds a job unless its key is in use, which it is until the earlier job is done, is cancelled or has failed.
     *  `number` is that of the job with the key. */
    async putUnique(key: JobKey, value: Value, options: DelayOptions = {}): Promise<{number: number; added: boolean}> {
        checkOptions("putUnique", options, OPTIONS.delay);
        const {delayMs = 0} = options;
        const {number, found} = await this.store.step(this.store.putUniqueStep(key, value, delayMs, 0), options);
        return {number: Number(number), added: !found};
    }

    private periodicStep(key: JobKey, value: Value, everyMs: number): StepOp {
        if (!(everyMs > 0 && everyMs <= Number.MAX_SAFE_INTEGER))
            throw fail(
                "INVALID_ARGUMENT",
                `everyMs = ${everyMs} is not a valid duration: use milliseconds, more than 0`,
            );
        checkDuration("everyMs", everyMs);
        return this.store.putUniqueStep(key, value, 0, Math.ceil(everyMs));
    }

    /** Adds a job unless one with this key was already added in the current period of `everyMs`. `nextPeriodMs` is the
     *  time until the next period starts. */
    async putPeriodic(
        key: JobKey,
        value: Value,
        everyMs: number,
        options: CallOptions = {},
    ): Promise<{added: boolean; nextPeriodMs: number}> {
        checkOptions("putPeriodic", options);
        const {found, nextPeriodMs} = await this.store.step(this.periodicStep(key, value, everyMs), options);
        return {added: !found, nextPeriodMs: Number(nextPeriodMs)};
    }

    /** Calls {@link putPeriodic} now and at the start of each period, until the signal fires or the grid is closed.
     *  However many processes do this, each period gets one job. It survives outages, but does not make up for missed
     *  periods. */
    async schedule(
        key: JobKey,
        value: Value,
        everyMs: number,
        options: Pick<CallOptions, "signal"> = {},
    ): Promise<void> {
        checkOptions("schedule", options, OPTIONS.signal);
        const {signal} = options;
        const {store} = this,
            step = this.periodicStep(key, value, everyMs);
        for (;;) {
            try {
                const {nextPeriodMs} = await store.step(step, {signal});
                await pause(store.access, Number(nextPeriodMs), signal);
            } catch (error) {
                if (hasStatus(error, "CANCELLED")) return;
                await pauseForRetry(error, Infinity);
            }
        }
    }

    /** Looks up a job by its number, or the newest job with a key. Returns undefined if there is none, for example
     *  because it is done. */
    async get(numberOrKey: number | JobKey, options: CallOptions = {}): Promise<Job<Value> | undefined> {
        checkOptions("get", options);
        const found = await this.store.get(numberOrKey, options);
        return found && new Job<Value>(this.store, found);
    }

    /** Removes a waiting, delayed or failed job. Returns false if there is no such job, or a worker has it. */
    cancel(numberOrKey: number | JobKey, options: CallOptions = {}): Promise<boolean> {
        checkOptions("cancel", options);
        return this.store.cancel(numberOrKey, options);
    }

    /** Takes the next job. Returns undefined if none became available within `waitMs`. */
    async take(options: TakeOptions = {}): Promise<Job<Value> | undefined> {
        checkOptions("take", options, OPTIONS.take);
        // a take that waits will get the job of an earlier put anyway
        const changes = options.waitMs ? undefined : this.store.order.awaitChanges(options);
        if (changes) await changes;
        return await takeJob(this.store, options);
    }

    /** Yields jobs one at a time, for `for await`. Waits for the next job, even while the node is down, until the
     *  signal fires.
     *
     *  Finish each job with {@link Job.run}, {@link Job.done} or {@link Job.retry}. If an error or `break` exits the
     *  loop first, the current job is retried later. */
    async *each(options: Pick<CallOptions, "signal"> = {}): AsyncGenerator<Job<Value>, void, undefined> {
        checkOptions("each", options, OPTIONS.signal);
        const {signal} = options;
        while (!signal?.aborted) {
            let job: Job<Value> | undefined,
                exitedEarly = true;
            try {
                job = await this.take({waitMs: Infinity, timeoutMs: Infinity, signal});
            } catch (error) {
                if (signal?.aborted && hasStatus(error, "CANCELLED")) return;
                throw error;
            }
            try {
                if (signal?.aborted) return;
                yield job!;
                exitedEarly = false;
            } finally {
                if (exitedEarly) await job!.abandon();
            }
        }
    }

    /** Supports `for await (const job of mails)`. See {@link each}. */
    [Symbol.asyncIterator](): AsyncGenerator<Job<Value>, void, undefined> {
        return this.each();
    }

    /** Removes all jobs, including taken and failed ones. Jobs that other handles put meanwhile may stay. */
    async clear(options: CallOptions = {}): Promise<void> {
        checkOptions("clear", options);
        await this.store.clear(options);
    }

    /** Deletes the queue, if it exists, and frees its memory. Using it again creates an empty one. */
    async drop(options: CallOptions = {}): Promise<void> {
        checkOptions("drop", options);
        await this.store.drop(options);
    }

    /** Returns the number of jobs in each state. */
    counts(options: CallOptions = {}): Promise<JobCounts> {
        checkOptions("counts", options);
        return this.store.counts(options);
    }

    /** Returns the failed jobs in queue order. Call retry() or done() on each. */
    async failed(options: CallOptions = {}): Promise<Job<Value>[]> {
        checkOptions("failed", options);
        return (await this.store.scanFailed(0n, Infinity, options)).jobs.map((job) => new Job<Value>(this.store, job));
    }

    /** Returns one page of the failed jobs. Pages are in no particular order. A job that is failed throughout appears
     *  on exactly one. */
    async failedPage(options: FailedPageOptions = {}): Promise<FailedPage<Value>> {
        checkOptions("failedPage", options, OPTIONS.page);
        const {limit = 100, cursor = "0"} = options;
        if (!(Number.isInteger(limit) && limit >= 1))
            throw fail("INVALID_ARGUMENT", `limit = ${limit}: give an integer from 1 on`);
        if (!/^\d{1,20}$/.test(cursor))
            throw fail(
                "INVALID_ARGUMENT",
                `${JSON.stringify(cursor)} is not a cursor: pass that of the previous page, or undefined`,
            );
        const {jobs, next} = await this.store.scanFailed(BigInt(cursor), limit, options);
        return {jobs: jobs.map((job) => new Job<Value>(this.store, job)), cursor: next > 0n ? String(next) : undefined};
    }

    /** Lets all failed jobs start over, and returns their number. Not atomic: after an error, some may have been
     *  retried. */
    retryFailed(options: CallOptions = {}): Promise<number> {
        checkOptions("retryFailed", options);
        return this.store.changeFailed((job) => retryStep(job, {delayMs: 0}), options);
    }

    /** Removes all failed jobs, and returns their number. Not atomic. */
    removeFailed(options: CallOptions = {}): Promise<number> {
        checkOptions("removeFailed", options);
        return this.store.changeFailed(doneStep, options);
    }
}
