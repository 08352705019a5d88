// SPDX-License-Identifier: Apache-2.0
// Queues of jobs: docs/jobs.md. A node executes each step at one instant.
import {create} from "@bufbuild/protobuf";
import {type Context, now} from "../base/context.js";
import {fail, hasStatus} from "../base/errors.js";
import type {Integer} from "../base/split.js";
import {type CallOptions, checkTimeout} from "../conn/call.js";
import {type Job as Found, JobDoneSchema, JobKeepSchema, JobPhase, JobPutSchema, JobRetrySchema, type JobScanResult, JobTakeSchema, type OpenPartResult,
    Refusal, type StepResult} from "../gen/mcomp_pb.js";
import type {Access} from "./backing_regions.js";
import {Lease, type LeaseUser, renewalMsOf} from "./leases.js";
import {pauseForRetry, requestWaitMs} from "./long_poll.js";
import type {StepItem} from "./step_transaction.js";
import {Refused, type StepOf, type StepOptions, Structure} from "./structure.js";
import {decode, encode} from "./values.js";

const PREFIX = "jobs/"; // of the regions' names
const FAREWELL = 10000; // ms: to finish a job, or to give it back, after the signal of its worker has fired
const END = 1000; // ms: the same for a program that ends

/** Options of {@link Grid.jobs}. */
export interface QueueOptions {
    /** Bytes of a new queue. Default: a sixteenth of the free memory of its node, from 1 to 256 MiB. */
    readonly size?: Integer | undefined;
    /** After so many, a job has failed. Only for a new queue. Default 5. */
    readonly attempts?: number | undefined;
    /** Milliseconds after which a job is free when its worker has died: 1000 to 86400000. Default 30000. */
    readonly leaseMs?: number | undefined;
    /** Milliseconds before a job is tried again after an error. Default 10000. */
    readonly pauseMs?: number | undefined;
    /** Called by {@link Job.run} with each error, and when another worker may do a job again that was done. Default: print it on standard error. */
    readonly onError?: ((error: unknown, job: Job) => void) | undefined;
}

/** Options of {@link Queue.put} and {@link Job.retry}. */
export interface DelayOptions extends CallOptions {
    /** Milliseconds before the job can be taken. Default 0. */
    readonly delayMs?: number | undefined;
}

/** Options of {@link Queue.take}. */
export interface TakeOptions extends CallOptions {
    /** Milliseconds to wait for a job, in addition to the usual time-out; Infinity: until there is one. A node that is down is waited for
     *  during that time, too. Default 0. */
    readonly waitMs?: number | undefined;
}

/** How many jobs a queue has. */
export interface JobCounts {
    /** Can be taken now. */
    readonly waiting: number;
    /** Can be taken later. */
    readonly delayed: number;
    /** A worker has them. */
    readonly taken: number;
    /** Were taken as often as allowed. */
    readonly failed: number;
}

function milliseconds(value: number, what: string): number {
    if (!(value >= 0 && value < Infinity))
        throw fail("INVALID_ARGUMENT", `${what} = ${value} is no time: give milliseconds from 0 on`);
    return Math.ceil(value);
}

/** The steps of a queue. */
export class Jobs extends Structure implements LeaseUser {
    readonly leaseMs: number;
    readonly renewalMs: number;
    readonly pauseMs: number;
    readonly onError: NonNullable<QueueOptions["onError"]>;

    constructor(access: Access, name: string, {size, attempts = 5, leaseMs = 30000, pauseMs = 10000, onError}: QueueOptions) {
        super(access, name, PREFIX + name, size, {jobs: {attempts}});
        if (!(Number.isInteger(attempts) && attempts >= 1 && attempts <= 10000))
            throw fail("INVALID_ARGUMENT", `attempts = ${attempts}: give a number from 1 to 10000`);
        if (!(leaseMs >= 1000 && leaseMs <= 86400000))
            throw fail("INVALID_ARGUMENT", `leaseMs = ${leaseMs}: give milliseconds from 1000 to 86400000`);
        this.leaseMs = Math.ceil(leaseMs);
        this.renewalMs = renewalMsOf(leaseMs);
        this.pauseMs = milliseconds(pauseMs, "pauseMs");
        this.onError = onError ?? ((error, job) => console.error(`mcomp: job ${job.number} of ${name}, attempt ${job.attempts}:`, error));
    }

