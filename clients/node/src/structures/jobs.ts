// SPDX-License-Identifier: Apache-2.0
// Job queues. Nodes execute each step atomically. See docs/use/jobs.md.
import {create} from "@bufbuild/protobuf";
import {type Context, now} from "../base/context.js";
import {fail, hasStatus} from "../base/errors.js";
import type {Integer} from "../base/split.js";
import {type CallOptions, checkTimeout} from "../conn/call.js";
import {type Job as JobMessage, JobDoneSchema, JobKeepSchema, JobPhase, JobPutSchema, JobRetrySchema, type JobScanResult, JobTakeSchema, type OpenPartResult,
    Refusal, type StepResult} from "../gen/mcomp_pb.js";
import type {GridAccess} from "./access.js";
import {Lease, type LeaseQueue, renewalIntervalMs} from "./leases.js";
import {pauseForRetry, requestWaitMs} from "./long_poll.js";
import type {StepItem} from "./step_transaction.js";
import {type StepOp, type StepOptions, StepRefusedError, Structure} from "./structure.js";
import {decode, encode} from "./values.js";

const PREFIX = "jobs/"; // prefix of the region name
const SHUTDOWN_GRACE_MS = 10000; // time to finish or release a job after its worker's signal has fired
const EXIT_TIMEOUT_MS = 1000; // time to release a job when the program exits

/** Options of {@link Grid.jobs}. */
export interface QueueOptions {
    /** Size in bytes of a new queue. Default: a sixteenth of its node's free memory, from 1 to 256 MiB. */
    readonly size?: Integer | undefined;
    /** Number of attempts after which a job counts as failed. Applies only to a new queue. Default 5. */
    readonly attempts?: number | undefined;
    /** Milliseconds after which the job of a dead worker becomes available again: 1000 to 86400000. Default 30000. */
    readonly leaseMs?: number | undefined;
    /** Milliseconds before a job is retried after an error. Default 10000. */
    readonly pauseMs?: number | undefined;
    /** Called by {@link Job.run} for each error, and when a job finished after its lease expired and so may run again. Default: print to standard error. */
    readonly onError?: ((error: unknown, job: Job) => void) | undefined;
}

/** Options of {@link Queue.put} and {@link Job.retry}. */
export interface DelayOptions extends CallOptions {
    /** Milliseconds before the job can be taken. Default 0. */
    readonly delayMs?: number | undefined;
}

/** Options of {@link Queue.take}. */
export interface TakeOptions extends CallOptions {
    /** Milliseconds to wait for a job, in addition to the usual timeout. Infinity waits indefinitely. The wait continues while the node is down. Default 0. */
    readonly waitMs?: number | undefined;
}

/** The number of jobs in a queue, by state. */
export interface JobCounts {
    /** Jobs that can be taken now. */
    readonly waiting: number;
    /** Jobs whose delay has not elapsed. */
    readonly delayed: number;
    /** Jobs that a worker holds. */
    readonly taken: number;
    /** Jobs that have used up their attempts. */
    readonly failed: number;
}

function toDurationMs(value: number, what: string): number {
    if (!(value >= 0 && value < Infinity))
        throw fail("INVALID_ARGUMENT", `${what} = ${value} is not a valid duration: use milliseconds from 0 on`);
    return Math.ceil(value);
}

/** The storage behind a queue: sends its operations to the node. */
export class QueueStore extends Structure implements LeaseQueue {
    readonly leaseMs: number;
    readonly renewalMs: number;
    readonly pauseMs: number;
    readonly onError: NonNullable<QueueOptions["onError"]>;

    constructor(access: GridAccess, name: string, {size, attempts = 5, leaseMs = 30000, pauseMs = 10000, onError}: QueueOptions) {
        super(access, name, PREFIX + name, size, {jobs: {attempts}});
        if (!(Number.isInteger(attempts) && attempts >= 1 && attempts <= 10000))
            throw fail("INVALID_ARGUMENT", `attempts = ${attempts}: give a number from 1 to 10000`);
        if (!(leaseMs >= 1000 && leaseMs <= 86400000))
            throw fail("INVALID_ARGUMENT", `leaseMs = ${leaseMs}: give milliseconds from 1000 to 86400000`);
        this.leaseMs = Math.ceil(leaseMs);
        this.renewalMs = renewalIntervalMs(leaseMs);
        this.pauseMs = toDurationMs(pauseMs, "pauseMs");
        this.onError = onError ?? ((error, job) => console.error(`mcomp: job ${job.number} of ${name}, attempt ${job.attempts}:`, error));
    }

