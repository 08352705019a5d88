// SPDX-License-Identifier: Apache-2.0
// A job, as a worker takes it or a lookup finds it.
import {types} from "node:util";
import {now} from "../base/context.js";
import {checkDuration} from "../base/arguments.js";
import {fail, hasStatus, ignoreStatus} from "../base/errors.js";
import {checkOptions, OPTIONS} from "../base/options.js";
import {Admission} from "../conn/admission.js";
import {type CallOptions, checkTimeout} from "../conn/call.js";
import {type Job as JobMessage, JobPhase} from "../gen/mcomp_pb.js";
import {Lease} from "./leases.js";
import {MissingError, pauseForRetry, pauseForSpace, requestWaitMs} from "./long_poll.js";
import {doneStep, type JobKey, type QueueStore, type Retry, retryStep, UNUSED} from "./queue_store.js";
import type {StepItem} from "./step_transaction.js";
import {decode, decodeText} from "./values.js";

const SHUTDOWN_GRACE_MS = 10000; // time to finish or release a job after its worker's signal has fired

/** How a {@link Worker} ends the grace period of its jobs. */
export interface Interruption {
    readonly signal: AbortSignal;
    /** Milliseconds that a job's final step may take after `signal` has fired. */
    readonly releaseMs: number;
}

/** Options of the calls that put a job in its queue. */
export interface DelayOptions extends CallOptions {
    /** Milliseconds before the job can be taken. Default 0. */
    readonly delayMs?: number | undefined;
}

/** Options of {@link Job.retry}. */
export interface RetryOptions extends DelayOptions {
    /** Why the attempt failed: a text, or whatever was thrown. If this was the job's last attempt, the first 1000 bytes
     *  become its {@link Job.error}. */
    readonly error?: unknown;
}

/** Options of {@link Queue.take}. */
export interface TakeOptions extends CallOptions {
    /** Milliseconds to wait for a job, in addition to the usual timeout. Infinity waits indefinitely. The wait
     *  continues while the node is down. Default 0. */
    readonly waitMs?: number | undefined;
}

/** The state of a job. {@link JobCounts} describes each. */
export type JobState = "waiting" | "delayed" | "taken" | "failed";

function stateOf({phase, dueMs}: JobMessage): JobState {
    return phase === JobPhase.FAILED
        ? "failed"
        : phase === JobPhase.TAKEN
          ? "taken"
          : dueMs > 0n
            ? "delayed"
            : "waiting";
}

/** A job that this program has taken. Its lease is renewed, even while the event loop is blocked, until the job is done
 *  or released, the grid is closed, or the Job object is garbage collected.
 *
 *  A job that was looked up or listed has no lease, and shows its state at that time. Only if it has failed can it be
 *  retried or completed. */
export class Job<Value = unknown> {
    /** The value passed to {@link Queue.put}. */
    readonly data: Value;
    /** Sequence number in the queue, starting at 1. */
    readonly number: number;
    /** Number of times the job has been taken, including this one. */
    readonly attempts: number;
    /** Name of the job's queue. */
    readonly queue: string;
    /** The state in which the job was found; "taken" for a job that this program has taken. */
    readonly state: JobState;
    /** The de-duplication key, if the job has one and was looked up or listed. */
    readonly key: JobKey | undefined;
    /** Why the last attempt of a failed job failed, if that is known. */
    readonly error: string | undefined;
    /** When a failed job failed, by its node's clock, if that is known. */
    readonly failedAt: Date | undefined;
    #ended = false;
    readonly #isReadOnly: boolean;
    readonly #store: QueueStore;
    readonly #lease: Lease;
    readonly #signal: AbortSignal | undefined;
    readonly #releaseMs: number | undefined;

    /** @internal Use {@link Queue}. `lease` is absent for a job that was looked up or listed. `signal` is the worker's
     *  abort signal. `releaseMs` is set only by a {@link Worker}; see {@link Interruption}. */
    constructor(store: QueueStore, found: JobMessage, lease?: Lease, signal?: AbortSignal, releaseMs?: number) {
        const {number, token, attempts, value, key, error, failedAtMs} = found;
        this.#store = store;
        this.#signal = signal;
        this.#releaseMs = releaseMs;
        this.#lease = lease ?? new Lease(store, number, token);
        this.number = Number(number);
        this.attempts = attempts;
        this.queue = store.name;
        this.state = lease ? "taken" : stateOf(found);
        this.key = key.length > 0 ? decodeText(key) : undefined;
        this.error = error.length > 0 ? Buffer.from(error).toString() : undefined;
        this.failedAt = failedAtMs > 0n ? new Date(Number(failedAtMs)) : undefined;
        this.#isReadOnly = !lease && this.state !== "failed";
        lease?.start(found, this);
        this.data = decode(value) as Value;
    }