    get context(): Context {
        return this.access.context;
    }

    get defaultMs(): number {
        return this.access.defaultMs;
    }

    protected override check({jobs}: OpenPartResult): void {
        if (!jobs)
            throw fail("FAILED_PRECONDITION", `the region ${PREFIX}${this.name} holds no queue of jobs`);
    }

    async put(value: unknown, delayMs: number, options: CallOptions): Promise<number> {
        return Number((await this.step(this.putting(value, delayMs).step, options)).number);
    }

    /** As a part of a transaction. */
    putting(value: unknown, delayMs: number): StepItem {
        const put = create(JobPutSchema, {value: {value: encode(value)}, delayMs: BigInt(milliseconds(delayMs, "delayMs"))});
        return {structure: this, step: {case: "jobPut", value: put}, text: `a new job of ${this.name}`, value: ({number}) => Number(number)};
    }

    /** undefined: there is none. A job that comes after the call has failed is given back. */
    async take(lease: Lease, waitMs: number, options: CallOptions): Promise<Found | undefined> {
        const late = ({jobs}: StepResult) => jobs.forEach((job) => {
            const unwanted = new Lease(this);
            unwanted.begin(job);
            void unwanted.giveBack();
        });
        const take: StepOf = {case: "jobTake", value: create(JobTakeSchema, {leaseMs: this.leaseMs})};
        try {
            return (await this.step(take, {...options, waitMs, late, onSend: (spot, name) => lease.noteTake(spot, name)})).jobs[0];
        } catch (error) {
            lease.dropTake(!(error instanceof Refused));
            if (error instanceof Refused)
                return undefined;
            throw error;
        }
    }

    /** Returns whether the job is still the worker's. */
    private async change(step: StepOf, options: StepOptions): Promise<boolean> {
        try {
            await this.step(step, options);
            return true;
        } catch (error) {
            if (error instanceof Refused && error.refusal === Refusal.JOB_LOST)
                return false;
            throw error;
        }
    }

    keep({number, token}: Lease): Promise<boolean> {
        return this.change({case: "jobKeep", value: create(JobKeepSchema, {number, token, leaseMs: this.leaseMs})}, {});
    }

    done(lease: Lease, options: StepOptions): Promise<boolean> {
        const {number, token} = lease;
        lease.noteDone();
        return this.change({case: "jobDone", value: create(JobDoneSchema, {number, token})}, options);
    }

    retry({number, token}: Lease, delayMs: number, unused: boolean, options: StepOptions): Promise<boolean> {
        const value = create(JobRetrySchema, {number, token, delayMs: BigInt(milliseconds(delayMs, "delayMs")), unused});
        return this.change({case: "jobRetry", value}, options);
    }

    giveBack(lease: Lease, hasFailed: boolean): Promise<boolean> {
        const options = {timeoutMs: END, isLast: true};
        return lease.isDone ? this.done(lease, options) : this.retry(lease, hasFailed ? this.pauseMs : 0, !hasFailed, options);
    }

    async counts(options: CallOptions): Promise<JobCounts> {
        const {waiting, delayed, taken, failed} = (await this.find(options, true))[0].jobs!;
        return {waiting: Number(waiting), delayed: Number(delayed), taken: Number(taken), failed: Number(failed)};
    }

    async failed(options: CallOptions): Promise<Found[]> {
        const found: Found[] = [];
        for (let from = 0n, more = true; more; more = from > 0n) {
            const {jobs, next} = await this.look<JobScanResult>((part) => ({case: "jobScan", value: {part, from}}), "jobScan", options);
            found.push(...jobs.filter(({phase}) => phase === JobPhase.FAILED));
            from = next;
        }
        return found.sort((a, b) => Number(a.number - b.number));
    }
}