    get context(): Context {
        return this.access.context;
    }

    get defaultMs(): number {
        return this.access.defaultMs;
    }

    protected override checkKind({jobs}: OpenPartResult): void {
        if (!jobs)
            throw fail("FAILED_PRECONDITION", `the region ${PREFIX}${this.name} holds no job queue`);
    }

    async put(value: unknown, delayMs: number, options: CallOptions): Promise<number> {
        return Number((await this.step(this.putStep(value, delayMs).step, options)).number);
    }

    /** Returns the transaction step for put(). */
    putStep(value: unknown, delayMs: number): StepItem {
        const put = create(JobPutSchema, {value: {value: encode(value)}, delayMs: BigInt(toDurationMs(delayMs, "delayMs"))});
        return {structure: this, step: {case: "jobPut", value: put}, text: `a new job of ${this.name}`, value: ({number}) => Number(number)};
    }

    /** Takes a job, or returns undefined if there is none. A job that arrives after the call has failed is released. */
    async take(lease: Lease, waitMs: number, options: CallOptions): Promise<JobMessage | undefined> {
        const onLateResult = ({jobs}: StepResult) => jobs.forEach((job) => {
            const unwanted = new Lease(this);
            unwanted.start(job);
            void unwanted.release();
        });
        const take: StepOp = {case: "jobTake", value: create(JobTakeSchema, {leaseMs: this.leaseMs})};
        try {
            return (await this.step(take, {...options, waitMs, onLateResult, onSend: (location, name) => lease.recordTake(location, name)})).jobs[0];
        } catch (error) {
            lease.dropTake(!(error instanceof StepRefusedError));
            if (error instanceof StepRefusedError)
                return undefined;
            throw error;
        }
    }

    /** Executes a step on a leased job. Returns false if the worker has lost the job. */
    private async applyLeasedStep(step: StepOp, options: StepOptions): Promise<boolean> {
        try {
            await this.step(step, options);
            return true;
        } catch (error) {
            if (error instanceof StepRefusedError && error.refusal === Refusal.JOB_LOST)
                return false;
            throw error;
        }
    }

    renew({number, token}: Lease): Promise<boolean> {
        return this.applyLeasedStep({case: "jobKeep", value: create(JobKeepSchema, {number, token, leaseMs: this.leaseMs})}, {});
    }

    done(lease: Lease, options: StepOptions): Promise<boolean> {
        const {number, token} = lease;
        lease.markDone();
        return this.applyLeasedStep({case: "jobDone", value: create(JobDoneSchema, {number, token})}, options);
    }

    retry({number, token}: Lease, delayMs: number, unused: boolean, options: StepOptions): Promise<boolean> {
        const value = create(JobRetrySchema, {number, token, delayMs: BigInt(toDurationMs(delayMs, "delayMs")), unused});
        return this.applyLeasedStep({case: "jobRetry", value}, options);
    }

    release(lease: Lease, hasFailed: boolean): Promise<boolean> {
        const options = {timeoutMs: EXIT_TIMEOUT_MS, allowWhileClosing: true};
        return lease.isDone ? this.done(lease, options) : this.retry(lease, hasFailed ? this.pauseMs : 0, !hasFailed, options);
    }

    async counts(options: CallOptions): Promise<JobCounts> {
        const {waiting, delayed, taken, failed} = (await this.openAll(options, true))[0].jobs!;
        return {waiting: Number(waiting), delayed: Number(delayed), taken: Number(taken), failed: Number(failed)};
    }