    /** Fires when this program no longer holds the job, because the job has finished or another worker may have it.
     *  Pass it to calls that must stop then. */
    get lost(): AbortSignal {
        return this.#lease.lost;
    }

    /** @internal True once the job is done or released. */
    get ended(): boolean {
        return this.#ended;
    }

    /** @internal Makes an exit of the program use the job's attempt, whatever its status, until `stop` fires. */
    countExitUntil(stop: AbortSignal): void {
        this.#lease.workerStop = stop;
    }

    /** @internal Returns the transaction step that completes the job, or that releases it if `retry` is set. */
    finishStep(retry?: Retry): StepItem {
        this.#checkWritable();
        const step = retry ? retryStep(this.#lease, retry) : doneStep(this.#lease);
        return {
            structure: this.#store,
            step,
            text: `job ${this.number} of ${this.queue}`,
            value: () => true,
            onDone: () => this.#markEnded(),
        };
    }

    /** Only a failed job can be changed without taking it first. */
    #checkWritable(): void {
        if (this.#isReadOnly)
            throw fail(
                "FAILED_PRECONDITION",
                `job ${this.number} of ${this.queue} was only looked up, and is ${this.state}: take or cancel it`,
            );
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

    /** Completes the job and removes it from the queue. Returns false if the lease had expired and another worker has
     *  taken the job. */
    async done(options: CallOptions = {}): Promise<boolean> {
        checkOptions("done", options);
        this.#checkWritable();
        const found = await this.#store.done(this.#lease, options);
        this.#markEnded();
        return found;
    }

    /** Releases the job, to be taken again after `delayMs`. A failed job starts over with all its attempts. Returns
     *  false as {@link done} does. */
    async retry(options: RetryOptions = {}): Promise<boolean> {
        checkOptions("retry", options, OPTIONS.retry);
        const {delayMs = 0, error} = options;
        this.#checkWritable();
        return await this.#endAfter(this.#store.retry(this.#lease, {delayMs, error}, options));
    }

    /** Releases the job without using an attempt, to be taken again after `delayMs`. Returns false as {@link done}
     *  does. */
    async postpone(delayMs: number, options: CallOptions = {}): Promise<boolean> {
        checkOptions("postpone", options);
        if (typeof delayMs !== "number") throw new TypeError("pass the delay in milliseconds, as in postpone(5000)");
        checkDuration("delayMs", delayMs);
        this.#checkWritable();
        return await this.#endAfter(this.#store.retry(this.#lease, {delayMs, unused: true}, options));
    }

    /** Calls `work` with the job's data, and completes the job when that succeeds. An error goes to `onError`, not to
     *  the caller, and the job is retried later. If the loop's signal has fired by then, the job is released at once
     *  and the attempt does not count. */
    async run(work: (data: Value, job: this) => unknown): Promise<void> {
        this.#checkWritable();
        let failure: {readonly error: unknown} | undefined;
        try {
            if (types.isGeneratorObject(await work(this.data, this)))
                throw new TypeError(
                    "the function returned a generator, which nothing runs: use an ordinary or async function",
                );
        } catch (error) {
            failure = {error};
        }
        const stopped = failure !== undefined && this.#signal?.aborted === true;
        if (failure && !stopped) this.#store.onError(failure.error, this as Job);
        if (this.#ended) return;
        if (failure) await this.#release(stopped, failure.error);
        else if ((await this.#finish((options) => this.#store.done(this.#lease, options))) === false)
            this.#store.onError(
                fail("ABORTED", "the job was done, but its lease had ended, so another worker may do it again"),
                this as Job,
            );
    }

    /** @internal Releases the job when its loop exits early. If the loop was stopped, the attempt does not count. */
    async abandon(stopped = this.#signal?.aborted === true): Promise<void> {
        if (!this.#ended && !this.#lease.isLost)
            await this.#release(stopped, "the worker left its loop before it had finished the job");
    }

    /** @internal Fires `lost` to stop the running job, and releases the job without spending an attempt. Does nothing
     *  if it is already being completed. */
    async interrupt(): Promise<void> {
        if (this.#lease.isLost || this.#lease.isDone) return;
        const reason = fail(
            "CANCELLED",
            "the worker was stopped and the job did not finish in time, so it goes back to its queue",
        );
        this.#lease.markLost(reason);
        if ((await this.#release(true)) !== undefined) this.#store.onError(reason, this as Job);
    }

    #release(unused: boolean, error?: unknown): Promise<boolean | undefined> {
        return this.#finish((options) =>
            this.#store.retry(this.#lease, unused ? UNUSED : this.#store.retryAfter(this.attempts, error), options),
        );
    }

    /** Runs the job's final step, retrying while the node is down. Gives up some time after the worker's signal fires:
     *  in a {@link Worker} it then tells `onError` and returns undefined, and elsewhere it throws. */
    async #finish(step: (options: CallOptions) => Promise<boolean>): Promise<boolean | undefined> {
        const graceTimeout = new AbortController(),
            signal = this.#signal;
        let timer: NodeJS.Timeout | undefined;
        const onAbort = () =>
            (timer = setTimeout(() => graceTimeout.abort(signal!.reason), this.#releaseMs ?? SHUTDOWN_GRACE_MS));
        if (signal?.aborted) onAbort();
        else signal?.addEventListener("abort", onAbort);
        try {
            for (;;) {
                try {
                    return await this.#endAfter(step({timeoutMs: Infinity, signal: graceTimeout.signal}));
                } catch (error) {
                    if (this.#ended) return undefined; // by interrupt(), so the grid may be closed by now
                    if (graceTimeout.signal.aborted && this.#releaseMs !== undefined) break;
                    await pauseForRetry(error, Infinity);
                }
            }
        } finally {
            clearTimeout(timer);
            signal?.removeEventListener("abort", onAbort);
        }
        this.#leaveToLease();
        return undefined;
    }

    /** Stops renewing the lease of a job whose node does not respond, and reports that once. */
    #leaveToLease(): void {
        if (this.#ended) return;
        const action = this.#lease.isDone ? "completed" : "returned";
        this.#markEnded();
        this.#store.onError(
            fail(
                "UNAVAILABLE",
                `the worker was stopped, and the job could not be ${action} because its node did not respond in time; ` +
                    "it may run again when its lease expires",
            ),
            this as Job,
        );
    }
}

/** Implements {@link Queue.take}. If the signal of `worker`, or else that of the options, has fired, a job that ends
 *  with an error is released without spending an attempt. Errors: for a `worker`, MissingError. */
export async function takeJob<Value>(
    store: QueueStore,
    {waitMs = 0, timeoutMs, signal}: TakeOptions,
    worker?: Interruption,
): Promise<Job<Value> | undefined> {
    if (!(waitMs >= 0)) throw new RangeError(`waitMs = ${waitMs} is not a valid duration: use milliseconds from 0 on`);
    const answerMs = checkTimeout(timeoutMs === undefined ? store.defaultMs : timeoutMs);
    const deadline = now() + Number(waitMs);
    let window = waitMs > 0 ? store.takesWindow : undefined;
    if (window && !window.tryEnter())
        window = await new Admission(store.context, {timeoutMs: Number(waitMs), signal}, Infinity, window)
            .run()
            .catch(ignoreStatus("DEADLINE_EXCEEDED"));
    try {
        for (;;) {
            const pollMs = requestWaitMs(deadline),
                lease = new Lease(store);
            try {
                const found = await store.take(lease, pollMs, {
                    timeoutMs: pollMs > 0 ? pollMs + answerMs : timeoutMs,
                    signal,
                });
                if (found) return new Job<Value>(store, found, lease, worker?.signal ?? signal, worker?.releaseMs);
                if (now() >= deadline) return undefined;
            } catch (error) {
                if (error instanceof MissingError) {
                    if (now() < deadline) await pauseForSpace(store, deadline, signal);
                    else if (worker) throw error;
                    else return undefined;
                } else if (!lease.wasBlocked || hasStatus(error, "CANCELLED")) await pauseForRetry(error, deadline);
            }
        }
    } finally {
        window?.leave();
    }
}