/** A job that this program has taken. Its lease is extended, also while the event loop is blocked, until it is done or given back, the grid is
 *  closed, or nothing refers to the job any more. */
export class Job<Value = unknown> {
    /** What was put. */
    readonly data: Value;
    /** From 1 on, in the order in which jobs were put. */
    readonly number: number;
    /** So often was it taken, this time included. */
    readonly attempts: number;
    #ended = false;
    readonly #steps: Jobs;
    readonly #lease: Lease;
    readonly #signal: AbortSignal | undefined;

    /** @internal Use {@link Queue}. lease: of its take; a failed job has none. signal: of its worker. */
    constructor(steps: Jobs, found: Found, lease?: Lease, signal?: AbortSignal) {
        const {number, token, attempts, value} = found;
        this.#steps = steps;
        this.#signal = signal;
        this.#lease = lease ?? new Lease(steps, number, token);
        this.number = Number(number);
        this.attempts = attempts;
        lease?.begin(found, this);
        this.data = decode(value) as Value;
    }

    /** Fires when the program does not have the job any more: another worker may have it, or it has ended. Pass it to calls that must end then. */
    get lost(): AbortSignal {
        return this.#lease.over.signal;
    }

    /** @internal It was done, or given back. */
    get ended(): boolean {
        return this.#ended;
    }

    /** @internal As a part of a transaction that ends the job, or gives it back. */
    ending(retryDelayMs: number | undefined): StepItem {
        const {number, token} = this.#lease;
        const step: StepOf = retryDelayMs === undefined ? {case: "jobDone", value: create(JobDoneSchema, {number, token})}
            : {case: "jobRetry", value: create(JobRetrySchema, {number, token, delayMs: BigInt(milliseconds(retryDelayMs, "delayMs"))})};
        return {structure: this.#steps, step, text: `job ${number} of ${this.#steps.name}`, value: () => true, onDone: () => this.#noteEnd()};
    }

    #noteEnd(): void {
        this.#ended = true;
        this.#lease.end();
    }