    async failed(options: CallOptions): Promise<JobMessage[]> {
        const found: JobMessage[] = [];
        for (let from = 0n, more = true; more; more = from > 0n) {
            const {jobs, next} = await this.query<JobScanResult>(({part}) => ({case: "jobScan", value: {part, from}}), "jobScan", options);
            found.push(...jobs.filter(({phase}) => phase === JobPhase.FAILED));
            from = next;
        }
        return found.sort((a, b) => Number(a.number - b.number));
    }
}

/** A job that this program has taken. Its lease is renewed, even while the event loop is blocked, until the job is done or released, the grid is closed, or the
 *  Job object is garbage collected. */
export class Job<Value = unknown> {
    /** The value passed to {@link Queue.put}. */
    readonly data: Value;
    /** Sequence number in the queue, starting at 1. */
    readonly number: number;
    /** Number of times the job has been taken, including this one. */
    readonly attempts: number;
    #ended = false;
    readonly #store: QueueStore;
    readonly #lease: Lease;
    readonly #signal: AbortSignal | undefined;

    /** @internal Use {@link Queue}. `lease` is absent for a failed job. `signal` is the worker's abort signal. */
    constructor(store: QueueStore, found: JobMessage, lease?: Lease, signal?: AbortSignal) {
        const {number, token, attempts, value} = found;
        this.#store = store;
        this.#signal = signal;
        this.#lease = lease ?? new Lease(store, number, token);
        this.number = Number(number);
        this.attempts = attempts;
        lease?.start(found, this);
        this.data = decode(value) as Value;
    }

    /** Fires when this program no longer holds the job, because the job has finished or another worker may have it. Pass it to calls that must stop then. */
    get lost(): AbortSignal {
        return this.#lease.lost.signal;
    }

    /** @internal True once the job is done or released. */
    get ended(): boolean {
        return this.#ended;
    }

    /** @internal Returns the transaction step that completes the job, or that releases it if `retryDelayMs` is set. */
    finishStep(retryDelayMs: number | undefined): StepItem {
        const {number, token} = this.#lease;
        const step: StepOp = retryDelayMs === undefined ? {case: "jobDone", value: create(JobDoneSchema, {number, token})}
            : {case: "jobRetry", value: create(JobRetrySchema, {number, token, delayMs: BigInt(toDurationMs(retryDelayMs, "delayMs"))})};
        return {structure: this.#store, step, text: `job ${number} of ${this.#store.name}`, value: () => true, onDone: () => this.#markEnded()};
    }

    #markEnded(): void {
        this.#ended = true;
        this.#lease.end();
    }

    async #endAfter(step: Promise<boolean>): Promise<boolean> {
        const found = await step;
        this.#markEnded();
        return found;
    }

    /** Completes the job and removes it from the queue. Returns false if the lease had expired and another worker has taken the job. */
    done(options: CallOptions = {}): Promise<boolean> {
        return this.#endAfter(this.#store.done(this.#lease, options));
    }

    /** Releases the job, to be taken again after `delayMs`. A failed job starts over with all its attempts. Returns false as {@link done} does. */
    retry({delayMs = 0, ...options}: DelayOptions = {}): Promise<boolean> {
        return this.#endAfter(this.#store.retry(this.#lease, delayMs, false, options));
    }

    /** Calls `work` with the job's data, and completes the job when that succeeds. An error goes to `onError`, not to the caller, and the job is retried later.
     *  If the loop's signal has fired by then, the job is released at once and the attempt does not count. */
    async run(work: (data: Value, job: this) => unknown): Promise<void> {
        let failure: {readonly error: unknown} | undefined;
        try {
            await work(this.data, this);
        } catch (error) {
            failure = {error};
        }
        const stopped = failure !== undefined && this.#signal?.aborted === true;
        if (failure && !stopped)
            this.#store.onError(failure.error, this as Job);
        if (this.#ended)
            return;
        if (failure)
            await this.#finish((options) => this.#store.retry(this.#lease, stopped ? 0 : this.#store.pauseMs, stopped, options));
        else if (!await this.#finish((options) => this.#store.done(this.#lease, options)))
            this.#store.onError(fail("ABORTED", "the job was done, but its lease had ended, so another worker may do it again"), this as Job);
    }

    /** @internal Releases the job when its loop exits early. If the loop's signal has fired, the attempt does not count. */
    async abandon(): Promise<void> {
        const stopped = this.#signal?.aborted === true;
        if (!this.#ended && !this.lost.aborted)
            await this.#finish((options) => this.#store.retry(this.#lease, stopped ? 0 : this.#store.pauseMs, stopped, options));
    }

    /** Runs the job's final step, retrying while the node is down. Gives up SHUTDOWN_GRACE_MS after the worker's signal fires. */
    async #finish(step: (options: CallOptions) => Promise<boolean>): Promise<boolean> {
        const graceTimeout = new AbortController(), signal = this.#signal;
        let timer: NodeJS.Timeout | undefined;
        const onAbort = () => (timer = setTimeout(() => graceTimeout.abort(signal!.reason), SHUTDOWN_GRACE_MS));
        if (signal?.aborted)
            onAbort();
        else
            signal?.addEventListener("abort", onAbort);
        try {
            for (;;) {
                try {
                    return await this.#endAfter(step({timeoutMs: Infinity, signal: graceTimeout.signal}));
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

/** A job queue in the grid. Open one with {@link Grid.jobs}. Any number of clients, in any language, can put and take jobs. Values are the same as in a
 *  {@link Dictionary}.
 *
 *  No job is lost when a process is killed. A job may run twice if its worker dies or is disconnected for longer than the lease, but only one worker can
 *  complete it. */
export class Queue<Value = unknown> {
    /** @internal */
    constructor(private readonly store: QueueStore) {}

    /** @internal Returns the transaction step for put(). */
    putStep(value: Value, {delayMs = 0}: Pick<DelayOptions, "delayMs">): StepItem {
        return this.store.putStep(value, delayMs);
    }

    /** Adds a job and returns its number. */
    async put(value: Value, {delayMs = 0, ...options}: DelayOptions = {}): Promise<number> {
        return await this.store.put(value, delayMs, options);
    }

    /** Takes the next job. Returns undefined if none became available within `waitMs`. */
    async take({waitMs = 0, timeoutMs = this.store.defaultMs, signal}: TakeOptions = {}): Promise<Job<Value> | undefined> {
        if (!(waitMs >= 0))
            throw new RangeError(`waitMs = ${waitMs} is not a valid duration: use milliseconds from 0 on`);
        checkTimeout(timeoutMs);
        for (const deadline = now() + waitMs;;) {
            const pollMs = requestWaitMs(deadline), lease = new Lease(this.store);
            try {
                const found = await this.store.take(lease, pollMs, {timeoutMs: pollMs + timeoutMs, signal});
                if (found)
                    return new Job<Value>(this.store, found, lease, signal);
                if (now() >= deadline)
                    return undefined;
            } catch (error) {
                if (!lease.wasBlocked || hasStatus(error, "CANCELLED"))
                    await pauseForRetry(error, deadline);
            }
        }
    }

    /** Yields jobs one at a time, for `for await`. Waits for the next job, even while the node is down, until the signal fires.
     *
     *  Finish each job with {@link Job.run}, {@link Job.done} or {@link Job.retry}. If an error or `break` exits the loop first, the current job is retried
     *  later. */
    async *each({signal}: Pick<CallOptions, "signal"> = {}): AsyncGenerator<Job<Value>, void, undefined> {
        while (!signal?.aborted) {
            let job: Job<Value> | undefined, exitedEarly = true;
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
                exitedEarly = false;
            } finally {
                if (exitedEarly)
                    await job!.abandon();
            }
        }
    }

    /** Supports `for await (const job of mails)`. See {@link each}. */
    [Symbol.asyncIterator](): AsyncGenerator<Job<Value>, void, undefined> {
        return this.each();
    }

    /** Returns the number of jobs in each state. */
    counts(options: CallOptions = {}): Promise<JobCounts> {
        return this.store.counts(options);
    }

    /** Returns the failed jobs in queue order. Call retry() or done() on each. */
    async failed(options: CallOptions = {}): Promise<Job<Value>[]> {
        return (await this.store.failed(options)).map((job) => new Job<Value>(this.store, job));
    }
}