    async #end(step: Promise<boolean>): Promise<boolean> {
        const found = await step;
        this.#noteEnd();
        return found;
    }

    /** Remove it. Returns false if the lease had ended, and the job was given to another worker. */
    done(options: CallOptions = {}): Promise<boolean> {
        return this.#end(this.#steps.done(this.#lease, options));
    }

    /** Give it back, to be taken again after `delayMs`. A failed job begins anew. Returns false as {@link done} does. */
    retry({delayMs = 0, ...options}: DelayOptions = {}): Promise<boolean> {
        return this.#end(this.#steps.retry(this.#lease, delayMs, false, options));
    }

    /** Call a function with the data. When its promise is fulfilled, the job is done. After an error, which goes to `onError` and not to the caller, it is
     *  tried again later. If the signal of the loop has fired by then, the job is given back at once, and this attempt does not count. */
    async run(work: (data: Value, job: this) => unknown): Promise<void> {
        let failure: {readonly error: unknown} | undefined;
        try {
            await work(this.data, this);
        } catch (error) {
            failure = {error};
        }
        const stopped = failure !== undefined && this.#signal?.aborted === true;
        if (failure && !stopped)
            this.#steps.onError(failure.error, this as Job);
        if (this.#ended)
            return;
        if (failure)
            await this.#finish((options) => this.#steps.retry(this.#lease, stopped ? 0 : this.#steps.pauseMs, stopped, options));
        else if (!await this.#finish((options) => this.#steps.done(this.#lease, options)))
            this.#steps.onError(fail("ABORTED", "the job was done, but its lease had ended, so another worker may do it again"), this as Job);
    }

    /** @internal The loop was left. If its signal has fired, the attempt does not count. */
    async leave(): Promise<void> {
        const stopped = this.#signal?.aborted === true;
        if (!this.#ended && !this.lost.aborted)
            await this.#finish((options) => this.#steps.retry(this.#lease, stopped ? 0 : this.#steps.pauseMs, stopped, options));
    }

    /** Waits for a node that is down, but not for long once the worker shall end. */
    async #finish(step: (options: CallOptions) => Promise<boolean>): Promise<boolean> {
        const late = new AbortController(), signal = this.#signal;
        let timer: NodeJS.Timeout | undefined;
        const onAbort = () => (timer = setTimeout(() => late.abort(signal!.reason), FAREWELL));
        if (signal?.aborted)
            onAbort();
        else
            signal?.addEventListener("abort", onAbort);
        try {
            for (;;) {
                try {
                    return await this.#end(step({timeoutMs: Infinity, signal: late.signal}));
                } catch (error) {
                    await pauseForRetry(error, Infinity);
                }
            }
        } finally {
            clearTimeout(timer);
            signal?.removeEventListener("abort", onAbort);
        }
    }
}

/** Jobs in the grid that are to be done once, made by {@link Grid.jobs}. Any number of programs put and take them, in all languages. Values are as in a
 *  {@link Dictionary}.
 *
 *  No job is lost, whatever is killed. One may run twice if its worker dies or loses its connection for longer than the lease, but only one worker can end
 *  it. */
export class Queue<Value = unknown> {
    /** @internal */
    constructor(private readonly steps: Jobs) {}

    /** @internal As a part of a transaction. */
    putting(value: Value, {delayMs = 0}: Pick<DelayOptions, "delayMs">): StepItem {
        return this.steps.putting(value, delayMs);
    }

    /** Add a job. Returns its number. */
    async put(value: Value, {delayMs = 0, ...options}: DelayOptions = {}): Promise<number> {
        return await this.steps.put(value, delayMs, options);
    }

    /** The next job; undefined: there was none for `waitMs`. */
    async take({waitMs = 0, timeoutMs = this.steps.defaultMs, signal}: TakeOptions = {}): Promise<Job<Value> | undefined> {
        if (!(waitMs >= 0))
            throw new RangeError(`waitMs = ${waitMs} is no time: give milliseconds from 0 on`);
        checkTimeout(timeoutMs);
        for (const end = now() + waitMs;;) {
            const part = requestWaitMs(end), lease = new Lease(this.steps);
            try {
                const found = await this.steps.take(lease, part, {timeoutMs: part + timeoutMs, signal});
                if (found)
                    return new Job<Value>(this.steps, found, lease, signal);
                if (now() >= end)
                    return undefined;
            } catch (error) {
                if (!lease.wasBlocked || hasStatus(error, "CANCELLED"))
                    await pauseForRetry(error, end);
            }
        }
    }

    /** Jobs, one after the other, for `for await`. It waits for the next one, also while a node is down, until the signal fires.
     *
     *  End each job with {@link Job.run}, {@link Job.done} or {@link Job.retry}. If the loop is left before, by an error or `break`, its job is tried again
     *  later. */
    async *each({signal}: Pick<CallOptions, "signal"> = {}): AsyncGenerator<Job<Value>, void, undefined> {
        while (!signal?.aborted) {
            let job: Job<Value> | undefined, isLeft = true;
            try {
                job = await this.take({waitMs: Infinity, timeoutMs: Infinity, signal});
            } catch (error) {
                if (signal?.aborted && hasStatus(error, "CANCELLED"))
                    return;
                throw error;
            }
            try {
                if (signal?.aborted)
                    return;
                yield job!;
                isLeft = false;
            } finally {
                if (isLeft)
                    await job!.leave();
            }
        }
    }

    /** `for await (const job of mails)`: as {@link each}. */
    [Symbol.asyncIterator](): AsyncGenerator<Job<Value>, void, undefined> {
        return this.each();
    }

    /** How many jobs there are. */
    counts(options: CallOptions = {}): Promise<JobCounts> {
        return this.steps.counts(options);
    }

    /** Those that have failed, in the order in which they were put: call retry() or done() of each. */
    async failed(options: CallOptions = {}): Promise<Job<Value>[]> {
        return (await this.steps.failed(options)).map((job) => new Job<Value>(this.steps, job));
    }
}
